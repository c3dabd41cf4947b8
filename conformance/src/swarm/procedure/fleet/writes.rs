//! The writes of a fleet. A pod writes member state from its start, and shared keys while it is
//! ready. Every write must be accepted.

use std::collections::BTreeSet;

use gossip_core::{AtomicBatch, Command, Key, MAX_VALUE, Value};

use super::orchestrator::Orchestrator;
use super::truth::SharedWrite;
use crate::invariant::{Change, DOCUMENT_PREFIX};
use crate::num::count;
use crate::sim::{HostId, between, chance};
use crate::swarm::procedure::workload::Write;
use crate::swarm::procedure::{ProcedureFailure, ProcedureKind};
use crate::swarm::random::choose;
use crate::testkit::key;

/// The key of the counter. It counts down, so that no subtotal looks like the number of a write.
pub(super) const COUNTER: &str = "counter";

fn put(name: &str, size: usize) -> Write {
    Write {
        key: key(name),
        change: Change::Put,
        size: count(size),
    }
}

impl Orchestrator<'_, '_> {
    pub(super) fn uses_map(&self) -> bool {
        self.base.procedure.kind == ProcedureKind::Fleet
    }

    /// Writes at the instant at which a pod becomes ready. The keys are the pod's own, because
    /// another pod may write in the same millisecond.
    pub(super) fn write_each_kind(&mut self, host: HostId) {
        self.write_state(host, "ready", 0);
        // In a fleet without background writes, most pods only ever read the map.
        if self.uses_map() && self.base.procedure.load.period.is_some() {
            self.write(host, &put(&format!("{host}/small"), 0));
            self.write(host, &put(&format!("{host}/large"), MAX_VALUE + 1));
            self.write_batch(host, &format!("{host}/batch"));
            self.add(host);
            self.request_confirmation(host);
        }
    }

    pub(super) fn burst(&mut self, host: HostId, values: u64) {
        let load = self.base.procedure.load;
        if !self.uses_map() {
            self.write_state(host, "bulk", load.value_size);
        } else if self.is_ready(host) {
            for _ in 0..values {
                let write = load.put(between(&mut self.base.rng, 0, load.keys));
                self.write(host, &write);
            }
            self.request_confirmation(host);
        }
    }

    pub(super) fn write_in_background(&mut self) {
        let hosts: Vec<HostId> = self.staying().collect();
        if hosts.is_empty() {
            return;
        }
        let host = *choose(&mut self.base.rng, &hosts);
        if !self.uses_map() || !self.is_ready(host) || chance(&mut self.base.rng, 0.3) {
            return self.write_state(host, "load", 100);
        }
        let base = &mut *self.base;
        match between(&mut base.rng, 0, 9) {
            0 => self.write(host, &put("large", MAX_VALUE + 1)),
            1 => self.write_batch(host, DOCUMENT_PREFIX),
            2 => self.add(host),
            _ => {
                let node = base.world.host(host).node().expect("a running pod");
                let write = (base.procedure.load).background(base.world.now(), &mut base.rng, node);
                self.write(host, &write);
            }
        }
        if chance(&mut self.base.rng, 0.2) {
            self.request_confirmation(host);
        }
    }

    /// Puts a key of a pod's member state, and reads the state back.
    pub(super) fn write_state(&mut self, host: HostId, name: &str, size: u64) {
        let width = usize::try_from(size).expect("values are small");
        let value = Value::new(format!("v{:.<width$}", self.base.world.steps()));
        let value = value.expect("a valid value");
        let command = Command::update_state(AtomicBatch::new().put(key(name), value.clone()));
        if self.submit(host, command, &format!("member state {name}")) {
            self.pod_mut(host).state.insert(key(name), value);
            self.check_state(host, host);
        }
        self.observe(host);
    }

    fn write(&mut self, host: HostId, write: &Write) {
        let command = write.command(self.base.ledger.next_number());
        self.write_with(host, write, command);
    }

    /// Puts the same value under two keys atomically.
    fn write_batch(&mut self, host: HostId, prefix: &str) {
        let first = put(&format!("{prefix}1"), 0);
        let value = first.value(self.base.ledger.next_number());
        let batch = AtomicBatch::new().put(first.key.clone(), value.clone());
        let batch = batch.put(key(&format!("{prefix}2")), value);
        self.write_with(host, &first, Command::batch(batch));
    }

    fn write_with(&mut self, host: HostId, write: &Write, command: Command) {
        let number = self.base.ledger.next_number();
        let Write { key, change, size } = write;
        let what = format!("write {number} to {key} ({change:?}, {size} bytes)");
        if self.submit(host, command, &what) {
            self.base.record_write(host, write);
            self.record_write(host, key.clone(), Some(number));
        }
        self.observe(host);
    }

    pub(super) fn add(&mut self, host: HostId) {
        let command = Command::Add {
            key: key(COUNTER),
            by: -1,
        };
        if self.submit(host, command, "an addition to the counter") {
            self.record_write(host, key(COUNTER), None);
        }
        self.observe(host);
    }

    /// Returns whether the pod has accepted the command, and reports it otherwise.
    fn submit(&mut self, host: HostId, command: Command, what: &str) -> bool {
        let readiness = self.node(host).readiness();
        let Some(Err(error)) = self.base.world.ask(host, command) else {
            self.base.note(|| format!("  {host} accepts {what}"));
            return true;
        };
        let text = format!("{what}: {error:?}");
        let failure = match readiness.is_ready() {
            true => ProcedureFailure::RefusedWhileReady(text),
            false => ProcedureFailure::RefusedBeforeReady(text),
        };
        self.report(host, failure);
        false
    }

    fn record_write(&mut self, writer: HostId, key: Key, number: Option<usize>) {
        let map = self.node(writer).map();
        let dot = (map.own(), map.frontier(map.own()));
        self.writes.push(SharedWrite {
            writer,
            dot,
            key,
            number,
            holders: BTreeSet::from([writer]),
            is_confirmed: false,
        });
    }

    /// Begins to wait for one replica of a pod's writes, unless it is waiting already.
    fn request_confirmation(&mut self, host: HostId) {
        if self.pod(host).confirmation.is_none() {
            let wait =
                (self.base.world).call(host, |node, now| node.begin_replication_wait(now, 1));
            let wait = wait.and_then(Result::ok).expect("a pod that stays");
            self.pod_mut(host).confirmation = Some((wait, self.writes.len()));
            self.observe(host);
        }
    }
}
