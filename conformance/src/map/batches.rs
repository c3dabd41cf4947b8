//! The part of a schedule that concerns atomic batches, large values and long keys.
//!
//! Every change of a replica or a store is followed by a check that it holds no torn value and no
//! partial batch.

use gossip_core::Key;
use gossip_core::replica::{Map, Origin, Replaces};
use rand::RngExt;
use rand::seq::SliceRandom;

use super::replica::Operation;
use super::truth::{Knowledge, Ledger, map_writes, number, written};
use super::{Flaw, Replicas};

/// The lengths of the keys. The last two need a length prefix of two bytes.
const KEY_LENGTHS: [(&str, usize); 5] = [("a", 1), ("b", 1), ("c", 1), ("d", 130), ("e", 512)];

impl Replicas {
    /// Draws up to `count` distinct keys.
    pub(super) fn draw_keys(&mut self, count: usize) -> Vec<Key> {
        // Mostly short keys, so that a batch often fits a datagram.
        let choices = if self.rng.random_bool(0.8) { 3 } else { 5 };
        let mut keys = KEY_LENGTHS[..choices].to_vec();
        keys.shuffle(&mut self.rng);
        let keys = keys.into_iter().take(count);
        keys.filter_map(|(letter, length)| Key::new(&letter.repeat(length)).ok())
            .collect()
    }

    /// Writes a batch, pushes, or delivers enough datagrams for a large value to arrive.
    pub(super) fn batch_step(&mut self, at: usize) {
        match self.rng.random_range(0..10) {
            0..5 => {
                let count = self.rng.random_range(2..=4);
                let keys = self.draw_keys(count).into_iter();
                let operations: Vec<_> = keys.map(|key| self.draw_operation(key)).collect();
                self.replicas[at].write_batch(self.time, &operations, &mut self.truth);
                if self.rng.random_bool(0.5) {
                    self.push(at);
                }
            }
            5 | 6 => self.push(at),
            _ => {
                for _ in 0..self.rng.random_range(5..60) {
                    self.deliver();
                }
            }
        }
    }

    pub(super) fn draw_operation(&mut self, key: Key) -> Operation {
        self.values += 1;
        Operation {
            key,
            value: self.rng.random_bool(0.75).then_some(self.values),
            ttl_ms: self.draw_ttl(),
        }
    }
}

/// Checks a replica, or one restored from a store. `retiring` is the log that it is rewriting.
pub(super) fn check(
    map: &Map,
    known: &Knowledge,
    retiring: Option<Origin>,
    truth: &Ledger,
) -> Option<Flaw> {
    let held: Vec<_> = map_writes(map).collect();
    let is_torn = |value: &[u8]| number(Some(value)).is_none_or(|number| written(number) != value);
    if held
        .iter()
        .any(|(_, write)| write.value.is_some_and(is_torn))
    {
        return Some(Flaw::Diverged);
    }
    let frontiers = map.frontiers().map(|log| (log.origin, log.frontier));
    let frontiers: Vec<_> = frontiers.chain(map.pruned_origins()).collect();
    let values = Ledger::values(map);
    let is_partial = truth.batches.iter().any(|batch| {
        let is_inside = |(origin, frontier): &(Origin, u64)| {
            *origin == batch.origin && (batch.first..batch.last).contains(frontier)
        };
        // A rewritten log keeps the node id and the stamps.
        let writers: Vec<Origin> = (held.iter())
            .filter(|(_, write)| write.stamp == batch.stamp && write.replaces == Replaces::Own)
            .map(|(origin, _)| *origin)
            .filter(|origin| origin.id == batch.origin.id)
            .collect();
        let is_half_moved =
            retiring.is_some_and(|old| writers.contains(&old) && writers.contains(&map.own()));
        let is_missing = |value: &u64| !values.contains(value) && !truth.may_lack(*value, known);
        let has_gap = batch.values.iter().any(|value| values.contains(value))
            && batch.values.iter().any(is_missing);
        frontiers.iter().any(is_inside) || is_half_moved || has_gap
    });
    is_partial.then_some(Flaw::Lost)
}
