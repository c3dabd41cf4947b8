//! The consumers of topics, indexed both ways.

use std::collections::{BTreeMap, BTreeSet};

use gossip_core::Key;

use crate::host::waiters::WaiterId;

#[derive(Debug, Default)]
pub(crate) struct Consumers {
    topics: BTreeMap<WaiterId, Key>,
    by_topic: BTreeMap<Key, BTreeSet<WaiterId>>,
}

impl Consumers {
    pub(crate) fn insert(&mut self, id: WaiterId, topic: Key) {
        self.by_topic.entry(topic.clone()).or_default().insert(id);
        self.topics.insert(id, topic);
    }

    /// Removes a consumer, and returns its topic.
    pub(crate) fn remove(&mut self, id: WaiterId) -> Option<Key> {
        let topic = self.topics.remove(&id)?;
        let ids = self.by_topic.get_mut(&topic)?;
        ids.remove(&id);
        if ids.is_empty() {
            self.by_topic.remove(&topic);
        }
        Some(topic)
    }

    pub(crate) fn of(&self, topic: &Key) -> impl Iterator<Item = WaiterId> + use<'_> {
        self.by_topic.get(topic).into_iter().flatten().copied()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = WaiterId> {
        self.topics.keys().copied()
    }
}
