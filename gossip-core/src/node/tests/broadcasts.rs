//! Delivery of broadcasts at a node whose clock is wrong.

use super::*;
use crate::state::broadcast::{self, Body};

#[test]
fn a_broadcast_skipped_by_a_clock_that_is_ahead_is_delivered_after_the_correction() {
    let generation = generation_after(0);
    let body = Body {
        incarnation_start: generation,
        until: WALL.as_millis() + 60_000,
        name: "topic",
        payload: b"payload",
    };
    let mut log = Log::new(generation);
    log.write(0, ADDRESS, Some(&encode_address(address(7))));
    log.write(0, &broadcast::key(1), Some(&body.encode()));
    let deliveries = |node: &mut Node| {
        let is_broadcast = |event: &Event| matches!(event, Event::Broadcast { .. });
        events(node).into_iter().filter(is_broadcast).count()
    };

    let ahead = UnixTime::from_millis(WALL.as_millis() + 3_600_000);
    let identity = Identity::new("a", address(1)).unwrap();
    let mut node = Node::new(config(|_| ()), identity, [1; 32], at(0), ahead).unwrap();
    push(&mut node, at(1), delta(7, generation, log.after(0).rest()));
    assert_eq!(deliveries(&mut node), 0);

    let correction = Command::SetWallClock { wall: WALL };
    node.handle_command(at(2), correction).unwrap();
    for second in 1..5 {
        node.handle_timeout(at(second * 1000));
    }
    assert_eq!(deliveries(&mut node), 1);
}
