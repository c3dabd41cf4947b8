//! The import route.
//!
//! An import takes the node's lock once per key, and runs to the end even if the client leaves.
//!
//! A key with siblings gets its oldest value like any other key. The rest follow in rounds, each of
//! which adds one value to every such key, because the node opens a new log for each round.

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufRead;
use std::sync::{MutexGuard, TryLockError};
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::map::{CapacityForecast, Reading};
use gossip_mio::gossip_core::{Command, CommandError, Node, Policy};
use gossip_net::internal::HostedMap;

use super::Control;
use super::router::BULK_FLUSH_TIMEOUT;
use crate::api::Timed;
use crate::api::data::{ImportProgress, ImportResult};
use crate::base::record_set::{MapSize, Position, ReadError, RecordSet};
use crate::base::records::{Expiry, IfCut, Record, RecordLine, expires_ms, export_lines};
use crate::http::message::Request;
use crate::http::refusal::{Refusal, wrong};
use crate::output::report::print_diagnostic;

/// The minimum time between two progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The imports of earlier releases have moved an expiry time by the time that the write waited.
const EXPIRY_TOLERANCE_MS: u64 = 1000;

/// Counter subtotals up to this size can be adjusted by a difference without saturating.
const MAX_ADJUSTED_COUNT: u64 = 1 << 60;

/// Whether an import is written after it has been checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ImportMode {
    Write,
    DryRun,
}

/// An import that has been read and checked.
#[derive(Default)]
pub(crate) struct ImportPlan<'a> {
    records: RecordSet,
    /// The records to write, in order, each with the bytes by which it enlarges its key's values.
    writes: Vec<(i32, Position)>,
    /// The values to add to those records, each with its round, in order.
    siblings: Vec<(usize, Position)>,
    /// The records among `siblings` that have receipts, which precede any value of their key.
    receipts: Vec<Position>,
    /// The keys that keep their values, and only gain siblings.
    completed: usize,
    unchanged: usize,
    expired: usize,
    /// Excludes other imports, which bounds memory and keeps the checks valid.
    _exclusive: Option<MutexGuard<'a, ()>>,
}

impl ImportPlan<'_> {
    fn records_to_write(&self) -> impl Iterator<Item = Record> {
        (self.writes.iter()).filter_map(|(_, at)| self.records.get(*at))
    }

    fn siblings_to_write(&self) -> impl Iterator<Item = Record> {
        let positions = self.siblings.iter().map(|(_, at)| *at);
        positions.filter_map(|at| self.records.get(at))
    }

    /// Plans to add values to a key, given oldest first.
    fn add_siblings<'v>(&mut self, values: impl Iterator<Item = &'v (Position, Record)>) {
        for (round, (at, record)) in values.enumerate() {
            self.siblings.push((round, *at));
            if !record.receipts.is_empty() {
                self.receipts.push(*at);
            }
        }
    }

    /// The result that the import would have.
    pub(crate) fn forecast(&self) -> Timed<ImportResult> {
        self.result(self.writes.len())
    }

    /// The result, given that the other planned writes have expired in the meantime.
    fn result(&self, written: usize) -> Timed<ImportResult> {
        Timed::now(ImportResult {
            written: written + self.completed,
            unchanged: self.unchanged,
            expired: self.expired + self.writes.len() - written,
            siblings_skipped: 0,
        })
    }
}

/// What the lines of a key do to the map.
enum Effect {
    /// The key already has all the values, and no others.
    Unchanged,
    /// The key has several of the values, and no others, as after an import that was interrupted.
    Complete { held: Vec<RecordLine> },
    /// The values replace those of the key. The oldest is this many bytes longer than they are.
    Write { growth: i32 },
}

impl Control {
    /// Reads an import and checks every line against the node, without writing anything.
    pub(crate) fn plan_import(
        &self,
        request: &Request,
        input: impl BufRead,
    ) -> Result<ImportPlan<'_>, Refusal> {
        let if_cut = IfCut::from_flag(request.flag("allow_incomplete")?);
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
        let used = self.handle.read(|node| node.metrics().map_bytes);
        let size = MapSize {
            used: usize::try_from(used).unwrap_or(usize::MAX),
            max: usize::try_from(self.config.node.max_map).unwrap_or(usize::MAX),
        };
        let records =
            RecordSet::read(input, size, if_cut, |_| {}).map_err(|error| match error {
                ReadError::Invalid(bad) => wrong(bad),
                ReadError::TooLarge(bad) => Refusal::new(409, bad.to_string()),
            })?;
        if let Some(warning) = records.warning {
            print_diagnostic("warning", &format!("import: {warning}"));
        }
        for (first, record) in records.iter().filter(|(_, line)| !line.is_sibling) {
            let lines = std::iter::once((first, record)).chain(records.siblings(first));
            self.plan_key(&mut plan, lines)?;
        }
        plan.records = records;
        plan.siblings.sort_unstable();
        // Shorter values go first, to make room. Writes that enlarge the map keep their order.
        plan.writes
            .sort_unstable_by_key(|&(growth, at)| (growth.min(1), at));
        self.check_capacity(&plan)?;
        Ok(plan)
    }

    /// Checks the lines of one key, newest first, and adds its writes to the plan.
    fn plan_key(
        &self,
        plan: &mut ImportPlan<'_>,
        lines: impl Iterator<Item = (Position, Record)>,
    ) -> Result<(), Refusal> {
        // Each sibling takes a log of its own, as its writer did.
        let max_values = usize::try_from(self.config.node.max_members).unwrap_or(usize::MAX);
        let lines: Vec<_> = lines.take(max_values.saturating_add(1)).collect();
        if let Some((_, excess)) = lines.get(max_values) {
            let problem = format!("the key has more than {max_values} siblings");
            let remedy = "remove some of its lines, or raise max_members";
            return Err(Refusal::with_remedy(409, problem, remedy).at_line(excess.line));
        }
        let now = self.ttl_start_ms();
        let (live, expired): (Vec<_>, Vec<_>) = lines
            .into_iter()
            .partition(|(_, line)| !line.expiry.has_passed(now));
        let (Some((_, newest)), Some((oldest, newer))) = (live.first(), live.split_last()) else {
            plan.expired += 1;
            return Ok(());
        };
        check_siblings(&live).map_err(|e| e.at_line(newest.line))?;
        for (_, record) in newer {
            let check = |node: &Node| node.check_map_write(&record.key, &record.value);
            let checked = self.handle.read(check);
            checked.map_err(|e| Refusal::from(e).at_line(record.line))?;
        }
        let effect = self
            .handle
            .read(|node| effect_of(node, &oldest.1, &live, &expired));
        match effect.map_err(|e| at_record(e, newest))? {
            Effect::Unchanged => plan.unchanged += 1,
            Effect::Complete { held } => {
                plan.completed += 1;
                let oldest_first = live.iter().rev();
                plan.add_siblings(oldest_first.filter(|(_, line)| !is_held(line, &held)));
            }
            Effect::Write { growth } => {
                plan.writes.push((growth, oldest.0));
                plan.add_siblings(newer.iter().rev());
            }
        }
        Ok(())
    }

    /// Checks that each write will fit in `max_map` when its turn comes.
    fn check_capacity(&self, plan: &ImportPlan<'_>) -> Result<(), CommandError> {
        let (mut forecast, mut result) = (CapacityForecast::default(), Ok(()));
        let writes = plan
            .records_to_write()
            .filter_map(|record| self.handle.read(|node| command_for(node, &record)));
        let siblings = plan
            .siblings_to_write()
            .filter_map(|record| self.handle.read(|node| sibling_command(node, record)));
        for command in writes.chain(siblings) {
            let check = |node: &Node| node.check_map_capacity(&mut forecast, &command);
            // The last error has the size that the whole import needs.
            result = self.handle.read(check).and(result);
        }
        result
    }

    /// Writes a checked import. It can still fail if the map or the cluster has changed since.
    pub(crate) fn import(
        &self,
        plan: ImportPlan<'_>,
        mut report: impl FnMut(ImportProgress),
    ) -> Result<Timed<ImportResult>, Refusal> {
        let total = plan.writes.len() + plan.siblings.len();
        let (mut done, mut reported) = (0_usize, Instant::now());
        for record in plan.receipts.iter().filter_map(|at| plan.records.get(*at)) {
            let Record {
                key,
                receipts,
                line,
                ..
            } = record;
            let result = self
                .handle
                .command(Command::ImportReceipts { key, receipts });
            result.map_err(|error| stopped(error, line, done, total))?;
        }
        let mut on_written = |line, result: Result<(), CommandError>| {
            result.map_err(|error| stopped(error, line, done, total))?;
            done += 1;
            if reported.elapsed() >= PROGRESS_INTERVAL {
                reported = Instant::now();
                report(ImportProgress { done, total });
            }
            Ok::<(), Refusal>(())
        };
        let mut written = 0;
        for record in plan.records_to_write() {
            if !record.expiry.has_passed(self.ttl_start_ms()) {
                on_written(record.line, self.write_record(record))?;
                written += 1;
            }
        }
        for record in plan.siblings_to_write() {
            let line = record.line;
            if !record.expiry.has_passed(self.ttl_start_ms()) {
                let host = self.handle.host();
                on_written(line, host.write_with(|node| sibling_command(node, record)))?;
            }
        }
        self.flush_within(BULK_FLUSH_TIMEOUT)?;
        Ok(plan.result(written))
    }

    fn write_record(&self, mut record: Record) -> Result<(), CommandError> {
        let key = record.key.clone();
        // These come first, because they can lower the total that the difference starts from.
        let receipts = std::mem::take(&mut record.receipts);
        let has_receipts = !receipts.is_empty();
        if has_receipts {
            let key = key.clone();
            self.handle
                .command(Command::ImportReceipts { key, receipts })?;
        }
        self.handle
            .host()
            .write_with(|node| resolve_command(node, &record))?;
        let mut is_put = false;
        self.handle.host().write_with(|node| {
            let command = command_for(node, &record);
            is_put = matches!(command, Some(Command::Put { .. }));
            command
        })?;
        // Releases without receipts wrote `counter` with an expiry for a start value with a TTL.
        let is_counter =
            record.counter.is_some() && (has_receipts || record.expiry == Expiry::Never);
        let is_total = is_counter && is_put;
        if !is_total || record.expiry.has_passed(self.ttl_start_ms()) {
            return Ok(());
        }
        // A total that had to be put becomes a counter with the first addition.
        self.handle.command(Command::Add { key, by: 0 })
    }

    /// When the TTL of a write would begin, which differs from a wrong system clock.
    fn ttl_start_ms(&self) -> u64 {
        self.handle.read(Node::ttl_start).as_millis()
    }
}

/// Names the line of a refused record. A conflict with the map is solved there, so it also names
/// the key.
fn at_record(refusal: Refusal, record: &Record) -> Refusal {
    if refusal.status != 409 {
        return refusal.at_line(record.line);
    }
    refusal.at_key(record.key.as_str()).at_line(record.line)
}

/// Whether one node has written all the values of these siblings, as an import does. They are no
/// conflict between writers, even if others have imported the same, so an import may replace them.
fn are_restored(siblings: &[Reading<'_>]) -> bool {
    let values: BTreeSet<_> = siblings.iter().map(|one| one.value).collect();
    let mut by_writer: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for one in siblings {
        by_writer
            .entry(one.writer.id)
            .or_default()
            .insert(one.value);
    }
    siblings.len() > 1 && by_writer.values().any(|own| *own == values)
}

/// The command that must precede a record whose key has restored siblings, because only a `Merge`
/// write replaces siblings. Unlike a delete, it leaves the key readable in between.
fn resolve_command(node: &Node, record: &Record) -> Option<Command> {
    let is_needed = record.policy != Policy::Merge
        && !record.expiry.has_passed(node.ttl_start().as_millis())
        && are_restored(&node.siblings(&record.key));
    is_needed.then(|| Command::Resolve {
        key: record.key.clone(),
        value: Some(record.value.clone()),
    })
}

/// The command that adds a record to the values of its key, or `None` if it has expired.
fn sibling_command(node: &Node, record: Record) -> Option<Command> {
    let now = node.ttl_start().as_millis();
    (!record.expiry.has_passed(now)).then(|| Command::ImportSibling {
        key: record.key,
        value: record.value,
        policy: record.policy,
        lifetime: record.expiry.remaining_at(now),
    })
}

/// The command that writes a record, or `None` if the record has expired.
fn command_for(node: &Node, record: &Record) -> Option<Command> {
    let lifetime = record.expiry.remaining_at(node.ttl_start().as_millis());
    if lifetime.is_some_and(|ttl| ttl.is_zero()) {
        return None;
    }
    // Unlike overwriting the total, adding the difference commutes with concurrent additions.
    let total = record.counter.filter(|_| lifetime.is_none());
    let by = total.and_then(|total| difference(node, record, total));
    let key = record.key.clone();
    Some(match by {
        Some(by) => Command::Add { key, by },
        None => Command::Put {
            key,
            value: record.value.clone(),
            policy: record.policy,
            lifetime,
        },
    })
}

/// The error of a write that has failed after the import was checked.
fn stopped(error: CommandError, line: usize, done: usize, total: usize) -> Refusal {
    let context = format!("the import stopped after {done} of {total} values");
    Refusal::from(error).at_line(line).after(&context)
}

fn is_same_expiry(expiry: Expiry, current_ms: Option<u64>) -> bool {
    match (expiry, current_ms) {
        (Expiry::Never, None) => true,
        (Expiry::At(at), Some(current)) => at.abs_diff(current) <= EXPIRY_TOLERANCE_MS,
        _ => false,
    }
}

/// Whether an imported line describes the same value as an exported one.
fn is_same_line(record: &Record, held: &RecordLine) -> bool {
    let value = record.value.as_bytes();
    let is_same_value = match held.counter {
        Some(total) => record.policy == Policy::Merge && value == total.to_string().as_bytes(),
        None => {
            record.policy == held.policy.unwrap_or_default()
                && (held.value.as_ref()).is_some_and(|held| held.as_bytes() == value)
        }
    };
    is_same_value && is_same_expiry(record.expiry, held.expires_ms)
}

fn is_held(record: &Record, held: &[RecordLine]) -> bool {
    held.iter().any(|held| is_same_line(record, held))
}

/// Checks that one key can have all these values at once, as those of an export can.
fn check_siblings(values: &[(Position, Record)]) -> Result<(), Refusal> {
    let records = || values.iter().map(|(_, record)| record);
    if values.len() > 1 && records().any(|record| record.counter.is_some()) {
        return Err(wrong(
            "a counter has no siblings: remove the other lines of its key",
        ));
    }
    if records()
        .filter(|record| record.policy == Policy::LastWriteWins)
        .count()
        > 1
    {
        return Err(wrong(
            "only one value of a key can have the policy last_write_wins: give the siblings keep_siblings or merge, or remove them",
        ));
    }
    Ok(())
}

/// Checks that the node would accept the lines of a key. `record` is the oldest of the `live` ones.
fn effect_of(
    node: &Node,
    record: &Record,
    live: &[(Position, Record)],
    expired: &[(Position, Record)],
) -> Result<Effect, Refusal> {
    let Record { key, value, .. } = record;
    let current = node.get(key);
    // Comparing with the key's own export guarantees that importing that export changes nothing.
    let held = node.copy_key(key.as_str()).map(|copy| export_lines(&copy));
    let held = held.unwrap_or_default();
    let live = live.iter().map(|(_, line)| line);
    let lines = live.clone().chain(expired.iter().map(|(_, line)| line));
    let has_no_other = held
        .iter()
        .all(|held| lines.clone().any(|line| is_same_line(line, held)));
    let has_all = live.clone().all(|line| is_held(line, &held));
    // An equal total may consist of other increments.
    let lacks_receipts = live
        .clone()
        .any(|line| node.lacks_counter_receipts(key, &line.receipts));
    if has_no_other && has_all && !lacks_receipts {
        return Ok(Effect::Unchanged);
    }
    let siblings = node.siblings(key);
    let is_counter = current.is_some_and(|one| one.total.is_some());
    node.check_map_write(key, value)?;
    // Adding to another node's import would give the key two writers, which blocks later imports.
    let is_foreign_import =
        are_restored(&siblings) && siblings.iter().all(|one| one.writer.id != node.id());
    if has_no_other && !has_all && held.len() > 1 && !is_foreign_import {
        return Ok(Effect::Complete { held });
    }
    if record.counter.is_some() {
        // A counter with an expiry time is imported as such a value.
        let is_start_value = matches!(&*siblings, [only] if integer_of(only).is_some());
        if current.is_some() && !is_counter && !is_start_value {
            return Err(CommandError::NoCounter.into());
        }
        if !node.is_map_synced() {
            return Err(Refusal::unsynced(
                "this agent has not synced the map, so the counter could be counted twice",
                "retry after gossip wait --synced",
            ));
        }
    }
    let is_plain = record.policy != Policy::Merge;
    if is_counter && (is_plain || record.counter.is_none() && siblings.len() > 1) {
        let sentence = "this key is a counter: delete it first, or use another key";
        return Err(Refusal::new(409, sentence));
    }
    // The node lets a `Merge` write replace siblings, because it assumes that they were merged.
    let replaces_siblings = held.len() > 1 || (is_plain && siblings.len() > 1);
    if replaces_siblings && !are_restored(&siblings) {
        let siblings = siblings.len();
        return Err(CommandError::Unresolved { siblings }.into());
    }
    let signed = |bytes: usize| i32::try_from(bytes).unwrap_or(i32::MAX);
    let growth = match current {
        None => i32::MAX,
        Some(_) => signed(value.len()) - signed(siblings.iter().map(|one| one.value.len()).sum()),
    };
    Ok(Effect::Write { growth })
}

/// A value as a number, if it can be part of a counter.
fn integer_of(part: &Reading<'_>) -> Option<i64> {
    let number = std::str::from_utf8(part.value).ok()?.parse().ok();
    number.filter(|_| part.policy == Policy::Merge)
}

/// What to add to a counter to reach `total`. `None` if it has to be overwritten instead, because
/// a subtotal expires or the addition might saturate.
fn difference(node: &Node, record: &Record, total: i64) -> Option<i64> {
    let is_small = |count: i64| count.unsigned_abs() <= MAX_ADJUSTED_COUNT;
    let is_plain =
        |part: &Reading<'_>| integer_of(part).is_some_and(is_small) && expires_ms(part).is_none();
    let current = node.count(&record.key);
    let is_adjustable = node.siblings(&record.key).iter().all(is_plain);
    (is_adjustable && is_small(total) && is_small(current)).then(|| total - current)
}
