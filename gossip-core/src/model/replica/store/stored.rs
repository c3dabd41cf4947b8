//! Persisting a replica to a store and restoring it.
//!
//! A store batch is built between two inputs, when every frontier is consistent with the writes
//! that it covers. A store therefore always holds a past state of the replica.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::unstored::Unstored;
use crate::api::store::{Damaged, RecordKey, RestoreError, StoreBatch};
use crate::base::hlc::Stamp;
use crate::base::identity::Generation;
use crate::base::origin::Origin;
use crate::base::time::UnixTime;
use crate::base::{codec, fixed};
use crate::model::replica::gc::pruned_origins::PrunedOrigins;
use crate::model::replica::local::history::{Base, KeyHash, Tail};
use crate::model::replica::map::Map;
use crate::model::replica::watch::change_queue::ChangeQueue;
use crate::model::replica::write::{CausalContext, Write};

/// A log as it is stored.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct StoredLog {
    frontier: u64,
    floor: u64,
    /// When the log was found to have lost its writer and to hold no writes, in Unix milliseconds.
    empty_since: Option<u64>,
}

/// The maximum number of bases in a log's record, which is rewritten with every batch.
const MAX_STORED_BASES: usize = 1024;

/// What follows the record of one of this node's logs while peers may lack some of it.
///
/// Two entries follow for each base: its weak key hash with the strong one, and the same weak hash
/// with its subtotal. Releases up to 0.11.0 wrote only the second.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct StoredTail {
    replicated: u64,
    confirmed: u64,
    is_rewriting: bool,
}

/// A weak key hash, and a strong one or a subtotal.
type BaseEntry = ([u8; 8], i64);

fn write_tail(record: &mut Vec<u8>, tail: &Tail) {
    let stored = StoredTail {
        replicated: tail.replicated,
        // A subtotal whose base is left out must not pass for one that peers never had.
        confirmed: match tail.bases.len() > MAX_STORED_BASES {
            true => u64::MAX,
            false => tail.confirmed,
        },
        is_rewriting: tail.is_rewriting,
    };
    codec::append(record, &stored);
    for (hash, base) in tail.bases.iter().take(MAX_STORED_BASES) {
        let weak = hash.weak.to_le_bytes();
        if let Some(strong) = hash.strong {
            codec::append(record, &(weak, strong));
        }
        codec::append(record, &(weak, base.subtotal));
    }
}

fn read_tail(bytes: &[u8]) -> Option<Tail> {
    let (stored, mut rest): (StoredTail, _) = postcard::take_from_bytes(bytes).ok()?;
    let mut bases = BTreeMap::new();
    while !rest.is_empty() {
        let ((weak, mut subtotal), after): (BaseEntry, _) = postcard::take_from_bytes(rest).ok()?;
        rest = after;
        let mut strong = None;
        if rest.starts_with(&weak) {
            let ((_, second), after): (BaseEntry, _) = postcard::take_from_bytes(rest).ok()?;
            rest = after;
            strong = Some(subtotal);
            subtotal = second;
        }
        let weak = u64::from_le_bytes(weak);
        let write = None;
        bases.insert(KeyHash { weak, strong }, Base { subtotal, write });
    }
    Some(Tail {
        replicated: stored.replicated,
        confirmed: stored.confirmed,
        bases,
        is_rewriting: stored.is_rewriting,
        is_settled: true,
        ..Tail::default()
    })
}

/// The header of the store record that lists the removed logs. The writer and last version of each
/// follow.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct StoredPruned {
    #[serde(with = "fixed")]
    prune_stamp: Generation,
    owes_marker: bool,
}

/// The unused capacity at which the list of writes is shrunk during a restore.
const MAX_SPARE_WRITES: usize = 65_536;

/// The decoded map records of a store.
#[derive(Debug, Default)]
pub struct StoredReplica {
    logs: BTreeMap<Origin, StoredLog>,
    tails: BTreeMap<Origin, Tail>,
    writes: Vec<(Stamp, Origin, Box<[u8]>)>,
    pruned: Option<(StoredPruned, Vec<(Origin, u64)>)>,
}

impl StoredReplica {
    /// Decodes a store's records, skipping those that do not belong to the map.
    ///
    /// # Errors
    /// [`RestoreError::Damaged`] if a record is malformed.
    pub fn of<'a>(
        records: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Result<Self, RestoreError> {
        let mut read = Self::default();
        for (key, value) in records {
            read.read(RecordKey::decode(key).ok_or(Damaged)?, value)?;
        }
        Ok(read)
    }

    /// Decodes a record, or skips it if it does not belong to the map.
    pub(crate) fn read(&mut self, key: RecordKey, value: &[u8]) -> Result<(), Damaged> {
        match key {
            RecordKey::Log(origin) => {
                let (log, tail) = postcard::take_from_bytes(value).map_err(|_| Damaged)?;
                if !tail.is_empty() {
                    self.tails.insert(origin, read_tail(tail).ok_or(Damaged)?);
                }
                self.logs.insert(origin, log);
            }
            RecordKey::Write(origin, version) => {
                let write = Write::decode(value).filter(|write| write.version == version);
                let stamp = write.ok_or(Damaged)?.stamp;
                self.writes.push((stamp, origin, value.into()));
            }
            RecordKey::Pruned => {
                let (pruned, mut rest): (_, &[u8]) =
                    postcard::take_from_bytes(value).map_err(|_| Damaged)?;
                let mut origins = Vec::new();
                while !rest.is_empty() {
                    let origin;
                    (origin, rest) = postcard::take_from_bytes(rest).map_err(|_| Damaged)?;
                    origins.push(origin);
                }
                self.pruned = Some((pruned, origins));
            }
            _ => {}
        }
        Ok(())
    }
}

impl Map {
    /// Loads the stored state into a new, empty replica and starts tracking changes for the store.
    /// Emits no change events for the restored values. O(n log n).
    ///
    /// # Errors
    /// [`RestoreError::Damaged`] if the records contradict one another.
    pub fn restore(&mut self, stored: StoredReplica) -> Result<(), RestoreError> {
        debug_assert!(self.logs() == 0, "the replica is new");
        let StoredReplica {
            logs,
            mut tails,
            mut writes,
            pruned,
        } = stored;
        let changes = core::mem::replace(&mut self.changes, ChangeQueue::new(0));
        for origin in logs.keys() {
            self.logs.ensure(*origin).ok_or(Damaged)?;
        }
        tails.retain(|origin, _| origin.id == self.own.id && *origin != self.own);
        if let Some(oldest) = tails.keys().next() {
            let later = logs
                .range(oldest..)
                .take_while(|(it, _)| it.id == oldest.id);
            self.history.restored = later.map(|(origin, log)| (*origin, log.frontier)).collect();
        }
        self.history.tails.extend(tails);
        let mut tips = Vec::new();
        // No stored write replaces another, so any order works. This one approximates the original
        // apply order.
        writes.sort_unstable_by_key(|(stamp, origin, _)| (*stamp, *origin));
        writes.reverse();
        while let Some((_, origin, bytes)) = writes.pop() {
            // The list shrinks while the map grows, so that their sizes do not add up.
            if writes.capacity().saturating_sub(writes.len()) >= MAX_SPARE_WRITES {
                writes.shrink_to_fit();
            }
            let log = logs.get(&origin).ok_or(Damaged)?;
            let version = Write::decode(&bytes).map_or(u64::MAX, |write| write.version);
            if version > log.frontier {
                return Err(Damaged.into());
            }
            let slot = self.logs.slot(origin).ok_or(Damaged)?;
            if version == log.frontier {
                tips.extend(Write::parse(&bytes).map(|write| (slot, write.fingerprint())));
            }
            self.insert(slot, bytes);
        }
        for (origin, log) in logs {
            let slot = self.logs.slot(origin).ok_or(Damaged)?;
            self.logs.mark_unseen(slot, log.floor);
            self.raise(slot, log.frontier);
            self.logs
                .raise_gc_watermark(slot, log.floor.min(log.frontier));
            if let Some(since) = log.empty_since {
                self.logs.close(origin, UnixTime::from_millis(since));
            }
        }
        for (slot, tip) in tips {
            self.logs.set_tip(slot, tip);
        }
        if let Some((pruned, origins)) = pruned {
            let has_log = |(origin, _): &(Origin, u64)| self.logs.slot(*origin).is_some();
            if origins.iter().any(has_log) {
                return Err(Damaged.into());
            }
            self.pruned_origins = PrunedOrigins::of(pruned.prune_stamp, origins);
            self.pruned_origins.set_owes_marker(pruned.owes_marker);
        }
        self.changes = changes;
        self.logs.start_tracking();
        let frontiers = self.logs.iter().map(|log| (log.origin, log.frontier));
        let pruned = (
            self.pruned_origins.revision(),
            self.pruned_origins.owes_marker(),
        );
        self.unstored = Unstored::begin(frontiers.collect(), pruned);
        Ok(())
    }

    /// A lower bound for the size of the next batch.
    pub(crate) const fn unstored_bytes(&self) -> usize {
        self.unstored.encoded_bytes()
    }

    /// Adds the unstored changes to `batch`. There are none unless this replica was
    /// [restored](Self::restore). O(changed logs), because large changes are encoded as they
    /// happen.
    pub fn poll_store(&mut self, batch: &mut StoreBatch) {
        let (unstored, source) = self.unstored();
        batch.chain(unstored.take_records(source));
        let touched = self.logs.take_touched();
        for origin in touched {
            let key = RecordKey::Log(origin);
            let Some(log) = self.logs.get(origin) else {
                self.unstored.on_log_stored(origin, None);
                batch.remove(key);
                continue;
            };
            self.unstored.on_log_stored(origin, Some(log.frontier));
            let mut record = encode(&StoredLog {
                frontier: log.frontier,
                floor: log.floor,
                empty_since: log.empty_since().map(UnixTime::as_millis),
            });
            let is_needed = |tail: &&Tail| tail.is_rewriting || tail.replicated < log.frontier;
            if let Some(tail) = self.tail(origin).filter(is_needed) {
                write_tail(&mut record, tail);
            }
            batch.put(key, &record);
        }
        let pruned = (
            self.pruned_origins.revision(),
            self.pruned_origins.owes_marker(),
        );
        if self.unstored.update_pruned(pruned) {
            let mut record = encode(&StoredPruned {
                prune_stamp: self.pruned_origins.prune_stamp(),
                owes_marker: self.pruned_origins.owes_marker(),
            });
            let origins: Vec<(Origin, u64)> = self.pruned_origins.iter().collect();
            record.append(&mut CausalContext::encode(&origins));
            batch.put(RecordKey::Pruned, &record);
        }
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::append(&mut bytes, value);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = b"ratelimit/10.0.5.104/count";

    /// The tail that release 0.11.0 stores for a base of 100 under `KEY`.
    const EARLIER_TAIL: [u8; 13] = [0, 0, 0, 23, 68, 75, 97, 58, 76, 120, 9, 200, 1];

    #[test]
    fn the_bases_of_earlier_releases_are_found_and_stored_again() {
        let tail = read_tail(&EARLIER_TAIL).unwrap();
        assert_eq!(tail.base(KEY).map(|base| base.subtotal), Some(100));
        assert!(tail.base(b"other").is_none());
        let mut record = Vec::new();
        write_tail(&mut record, &tail);
        assert_eq!(record, EARLIER_TAIL);
    }
}
