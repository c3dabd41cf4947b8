//! Random choices that all parts of a trial use.

use core::time::Duration;

use rand_chacha::ChaCha8Rng;

use crate::sim::{Time, between, nanos, pick};

/// Picks one element uniformly at random.
pub(super) fn choose<'a, T>(rng: &mut ChaCha8Rng, options: &'a [T]) -> &'a T {
    let drawn = pick(rng, options.len());
    options
        .get(drawn)
        .expect("the list of options is not empty")
}

pub(super) fn within(rng: &mut ChaCha8Rng, from: Time, span: Duration) -> Time {
    from + Duration::from_nanos(between(rng, 0, nanos(span)))
}
