//! Which of this node's writes its peers are known to have.
//!
//! A [rewrite](super::reopen) needs that to move only what was added since: peers keep, or have
//! folded, the earlier part of each subtotal.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use siphasher::sip::SipHasher13;

use super::own_log::Rewrite;
use crate::base::fingerprint::{CHECKS_LOGS, Fingerprint};
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::base::time::UnixTime;
use crate::model::replica::counter::fold::subtotal_of;
use crate::model::replica::delta::merge::ReceivedDelta;
use crate::model::replica::map::Map;
use crate::model::replica::storage::key_index::KeyPosition;
use crate::model::replica::write::Write;

/// Whether this build keeps a history. It needs one to repair forks, and to resume a rewrite.
pub(crate) const KEEPS_HISTORY: bool = CHECKS_LOGS || cfg!(feature = "store");

/// The number of unconfirmed writes whose fingerprints are kept.
const MAX_FINGERPRINTS: usize = 16_384;

/// The tails of this node's logs, and the state of fork detection.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// The generation of this process's first log. `None` unless the history is kept.
    pub(crate) started: Option<Generation>,
    /// The current log, and the earlier ones that no peer is known to hold in full.
    pub(crate) tails: BTreeMap<Origin, Tail>,
    /// The stored frontiers of this node's logs that are later than a stored tail.
    pub(crate) restored: BTreeMap<Origin, u64>,
    /// The log that the next [`Map::reopen`] rewrites, if that need not be the current one.
    pub(crate) pending: Option<(Origin, Rewrite)>,
    /// This node's log that forked last. Cached batches may belong to either branch.
    pub(super) forked: Option<Origin>,
    /// Another node's log, and the frontier at which a pushed batch contradicted it.
    pub(super) disputed: Option<(Origin, u64)>,
    /// At most one entry for each of this node's logs.
    pub(super) mismatches: Vec<Mismatch>,
}

/// The reports of another checksum for one of this node's logs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mismatch {
    pub(super) log: Origin,
    pub(super) reports: u8,
    /// The sender and the time of the last one.
    pub(super) peer: NodeId,
    pub(super) at: UnixTime,
}

/// The end of one of this node's logs, which peers may lack.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tail {
    /// The highest frontier that a peer has advertised.
    pub(crate) replicated: u64,
    /// The log's frontier when a peer last showed that the log had not forked.
    pub(crate) confirmed: u64,
    /// The confirmed subtotals that later ones have replaced, by the hash of their key.
    pub(crate) bases: BTreeMap<KeyHash, Base>,
    /// Whether the rewrite of the forgotten log has begun.
    pub(crate) is_rewriting: bool,
    /// Whether the log is closed and no message has to wait for a check of it.
    pub(crate) is_settled: bool,
    /// The log's frontier at this process's last check. A delta may since have extended a closed
    /// log with versions that this process did not write.
    pub(crate) checked: Option<u64>,
    /// The fingerprints of the versions up to `fingerprinted`, with 0 for a prune marker.
    pub(crate) fingerprints: VecDeque<u32>,
    pub(crate) fingerprinted: u64,
}

/// A subtotal as of the last confirmation.
#[derive(Clone, Debug)]
pub(crate) struct Base {
    pub(crate) subtotal: i64,
    /// Its encoded write. Neither a store nor a summand keeps that.
    pub(crate) write: Option<Box<[u8]>>,
}

/// Identifies the key of a base, in memory and in a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyHash {
    /// The only hash that releases up to 0.11.0 stored with a base. Similar keys can share it.
    pub(crate) weak: u64,
    /// The key's SipHash. `None` if one of those releases has stored the base.
    pub(crate) strong: Option<i64>,
}

impl KeyHash {
    pub(crate) fn of(key: &[u8]) -> Self {
        Self {
            weak: Fingerprint::default().bytes(key).0,
            strong: Some(SipHasher13::new().hash(key).cast_signed()),
        }
    }
}

impl Tail {
    pub(crate) fn base(&self, key: &[u8]) -> Option<&Base> {
        let hash = KeyHash::of(key);
        let weak_only = KeyHash {
            strong: None,
            ..hash
        };
        self.bases.get(&hash).or_else(|| self.bases.get(&weak_only))
    }

    /// The fingerprint of a version that was written, unless it is confirmed or too old.
    pub(super) fn fingerprint(&self, version: u64) -> Option<u32> {
        let Some(age) = self.fingerprinted.checked_sub(version) else {
            return Some(0);
        };
        let mut newest_first = self.fingerprints.iter().rev();
        newest_first.nth(usize::try_from(age).ok()?).copied()
    }

    fn push(&mut self, write: &Write<'_>) {
        // A forged record of the log's pruning can skip any number of versions.
        let skipped = (self.fingerprinted.saturating_add(1)..write.version).take(MAX_FINGERPRINTS);
        for fingerprint in skipped.map(|_| 0).chain([write.fingerprint()]) {
            if self.fingerprints.len() >= MAX_FINGERPRINTS {
                self.fingerprints.pop_front();
            }
            self.fingerprints.push_back(fingerprint);
        }
        self.fingerprinted = write.version;
    }
}

impl Map {
    /// Makes a new replica track which of its writes peers have. The caller reports that through
    /// [`on_peer_frontier`](Self::on_peer_frontier) and [`on_check`](Self::on_check).
    #[must_use]
    pub fn with_history(mut self) -> Self {
        self.history.started = KEEPS_HISTORY.then_some(self.own.generation);
        self.begin_tail(self.own);
        self
    }

    pub(in crate::model::replica) fn tail(&self, origin: Origin) -> Option<&Tail> {
        KEEPS_HISTORY.then(|| self.history.tails.get(&origin))?
    }

    pub(super) fn tail_mut(&mut self, origin: Origin) -> Option<&mut Tail> {
        KEEPS_HISTORY.then(|| self.history.tails.get_mut(&origin))?
    }

    /// Starts the history of the own log, which has just replaced the log `old`.
    pub(super) fn begin_tail(&mut self, old: Origin) {
        if KEEPS_HISTORY && self.history.started.is_some() {
            self.history.tails.insert(self.own, Tail::default());
            self.end_tail_if_replicated(old);
        }
    }

    fn end_tail_if_replicated(&mut self, origin: Origin) {
        let frontier = self.frontier(origin);
        let is_done = |tail: &Tail| {
            tail.replicated >= frontier && tail.confirmed >= frontier && !tail.is_rewriting
        };
        if self.tail(origin).is_some_and(is_done) {
            self.on_log_removed(origin);
        }
    }

    /// Drops the history of a log, unless it is the current one.
    pub(in crate::model::replica) fn on_log_removed(&mut self, origin: Origin) {
        if KEEPS_HISTORY && origin != self.own {
            self.history.tails.remove(&origin);
        }
    }

    /// Records a local write before it is inserted. `key_pos` is its key's, if that has writes.
    pub(super) fn record_own_write(&mut self, write: &Write<'_>, key_pos: Option<KeyPosition>) {
        let own = self.own;
        let previous = subtotal_of(write).and(key_pos).and_then(|key_pos| {
            let log = self.logs.slot(own)?;
            let siblings = self.writes.siblings(self.writes.first(key_pos));
            let mut own_writes = siblings.filter(|(_, held)| held.log == log);
            own_writes.find_map(|(_, held)| Some((held, subtotal_of(&held.write())?)))
        });
        let is_first = KEEPS_HISTORY && previous.is_none() && subtotal_of(write).is_some();
        let summand = is_first.then(|| self.summand(write.key, own)).flatten();
        let Some(Some(tail)) = KEEPS_HISTORY.then(|| self.history.tails.get_mut(&own)) else {
            return;
        };
        if CHECKS_LOGS {
            tail.push(write);
        }
        match (previous, summand) {
            (Some((held, subtotal)), _) if held.version <= tail.confirmed => {
                let base = Base {
                    subtotal,
                    write: Some(Box::from(&*held.bytes)),
                };
                tail.bases.insert(KeyHash::of(write.key), base);
            }
            (None, Some(subtotal)) => {
                let base = Base {
                    subtotal,
                    write: None,
                };
                tail.bases.insert(KeyHash::of(write.key), base);
            }
            (None, None) if !tail.bases.is_empty() => {
                drop(tail.bases.remove(&KeyHash::of(write.key)))
            }
            _ => {}
        }
    }

    /// Follows a subtotal that has lost `removed`, because a delete has seen it up to version `upto`.
    pub(in crate::model::replica) fn reduce_confirmed_subtotal(
        &mut self,
        key: &[u8],
        upto: u64,
        removed: i64,
    ) {
        let hash = KeyHash::of(key);
        if let Some(tail) = self.tail_mut(self.own)
            && let Some(base) = tail.bases.get_mut(&hash)
        {
            let version = base.write.as_deref().and_then(Write::version_in);
            if version.is_some_and(|it| it > upto) {
                base.subtotal = base.subtotal.wrapping_sub(removed);
            } else {
                tail.bases.remove(&hash);
            }
        }
    }

    /// This node's logs that have writes which no peer is known to hold.
    pub(crate) fn unreplicated_logs(&self) -> impl Iterator<Item = Origin> {
        let tails = self.history.tails.iter();
        tails
            .filter(|(log, tail)| KEEPS_HISTORY && tail.replicated < self.frontier(**log))
            .map(|(log, _)| *log)
    }

    /// Records a peer's frontier of one of this node's logs. The caller has no reason to suspect a
    /// fork.
    pub fn on_peer_frontier(&mut self, origin: Origin, upto: u64) {
        let (known, is_retiring) = (self.known(origin), self.is_retiring(origin));
        let Some(tail) = self.tail_mut(origin).filter(|_| !is_retiring) else {
            return;
        };
        // Peers may have more of an earlier process's log than its store.
        if upto > tail.replicated && (upto <= known || tail.is_settled) {
            tail.replicated = upto;
            self.logs.touch(origin);
            if upto >= known {
                self.confirm(origin);
            }
        }
    }

    /// Records that a log has not forked so far.
    pub(super) fn confirm(&mut self, origin: Origin) {
        let known = self.known(origin);
        if let Some(tail) = self.tail_mut(origin) {
            (tail.confirmed, tail.fingerprinted) = (known, known);
            (tail.bases, tail.fingerprints) = Default::default();
            self.end_tail_if_replicated(origin);
        }
    }

    /// The earlier logs that this node rewrites if peers have forgotten them, each with the version
    /// after which it does. Peers have replaced or folded what they had, or they would keep the log.
    pub(in crate::model::replica) fn rescuable_logs(&self) -> impl Iterator<Item = (Origin, u64)> {
        let tails = self.history.tails.iter();
        tails
            .filter(|(log, _)| KEEPS_HISTORY && **log != self.own)
            .map(|(log, tail)| {
                (
                    *log,
                    if tail.is_rewriting {
                        0
                    } else {
                        tail.replicated
                    },
                )
            })
    }

    /// Whether an earlier process wrote a version after the log `old`, and its store lost that.
    fn is_unstored_successor(&self, old: Origin, (origin, version): (Origin, u64)) -> bool {
        origin.id == old.id
            && origin.generation > old.generation
            && Some(origin.generation) < self.history.started
            && version > self.history.restored.get(&origin).copied().unwrap_or(0)
    }

    /// Whether a forgotten write is a subtotal that a rewrite may have copied, although the store
    /// has lost that (rule M23a). The merge of `delta` must drop it: once the delta is stored, a
    /// later process cannot determine this.
    pub(in crate::model::replica) fn may_count_already(
        &self,
        old: Origin,
        write: &Write<'_>,
        delta: &ReceivedDelta,
    ) -> bool {
        // The copy may have been folded, but the prune marker that ends a rewrite remains.
        let is_own = |(origin, _): &(Origin, u64)| origin.id == old.id;
        let held = self.logs.after(Some(old)).map(|it| (it.origin, it.floor));
        let received = delta
            .frontiers
            .range(old..)
            .map(|(log, it)| (*log, it.floor));
        let mut watermarks = held.take_while(is_own).chain(received.take_while(is_own));
        KEEPS_HISTORY
            && subtotal_of(write).is_some()
            && watermarks.any(|it| self.is_unstored_successor(old, it))
    }

    /// Whether peers have the copy of any other forgotten write from such a rewrite.
    pub(super) fn was_rewritten(&self, old: Origin, write: &Write<'_>) -> bool {
        let is_inherited = KEEPS_HISTORY && Some(old.generation) < self.history.started;
        if !is_inherited || subtotal_of(write).is_some() {
            return false;
        }
        let mut siblings = (self.first_of(write.key).into_iter()).flat_map(|it| self.writes_of(it));
        siblings.any(|(origin, other)| self.is_unstored_successor(old, (origin, other.version)))
    }

    /// The part of a subtotal that peers count without its copy (rule M23b).
    pub(super) fn counted_part(&self, old: Origin, rewrite: Rewrite, write: &Write<'_>) -> i64 {
        let (summand, tail) = (self.summand(write.key, old), self.tail(old));
        let base = tail.and_then(|tail| Some(tail.base(write.key)?.subtotal));
        let upto = |version| subtotal_of(write).filter(|_| write.version <= version);
        let counted = match rewrite {
            Rewrite::Forgotten if self.has_fold(write.key) => summand.or_else(|| {
                let tail = tail?;
                upto(tail.replicated).or(base).or(upto(tail.confirmed))
            }),
            Rewrite::Forgotten => None,
            Rewrite::Forked(common) => upto(common).or(base).or(summand),
            Rewrite::Diverged => summand,
        };
        counted.unwrap_or(0)
    }
}
