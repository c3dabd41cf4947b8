//! Whether all live members show the same value of an attribute.
//!
//! Every member publishes its own value, and every node compares what the members have published. So
//! whatever a member shows here, it has written itself. Cassandra agrees on a schema in this way. An
//! acknowledgement by the others of what one node wrote would cost as much and say less.
//!
//! # Invariants of a watched attribute
//!
//! - A digest is kept of each member that counts, and of no other.
//! - `counts` says how many members show each digest, and holds no zero.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use rand_core::Rng;
use siphasher::sip::SipHasher24;

use super::Standing;
use crate::command::{CommandError, Key, MAX_WATCHED, Value};
use crate::context::Context;
use crate::event::Event;
use crate::identity::NodeId;
use crate::membership::{Condition, Record, Table};
use crate::state::attribute::Declared;

/// What the live members show of one attribute. Members that are still joining do not count.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Agreement {
    /// How far this node has come. It can tell of an agreement only while it is up.
    pub standing: Standing,
    /// Each value that is shown, with the members that show it. The value that this node shows comes
    /// first, then the others in their order.
    pub shown: Vec<Shown>,
}

/// A value, and the members that show it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Shown {
    /// The value, or `None` of members without the attribute.
    pub value: Option<Value>,
    /// The members, in the order of their ids.
    pub members: Vec<NodeId>,
}

impl Agreement {
    /// Whether all members show the same value, or none shows any. A node that has not joined yet or is
    /// leaving says no: it does not know what the others show, or it is no longer one of them.
    #[must_use]
    pub fn is_reached(&self) -> bool {
        self.standing == Standing::Up && self.shown.len() <= 1
    }

    /// How many members show what this node shows, itself included.
    #[must_use]
    pub fn agreeing(&self) -> usize {
        self.shown.first().map_or(0, |shown| shown.members.len())
    }

    /// The members that show something else than this node.
    pub fn differing(&self) -> impl Iterator<Item = NodeId> + '_ {
        let others = self.shown.iter().skip(1);
        others.flat_map(|shown| &shown.members).copied()
    }
}

/// The attributes whose agreement is tracked: the application is told of it, or somebody waits for it.
#[derive(Debug, Default)]
pub(crate) struct Watches(Vec<Watch>);

/// One watched attribute.
#[derive(Debug)]
struct Watch {
    key: Key,
    /// Whether the application wants to be told.
    tells: bool,
    /// How many wait for agreement.
    waits: usize,
    /// Makes the digests.
    digest: SipHasher24,
    /// A digest of what each member shows, by its id. A map of a second type would take kilobytes of flash.
    shown: BTreeMap<u64, u64>,
    /// How many members show each digest.
    counts: BTreeMap<u64, u64>,
    /// The digest on which all agree, as the application was told last.
    told: Option<u64>,
}

impl Watch {
    fn new(key: Key, digest: SipHasher24) -> Self {
        Self {
            key,
            tells: false,
            waits: 0,
            digest,
            shown: BTreeMap::default(),
            counts: BTreeMap::default(),
            told: None,
        }
    }

    fn is_agreed(&self) -> bool {
        self.counts.len() <= 1
    }

    /// The digest that all members show.
    fn agreed(&self) -> Option<u64> {
        let shown = self.counts.keys().next().copied();
        self.is_agreed().then(|| shown.unwrap_or_default())
    }

    /// Takes over what a member shows now; `None` if the member does not count any more.
    ///
    /// O(log members) if its value has changed, beyond the search in the member's own state.
    fn look(&mut self, id: NodeId, record: Option<&Record>) {
        let new = record.map(|record| {
            let value = record.log.get(self.key.as_str().as_bytes());
            // No value differs from an empty one: a digest of a value is never 0.
            value.map_or(0, |value| self.digest.hash(value) | 1)
        });
        let old = match new {
            Some(new) => self.shown.insert(id.as_u64(), new),
            None => self.shown.remove(&id.as_u64()),
        };
        if old == new {
            return;
        }
        if let Some(new) = new {
            let count = self.counts.entry(new).or_insert(0);
            *count = count.saturating_add(1);
        }
        if let Some(old) = old {
            self.uncount(old);
        }
        debug_assert!(self.counts.len() <= self.shown.len());
    }

    /// One member less shows a digest.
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

    /// Whether the counts add up. O(members).
    #[cfg(test)]
    fn check(&self) {
        let mut counts = BTreeMap::new();
        for digest in self.shown.values() {
            *counts.entry(*digest).or_insert(0) += 1;
        }
        assert_eq!(counts, self.counts);
    }
}

impl Watches {
    /// Whether all live members show the same of an attribute. `None` unless it is watched. O(1).
    pub(super) fn is_agreed(&self, key: &Key) -> Option<bool> {
        let watch = self.0.iter().find(|watch| watch.key == *key);
        watch.map(Watch::is_agreed)
    }

    /// Has the application told of agreement on an attribute. A second time changes nothing.
    ///
    /// # Errors
    /// [`CommandError::TooManyWatched`].
    pub(crate) fn watch(&mut self, context: &mut Context, key: &Key) -> Result<(), CommandError> {
        self.track(context, key)?.tells = true;
        Ok(())
    }

    /// One more waits for agreement on an attribute.
    ///
    /// # Errors
    /// [`CommandError::TooManyWatched`].
    pub(crate) fn begin_wait(
        &mut self,
        context: &mut Context,
        key: &Key,
    ) -> Result<(), CommandError> {
        let watch = self.track(context, key)?;
        watch.waits = watch.waits.saturating_add(1);
        Ok(())
    }

    /// The tracked attribute of this name, which is tracked from now on.
    fn track(&mut self, context: &mut Context, key: &Key) -> Result<&mut Watch, CommandError> {
        let known = self.0.iter().position(|watch| watch.key == *key);
        let at = match known {
            Some(at) => at,
            None => self.add(context, key.clone())?,
        };
        self.0.get_mut(at).ok_or(CommandError::TooManyWatched)
    }

    /// Tracks one more attribute. Returns its place.
    fn add(&mut self, context: &mut Context, key: Key) -> Result<usize, CommandError> {
        let at = self.0.len();
        if at >= MAX_WATCHED {
            return Err(CommandError::TooManyWatched);
        }
        // The digest has a key, so that nobody can pick two values that look the same.
        let digest = SipHasher24::new_with_keys(context.rng.next_u64(), context.rng.next_u64());
        let mut watch = Watch::new(key, digest);
        for record in counting(&context.table, context.own) {
            watch.look(record.id, Some(record));
        }
        self.0.push(watch);
        context.table.track_changes();
        Ok(at)
    }

    /// Tells the application no more of an attribute.
    pub(crate) fn unwatch(&mut self, context: &mut Context, key: &Key) {
        if let Some(watch) = self.0.iter_mut().find(|watch| watch.key == *key) {
            (watch.tells, watch.told) = (false, None);
        }
        self.forget_unused(context);
    }

    /// One of those that wait for agreement on an attribute waits no longer.
    pub(crate) fn end_wait(&mut self, context: &mut Context, key: &Key) {
        if let Some(watch) = self.0.iter_mut().find(|watch| watch.key == *key) {
            debug_assert!(watch.waits > 0, "each wait ends once");
            watch.waits = watch.waits.saturating_sub(1);
        }
        self.forget_unused(context);
    }

    fn forget_unused(&mut self, context: &mut Context) {
        self.0.retain(|watch| watch.tells || watch.waits > 0);
        if self.0.is_empty() {
            context.table.stop_tracking();
        }
    }

    /// Whether the invariants of all watched attributes hold. O(members).
    #[cfg(test)]
    pub(super) fn check(&self) {
        self.0.iter().for_each(Watch::check);
    }

    /// Brings the watched attributes up to date with the table, and tells the application what has
    /// changed, if this node is up.
    pub(super) fn review(&mut self, context: &mut Context, standing: Standing) {
        if self.0.is_empty() {
            return;
        }
        let changed = context.table.take_changes();
        for watch in &mut self.0 {
            for id in &changed {
                let record = context.table.get(*id);
                let record = record.filter(|record| counts(record, context.own));
                watch.look(*id, record);
            }
            if !watch.tells || standing != Standing::Up || watch.agreed() == watch.told {
                continue;
            }
            watch.told = watch.agreed();
            let key = watch.key.clone();
            context.tell(if watch.is_agreed() {
                Event::AgreementReached {
                    value: own_value(context, &key),
                    key,
                }
            } else {
                Event::AgreementLost { key }
            });
        }
    }
}

/// What the live members show of an attribute. O(size of all live members' state).
pub(crate) fn agreement(context: &Context, standing: Standing, key: &Key) -> Agreement {
    let key = key.as_str().as_bytes();
    let ours = context.own_log().and_then(|own| own.get(key));
    let mut members: BTreeMap<Option<&[u8]>, Vec<NodeId>> = BTreeMap::new();
    for record in counting(&context.table, context.own) {
        let value = record.log.get(key);
        members.entry(value).or_default().push(record.id);
    }
    let first = members.remove_entry(&ours);
    let shown = first.into_iter().chain(members);
    let shown = shown.map(|(value, members)| Shown {
        // Whatever is in a log has a legal size.
        value: value.and_then(|value| Value::new(value).ok()),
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

/// Whether a member's values count. It must be live. Another node must have announced itself, too.
fn counts(record: &Record, own: NodeId) -> bool {
    record.condition == Condition::Live
        && (record.id == own || record.declared() != Declared::Joining)
}

/// The value that this node shows of an attribute.
fn own_value(context: &Context, key: &Key) -> Option<Value> {
    Value::new(context.own_log()?.get(key.as_str().as_bytes())?).ok()
}
