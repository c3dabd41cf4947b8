//! The view of another datacenter from a node that cannot probe it.

use core::ops::Range;

use super::*;
use crate::model::member_log::attribute::{BRIDGE, DATACENTER, Declared};
use crate::protocol::testing::log_of;

const LOCAL_BRIDGE: u16 = 1;
const REMOTE_BRIDGE: u16 = 10;
const REMOTE: Range<u16> = 10..18;

fn behind_a_bridge() -> (Failure, Context) {
    let (failure, mut context) = machine(|config| config.neighbours = 2);
    for number in REMOTE.chain([LOCAL_BRIDGE]) {
        context.learn(number);
        let mut log = log_of(generation(), number, Declared::Up);
        if REMOTE.contains(&number) {
            log.write(0, DATACENTER, Some(b"remote"));
        }
        if [LOCAL_BRIDGE, REMOTE_BRIDGE].contains(&number) {
            log.write(0, BRIDGE, Some(b""));
        }
        (context.members.table).apply(id(number), at(0), &log.delta_after(0));
    }
    assert!(!context.members.table.reaches(OWN, id(REMOTE_BRIDGE)));
    (failure, context)
}

/// Runs rounds, and returns the members that are down after them.
fn down_after(failure: &mut Failure, context: &mut Context, rounds: u32) -> Vec<NodeId> {
    for _ in 0..rounds {
        context.env.now = context.env.in_intervals(1);
        failure.sweep(&context.env, &context.members, &mut context.effects);
        failure.evaluate_verdicts(&context.env, &mut context.members, &mut context.effects);
    }
    context.members.table.down().collect()
}

/// When a partition heals, a round can fall between the members' recovery and the last withdrawal.
#[test]
fn the_last_withdrawal_ends_the_inferred_silence_of_a_whole_datacenter() {
    let (failure, context) = &mut behind_a_bridge();
    let vote = vote_against(context, REMOTE_BRIDGE);
    hear_votes(
        failure,
        context,
        LOCAL_BRIDGE,
        &[vote],
        LogChange::Continued,
    );
    failure.sweep(&context.env, &context.members, &mut context.effects);
    assert_eq!(failure.probing.probes.silent().count(), REMOTE.len());
    hear_votes(failure, context, LOCAL_BRIDGE, &[], LogChange::Continued);
    assert_eq!(down_after(failure, context, 2), []);
}

#[test]
fn a_remote_member_recovers_once_its_observers_have_had_time_to_vote() {
    let (failure, context) = &mut behind_a_bridge();
    let (unvoted, voted) = (id(12), id(16));
    let vote = vote_against(context, 16);
    hear_votes(failure, context, 15, &[vote], LogChange::Continued);
    for member in [unvoted, voted] {
        (context.members.table).set_state(member, at(0), MemberState::Down);
    }
    assert_eq!(
        down_after(failure, context, FIRST_VOTE_INTERVALS),
        [unvoted, voted]
    );
    assert_eq!(down_after(failure, context, 1), [voted]);
    assert_eq!(down_after(failure, context, 100), [voted]);
}

#[test]
fn a_datacenter_recovers_if_a_restarted_bridge_does_not_vote_again() {
    let (failure, context) = &mut behind_a_bridge();
    let vote = vote_against(context, REMOTE_BRIDGE);
    hear_votes(
        failure,
        context,
        LOCAL_BRIDGE,
        &[vote],
        LogChange::Continued,
    );
    assert_eq!(down_after(failure, context, 100).len(), REMOTE.len());
    hear_votes(failure, context, LOCAL_BRIDGE, &[], LogChange::Replaced);
    let down = down_after(failure, context, FIRST_VOTE_INTERVALS - 1);
    assert_eq!(down.len(), REMOTE.len());
    assert_eq!(down_after(failure, context, 2), []);
}

#[test]
fn a_former_bridge_stops_observing_live_remote_members() {
    let (failure, context) = &mut behind_a_bridge();
    fall_silent(failure, context, [20]);
    let mut log = log_of(generation(), 20, Declared::Up);
    log.write(0, DATACENTER, Some(b"remote"));
    (context.members.table).apply(id(20), at(0), &log.delta_after(0));
    failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
    assert!(!failure.observes_silence(id(20)));
}
