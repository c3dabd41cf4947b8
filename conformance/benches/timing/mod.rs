//! Times an operation. Cargo would compile a benchmarking crate for every test of this package.

use std::env;
use std::time::Duration;

/// The minimum duration of a sample, which is long compared with the resolution of the clocks.
const MIN_SAMPLE: Duration = Duration::from_millis(100);

const SAMPLES: usize = 11;

/// Prints the median time of an operation, and the range of the samples.
///
/// `run` performs the given number of iterations, each of `operations` operations, and returns the
/// time that they took. An argument of the program selects the names that contain it.
pub(crate) fn report(name: &str, operations: u64, mut run: impl FnMut(u64) -> Duration) {
    let filter = env::args().skip(1).find(|it| !it.starts_with('-'));
    if filter.is_some_and(|filter| !name.contains(&filter)) {
        return;
    }
    // `cargo test --benches` only checks that a benchmark works.
    if !env::args().any(|it| it == "--bench") {
        run(1);
        return;
    }
    // This also warms up the caches.
    let mut iterations = 1;
    while run(iterations) < MIN_SAMPLE {
        iterations *= 2;
    }
    let count = f64::from(u32::try_from(iterations * operations).unwrap());
    let mut nanos = [(); SAMPLES].map(|()| run(iterations).as_secs_f64() * 1e9 / count);
    nanos.sort_by(f64::total_cmp);
    let [min, .., max] = nanos;
    let median = nanos.get(SAMPLES / 2).unwrap();
    let rate = 1e9 / median;
    println!("{name}: {median:.1} ns ({min:.1} to {max:.1}), {rate:.0} a second");
}
