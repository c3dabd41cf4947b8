//! Long operations that other input interrupts.

use super::*;

const FILL_KEYS: usize = 400;

/// A side that holds many keys, has collected a tombstone, and works in small steps.
fn fill(side: &mut Side) {
    (0..FILL_KEYS).for_each(|n| side.put(&format!("key/{n}"), "v"));
    side.map
        .delete(
            &side.context.env,
            &side.context.members,
            &side.context.clocks,
            &mut side.context.effects,
            &key("key/0"),
        )
        .unwrap();
    side.map.map.relieve(0, 0);
    side.map.map.drop_unpushed();
    side.map.map.limit_steps(256);
}

pub(super) fn work(side: &mut Side, steps: usize) {
    for _ in 0..2 * steps {
        side.wait(1);
        side.map.work(&side.context.env, &mut side.context.effects);
    }
}

#[test]
fn a_sender_that_keeps_merging_deltas_still_finishes_a_live_set() {
    let (mut a, mut b) = pair(|_| ());
    fill(&mut a);
    for round in 0..200 {
        b.put("from b", &round.to_string());
        a.wait(INTERVAL_MS);
        b.wait(INTERVAL_MS);
        b.receive_summary(&a, ModeTag::PushPull);
        a.receive_summary(&b, ModeTag::PushPull);
        deliver(&mut a, &mut b);
        work(&mut a, 1);
        deliver(&mut a, &mut b);
    }
    assert_eq!(b.map.map().prefix(b"key/").count(), FILL_KEYS - 1);
    assert!(a.get("from b").is_some());
}

#[test]
fn a_clock_correction_abandons_a_delta_that_was_checked_against_the_wrong_clock() {
    let (mut a, mut b) = pair(|_| ());
    (0..FILL_KEYS).for_each(|n| a.put(&format!("key/{n}"), "v"));
    b.map.map.limit_steps(256);
    b.receive_summary(&a, ModeTag::PushPull);
    deliver(&mut a, &mut b);
    assert!(b.map.map().is_busy());
    b.map
        .recover_from_clock_jump(&b.context.env, &mut b.context.effects);
    work(&mut b, FILL_KEYS);
    assert_eq!((b.map.map().is_busy(), b.map.map().keys()), (false, 0));
}
