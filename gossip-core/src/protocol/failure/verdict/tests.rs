use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::vec::Vec;

use proptest::prelude::*;
use siphasher::sip::SipHasher13;

use super::*;
use crate::api::config::PhiModel;
use crate::base::hlc::Stamp;
use crate::base::identity::Generation;
use crate::base::time::UnixTime;
use crate::model::member_log::attribute::{MAX_VOTES, PublishedVote};
use crate::model::member_log::log::CompleteDelta;
use crate::model::member_log::table_hash::HashKey;
use crate::protocol::failure::detector::Detector;
use crate::protocol::failure::observation::Due;
use crate::protocol::failure::probes::Inference;

mod datacenters;
#[cfg(feature = "std")]
mod vectors;

const SECOND: Duration = Duration::from_secs(1);
/// The time of evaluation, long after everything else in a scene.
const NOW: Instant = Instant::from_nanos(1_000_000_000_000);

const fn id(n: u64) -> NodeId {
    NodeId::from_u64(n)
}

fn generation() -> Generation {
    Generation::new(Stamp::from_bits(7))
}

/// Node 0's view of a ring of members 0, 1, 2, … All logs are known up to version 3.
struct Scene {
    table: Table,
    votes: Votes,
    observations: Vec<Observation>,
    probes: Probes,
    /// The votes that each member publishes.
    published: BTreeMap<u64, Vec<PublishedVote>>,
}

impl Scene {
    fn new(members: u64) -> Self {
        let mut table = Table::new(HashKey::of("c"), SipHasher13::new(), 3);
        for n in 0..members {
            table.ensure(id(n), Instant::ORIGIN);
        }
        let mut scene = Self {
            table,
            votes: Votes::default(),
            observations: Vec::new(),
            probes: Probes::default(),
            published: BTreeMap::new(),
        };
        (0..members).for_each(|n| scene.shows(n, 3));
        scene
    }

    /// Advances a member's log to `frontier`.
    fn shows(&mut self, member: u64, frontier: u64) {
        let complete = CompleteDelta {
            generation: generation(),
            after: 0,
            frontier,
            floor: 0,
            entries: &[],
        };
        self.table.apply(id(member), Instant::ORIGIN, &complete);
    }

    fn vote(&mut self, observer: u64, subject: u64) {
        self.vote_from(observer, subject, NOW);
    }

    /// Adds a vote whose author knows the subject's log up to `frontier`.
    fn vote_at(&mut self, observer: u64, subject: u64, frontier: u64) {
        self.vote_with(observer, subject, frontier, NOW);
    }

    fn vote_from(&mut self, observer: u64, subject: u64, counts_from: Instant) {
        self.vote_with(observer, subject, 3, counts_from);
    }

    fn vote_with(&mut self, observer: u64, subject: u64, frontier: u64, counts_from: Instant) {
        let old = self.published.get(&observer).cloned().unwrap_or_default();
        let mut new = old.clone();
        new.push(PublishedVote {
            subject: id(subject),
            generation: generation(),
            frontier,
            age: 0,
        });
        let votes = new.iter().copied();
        self.votes
            .replace(NOW, id(observer), MAX_VOTES, old.into_iter(), votes, |_| {
                counts_from
            });
        self.published.insert(observer, new);
    }

    fn votes(mut self, observers: impl IntoIterator<Item = u64>, subject: u64) -> Self {
        observers
            .into_iter()
            .for_each(|observer| self.vote(observer, subject));
        self
    }

    /// Node 0 observes a member and finds it silent.
    fn observes_silence(mut self, of: u64) -> Self {
        let detector = Detector::new(PhiModel::StudentT, 64, 6.0, 8.0, SECOND, 0.1, 1.4);
        let mut observation =
            Observation::new(id(of), generation(), 64, &detector, Instant::ORIGIN);
        while let Some(at) = observation.deadline() {
            if observation.take_step(at, 5, false) == Due::Silent {
                break;
            }
        }
        assert!(observation.is_silent());
        self.observations.push(observation);
        self.observations.sort_by_key(|o| o.id);
        self
    }

    /// Node 0 has probed a member without response.
    fn probes_unanswered(mut self, member: u64) -> Self {
        self.probes.start(id(member), Instant::ORIGIN);
        self.probes.turn(
            Instant::ORIGIN,
            NodeId::from_u64(0),
            Some(0),
            Duration::ZERO,
            |_| Inference::None,
        );
        assert!(self.probes.is_silent(id(member)));
        self
    }

    fn hears(mut self, member: u64) -> Self {
        self.table.get_mut(id(member)).unwrap().assume_heard(NOW);
        self
    }

    fn holds_down(mut self, member: u64, since: Instant) -> Self {
        self.table.set_state(id(member), since, MemberState::Down);
        self
    }

    fn evidence(&self) -> Evidence<'_> {
        Evidence {
            oversized: &[],
            is_degraded: false,
            own: id(0),
            table: &self.table,
            votes: &self.votes,
            observations: &self.observations,
            probes: &self.probes,
            neighbours: 8,
            now: NOW,
            late_until: NOW + SECOND,
            settling: Settling {
                now: UnixTime::default(),
                millis: 0,
            },
            settled_before: Instant::from_nanos(500),
            unrefuted_before: Instant::from_nanos(500),
            recently_down: OnceCell::new(),
            heard_after: Instant::from_nanos(500),
        }
    }

    fn verdict(&self, about: u64) -> Option<Verdict> {
        let verdicts = self.evidence().verdicts();
        let at = verdicts.binary_search_by_key(&id(about), |(subject, _)| *subject);
        Some(verdicts[at.ok()?].1)
    }
}

// On a ring of 40, the observers of member 20 are 16 to 19 and 21 to 24. Node 0 is none of them.

#[test]
fn a_strict_majority_of_the_observers_takes_a_member_down() {
    let four = Scene::new(40).votes(16..20, 20);
    assert_eq!(four.verdict(20), Some(Verdict::Doubtful));
    let five = four.votes([21], 20);
    assert_eq!(five.verdict(20), Some(Verdict::Down));
    assert_eq!(five.verdict(16), None, "there is no vote against a voter");
}

#[test]
fn votes_of_members_that_are_not_observers_do_not_count() {
    let one = Scene::new(40).votes([1], 20);
    assert_eq!(one.verdict(20), Some(Verdict::Cleared));
    let many = one.votes(2..15, 20).probes_unanswered(20);
    assert_eq!(many.verdict(20), Some(Verdict::Doubtful), "and not down");
}

#[test]
fn two_non_observer_votes_make_a_member_doubtful() {
    let scene = Scene::new(40).votes([1, 2], 20);
    assert_eq!(scene.verdict(20), Some(Verdict::Doubtful));
}

#[test]
fn two_votes_make_a_member_doubtful_and_one_does_not() {
    let one = Scene::new(40).votes([16], 20);
    assert_eq!(one.verdict(20), Some(Verdict::Cleared));
    let two = one.votes([17], 20);
    assert_eq!(two.verdict(20), Some(Verdict::Doubtful));
}

#[test]
fn own_evidence_adds_one_witness_for_or_against() {
    let probed = Scene::new(40).votes(16..20, 20).probes_unanswered(20);
    assert_eq!(probed.verdict(20), Some(Verdict::Down), "5 of 9");
    let heard = Scene::new(40).votes(16..20, 20).hears(20);
    assert_eq!(heard.verdict(20), Some(Verdict::Doubtful), "4 of 9");
    let outvoted = heard.votes([21], 20);
    assert_eq!(outvoted.verdict(20), Some(Verdict::Down), "5 of 9");
}

#[test]
fn a_resumed_probe_postpones_the_verdict_of_refused_observers_for_a_bounded_time() {
    let refused: Vec<NodeId> = (1..40).map(id).collect();
    let is_down = |silent_seconds: u32, is_resumed: bool| {
        let (mut scene, found_at) = (Scene::new(40), NOW - silent_seconds * SECOND);
        let probes = &mut scene.probes;
        probes.start(id(20), found_at);
        for now in [found_at, NOW] {
            probes.reopen_doubtful(Some(is_resumed.into()));
            probes.turn(now, id(0), Some(0), Duration::ZERO, |_| Inference::None);
        }
        let evidence = Evidence {
            oversized: &refused,
            heard_after: NOW - 3 * SECOND,
            unrefuted_before: NOW - 12 * SECOND,
            ..scene.evidence()
        };
        evidence.verdicts().contains(&(id(20), Verdict::Down))
    };
    assert!(!is_down(2, false), "the member may only have paused");
    assert!(is_down(3, false));
    assert!(!is_down(11, true), "this node's link may be failing");
    assert!(is_down(12, true));
}

#[test]
fn a_silent_observer_does_not_count_as_a_witness() {
    let scene = Scene::new(40).votes(16..20, 20).probes_unanswered(24);
    assert_eq!(scene.verdict(20), Some(Verdict::Down), "4 of 7");
}

#[test]
fn a_down_member_does_not_count_as_a_witness() {
    let scene = Scene::new(40).votes(16..20, 20);
    let lately = scene.holds_down(24, Instant::from_nanos(501));
    assert_eq!(lately.verdict(20), Some(Verdict::Down), "4 of 7");
    // Once it has been down long enough, another member replaces it on the ring.
    let long_ago = Scene::new(40)
        .votes(16..20, 20)
        .holds_down(24, Instant::from_nanos(500));
    assert_eq!(long_ago.verdict(20), Some(Verdict::Doubtful), "4 of 8");
}

#[test]
fn the_verdict_with_the_strongest_majority_is_decided_first() {
    // Two degraded members vote against 20. The majority depends on their votes.
    let scene = Scene::new(40).votes([16, 17, 18, 21, 22], 20);
    assert_eq!(scene.verdict(20), Some(Verdict::Down), "5 of 8");
    let scene = scene.votes([12, 13, 14, 15, 17, 18, 19, 20], 16);
    let scene = scene.votes([13, 14, 15, 16, 18, 19, 20, 21], 17);
    assert_eq!(scene.verdict(16), Some(Verdict::Down));
    assert_eq!(scene.verdict(17), Some(Verdict::Down));
    assert_eq!(scene.verdict(20), Some(Verdict::Doubtful), "3 of 6");
}

#[test]
fn one_degraded_node_cannot_take_a_member_down() {
    let around = [16, 17, 18, 19, 21, 22, 23, 24];
    let mut scene = Scene::new(40);
    for subject in around {
        scene.vote(20, subject);
    }
    for subject in around {
        assert_eq!(scene.verdict(subject), Some(Verdict::Cleared));
    }
}

#[test]
fn no_member_is_down_without_a_witness() {
    // This node finds all observers silent, and has not probed the member yet.
    let scene = Scene::new(3).votes([1], 2).probes_unanswered(1);
    assert_eq!(
        scene.verdict(1),
        Some(Verdict::Doubtful),
        "1 is contested itself, and 2 vouches"
    );
    assert_eq!(scene.verdict(2), Some(Verdict::Doubtful), "0 of 0");
    let scene = scene.probes_unanswered(2);
    assert_eq!(scene.verdict(1), Some(Verdict::Down));
    assert_eq!(scene.verdict(2), Some(Verdict::Down));
}

#[test]
fn in_a_cluster_of_two_each_is_the_only_witness_of_the_other() {
    let scene = Scene::new(2).observes_silence(1);
    assert_eq!(scene.verdict(1), Some(Verdict::Down));
}

#[test]
fn in_a_cluster_of_three_both_others_must_agree() {
    let alone = Scene::new(3).observes_silence(2);
    assert_eq!(alone.verdict(2), Some(Verdict::Doubtful), "1 of 2");
    let agreed = alone.votes([1], 2);
    assert_eq!(agreed.verdict(2), Some(Verdict::Down));
}

#[test]
fn in_a_small_cluster_every_member_is_a_witness() {
    let unheard = Scene::new(5).votes([1, 2], 4);
    assert_eq!(unheard.verdict(4), Some(Verdict::Down), "2 of 3");
    let heard = Scene::new(5).votes([1, 2], 4).hears(4);
    assert_eq!(heard.verdict(4), Some(Verdict::Doubtful), "2 of 4");
    let silent = Scene::new(5).votes([1, 2], 4).observes_silence(4);
    assert_eq!(silent.verdict(4), Some(Verdict::Down), "3 of 4");
}

#[test]
fn delayed_vote_does_not_count_early() {
    let mut scene = Scene::new(40).votes(16..20, 20);
    scene.vote_from(21, 20, NOW + SECOND);
    assert_eq!(scene.verdict(20), Some(Verdict::Doubtful));
    let mut later = scene.evidence();
    later.now = NOW + SECOND;
    assert_eq!(later.verdicts(), [(id(20), Verdict::Down)]);
}

#[test]
fn refuted_votes_are_void() {
    let mut scene = Scene::new(40).votes(16..20, 20).votes(21..25, 20);
    assert_eq!(scene.verdict(20), Some(Verdict::Down));
    scene.shows(20, 4);
    assert_eq!(scene.verdict(20), Some(Verdict::Doubtful));
}

#[test]
fn observer_with_refuted_vote_does_not_vouch() {
    let mut scene = Scene::new(40).votes(16..20, 20);
    scene.shows(20, 4);
    assert_eq!(
        scene.verdict(20),
        Some(Verdict::Doubtful),
        "half cannot vouch"
    );
    // The other observers vouch for the member until they vote against it.
    scene.vote_at(21, 20, 4);
    scene.vote_at(22, 20, 4);
    assert_eq!(scene.verdict(20), Some(Verdict::Doubtful));
    scene.vote_at(23, 20, 4);
    assert_eq!(scene.verdict(20), Some(Verdict::Down));
}

#[test]
fn a_member_that_has_lost_half_of_its_observers_is_to_be_probed() {
    let scene = (16..19).fold(Scene::new(40), |scene, n| {
        scene.holds_down(n, Instant::from_nanos(501))
    });
    assert_eq!(scene.evidence().members_that_lost_observers(), []);
    let scene = scene.probes_unanswered(19);
    // 20 has lost 16 to 19, and 15 has lost them on the other side.
    assert_eq!(
        scene.evidence().members_that_lost_observers(),
        [id(15), id(20)]
    );
}

/// Reference implementation of the rule: recounts everything after each decision, and returns the
/// down members.
fn down_by_the_rule(evidence: &Evidence<'_>, contested: &[NodeId]) -> BTreeSet<NodeId> {
    let mut down: BTreeSet<NodeId> = BTreeSet::new();
    let tally = |subject: NodeId, down: &BTreeSet<NodeId>| {
        let record = evidence.table.get(subject).unwrap();
        let (mut against, mut witnesses) = (0, 0);
        for observer in evidence.observers(subject) {
            let holds_down = if contested.contains(&observer) {
                down.contains(&observer)
            } else {
                evidence.table.get(observer).unwrap().state() != MemberState::Live
            };
            if observer == evidence.own || holds_down || evidence.finds_silent(observer) {
                continue;
            }
            witnesses += 1;
            let held = evidence.votes.against(subject);
            against += usize::from(
                held.iter()
                    .any(|c| c.observer == observer && c.is_valid(record.log(), evidence.now)),
            );
        }
        if evidence.finds_silent(subject) {
            (against, witnesses) = (against + 1, witnesses + 1);
        } else if evidence.hears(subject) {
            witnesses += 1;
        }
        (against, witnesses)
    };
    loop {
        let open = contested.iter().filter(|subject| !down.contains(subject));
        let majorities: Vec<_> = open
            .map(|subject| (*subject, tally(*subject, &down)))
            .filter(|(_, (against, witnesses))| 2 * against > *witnesses)
            .collect();
        let clearer = |a: &(usize, usize), b: &(usize, usize)| (a.0 * b.1).cmp(&(b.0 * a.1));
        let Some(best) = majorities.iter().map(|(_, t)| *t).max_by(clearer) else {
            return down;
        };
        let clearest = majorities
            .iter()
            .filter(|(_, t)| clearer(t, &best).is_eq())
            .map(|(subject, _)| *subject);
        down.extend(clearest.collect::<Vec<_>>());
    }
}

proptest! {
    #[test]
    fn caching_vote_counts_does_not_change_the_verdicts(
        members in 2_u64..24,
        votes in proptest::collection::vec((1_u64..24, 1_u64..24), 0..120),
        probed in proptest::collection::vec(1_u64..24, 0..6),
        heard in proptest::collection::vec(1_u64..24, 0..6),
        down in proptest::collection::vec((1_u64..24, 400_u64..600), 0..6),
    ) {
        let mut scene = Scene::new(members);
        for (observer, subject) in votes {
            if observer < members && subject < members && observer != subject {
                scene.vote(observer, subject);
            }
        }
        let known = |n: &u64| *n < members;
        let scene = probed.into_iter().filter(known).fold(scene, Scene::probes_unanswered);
        let scene = heard.into_iter().filter(known).fold(scene, Scene::hears);
        let scene = down.into_iter().filter(|(n, _)| known(n)).fold(scene, |scene, (n, since)| {
            scene.holds_down(n, Instant::from_nanos(since))
        });
        let evidence = scene.evidence();
        let verdicts = evidence.verdicts();
        let contested: Vec<NodeId> = verdicts.iter().map(|(subject, _)| *subject).collect();
        let found = verdicts.iter().filter(|(_, verdict)| *verdict == Verdict::Down);
        let found: BTreeSet<NodeId> = found.map(|(subject, _)| *subject).collect();
        prop_assert_eq!(found, down_by_the_rule(&evidence, &contested));
    }
}
