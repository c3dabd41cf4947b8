//! The consumers of topics, indexed both ways.

use alloc::collections::{BTreeMap, BTreeSet};

use super::waiters::WaiterId;
use crate::base::key_value::Key;

#[derive(Debug, Default)]
pub(super) struct Consumers {
    topics: BTreeMap<WaiterId, Key>,
    by_topic: BTreeMap<Key, BTreeSet<WaiterId>>,
}

impl Consumers {
    pub(super) fn insert(&mut self, id: WaiterId, topic: Key) {
        self.by_topic.entry(topic.clone()).or_default().insert(id);
        self.topics.insert(id, topic);
    }

    /// Removes a consumer, and returns its topic.
    pub(super) fn remove(&mut self, id: WaiterId) -> Option<Key> {
        let topic = self.topics.remove(&id)?;
        let ids = self.by_topic.get_mut(&topic)?;
        ids.remove(&id);
        if ids.is_empty() {
            self.by_topic.remove(&topic);
        }
        Some(topic)
    }

    pub(super) fn of(&self, topic: &Key) -> impl Iterator<Item = WaiterId> + use<'_> {
        self.by_topic.get(topic).into_iter().flatten().copied()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = WaiterId> {
        self.topics.keys().copied()
    }
}
