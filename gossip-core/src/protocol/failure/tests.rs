//! Tests of `Failure` in isolation, without a node.

mod discontinuities;
mod hearing;
mod remote_recovery;
mod removals;

use core::assert_matches;
use core::time::Duration;
use std::vec::Vec;

use super::loss::MIN_PROBE_PINGS;
use super::observation::{Observation, position};
use super::own_votes::{LogChange, MAX_VOTE_BYTES, VoteLists};
use super::probes::Inference;
use super::timing::FIRST_VOTE_INTERVALS;
use super::*;
use crate::api::config::Config;
use crate::api::event::{DownReason, Event, UpCause};
use crate::base::hlc::Stamp;
use crate::base::identity::Generation;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::{Outgoing, Timer};
use crate::model::member_log::attribute::{
    MAX_VOTES, PublishedVote, VOTES, decode_votes, encode_votes,
};
use crate::model::membership::MemberState;
use crate::protocol::testing::{Context, OWN, WALL, at, context, generation};

fn machine(change: impl FnOnce(&mut Config)) -> (Failure, Context) {
    let context = context(change);
    (Failure::new(&context.env.config), context)
}

fn id(number: u16) -> NodeId {
    NodeId::from_u64(u64::from(number))
}

fn sender(number: u16) -> Origin {
    Origin {
        id: id(number),
        generation: generation(),
    }
}

/// A vote against a member's currently known generation and frontier.
fn vote_against(context: &Context, number: u16) -> PublishedVote {
    let (generation, frontier) = context.members.known(id(number));
    PublishedVote {
        subject: id(number),
        generation,
        frontier,
        age: 0,
    }
}

/// Delivers a member's vote list to this node. Returns the votes against this node.
fn hear_votes(
    failure: &mut Failure,
    context: &mut Context,
    author: u16,
    votes: &[PublishedVote],
    log_change: LogChange,
) -> Vec<PublishedVote> {
    if context.members.table.get(id(author)).is_none() {
        context.learn(author);
    }
    let old = context
        .members
        .table
        .get(id(author))
        .unwrap()
        .log()
        .get(VOTES);
    let old = old.unwrap_or_default().to_vec();
    let new = encode_votes(votes.iter(), usize::MAX);
    context
        .members
        .table
        .change_log(id(author), |log| log.write(0, VOTES, Some(&new)));
    let against_own = failure.on_votes(
        &context.env,
        &context.members,
        &mut context.effects,
        id(author),
        log_change,
        VoteLists {
            old: &old,
            new: &new,
        },
    );
    failure.votes.check(context.env.now);
    against_own.to_vec()
}

/// Adds and observes these members, and lets them fall silent.
fn fall_silent(
    failure: &mut Failure,
    context: &mut Context,
    numbers: impl IntoIterator<Item = u16>,
) {
    for number in numbers {
        let id = context.learn(number);
        let window = context.env.config.window;
        let mut observation = Observation::new(id, generation(), window, &failure.detector, at(0));
        for second in 1..1000 {
            observation.take_step(at(second * 1000), 0, false);
        }
        assert!(observation.is_silent());
        let index = position(&failure.observations, id).unwrap_err();
        failure.observations.insert(index, observation);
    }
}

/// The subjects of the votes that this node publishes.
fn published(context: &Context) -> Vec<NodeId> {
    let log = context.members.table.get(OWN).unwrap().log();
    let votes = decode_votes(log.get(VOTES).unwrap_or_default());
    votes.map(|vote| vote.subject).collect()
}

fn events(context: &mut Context) -> Vec<Event> {
    context.effects.drain_events().collect()
}

/// The members that this node pings.
fn pinged(context: &mut Context) -> Vec<NodeId> {
    let messages = context.effects.drain_messages();
    let pings = messages.filter_map(|message| match message {
        Outgoing::Ping { to, .. } => Some(to),
        _ => None,
    });
    pings.collect()
}

/// Runs all observation steps that are due up to `end`.
fn observe_until(failure: &mut Failure, context: &mut Context, end: Instant) {
    loop {
        failure.schedule_observations(&context.env, &mut context.effects);
        match context.effects.timers.next() {
            Some(due) if due <= end => context.env.now = due,
            _ => break,
        }
        assert!(
            context
                .effects
                .timers
                .take_due(Timer::Observation, context.env.now)
        );
        failure.on_observations_due(&context.env, &context.members, &mut context.effects);
    }
    context.env.now = end;
}

#[test]
fn full_vote_list_defers_new_votes() {
    for (datagram, max) in [(1400, MAX_VOTES), (512, 11)] {
        let (mut failure, mut context) = machine(|config| config.max_datagram = datagram);
        context.env.now = at(1_000_000);
        let mut vote_against_silent = |numbers| {
            fall_silent(&mut failure, &mut context, numbers);
            failure.publish_votes(&context.env, &mut context.members, &mut context.effects);
            published(&context)
        };
        let first = vote_against_silent(100..107);
        assert_eq!(first.len(), 7);
        let full = vote_against_silent(1..60);
        assert_eq!(full.len(), max);
        assert!(
            first.iter().all(|subject| full.contains(subject)),
            "a published vote is not displaced by a new one"
        );
        assert_eq!(vote_against_silent(60..70), full);
    }
}

#[test]
fn encoded_vote_fits_its_budget() {
    let vote = PublishedVote {
        subject: NodeId::from_u64(u64::MAX),
        generation: Generation::new(Stamp::at(WALL)),
        frontier: (1 << 35) - 1,
        age: (1 << 35) - 1,
    };
    let encoded = encode_votes([vote].iter(), usize::MAX);
    assert_eq!(encoded.len(), MAX_VOTE_BYTES);
}

/// A voter that was removed or has restarted has not withdrawn its vote.
#[test]
fn a_withdrawn_vote_may_revive_its_subject_but_the_removal_of_the_voter_does_not() {
    for log_change in [LogChange::Continued, LogChange::Replaced] {
        let (mut failure, mut context) = machine(|_| {});
        context.learn(5);
        let vote = vote_against(&context, 5);
        hear_votes(&mut failure, &mut context, 7, &[vote], LogChange::Continued);
        context
            .members
            .table
            .set_state(id(5), at(1), MemberState::Down);
        hear_votes(&mut failure, &mut context, 7, &[], log_change);
        let is_revivable = failure.revivable.contains(&id(5));
        assert_eq!(is_revivable, log_change == LogChange::Continued);
    }
}

/// The voters removed the subject long ago.
#[test]
fn a_withdrawn_vote_does_not_revive_a_subject_that_is_due_for_removal() {
    let (mut failure, mut context) = machine(|_| {});
    context.learn(5);
    let vote = vote_against(&context, 5);
    hear_votes(&mut failure, &mut context, 7, &[vote], LogChange::Continued);
    context
        .members
        .table
        .set_state(id(5), at(1), MemberState::Down);
    context.env.now = at(1) + context.env.config.remove_after;
    hear_votes(&mut failure, &mut context, 7, &[], LogChange::Continued);
    assert!(failure.revivable.is_empty());
}

/// If there is a vote against the member, its author has already probed it.
#[test]
fn a_member_that_is_down_without_votes_is_probed() {
    let (mut failure, mut context) = machine(|_| {});
    let down = context.learn(7);
    context
        .members
        .table
        .set_state(down, at(1), MemberState::Down);
    let probes = |failure: &mut Failure, context: &mut Context| {
        failure.probing.probes.heard(down);
        failure.sweep(&context.env, &context.members, &mut context.effects);
        failure.on_probe_due(&context.env, &context.members, &mut context.effects);
        pinged(context).contains(&down)
    };
    // Without heartbeats the loss is unknown, but the required number of pings is finite.
    context.env.now = at(2);
    assert!(probes(&mut failure, &mut context));
    let vote = vote_against(&context, 7);
    hear_votes(&mut failure, &mut context, 8, &[vote], LogChange::Continued);
    context.env.now = at(3);
    assert!(!probes(&mut failure, &mut context));
}

/// Otherwise its responses would be ignored, and a member that is heard constantly would be found
/// silent.
#[test]
fn an_observed_member_that_answers_is_probed_no_further() {
    let (mut failure, mut context) = machine(|_| {});
    let id = context.learn(7);
    failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
    assert!(failure.observation(id).is_some());
    failure.probing.probes.start(id, at(2));
    assert!(failure.probing.probes.is_probing());
    failure.on_liveness(
        &context.env,
        &mut context.members,
        &mut context.effects,
        sender(7),
        Sign::ProofOfHearing,
    );
    assert!(!failure.probing.probes.is_probing());
}

/// A neighbour with no recorded contact might not exist, so this node would back off from it once
/// it is down (rule N12a).
#[test]
fn the_first_contact_with_a_neighbour_is_recorded() {
    for sign in [Sign::ProofOfHearing, Sign::Unsolicited] {
        let (mut failure, mut context) = machine(|_| {});
        let id = context.learn(7);
        failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
        let heard = |context: &Context| context.members.table.get(id).unwrap().heard();
        assert_eq!(heard(&context), None);
        failure.on_liveness(
            &context.env,
            &mut context.members,
            &mut context.effects,
            sender(7),
            sign,
        );
        assert_eq!(heard(&context), Some(context.env.now), "{sign:?}");
    }
}

#[test]
fn votes_by_and_against_a_member_determine_how_it_is_probed() {
    let (mut failure, mut context) = machine(|_| {});
    let [voter, accused] = [7, 8].map(id);
    context.learn(8);
    context.env.now = at(1);
    let vote = vote_against(&context, 8);
    hear_votes(&mut failure, &mut context, 7, &[vote], LogChange::Continued);
    let mut hint = |millis, id| {
        context.env.now = at(millis);
        probing::inference(&context.env, &context.members, &failure.votes, id)
    };
    assert_eq!(
        hint(1_000, voter),
        Inference::Independent,
        "it has just voted"
    );
    assert_eq!(hint(1_000, accused), Inference::None, "it may refute yet");
    assert_eq!(hint(13_000, voter), Inference::None);
    assert_eq!(hint(13_000, accused), Inference::Unrefuted);
    assert_eq!(hint(13_000, id(9)), Inference::None, "an unknown member");
    context
        .members
        .table
        .set_state(accused, at(13_000), MemberState::Down);
    let hint = probing::inference(&context.env, &context.members, &failure.votes, accused);
    assert_eq!(
        hint,
        Inference::Independent,
        "the question is whether it is back"
    );
}

/// When one half of a large cluster votes against the other, each vote would otherwise trigger a
/// full evaluation.
#[test]
fn a_vote_against_a_member_that_is_down_waits_for_the_next_round() {
    let (mut failure, mut context) = machine(|_| {});
    let subject = context.learn(8);
    let mut draws_verdicts = |author, state| {
        context.members.table.set_state(subject, at(1), state);
        context.effects.stale.verdicts = false;
        let vote = vote_against(&context, 8);
        hear_votes(
            &mut failure,
            &mut context,
            author,
            &[vote],
            LogChange::Continued,
        );
        context.effects.stale.verdicts
    };
    assert!(!draws_verdicts(20, MemberState::Down));
    assert!(draws_verdicts(21, MemberState::Live));
}

#[test]
fn votes_against_this_node_are_returned() {
    let (mut failure, mut context) = machine(|_| {});
    context.learn(5);
    let votes = [OWN, id(5)].map(|subject| PublishedVote {
        subject,
        ..vote_against(&context, 5)
    });
    let against_own = hear_votes(&mut failure, &mut context, 7, &votes, LogChange::Continued);
    assert_eq!(against_own, votes[..1]);
}

#[test]
fn a_vote_that_arrives_late_counts_an_interval_later() {
    for (arrives, counts) in [(2_000, true), (2_001, false)] {
        let (mut failure, mut context) = machine(|_| {});
        context.learn(5);
        let vote = vote_against(&context, 5);
        context.env.now = at(arrives);
        hear_votes(&mut failure, &mut context, 7, &[vote], LogChange::Continued);
        assert_eq!(
            failure.count_votes(&context.env, &context.members, id(5)) == 1,
            counts
        );
        context.env.now = at(arrives + 1_000);
        assert_eq!(
            failure.count_votes(&context.env, &context.members, id(5)),
            1
        );
    }
}

#[test]
fn a_silent_neighbour_is_pinged_suspected_and_voted_against() {
    let (mut failure, mut context) = machine(|_| {});
    let neighbour = context.learn(7);
    failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
    failure.publish_votes(&context.env, &mut context.members, &mut context.effects);
    assert_eq!(published(&context), []);
    observe_until(&mut failure, &mut context, at(10_000));
    assert!(pinged(&mut context).len() > usize::try_from(MIN_PROBE_PINGS).unwrap());
    assert_matches!(events(&mut context)[..],
        [Event::MemberSuspected { id, votes: 0, .. }] if id == neighbour);
    assert!(context.effects.stale.own_votes && context.effects.stale.verdicts);
    failure.publish_votes(&context.env, &mut context.members, &mut context.effects);
    assert_eq!(published(&context), [neighbour]);
    failure.on_liveness(
        &context.env,
        &mut context.members,
        &mut context.effects,
        sender(7),
        Sign::ProofOfHearing,
    );
    failure.publish_votes(&context.env, &mut context.members, &mut context.effects);
    assert_eq!(published(&context), [], "the vote is withdrawn");
}

#[test]
fn in_a_pair_each_node_decides_alone() {
    let (mut failure, mut context) = machine(|_| {});
    let other = context.learn(7);
    failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
    observe_until(&mut failure, &mut context, at(10_000));
    events(&mut context);
    assert_eq!(
        failure.evaluate_verdicts(&context.env, &mut context.members, &mut context.effects),
        None
    );
    assert_eq!(context.members.table.state(other), Some(MemberState::Down));
    let [Event::MemberDown { votes, reason, .. }, Event::Isolated] = events(&mut context)[..]
    else {
        panic!("expected MemberDown and Isolated")
    };
    assert_eq!((votes, reason), (1, DownReason::Silence));

    context.env.now = at(11_000);
    failure.on_liveness(
        &context.env,
        &mut context.members,
        &mut context.effects,
        sender(7),
        Sign::ProofOfHearing,
    );
    failure.evaluate_verdicts(&context.env, &mut context.members, &mut context.effects);
    assert_eq!(context.members.table.state(other), Some(MemberState::Live));
    assert_eq!(events(&mut context), [Event::Rejoined]);
    assert_eq!(
        failure.ready_to_report(
            &context.env,
            &mut context.members,
            &context.clocks,
            &mut context.effects,
            None
        ),
        [other]
    );
    failure.report_up(
        &context.env,
        &mut context.members,
        &mut context.effects,
        other,
    );
    let [Event::MemberUp { cause, .. }] = events(&mut context)[..] else {
        panic!("the member is back")
    };
    assert_eq!(cause, UpCause::Recovered);
}

#[test]
fn verdict_evaluation_is_rate_limited() {
    let (mut failure, mut context) = machine(|_| {});
    assert_eq!(
        failure.evaluate_verdicts(&context.env, &mut context.members, &mut context.effects),
        None
    );
    let next = at(20);
    assert_eq!(
        failure.evaluate_verdicts(&context.env, &mut context.members, &mut context.effects),
        Some(next)
    );
    context.env.now = next;
    assert_eq!(
        failure.evaluate_verdicts(&context.env, &mut context.members, &mut context.effects),
        None
    );
}

#[test]
fn a_former_neighbour_gets_heartbeats_for_five_intervals() {
    let (mut failure, mut context) = machine(|config| config.neighbours = 2);
    let heartbeats = |failure: &mut Failure, context: &mut Context, millis| {
        context.env.now = at(millis);
        failure.on_heartbeat_due(&context.env, &context.members, &mut context.effects, None);
        let messages = context.effects.drain_messages();
        let to = messages.map(|message| match message {
            Outgoing::Heartbeat { to } => to.id(),
            other => panic!("{other:?}"),
        });
        to.collect::<Vec<_>>()
    };
    for number in [1, 2, 3] {
        context.learn(number);
    }
    failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
    assert_eq!(
        heartbeats(&mut failure, &mut context, 0),
        [1, 3].map(NodeId::from_u64)
    );
    context.learn(4);
    failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
    assert_eq!(
        heartbeats(&mut failure, &mut context, 4_999),
        [1, 4, 3].map(NodeId::from_u64)
    );
    assert_eq!(
        heartbeats(&mut failure, &mut context, 5_000),
        [1, 4].map(NodeId::from_u64)
    );
    assert_eq!(failure.beats(), 3);
}

#[test]
fn uncleared_suspicion_still_ends_with_an_event() {
    let cleared = |context: &mut Context| -> Vec<NodeId> {
        let emitted = events(context).into_iter();
        let cleared = emitted.filter_map(|event| match event {
            Event::SuspicionCleared { id, .. } => Some(id),
            _ => None,
        });
        cleared.collect()
    };
    let suspecting = || {
        let (mut failure, mut context) = machine(|config| config.neighbours = 2);
        for number in [1, 2] {
            context.learn(number);
        }
        failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
        while context.env.now < at(60_000) && failure.observations.iter().any(|o| !o.is_suspect()) {
            let next = context.env.now + Duration::from_millis(10);
            observe_until(&mut failure, &mut context, next);
        }
        let emitted = events(&mut context);
        assert_matches!(
            emitted[..],
            [Event::MemberSuspected { .. }, Event::MemberSuspected { .. }]
        );
        (failure, context)
    };
    let (mut failure, mut context) = suspecting();
    failure.on_pause(
        &context.env,
        &mut context.members,
        &mut context.effects,
        Duration::from_secs(10),
    );
    assert_eq!(cleared(&mut context), [], "a pause ends no suspicion");
    assert!(
        failure
            .observations
            .iter_mut()
            .all(|it| it.is_suspect() && it.end_suspicion())
    );
    let (mut failure, mut context) = suspecting();
    for number in 3..60 {
        context.learn(number);
    }
    failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
    let left = [id(1), id(2)].into_iter();
    let left: Vec<NodeId> = left
        .filter(|id| failure.observation(*id).is_none())
        .collect();
    assert!(!left.is_empty());
    assert_eq!(cleared(&mut context), left);
}

/// Members 2 and 3 take member 1 down. Returns their vote.
fn mark_down(failure: &mut Failure, context: &mut Context) -> PublishedVote {
    let vote = vote_against(context, 1);
    for voter in [2, 3] {
        hear_votes(failure, context, voter, &[vote], LogChange::Continued);
    }
    failure.evaluate_verdicts(&context.env, &mut context.members, &mut context.effects);
    vote
}

/// Once the voters have restarted, no other node would show a new member that this one is down.
#[test]
fn repeatedly_paused_node_still_votes_against_down_member() {
    let (mut failure, mut context) = machine(|_| {});
    for number in 1..=4 {
        context.learn(number);
    }
    failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
    mark_down(&mut failure, &mut context);
    assert_eq!(context.members.table.state(id(1)), Some(MemberState::Down));
    for _ in 0..10 {
        context.env.now = context.env.in_intervals(3);
        let gap = context.env.intervals(3);
        failure.on_pause(
            &context.env,
            &mut context.members,
            &mut context.effects,
            gap,
        );
        failure.on_observations_due(&context.env, &context.members, &mut context.effects);
    }
    let is_silent = |number| failure.observation(id(number)).unwrap().is_silent();
    assert_eq!([1, 2, 3, 4].map(is_silent), [true, false, false, false]);
}

#[test]
fn a_majority_of_votes_takes_a_member_down_and_a_restart_of_a_voter_does_not_bring_it_back() {
    let (mut failure, mut context) = machine(|_| {});
    for number in 1..=4 {
        context.learn(number);
    }
    let vote = mark_down(&mut failure, &mut context);
    let [Event::MemberDown { votes, reason, .. }] = events(&mut context)[..] else {
        panic!("one verdict")
    };
    assert_eq!((votes, reason), (2, DownReason::Votes));
    for (log_change, state) in [
        (LogChange::Replaced, MemberState::Down),
        (LogChange::Continued, MemberState::Live),
    ] {
        context.env.now = context.env.in_intervals(1);
        hear_votes(&mut failure, &mut context, 2, &[vote], LogChange::Continued);
        hear_votes(&mut failure, &mut context, 2, &[], log_change);
        failure.evaluate_verdicts(&context.env, &mut context.members, &mut context.effects);
        assert_eq!(context.members.table.state(id(1)), Some(state));
    }
}

#[test]
fn member_is_probed_when_half_its_observers_are_down() {
    let (mut failure, mut context) = machine(|_| ());
    for number in 100..140 {
        context.learn(number);
    }
    let votes = [116, 117, 118, 119].map(|dead| vote_against(&context, dead));
    for author in (112..116).chain(120..124) {
        hear_votes(
            &mut failure,
            &mut context,
            author,
            &votes,
            LogChange::Continued,
        );
    }
    context.env.now = context.env.in_intervals(5);
    failure.evaluate_verdicts(&context.env, &mut context.members, &mut context.effects);
    assert_eq!(context.members.table.down_len(), 4);
    failure.on_probe_due(&context.env, &context.members, &mut context.effects);
    assert_eq!(pinged(&mut context), [id(115), id(120)]);
}

/// Otherwise no member would appear to be a safer relay for the failure than the dead one.
#[test]
fn refuted_votes_of_a_down_member_do_not_exclude_their_subjects_as_relays() {
    let (mut failure, mut context) = machine(|_| ());
    let votes = [2, 3].map(|number| {
        context.learn(number);
        vote_against(&context, number)
    });
    hear_votes(&mut failure, &mut context, 9, &votes, LogChange::Continued);
    let refute =
        |log: &mut crate::model::member_log::log::Log| log.write(0, b"key", Some(b"value"));
    context.members.table.change_log(id(2), refute);
    let doubted = |context: &Context| {
        [2, 3].map(|number| {
            failure
                .votes
                .has_any_against(&context.members.table, id(number))
        })
    };
    assert_eq!(doubted(&context), [true, true], "its author is live");
    let now = context.env.now;
    context
        .members
        .table
        .set_state(id(9), now, MemberState::Down);
    assert_eq!(doubted(&context), [false, true]);
}
