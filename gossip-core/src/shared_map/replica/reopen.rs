//! How a replica opens a new own log, under a later generation.

use alloc::vec::Vec;

use super::slab::{Held, WriteSlot};
use super::write::{CausalContext, Write};
use super::{DotList, Map, Origin, Put};
use crate::hlc::Stamp;
use crate::identity::Generation;

/// How a replica's own log stands with its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnLog {
    /// As it should.
    Sound,
    /// A peer has pruned and forgotten it. What it holds must be written again under a later generation.
    Pruned,
    /// Another process has written under the same generation.
    Contested,
}

impl Map {
    /// Opens a new log for own writes, under a later generation. Unless the old one is
    /// [`OwnLog::Sound`], the old one leaves the vector, and what it holds is written again.
    pub fn reopen(&mut self, generation: Generation, standing: OwnLog) {
        let old = self.own;
        if generation <= old.generation {
            return;
        }
        self.own = Origin { generation, ..old };
        self.drop_unpushed();
        let log = self.logs.slot(old).filter(|_| standing != OwnLog::Sound);
        if self.owes_marker || log.is_some() {
            self.write_prune_marker();
        }
        let Some(log) = log else { return };
        let mut writes: Vec<(u64, WriteSlot)> = self
            .slab
            .slots()
            .filter(|(_, held)| held.log == log)
            .map(|(slot, held)| (held.version, slot))
            .collect();
        writes.sort_unstable();
        for (version, slot) in writes {
            self.write_again((old, version), slot, standing);
        }
        if standing == OwnLog::Pruned {
            self.prune_log(old);
        } else {
            self.remove_log(old);
        }
    }

    /// Writes in the own log what the write in this slot says, which has this dot. That one is dropped.
    fn write_again(&mut self, dot: (Origin, u64), slot: WriteSlot, standing: OwnLog) {
        let held = self.slab.get(slot);
        // An earlier one of these writes may have replaced it, and another may be in its slot now.
        let is_there = |held: &&Held| held.version == dot.1 && self.origin_of(held) == Some(dot.0);
        let Some(held) = held.filter(is_there) else {
            return;
        };
        let bytes = held.bytes.clone();
        let Ok(write) = postcard::from_bytes::<Write<'_>>(&bytes) else {
            debug_assert!(false, "a held write was decoded before");
            return;
        };
        let mut dots: DotList = CausalContext(write.context).into_iter().collect();
        // Of a contested log the same dot may be another write elsewhere, so the context must not name it.
        let moved = (standing == OwnLog::Contested).then_some(slot);
        if moved.is_none() {
            dots.push(dot);
        }
        let put = Put {
            value: write.value,
            policy: write.policy,
            lifetime: write.lifetime,
        };
        let place = self.key_index.find(&self.slab, write.key);
        self.append(
            write.stamp,
            (write.key, place),
            put,
            write.replaces,
            &dots,
            moved,
        );
    }

    /// Stamps after `limit` have turned out to lie in the future. If the own log began there, the next one begins `now`.
    /// A prune stamp there would refuse all new logs, and is given up. What was written stays as it is.
    pub(crate) fn leave_future(&mut self, limit: Stamp, now: Generation) {
        if self.own.generation.stamp() > limit {
            self.own.generation = now;
            self.drop_unpushed();
        }
        self.pruned_origins.leave_future(limit);
    }
}
