//! The import route.
//!
//! An import takes the node's lock once per key, and runs to the end even if the client leaves.

use std::io::BufRead;
use std::sync::{MutexGuard, TryLockError};
use std::thread;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::map::Reading;
use gossip_mio::gossip_core::{Command, CommandError, Node, Policy};
use serde_json::{Value, json};

use super::Control;
use super::map::{expires_ms, now_ms};
use super::router::{BULK_FLUSH_TIMEOUT, Refusal, wrong};
use crate::base::records::{Expiry, Record, RecordReader};
use crate::output::json::timed;
use crate::output::map;

/// The number of keys between two pauses.
const KEYS_PER_PAUSE: usize = 256;

/// The node's lock is not fair, so a loop that never pauses could keep the event loop waiting.
const PAUSE: Duration = Duration::from_micros(200);

/// The minimum time between two progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The bytes of a stored write besides its key, value and variable-length integers.
const WRITE_FIXED_BYTES: usize = 13;

/// The overhead that the node assumes for a new key when it checks `max_map`.
const WRITE_RESERVED_BYTES: usize = 48;

/// The minimum size of a write's reference to another writer's value that it replaces.
const REPLACED_WRITE_BYTES: usize = 17;

/// A write takes a TTL, so an imported expiry time moves by the time that the write waits.
const EXPIRY_TOLERANCE_MS: u64 = 1000;

/// Counter subtotals up to this size can be adjusted by a difference without saturating.
const MAX_ADJUSTED_COUNT: u64 = 1 << 60;

/// An import that has been read and checked.
#[derive(Default)]
pub(super) struct ImportPlan<'a> {
    /// The writes that do not enlarge a value. They go first, to make room for the others.
    shrinking: Vec<Record>,
    growing: Vec<Record>,
    unchanged: usize,
    expired: usize,
    siblings: usize,
    /// Excludes other imports, which bounds memory and keeps the checks valid.
    _exclusive: Option<MutexGuard<'a, ()>>,
}

/// What a record does to the map.
enum Effect {
    Unchanged,
    /// It adds a key.
    Insert,
    /// It replaces values of this total size, of which this many are from other writers.
    Replace {
        bytes: usize,
        foreign: usize,
    },
}

impl Control {
    /// Reads an import and checks every line against the node, without writing anything.
    pub(super) fn plan_import(&self, input: impl BufRead) -> Result<ImportPlan<'_>, Refusal> {
        let exclusive = match self.importing.try_lock() {
            Ok(guard) => guard,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => {
                return Err(Refusal::new(503, "another import is running: retry later"));
            }
        };
        let mut plan = ImportPlan {
            _exclusive: Some(exclusive),
            ..ImportPlan::default()
        };
        let used = self.handle.metrics().map_bytes;
        let mut space = Space::new(used, self.config.node.max_map);
        let mut reader = RecordReader::new(input);
        while let Some(record) = reader.read(|_| {}).map_err(wrong)? {
            let line = record.line;
            let ttl = remaining_ttl(record.expiry);
            // Skipped lines count too, because the reader remembers their keys.
            space.check_input(&record).map_err(|e| e.at_line(line))?;
            if record.is_sibling {
                plan.siblings += 1;
                continue;
            }
            if ttl.is_some_and(|ttl| ttl.is_zero()) {
                plan.expired += 1;
                continue;
            }
            let effect = self.handle.read(|node| effect_of(node, &record));
            match effect.map_err(|e| e.at_line(line))? {
                Effect::Unchanged => plan.unchanged += 1,
                Effect::Insert => {
                    space.insert(&record, ttl);
                    plan.growing.push(record);
                }
                Effect::Replace { bytes, foreign } => {
                    space.replace(&record, bytes, foreign);
                    match record.value.len() > bytes {
                        true => plan.growing.push(record),
                        false => plan.shrinking.push(record),
                    }
                }
            }
        }
        if !plan.growing.is_empty() {
            space.check_result()?;
        }
        Ok(plan)
    }

    /// Writes a checked import. It can still fail if the map or the cluster has changed since.
    pub(super) fn import(
        &self,
        mut plan: ImportPlan<'_>,
        mut report: impl FnMut(Value),
    ) -> Result<Value, Refusal> {
        let total = plan.shrinking.len() + plan.growing.len();
        let (mut written, mut reported) = (0_usize, Instant::now());
        for record in plan.shrinking.drain(..).chain(plan.growing.drain(..)) {
            let line = record.line;
            let Some(command) = self.command_for(record) else {
                plan.expired += 1;
                continue;
            };
            self.handle.command(command).map_err(|error| {
                let context = format!("the import stopped after {written} of {total} keys");
                Refusal::from(error).at_line(line).after(&context)
            })?;
            written += 1;
            if written.is_multiple_of(KEYS_PER_PAUSE) {
                thread::sleep(PAUSE);
            }
            if reported.elapsed() >= PROGRESS_INTERVAL {
                reported = Instant::now();
                report(json!({ "done": written, "total": total }));
            }
        }
        self.flush_within(BULK_FLUSH_TIMEOUT)?;
        Ok(timed(json!({
            "written": written,
            "unchanged": plan.unchanged,
            "expired": plan.expired,
            "siblings_skipped": plan.siblings,
        })))
    }

    /// The command that writes a record, or `None` if the record has expired.
    fn command_for(&self, record: Record) -> Option<Command> {
        let lifetime = remaining_ttl(record.expiry);
        if lifetime.is_some_and(|ttl| ttl.is_zero()) {
            return None;
        }
        // Unlike overwriting the total, adding the difference commutes with concurrent additions.
        let total = record.counter.filter(|_| lifetime.is_none());
        let by = total.and_then(|total| self.handle.read(|node| difference(node, &record, total)));
        let Record {
            key, value, policy, ..
        } = record;
        Some(match by {
            Some(by) => Command::Add { key, by },
            None => Command::Put {
                key,
                value,
                policy,
                lifetime,
            },
        })
    }
}

fn remaining_ttl(expiry: Expiry) -> Option<Duration> {
    match expiry {
        Expiry::Never => None,
        Expiry::At(at) => Some(Duration::from_millis(at.saturating_sub(now_ms()))),
        Expiry::After(ttl) => Some(ttl),
    }
}

fn is_same_expiry(expiry: Expiry, current_ms: Option<u64>) -> bool {
    match (expiry, current_ms) {
        (Expiry::Never, None) => true,
        (Expiry::At(at), Some(current)) => at.abs_diff(current) <= EXPIRY_TOLERANCE_MS,
        _ => false,
    }
}

/// Checks that the node would accept a record.
fn effect_of(node: &Node, record: &Record) -> Result<Effect, Refusal> {
    let Record { key, value, .. } = record;
    let current = node.get(key);
    let siblings = node.siblings(key);
    let is_counter = current.is_some_and(|one| one.total.is_some());
    let is_same = |one: &Reading<'_>| {
        one.policy == record.policy
            && (is_counter || one.value == value.as_bytes())
            && is_same_expiry(record.expiry, expires_ms(one))
    };
    let has_same_total = || current.is_some_and(|one| one.to_value() == *value);
    if !siblings.is_empty() && siblings.iter().all(is_same) && (!is_counter || has_same_total()) {
        return Ok(Effect::Unchanged);
    }
    node.check_map_write(key, value)?;
    if record.counter.is_some() {
        if current.is_some() && !is_counter {
            return Err(CommandError::NoCounter.into());
        }
        if !map::is_synced(node) {
            let sentence = "this agent has not synced the map, so the counter could be counted twice: retry after gossip wait --synced";
            return Err(Refusal::new(503, sentence));
        }
    }
    if record.policy != Policy::Merge && is_counter {
        let sentence = "this key is a counter: delete it first, or use another key";
        return Err(Refusal::new(409, sentence));
    }
    if record.policy != Policy::Merge && siblings.len() > 1 {
        let siblings = siblings.len();
        return Err(CommandError::Unresolved { siblings }.into());
    }
    let foreign = siblings.iter().filter(|one| one.writer.id != node.id());
    Ok(match current {
        None => Effect::Insert,
        Some(_) => Effect::Replace {
            bytes: siblings.iter().map(|one| one.value.len()).sum(),
            foreign: foreign.count(),
        },
    })
}

/// What to add to a counter to reach `total`. `None` if it has to be overwritten instead, because
/// a subtotal expires or the addition might saturate.
fn difference(node: &Node, record: &Record, total: i64) -> Option<i64> {
    let is_small = |count: i64| count.unsigned_abs() <= MAX_ADJUSTED_COUNT;
    let is_plain = |part: &Reading<'_>| {
        let count = std::str::from_utf8(part.value).ok();
        let count = count.and_then(|text| text.parse().ok());
        count.is_some_and(is_small) && expires_ms(part).is_none()
    };
    let current = node.count(&record.key);
    let is_adjustable = node.siblings(&record.key).iter().all(is_plain);
    (is_adjustable && is_small(total) && is_small(current)).then(|| total - current)
}

/// Estimates the size of the map after an import. The estimate is exact for new keys on a node that
/// has not written before, and a few bytes per key too low otherwise.
struct Space {
    limit: usize,
    added: usize,
    freed: usize,
    /// The minimum size of all lines so far, including those that change nothing.
    input: usize,
    writes: usize,
    /// What the node reserves for the last new key beyond its size.
    reserve: usize,
}

impl Space {
    fn new(used: u64, limit: u32) -> Self {
        Self {
            limit: usize::try_from(limit).unwrap_or(usize::MAX),
            added: usize::try_from(used).unwrap_or(usize::MAX),
            freed: 0,
            input: 0,
            writes: 0,
            reserve: 0,
        }
    }

    /// Bounds the memory of an import. A replica may hold four times `max_map` after a partition,
    /// so no export is larger.
    fn check_input(&mut self, record: &Record) -> Result<(), Refusal> {
        self.input += record.key.as_str().len() + record.value.len() + WRITE_FIXED_BYTES;
        if self.input <= self.limit.saturating_mul(4) {
            return Ok(());
        }
        let limit = self.limit;
        let sentence = format!(
            "the import is far larger than the map's limit of {limit} bytes: raise max_map on every node"
        );
        Err(Refusal::new(409, sentence))
    }

    fn insert(&mut self, record: &Record, ttl: Option<Duration>) {
        self.writes += 1;
        let (key, value) = (record.key.as_str().len(), record.value.len());
        let millis = ttl.map(|ttl| usize::try_from(ttl.as_millis()).unwrap_or(usize::MAX));
        let integers = [key, value, self.writes].into_iter().chain(millis);
        let overhead = WRITE_FIXED_BYTES + integers.map(varint_bytes).sum::<usize>();
        self.added = self.added.saturating_add(key + value + overhead);
        self.reserve = WRITE_RESERVED_BYTES.saturating_sub(overhead);
    }

    fn replace(&mut self, record: &Record, bytes: usize, foreign: usize) {
        self.writes += 1;
        let added = record.value.len() + foreign.min(1) * REPLACED_WRITE_BYTES;
        self.added = self.added.saturating_add(added);
        self.freed = self.freed.saturating_add(bytes);
    }

    fn check_result(&self) -> Result<(), CommandError> {
        let size = self.added.saturating_add(self.reserve);
        let (size, limit) = (size.saturating_sub(self.freed), self.limit);
        match size > limit {
            true => Err(CommandError::MapFull { size, limit }),
            false => Ok(()),
        }
    }
}

fn varint_bytes(number: usize) -> usize {
    let bits = (usize::BITS - number.leading_zeros()).max(1);
    usize::try_from(bits.div_ceil(7)).unwrap_or_default()
}
