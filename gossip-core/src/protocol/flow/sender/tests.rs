//! Retransmissions, probes and limits of one flow.

use alloc::vec::Vec;

use super::*;
use crate::protocol::testing::{at, context};
use crate::wire::datagram::tests::SENDER;

/// A flow with a window of 10, whose numbers wrap around after the second datagram.
fn flow(datagrams: u8) -> Flow {
    let to = (SENDER, Receiver::Member(SENDER.id));
    let congestion = Congestion::new(at(0), 10, Duration::from_secs(1));
    let mut flow = Flow::new(at(0), to, u32::MAX - 1, congestion);
    flow.delta = Some(FlowDelta {
        is_encoded: true,
        ..FlowDelta::new(at(0), 1)
    });
    (0..datagrams).for_each(|body| flow.push(payload(body)));
    flow
}

fn payload(body: u8) -> Payload {
    Payload {
        weight: 1,
        lane: Lane::Delta,
        body: Box::new([body]),
    }
}

/// The number and the content of each datagram that may be sent.
fn send(flow: &mut Flow, now: u64) -> Vec<(u32, u8)> {
    let next = || {
        let (head, payload) = flow
            .is_open(at(now))
            .then(|| flow.poll_send(at(now), Duration::ZERO))??;
        Some((head.number, payload.body[0]))
    };
    core::iter::from_fn(next).collect()
}

fn time_out(flow: &mut Flow, now: u64) {
    let mut context = context(|_| ());
    context.env.now = at(now);
    flow.on_timeout(&context.env);
}

fn ack(flow: &mut Flow, now: u64, number: u32, earlier: u64) {
    flow.on_ack(at(now), FlowAck { number, earlier }, Duration::ZERO);
}

#[test]
fn only_the_lost_datagram_is_retransmitted_and_under_a_new_number() {
    let flow = &mut flow(4);
    assert_eq!(send(flow, 0).len(), 4);
    ack(flow, 20, 1, 0b101);
    assert_eq!(send(flow, 20), [], "it may only be reordered");
    time_out(flow, 50);
    assert_eq!(send(flow, 50), [(2, 1)]);
    assert!(flow.is_busy(Lane::Delta));
    ack(flow, 60, 2, 0);
    assert!(flow.is_idle());
}

#[test]
fn a_probe_carries_new_data_if_there_is_any() {
    let flow = &mut flow(11);
    assert_eq!(send(flow, 0).len(), 10);
    time_out(flow, 99);
    assert_eq!(send(flow, 99), []);
    time_out(flow, 100);
    assert_eq!(send(flow, 100), [(8, 10)]);
    time_out(flow, 300);
    assert_eq!(send(flow, 300), [(9, 0)]);
}

#[test]
fn a_fast_flow_on_a_short_path_times_out_no_more_often_than_tcp() {
    for (burst, expected) in [(50, 4..=5), (2, 12..=50)] {
        let flow = &mut flow(0);
        (0..1000).for_each(|_| flow.push(payload(0)));
        let (mut allowance, mut timeouts) = (burst, 0);
        // Like an exhausted policer, the path delivers only what follows a pause.
        for now in 0..1000 {
            time_out(flow, now);
            if flow.probes > 0 {
                (allowance, timeouts) = (burst, timeouts + 1);
            }
            for (number, _) in send(flow, now).into_iter().take(allowance) {
                ack(flow, now + 1, number, 0);
                allowance -= 1;
            }
        }
        assert!(expected.contains(&timeouts), "{burst}: {timeouts}");
    }
}

#[test]
fn a_late_acknowledgement_counts_although_a_probe_has_repeated_its_datagram() {
    let flow = &mut flow(1);
    let first = send(flow, 0)[0].0;
    for now in (100..2000).step_by(100) {
        time_out(flow, now);
        send(flow, now);
    }
    ack(flow, 2000, first, 0);
    assert!(flow.is_idle());
    assert_eq!(flow.congestion.base_rtt(), Duration::from_secs(2));
}

#[test]
#[ignore = "long"]
fn a_gap_stops_new_datagrams_at_the_limit_of_the_receiver() {
    let flow = &mut flow(1);
    for _ in 0..2 * MAX_UNACKED_DATAGRAMS {
        flow.push(payload(1));
    }
    let mut delivered = 0;
    for now in (0..100_000).step_by(10) {
        time_out(flow, now);
        for (number, _) in send(flow, now).into_iter().filter(|(_, body)| *body == 1) {
            ack(flow, now + 5, number, 0);
            delivered += 1;
        }
    }
    assert_eq!(delivered, MAX_UNACKED_DATAGRAMS - 1);
}

#[test]
fn an_acknowledgement_of_numbers_that_were_never_sent_opens_no_window() {
    let flow = &mut flow(20);
    send(flow, 0);
    ack(flow, 10, 500, u64::MAX);
    assert_eq!(send(flow, 10), []);
}

#[test]
fn a_flow_ends_if_a_pause_has_kept_its_timer_from_running() {
    for is_paused in [false, true] {
        let flow = &mut flow(20);
        send(flow, 0);
        for now in (100..2000).step_by(100).filter(|_| !is_paused) {
            time_out(flow, now);
            send(flow, now);
        }
        let mut context = context(|_| ());
        context.env.now = at(2000);
        assert_eq!(flow.has_timed_out(&context.env, None), is_paused);
    }
}

#[test]
fn probes_add_few_copies_to_a_long_queue() {
    let flow = &mut flow(3);
    let first = send(flow, 0)[0].0;
    let mut copies = 0;
    for now in (100..3000).step_by(100) {
        time_out(flow, now);
        copies += send(flow, now).len();
    }
    assert_eq!(copies, 4, "before the first RTT sample");
    ack(flow, 3000, first, 0);
    for now in (3000..5000).step_by(100) {
        flow.on_dropped(at(now));
        copies += send(flow, now).len();
    }
    assert_eq!(copies, 5, "after the peer has dropped them for a check");
}

#[test]
fn a_request_for_a_check_repeats_the_chunk_that_completes_the_delta() {
    let flow = &mut flow(5);
    send(flow, 0);
    flow.on_dropped(at(20));
    assert_eq!(send(flow, 20), [(3, 4)]);
}

/// A flow with an RTT of 10 ms, whose second acknowledgement has waited in a queue for 4 s.
fn queued_flow() -> Flow {
    let mut flow = flow(6);
    let sent = send(&mut flow, 0);
    ack(&mut flow, 10, sent[0].0, 0);
    ack(&mut flow, 4000, sent[1].0, 0);
    flow
}

#[test]
fn a_queue_that_has_drained_does_not_delay_loss_detection() {
    let flow = &mut queued_flow();
    flow.push(payload(6));
    let (number, _) = send(flow, 4000)[0];
    ack(flow, 4010, 0, 0);
    ack(flow, 6000, number, 0);
    assert_eq!(flow.lost, 3);
}

#[test]
fn the_probe_timeout_doubles_and_waits_for_the_loss_timer() {
    let flow = &mut flow(3);
    send(flow, 0);
    ack(flow, 100, u32::MAX, 0);
    assert!(flow.loss_at.is_some() && flow.probe_at().is_none());
    let sends = |now: &u64| {
        time_out(flow, *now);
        !send(flow, *now).is_empty()
    };
    // The first is the retransmission.
    let times: Vec<_> = (100..5000).filter(sends).collect();
    assert_eq!(times, [250, 500, 1000, 2000, 4000]);
}

#[test]
fn persistent_congestion_depends_on_the_duration_of_the_losses() {
    for (probed_at, is_persistent) in [([400, 1000], false), ([900, 1500], true)] {
        let flow = &mut flow(5);
        let mut number = send(flow, 0)[0].0;
        ack(flow, 100, number, 0);
        for now in probed_at {
            time_out(flow, now);
            number = send(flow, now)[0].0;
        }
        ack(flow, probed_at[1] + 100, number, 0);
        assert_eq!(flow.window(at(2000)) == 2, is_persistent);
    }
}
