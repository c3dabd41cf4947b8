//! Deriving change events from the writes that a replica applies and drops.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::change_queue::{Conflict, MapChange, ValueChange};
use crate::base::hlc::Stamp;
use crate::base::key_value::{Key, Policy, Value};
use crate::base::origin::{MAX_CONFLICT_VERSIONS, Origin, Version};
use crate::model::replica::counter::marks::Remainder;
use crate::model::replica::map::Map;
use crate::model::replica::storage::slab::WriteSlot;
use crate::model::replica::write::{Replaces, Write};

/// Whether a write is a covering tombstone (rule M15), which no application has made.
fn is_covering(write: &Write<'_>) -> bool {
    write.replaces == Replaces::Context && write.value.is_none()
}

impl Map {
    /// Returns the next queued change.
    pub fn poll_change(&mut self) -> Option<MapChange> {
        self.changes.pop()
    }

    /// Queues the events for a new write. `first` heads the list of its key's writes, `old` is the
    /// previous value, and `concurrent` is whether a new write of the key [can conflict](Self::can_conflict).
    pub(in crate::model::replica) fn queue_write_events(
        &mut self,
        key: Key,
        first: WriteSlot,
        old: Option<Value>,
        (origin, stamp): (Origin, Stamp),
        concurrent: bool,
    ) {
        // A put over a counter follows a reset with the same stamp. Together they are one change.
        let follows_reset =
            self.has_had_merge_writes && self.resets_of(first).any(|it| it.stamp == stamp);
        let by_reset = follows_reset.then(|| self.changes.retract(&key, origin.id, stamp));
        let old = by_reset.flatten().map_or(old, |change| change.old);
        if concurrent && let Some(conflict) = self.conflict(&key, first) {
            self.changes.push(MapChange::Conflict(Box::new(conflict)));
        }
        let new = self.latest_of(first).map(|reading| reading.to_value());
        if differs(old.as_ref(), new.as_ref()) {
            self.push_change(key, old, new, origin, stamp);
        }
    }

    /// Queues a value change, unless the key reads as before.
    pub(in crate::model::replica) fn queue_value_change(
        &mut self,
        key: &[u8],
        old: Option<Value>,
        new: Option<Value>,
        origin: Origin,
        stamp: Stamp,
    ) {
        let key = core::str::from_utf8(key).ok().map(Key::new);
        if let Some(Ok(key)) = key
            && differs(old.as_ref(), new.as_ref())
        {
            self.push_change(key, old, new, origin, stamp);
        }
    }

    fn push_change(
        &mut self,
        key: Key,
        old: Option<Value>,
        new: Option<Value>,
        origin: Origin,
        stamp: Stamp,
    ) {
        self.changes.push(MapChange::Value(Box::new(ValueChange {
            key,
            old,
            new,
            writer: origin.id,
            stamp,
        })));
    }

    /// The writes of a key that applications have made. While a delta commits, these include the
    /// losers that its covering tombstones drop: they may never have met the winner here.
    fn contenders(&self, first: WriteSlot) -> impl Iterator<Item = (Origin, Write<'_>)> {
        let receipts = self.receipts_of(first);
        self.writes.linked(first).filter_map(move |(slot, held)| {
            let (origin, write) = (self.origin_of(held)?, held.write());
            if receipts.remainder(origin, &write) == Remainder::Nothing
                || self.had_expired_before_rival(first, &write)
            {
                return None;
            }
            // A loser's dot also covers its writer's earlier writes. The context may name what a
            // loser had replaced too, but that is older than the tombstone (rule M16).
            let covers = |(_, cover): (Origin, Write<'_>)| {
                is_covering(&cover)
                    && cover.stamp < write.stamp
                    && cover.replaced().any(|dot| dot == (origin, write.version))
            };
            let has_seen = |(by, later): (Origin, Write<'_>)| {
                !is_covering(&later) && later.replaces(by, origin, write.version)
            };
            let is_contender = !self.writes.is_hidden(slot)
                || (self.has_lost(first, (write.stamp, origin))
                    && self.writes_of(first).any(covers)
                    && !self.writes_of(first).any(has_seen));
            // A reset outlasts the writes that follow it, but does not conflict with them.
            (is_contender && !is_covering(&write) && !write.is_reset()).then_some((origin, write))
        })
    }

    /// Whether a new write can be a party to a conflict. Another one would only repeat that of the
    /// key's earlier writes.
    pub(in crate::model::replica) fn can_conflict(
        &self,
        first: WriteSlot,
        write: &Write<'_>,
    ) -> bool {
        !write.is_reset() && !is_covering(write) && !self.had_expired_before_rival(first, write)
    }

    /// Whether a value had expired when a later write of its key was made. That writer may have
    /// collected the value, and so could not name it in its context.
    fn had_expired_before_rival(&self, first: WriteSlot, write: &Write<'_>) -> bool {
        let is_expired = write.lifetime.is_some() && self.is_dead(write);
        let Some(expiry) = write.dies_at().filter(|_| is_expired) else {
            return false;
        };
        self.writes_of(first)
            .any(|(_, it)| it.stamp > write.stamp && it.stamp.time().as_millis() >= expiry)
    }

    /// Whether an application's last-write-wins write of the key is later than `at`.
    fn has_lost(&self, first: WriteSlot, at: (Stamp, Origin)) -> bool {
        self.writes_of(first).any(|(origin, write)| {
            let competes = write.policy == Policy::LastWriteWins && !is_covering(&write);
            competes && (write.stamp, origin) > at
        })
    }

    /// Builds a key's conflict event from its newest winners and losers. `None` if the key's
    /// writes are all by one writer, or all its values use `Policy::Merge`.
    fn conflict(&self, key: &Key, first: WriteSlot) -> Option<Conflict> {
        // A delete takes nothing from a merged value. The writer of that value may also have
        // collected the tombstone, or seen it replaced by a subtotal that this replica lacks.
        self.contenders(first)
            .find(|(_, write)| write.policy != Policy::Merge && !self.is_dead(write))?;
        let (one, _) = self.contenders(first).next()?;
        self.contenders(first).find(|(other, _)| *other != one)?;
        let mut standing = NewestSiblings::default();
        let mut lost = NewestSiblings::default();
        let mut winner: Option<Sibling<'_>> = None;
        let receipts = self.receipts_of(first);
        for (origin, mut write) in self.contenders(first) {
            if self.is_dead(&write) {
                write.value = None;
            }
            let rest = match receipts.remainder(origin, &write) {
                Remainder::After(_, rest) => Some(rest),
                Remainder::Whole | Remainder::Nothing => None,
            };
            let sibling = Sibling {
                origin,
                write,
                rest,
            };
            if write.policy != Policy::LastWriteWins {
                standing.add(sibling);
            } else if winner.is_none_or(|winner| winner.at() < sibling.at()) {
                winner
                    .replace(sibling)
                    .into_iter()
                    .for_each(|s| lost.add(s));
            } else {
                lost.add(sibling);
            }
        }
        winner.into_iter().for_each(|winner| standing.add(winner));
        Some(Conflict {
            key: key.clone(),
            standing: standing.versions(),
            lost: lost.versions(),
        })
    }
}

/// Whether a key reads differently: its bytes changed, or it became or ceased to be a counter.
fn differs(old: Option<&Value>, new: Option<&Value>) -> bool {
    old != new || old.and_then(Value::as_counter) != new.and_then(Value::as_counter)
}

/// One of the concurrent writes of a key, with its writer.
#[derive(Clone, Copy)]
struct Sibling<'a> {
    origin: Origin,
    write: Write<'a>,
    /// What a delete has left of it, if it is a reduced subtotal.
    rest: Option<i64>,
}

impl Sibling<'_> {
    const fn at(&self) -> (Stamp, Origin) {
        (self.write.stamp, self.origin)
    }
}

/// The newest `MAX_CONFLICT_VERSIONS` concurrent writes of a key, newest first.
#[derive(Default)]
struct NewestSiblings<'a>(heapless::Vec<Sibling<'a>, MAX_CONFLICT_VERSIONS>);

impl<'a> NewestSiblings<'a> {
    fn add(&mut self, sibling: Sibling<'a>) {
        let index = self.0.partition_point(|held| held.at() > sibling.at());
        if self.0.is_full() && index < MAX_CONFLICT_VERSIONS {
            self.0.pop();
        }
        // Fails only if the list is full of newer siblings.
        let _ = self.0.insert(index, sibling);
    }

    fn versions(&self) -> Vec<Version> {
        let version = |sibling: &Sibling<'_>| Version {
            writer: sibling.origin.id,
            stamp: sibling.write.stamp,
            value: (sibling.write.value).map(|value| Value::from_map(value, sibling.rest)),
        };
        self.0.iter().map(version).collect()
    }
}
