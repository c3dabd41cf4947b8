//! Agreement: whether all live members publish the same value of an attribute (rule A1).
//!
//! Each member publishes its own value and every node compares them, as in Cassandra's schema
//! agreement. Acknowledging one node's write would cost as much and prove less.
//!
//! # Invariants of a watched attribute
//!
//! - There is a digest for exactly the members that count.
//! - `counts` holds the number of members per digest, and never zero.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use rand_core::Rng;
use siphasher::sip::SipHasher24;

use super::standing::Standing;
use crate::api::command::{CommandError, MAX_WATCHED};
use crate::api::event::Event;
use crate::base::compact;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::Declared;
use crate::model::membership::{MemberState, Record, Table};

/// The values of one attribute among the live members, excluding those that are still joining.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Agreement {
    /// This node's lifecycle state. It can report agreement only while it is up.
    pub standing: Standing,
    /// Each distinct value, with the members that publish it. This node's value comes first, then
    /// the others in sorted order.
    pub shown: Vec<Shown>,
}

/// A value and the members that publish it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Shown {
    /// The value, or `None` for members without the attribute.
    pub value: Option<Value>,
    /// The members, in the order of their ids.
    pub members: Vec<NodeId>,
}

impl Agreement {
    /// Whether all members publish the same value, or none publishes any. False while this node is
    /// joining, since it does not know the other values, and once it is leaving.
    #[must_use]
    pub fn is_reached(&self) -> bool {
        self.standing == Standing::Up && self.shown.len() <= 1
    }

    /// The number of members that publish this node's value, including this node.
    #[must_use]
    pub fn agreeing(&self) -> usize {
        self.shown.first().map_or(0, |shown| shown.members.len())
    }

    /// The members whose value differs from this node's.
    pub fn differing(&self) -> impl Iterator<Item = NodeId> + '_ {
        let others = self.shown.iter().skip(1);
        others.flat_map(|shown| &shown.members).copied()
    }
}

/// The attributes whose agreement is tracked, for events or for waiters.
#[derive(Debug, Default)]
pub(crate) struct Watches(Vec<Watch>);

/// One watched attribute.
#[derive(Debug)]
struct Watch {
    key: Key,
    /// Whether the application has subscribed to events.
    is_subscribed: bool,
    /// The number of waiters.
    waits: usize,
    /// The keyed hasher for the digests.
    digest: SipHasher24,
    /// The digest of each member's value, by id.
    shown: compact::Map<NodeId, u64>,
    /// The number of members per digest.
    counts: compact::Map<u64, u64>,
    /// The digest of the value in the last `AgreementReached` event, unless agreement was lost
    /// since.
    reported: Option<u64>,
}

impl Watch {
    fn new(key: Key, digest: SipHasher24) -> Self {
        Self {
            key,
            is_subscribed: false,
            waits: 0,
            digest,
            shown: compact::Map::default(),
            counts: compact::Map::default(),
            reported: None,
        }
    }

    fn is_agreed(&self) -> bool {
        self.counts.len() <= 1
    }

    /// The digest on which all members agree, if any.
    fn agreed(&self) -> Option<u64> {
        let shown = self.counts.keys().next().copied();
        self.is_agreed().then(|| shown.unwrap_or_default())
    }

    /// Updates a member's digest. `record` is `None` if the member no longer counts.
    ///
    /// O(log members) if the value has changed, plus the search in the member's log.
    fn update(&mut self, id: NodeId, record: Option<&Record>) {
        let new = record.map(|record| {
            let value = record.log().get(self.key.as_str().as_bytes());
            // A value's digest is never 0, so an empty value differs from a missing one.
            value.map_or(0, |value| self.digest.hash(value) | 1)
        });
        let old = match new {
            Some(new) => self.shown.insert(id, new),
            None => self.shown.remove(&id),
        };
        if old == new {
            return;
        }
        if let Some(new) = new {
            if let Some(count) = self.counts.get_mut(&new) {
                *count = count.saturating_add(1);
            } else {
                self.counts.insert(new, 1);
            }
        }
        if let Some(old) = old {
            self.uncount(old);
        }
        debug_assert!(self.counts.len() <= self.shown.len());
    }

    /// Decrements the count of a digest.
    fn uncount(&mut self, old: u64) {
        let Some(count) = self.counts.get_mut(&old) else {
            debug_assert!(false, "a digest that was shown is counted");
            return;
        };
        debug_assert!(*count > 0);
        *count = count.saturating_sub(1);
        if *count == 0 {
            self.counts.remove(&old);
        }
    }

    /// Asserts that the counts are consistent. O(members).
    #[cfg(test)]
    fn check(&self) {
        let mut counts = BTreeMap::new();
        for digest in self.shown.values() {
            *counts.entry(*digest).or_insert(0) += 1;
        }
        assert!(self.counts.keys().zip(self.counts.values()).eq(&counts));
    }
}

impl Watches {
    /// Whether all live members agree on an attribute. `None` unless it is watched. O(1).
    pub(super) fn is_agreed(&self, key: &Key) -> Option<bool> {
        let watch = self.0.iter().find(|watch| watch.key == *key);
        watch.map(Watch::is_agreed)
    }

    /// Subscribes the application to agreement events for an attribute. Idempotent.
    ///
    /// # Errors
    /// [`CommandError::TooManyWatched`].
    pub(crate) fn watch(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        key: &Key,
    ) -> Result<(), CommandError> {
        self.track(env, members, effects, key)?.is_subscribed = true;
        Ok(())
    }

    /// Registers a waiter for agreement on an attribute.
    ///
    /// # Errors
    /// [`CommandError::TooManyWatched`].
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn begin_wait(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        key: &Key,
    ) -> Result<(), CommandError> {
        let watch = self.track(env, members, effects, key)?;
        watch.waits = watch.waits.saturating_add(1);
        Ok(())
    }

    /// Returns the watch of an attribute, creating it if necessary.
    fn track(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        key: &Key,
    ) -> Result<&mut Watch, CommandError> {
        let known = self.0.iter().position(|watch| watch.key == *key);
        let at = match known {
            Some(at) => at,
            None => self.add(env, members, effects, key.clone())?,
        };
        self.0.get_mut(at).ok_or(CommandError::TooManyWatched)
    }

    /// Adds a watch and returns its index.
    fn add(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        key: Key,
    ) -> Result<usize, CommandError> {
        let at = self.0.len();
        if at >= MAX_WATCHED {
            return Err(CommandError::TooManyWatched);
        }
        // The hash is keyed, so that a peer cannot choose values that collide.
        let digest = SipHasher24::new_with_keys(effects.rng.next_u64(), effects.rng.next_u64());
        let mut watch = Watch::new(key, digest);
        for record in counting(&members.table, env.own_id) {
            watch.update(record.id(), Some(record));
        }
        self.0.push(watch);
        members.table.track_changes();
        Ok(at)
    }

    /// Unsubscribes the application from an attribute.
    pub(crate) fn unwatch(&mut self, members: &mut Members, key: &Key) {
        if let Some(watch) = self.0.iter_mut().find(|watch| watch.key == *key) {
            (watch.is_subscribed, watch.reported) = (false, None);
        }
        self.forget_unused(members);
    }

    /// Unregisters a waiter.
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn end_wait(&mut self, members: &mut Members, key: &Key) {
        if let Some(watch) = self.0.iter_mut().find(|watch| watch.key == *key) {
            debug_assert!(watch.waits > 0, "each wait ends once");
            watch.waits = watch.waits.saturating_sub(1);
        }
        self.forget_unused(members);
    }

    fn forget_unused(&mut self, members: &mut Members) {
        self.0
            .retain(|watch| watch.is_subscribed || watch.waits > 0);
        if self.0.is_empty() {
            members.table.stop_tracking();
        }
    }

    /// Asserts the invariants of all watches. O(members).
    #[cfg(test)]
    pub(super) fn check(&self) {
        self.0.iter().for_each(Watch::check);
    }

    /// Updates the watches from the table and, if this node is up, emits the resulting events.
    pub(super) fn review(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        standing: Standing,
    ) {
        if self.0.is_empty() {
            return;
        }
        let changed = members.table.take_changes();
        for watch in &mut self.0 {
            for id in &changed {
                let record = members.table.get(*id);
                let record = record.filter(|record| counts(record, env.own_id));
                watch.update(*id, record);
            }
            if !watch.is_subscribed || standing != Standing::Up || watch.agreed() == watch.reported
            {
                continue;
            }
            watch.reported = watch.agreed();
            let key = watch.key.clone();
            effects.emit(if watch.is_agreed() {
                Event::AgreementReached {
                    value: own_value(env, members, &key),
                    key,
                }
            } else {
                Event::AgreementLost { key }
            });
        }
    }
}

/// Collects the live members' values of an attribute. O(size of all live members' state).
pub(crate) fn agreement(env: &Env, members: &Members, standing: Standing, key: &Key) -> Agreement {
    let key = key.as_str().as_bytes();
    let ours = members.own_log(env).and_then(|own| own.get(key));
    let mut by_value: BTreeMap<Option<&[u8]>, Vec<NodeId>> = BTreeMap::new();
    for record in counting(&members.table, env.own_id) {
        let value = record.log().get(key);
        by_value.entry(value).or_default().push(record.id());
    }
    let first = by_value.remove_entry(&ours);
    let shown = first.into_iter().chain(by_value);
    let shown = shown.map(|(value, members)| Shown {
        // Every value in a log has a valid size.
        value: value.and_then(Value::small),
        members,
    });
    Agreement {
        standing,
        shown: shown.collect(),
    }
}

/// The members whose values count.
fn counting(table: &Table, own: NodeId) -> impl Iterator<Item = &Record> {
    table.iter().filter(move |record| counts(record, own))
}

/// Whether a member's values count: it is live and, unless it is this node, no longer joining.
fn counts(record: &Record, own: NodeId) -> bool {
    record.state() == MemberState::Live
        && (record.id() == own || record.declared() != Declared::Joining)
}

/// This node's value of an attribute.
fn own_value(env: &Env, members: &Members, key: &Key) -> Option<Value> {
    Value::new(members.own_log(env)?.get(key.as_str().as_bytes())?).ok()
}
