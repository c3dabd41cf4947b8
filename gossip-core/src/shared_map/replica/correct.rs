//! What a replica does after its node's clock was ahead: it writes again what others refuse for its stamp.
//!
//! Each node writes its own writes again, at once. The later write replaces the one that is refused, as any later write
//! of the same node does. Where a log itself began in the future, others know nothing of it. So its writes move to the
//! own log, and no context names it.
//!
//! What nodes have written whose clocks were ahead as well, they write again themselves, once their clocks are right. A
//! replica waits for that for a moment. Then it [adopts](Map::adopt_refused) what is left: it would be refused with it.

use alloc::vec::Vec;
use core::time::Duration;

use super::reopen::{Again, OwnLog};
use super::slab::{Held, WriteSlot};
use super::write::{CausalContext, Write};
use super::{Map, Origin, Replaces};
use crate::hlc::Stamp;
use crate::identity::{Generation, NodeId};

/// A stamp as a clock would have given it that was not ahead. In a log that began in the future, what was written again
/// already has a stamp that is right.
fn right_stamp(stamp: Stamp, limit: Stamp, ahead_by: Duration) -> Stamp {
    if stamp > limit {
        stamp.earlier(ahead_by)
    } else {
        stamp
    }
}

/// A write that others refuse: when it was made, its dot, and where it is held.
type Refused = (Stamp, Origin, u64, WriteSlot);

/// The nodes that have written again what they held of their logs from the future.
#[derive(Debug)]
pub(crate) struct Corrected {
    pub(crate) nodes: Vec<NodeId>,
    /// They have done so in logs that began since then.
    pub(crate) logs_since: Stamp,
    /// What anybody has written since then may have replaced that.
    pub(crate) writes_since: Stamp,
}

impl Map {
    /// Writes again what this node has written and what bears a stamp later than `limit` or is in a log that began
    /// later: each write `by` earlier, but at the stamp of `generation` at the latest. If the own log began later than
    /// `limit`, the next one is opened under `generation`. O(writes).
    pub fn correct_stamps(&mut self, limit: Stamp, by: Duration, generation: Generation) {
        self.drop_unpushed();
        if self.own.generation.stamp() > limit {
            self.own.generation = generation;
        }
        let own = self.own.id;
        for refused in self.refused(limit, |origin| origin.id == own) {
            let stamp = right_stamp(refused.0, limit, by).min(generation.stamp());
            self.correct(refused, stamp, limit, None);
        }
        self.remove_future_logs(limit, |origin| origin.id == own);
        self.pruned_origins.lower(limit);
    }

    /// Writes in the own log what others have written and what is refused for its stamp, beside what this node has written
    /// itself: `by` earlier, but at `now` at the latest. What the `corrected` have written in logs that began in the
    /// future is dropped, unless they have lost it. O(writes), times `corrected` and the siblings for those in such logs.
    pub(crate) fn adopt_refused(
        &mut self,
        limit: Stamp,
        by: Duration,
        now: Stamp,
        corrected: &Corrected,
    ) {
        let own = self.own.id;
        let refused = self.refused(limit, |origin| origin.id != own);
        let mut dropped = Vec::new();
        for refused in refused {
            let (stamp, origin, _, slot) = refused;
            let is_corrected =
                origin.generation.stamp() > limit && corrected.nodes.contains(&origin.id);
            if is_corrected && !self.is_orphan(slot, origin, limit, corrected) {
                dropped.push(slot);
            } else {
                let stamp = right_stamp(stamp, limit, by).min(now);
                self.correct(refused, stamp, limit, Some(Replaces::Context));
            }
        }
        self.drop_dead(dropped);
        self.remove_future_logs(limit, |origin| origin.id != own);
    }

    /// Whether the writer of a write has restarted without it, and it can be saved. Its key then holds nothing that may have
    /// taken its place: no write of the same node in a new log, none that has replaced such a write, and none that has
    /// replaced any lately. A part of a counter cannot be saved: it would count once for each node that adopts it.
    fn is_orphan(
        &self,
        slot: WriteSlot,
        writer: Origin,
        limit: Stamp,
        corrected: &Corrected,
    ) -> bool {
        let Some(write) = self.slab.get(slot).map(Held::write) else {
            return false;
        };
        let is_counted = self
            .reading(writer, &write)
            .is_some_and(|read| read.counted().is_some());
        let is_new_log = |log: Origin| {
            log.id == writer.id && (corrected.logs_since..=limit).contains(&log.generation.stamp())
        };
        let may_succeed = |(origin, write): (Origin, Write<'_>)| {
            let is_late = (corrected.writes_since..=limit).contains(&write.stamp);
            let mut replaced = CausalContext(write.context).into_iter();
            is_new_log(origin) || replaced.any(|(log, _)| is_new_log(log) || is_late)
        };
        let place = self.key_index.find(&self.slab, write.key);
        !is_counted
            && place
                .is_ok_and(|place| !self.writes_of(self.key_index.first(place)).any(may_succeed))
    }

    /// The other origins of which this replica holds writes that others refuse for their stamps. O(writes).
    pub fn refused_origins(&self, limit: Stamp) -> Vec<Origin> {
        let own = self.own.id;
        let refused = self.refused(limit, |origin| origin.id != own);
        let mut origins: Vec<Origin> = refused.into_iter().map(|(_, origin, ..)| origin).collect();
        origins.sort_unstable();
        origins.dedup();
        origins
    }

    /// The latest stamp of a write or of a log. O(writes).
    #[cfg(feature = "store")]
    pub fn latest_stamp(&self) -> Stamp {
        let writes = self.slab.slots().map(|(_, held)| held.write().stamp);
        let logs = self.logs.iter().map(|log| log.origin.generation.stamp());
        writes.chain(logs).max().unwrap_or(Stamp::ZERO)
    }

    /// What others refuse for its stamp of the logs of some origins, the earliest first.
    fn refused(&self, limit: Stamp, whose: impl Fn(Origin) -> bool) -> Vec<Refused> {
        let held = self.slab.slots().filter_map(|(slot, held)| {
            let (origin, stamp) = (self.origin_of(held)?, held.write().stamp);
            let is_refused = origin.generation.stamp() > limit || stamp > limit;
            (is_refused && whose(origin)).then_some((stamp, origin, held.version, slot))
        });
        let mut refused: Vec<_> = held.collect();
        refused.sort_unstable();
        refused
    }

    fn correct(
        &mut self,
        (_, origin, version, slot): Refused,
        stamp: Stamp,
        limit: Stamp,
        replaces: Option<Replaces>,
    ) {
        let standing = if origin.generation.stamp() > limit {
            OwnLog::Contested
        } else {
            OwnLog::Sound
        };
        let again = Again {
            stamp,
            limit,
            standing,
            replaces,
        };
        self.write_again((origin, version), slot, &again);
    }

    /// Takes the logs of some origins out of the vector that began later than `limit`. Their writes have moved.
    fn remove_future_logs(&mut self, limit: Stamp, whose: impl Fn(Origin) -> bool) {
        let is_future = |origin: &Origin| origin.generation.stamp() > limit && whose(*origin);
        let logs = self.logs.iter().map(|log| log.origin);
        let future: Vec<Origin> = logs.filter(is_future).collect();
        for origin in future {
            self.remove_log(origin);
        }
    }
}

#[cfg(test)]
mod tests {
    use core::iter::from_fn;
    use std::string::String;

    use super::*;
    use crate::command::{Key, Policy, Value};
    use crate::identity::NodeId;
    use crate::shared_map::replica::{MapChange, Put};
    use crate::time::UnixTime;

    fn at(millis: u64) -> Stamp {
        Stamp::at(UnixTime::from_millis(millis))
    }

    fn map(id: u64, began: u64) -> Map {
        let id = NodeId::from_u64(id);
        let generation = Generation::new(at(began));
        Map::new(Origin { id, generation }, "", 1000)
    }

    fn corrected(nodes: &[u64]) -> Corrected {
        Corrected {
            nodes: nodes.iter().copied().map(NodeId::from_u64).collect(),
            logs_since: at(40),
            writes_since: at(60),
        }
    }

    fn put(map: &mut Map, time: u64, key: &str, value: &str) {
        let put = Put::value(value.as_bytes(), Policy::LastWriteWins);
        map.put(at(time), &Key::new(key).unwrap(), put);
    }

    #[test]
    fn what_others_have_put_right_already_is_adopted_under_the_stamp_that_it_has() {
        let (mut ahead, mut other) = (map(1, 1000), map(2, 1000));
        put(&mut ahead, 1010, "wrong", "ahead");
        put(&mut ahead, 20, "right", "put right");
        super::super::tests::learn(&mut other, &ahead);

        other.adopt_refused(at(100), Duration::from_millis(990), at(70), &corrected(&[]));

        let stamp = |key: &[u8]| other.get(key).map(|read| read.stamp);
        assert_eq!([stamp(b"wrong"), stamp(b"right")], [Some(at(20)); 2]);
    }

    #[test]
    fn what_a_writer_has_lost_is_adopted_and_what_it_has_written_again_is_not() {
        let (mut ahead, mut restarted, mut other) = (map(1, 1000), map(1, 50), map(2, 1));
        let mut earlier = map(1, 2);
        put(&mut earlier, 3, "lost", "replaced");
        super::super::tests::learn(&mut ahead, &earlier);
        put(&mut ahead, 1010, "stored", "ahead");
        put(&mut ahead, 1011, "lost", "ahead");
        put(&mut restarted, 20, "stored", "again");
        super::super::tests::learn(&mut other, &ahead);
        super::super::tests::learn(&mut other, &restarted);

        let by = Duration::from_millis(980);
        other.adopt_refused(at(100), by, at(70), &corrected(&[1]));

        let read = |key: &[u8]| other.get(key).map(|read| read.value);
        assert_eq!(read(b"stored"), Some(&b"again"[..]));
        assert_eq!(read(b"lost"), Some(&b"ahead"[..]));
    }

    #[test]
    fn a_corrected_write_that_is_read_no_longer_is_told_and_nothing_else_is() {
        let (mut ahead, mut right) = (map(1, 1000), map(2, 1));
        put(&mut ahead, 1001, "both", "ahead");
        put(&mut ahead, 1002, "one", "ahead");
        put(&mut right, 50, "both", "right");
        super::super::tests::learn(&mut ahead, &right);
        while ahead.poll_change().is_some() {}

        ahead.correct_stamps(at(100), Duration::from_millis(990), Generation::new(at(60)));
        ahead.check();

        let text = |value: Option<Value>| {
            value.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
        };
        let changes: Vec<_> = from_fn(|| ahead.poll_change())
            .filter_map(|change| match change {
                MapChange::Value(change) => Some((change.key, text(change.old), text(change.new))),
                _ => None,
            })
            .collect();
        let both = Key::new("both").unwrap();
        assert_eq!(
            changes,
            [(both, Some("ahead".into()), Some("right".into()))]
        );
        assert_eq!(ahead.get(b"one").map(|read| read.stamp), Some(at(12)));
    }

    #[test]
    fn what_a_corrected_delete_had_replaced_in_a_future_log_is_gone_everywhere() {
        let (mut ahead, mut deleting, mut other) = (map(1, 1000), map(2, 1), map(3, 1));
        put(&mut ahead, 1010, "k", "v");
        super::super::tests::learn(&mut deleting, &ahead);
        super::super::tests::learn(&mut other, &ahead);
        let delete = Put::delete(Policy::LastWriteWins);
        deleting.put(at(1020), &Key::new("k").unwrap(), delete);

        deleting.correct_stamps(at(100), Duration::from_millis(990), Generation::new(at(60)));
        deleting.check();
        assert!(
            !deleting.has_unpushed(),
            "a run would not tell what the delete replaces"
        );

        super::super::tests::learn(&mut other, &deleting);
        assert_eq!(other.get(b"k"), None);
    }
}
