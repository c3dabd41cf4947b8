//! Random choices that all parts of a plan use.

use core::time::Duration;

use rand_chacha::ChaCha8Rng;

use crate::sim::{Time, between, nanos, pick};

/// One of several things, each as likely as the others.
pub(super) fn choose<'a, T>(rng: &mut ChaCha8Rng, things: &'a [T]) -> &'a T {
    let drawn = pick(rng, things.len());
    things.get(drawn).expect("a choice has something to choose")
}

pub(super) fn within(rng: &mut ChaCha8Rng, from: Time, span: Duration) -> Time {
    from + Duration::from_nanos(between(rng, 0, nanos(span)))
}
