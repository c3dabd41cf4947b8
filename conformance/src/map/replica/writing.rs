//! The writes of a replica's application, and their entries in the ground truth.

use gossip_core::replica::{OwnLog, Put};
use gossip_core::{Key, Policy};

use super::Replica;
use crate::map::truth::{Batch, Ledger, Value, written};

/// A put or a delete in an atomic batch.
pub(in crate::map) struct Operation {
    pub(in crate::map) key: Key,
    pub(in crate::map) value: Option<Value>,
    pub(in crate::map) ttl_ms: Option<u64>,
}

impl Replica {
    /// Writes a key, as its application would.
    pub(in crate::map) fn write(
        &mut self,
        time: u64,
        key: &Key,
        value: Option<u64>,
        truth: &mut Ledger,
    ) {
        self.write_with_ttl(time, key, value, None, truth);
    }

    pub(in crate::map) fn write_with_ttl(
        &mut self,
        time: u64,
        key: &Key,
        value: Option<u64>,
        ttl_ms: Option<u64>,
        truth: &mut Ledger,
    ) {
        self.reopen_if(OwnLog::Sound, time, truth);
        let stamp = self.stamp(time);
        if let (Some(value), Some(ttl_ms)) = (value, ttl_ms) {
            truth.expires(value, time + ttl_ms..stamp.time().as_millis() + ttl_ms);
        }
        let bytes = value.map(written);
        let put = Put {
            value: bytes.as_deref(),
            policy: self.policy,
            lifetime: ttl_ms,
        };
        let mut before = Ledger::of_key(&self.map, key);
        // Every fourth value is written beside its siblings, as a counter's subtotal is.
        let is_part =
            self.policy == Policy::KeepSiblings && value.is_some_and(|value| value % 4 == 0);
        let version = if is_part {
            before.retain(|held| held.is_of(self.map.own()));
            self.map.put_beside(stamp, key, put)
        } else {
            self.map.put(stamp, key, put)
        };
        truth.wrote(&self.map, version, &before);
        self.note(truth);
    }

    /// Writes distinct keys as an atomic batch.
    pub(in crate::map) fn write_batch(
        &mut self,
        time: u64,
        operations: &[Operation],
        truth: &mut Ledger,
    ) {
        self.reopen_if(OwnLog::Sound, time, truth);
        let stamp = self.stamp(time);
        let bytes: Vec<_> = operations.iter().map(|op| op.value.map(written)).collect();
        let (mut writes, mut before) = (Vec::new(), Vec::new());
        for (operation, bytes) in operations.iter().zip(&bytes) {
            let lifetime = operation.value.and(operation.ttl_ms);
            if let (Some(value), Some(ttl_ms)) = (operation.value, lifetime) {
                truth.expires(value, time + ttl_ms..stamp.time().as_millis() + ttl_ms);
            }
            let put = Put {
                value: bytes.as_deref(),
                policy: self.policy,
                lifetime,
            };
            writes.push((&operation.key, put));
            before.push(Ledger::of_key(&self.map, &operation.key));
        }
        let last = self.map.put_all(stamp, &writes);
        let first = last + 1 - crate::num::count(operations.len());
        for (version, before) in (first..).zip(&before) {
            truth.wrote(&self.map, version, before);
        }
        truth.batches.push(Batch {
            origin: self.id(),
            stamp,
            first,
            last,
            values: operations.iter().filter_map(|op| op.value).collect(),
        });
        self.note(truth);
    }
}
