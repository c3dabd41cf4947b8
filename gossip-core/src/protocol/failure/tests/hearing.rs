//! Only proof that a silent member hears this node ends its silence (rule F4a).

use core::assert_matches;

use super::*;

/// A rise of the loss estimate resumes the probe, which is no sign of life (rule F32).
#[test]
fn a_write_during_a_resumed_probe_revives_a_member_only_after_that_probe() {
    let (mut failure, mut context) = machine(|_| {});
    let member = context.learn(7);
    let Context {
        env,
        members,
        effects,
        ..
    } = &mut context;
    failure.probing.probes.infer_silence(member, env.now);
    failure.evaluate_verdicts(env, members, effects);
    assert!(members.table.is_down(member));
    env.now = env.in_intervals(1);
    failure.probing.probes.reopen_doubtful(None);
    failure.on_progress(members, effects, member);
    failure.evaluate_verdicts(env, members, effects);
    assert!(members.table.is_down(member));
    // The write still counts when the probe has ended.
    env.now = env.in_intervals(1);
    failure.probing.probes.discard(member);
    failure.evaluate_verdicts(env, members, effects);
    assert!(members.table.is_live(member));
}

/// Otherwise a node that can send but not receive would flap indefinitely.
#[test]
fn one_way_traffic_does_not_end_a_silence() {
    let (mut failure, mut context) = machine(|_| {});
    let neighbour = context.learn(7);
    failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
    observe_until(&mut failure, &mut context, at(10_000));
    failure.evaluate_verdicts(&context.env, &mut context.members, &mut context.effects);
    assert_eq!(
        context.members.table.state(neighbour),
        Some(MemberState::Down)
    );
    pinged(&mut context);
    context.env.now = at(11_000);
    failure.on_liveness(
        &context.env,
        &mut context.members,
        &mut context.effects,
        sender(7),
        Sign::Unsolicited,
    );
    assert_eq!(pinged(&mut context), [neighbour]);
    failure.on_liveness(
        &context.env,
        &mut context.members,
        &mut context.effects,
        sender(7),
        Sign::ReciprocalPing,
    );
    assert_eq!(
        pinged(&mut context),
        [],
        "the nodes would ping each other forever"
    );
    assert!(failure.observes_silence(neighbour) && failure.revivable.is_empty());
    failure.on_liveness(
        &context.env,
        &mut context.members,
        &mut context.effects,
        sender(7),
        Sign::ProofOfHearing,
    );
    assert!(!failure.observes_silence(neighbour));
    assert!(failure.revivable.contains(&neighbour));
}

/// Otherwise the pinging node would stay down for the responder, or a forged ping would get two
/// responses.
#[test]
fn pong_from_silent_member_is_confirmed() {
    let (mut failure, mut context) = machine(|_| {});
    let member = context.learn(7);
    let now = context.env.now;
    context
        .members
        .table
        .set_state(member, now, MemberState::Down);
    failure.on_liveness(
        &context.env,
        &mut context.members,
        &mut context.effects,
        sender(7),
        Sign::Ping,
    );
    assert_eq!(
        context.effects.drain_messages().count(),
        0,
        "a pong will go there"
    );
    failure.on_liveness(
        &context.env,
        &mut context.members,
        &mut context.effects,
        sender(7),
        Sign::Pong,
    );
    let sent: Vec<Outgoing> = context.effects.drain_messages().collect();
    assert_matches!(sent[..], [Outgoing::Pong { token: 0, .. }]);
    failure.on_liveness(
        &context.env,
        &mut context.members,
        &mut context.effects,
        sender(7),
        Sign::ProofOfHearing,
    );
    assert_eq!(
        context.effects.drain_messages().count(),
        0,
        "the nodes would answer each other forever"
    );
}

/// Otherwise a single broken link would cause an endless cycle of votes and refutations.
#[test]
fn indirect_updates_keep_silence_and_vote() {
    let (mut failure, mut context) = machine(|_| {});
    let neighbour = context.learn(7);
    failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
    observe_until(&mut failure, &mut context, at(10_000));
    failure.publish_votes(&context.env, &mut context.members, &mut context.effects);
    let vote = failure.votes.own.clone();
    pinged(&mut context);
    failure.on_progress(&context.members, &mut context.effects, neighbour);
    assert_eq!(pinged(&mut context), [neighbour]);
    assert!(failure.observes_silence(neighbour));
    failure.publish_votes(&context.env, &mut context.members, &mut context.effects);
    assert_eq!(failure.votes.own, vote);
}

/// Otherwise the time to find a member silent that can send but not receive would be random.
#[test]
fn one_way_traffic_neither_delays_nor_ends_a_probe() {
    let (mut failure, mut context) = machine(|_| {});
    let member = context.learn(7);
    context.env.now = at(1000);
    failure.on_liveness(
        &context.env,
        &mut context.members,
        &mut context.effects,
        sender(7),
        Sign::Unsolicited,
    );
    failure.probe_in_doubt(&context.env, &context.members, &mut context.effects, member);
    assert!(failure.probing.probes.is_probing());
    failure.on_liveness(
        &context.env,
        &mut context.members,
        &mut context.effects,
        sender(7),
        Sign::Unsolicited,
    );
    assert!(failure.probing.probes.is_probing());
    assert_eq!(pinged(&mut context), [member]);
    failure.on_liveness(
        &context.env,
        &mut context.members,
        &mut context.effects,
        sender(7),
        Sign::ProofOfHearing,
    );
    assert!(!failure.probing.probes.is_probing());
    failure.on_liveness(
        &context.env,
        &mut context.members,
        &mut context.effects,
        sender(7),
        Sign::Unsolicited,
    );
    failure.probe_in_doubt(&context.env, &context.members, &mut context.effects, member);
    assert!(!failure.probing.probes.is_probing(), "it has just answered");
}

/// Otherwise a member whose link to this node is broken would infer from the heartbeats that it is
/// heard.
#[test]
fn a_live_member_that_is_found_silent_gets_pings_and_no_heartbeats() {
    let (mut failure, mut context) = machine(|_| {});
    let others: Vec<NodeId> = (6..10).map(|n| context.learn(n)).collect();
    let neighbour = others[0];
    failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
    for second in 1..=10 {
        observe_until(&mut failure, &mut context, at(second * 1000));
        for n in 7..10 {
            failure.on_liveness(
                &context.env,
                &mut context.members,
                &mut context.effects,
                sender(n),
                Sign::ProofOfHearing,
            );
        }
    }
    assert!(failure.observes_silence(neighbour));
    assert_eq!(
        context.members.table.state(neighbour),
        Some(MemberState::Live),
        "one vote of four is no majority"
    );
    context.effects.drain_messages().for_each(drop);
    failure.on_heartbeat_due(&context.env, &context.members, &mut context.effects, None);
    let sent: Vec<Outgoing> = context.effects.drain_messages().collect();
    let heartbeats = sent.iter().filter_map(|message| match message {
        Outgoing::Heartbeat { to } => Some(to.id()),
        _ => None,
    });
    assert!(heartbeats.eq(others[1..].iter().copied()));
    let pings = sent.iter().filter_map(|message| match message {
        Outgoing::Ping { to, token } => Some((*to, token & 1)),
        _ => None,
    });
    assert!(pings.eq([(neighbour, 1)]), "a reciprocal ping");
}

/// Otherwise a node that a neighbour does not hear would count the withheld heartbeats as lost.
#[test]
fn withheld_heartbeats_do_not_count_as_loss() {
    let (mut failure, mut context) = machine(|_| {});
    context.learn(7);
    failure.refresh_neighbours(&context.env, &context.members, &mut context.effects);
    context.env.now = at(1000);
    failure.on_liveness(
        &context.env,
        &mut context.members,
        &mut context.effects,
        sender(7),
        Sign::ProofOfHearing,
    );
    failure.on_heartbeat(&context.env, &mut context.effects, sender(7), 1);
    for second in 2..20 {
        context.env.now = at(second * 1000);
        failure.on_liveness(
            &context.env,
            &mut context.members,
            &mut context.effects,
            sender(7),
            Sign::ReciprocalPing,
        );
    }
    assert!(failure.loss_now(&context.env).pings().is_some());
    failure.on_liveness(
        &context.env,
        &mut context.members,
        &mut context.effects,
        sender(7),
        Sign::ProofOfHearing,
    );
    failure.on_heartbeat(&context.env, &mut context.effects, sender(7), 20);
    assert!(failure.measured_loss_share() < 0.1);
}

#[cfg(feature = "encryption")]
#[test]
fn a_probe_whose_pongs_were_all_overtaken_sends_one_more_ping() {
    let (mut failure, mut context) = machine(|_| {});
    let member = context.learn(7);
    failure.probe_in_doubt(&context.env, &context.members, &mut context.effects, member);
    for now in (0..).step_by(80) {
        context.env.now = at(now);
        failure.on_probe_due(&context.env, &context.members, &mut context.effects);
        if pinged(&mut context).is_empty() {
            break;
        }
    }
    for expected in [&[member][..], &[]] {
        failure.on_unproven_pong(&context.env, &mut context.effects, member);
        assert_eq!(pinged(&mut context), expected);
    }
}
