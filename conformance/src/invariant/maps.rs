//! Invariants of the shared map.

mod ttl;
mod view;

use core::fmt;
use std::collections::{BTreeMap, BTreeSet};

use gossip_core::replica::{Origin, Version};
use gossip_core::{Event, Key, NodeId, Policy, Stamp, UnixTime, Value};

pub(crate) use ttl::Clocks;
use ttl::Ttls;
pub use view::{Held, MapView};

use super::Violation;

/// A key and a value written under it. Writes with the same key and value count as one.
type Entry = (String, Vec<u8>);

/// The id of a write: its writer, and its version in that writer's log.
type Dot = (Origin, u64);

/// Tracks every accepted write, and what every process has learned.
///
/// Pass it the view of each map after each step that changed it.
#[derive(Debug, Default)]
pub(crate) struct Maps {
    /// The timestamp, writer, conflict policy and expiry of every value written.
    written: BTreeMap<Entry, Written>,
    /// The timestamp and writer of each key's latest last-write-wins write, including tombstones.
    latest: BTreeMap<String, (Stamp, Origin)>,
    /// The writes that have replaced each value.
    replaced_by: BTreeMap<Entry, BTreeSet<Dot>>,
    /// The latest version that each writer has written.
    origins: BTreeMap<Origin, u64>,
    /// The node that has written each log of folds.
    fold_writers: BTreeMap<Origin, NodeId>,
    /// For each writer, the latest version that any other process has known, including processes
    /// that have ended.
    heard: BTreeMap<Origin, u64>,
    /// The values that some node has reported in a `MapDropped` event.
    dropped: BTreeSet<Entry>,
    /// The versions that each running process has known, and the values that it holds.
    replicas: BTreeMap<NodeId, ReplicaHistory>,
    ttls: Ttls,
}

#[derive(Clone, Copy, Debug)]
struct Written {
    stamp: Stamp,
    origin: Origin,
    policy: Policy,
    /// When the value's TTL ends, in Unix milliseconds.
    expiry: Option<u64>,
}

/// What one process has known of the shared map since it started.
#[derive(Debug)]
struct ReplicaHistory {
    own: Option<Origin>,
    /// The latest version that the process has known of each writer's log, even if it has removed
    /// that log since.
    known: BTreeMap<Origin, u64>,
    held: BTreeSet<Entry>,
    /// The map's contents according to the process's change events. `None` after events were lost.
    reported: Option<BTreeMap<String, Vec<u8>>>,
}

/// A violated invariant of the shared map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MapViolation {
    /// A replica holds a value that was never written.
    NeverWritten {
        /// The key.
        key: String,
        /// The value.
        value: Vec<u8>,
    },
    /// A replica claims to know a later version of a writer's log than that writer has written.
    ClaimedTooMuch {
        /// The writer.
        origin: Origin,
        /// The latest version that the replica claims to know.
        claimed: u64,
        /// The latest version that the writer has written.
        written: u64,
    },
    /// A replica holds a replaced value, although a live node knew of the replacement.
    Resurrected {
        /// The key.
        key: String,
        /// The value.
        value: Vec<u8>,
    },
    /// A replica dropped a value that was never replaced.
    Lost {
        /// The key.
        key: String,
        /// The value.
        value: Vec<u8>,
    },
    /// A value is readable after its TTL.
    Outlived {
        /// The key.
        key: String,
        /// The value.
        value: Vec<u8>,
    },
    /// A node's events disagree with its reads.
    ToldWrong {
        /// The key.
        key: String,
        /// The value according to the events.
        told: Option<Vec<u8>>,
        /// The value that is read.
        shown: Option<Vec<u8>>,
    },
    /// An event's old value differs from the previous event's new value.
    ToldOutOfTurn {
        /// The key.
        key: String,
    },
    /// A replica holds more writes per key and writer than can be live.
    TooMany {
        /// The number of writes held.
        held: usize,
        /// The maximum number of writes that can be live.
        limit: usize,
    },
    /// A read does not return a key's last write: the final one of a series, a value whose TTL has
    /// not ended, or the write of a batch whose other writes the node reads.
    NotTheLast {
        /// The key.
        key: String,
        /// The value last written.
        written: Option<Vec<u8>>,
        /// The value that is read.
        read: Option<Vec<u8>>,
    },
    /// At quiescence, two replicas have different digests of the writes that they know.
    Differs {
        /// The other node.
        other: NodeId,
    },
    /// At quiescence, two replicas read different values.
    ReadsDiffer {
        /// The other node.
        other: NodeId,
        /// The first key that differs.
        key: String,
    },
}

impl From<MapViolation> for Violation {
    fn from(wrong: MapViolation) -> Self {
        Self::Map(wrong)
    }
}

fn raise(known: &mut BTreeMap<Origin, u64>, origin: Origin, upto: u64) {
    let known = known.entry(origin).or_default();
    *known = upto.max(*known);
}

impl Maps {
    /// Sets the true time for the calls that follow. Without it, a TTL value may end at any time.
    pub(crate) fn set_clocks(&mut self, clocks: Clocks) {
        self.ttls.set_clocks(clocks);
    }

    /// Stops requiring the existing values to last for their whole TTL, because a full map may
    /// erase values whose expiry wrong clocks confirm.
    pub(crate) fn allow_early_erasure(&mut self) {
        self.ttls.allow_early_erasure();
    }

    /// Checks that two replicas with equal hashes return the same values, except for those close to
    /// their expiry. Call this only once the network has healed.
    pub(crate) fn compare_reads(&self, view: &MapView, other: &MapView) -> Option<Violation> {
        let key = self.ttls.first_difference(view, other)?;
        let other = other.viewer;
        Some(MapViolation::ReadsDiffer { other, key }.into())
    }

    /// Records an accepted write, given the writes that the node held before and after it.
    pub(crate) fn wrote(&mut self, key: &Key, before: &[Held], after: &[Held]) {
        let of_key = |held: &&Held| held.key == key.as_str();
        let old = |held: &Held| before.iter().any(|other| other.dot() == held.dot());
        let new = after.iter().filter(of_key);
        // Deleting an absent key writes nothing.
        let Some(write) = new
            .filter(|held| !old(held))
            .max_by_key(|held| held.version)
        else {
            return;
        };
        raise(&mut self.origins, write.origin, write.version);
        self.ttls.on_write(write);
        let at = (write.stamp, write.origin);
        if write.policy == Policy::LastWriteWins {
            let latest = self.latest.entry(write.key.clone()).or_insert(at);
            *latest = at.max(*latest);
        }
        self.note_replaced(before.iter().filter(of_key), write.dot());
        if let Some(entry) = write.entry() {
            // This write cannot be distinguished from an earlier one with the same key and value.
            self.replaced_by.remove(&entry);
            let lifetime = write.lifetime;
            let expiry = lifetime.map(|ttl| write.stamp.time().as_millis().saturating_add(ttl));
            let written = Written {
                stamp: write.stamp,
                origin: write.origin,
                policy: write.policy,
                expiry,
            };
            self.written.insert(entry, written);
        }
    }

    /// Records that the write with the id `dot` has replaced the values in `old`.
    pub(crate) fn note_replaced<'a>(&mut self, old: impl Iterator<Item = &'a Held>, dot: Dot) {
        for entry in old.filter_map(Held::entry) {
            self.replaced_by.entry(entry).or_default().insert(dot);
        }
    }

    /// Records the version of a node's own log, which can also rise without an application write.
    pub(crate) fn note_own(&mut self, own: Origin, upto: u64) {
        raise(&mut self.origins, own, upto);
    }

    /// Records a log of folds that a node holds. Such a log has an id of its own, and its writer is the
    /// first node to hold it.
    pub(crate) fn note_fold(&mut self, node: NodeId, log: Origin, upto: u64) {
        if *self.fold_writers.entry(log).or_insert(node) == node {
            raise(&mut self.origins, log, upto);
        }
    }

    /// Records the end of a process.
    pub(crate) fn end(&mut self, node: NodeId) {
        self.replicas.remove(&node);
    }

    /// Records the end of a process whose successor starts from its store, which emits no events.
    /// The successor is expected to hold the same state. If the store lost data, call
    /// [`end`](Self::end) first.
    pub(crate) fn interrupt(&mut self, node: NodeId) {
        self.replicas.entry(node).or_default().reported = None;
    }

    /// Records a node's map event, and checks that a change's old value is the one that the node's
    /// previous event for that key reported.
    pub(crate) fn check_event(&mut self, node: NodeId, event: &Event) -> Option<Violation> {
        let replica = self.replicas.entry(node).or_default();
        match event {
            Event::MapChanged { key, old, new, .. } => {
                let reported = replica.reported.as_mut()?;
                let key = key.as_str().to_owned();
                let bytes = |value: &Option<Value>| value.as_ref().map(|v| v.as_bytes().to_vec());
                let before = match bytes(new) {
                    Some(new) => reported.insert(key.clone(), new),
                    None => reported.remove(&key),
                };
                (before != bytes(old)).then(|| MapViolation::ToldOutOfTurn { key }.into())
            }
            Event::MapDropped { key, dropped } => {
                self.dropped.extend(entry(key, dropped));
                None
            }
            Event::Lagged | Event::MapLagged => {
                replica.reported = None;
                None
            }
            _ => None,
        }
    }

    /// Checks a node's map against the accepted writes, its previous contents and its events, and
    /// records it. Call this after a step, once all its events have been passed in.
    pub(crate) fn observe(&mut self, view: &MapView) -> Vec<Violation> {
        let mut found: Vec<Violation> = Vec::new();
        self.note(view);
        found.extend(self.check_claims(view));
        found.extend(self.check_drops(view));
        found.extend(self.check_reported(view));
        let limit = view.limit();
        if view.held.len() > limit {
            let held = view.held.len();
            found.push(MapViolation::TooMany { held, limit }.into());
        }
        let replica = self.replicas.entry(view.viewer).or_default();
        replica.held = view.held.iter().filter_map(Held::entry).collect();
        found
    }

    /// Records the latest versions that a replica knows. Those of its own log are the ground truth
    /// of what it has written.
    fn note(&mut self, view: &MapView) {
        let replica = self.replicas.entry(view.viewer).or_default();
        if let Some(old) = replica.own.replace(view.own).filter(|old| *old != view.own) {
            // The node has switched to a new log. Peers may learn the old log's writes through
            // their copies in the new one.
            let log = view.frontiers.iter().find(|(origin, _)| *origin == old);
            let known = replica.known.get(&old).copied().unwrap_or(0);
            let written = log.map_or(known, |(_, upto)| known.max(*upto));
            raise(&mut self.heard, old, written);
            raise(&mut self.origins, old, written);
        }
        for (origin, upto) in &view.frontiers {
            raise(&mut replica.known, *origin, *upto);
            // A node may open two logs in one step. The first is its own too, if no node knew it
            // before.
            let is_new = || !self.origins.contains_key(origin) && !self.heard.contains_key(origin);
            if *origin == view.own || origin.id == view.own.id && is_new() {
                raise(&mut self.origins, *origin, *upto);
            } else {
                raise(&mut self.heard, *origin, *upto);
            }
        }
    }

    /// Whether a value has been replaced by a write for which `known` returns true.
    fn is_replaced(&self, entry: &Entry, known: impl Fn(&Dot) -> bool) -> bool {
        self.replaced_by.get(entry).into_iter().flatten().any(known)
    }

    /// Checks that a replica has no version or value that was never written, and no value whose
    /// replacement it knows.
    fn check_claims(&self, view: &MapView) -> Vec<Violation> {
        let mut found = Vec::new();
        for (origin, claimed) in view.frontiers.iter().copied() {
            let written = self.origins.get(&origin).copied().unwrap_or(0);
            if claimed > written {
                let wrong = MapViolation::ClaimedTooMuch {
                    origin,
                    claimed,
                    written,
                };
                found.push(wrong.into());
            }
        }
        let known = |dot: &Dot| self.knows(view.viewer, dot);
        for entry in view.held.iter().filter_map(Held::entry) {
            let replaced = self.is_replaced(&entry, known);
            let never = !self.written.contains_key(&entry);
            let (key, value) = entry;
            if never {
                found.push(MapViolation::NeverWritten { key, value }.into());
            } else if replaced {
                found.push(MapViolation::Resurrected { key, value }.into());
            }
        }
        found
    }

    fn knows(&self, node: NodeId, (origin, version): &Dot) -> bool {
        let known = self.replicas.get(&node).map(|replica| &replica.known);
        known.is_some_and(|known| known.get(origin).is_some_and(|upto| upto >= version))
    }

    /// Checks that each value that has disappeared from a replica was replaced, may have expired,
    /// or was reported as dropped.
    fn check_drops(&self, view: &MapView) -> Vec<Violation> {
        let now: BTreeSet<Entry> = view.held.iter().filter_map(Held::entry).collect();
        let held = self.replicas.get(&view.viewer).map(|replica| &replica.held);
        let gone = held
            .into_iter()
            .flatten()
            .filter(|entry| !now.contains(*entry));
        gone.filter(|entry| !self.may_be_gone(entry))
            .map(|(key, value)| {
                let (key, value) = (key.clone(), value.clone());
                MapViolation::Lost { key, value }.into()
            })
            .collect()
    }

    fn may_be_gone(&self, entry: &Entry) -> bool {
        let known = |dot: &Dot| {
            let heard = self.heard.get(&dot.0).is_some_and(|upto| *upto >= dot.1);
            heard || self.replicas.keys().any(|node| self.knows(*node, dot))
        };
        let Some(written) = self.written.get(entry) else {
            return true;
        };
        let at = (written.stamp, written.origin);
        let latest = self.latest.get(&entry.0);
        // It may have lost to a tombstone that was later replaced.
        let is_superseded =
            written.policy == Policy::LastWriteWins && latest.is_some_and(|latest| *latest > at);
        is_superseded
            || written.expiry.is_some() && !self.ttls.must_live(entry)
            || self.dropped.contains(entry)
            || self.is_replaced(entry, known)
    }

    /// Checks that replaying a node's change events gives the values that its reads return.
    fn check_reported(&mut self, view: &MapView) -> Option<Violation> {
        let replica = self.replicas.get_mut(&view.viewer)?;
        let shown = || view.read.iter().map(|(key, values)| (key.clone(), values));
        let first = shown().filter_map(|(key, values)| Some((key, values.first()?.clone())));
        let mut shown: BTreeMap<String, Vec<u8>> = first.collect();
        for (key, total) in view.totals() {
            shown.insert(key.clone(), total.to_string().into_bytes());
        }
        let reported = replica.reported.get_or_insert_with(|| shown.clone());
        if *reported == shown {
            return None;
        }
        let mut keys = reported.keys().chain(shown.keys());
        let key = keys
            .find(|key| reported.get(*key) != shown.get(*key))?
            .clone();
        let (reported_value, shown_value) = (reported.get(&key).cloned(), shown.get(&key).cloned());
        *reported = shown;
        let wrong = MapViolation::ToldWrong {
            key,
            told: reported_value,
            shown: shown_value,
        };
        Some(wrong.into())
    }

    /// At quiescence, checks what a node holds and reads against everything that any live node has
    /// known. A node that has left does not count, because it spreads nothing even if it still
    /// runs.
    #[must_use]
    pub(crate) fn check(
        &self,
        view: &MapView,
        wall: UnixTime,
        lives: impl Fn(NodeId) -> bool,
    ) -> Vec<Violation> {
        let living = || self.replicas.keys().filter(|node| lives(**node));
        let known = |dot: &Dot| living().any(|node| self.knows(*node, dot));
        let mut found: Vec<Violation> = Vec::new();
        for entry in view.held.iter().filter_map(Held::entry) {
            if self.is_replaced(&entry, known) {
                let (key, value) = entry;
                found.push(MapViolation::Resurrected { key, value }.into());
            }
        }
        for (key, value) in view.values() {
            let written = self.written.get(&(key.clone(), value.clone()));
            let expiry = written.and_then(|written| written.expiry);
            if expiry.is_some_and(|expiry| expiry <= wall.as_millis()) {
                found.push(MapViolation::Outlived { key, value }.into());
            }
        }
        found.extend(self.ttls.unreadable(view).into_iter().map(Violation::Map));
        found
    }
}

impl Default for ReplicaHistory {
    /// The state of a new process, which has missed no events.
    fn default() -> Self {
        Self {
            own: None,
            known: BTreeMap::new(),
            held: BTreeSet::new(),
            reported: Some(BTreeMap::new()),
        }
    }
}

fn entry(key: &Key, version: &Version) -> Option<Entry> {
    let value = version.value.as_ref()?;
    Some((key.as_str().to_owned(), value.as_bytes().to_vec()))
}

impl fmt::Display for MapViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |value: &[u8]| {
            let start = value.get(..24).unwrap_or(value);
            format!("\"{}\"", start.escape_ascii())
        };
        let maybe = |value: &Option<Vec<u8>>| value.as_deref().map_or("nothing".into(), text);
        match self {
            Self::NeverWritten { key, value } => {
                write!(f, "holds {} under {key}, which nobody wrote", text(value))
            }
            Self::ClaimedTooMuch {
                origin,
                claimed,
                written,
            } => write!(
                f,
                "claims version {claimed} of the map's log of {} {}, which has written up to {written}",
                origin.id, origin.generation
            ),
            Self::Resurrected { key, value } => {
                write!(f, "holds {} under {key}, which was replaced", text(value))
            }
            Self::Lost { key, value } => {
                write!(f, "has lost {} under {key}", text(value))
            }
            Self::NotTheLast { key, written, read } => write!(
                f,
                "reads {} under {key}, but the last write is {}",
                maybe(read),
                maybe(written)
            ),
            Self::Outlived { key, value } => {
                write!(
                    f,
                    "reads {} under {key}, after its TTL has ended",
                    text(value)
                )
            }
            Self::ToldWrong { key, told, shown } => write!(
                f,
                "reads {} under {key}, but its events reported {}",
                maybe(shown),
                maybe(told)
            ),
            Self::ToldOutOfTurn { key } => {
                write!(
                    f,
                    "reports an old value of {key} that differs from its previous event"
                )
            }
            Self::TooMany { held, limit } => {
                write!(f, "holds {held} map writes; at most {limit} can be live")
            }
            Self::Differs { other } => write!(f, "has a different map digest from {other}"),
            Self::ReadsDiffer { other, key } => {
                write!(f, "reads a different value under {key} from {other}")
            }
        }
    }
}

#[cfg(test)]
mod tests;
