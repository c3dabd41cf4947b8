//! Watches of member state, which combine changes of the map and of the member table.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

use super::machine::Node;
use super::member_state::{StateOwner, StateSnapshot};
use super::members_revision::MembersRevision;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::model::replica::Section;

/// An item of a watch of [member state](crate::member_state). It concerns one member, and never
/// shows part of an atomic update.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateUpdate {
    /// The member as it is now or, if it was removed, as it was last reported.
    pub owner: StateOwner,
    /// What has happened to its keys under the watched prefix.
    pub change: StateChange,
}

/// What a [`StateUpdate`] reports. Keys include the watched prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateChange {
    /// All of the owner's entries. They replace everything that was reported of it before.
    Snapshot(BTreeMap<Key, Value>),
    /// The keys that were written since the owner's previous update, each with its current value,
    /// or `None` if it was deleted or has expired. Empty if only the owner's status or address has
    /// changed.
    Changes(BTreeMap<Key, Option<Value>>),
    /// All of the owner's entries are gone, usually because it has left, restarted or been removed.
    Ended,
}

impl StateUpdate {
    /// Updates a copy of the watched state. The copy lists no member without entries.
    pub fn apply_to(self, copy: &mut BTreeMap<NodeId, StateSnapshot>) {
        let Self { owner, change } = self;
        let old = copy.remove(&owner.id);
        let mut entries = old.map(|it| it.entries).unwrap_or_default();
        match change {
            StateChange::Snapshot(snapshot) => entries = snapshot,
            StateChange::Changes(changes) => {
                for (key, value) in changes {
                    match value {
                        Some(value) => entries.insert(key, value),
                        None => entries.remove(&key),
                    };
                }
            }
            StateChange::Ended => entries.clear(),
        }
        if !entries.is_empty() {
            copy.insert(owner.id, StateSnapshot { owner, entries });
        }
    }
}

/// The position of a watch that [`Node::begin_state_watch`] has started. It is valid only for that
/// node.
#[derive(Debug)]
#[must_use = "the node tracks changes until `Node::end_state_watch`"]
pub struct StateWatcher {
    id: u64,
    prefix: String,
    followed: BTreeMap<NodeId, Section>,
    /// The owners that the consumer knows, as they were last reported.
    reported: BTreeMap<NodeId, StateOwner>,
    /// The members that the current pass has yet to examine. Passes keep a busy owner from
    /// starving the others.
    pass: BTreeSet<NodeId>,
    /// The revisions of the members and of the sections when the pass began.
    revision: Option<(MembersRevision, u64)>,
}

#[cfg(feature = "unstable-hosting")]
impl StateWatcher {
    pub(super) const fn id(&self) -> u64 {
        self.id
    }
}

impl Node {
    /// Starts to watch the keys that start with `prefix` in the state of all members, including
    /// this node. Drain [`Node::poll_state_watch`] after each input.
    pub fn begin_state_watch(&mut self, prefix: &str) -> StateWatcher {
        StateWatcher {
            id: self.shared_map.section_watches().add(prefix),
            prefix: prefix.into(),
            followed: BTreeMap::new(),
            reported: BTreeMap::new(),
            pass: BTreeSet::new(),
            revision: None,
        }
    }

    /// Ends a watch.
    pub fn end_state_watch(&mut self, watcher: StateWatcher) {
        self.shared_map.section_watches().remove(watcher.id);
    }

    /// Returns the next update of a watch, or `None` if there is none until the next input.
    ///
    /// A member is first reported with a snapshot, once it has a key under the prefix. A consumer
    /// that polls rarely skips intermediate values, and gets a new snapshot of a member that has
    /// changed more than 4,096 keys meanwhile.
    pub fn poll_state_watch(&mut self, watcher: &mut StateWatcher) -> Option<StateUpdate> {
        loop {
            if watcher.pass.is_empty() {
                self.begin_pass(watcher);
            }
            let owner = watcher.pass.pop_first()?;
            if let Some(update) = self.update_of(watcher, owner) {
                return Some(update);
            }
        }
    }

    /// If this changes, any watch may have an update.
    pub(crate) fn state_revision(&self) -> (MembersRevision, u64) {
        let sections = self.shared_map.map().section_watches().revision();
        (self.members_revision(), sections)
    }

    fn begin_pass(&self, watcher: &mut StateWatcher) {
        let map = self.shared_map.map();
        let changed = map.section_watches().changed(watcher.id);
        watcher.pass.extend(changed.map(|section| section.owner));
        let (members, sections) = self.state_revision();
        let before = watcher.revision.take().filter(|(_, it)| *it == sections);
        match before.and_then(|(before, _)| self.members_between(&before, &members)) {
            Some(ids) => watcher.pass.extend(ids),
            None => {
                watcher.pass.extend(map.sections().map(|(it, _)| it.owner));
                watcher.pass.extend(watcher.followed.keys());
            }
        }
        watcher.revision = Some((members, sections));
    }

    /// Makes a watch follow an owner's current section, and takes its changed keys. `None` if they
    /// are unknown.
    fn take_changed_keys(
        &mut self,
        watcher: &mut StateWatcher,
        owner: NodeId,
        section: Option<Section>,
    ) -> Option<BTreeSet<Key>> {
        let watches = self.shared_map.section_watches();
        if watcher.followed.get(&owner) == section.as_ref() {
            return watches.take(watcher.id, section?);
        }
        if let Some(old) = watcher.followed.remove(&owner) {
            watches.unfollow(watcher.id, old);
        }
        watches.follow(watcher.id, section?);
        watcher.followed.insert(owner, section?);
        None
    }

    fn update_of(&mut self, watcher: &mut StateWatcher, id: NodeId) -> Option<StateUpdate> {
        let section = self.member(id).and_then(|member| member.section());
        let keys = self.take_changed_keys(watcher, id, section);
        let Some(member) = self.member(id).filter(|_| section.is_some()) else {
            let last = watcher.reported.remove(&id)?;
            let owner = self.member(id).map_or(last, StateOwner::from);
            return Some(StateUpdate {
                owner,
                change: StateChange::Ended,
            });
        };
        let (owner, reported) = (StateOwner::from(member), watcher.reported.get(&id));
        let change = match keys {
            Some(keys) if keys.is_empty() && reported.is_none_or(|it| *it == owner) => return None,
            Some(keys) if reported.is_some() => {
                let read = |key: Key| {
                    let value = member.state(key.as_str()).map(|it| it.to_value());
                    (key, value)
                };
                StateChange::Changes(keys.into_iter().map(read).collect())
            }
            _ => {
                let entries = member.state_snapshot(&watcher.prefix).entries;
                if entries.is_empty() && reported.is_none() {
                    return None;
                }
                StateChange::Snapshot(entries)
            }
        };
        watcher.reported.insert(id, owner.clone());
        Some(StateUpdate { owner, change })
    }
}
