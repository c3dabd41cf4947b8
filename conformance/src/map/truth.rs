//! The ground truth: who wrote what, and what each write replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use gossip_core::replica::{Map, Origin, Section, Write};
use gossip_core::{Key, Policy, Stamp};

use super::Flaw;

/// A write's identity: its origin and version.
pub(super) type Dot = (Origin, u64);

/// A value's number, unique for each write.
pub(super) type Value = u64;

/// A member's keys, each with its value and whether that has a TTL.
pub(super) type StateRevision = BTreeMap<String, (Value, bool)>;

/// The writes that a replica holds, except those of member state.
pub(super) fn map_writes(map: &Map) -> impl Iterator<Item = (Origin, Write<'_>)> {
    map.held()
        .filter(|(_, write)| Section::split(write.key).is_none())
}

/// The ground truth of one schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Ledger {
    /// The writes that replaced each value.
    killers: BTreeMap<Value, BTreeSet<Dot>>,
    /// Maps the dot of a rewritten write to its new dot.
    rewritten: BTreeMap<Dot, Dot>,
    /// What each write replaced directly.
    direct: BTreeMap<Dot, BTreeSet<Dot>>,
    /// The stamp of each delete by an application. A superseding tombstone gets the latest stamp of
    /// the deletes that it stands for, whatever its own stamp is.
    deleted: BTreeMap<Dot, (Stamp, Origin)>,
    /// Values that were rewritten when no record showed whether they had been replaced.
    blind: BTreeSet<Value>,
    /// The values that replicas reported as dropped.
    dropped: BTreeSet<Value>,
    /// The versions that record the pruning of a log from a version vector.
    names: BTreeSet<Dot>,
    /// When each TTL value expires: in real time, and by its stamp, which may be ahead.
    expiries: BTreeMap<Value, (u64, u64)>,
    /// Whether the schedule has atomic batches, so that every state is checked.
    pub(super) checks_batches: bool,
    /// Whether the schedule has its own oracle, because it reuses dots.
    pub(super) is_unused: bool,
    pub(super) batches: Vec<Batch>,
    /// The latest value that each origin has written under each key. Its next write replaces that
    /// (rule M2), even if it has dropped the value for a write that other replicas never receive.
    latest_own: BTreeMap<(Origin, String), Value>,
    /// Each tombstone that covers the losers of a readable value, with that value's write.
    covers: BTreeMap<Dot, Dot>,
    /// The contents of each section after each update, with the last write of that update.
    pub(super) sections: BTreeMap<Section, Vec<(Dot, StateRevision)>>,
    /// The first violation found in an intermediate state.
    pub(super) flaw: Option<Flaw>,
}

/// An atomic batch that a replica has written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Batch {
    pub(super) origin: Origin,
    pub(super) stamp: Stamp,
    /// The versions of its first and last write.
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) values: Vec<Value>,
}

/// Everything that a replica has learned, including logs that it has since pruned.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Knowledge {
    /// For each origin, the version up to which it certainly knows what the writes replaced.
    sure: BTreeMap<Origin, u64>,
    /// For each origin, the version up to which it possibly knows that.
    some: BTreeMap<Origin, u64>,
    /// The frontiers of the logs that it still holds.
    current: BTreeMap<Origin, u64>,
}

fn raise(known: &mut BTreeMap<Origin, u64>, origin: Origin, upto: u64) {
    let known = known.entry(origin).or_default();
    *known = upto.max(*known);
}

impl Knowledge {
    /// The version up to which an origin is certainly known.
    pub(super) fn upto(&self, origin: Origin) -> u64 {
        self.sure.get(&origin).copied().unwrap_or(0)
    }

    /// Records the replica's current frontiers.
    pub(super) fn note(&mut self, map: &Map) {
        self.current.clear();
        for log in map.frontiers() {
            self.current.insert(log.origin, log.frontier);
            raise(&mut self.sure, log.origin, log.frontier);
            raise(&mut self.some, log.origin, log.frontier);
        }
    }

    /// Records that the replica applied a delta from a sender that knew `other`. Logs that it
    /// rejected are excluded.
    pub(super) fn learn(&mut self, other: &Self, map: &Map) {
        for (origin, upto) in &other.sure {
            if other.current.contains_key(origin) && map.frontier(*origin) == 0 {
                continue;
            }
            raise(&mut self.sure, *origin, *upto);
        }
        for (origin, upto) in &other.some {
            raise(&mut self.some, *origin, *upto);
        }
    }
}

/// A write that a replica holds, and the value in it.
#[derive(Clone, Debug)]
pub(super) struct Kept {
    key: String,
    dot: Dot,
    stamp: Stamp,
    value: Option<Value>,
    /// Whether it hides earlier siblings once it is dead.
    is_last_write_wins: bool,
}

impl Kept {
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.dot == other.dot
    }

    /// Whether the write is in this origin's log.
    pub(super) fn is_of(&self, origin: Origin) -> bool {
        self.dot.0 == origin
    }
}

/// The number in a value.
pub(super) fn number(value: Option<&[u8]>) -> Option<Value> {
    Some(Value::from_be_bytes(*value?.first_chunk()?))
}

impl Ledger {
    pub(super) fn of_key(map: &Map, key: &Key) -> Vec<Kept> {
        let mut writes = Self::of_all(map);
        writes.retain(|held| held.key == key.as_str());
        writes
    }

    pub(super) fn of_all(map: &Map) -> Vec<Kept> {
        map_writes(map)
            .map(|(origin, write)| Kept {
                key: String::from_utf8_lossy(write.key).into_owned(),
                dot: (origin, write.version),
                stamp: write.stamp,
                value: number(write.value),
                is_last_write_wins: write.policy == Policy::LastWriteWins,
            })
            .collect()
    }

    /// Records a put or a delete. `before` lists the writes of the key that the replica held.
    pub(super) fn wrote(&mut self, map: &Map, version: u64, before: &[Kept]) {
        let dot = (map.own(), version);
        let mut written = Self::of_all(map);
        if let Some(write) = written.iter().find(|held| held.dot == dot) {
            let place = (dot.0, write.key.clone());
            let previous = match write.value {
                Some(value) => self.latest_own.insert(place, value),
                None => self.latest_own.remove(&place),
            };
            if let Some(value) = previous {
                self.killers.entry(value).or_default().insert(dot);
            }
        }
        // A TTL value stands for a delete at its expiry.
        let ends = |value: Value| self.expiries.contains_key(&value);
        written.retain(|held| held.dot == dot && held.value.is_none_or(ends));
        if let Some(delete) = written.first() {
            self.deleted.insert(dot, (delete.stamp, dot.0));
        }
        for held in before {
            self.replace(dot, held);
        }
    }

    /// Records that a value expires within `window`: at its start in real time, and at its end by
    /// its stamp.
    pub(super) fn expires(&mut self, value: Value, window: Range<u64>) {
        self.expiries.insert(value, (window.start, window.end));
    }

    pub(super) fn has_expired(&self, value: Value, time: u64) -> bool {
        self.expiries.get(&value).is_some_and(|(at, _)| *at <= time)
    }

    /// Whether replicas with right clocks may disagree at `time` on whether a value has expired.
    pub(super) fn is_near_expiry(&self, time: u64) -> bool {
        let mut windows = self.expiries.values();
        windows.any(|(start, end)| (*start..*end).contains(&time))
    }

    fn replace(&mut self, dot: Dot, held: &Kept) {
        self.direct.entry(dot).or_default().insert(held.dot);
        if let Some(value) = held.value {
            self.killers.entry(value).or_default().insert(dot);
        }
    }

    /// Records the superseding tombstones that a replica wrote above version `before` of its log.
    /// They may replace only values older than the deletes that they stand for.
    pub(super) fn superseded(&mut self, map: &Map, before: u64, held: &[Kept]) {
        let own = map.own();
        let now = Self::of_all(map);
        let new = now
            .iter()
            .filter(|held| held.dot.0 == own && held.dot.1 > before);
        for Kept { key, dot, .. } in new {
            let is_replaced =
                |old: &&Kept| old.key == *key && now.iter().all(|held| held.dot != old.dot);
            let replaced: Vec<&Kept> = held.iter().filter(is_replaced).collect();
            let hiders = held
                .iter()
                .filter(|old| old.key == *key && old.is_last_write_wins);
            let deletes = hiders.filter_map(|old| self.deleted.get(&old.dot));
            let winner = (map.siblings(key.as_bytes()).iter())
                .find(|reading| reading.policy == Policy::LastWriteWins)
                .map(|reading| (reading.stamp, reading.writer));
            let is_winner = |old: &&Kept| old.key == *key && Some((old.stamp, old.dot.0)) == winner;
            let deleted = deletes.max().copied().max(winner);
            self.covers
                .extend(held.iter().find(is_winner).map(|won| (*dot, won.dot)));
            for old in &replaced {
                if old.value.is_none() || Some((old.stamp, old.dot.0)) < deleted {
                    self.replace(*dot, old);
                }
            }
            if let Some(deleted) = deleted {
                self.deleted.insert(*dot, deleted);
            }
        }
    }

    /// Whether a replica knows a tombstone that covers losers, but not the value that they lost to.
    /// It would read the key as deleted.
    pub(super) fn knows_cover_without_winner(&self, known: &Knowledge) -> bool {
        self.covers.iter().any(|(cover, winner)| {
            self.knows(&known.current, *cover) && !self.knows(&known.some, *winner)
        })
    }

    /// Records that a replica rewrote its log `old`: the writes in `before` have new dots.
    pub(super) fn reissued(&mut self, map: &Map, old: Origin, before: &[Kept]) {
        for held in before.iter().filter(|held| held.dot.0 == old) {
            let new = map
                .held()
                .find(|(origin, write)| *origin == map.own() && write.key == held.key.as_bytes());
            if let Some((origin, write)) = new {
                let new = (origin, write.version);
                self.rewritten.insert(held.dot, new);
                let replaced = self.direct.get(&held.dot).cloned().unwrap_or_default();
                let direct = self.direct.entry(new).or_default();
                direct.extend(replaced);
                direct.insert(held.dot);
                if let Some(deleted) = self.deleted.get(&held.dot).copied() {
                    self.deleted.insert(new, deleted);
                }
            }
        }
    }

    /// What a write replaced directly.
    pub(super) fn direct(&self, dot: Dot) -> Option<&BTreeSet<Dot>> {
        self.direct.get(&dot)
    }

    /// The values that any of these replicas certainly knows to be replaced.
    pub(super) fn dead<'a>(&self, all: impl Iterator<Item = &'a Knowledge>) -> BTreeSet<Value> {
        let all: Vec<_> = all.map(|known| &known.sure).collect();
        self.replaced(&all)
    }

    /// The values that may be missing: those that a replica may know to be replaced, and those
    /// reported as dropped.
    pub(super) fn excused<'a>(&self, all: impl Iterator<Item = &'a Knowledge>) -> BTreeSet<Value> {
        let all: Vec<_> = all.map(|known| &known.some).collect();
        self.replaced(&all).union(&self.dropped).copied().collect()
    }

    /// Whether a replica that has received a value may no longer hold it: it knows a write that
    /// replaced the value, the value has a TTL, or its loss was reported.
    pub(super) fn may_lack(&self, value: Value, known: &Knowledge) -> bool {
        let mut killers = self.killers.get(&value).into_iter().flatten();
        killers.any(|dot| self.knows(&known.some, *dot))
            || self.expiries.contains_key(&value)
            || self.dropped.contains(&value)
            || self.knows_indirect_replacement(value, known)
    }

    /// Whether a replica knows a write that replaced a replacement of the value. The context of
    /// that write may list the value too (rule M2a).
    fn knows_indirect_replacement(&self, value: Value, known: &Knowledge) -> bool {
        let mut chain = self.killers.get(&value).cloned().unwrap_or_default();
        while let Some((next, _)) = (self.direct.iter())
            .find(|(dot, replaced)| !chain.contains(dot) && !replaced.is_disjoint(&chain))
        {
            chain.insert(*next);
        }
        chain.iter().any(|dot| self.knows(&known.some, *dot))
    }

    /// Whether a version vector covers a write, under any of the dots that it has had.
    fn knows(&self, known: &BTreeMap<Origin, u64>, dot: Dot) -> bool {
        let mut dots = std::iter::successors(Some(dot), |dot| self.rewritten.get(dot).copied());
        dots.any(|(origin, version)| known.get(&origin).is_some_and(|upto| *upto >= version))
    }

    fn replaced(&self, all: &[&BTreeMap<Origin, u64>]) -> BTreeSet<Value> {
        let knows = |dot: &Dot| all.iter().any(|known| self.knows(known, *dot));
        self.killers
            .iter()
            .filter(|(_, killers)| killers.iter().any(knows))
            .map(|(value, _)| *value)
            .collect()
    }

    /// Records that a replica rewrites its log without knowing which of the writes were replaced.
    pub(super) fn reissues_blindly(&mut self, old: Origin, before: &[Kept]) {
        let values = before.iter().filter(|held| held.dot.0 == old);
        self.blind.extend(values.filter_map(|held| held.value));
    }

    /// Records the growth of the local log. A version that never held a write records a pruning.
    pub(super) fn grew(&mut self, map: &Map, before: u64) {
        let (own, upto) = (map.own(), map.frontier(map.own()));
        for version in before.saturating_add(1)..=upto {
            if !map
                .held()
                .any(|(o, write)| o == own && write.version == version)
            {
                self.names.insert((own, version));
            }
        }
    }

    pub(super) fn is_name(&self, dot: Dot) -> bool {
        self.names.contains(&dot)
    }

    /// Whether a value was rewritten although other replicas may have known that it was replaced.
    pub(super) fn was_reissued_blindly(&self, value: Value) -> bool {
        self.blind.contains(&value)
    }

    /// Records that a replica reported a value as dropped.
    pub(super) fn record_dropped(&mut self, value: &[u8]) {
        self.dropped.extend(number(Some(value)));
    }

    /// The values that a replica holds.
    pub(super) fn values(map: &Map) -> BTreeSet<Value> {
        map_writes(map)
            .filter_map(|(_, write)| number(write.value))
            .collect()
    }
}

/// From this number on, every ninth value has 1 to 6 kB.
pub(super) const FIRST_LARGE_VALUE: Value = 1 << 32;

/// The bytes of a value. Every fourth value is larger than the datagrams of most schedules.
pub(super) fn written(value: Value) -> Vec<u8> {
    let mut bytes = value.to_be_bytes().to_vec();
    if value >= FIRST_LARGE_VALUE && value.is_multiple_of(9) {
        // Each word differs from all others, so that a misplaced fragment shows.
        let words = 128 + (value * 37).rem_euclid(620);
        for word in 1..=words {
            let word = (value << 10 | word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            bytes.extend_from_slice(&word.to_le_bytes());
        }
    } else if value.is_multiple_of(4) {
        bytes.resize(500, b'.');
    }
    bytes
}
