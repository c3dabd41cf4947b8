//! Retransmissions, probes and limits of one flow.

use alloc::vec::Vec;

use super::*;
use crate::protocol::testing::{at, context};
use crate::wire::datagram::tests::SENDER;

/// A flow with a window of 10, whose numbers wrap around after the second datagram.
fn flow(datagrams: u8) -> Flow {
    let to = (SENDER, Receiver::Member(SENDER.id));
    let mut flow = Flow::new(at(0), to, u32::MAX - 1, 10);
    flow.stream = Some(Stream {
        is_encoded: true,
        ..Stream::new(1)
    });
    (0..datagrams).for_each(|body| flow.push(payload(body)));
    flow
}

fn payload(body: u8) -> Payload {
    Payload {
        lane: Lane::Delta,
        body: Box::new([body]),
        after: Cursor::default(),
    }
}

/// The number and the content of each datagram that may be sent.
fn send(flow: &mut Flow, now: u64) -> Vec<(u32, u8)> {
    let next = || {
        let (head, body) = flow.is_open(at(now)).then(|| flow.poll_send(at(now)))??;
        Some((head.number, body[0]))
    };
    core::iter::from_fn(next).collect()
}

fn time_out(flow: &mut Flow, now: u64) {
    let mut context = context(|_| ());
    context.env.now = at(now);
    flow.on_timeout(&context.env);
}

fn ack(flow: &mut Flow, now: u64, number: u32, earlier: u64) {
    flow.on_ack(at(now), FlowAck { number, earlier });
}

#[test]
fn only_the_lost_datagram_is_retransmitted_and_under_a_new_number() {
    let flow = &mut flow(4);
    assert_eq!(send(flow, 0).len(), 4);
    ack(flow, 20, 1, 0b101);
    assert_eq!(send(flow, 20), [], "it may only be reordered");
    time_out(flow, 40);
    assert_eq!(send(flow, 40), [(2, 1)]);
    assert!(flow.is_busy(Lane::Delta));
    ack(flow, 60, 2, 0);
    assert!(flow.is_idle());
}

#[test]
fn a_chunk_counts_as_delivered_only_without_a_gap_and_until_its_delta_ends() {
    let cursors = [1, 2, 3].map(|position| Cursor {
        position,
        ..Cursor::default()
    });
    let flow = &mut flow(0);
    for after in cursors {
        flow.push(Payload {
            after,
            ..payload(0)
        });
    }
    send(flow, 0);
    ack(flow, 20, 0, 0b10);
    assert_eq!(
        cursors.map(|it| flow.has_delivered(it)),
        [true, false, false]
    );
    flow.stop_stream();
    assert!(!flow.has_delivered(cursors[0]));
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
fn a_flow_on_a_short_path_times_out_no_more_often_than_tcp() {
    let flow = &mut flow(200);
    let (first, _) = send(flow, 0)[0];
    ack(flow, 1, first, 0);
    let mut probed = Vec::new();
    // Like an exhausted policer, the path delivers only what follows a pause.
    for now in 1..1000 {
        time_out(flow, now);
        let (is_probe, sent) = (flow.probes > 0, send(flow, now));
        if is_probe {
            probed.push(now);
            ack(flow, now + 1, sent[0].0, 0);
        }
    }
    assert_eq!(probed, [4, 204, 404, 604, 804]);
    assert!(flow.window(at(1000)) <= 5, "the losses reduce the window");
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
        assert_eq!(flow.has_timed_out(&context.env), is_paused);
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
fn a_delta_has_not_had_time_to_arrive_while_it_waits_in_a_queue() {
    let flow = &mut queued_flow();
    flow.push(payload(6));
    assert_eq!(send(flow, 4000).len(), 1);
    assert!(!flow.has_sent_stream(at(5000)));
    assert!(flow.has_sent_stream(at(8000)));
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
fn an_outage_limits_slow_start_only_if_the_flow_has_met_congestion() {
    for was_congested in [false, true] {
        let flow = &mut flow(200);
        let (first, _) = send(flow, 0)[0];
        ack(flow, 20, first, 0);
        if was_congested {
            flow.congestion.cubic.on_lost(at(20), at(0));
        }
        let (mut acks, mut max_window) = (VecDeque::new(), 0);
        for now in 20..2000 {
            time_out(flow, now);
            let delivered = send(flow, now).into_iter().filter(|_| now > 1000);
            acks.extend(delivered.map(|(number, _)| (now + 20, number)));
            while acks.front().is_some_and(|(due, _)| *due <= now) {
                ack(flow, now, acks.pop_front().unwrap().1, 0);
            }
            max_window = max_window.max(flow.window(at(now)));
        }
        assert_eq!(max_window < 40, was_congested, "{max_window}");
    }
}
