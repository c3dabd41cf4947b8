//! The application's map commands and change events.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use super::limits::{check_write_size, max_map};
use super::machine::SharedMap;
use super::reclaim::upkeep::keep_own_log_open;
use crate::api::batch::{AtomicBatch, BatchOperation, MAX_BATCH_BYTES, MAX_BATCH_OPERATIONS};
use crate::api::command::{Command, CommandError, MAX_WATCHED};
use crate::api::event::Event;
use crate::api::forecast::CapacityForecast;
use crate::base::hlc::Stamp;
use crate::base::identity::Generation;
use crate::base::key_value::{Key, Policy, Value};
use crate::base::time::millis;
use crate::context::{Effects, Env, Members, count};
use crate::model::replica::{Addition, DroppedValue, Map, MapChange, Overwrite, OwnLog, Put};
use crate::protocol::clock_skew::ClockSkew;

/// An overwrite whose value is no longer than those that it replaces may exceed `max_map` by
/// `max_map` divided by this, because its references to the replaced writes take space too.
const OVERWRITE_SLACK_DIVISOR: usize = 8;

/// How a write treats the concurrent values that its key already has.
#[derive(Clone, Copy)]
pub(super) enum Siblings<'a> {
    Refuse,
    Replace,
    /// The write becomes one of them.
    Join,
    /// The write is this increment.
    Keep(&'a Addition),
}

/// The clock that stamps a write or an atomic batch.
#[derive(Clone, Copy)]
pub(super) enum Stamping {
    Hybrid,
    /// The time by which reads decide expiry, which precedes the end of any readable period.
    Increment,
    /// The time at which a TTL begins.
    TtlStart,
}

/// The value of a [`Command::Put`](crate::Command::Put), and how it is stored.
#[derive(Clone, Copy)]
pub(crate) struct NewValue<'a> {
    pub(crate) value: &'a Value,
    pub(crate) policy: Policy,
    pub(crate) lifetime: Option<Duration>,
}

/// The write that a command results in.
#[derive(Clone, Copy)]
pub(super) struct LocalWrite<'a> {
    pub(super) key: &'a Key,
    pub(super) put: Put<'a>,
    pub(super) others: Siblings<'a>,
}

/// How a write with this policy treats the concurrent values that its key already has.
fn sibling_rule(policy: Policy) -> Siblings<'static> {
    match policy {
        Policy::LastWriteWins | Policy::KeepSiblings => Siblings::Refuse,
        Policy::Merge => Siblings::Replace,
    }
}

/// The last operation of each key in a batch, in order, if the batch is within its limits.
pub(super) fn distinct_operations(
    batch: &AtomicBatch,
) -> Result<Vec<&BatchOperation>, CommandError> {
    let (operations, bytes) = (batch.len(), batch.bytes());
    if operations > MAX_BATCH_OPERATIONS || bytes > MAX_BATCH_BYTES {
        return Err(CommandError::BatchTooLarge { operations, bytes });
    }
    let mut keys = BTreeSet::new();
    let mut last: Vec<_> = (batch.iter().rev())
        .filter(|it| keys.insert(it.key()))
        .collect();
    last.reverse();
    Ok(last)
}

impl SharedMap {
    /// The bytes of the values that have not expired.
    pub(crate) const fn live_bytes(&self) -> usize {
        self.map.bytes().saturating_sub(self.dead_bytes())
    }

    /// The bytes of tombstones and expired values.
    pub(crate) const fn dead_bytes(&self) -> usize {
        self.map
            .dead_bytes()
            .saturating_add(self.map.expired_bytes())
    }

    pub(crate) fn put(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        key: &Key,
        new: NewValue<'_>,
    ) -> Result<(), CommandError> {
        let policy = new.policy;
        let put = Put {
            value: Some(new.value.as_bytes()),
            policy,
            lifetime: new.lifetime.map(millis),
        };
        let write = LocalWrite {
            key,
            put,
            others: sibling_rule(policy),
        };
        self.write(env, members, clocks, effects, write)
    }

    /// Writes a value beside those that its key already has (rule M2d).
    pub(crate) fn import_sibling(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        key: &Key,
        new: NewValue<'_>,
    ) -> Result<(), CommandError> {
        let put = Put {
            lifetime: new.lifetime.map(millis),
            ..Put::value(new.value.as_bytes(), new.policy)
        };
        let write = LocalWrite {
            key,
            put,
            others: Siblings::Join,
        };
        // The generation comes first, so that it precedes the stamp. A refused write opens no log.
        let generation = Generation::new(effects.hlc.next(&env.clock, env.now));
        let stamp = self.admit(env, members, clocks, effects, &[write])?;
        self.map.open_log_for_sibling(key, generation);
        self.map.put_sibling(stamp, key, put);
        self.on_written(env, effects);
        Ok(())
    }

    pub(crate) fn delete(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        key: &Key,
    ) -> Result<(), CommandError> {
        let Some(policy) = self.policy_of(key) else {
            return Ok(());
        };
        let write = LocalWrite {
            key,
            put: Put::delete(policy),
            others: sibling_rule(policy),
        };
        self.write(env, members, clocks, effects, write)
    }

    /// Applies an atomic batch, or nothing if any of its operations is rejected.
    pub(crate) fn batch(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        batch: &AtomicBatch,
    ) -> Result<(), CommandError> {
        let mut writes = Vec::new();
        for operation in distinct_operations(batch)? {
            let (key, value) = (operation.key(), operation.value());
            // A value that another node wrote can be deleted whatever the local limits are.
            if value.is_some() || self.policy_of(key).is_none() {
                check_write_size(env, key, value)?;
            }
            writes.push(self.write_of(operation));
        }
        if writes.is_empty() {
            return Ok(());
        }
        let stamp = self.admit(env, members, clocks, effects, &writes)?;
        let writes: Vec<_> = writes.iter().map(|write| (write.key, write.put)).collect();
        self.map.put_all(stamp, &writes);
        self.on_written(env, effects);
        Ok(())
    }

    fn write_of<'a>(&self, operation: &'a BatchOperation) -> LocalWrite<'a> {
        let put = match operation {
            BatchOperation::Put {
                value,
                policy,
                lifetime,
                ..
            } => Put {
                value: Some(value.as_bytes()),
                policy: *policy,
                lifetime: lifetime.map(millis),
            },
            BatchOperation::Delete { key } => Put::delete(self.policy_of(key).unwrap_or_default()),
        };
        LocalWrite {
            key: operation.key(),
            put,
            others: sibling_rule(put.policy),
        }
    }

    /// Replaces all concurrent values of a key with `value`, or deletes them.
    pub(crate) fn resolve(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        key: &Key,
        value: Option<&Value>,
    ) -> Result<(), CommandError> {
        let put = Put {
            value: value.map(Value::as_bytes),
            ..Put::delete(self.policy_of(key).unwrap_or_default())
        };
        let write = LocalWrite {
            key,
            put,
            others: Siblings::Replace,
        };
        self.write(env, members, clocks, effects, write)
    }

    /// The policy of a key's value, falling back to a value that is held but not readable, such as
    /// an expired one: the local clock may be wrong, and a delete must still hold once it is
    /// corrected.
    fn policy_of(&self, key: &Key) -> Option<Policy> {
        let key = key.as_str().as_bytes();
        let read = self.map.get(key).map(|reading| reading.policy);
        read.or_else(|| self.map.held_policy(key))
    }

    /// Checks the size of a command that follows those in `forecast`, and adds it to them.
    pub(crate) fn forecast(
        &self,
        env: &Env,
        members: &Members,
        stamp: Stamp,
        forecast: &mut CapacityForecast,
        command: &Command,
    ) -> Result<(), CommandError> {
        let addition;
        let (write, size) = match command {
            Command::Put {
                key,
                value,
                policy,
                lifetime,
            }
            | Command::ImportSibling {
                key,
                value,
                policy,
                lifetime,
            } => {
                let put = Put {
                    lifetime: lifetime.map(millis),
                    ..Put::value(value.as_bytes(), *policy)
                };
                let others = match command {
                    Command::ImportSibling { .. } => Siblings::Join,
                    _ => sibling_rule(*policy),
                };
                let size = self.map.put_size(stamp, key, put);
                (LocalWrite { key, put, others }, size)
            }
            Command::Add { key, by } | Command::AddWithTtl { key, by, .. } => {
                let ttl = command.counter_ttl();
                // The command itself reports why it is refused.
                let Ok(planned) = self.plan_addition(env, stamp, key, (*by, ttl)) else {
                    return Ok(());
                };
                addition = planned;
                let (put, others) = (addition.put(), Siblings::Keep(&addition));
                let size = self.map.addition_size(stamp, key, &addition);
                (LocalWrite { key, put, others }, size)
            }
            _ => return Ok(()),
        };
        let (_, max_bytes) = self.estimate(stamp, write);
        let result = self.check_capacity(env, members, stamp, &[write], max_bytes, forecast);
        let added = size.saturating_add(self.map.version_growth(forecast.writes));
        let freed = self.overwrite(stamp, write).map_or(0, |old| old.freed);
        forecast.writes = forecast.writes.saturating_add(1);
        forecast.added_bytes = forecast.added_bytes.saturating_add(added);
        forecast.freed_bytes = forecast.freed_bytes.saturating_add(freed);
        result
    }

    /// The number of values that a write replaces, and an upper bound on its size.
    fn estimate(&self, stamp: Stamp, write: LocalWrite<'_>) -> (usize, usize) {
        let (key, value) = (write.key, write.put.value);
        match write.others {
            Siblings::Keep(addition) => (0, Map::estimate_addition(key, addition)),
            Siblings::Join => (0, self.map.estimate_write(stamp, key, value).1),
            Siblings::Refuse | Siblings::Replace => self.map.estimate_write(stamp, key, value),
        }
    }

    fn overwrite(&self, stamp: Stamp, write: LocalWrite<'_>) -> Option<Overwrite> {
        match write.others {
            Siblings::Keep(addition) => self.map.overwrite_by(stamp, write.key, addition),
            Siblings::Join => None,
            Siblings::Refuse | Siblings::Replace => self.map.overwrite(stamp, write.key, write.put),
        }
    }

    /// Rejects writes that would together grow the map beyond `max_map`, once the `earlier` writes
    /// are made. `max_bytes` is an upper bound on the size of those that have a value.
    fn check_capacity(
        &self,
        env: &Env,
        members: &Members,
        stamp: Stamp,
        writes: &[LocalWrite<'_>],
        max_bytes: usize,
        earlier: &CapacityForecast,
    ) -> Result<(), CommandError> {
        let used = self.occupied_bytes(env, members, max_bytes.saturating_add(earlier.added_bytes));
        let used = used.saturating_add(earlier.added_bytes);
        let (used, limit) = (used.saturating_sub(earlier.freed_bytes), max_map(env));
        if max_bytes == 0 || used.saturating_add(max_bytes) <= limit {
            return Ok(());
        }
        let (mut size, mut slack) = (used, limit.div_euclid(OVERWRITE_SLACK_DIVISOR));
        let version_growth = self.map.version_growth(earlier.writes);
        for &write in writes {
            let put = write.put;
            let overwrite = self.overwrite(stamp, write);
            if let Some(value) = put.value {
                let estimate = || self.estimate(stamp, write).1;
                let exact = |old: Overwrite| old.added.saturating_add(version_growth);
                size = size.saturating_add(overwrite.map_or_else(estimate, exact));
                if overwrite.is_none_or(|old| value.len() > old.freed_value_bytes) {
                    slack = 0;
                }
            }
            if let Some(overwrite) = overwrite {
                size = size.saturating_sub(overwrite.freed);
            }
        }
        if size > used && size > limit.saturating_add(slack) {
            return Err(CommandError::MapFull { size, limit });
        }
        Ok(())
    }

    /// Checks writes of distinct keys as a whole. If all are acceptable, returns their stamp.
    pub(super) fn admit(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        writes: &[LocalWrite<'_>],
    ) -> Result<Stamp, CommandError> {
        if let Some(ahead) = clocks.next_stamp_excess(env, members, effects) {
            return Err(CommandError::ClockAhead { ahead });
        }
        let is_increment = |it: &LocalWrite<'_>| matches!(it.others, Siblings::Keep(_));
        // Even an increment without a TTL may join a counter that expires.
        let stamping = if writes.iter().any(is_increment) {
            Stamping::Increment
        } else if let Some(ttl) = writes.iter().filter_map(|it| it.put.lifetime).min() {
            clocks.check_ttl(env, members, effects, Duration::from_millis(ttl))?;
            Stamping::TtlStart
        } else {
            Stamping::Hybrid
        };
        let next = self.next_stamp(env, effects, stamping);
        let mut max_bytes = 0_usize;
        for &write in writes {
            let LocalWrite { put, others, .. } = write;
            let (siblings, size) = self.estimate(next, write);
            if siblings > 1 && matches!(others, Siblings::Refuse) {
                return Err(CommandError::Unresolved { siblings });
            }
            max_bytes = max_bytes.saturating_add(put.value.map_or(0, |_| size));
        }
        self.check_capacity(
            env,
            members,
            next,
            writes,
            max_bytes,
            &CapacityForecast::default(),
        )?;
        Ok(self.begin_write(env, effects, stamping))
    }

    /// The stamp that [`begin_write`](Self::begin_write) would return.
    pub(super) fn next_stamp(&self, env: &Env, effects: &Effects, stamping: Stamping) -> Stamp {
        let hybrid = effects.hlc.next(&env.clock, env.now);
        let lead_ms = match stamping {
            Stamping::Hybrid => return hybrid,
            Stamping::Increment => 0,
            Stamping::TtlStart => self.expiry_clock.lag_ms(env, &self.map),
        };
        self.expiry_clock
            .next_stamp(env, &self.map, hybrid, lead_ms)
    }

    /// Prepares the own log for a write, and returns its stamp.
    pub(super) fn begin_write(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        stamping: Stamping,
    ) -> Stamp {
        keep_own_log_open(env, effects, &mut self.map, OwnLog::Sound);
        debug_assert!(!self.map.is_outdated(), "other nodes accept the own log");
        let stamp = self.next_stamp(env, effects, stamping);
        let hybrid = effects.hlc.tick(&env.clock, env.now);
        if stamp > hybrid {
            // The expiry clock is within the allowed skew, so this is never refused.
            let _ = effects.hlc.observe(&env.clock, env.now, stamp);
        }
        self.expiry_clock.on_write(stamp, hybrid);
        stamp
    }

    fn write(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        write: LocalWrite<'_>,
    ) -> Result<(), CommandError> {
        let stamp = self.admit(env, members, clocks, effects, &[write])?;
        self.map.put(stamp, write.key, write.put);
        self.on_written(env, effects);
        Ok(())
    }

    pub(super) fn on_written(&mut self, env: &Env, effects: &mut Effects) {
        self.reclaim.enforce_limit(env, &mut self.map);
        effects.flush_soon(env);
        self.emit_changes(effects);
    }

    /// Limits change events to keys with one of these prefixes.
    pub(crate) fn watch(&mut self, prefixes: Vec<Key>) -> Result<(), CommandError> {
        if prefixes.len() > MAX_WATCHED {
            return Err(CommandError::TooManyWatched);
        }
        self.map.filter_changes(prefixes);
        Ok(())
    }

    /// Emits events for the replica's queued changes.
    pub(super) fn emit_changes(&mut self, effects: &mut Effects) {
        while let Some(change) = self.map.poll_change() {
            let event = match change {
                MapChange::Value(changed) => Event::MapChanged {
                    key: changed.key,
                    old: changed.old,
                    new: changed.new,
                    writer: changed.writer,
                    stamp: changed.stamp,
                },
                MapChange::Conflict(conflict) => {
                    count(&mut effects.metrics.map_conflicts);
                    Event::Conflict {
                        key: conflict.key,
                        standing: conflict.standing,
                        lost: conflict.lost,
                    }
                }
                MapChange::Dropped(value) => {
                    let DroppedValue { key, dropped } = *value;
                    count(&mut effects.metrics.map_values_dropped);
                    Event::MapDropped { key, dropped }
                }
                MapChange::DroppedSummary(count) => {
                    let total = &mut effects.metrics.map_values_dropped;
                    *total = total.saturating_add(count);
                    Event::MapDroppedSummary { count }
                }
                MapChange::Lagged => Event::MapLagged,
            };
            effects.emit(event);
        }
    }
}
