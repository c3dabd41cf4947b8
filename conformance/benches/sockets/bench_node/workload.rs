//! The writes, which are the same for a node and for Redis.

use std::fmt::Write;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::Outcome;

const VALUE_BYTES: u64 = 100;

const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

/// How long the writer sleeps when no write is due.
const TICK: Duration = Duration::from_millis(1);

/// The most writes between two flushes.
const MAX_BATCH: u64 = 1000;

/// The destination of writes.
pub(crate) trait Sink {
    /// Returns whether the write was accepted.
    fn put(&mut self, key: &str, value: &[u8]) -> Outcome<bool>;

    /// Ends a batch of writes.
    fn flush(&mut self) -> Outcome<()>;
}

/// Runs one of these commands, and answers with the number of accepted writes:
///
/// - `fill COUNT MIN MAX` writes distinct keys as fast as possible, with values of `MIN` to `MAX`
///   bytes.
/// - `write RATE COUNT KEYS MILLIS` writes on a fixed schedule, cycling through `KEYS` keys. It
///   gives up after `MILLIS`.
/// - `grow RATE FIRST KEYS WRITES MIN MAX` creates `KEYS` keys from number `FIRST` on a fixed
///   schedule. Of every `WRITES` writes, the last creates a key and the others overwrite one.
pub(crate) fn run(sink: &mut impl Sink, command: &str, numbers: &[u64]) -> Outcome<String> {
    let accepted = match (command, numbers) {
        ("fill", &[count, min, max]) if min <= max => fill(sink, count, min, max)?,
        ("write", &[rate @ 1..=u64::MAX, count, keys @ 1..=u64::MAX, millis]) => {
            let shape = |number| (number % keys, VALUE_BYTES);
            write(sink, rate, count, Duration::from_millis(millis), shape)?
        }
        ("grow", &[rate @ 1..=u64::MAX, first, keys, writes, min, max]) if min <= max => {
            let shape = |number| (first + growing_key(number, writes), size(number, min, max));
            write(sink, rate, keys * writes, Duration::MAX, shape)?
        }
        _ => return Err(format!("invalid command: {command} {numbers:?}").into()),
    };
    Ok(accepted.to_string())
}

/// A pseudorandom function, so that every side and every run gets the same writes.
fn scramble(number: u64) -> u64 {
    let product = number.wrapping_add(1).wrapping_mul(GOLDEN_RATIO);
    (product ^ (product >> 32)).wrapping_mul(GOLDEN_RATIO) >> 32
}

fn size(number: u64, min: u64, max: u64) -> u64 {
    min + scramble(number) % (max - min + 1)
}

fn growing_key(number: u64, writes_per_key: u64) -> u64 {
    let existing = number / writes_per_key;
    match (number + 1) % writes_per_key {
        0 => existing,
        _ => scramble(!number) % existing.max(1),
    }
}

fn fill(sink: &mut impl Sink, count: u64, min: u64, max: u64) -> Outcome<u64> {
    let mut record = Record::default();
    let mut accepted = 0;
    for number in 0..count {
        record.set(number, number, 0, usize::try_from(size(number, min, max))?);
        accepted += u64::from(sink.put(&record.key, &record.value)?);
        if number % MAX_BATCH == 0 {
            sink.flush()?;
        }
    }
    sink.flush()?;
    Ok(accepted)
}

/// `shape` returns the key and the value size for a write's number.
fn write(
    sink: &mut impl Sink,
    rate: u64,
    count: u64,
    limit: Duration,
    shape: impl Fn(u64) -> (u64, u64),
) -> Outcome<u64> {
    let (start, began) = (now_micros(), Instant::now());
    let mut record = Record::default();
    let (mut next, mut accepted) = (0, 0);
    while next < count && began.elapsed() < limit {
        let due = u64::try_from(began.elapsed().as_micros())? * rate / 1_000_000;
        let end = due.min(count).min(next + MAX_BATCH);
        for number in next..end {
            // The scheduled time, not the actual one: a stalled writer must count as latency.
            let scheduled = start + number * 1_000_000 / rate;
            let (key, bytes) = shape(number);
            record.set(key, number, scheduled, usize::try_from(bytes)?);
            accepted += u64::from(sink.put(&record.key, &record.value)?);
        }
        sink.flush()?;
        next = end;
        if next == due {
            thread::sleep(TICK);
        }
    }
    Ok(accepted)
}

/// Reusable buffers for a key and its value.
#[derive(Default)]
struct Record {
    key: String,
    value: Vec<u8>,
}

impl Record {
    /// The value holds the write's number, its scheduled time, and incompressible padding.
    fn set(&mut self, key: u64, number: u64, scheduled: u64, bytes: usize) {
        self.key.clear();
        // Writing to a `String` cannot fail.
        let _ = write!(self.key, "key/{key:07}");
        self.value.clear();
        self.value.extend(number.to_le_bytes());
        self.value.extend(scheduled.to_le_bytes());
        let mut noise = number.wrapping_add(1).wrapping_mul(GOLDEN_RATIO);
        while self.value.len() < bytes {
            noise ^= noise << 13;
            noise ^= noise >> 7;
            noise ^= noise << 17;
            self.value.extend(noise.to_le_bytes());
        }
        self.value.truncate(bytes);
    }
}

/// The number and the scheduled time of the write that made a value.
pub(crate) fn decode(value: &[u8]) -> Option<(u64, u64)> {
    let (number, rest) = value.split_first_chunk()?;
    let scheduled = rest.first_chunk()?;
    Some((u64::from_le_bytes(*number), u64::from_le_bytes(*scheduled)))
}

/// Microseconds since 1970. Unlike an `Instant`, this can be compared between processes.
pub(crate) fn now_micros() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_micros()).unwrap_or(u64::MAX)
}
