//! Staging: holds the parts of a delta until it is complete (rules T6 to T9).
//!
//! A complete delta is atomic. A prefix would declare versions dead before the entries that
//! overwrote them have arrived, so no part is applied early. Parts arrive in any order and from any
//! peer. A partial delta is invisible, may be dropped at any time, and is resumed from the end of
//! its prefix.
//!
//! **Combining parts.** Each part comes from a replica with some frontier and some GC watermark
//! (`floor`). Two parts can be combined if neither one's watermark is above the other's frontier.
//! To see why, consider the last write of a key as of the highest frontier:
//!
//! - If it is live, it is in the part that covers its version.
//! - If it was a tombstone that this part's replica had collected, every other part comes from a
//!   replica that had seen the tombstone, so none holds an older write of the key.
//!
//! # Invariants
//!
//! - There are at most [`MAX_PARTIAL_DELTAS`] partial deltas, one per origin, with the most
//!   recently extended one last.
//! - A partial delta has at most [`MAX_FRAGMENTS`] fragments, with the most recently extended one
//!   last.

use alloc::vec::Vec;

use crate::base::identity::{Generation, NodeId};
use crate::model::member_log::entry::Entries;
use crate::model::member_log::log::{CompleteDelta, Log};
use crate::wire::message::Delta;

/// The maximum number of partly received deltas that are buffered. The oldest is evicted to admit a
/// new one.
const MAX_PARTIAL_DELTAS: usize = 32;

/// The maximum number of separate version ranges buffered per partly received delta. One response
/// has at most twelve datagrams, and an evicted range is sent again.
const MAX_FRAGMENTS: usize = 16;

/// The parts received so far of a delta of one member's log.
#[derive(Debug)]
struct Partial {
    origin: NodeId,
    generation: Generation,
    fragments: Vec<Fragment>,
}

/// The live entries of a log in `(after, upto]`, joined from one or more parts.
///
/// Invariants: `after <= upto <= frontier`, and `floor <= least_frontier <= frontier`.
#[derive(Debug)]
struct Fragment {
    after: u64,
    upto: u64,
    /// The highest of the latest versions that the senders of the parts held.
    frontier: u64,
    /// The lowest of the latest versions that the senders of the parts held.
    least_frontier: u64,
    /// The highest version up to which a sender of a part had garbage-collected tombstones.
    floor: u64,
    entries: Vec<u8>,
}

/// A complete delta that was reassembled from parts.
#[derive(Debug)]
pub(crate) struct AssembledDelta {
    generation: Generation,
    fragment: Fragment,
}

impl AssembledDelta {
    pub(crate) fn complete(&self) -> CompleteDelta<'_> {
        CompleteDelta {
            generation: self.generation,
            after: self.fragment.after,
            frontier: self.fragment.frontier,
            floor: self.fragment.floor,
            entries: &self.fragment.entries,
        }
    }
}

/// The beginning of a partly received delta, up to its first gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StagedPrefix {
    pub(crate) generation: Generation,
    /// The version up to which everything has arrived.
    pub(crate) upto: u64,
    /// The lowest of the latest versions held by the replicas that this data came from.
    pub(crate) least_frontier: u64,
}

/// What became of a received delta, which may be only one part of a larger one.
#[derive(Debug)]
pub(crate) enum Acceptance<'a> {
    /// The delta is complete by itself.
    Whole(CompleteDelta<'a>),
    /// The delta was the last missing part of a larger one.
    Completed(AssembledDelta),
    /// The delta is buffered until the other parts arrive.
    Kept,
    /// The delta contains nothing new.
    Stale,
    /// The delta duplicates a buffered part, and other parts are still missing.
    Duplicate,
    /// The delta is not contiguous with the local log, and was dropped.
    Gap,
    /// The log would exceed its size limit. The caller should discard all buffered parts.
    TooLarge,
}

/// Whether a delta's message spans several datagrams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sent {
    /// The delta's message was a single datagram.
    Alone,
    /// The delta came in one of several datagrams, which may be reordered.
    InParts,
}

/// Buffers the parts of deltas until they are complete.
#[derive(Debug, Default)]
pub(crate) struct Staging {
    partials: Vec<Partial>,
    dropped: u64,
}

impl Staging {
    /// The number of partly received deltas that were evicted to make room for others.
    pub(crate) const fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Returns the gapless beginning of a partly received delta, which a peer can continue. `held`
    /// is the local log. If there are several, returns the most recently extended one, since some
    /// peer was able to continue it.
    pub(crate) fn resume(&self, origin: NodeId, held: Option<&Log>) -> Option<StagedPrefix> {
        let partial = self.partials.iter().find(|p| p.origin == origin)?;
        let begins = |fragment: &&Fragment| fragment.attaches(partial.generation, held);
        let fragment = partial.fragments.iter().rfind(begins)?;
        // If the fragment extends the local log, that log is part of the prefix.
        let base_frontier = held.filter(|_| fragment.after > 0).map(Log::frontier);
        Some(StagedPrefix {
            generation: partial.generation,
            upto: fragment.upto,
            least_frontier: fragment
                .least_frontier
                .min(base_frontier.unwrap_or(u64::MAX)),
        })
    }

    /// The member id and generation of each partly received delta.
    pub(crate) fn origins(&self) -> impl Iterator<Item = (NodeId, Generation)> {
        self.partials.iter().map(|p| (p.origin, p.generation))
    }

    /// Decides whether a delta is complete, completes earlier parts, must be buffered or is
    /// dropped. `held` is the local copy of its log.
    pub(crate) fn accept<'a>(
        &mut self,
        held: Option<&Log>,
        delta: &Delta<'a>,
        sent: Sent,
        max_state: usize,
    ) -> Acceptance<'a> {
        let known = held.map_or((Generation::ZERO, 0), Log::known);
        if (delta.generation, delta.frontier) <= known {
            return Acceptance::Stale;
        }
        let limit = max_state.saturating_mul(2);
        let base = if delta.after == 0 {
            0
        } else {
            held.map_or(0, Log::size)
        };
        if base.saturating_add(delta.entries.len()) > limit {
            return Acceptance::TooLarge;
        }
        let attaches = follows(delta.after, delta.floor, delta.generation, held);
        if attaches && delta.upto == delta.frontier {
            self.discard(delta.origin);
            return Acceptance::Whole(CompleteDelta {
                generation: delta.generation,
                after: delta.after,
                frontier: delta.frontier,
                floor: delta.floor,
                entries: delta.entries,
            });
        }
        let found = self.partials.iter().position(|p| p.origin == delta.origin);
        if !attaches && found.is_none() && sent == Sent::Alone {
            return Acceptance::Gap;
        }
        let mut partial = match found {
            // It is pushed back at the end, as the most recently used.
            Some(at) => self.partials.remove(at),
            None => Partial::new(delta),
        };
        if partial.generation != delta.generation {
            // The delta is of another generation, so the staged parts cannot be completed.
            partial = Partial::new(delta);
        }
        if !partial.add(delta, held) {
            self.partials.push(partial);
            // Parts from an earlier response are still incomplete. Only the last part reports that,
            // because every request draws a whole response.
            let lacks = sent == Sent::Alone || !attaches && delta.upto == delta.frontier;
            return if lacks {
                Acceptance::Duplicate
            } else {
                Acceptance::Stale
            };
        }
        if partial.size() > limit {
            return Acceptance::TooLarge;
        }
        if let Some(fragment) = partial.take_whole(held, known) {
            let generation = partial.generation;
            return Acceptance::Completed(AssembledDelta {
                generation,
                fragment,
            });
        }
        if self.partials.len() >= MAX_PARTIAL_DELTAS {
            self.partials.remove(0);
            self.dropped = self.dropped.saturating_add(1);
        }
        self.partials.push(partial);
        debug_assert!(self.partials.len() <= MAX_PARTIAL_DELTAS);
        Acceptance::Kept
    }

    /// Discards the buffered parts of a member's delta.
    pub(crate) fn discard(&mut self, origin: NodeId) {
        self.partials.retain(|partial| partial.origin != origin);
    }

    /// Drops all partly received deltas.
    pub(crate) fn discard_all(&mut self) {
        self.partials.clear();
    }
}

/// Whether the entries above `after` can be applied to the local log, `held`. The sender has
/// garbage-collected tombstones up to version `floor`, so a log that ends below it may hold an
/// entry whose deletion it would never learn.
fn follows(after: u64, floor: u64, generation: Generation, held: Option<&Log>) -> bool {
    after == 0
        || held.is_some_and(|log| {
            generation == log.generation() && after <= log.frontier() && floor <= log.frontier()
        })
}

impl Partial {
    const fn new(delta: &Delta<'_>) -> Self {
        Self {
            origin: delta.origin,
            generation: delta.generation,
            fragments: Vec::new(),
        }
    }

    fn size(&self) -> usize {
        self.fragments
            .iter()
            .map(|fragment| fragment.entries.len())
            .sum()
    }

    /// Adds a part and joins it with adjacent fragments, unless that would make it inapplicable to
    /// the local log. Returns whether the part adds anything.
    fn add(&mut self, delta: &Delta<'_>, held: Option<&Log>) -> bool {
        let mut new = Fragment {
            after: delta.after,
            upto: delta.upto,
            frontier: delta.frontier,
            least_frontier: delta.frontier,
            floor: delta.floor,
            entries: delta.entries.to_vec(),
        };
        debug_assert!(new.is_sound(), "decoding has checked it");
        if let Some(at) = self
            .fragments
            .iter()
            .position(|fragment| fragment.covers(&new))
        {
            // Some peer is able to continue this fragment, so prefer it.
            let fragment = self.fragments.remove(at);
            self.fragments.push(fragment);
            return false;
        }
        self.fragments.retain(|fragment| !new.covers(fragment));
        while let Some(at) = self.joinable(&new, held) {
            let old = self.fragments.swap_remove(at);
            new = if old.after <= new.after {
                old.join(&new)
            } else {
                new.join(&old)
            };
        }
        if self.fragments.len() >= MAX_FRAGMENTS {
            self.fragments.remove(0);
        }
        self.fragments.push(new);
        debug_assert!(self.fragments.len() <= MAX_FRAGMENTS);
        true
    }

    /// Finds a fragment to join with `new`. Either the result is applicable to the local log, or
    /// neither of the two is yet.
    fn joinable(&self, new: &Fragment, held: Option<&Log>) -> Option<usize> {
        let attaches = |fragment: &Fragment| fragment.attaches(self.generation, held);
        let mut fragments = self.fragments.iter();
        let both = fragments.position(|fragment| {
            let after = fragment.after.min(new.after);
            let floor = fragment.floor.max(new.floor);
            (attaches(fragment) || attaches(new))
                && fragment.joins(new)
                && follows(after, floor, self.generation, held)
        });
        let neither =
            |fragment: &Fragment| !attaches(fragment) && !attaches(new) && fragment.joins(new);
        both.or_else(|| self.fragments.iter().position(neither))
    }

    /// Removes and returns a fragment that is complete, applicable to the local log and ahead of
    /// `known`.
    fn take_whole(&mut self, held: Option<&Log>, known: (Generation, u64)) -> Option<Fragment> {
        let generation = self.generation;
        let whole = |fragment: &Fragment| {
            fragment.upto >= fragment.frontier
                && (generation, fragment.frontier) > known
                && fragment.attaches(generation, held)
        };
        let at = self.fragments.iter().position(whole)?;
        Some(self.fragments.swap_remove(at))
    }
}

impl Fragment {
    /// Whether the fragment is applicable to the local log and extends it.
    fn attaches(&self, generation: Generation, held: Option<&Log>) -> bool {
        let adds = |log: &Log| self.upto > log.frontier() && log.floor() <= self.least_frontier;
        self.after == 0
            || held.is_some_and(adds) && follows(self.after, self.floor, generation, held)
    }

    /// Whether `other` is redundant: it holds nothing more, and anything that can be joined with it
    /// can be joined with this one.
    const fn covers(&self, other: &Self) -> bool {
        self.after <= other.after
            && self.upto >= other.upto
            && self.frontier >= other.frontier
            && self.least_frontier >= other.least_frontier
            && self.floor <= other.floor
    }

    /// Whether the two are adjacent or overlap, and no sender of one had garbage-collected beyond
    /// the latest version held by a sender of the other (rule T7).
    fn joins(&self, other: &Self) -> bool {
        self.after.max(other.after) <= self.upto.min(other.upto)
            && self.floor.max(other.floor) <= self.least_frontier.min(other.least_frontier)
    }

    /// Appends the entries of `next` above `upto`. `next` must not start earlier.
    fn join(mut self, next: &Self) -> Self {
        debug_assert!(self.after <= next.after && self.joins(next));
        self.entries
            .extend_from_slice(Entries::new(&next.entries).after(self.upto));
        self.upto = self.upto.max(next.upto);
        self.frontier = self.frontier.max(next.frontier);
        self.least_frontier = self.least_frontier.min(next.least_frontier);
        self.floor = self.floor.max(next.floor);
        debug_assert!(self.is_sound());
        self
    }

    const fn is_sound(&self) -> bool {
        self.after <= self.upto
            && self.upto <= self.frontier
            && self.floor <= self.least_frontier
            && self.least_frontier <= self.frontier
    }
}

#[cfg(test)]
mod tests;
