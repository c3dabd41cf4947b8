//! Delivery of broadcasts at a node whose clock is wrong.

use super::*;
use crate::model::member_log::broadcast;
use crate::model::member_log::broadcast::Body;

/// The log of a member that has sent `count` broadcasts.
fn log_with(count: u64) -> Log {
    let generation = generation_after(0);
    let body = Body {
        incarnation_start: generation,
        until: WALL.as_millis() + 60_000,
        name: "topic",
        payload: b"payload",
    };
    let mut log = Log::new(generation);
    log.write(0, ADDRESS, Some(&encode_address(address(7))));
    for number in 1..=count {
        log.write(0, &broadcast::key(number), Some(&body.encode()));
    }
    log
}

fn deliveries(node: &mut Node) -> usize {
    let is_broadcast = |event: &Event| matches!(event, Event::Broadcast { .. });
    events(node).into_iter().filter(is_broadcast).count()
}

/// A node that has skipped a broadcast because its clock is an hour ahead.
fn node_that_has_skipped_one() -> Node {
    let ahead = UnixTime::from_millis(WALL.as_millis() + 3_600_000);
    let identity = Identity::new("a", address(1)).unwrap();
    let mut node = Node::new(config(|_| ()), identity, [1; 32], at(0), ahead).unwrap();
    let log = log_with(1);
    push(
        &mut node,
        at(1),
        delta(7, log.generation(), log.after(0).rest()),
    );
    assert_eq!(deliveries(&mut node), 0);
    node
}

#[test]
fn live_writers_broadcast_is_delivered_despite_clock_skew() {
    let mut node = node_that_has_skipped_one();
    let log = log_with(2);
    let mut update = delta(7, log.generation(), log.after(0).rest());
    (update.upto, update.frontier) = (3, 3);
    push(&mut node, at(2), update);
    assert_eq!(deliveries(&mut node), 1);
}

#[test]
fn a_broadcast_skipped_by_a_clock_that_is_ahead_is_delivered_after_the_correction() {
    let mut node = node_that_has_skipped_one();
    let correction = Command::SetWallClock { wall: WALL };
    node.handle_command(at(2), correction).unwrap();
    for second in 1..5 {
        node.handle_timeout(at(second * 1000));
    }
    assert_eq!(deliveries(&mut node), 1);
}
