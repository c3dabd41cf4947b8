//! The votes that this node and others have published.
//!
//! A vote is an attribute of its author: it spreads, is repaired and disappears with the author
//! like any other entry of the author's log. The subject refutes a vote by writing one more entry:
//! the vote is void once the subject shows a newer generation, or an entry beyond the frontier that
//! the author knew.
//!
//! # Invariants
//!
//! - Votes are sorted by subject. Each observer has at most one vote against a subject.
//! - `next` is never later than the first future moment at which a vote begins to count.

use alloc::vec::Vec;

use smallvec::SmallVec;

use crate::base::compact::ShortList;
use crate::base::growth::reserve_more;
use crate::base::identity::{Generation, NodeId};
use crate::base::time::Instant;
use crate::model::member_log::attribute::{HELD_VOTE_BYTES, MAX_VOTES, PublishedVote, VOTES};
use crate::model::member_log::log::Log;
use crate::model::membership::ring::MAX_NEARBY_DOWN;
use crate::model::membership::{Record, Table};

/// The age, in heartbeat intervals, beyond which an arriving vote against a member takes effect
/// only after a delay, so that the member's refutation can arrive first (rule F20).
pub(super) const LATE_VOTE_INTERVALS: u32 = 2;

/// The number of members that must agree before a new node relies on their votes (rule F34).
pub(crate) const MIN_VOTERS: usize = 2;

/// Whether a member publishes any vote, as the survivors of a mass failure do.
pub(super) fn has_votes(record: &Record) -> bool {
    record.log().get(VOTES).is_some_and(|it| !it.is_empty())
}

/// Another member's published claim that it cannot hear `subject`, as stored by this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HeldVote {
    subject: NodeId,
    /// The author of the vote.
    pub(crate) observer: NodeId,
    generation: Generation,
    frontier: u64,
    /// When the vote takes effect.
    counts_from: Instant,
}

impl HeldVote {
    fn new(observer: NodeId, vote: &PublishedVote, counts_from: Instant) -> Self {
        Self {
            subject: vote.subject,
            observer,
            generation: vote.generation,
            frontier: vote.frontier,
            counts_from,
        }
    }

    /// Whether the vote counts now: it has taken effect, and the accused member, whose log is
    /// `subject`, has neither restarted nor written anything since.
    pub(crate) fn is_valid(&self, subject: &Log, now: Instant) -> bool {
        self.is_against_generation_of(subject)
            && self.frontier >= subject.frontier()
            && self.counts_from <= now
    }

    /// Whether the vote has yet to take effect (rule F20).
    pub(super) fn is_delayed(&self, now: Instant) -> bool {
        self.counts_from > now
    }

    /// Whether the accused member has written a newer entry, in the same generation, than the voter
    /// knew. The voter still does not hear it, or it would have withdrawn the vote.
    pub(crate) fn is_refuted(&self, subject: &Log) -> bool {
        self.is_against_generation_of(subject) && self.frontier < subject.frontier()
    }

    /// Whether the vote accuses the generation to which the log `subject` belongs.
    pub(super) fn is_against_generation_of(&self, subject: &Log) -> bool {
        self.generation == subject.generation()
    }

    /// Whether two votes of one author refer to the same generation and version of the accused
    /// member's log.
    fn has_same_target(&self, other: &Self) -> bool {
        self.generation == other.generation && self.frontier == other.frontier
    }
}

const _: () = assert!(
    size_of::<HeldVote>() == HELD_VOTE_BYTES,
    "the memory that a datagram may claim includes the votes in it"
);

/// The renewal of one of this node's votes (rule F16).
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Renewal {
    /// Since when the vote has been void, and its subject down. Later entries do not restart the
    /// wait, so that all observers renew together.
    pub(super) void_since: Option<Instant>,
    pub(super) count: u32,
    /// The frontier of the renewed vote.
    pub(super) frontier: u64,
}

/// The published votes of this node and others. A vote states that its author cannot hear some
/// member.
#[derive(Debug, Default)]
pub(crate) struct Votes {
    /// This node's votes.
    pub(super) own: ShortList<PublishedVote, 8>,
    /// Other members' votes, sorted by subject. A datagram can bring 32 votes against arbitrary
    /// subjects, and a flat list keeps the memory per vote constant.
    held: Vec<HeldVote>,
    /// The authors whose vote lists are full, sorted by id.
    full: Vec<NodeId>,
    /// The voters whose lists are full or hold at least `MAX_NEARBY_DOWN` votes, so that they may
    /// find more members silent than they vote against. Sorted by id.
    saturated: Vec<NodeId>,
    /// A lower bound on when the next delayed vote takes effect.
    next: Option<Instant>,
}

impl Votes {
    /// Whether any member, including this node, votes against a member. Outdated or refuted votes
    /// of a down author are ignored, since they are never withdrawn.
    pub(crate) fn has_any_against(&self, table: &Table, id: NodeId) -> bool {
        let counts = |vote: &HeldVote| {
            let is_void = |log| !vote.is_against_generation_of(log) || vote.is_refuted(log);
            table.is_live(vote.observer)
                || table.get(id).is_some_and(|record| !is_void(record.log()))
        };
        self.against(id).iter().any(counts) || self.own.iter().any(|vote| vote.subject == id)
    }

    /// Replaces the `old` votes of the member `observer` with its `new` ones. Returns the members
    /// against which it has withdrawn a vote.
    ///
    /// An unchanged vote keeps its effective time; a new one takes effect at `counts_from(vote)`.
    /// `max` is the capacity of a list. O(votes held), for at most [`MAX_VOTES`] votes.
    pub(crate) fn replace(
        &mut self,
        now: Instant,
        observer: NodeId,
        max: usize,
        old: impl Iterator<Item = PublishedVote>,
        new: impl Iterator<Item = PublishedVote>,
        counts_from: impl Fn(&PublishedVote) -> Instant,
    ) -> SmallVec<NodeId, 8> {
        let mut new = distinct(new);
        debug_assert!(new.len() <= MAX_VOTES, "longer lists are cut off");
        list_if(new.len() >= max, &mut self.full, observer);
        list_if(
            new.len() >= max.min(MAX_NEARBY_DOWN),
            &mut self.saturated,
            observer,
        );
        let mut withdrawn = SmallVec::new();
        for vote in distinct(old) {
            let same = new.iter().position(|other| other.subject == vote.subject);
            match same {
                // Most votes are unchanged, and a partition produces thousands of lists.
                Some(at) if new.get(at) == Some(&vote) => {
                    debug_assert!(
                        self.position(vote.subject, observer).is_ok(),
                        "a vote that was published"
                    );
                    new.swap_remove(at);
                }
                Some(_) => {}
                None => {
                    self.remove(vote.subject, observer);
                    withdrawn.push(vote.subject);
                }
            }
        }
        reserve_more(&mut self.held, new.len());
        for vote in &new {
            let counts_from = counts_from(vote);
            let is_new = self.put(HeldVote::new(observer, vote, counts_from));
            if is_new && counts_from > now {
                let next = self.next.map_or(counts_from, |next| next.min(counts_from));
                self.next = Some(next);
            }
        }
        withdrawn
    }

    /// Returns the index of an observer's vote against a subject, or where to insert it.
    fn position(&self, subject: NodeId, observer: NodeId) -> Result<usize, usize> {
        let (start, against) = self.find(subject);
        match against.iter().position(|vote| vote.observer == observer) {
            Some(at) => Ok(start.saturating_add(at)),
            None => Err(start.saturating_add(against.len())),
        }
    }

    /// Removes the vote of an observer against a subject, if there is one.
    fn remove(&mut self, subject: NodeId, observer: NodeId) {
        if let Ok(at) = self.position(subject, observer) {
            let removed = self.held.remove(at);
            debug_assert_eq!((removed.subject, removed.observer), (subject, observer));
        }
    }

    /// Inserts a vote, replacing the observer's earlier one against the same subject. Returns
    /// whether anything changed.
    fn put(&mut self, vote: HeldVote) -> bool {
        match self.position(vote.subject, vote.observer) {
            Ok(at) => match self.held.get_mut(at) {
                Some(old) if !old.has_same_target(&vote) => *old = vote,
                _ => return false,
            },
            Err(at) => self.held.insert(at, vote),
        }
        true
    }

    /// Returns the index of the first vote against a member, or where to insert it, and all such
    /// votes.
    fn find(&self, subject: NodeId) -> (usize, &[HeldVote]) {
        let start = self.held.partition_point(|vote| vote.subject < subject);
        let rest = self.held.get(start..).unwrap_or_default();
        let len = rest.partition_point(|vote| vote.subject == subject);
        (start, rest.get(..len).unwrap_or_default())
    }

    /// Other members' votes, grouped by the member that they accuse, in id order.
    pub(super) fn by_subject(&self) -> impl Iterator<Item = (NodeId, &[HeldVote])> {
        let by_subject = self.held.chunk_by(|one, next| one.subject == next.subject);
        by_subject.filter_map(|votes| Some((votes.first()?.subject, votes)))
    }

    /// The members that another member votes against, in id order.
    pub(crate) fn subjects(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.by_subject().map(|(subject, _)| subject)
    }

    /// The members whose vote lists are so long that they may have marked more members down than
    /// they vote against.
    pub(super) fn saturated(&self) -> &[NodeId] {
        &self.saturated
    }

    /// Whether a member's vote list is full, so that the absence of a vote means nothing.
    pub(super) fn is_full(&self, author: NodeId) -> bool {
        self.full.binary_search(&author).is_ok()
    }

    /// The votes against a member, including those that are refuted, outdated or not yet in effect.
    pub(crate) fn against(&self, subject: NodeId) -> &[HeldVote] {
        self.find(subject).1
    }

    /// The currently valid votes against a member. Empty if the member is unknown.
    pub(crate) fn valid_against<'a>(
        &'a self,
        subject: Option<&'a Record>,
        now: Instant,
    ) -> impl Iterator<Item = &'a HeldVote> {
        subject.into_iter().flat_map(move |record| {
            let against = self.against(record.id()).iter();
            against.filter(move |vote| vote.is_valid(record.log(), now))
        })
    }

    /// Whether any vote against a member counts now.
    pub(super) fn has_valid_against(&self, subject: Option<&Record>, now: Instant) -> bool {
        self.valid_against(subject, now).next().is_some()
    }

    /// Returns when the next delayed vote takes effect, skipping those that already have. The
    /// result may be too early if that vote has been withdrawn.
    ///
    /// O(1) unless a vote has just taken effect, because one half of a large cluster can hold
    /// thousands of votes against the other.
    pub(crate) fn next_effective(&mut self, now: Instant) -> Option<Instant> {
        if self.next.is_some_and(|next| next <= now) {
            self.next = self
                .held
                .iter()
                .map(|vote| vote.counts_from)
                .filter(|counts_from| *counts_from > now)
                .min();
        }
        self.next
    }

    /// Releases spare capacity.
    pub(super) fn trim(&mut self) {
        self.held.shrink_to_fit();
    }

    /// Checks the invariants. O(votes held).
    #[cfg(test)]
    pub(super) fn check(&self, now: Instant) {
        assert!(self.held.is_sorted_by_key(|vote| vote.subject));
        for subject in self.subjects() {
            let mut observers: Vec<NodeId> =
                self.against(subject).iter().map(|v| v.observer).collect();
            let len = observers.len();
            observers.sort_unstable();
            observers.dedup();
            assert_eq!(observers.len(), len, "two votes of one observer");
        }
        let later = self.held.iter().map(|vote| vote.counts_from);
        if let Some(first) = later.filter(|counts_from| *counts_from > now).min() {
            assert!(self.next.is_some_and(|next| next <= first));
        }
    }
}

/// Keeps the first vote against each subject. Only a forged list has duplicates.
fn distinct(list: impl Iterator<Item = PublishedVote>) -> ShortList<PublishedVote, 8> {
    let mut votes: ShortList<PublishedVote, 8> = ShortList::new();
    for vote in list {
        if votes.iter().all(|other| other.subject != vote.subject) {
            votes.push(vote);
        }
    }
    votes
}

/// Adds an author to a sorted list if it `belongs` there, and removes it otherwise.
fn list_if(belongs: bool, list: &mut Vec<NodeId>, author: NodeId) {
    match list.binary_search(&author) {
        Ok(at) if !belongs => drop(list.remove(at)),
        Err(at) if belongs => list.insert(at, author),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;

    const NOW: Instant = Instant::from_nanos(1000);

    fn id(n: u64) -> NodeId {
        NodeId::from_u64(n)
    }

    fn vote(subject: u64, frontier: u64) -> PublishedVote {
        let generation = Generation::new(Stamp::from_bits(1));
        PublishedVote {
            subject: id(subject),
            generation,
            frontier,
            age: 0,
        }
    }

    fn log(generation: u64, writes: u64) -> Log {
        let mut log = Log::new(Generation::new(Stamp::from_bits(generation)));
        for _ in 0..writes {
            log.write(0, b"k", None);
        }
        log
    }

    fn publish(
        votes: &mut Votes,
        old: &[PublishedVote],
        new: &[PublishedVote],
    ) -> SmallVec<NodeId, 8> {
        let (old, new) = (old.iter().copied(), new.iter().copied());
        let withdrawn = votes.replace(NOW, id(9), MAX_VOTES, old, new, |_| NOW);
        votes.check(NOW);
        withdrawn
    }

    #[test]
    fn a_vote_is_void_once_its_subject_shows_a_newer_entry() {
        let mut votes = Votes::default();
        publish(&mut votes, &[], &[vote(1, 3)]);
        let [vote] = votes.against(id(1)) else {
            panic!("one vote")
        };
        let refuted = [log(1, 3), log(1, 4), log(2, 4)].map(|log| vote.is_refuted(&log));
        assert_eq!(refuted, [false, true, false], "restarted is not refuted");
        assert!(vote.is_valid(&log(1, 3), NOW));
        assert!(
            vote.is_valid(&log(1, 2), NOW),
            "the author may know more than this node"
        );
        assert!(!vote.is_valid(&log(1, 4), NOW), "refuted");
        assert!(!vote.is_valid(&log(2, 3), NOW), "restarted");
        assert!(
            !vote.is_valid(&log(1, 3), Instant::from_nanos(999)),
            "not yet"
        );
    }

    #[test]
    fn an_author_withdraws_a_vote_by_no_longer_publishing_it() {
        let mut votes = Votes::default();
        let (a, b) = (vote(1, 3), vote(2, 3));
        assert!(publish(&mut votes, &[], &[a, b]).is_empty());
        assert_eq!(publish(&mut votes, &[a, b], &[b])[..], [id(1)]);
        assert_eq!(votes.subjects().collect::<Vec<_>>(), [id(2)]);
        assert_eq!(publish(&mut votes, &[b], &[])[..], [id(2)]);
        assert_eq!(votes.subjects().count(), 0);
    }

    #[test]
    fn a_vote_that_is_published_again_counts_from_the_same_moment() {
        let mut votes = Votes::default();
        let a = vote(1, 3);
        let five = Instant::from_nanos(5);
        let begins = Instant::ORIGIN;
        votes.replace(
            begins,
            id(9),
            MAX_VOTES,
            [].into_iter(),
            [a].into_iter(),
            |_| five,
        );
        publish(&mut votes, &[a], &[a, vote(2, 1)]);
        assert!(votes.against(id(1))[0].is_valid(&log(1, 3), five));
        assert_eq!(votes.next_effective(Instant::ORIGIN), Some(five));
        assert_eq!(votes.next_effective(NOW), None);
    }

    #[test]
    fn delayed_votes_take_effect_in_order_of_time() {
        let mut votes = Votes::default();
        let at = |n: u64| Instant::from_nanos(2000 + n);
        let late = [vote(3, 1), vote(1, 1), vote(2, 1)];
        let counts_from = |vote: &PublishedVote| at(vote.subject.as_u64());
        votes.replace(
            NOW,
            id(9),
            MAX_VOTES,
            [].into_iter(),
            late.into_iter(),
            counts_from,
        );
        publish(&mut votes, &[], &[vote(4, 1)]);
        assert_eq!(votes.next_effective(NOW), Some(at(1)));
        assert_eq!(votes.next_effective(at(1)), Some(at(2)));
        votes.replace(
            NOW,
            id(9),
            MAX_VOTES,
            [].into_iter(),
            [vote(5, 1)].into_iter(),
            counts_from,
        );
        votes.check(at(2));
        assert_eq!(votes.next_effective(at(2)), Some(at(3)));
        assert_eq!(votes.next_effective(at(3)), Some(at(5)));
        assert_eq!(votes.next_effective(at(5)), None);
    }

    #[test]
    fn duplicate_votes_in_a_list_count_once() {
        let mut votes = Votes::default();
        let (twice, once) = ([vote(1, 5), vote(1, 5)], [vote(1, 5)]);
        publish(&mut votes, &[], &twice);
        assert!(publish(&mut votes, &twice, &once).is_empty());
        publish(&mut votes, &once, &[vote(1, 5), vote(2, 5)]);
        assert!(votes.subjects().eq([id(1), id(2)]));
    }
}
