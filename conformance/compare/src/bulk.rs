//! Draws the situations of the family `latency`. Node 0 makes bulk writes, and small ones
//! throughout.

use std::ops::Range;

use fastrand::Rng;

use crate::draw::pick;
use crate::replicas::{TRANSFERS, base_bound, one_network, queue};
use crate::situation::{LOAD_FROM, Situation, SlowMember, Stream};

/// When the bulk writes begin. The small writes have then run alone for a while.
const BULK_FROM: f64 = LOAD_FROM + 4.0;
/// The time that the links should be idle after a transfer.
const PAUSE: f64 = 10.0;
/// 1 Mbit/s.
const MIN_RATE: f64 = 125e3;
/// The size of steady bulk writes in total, which determines the CPU time.
const MAX_STEADY_BYTES: f64 = 8e6;
const MAX_STEADY_TIME: f64 = 60.0;

pub fn draw(rng: &mut Rng) -> Situation {
    let mut it = match rng.u8(..5) {
        0..3 => slow_replicas(rng),
        _ => imports(rng),
    };
    it.writers = 1;
    it.is_encrypted = rng.bool();
    it.small_writes = Some(it.streams.len());
    // These rates are not multiples of the gossip rate, so that the writes cover its whole period.
    it.streams.push(new_keys(pick(rng, &[4.7, 9.7]), 1, 16));
    it
}

fn new_keys(per_second: f64, batch: usize, value: usize) -> Stream {
    Stream {
        per_second,
        batch,
        value,
        ..Stream::default()
    }
}

/// Adds `count` streams that each make `writes` writes, and ends the run one period after the last
/// has begun.
fn add_bursts(it: &mut Situation, stream: &Stream, writes: usize, count: usize, period: f64) {
    let mut start = BULK_FROM;
    for _ in 0..count {
        it.streams.push(Stream {
            span: Some(span_of(stream, writes, start)),
            ..stream.clone()
        });
        start += period;
    }
    it.judged = BULK_FROM..start;
}

/// Ends between two writes, so that rounding cannot change their number.
fn span_of(stream: &Stream, writes: usize, start: f64) -> Range<f64> {
    start..start + (writes as f64 - 0.5) / stream.per_second
}

/// A fast writer stores large values, which fit the links of its slow replicas.
fn slow_replicas(rng: &mut Rng) -> Situation {
    let healthy = pick(rng, &[1, 2, 2, 3]);
    let slow = pick(rng, &[2, 2, 3, 3, 4]);
    let mut it = one_network(1 + healthy + slow);
    let value = pick(rng, &[50_000, 70_000, 100_000, 100_000, 300_000, 1_000_000]);
    let rate = pick(rng, &[1.0, 1.0, 2.0]) * MIN_RATE.max(value as f64 / 4.0);
    let value_time = value as f64 / rate;
    let transfer_time = if rng.bool() {
        let stream = new_keys(pick(rng, &[0.5, 0.8, 0.8]) / value_time, 1, value);
        let duration = MAX_STEADY_TIME.min(MAX_STEADY_BYTES / stream.rate());
        let writes = (duration * stream.per_second).ceil() as usize;
        let period = duration + TRANSFERS * value_time + PAUSE;
        add_bursts(&mut it, &stream, writes, 1, period);
        value_time
    } else {
        let writes = (600_000 / value).clamp(2, 6);
        let burst_time = writes as f64 * value_time;
        let period = 2.0 * burst_time + PAUSE;
        add_bursts(&mut it, &new_keys(2.0, 1, value), writes, 3, period);
        burst_time
    };
    it.bound = base_bound(&it);
    let queue = queue(rng, rate);
    for node in 1 + healthy..it.nodes {
        it.slow.push(SlowMember {
            node,
            downlink: Some(rate),
            queue,
            bound: Some(it.bound + TRANSFERS * transfer_time),
            ..SlowMember::default()
        });
    }
    if rng.bool() {
        // 1 Gbit/s.
        it.slow.push(SlowMember {
            uplink: Some(125e6),
            queue,
            ..SlowMember::default()
        });
    }
    it
}

/// Imports fill the writer's uplink for a short time. All other links are fast.
fn imports(rng: &mut Rng) -> Situation {
    let mut it = one_network(pick(rng, &[4, 5, 5, 8]));
    let rate = pick(rng, &[1e6, 2.5e6, 2.5e6]);
    let bytes = pick(rng, &[0.5e6, 1e6]);
    // The application takes this long to write an import.
    let duration = pick(rng, &[0.2, 0.5, 1.0]);
    // Single keys are pushed, and can overload the uplink. Peers fetch large batches instead.
    let mut stream = new_keys(0.0, pick(rng, &[1, 1, 1, 50]), 500);
    let writes = (bytes / stream.bytes_per_write()).ceil();
    stream.per_second = writes / duration;
    let unicast_time = (it.nodes - 1) as f64 * bytes / rate;
    let count = pick(rng, &[2, 3]);
    let period = 2.0 * unicast_time + PAUSE;
    add_bursts(&mut it, &stream, writes as usize, count, period);
    it.bound = base_bound(&it) + 2.0 * unicast_time;
    it.slow.push(SlowMember {
        uplink: Some(rate),
        queue: pick(rng, &[0.05, 0.2, 0.5]),
        ..SlowMember::default()
    });
    it
}
