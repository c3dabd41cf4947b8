//! Direct messages and capabilities. Every simulated world also checks that each message is
//! delivered at most once, has one outcome, and is confirmed only after its delivery.

use core::time::Duration;
use std::assert_matches;

use conformance::sim::network::{Delay, Effect, Nat, Scope, Shape};
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND, key, value};
use gossip_core::{Capability, Command, CommandError, Event, MessageId, SendFailure};

fn send(cluster: &mut Cluster, from: usize, to: usize, number: u64, timeout: Duration) {
    let (to, payload) = (cluster.id(to), value(format!("{number:0100}")));
    let command = Command::send_acked(MessageId(number), to, key("job"), payload, timeout);
    cluster.command(from, command);
}

fn received(cluster: &Cluster) -> usize {
    cluster.count_events(|event| matches!(event, Event::Message { .. }))
}

fn confirmed(cluster: &Cluster) -> usize {
    cluster.count_events(|event| matches!(event, Event::MessageDelivered { .. }))
}

fn failures(cluster: &Cluster) -> Vec<SendFailure> {
    let reasons = cluster
        .events()
        .iter()
        .filter_map(|emitted| match emitted.event {
            Event::MessageFailed { reason, .. } => Some(reason),
            _ => None,
        });
    reasons.collect()
}

#[test]
#[ignore = "long"]
fn ten_thousand_messages_are_each_delivered_once_despite_loss_duplication_and_reordering() {
    let mut cluster = Cluster::of(3).form();
    let by = Delay::uniform(MILLI, 80 * MILLI);
    for effect in [
        Effect::Loss(0.1),
        Effect::Duplicate(0.1),
        Effect::Reorder { share: 0.1, by },
    ] {
        cluster.disturb(Scope::Everywhere, effect);
    }
    let start = cluster.world.now();
    for number in 0..10_000 {
        send(&mut cluster, 0, 1, number, MINUTE);
    }
    cluster.pass(MINUTE + SECOND);
    let mut receipts = cluster.events().iter();
    let last = receipts.rfind(|emitted| matches!(emitted.event, Event::MessageDelivered { .. }));
    let took = last.unwrap().at.since(start);
    let retransmitted = cluster.node(0).metrics().messages_retransmitted;
    let figures = (
        received(&cluster),
        confirmed(&cluster),
        failures(&cluster).len(),
    );
    println!(
        "delivered, confirmed, failed: {figures:?} in {took:?}; {retransmitted} retransmissions"
    );
    assert_eq!(figures, (10_000, 10_000, 0));
    assert!(took < 10 * SECOND && retransmitted < 5000);
    cluster.assert_converged();
}

#[test]
fn best_effort_messages_are_not_duplicated() {
    let mut cluster = Cluster::of(2).form();
    cluster.disturb(Scope::Everywhere, Effect::Duplicate(1.0));
    for number in 0..300 {
        let send = Command::send(cluster.id(1), key("job"), value(number.to_string()));
        cluster.command(0, send);
    }
    cluster.pass(SECOND);
    assert_eq!((received(&cluster), confirmed(&cluster)), (300, 0));
}

#[test]
#[ignore = "long"]
fn a_message_fails_with_the_reason_why_it_cannot_be_confirmed() {
    let cases: [(fn(&mut Cluster), _, _); 4] = [
        (|_| (), SECOND, SendFailure::TimedOut),
        (|it| it.crash(1), MINUTE, SendFailure::MemberDown),
        (|it| it.leave(1), MINUTE, SendFailure::MemberLeft),
        (|it| it.restart(1), MINUTE, SendFailure::MemberRestarted),
    ];
    for (fault, timeout, reason) in cases {
        let mut cluster = Cluster::of(4).form();
        send(&mut cluster, 0, 1, 1, SECOND);
        cluster.pass(SECOND);
        cluster.break_link(0, 1);
        send(&mut cluster, 0, 1, 2, timeout);
        fault(&mut cluster);
        cluster.pass(20 * SECOND);
        assert_eq!((confirmed(&cluster), failures(&cluster)), (1, vec![reason]));
    }
}

#[test]
fn messages_flow_again_after_either_side_restarts() {
    let mut cluster = Cluster::of(3).form();
    for (number, restarted) in (0..).zip([0, 1, 0, 1]) {
        send(&mut cluster, 0, 1, number, SECOND);
        cluster.pass(SECOND);
        cluster.restart(restarted);
        cluster.pass(5 * SECOND);
    }
    assert_eq!((received(&cluster), confirmed(&cluster)), (4, 4));
}

#[test]
fn messages_cross_a_symmetric_nat_that_rebinds() {
    let nat = Shape::nat(Nat::SYMMETRIC.rebinding(700 * MILLI));
    let mut cluster = Cluster::of(3).shape(1, nat).shape(2, nat).form();
    for number in 0..60 {
        let (from, to) = [(0, 1), (1, 0), (1, 2)][usize::try_from(number % 3).unwrap()];
        send(&mut cluster, from, to, number, 2 * SECOND);
        cluster.pass(90 * MILLI);
    }
    cluster.pass(2 * SECOND);
    assert_eq!((received(&cluster), confirmed(&cluster)), (60, 60));
}

#[test]
fn a_send_names_a_member_without_the_capability_until_it_is_rebuilt() {
    let mut cluster = Cluster::of(3).form();
    cluster.restart_without(1, &[Capability::Messages]);
    cluster.pass(SECOND);
    let old = cluster.node(0).member(cluster.id(1)).unwrap().name();
    let lacking = cluster.node(0).members_without(Capability::Messages);
    assert!(lacking.map(|member| member.name()).eq([old.clone()]));
    let command = Command::send(cluster.id(1), key("job"), value(""));
    let error = cluster.ask(0, command.clone()).unwrap_err();
    assert_matches!(error, CommandError::MissingCapability { .. });
    let expected = format!(
        "member {old} does not support direct messages: build it with the `messages` feature"
    );
    assert_eq!(error.to_string(), expected);
    cluster.restart_without(1, &[]);
    cluster.pass(5 * SECOND);
    cluster.command(0, command);
    cluster.pass(SECOND);
    assert_eq!(received(&cluster), 1);
}

#[test]
fn outcomes_are_not_limited_by_the_event_queue() {
    let mut cluster = Cluster::of(2)
        .config(|config| config.event_queue = 16)
        .form();
    cluster.crash(1);
    (0..40).for_each(|number| send(&mut cluster, 0, 1, number, MINUTE));
    cluster.pass(20 * SECOND);
    assert_eq!(failures(&cluster), [SendFailure::MemberDown; 40]);
}
