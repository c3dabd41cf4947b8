//! What time does to writes: values expire, and tombstones are collected.

use alloc::vec::Vec;
use core::time::Duration;

use super::slab::{Held, WriteSlot};
use super::write::{Replaces, Write};
use super::{Map, Origin, Put};
use crate::command::Policy;
use crate::hlc::Stamp;
use crate::time::{UnixTime, millis};

/// The most tombstones that one call looks at.
const BATCH: usize = 4096;

/// Milliseconds for which other replicas leave it to a tombstone's writer to replace it. Short: a replica
/// that has collected the tombstone before it learns what that hides reads the hidden values until then.
const PATIENCE: u64 = 60_000;

/// A value with a lifetime.
#[derive(Debug)]
pub(crate) struct Mortal {
    pub(crate) dot: (Origin, u64),
    pub(crate) lifetime: Duration,
    slot: WriteSlot,
}

impl Map {
    /// The values with lifetimes whose stamps are later than a limit. O(1) if there were none the last time, and none has
    /// come since. Otherwise O(writes that die after the limit).
    pub(crate) fn mortal_after(&mut self, limit: Stamp) -> Vec<Mortal> {
        if self.latest_mortal <= limit {
            return Vec::new();
        }
        let later = self.deaths.range((limit.time().as_millis(), 0)..);
        let found = later.filter_map(|&(_, slot)| {
            let held = self.slab.get(slot)?;
            let (dot, write) = ((self.origin_of(held)?, held.version), held.write());
            let lifetime = Duration::from_millis(write.lifetime?);
            (write.stamp > limit && write.value.is_some()).then_some(Mortal {
                dot,
                lifetime,
                slot,
            })
        });
        let found: Vec<Mortal> = found.collect();
        if found.is_empty() {
            self.latest_mortal = limit;
        }
        found
    }

    /// Ends a value that [`Map::mortal_after`] has just returned.
    pub(crate) fn end(&mut self, value: &Mortal) {
        self.expire(value.slot);
    }

    /// Whether any write dies after a limit.
    pub(crate) fn has_deaths_after(&self, limit: Stamp) -> bool {
        self.deaths
            .last()
            .is_some_and(|(at, _)| *at > limit.time().as_millis())
    }

    /// Replaces the tombstones after a limit that hide values, a few thousand at most. Their time to be collected may never
    /// come, and what they hide would take room for ever. O(writes that die after the limit).
    pub(crate) fn supersede_after(&mut self, limit: Stamp) {
        let hides = |map: &Self, slot| {
            let write = map.slab.get(slot).map(Held::write);
            write.is_some_and(|write| write.stamp > limit && write.value.is_none())
                && map.hides_values(slot)
        };
        let later = self
            .deaths
            .range((limit.time().as_millis(), 0)..)
            .map(|(_, slot)| *slot);
        let hiding: Vec<WriteSlot> = later
            .filter(|slot| hides(self, *slot))
            .take(BATCH)
            .collect();
        for slot in hiding {
            if hides(self, slot) && !self.is_outdated() {
                self.supersede(slot);
            }
        }
    }

    /// Sets the time. Values whose lifetime is over are not read any more. A clock that was ahead goes back: what has
    /// expired by it stays so, and what is written from then on lives as long as elsewhere.
    pub fn tick(&mut self, wall: UnixTime) {
        let before = self.wall.as_millis();
        if wall.as_millis() <= before {
            self.wall = wall;
            return;
        }
        let expired: Vec<WriteSlot> = self
            .deaths
            .range((before.saturating_add(1), 0)..=(wall.as_millis(), WriteSlot::MAX))
            .map(|(_, slot)| *slot)
            .filter(|slot| {
                self.slab
                    .get(*slot)
                    .is_some_and(|held| held.write().value.is_some())
            })
            .collect();
        // One after the other in the order of their deaths, so that each change tells what was read
        // before it.
        for slot in expired {
            self.expire(slot);
        }
        self.wall = wall;
    }

    /// Takes the value of a write, and tells what that changes.
    fn expire(&mut self, slot: WriteSlot) {
        let Some(held) = self.slab.get(slot) else {
            debug_assert!(false, "`deaths` lists held writes");
            return;
        };
        let (key, origin) = (held.key().to_vec(), self.origin_of(held));
        let Ok(place) = self.key_index.find(&self.slab, &key) else {
            debug_assert!(false, "the key of a held write is in the index");
            return;
        };
        let write = held.write();
        let stamp = write.stamp;
        let old = self.first_value(place);
        self.rewrite(slot, write.encode_expired());
        let new = self.first_value(place);
        if let Some(origin) = origin {
            self.tell_change(&key, old, new, origin, stamp);
        }
    }

    /// When the next value expires, if one does.
    #[must_use]
    pub fn next_death(&self) -> Option<UnixTime> {
        let later = (self.wall.as_millis().saturating_add(1), 0);
        let next = self.deaths.range(later..).next()?;
        Some(UnixTime::from_millis(next.0))
    }

    /// Collects writes that have been dead for `grace`, a few thousand at most.
    ///
    /// A tombstone that hides values is replaced instead, by one that has seen them and is dead from now
    /// on. Its own writer does so at once. Others do so a minute later, or after an eighth of `grace` if
    /// that is less.
    pub fn collect(&mut self, grace: Duration) {
        let grace = millis(grace);
        let Some(due) = self.wall.as_millis().checked_sub(grace) else {
            return;
        };
        let patient = due.checked_sub(grace.div_euclid(8).min(PATIENCE));
        let dead: Vec<(u64, WriteSlot)> = self
            .deaths
            .range(..=(due, WriteSlot::MAX))
            .take(BATCH)
            .copied()
            .collect();
        for (at, slot) in dead {
            // A tombstone of this batch may have been replaced together with another one.
            let Some(held) = self.slab.get(slot) else {
                continue;
            };
            let is_own = self.origin_of(held) == Some(self.own);
            if !self.hides_values(slot) {
                self.collect_write(slot);
            } else if !self.is_outdated() && (is_own || patient.is_some_and(|due| at <= due)) {
                self.supersede(slot);
            }
        }
    }

    /// Collects the earliest dead writes before their time, a few thousand at most, until the map has no more
    /// than `bytes`, or no more than `kept` bytes of it are dead. Those that hide values stay. O(n log n) for n writes
    /// that are dead or will expire, where many hide values.
    pub fn relieve(&mut self, bytes: usize, kept: usize) {
        // Tombstones from the future stand among the values that are yet to expire.
        let is_dead = |slot| {
            self.slab
                .get(slot)
                .is_some_and(|held| self.is_dead(&held.write()))
        };
        let dead: Vec<WriteSlot> = self
            .deaths
            .iter()
            .map(|(_, slot)| *slot)
            .filter(|slot| is_dead(*slot) && !self.hides_values(*slot))
            .take(BATCH)
            .collect();
        for slot in dead {
            if self.bytes() <= bytes || self.dead_bytes() <= kept {
                break;
            }
            if self.slab.get(slot).is_some() && !self.hides_values(slot) {
                self.collect_write(slot);
            }
        }
    }

    /// Collects a dead write, and counts it.
    fn collect_write(&mut self, slot: WriteSlot) {
        self.drop_collected(slot);
        self.collected = self.collected.saturating_add(1);
    }

    /// Whether siblings would be read if this dead write were gone.
    fn hides_values(&self, slot: WriteSlot) -> bool {
        let Some(held) = self.slab.get(slot) else {
            return false;
        };
        let write = held.write();
        let Some(first) = self.first_of(write.key) else {
            debug_assert!(false, "the key of a held write is in the index");
            return false;
        };
        let at = (write.stamp, self.origin_of(held));
        let mut hides = false;
        for (origin, other) in self.writes_of(first) {
            if other.policy == Policy::LastWriteWins {
                if (other.stamp, Some(origin)) > at {
                    return false;
                }
                hides |= !self.is_dead(&other);
            }
        }
        write.policy == Policy::LastWriteWins && hides
    }

    /// Writes a tombstone over the last-write-wins siblings of a key, all of which the tombstone in this
    /// slot hides. Siblings that are kept stay, and so does the old tombstone if the new one would take
    /// such a sibling away.
    ///
    /// The new tombstone has the stamp of the old one, because nobody deletes anything at this moment: a
    /// write that some node makes meanwhile without having heard of it must not lose to it. Neither must a
    /// write with the stamp of the old one that stood because its origin is later. So if this replica's
    /// origin is later than that of the old tombstone, the new one has the stamp before.
    fn supersede(&mut self, slot: WriteSlot) {
        let Some(held) = self.slab.get(slot) else {
            return;
        };
        let (key, mut stamp) = (held.key().to_vec(), held.write().stamp);
        if self.origin_of(held) < Some(self.own) {
            stamp = stamp.previous();
        }
        let age = self
            .wall
            .as_millis()
            .saturating_sub(stamp.time().as_millis());
        let Ok(place) = self.key_index.find(&self.slab, &key) else {
            return;
        };
        let first = self.key_index.first(place);
        let is_chosen = |write: &Write<'_>| write.policy == Policy::LastWriteWins;
        let dots = self.context_of(first, Replaces::Context, |_, write| is_chosen(write));
        // A context names an origin up to a version. Where it would also cover an earlier sibling that the
        // origin keeps, the old tombstone has to stay.
        let is_covered = |(origin, write): (Origin, Write<'_>)| {
            let covers = |(other, upto): &(Origin, u64)| *other == origin && write.version <= *upto;
            !is_chosen(&write) && dots.iter().any(covers)
        };
        if self.writes_of(first).any(is_covered) {
            return;
        }
        let put = Put {
            lifetime: Some(age),
            ..Put::delete(Policy::LastWriteWins)
        };
        self.append(
            stamp,
            (&key, Ok(place)),
            put,
            Replaces::Context,
            &dots,
            None,
        );
    }
}
