//! What the application writes to the map, and what it is told of it.

use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use super::limits::max_map;
use super::machine::SharedMap;
use super::replica::{DroppedValue, MapChange, OwnLog, Put};
use super::upkeep::keep_own_log_open;
use crate::command::{CommandError, Key, MAX_WATCHED, Policy, Value};
use crate::context::{Context, count};
use crate::event::Event;
use crate::time::millis;

/// What a write does if there are several values.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Siblings {
    Refuse,
    Replace,
    Keep,
}

/// What a write of this policy does.
fn several(policy: Policy) -> Siblings {
    match policy {
        Policy::LastWriteWins | Policy::KeepSiblings => Siblings::Refuse,
        Policy::Merge => Siblings::Replace,
    }
}

impl SharedMap {
    /// The bytes of what lives, without those of tombstones.
    pub(crate) const fn live_bytes(&self) -> usize {
        self.map.bytes().saturating_sub(self.map.dead_bytes())
    }

    pub(crate) fn put(
        &mut self,
        context: &mut Context,
        key: &Key,
        value: &Value,
        policy: Policy,
        lifetime: Option<Duration>,
    ) -> Result<(), CommandError> {
        let value = Some(value.as_bytes());
        let lifetime = lifetime.map(millis);
        let put = Put {
            value,
            policy,
            lifetime,
        };
        self.write(context, key, put, several(policy))
    }

    /// Adds to a counter.
    pub(crate) fn add(
        &mut self,
        context: &mut Context,
        key: &Key,
        by: i64,
    ) -> Result<(), CommandError> {
        let name = key.as_str().as_bytes();
        if self.map.count(name).is_none() {
            return Err(CommandError::NoCounter);
        }
        let total = self.map.counted_here(name).saturating_add(by).to_string();
        let put = Put::value(total.as_bytes(), Policy::Merge);
        self.write(context, key, put, Siblings::Keep)
    }

    pub(crate) fn delete(&mut self, context: &mut Context, key: &Key) -> Result<(), CommandError> {
        let Some(policy) = self.policy_of(key) else {
            return Ok(());
        };
        self.write(context, key, Put::delete(policy), several(policy))
    }

    /// Replaces all siblings.
    pub(crate) fn resolve(
        &mut self,
        context: &mut Context,
        key: &Key,
        value: Option<&Value>,
    ) -> Result<(), CommandError> {
        let put = Put {
            value: value.map(Value::as_bytes),
            ..Put::delete(self.policy_of(key).unwrap_or_default())
        };
        self.write(context, key, put, Siblings::Replace)
    }

    /// The policy of the value that is read under a key.
    fn policy_of(&self, key: &Key) -> Option<Policy> {
        let reading = self.map.get(key.as_str().as_bytes());
        reading.map(|reading| reading.policy)
    }

    fn write(
        &mut self,
        context: &mut Context,
        key: &Key,
        put: Put<'_>,
        others: Siblings,
    ) -> Result<(), CommandError> {
        if let Some(ahead) = context.stamp_is_refused() {
            return Err(CommandError::ClockAhead { ahead });
        }
        let next = context.clock.next(context.now);
        let (siblings, size) = self.map.weigh(next, key, put.value);
        if siblings > 1 && others == Siblings::Refuse {
            return Err(CommandError::Unresolved { siblings });
        }
        let size = size.saturating_add(self.live_bytes());
        let limit = max_map(context);
        if put.value.is_some() && size > limit {
            return Err(CommandError::MapFull { size, limit });
        }
        keep_own_log_open(context, &mut self.map, OwnLog::Sound);
        debug_assert!(!self.map.is_outdated(), "other nodes accept the own log");
        let stamp = context.clock.tick(context.now);
        if others == Siblings::Keep {
            self.map.put_beside(stamp, key, put);
        } else {
            self.map.put(stamp, key, put);
        }
        self.relief.keep(context, &mut self.map);
        context.flush_soon();
        self.tell_changes(context);
        Ok(())
    }

    /// Has the application told of changes of keys that begin with one of these, and of no others.
    pub(crate) fn watch(&mut self, prefixes: Vec<Key>) -> Result<(), CommandError> {
        if prefixes.len() > MAX_WATCHED {
            return Err(CommandError::TooManyWatched);
        }
        self.watched = prefixes;
        Ok(())
    }

    /// Whether the application is told of a change. It is always told of a loss.
    fn is_watched(&self, change: &MapChange) -> bool {
        let key = match change {
            MapChange::Value(changed) => &changed.key,
            MapChange::Conflict(conflict) => &conflict.key,
            MapChange::Dropped(_) | MapChange::Lagged => return true,
        };
        let begins = |prefix: &Key| key.as_str().starts_with(prefix.as_str());
        self.watched.is_empty() || self.watched.iter().any(begins)
    }

    /// Tells the application what has changed.
    pub(super) fn tell_changes(&mut self, context: &mut Context) {
        while let Some(change) = self.map.poll_change() {
            if !self.is_watched(&change) {
                continue;
            }
            let event = match change {
                MapChange::Value(changed) => Event::MapChanged {
                    key: changed.key,
                    old: changed.old,
                    new: changed.new,
                    writer: changed.writer,
                    stamp: changed.stamp,
                },
                MapChange::Conflict(conflict) => {
                    count(&mut context.metrics.map_conflicts);
                    Event::Conflict {
                        key: conflict.key,
                        standing: conflict.standing,
                        lost: conflict.lost,
                    }
                }
                MapChange::Dropped(value) => {
                    let DroppedValue { key, dropped } = *value;
                    Event::MapDropped { key, dropped }
                }
                MapChange::Lagged => Event::MapLagged,
            };
            context.tell(event);
        }
    }
}
