//! The verdict rule: which members are down in this node's view (rules F22, F24).
//!
//! The *observers* of a member are its neighbours on the ring. Its *witnesses* are:
//!
//! - its observers, except those that are down, those that this node finds silent, and those that
//!   neither vote nor can vouch: their vote list is full, they keep a refuted vote published,
//!   they are new after a mass failure, or they cannot be probed and are saturated or have an
//!   unrefuted vote;
//! - this node, if it has evidence of its own.
//!
//! A member with another admission list may just ignore an observer. That observer's vote counts
//! only once this node finds the member silent too.
//!
//! The absence of a vote is only a presumption that the observer hears the member. If it did, it
//! would carry votes to the member and refutations back. Once a vote has long been unrefuted, no
//! observer vouches against this node's own evidence, whatever has kept it from voting.
//!
//! The member is down if a strict majority of its witnesses is against it. The clearest case is
//! decided first. A down member stops being a witness, and the evaluation repeats until it reaches
//! a fixed point. As a result:
//!
//! - One degraded node cannot take a member down, however it votes.
//! - One broken link cannot take a member down while another observer vouches for it.
//! - Both sides of a partition reach a stable view.
//!
//! # Invariants
//!
//! - Each contested member is decided at most once, and the decision is final.
//! - No witness is both against a member and vouching for it.

use alloc::vec::Vec;
use core::cell::OnceCell;

use super::observation::{Observation, find, silent};
use super::probes::Probes;
use super::settling::Settling;
use super::votes::{HeldVote, MIN_VOTERS, Votes};
use crate::base::compact;
use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::model::member_log::attribute::MEMBERSHIP_SETTINGS;
use crate::model::membership::observers::{down_since, observers};
use crate::model::membership::ring::{Liveness, Neighbours};
use crate::model::membership::{MemberState, Record, Reported, Table};

/// Everything from which this node decides which members are down.
#[derive(Debug)]
pub(super) struct Evidence<'a> {
    pub(super) own: NodeId,
    pub(super) table: &'a Table,
    pub(super) votes: &'a Votes,
    /// Sorted by id.
    pub(super) observations: &'a [Observation],
    pub(super) probes: &'a Probes,
    /// The members whose logs, and so whose votes and refutations, this node cannot hold. Sorted.
    pub(super) oversized: &'a [NodeId],
    /// Whether this node may miss refutations, because its datagrams queue or are lost.
    pub(super) is_degraded: bool,
    /// The number of ring neighbours that monitor each member.
    pub(super) neighbours: usize,
    pub(super) now: Instant,
    /// A late vote takes effect by this time, so one that waits for longer is a renewal (rule F20).
    pub(super) late_until: Instant,
    /// A member that has been down since this time or earlier no longer counts as monitoring its
    /// ring neighbours.
    pub(super) settled_before: Instant,
    /// Decides by this node's wall clock which members have run for long enough to vote.
    pub(super) settling: Settling,
    /// A vote that has been valid since this time has stood for longer than any refutation takes.
    pub(super) unrefuted_before: Instant,
    /// The members that went down after `settled_before`, sorted by id. Computed lazily and cached,
    /// because each verdict needs them many times.
    pub(super) recently_down: OnceCell<Vec<NodeId>>,
    /// A member counts as heard if it was heard directly after this moment.
    pub(super) heard_after: Instant,
}

/// What this node concludes about a member that some node finds silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// A majority of the nodes whose evidence counts finds the member silent.
    Down,
    /// The member is not down, but is in doubt and should be probed (rule F30).
    Doubtful,
    /// The member is not down.
    Cleared,
}

/// A member that some node finds silent.
#[derive(Debug)]
struct Contested {
    subject: NodeId,
    tally: Tally,
    is_down: bool,
    /// The head of a linked list of this member's own evidence about other suspected members, as an
    /// index into the list of all `Testimony` values.
    last_testimony: Option<usize>,
}

/// The vote, or absence of a vote, about a suspected member from a ring neighbour that is suspected
/// too. It stops counting if that neighbour is found down.
#[derive(Clone, Copy, Debug)]
struct Testimony {
    /// The member that this testimony is about, as an index into the list of members that some node
    /// finds silent (the `Contested` values).
    about: usize,
    votes_against: bool,
    /// The previous testimony by the same member, as an index into the list of all testimonies.
    previous: Option<usize>,
}

/// The counts for and against a member among its witnesses: the nodes whose evidence about it
/// counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    witnesses: usize,
    /// The number of nodes, possibly including this one, that find the member silent and whose
    /// evidence counts.
    against: usize,
    /// The number of the member's ring neighbours whose evidence counts and that do not vote
    /// against it, which implies that they hear it.
    vouching: usize,
    /// The number of ring neighbours that monitor the member, whether or not their evidence counts.
    observers: usize,
    /// The number of votes against the member from nodes in other datacenters that do not monitor
    /// it.
    remote_votes: usize,
    /// The number of votes against a live member from nodes in its datacenter that are not its ring
    /// neighbours in this node's view, because their rings differ.
    non_observer_votes: usize,
    /// Whether missing votes may not mean that the member is heard.
    lacks_evidence: bool,
}

impl Tally {
    /// Lets `quorum` votes from other datacenters decide if no other evidence about the member
    /// counts (rule D5). Nodes that cannot probe it would otherwise never learn of its failure.
    fn hear_own_bridges(&mut self, quorum: Option<usize>) {
        if self.witnesses == 0 && quorum.is_some_and(|quorum| self.remote_votes >= quorum) {
            (self.witnesses, self.against) = (self.remote_votes, self.remote_votes);
        }
    }

    /// Adds one ring neighbour's evidence to the tally: against the member if it votes so,
    /// otherwise for it.
    fn count_observer(&mut self, votes_against: bool) {
        self.witnesses = self.witnesses.saturating_add(1);
        if votes_against {
            self.against = self.against.saturating_add(1);
        } else {
            self.vouching = self.vouching.saturating_add(1);
        }
    }

    /// Removes from the tally the evidence of a ring neighbour that was itself found down.
    fn dismiss(&mut self, votes_against: bool) {
        debug_assert!(self.witnesses > 0, "a witness that was not counted");
        self.witnesses = self.witnesses.saturating_sub(1);
        if votes_against {
            debug_assert!(self.against > 0, "a vote that was not counted");
            self.against = self.against.saturating_sub(1);
        } else {
            debug_assert!(self.vouching > 0, "a witness that was not counted");
            self.vouching = self.vouching.saturating_sub(1);
        }
        self.check();
    }

    fn check(&self) {
        debug_assert!(
            self.against.saturating_add(self.vouching) <= self.witnesses,
            "a witness is counted twice: {self:?}"
        );
        debug_assert!(self.vouching <= self.observers, "not an observer: {self:?}");
    }

    pub(super) fn is_majority(self) -> bool {
        self.against.saturating_mul(2) > self.witnesses
    }

    /// Whether the evidence exceeds what one degraded observer could produce: there are two votes,
    /// or at most half of the observers still hear the member.
    ///
    /// Votes from other datacenters count, because observers may hear a member that is unreachable
    /// from outside. So do those of local non-observers, because all observers may be dead.
    pub(super) fn is_doubtful(self) -> bool {
        let others = self.remote_votes.saturating_add(self.non_observer_votes);
        self.lacks_evidence
            || self.against.saturating_add(others) >= 2
            || self.vouching.saturating_mul(2) <= self.observers
    }

    /// Returns the tally in which a greater share of the evidence is against its member.
    fn clearer(self, other: Self) -> Self {
        if other.is_clearer_than(self) {
            other
        } else {
            self
        }
    }

    /// Whether a greater share of the evidence is against the member in this tally than in `other`.
    fn is_clearer_than(self, other: Self) -> bool {
        self.against.saturating_mul(other.witnesses) > other.against.saturating_mul(self.witnesses)
    }
}

impl Evidence<'_> {
    /// Decides for each member that some node finds silent whether it is down. Sorted by id.
    ///
    /// Each tally is computed once. When a member is found down, only the tallies in which it is a
    /// witness are updated.
    pub(super) fn verdicts(&self) -> Vec<(NodeId, Verdict)> {
        let (mut contested, testimonies) = self.contested();
        // The last testimonies of the members that have just been found down.
        let mut decided: Vec<usize> = Vec::new();
        loop {
            let open = contested.iter().filter(|case| !case.is_down);
            let majorities = open.map(|case| case.tally).filter(|t| t.is_majority());
            let Some(clearest) = majorities.reduce(Tally::clearer) else {
                break;
            };
            for case in &mut contested {
                let tally = case.tally;
                if !case.is_down && tally.is_majority() && !clearest.is_clearer_than(tally) {
                    case.is_down = true;
                    decided.extend(case.last_testimony);
                }
            }
            for last in decided.drain(..) {
                dismiss(&mut contested, &testimonies, last);
            }
        }
        let verdict = |case: &Contested| {
            if case.is_down {
                Verdict::Down
            } else if case.tally.is_doubtful() {
                Verdict::Doubtful
            } else {
                Verdict::Cleared
            }
        };
        contested
            .iter()
            .map(|case| (case.subject, verdict(case)))
            .collect()
    }

    /// Returns the members that some node finds silent, with their tallies and sorted by id, and
    /// their evidence about each other.
    fn contested(&self) -> (Vec<Contested>, Vec<Testimony>) {
        let subjects = self.contested_subjects();
        let case = |subject: &NodeId| Contested {
            subject: *subject,
            tally: Tally::default(),
            is_down: false,
            last_testimony: None,
        };
        let mut contested: Vec<Contested> = subjects.iter().map(case).collect();
        let mut testimonies: Vec<Testimony> = Vec::new();
        for (about, subject) in subjects.iter().enumerate() {
            let tally = self.tally(*subject, &subjects, |witness, votes_against| {
                if let Some(witness) = contested.get_mut(witness) {
                    let previous = witness.last_testimony.replace(testimonies.len());
                    testimonies.push(Testimony {
                        about,
                        votes_against,
                        previous,
                    });
                }
            });
            if let Some(contested) = contested.get_mut(about) {
                contested.tally = tally;
            }
        }
        (contested, testimonies)
    }

    /// Returns the live or down members that have a valid or refuted vote against them, or that
    /// this node finds silent. Sorted by id.
    fn contested_subjects(&self) -> Vec<NodeId> {
        let voted = self.votes.by_subject();
        let voted =
            voted.filter(|(subject, votes)| self.has_valid_or_refuted_vote(*subject, votes));
        let mut subjects: Vec<NodeId> = voted
            .map(|(subject, _)| subject)
            .chain(self.found_silent())
            .collect();
        compact::sort(&mut subjects);
        subjects.dedup();
        subjects.retain(|subject| *subject != self.own && self.table.is_living(*subject));
        subjects
    }

    /// The ring neighbours that monitor a member's heartbeats.
    pub(super) fn observers(&self, id: NodeId) -> Neighbours {
        observers(self.table, id, self.neighbours, self.recently_down())
    }

    pub(super) fn recently_down(&self) -> &[NodeId] {
        let down = || down_since(self.table, self.settled_before);
        self.recently_down.get_or_init(down)
    }

    /// The votes against a member that are in effect and that it has not refuted. Empty if the
    /// member is unknown.
    pub(super) fn valid_votes(&self, subject: NodeId) -> impl Iterator<Item = &HeldVote> {
        self.votes.valid_against(self.table.get(subject), self.now)
    }

    pub(super) fn has_valid_vote(&self, subject: NodeId) -> bool {
        self.votes
            .has_valid_against(self.table.get(subject), self.now)
    }

    /// Whether any of the votes against a member is in effect, or was refuted by a newer entry in
    /// the member's log. Either way, the voter finds the member silent.
    fn has_valid_or_refuted_vote(&self, subject: NodeId, against: &[HeldVote]) -> bool {
        let record = self.table.get(subject);
        record.is_some_and(|record| {
            let counts = |vote: &HeldVote| {
                vote.is_valid(record.log(), self.now) || self.is_refuted(vote, record)
            };
            against.iter().any(counts)
        })
    }

    /// Whether a member has refuted a vote. That also holds while the vote's renewal waits, because
    /// the voter still does not hear the member. In its last interval, it counts as a late vote.
    fn is_refuted(&self, vote: &HeldVote, member: &Record) -> bool {
        vote.is_refuted(member.log())
            || (vote.is_delayed(self.late_until) && vote.is_against_generation_of(member.log()))
    }

    /// Counts the evidence for and against a member, before any of the `contested` members (those
    /// that some node finds silent) is found down.
    ///
    /// Calls `testify` for each witness that is contested itself, with its position in `contested`
    /// and whether it votes against the member.
    fn tally(
        &self,
        subject: NodeId,
        contested: &[NodeId],
        mut testify: impl FnMut(usize, bool),
    ) -> Tally {
        let mut tally = Tally::default();
        let Some(record) = self.table.get(subject) else {
            debug_assert!(false, "a member that is unknown takes no part");
            return tally;
        };
        let held = self.votes.against(subject);
        let observers = self.observers(subject);
        tally.observers = observers.len();
        let silent_since = self.silent_since(subject);
        let is_live = record.state() == MemberState::Live;
        // The check reads logs, and most tallies in an idle cluster do not need it.
        let is_unrefuted = (is_live || silent_since.is_some()) && self.is_long_unrefuted(record);
        let unreadable = observers
            .iter()
            .filter(|id| self.is_oversized(**id))
            .count();
        tally.lacks_evidence =
            is_live && (is_unrefuted || unreadable.saturating_mul(2) >= observers.len());
        // Whether this node can still check a doubtful vote itself.
        let needs_probe =
            is_live && !self.finds_silent(subject) && self.table.reaches(self.own, subject);
        let has_died_earlier = record.reported() == Reported::Never
            && silent_since.is_some()
            && self.valid_votes(subject).count() >= MIN_VOTERS;
        // This node infers such a silence from votes, and cannot confirm it by a probe (rule D8a).
        let is_inferred_dead = silent_since.is_some()
            && !self.table.may_cross(self.own)
            && !self.table.share_datacenter(self.own, subject);
        for observer in observers.iter().copied() {
            let position = contested.binary_search(&observer).ok();
            if observer == self.own || self.is_out(observer, position.is_some()) {
                continue;
            }
            let vote = held.iter().find(|vote| vote.observer == observer);
            let votes_against = vote.is_some_and(|vote| vote.is_valid(record.log(), self.now));
            if votes_against && needs_probe && self.may_ignore(record, observer) {
                tally.lacks_evidence = true;
                continue;
            }
            let cannot_vouch = || {
                vote.is_some_and(|vote| self.is_refuted(vote, record))
                    || (is_unrefuted && silent_since.is_some())
                    || (self.is_oversized(observer) && self.is_long_silent(subject))
                    || self.votes.is_full(observer)
                    || (is_inferred_dead && self.votes.saturated().contains(&observer))
                    || self.is_new_among_dead(observer)
                    || (has_died_earlier && !self.has_settled(observer, self.settling))
                    || self.is_remote_and_unrefuted(observer)
            };
            if !votes_against && cannot_vouch() {
                continue;
            }
            tally.count_observer(votes_against);
            if let Some(position) = position {
                testify(position, votes_against);
            }
        }
        let is_of_other = |vote: &&HeldVote| {
            !observers.contains(&vote.observer) && vote.is_valid(record.log(), self.now)
        };
        for vote in held.iter().filter(is_of_other) {
            if self.table.datacenter_of(vote.observer) != record.datacenter_id() {
                let has_route = self.table.reaches(vote.observer, subject);
                tally.remote_votes = tally.remote_votes.saturating_add(has_route.into());
            } else if is_live {
                tally.non_observer_votes = tally.non_observer_votes.saturating_add(1);
            }
        }
        if self.table.datacenters().len() > 1 {
            tally.hear_own_bridges(self.votes_that_decide());
        }
        if self.finds_silent(subject) {
            tally.witnesses = tally.witnesses.saturating_add(1);
            tally.against = tally.against.saturating_add(1);
        } else if self.hears(subject) {
            tally.witnesses = tally.witnesses.saturating_add(1);
        }
        tally.check();
        tally
    }

    /// Counts the evidence for and against a member, without deciding on any other member first.
    pub(super) fn tally_alone(&self, subject: NodeId) -> Tally {
        self.tally(subject, &[], |_, _| ())
    }

    /// Whether a vote against a member has stood for longer than any refutation takes.
    pub(super) fn is_long_unrefuted(&self, member: &Record) -> bool {
        let (id, log) = (member.id(), member.log());
        let has_own_vote = || {
            let since = self.observation(id).and_then(Observation::silent_since);
            since.is_some_and(|it| it <= self.unrefuted_before)
                && self
                    .votes
                    .own
                    .iter()
                    .any(|it| it.subject == id && (it.generation, it.frontier) == log.known())
        };
        !self.is_degraded
            && !self.is_oversized(id)
            && (self
                .votes
                .has_valid_against(Some(member), self.unrefuted_before)
                || has_own_vote())
            && !self.may_ignore_all_voters(member)
    }

    /// Whether a member may not admit a node, because their membership settings differ (rule F49a).
    /// It then neither answers that node nor learns of its votes.
    fn may_ignore(&self, member: &Record, id: NodeId) -> bool {
        let other = self.table.get(id);
        let theirs = other.and_then(|it| it.log().get(MEMBERSHIP_SETTINGS));
        let digests = member.log().get(MEMBERSHIP_SETTINGS).zip(theirs);
        digests.is_some_and(|(one, other)| one != other)
    }

    /// Whether a member's admission list can explain both that this node has never heard it, and
    /// that it refutes none of the votes against it.
    fn may_ignore_all_voters(&self, member: &Record) -> bool {
        let mut votes = self.valid_votes(member.id());
        member.heard().is_none()
            && self.may_ignore(member, self.own)
            && votes.all(|vote| self.may_ignore(member, vote.observer))
    }

    pub(super) fn is_oversized(&self, id: NodeId) -> bool {
        self.oversized.binary_search(&id).is_ok()
    }

    /// Whether a member has been silent for longer than a probe, which may not outlast a pause.
    ///
    /// A rise of the loss estimate resumes the probe and restarts that time, because this node's
    /// own link may have begun to fail. An estimate that keeps varying must not do so forever.
    fn is_long_silent(&self, id: NodeId) -> bool {
        let first_found = self.probes.first_found_silent(id);
        self.silent_since(id)
            .is_some_and(|it| it <= self.heard_after)
            || first_found.is_some_and(|it| it <= self.unrefuted_before)
    }

    /// Since when this node finds a member silent, if it does.
    pub(super) fn silent_since(&self, id: NodeId) -> Option<Instant> {
        let observed = self.observation(id).and_then(Observation::silent_since);
        observed.or_else(|| self.probes.silent_since(id))
    }

    /// Whether the absence of an observer's vote means nothing, because it is new or its liveness
    /// is in doubt while more members have died than there are votes. A new observer starts with
    /// the dead members that have no votes against them, and one in doubt is probably dead itself.
    fn is_new_among_dead(&self, observer: NodeId) -> bool {
        let is_new = |record: &Record| {
            record.state() == MemberState::Live
                && record.recent_flaps() == 0
                && record.since() > self.settled_before
        };
        !self.votes.saturated().is_empty()
            && self.table.get(observer).is_some_and(|record| {
                (record.is_doubted() || is_new(record)) && self.lacks_votes_around(observer)
            })
    }

    /// Whether an observer that this node cannot probe is probably dead (rule D8a). A vote from its
    /// own datacenter has long been unrefuted, or a local bridge confirms that vote.
    fn is_remote_and_unrefuted(&self, observer: NodeId) -> bool {
        self.table.datacenters().len() > 1
            && !self.table.reaches(self.own, observer)
            && (self.has_vote_from_there(observer, self.unrefuted_before)
                || (self.has_vote_from_there(observer, self.now)
                    && self.is_silent_to_bridges(observer)))
    }

    /// Whether more members have died in this member's datacenter than a survivor can vote against.
    pub(super) fn lacks_votes_around(&self, id: NodeId) -> bool {
        let is_live_there =
            |other: &NodeId| self.table.local_ring(id).contains(Liveness::Live, *other);
        self.votes.saturated().iter().any(is_live_there)
    }

    /// Returns how many votes from bridges take down a remote member that this node cannot probe:
    /// two, since one bridge may be degraded, or one if there is only one. `None` if it can probe.
    fn votes_that_decide(&self) -> Option<usize> {
        let datacenter = self.table.datacenter_of(self.own);
        let bridges = self.table.datacenters().bridges_of(datacenter).len();
        (!self.table.may_cross(self.own)).then_some(bridges.clamp(1, 2))
    }

    /// Whether an observer's evidence is ignored from the start: this node finds it silent, or it
    /// is down and not among the members being decided.
    fn is_out(&self, observer: NodeId, is_contested: bool) -> bool {
        self.finds_silent(observer)
            || (!is_contested && self.recently_down().binary_search(&observer).is_ok())
    }

    fn observation(&self, id: NodeId) -> Option<&Observation> {
        find(self.observations, id)
    }

    /// Whether this node finds a member silent, or there is a vote against it, even a delayed one.
    pub(super) fn is_contested(&self, id: NodeId) -> bool {
        self.finds_silent(id) || self.is_voted_against(id)
    }

    /// Whether a member that this node knows only indirectly could be dead without a vote (rule N4a):
    ///
    /// - no observer is left to vouch for it, unless it has no route and is known as a survivor; or
    /// - it is in another datacenter with a down member or a vote against a bridge, and this node
    ///   hears no bridge there that has run for long enough to vote, or has found it unreachable.
    pub(super) fn is_unvouched(&self, member: &Record, settling: Settling) -> bool {
        if self.tally_alone(member.id()).vouching == 0 {
            // To a new node, all observers are new or have just gone down. Without a route, no probe
            // would end that doubt.
            let has_route = self.table.reaches(self.own, member.id());
            if has_route || !self.is_survivor(member) {
                return true;
            }
        }
        let datacenters = self.table.datacenters();
        let bridges = datacenters.bridges_of(member.datacenter_id());
        let is_shaken = || {
            let down = datacenters.ring(member.datacenter_id()).down();
            !down.is_empty() || bridges.iter().any(|bridge| self.is_voted_against(*bridge))
        };
        let local = self.table.datacenter_of(self.own);
        // A node behind a gateway hears no remote bridge, so it relies on the gateway's votes.
        let has_gateway = || {
            let mut gateways = datacenters.bridges_of(local).iter();
            !self.table.may_cross(self.own) && gateways.any(|id| self.has_settled(*id, settling))
        };
        let is_reliable = |id: &NodeId| {
            self.has_settled(*id, settling)
                && (self.hears(*id) || (has_gateway() && !self.is_voted_against(*id)))
        };
        member.datacenter_id() != local
            && is_shaken()
            && (!bridges.iter().any(is_reliable) || self.is_new_in_lost_datacenter(member))
    }

    /// Whether a remote member's whole datacenter could have died without a vote. This node is a
    /// bridge, but hears neither a bridge there nor any other that has had time to vote.
    pub(super) fn is_unobserved(&self, member: &Record, settling: Settling) -> bool {
        let datacenters = self.table.datacenters();
        let remote = datacenters.bridges_of(member.datacenter_id());
        let bridges = datacenters.bridges().live();
        let is_observer = |id: &NodeId| {
            self.hears(*id) && (remote.contains(id) || self.has_settled(*id, settling))
        };
        bridges.contains(&self.own)
            && !remote.contains(&self.own)
            && !bridges.iter().any(is_observer)
    }

    /// Whether a member has run for long enough to vote.
    pub(super) fn has_settled(&self, id: NodeId, settling: Settling) -> bool {
        let record = self.table.get(id);
        record.is_some_and(|it| settling.is_over_for(it.log().generation()))
    }

    /// Whether there is a vote against a member's current generation, even a delayed or refuted
    /// one. A refuted vote stays published as long as a link is broken, so it counts only if this
    /// node can probe the member.
    fn is_voted_against(&self, id: NodeId) -> bool {
        let Some(record) = self.table.get(id) else {
            return false;
        };
        let can_probe = self.table.reaches(self.own, id);
        let mut votes = self.votes.against(id).iter();
        votes.any(|vote| {
            vote.is_against_generation_of(record.log())
                && (can_probe || !vote.is_refuted(record.log()))
        })
    }

    /// Returns whom to probe to learn whether a member is alive: the member itself if it is local,
    /// doubted or voted against, and, if it is remote, the bridges of its datacenter.
    pub(super) fn probe_targets(&self, member: &Record) -> impl Iterator<Item = NodeId> + '_ {
        let is_local = member.datacenter_id() == self.table.datacenter_of(self.own);
        let bridges = self.table.datacenters().bridges_of(member.datacenter_id());
        let bridges = if is_local { &[] } else { bridges };
        let itself = is_local || member.is_doubted() || self.is_voted_against(member.id());
        bridges.iter().copied().chain(itself.then_some(member.id()))
    }

    /// Whether this node has recently received a message from the member.
    pub(super) fn has_heard(&self, member: &Record) -> bool {
        member.heard().is_some_and(|heard| heard > self.heard_after)
    }

    /// Whether this node finds a member silent, by its observation or by a probe.
    pub(super) fn finds_silent(&self, id: NodeId) -> bool {
        finds_silent(self.observations, self.probes, id)
    }

    /// The members that this node finds silent. A member may occur twice.
    pub(super) fn found_silent(&self) -> impl Iterator<Item = NodeId> + '_ {
        silent(self.observations).chain(self.probes.silent())
    }

    /// Whether this node has heard a member recently.
    pub(super) fn hears(&self, id: NodeId) -> bool {
        let lately = |heard: Option<Instant>| heard.is_some_and(|heard| heard > self.heard_after);
        lately(self.observation(id).and_then(Observation::heard))
            || lately(self.table.get(id).and_then(Record::heard))
    }
}

/// Whether a member's observation or its probe has found it silent.
pub(super) fn finds_silent(observations: &[Observation], probes: &Probes, id: NodeId) -> bool {
    find(observations, id).is_some_and(Observation::is_silent) || probes.is_silent(id)
}

/// Removes the evidence of a member that was found down from the tallies of others. `last` is the
/// index of its last `Testimony`.
fn dismiss(contested: &mut [Contested], testimonies: &[Testimony], last: usize) {
    let mut at = Some(last);
    while let Some(position) = at {
        let Some(testimony) = testimonies.get(position) else {
            debug_assert!(false, "no testimony is at this position");
            return;
        };
        debug_assert!(testimony.previous < at, "testimonies run backwards");
        if let Some(case) = contested.get_mut(testimony.about) {
            case.tally.dismiss(testimony.votes_against);
        }
        at = testimony.previous;
    }
}

#[cfg(test)]
mod tests;
