//! Which sources a node uses, and how long it waits for them.

use core::assert_matches;

use super::*;
use crate::protocol::shared_map::transfer::fetch::Delivery;

#[test]
fn a_chunk_that_answers_a_syn_is_no_rtt_sample_for_an_old_request() {
    let (mut a, mut b) = pair(|_| ());
    (0..20).for_each(|n| a.put(&format!("k{n}"), &"v".repeat(100)));
    b.receive_summary(&a, ModeTag::PushPull);
    assert!(!b.messages().is_empty(), "the request that is lost");
    b.wait(5 * INTERVAL_MS);
    b.maintain(None);
    a.receive_summary(&b, ModeTag::PushPull);
    for (_, body) in a.datagrams() {
        b.take(a.peer(), &body);
    }
    assert!(b.map.receiving.is_busy());
    assert_eq!(b.map.receiving.timeout(Duration::ZERO), Duration::ZERO);
}

#[test]
fn a_delta_is_kept_while_rare_chunks_arrive_behind_a_gap() {
    let (mut a, mut b) = pair(|_| ());
    for body in &begin_delta(&mut a, &mut b)[1..] {
        let (Side { context, map }, from) = (&mut b, (a.peer(), Delivery::Flow));
        let items = Datagram::decode(body).unwrap().items;
        map.on_chunk(
            &context.env,
            &context.members,
            &mut context.effects,
            from,
            items,
        );
        for _ in 0..7 {
            b.wait(INTERVAL_MS);
            b.map.receiving.on_heard(a.peer().origin);
            b.maintain(Some(1));
        }
    }
    assert_eq!(b.map.receiving.progress().count(), 1);
}

#[test]
fn a_request_for_more_of_a_delta_ends_with_that_delta() {
    let (mut a, mut b) = pair(|_| ());
    (0..20).for_each(|n| a.put(&format!("k{n}"), &"v".repeat(100)));
    for is_dropped in [true, false] {
        a.receive_summary(&b, ModeTag::Pull);
        for (_, body) in a.datagrams() {
            b.take(a.peer(), &body);
        }
        assert!(b.map.receiving.is_busy());
        let sources = &mut b.map.receiving.sources;
        sources.yield_to_local(&b.context.env, usize::MAX, |_| is_dropped);
        assert_eq!(b.datagrams().len(), usize::from(!is_dropped));
    }
}

#[test]
fn a_flow_that_continues_a_dropped_delta_is_cancelled_unless_requested_again() {
    let (mut a, mut b) = pair(|_| ());
    (0..20).for_each(|n| a.put(&format!("k{n}"), &"v".repeat(100)));
    a.receive_summary(&b, ModeTag::Pull);
    let (_, first) = a.datagrams().remove(0);
    b.take(a.peer(), &first);
    a.take(b.peer(), &b.datagrams()[0].1);
    let (_, second) = a.datagrams().remove(0);
    (b.map.receiving.sources).yield_to_local(&b.context.env, usize::MAX, |_| true);
    let from = (a.peer(), Delivery::Flow);
    let take_from_flow = |b: &mut Side, body: &[u8]| {
        let Side { context, map } = b;
        let items = Datagram::decode(body).unwrap().items;
        let (env, members, effects) = (&context.env, &context.members, &mut context.effects);
        map.on_chunk(env, members, effects, from, items);
        b.messages()
    };
    let response = take_from_flow(&mut b, &second);
    assert_matches!(response[..], [MapOutgoing::Cancel { .. }]);

    // The digest no longer lists the log, so the request is a version vector.
    (0..5).for_each(|_| a.maintain(None));
    b.receive_summary(&a, ModeTag::Push);
    let request = b.messages();
    assert_matches!(request[..], [MapOutgoing::Vector { ask: true, .. }]);
    assert!(take_from_flow(&mut b, &second).is_empty(), "it is early");
    take_from_flow(&mut b, &first);
    assert!(b.map.receiving.is_busy());
}
