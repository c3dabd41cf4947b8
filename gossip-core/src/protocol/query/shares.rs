//! The limits on incoming requests, and each requester's and topic's share of them (rule Q7).
//!
//! A request is admitted if more is free than its requester and its topic use together. One member
//! can thus take a third of a limit with one topic, and a flood always leaves room for a quieter
//! member or topic.

use alloc::collections::BTreeMap;

use crate::base::identity::NodeId;
use crate::base::key_value::Key;

const REQUEST_LIMITS: Usage = Usage {
    // Each takes about 500 bytes.
    open: 3 << 15,
    unread: 3072,
    bytes: 64 << 20,
};

/// What some requests hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    /// The number that are unanswered.
    pub(super) open: usize,
    /// Those of them that the application has not taken.
    pub(super) unread: usize,
    /// The size of the large payloads among those, including parts that have yet to arrive.
    pub(super) bytes: usize,
}

impl Usage {
    fn combine(self, other: Self, operation: fn(usize, usize) -> usize) -> Self {
        Self {
            open: operation(self.open, other.open),
            unread: operation(self.unread, other.unread),
            bytes: operation(self.bytes, other.bytes),
        }
    }

    fn plus(self, other: Self) -> Self {
        self.combine(other, usize::saturating_add)
    }

    fn minus(self, other: Self) -> Self {
        self.combine(other, usize::saturating_sub)
    }
}

/// See the [module](self). No entry is zero.
#[derive(Debug, Default)]
pub(super) struct Shares {
    total: Usage,
    by_requester: BTreeMap<NodeId, Usage>,
    by_topic: BTreeMap<Key, Usage>,
}

impl Shares {
    /// Counts a request if it is admitted. Returns whether it is.
    pub(super) fn try_add(&mut self, requester: NodeId, topic: &Key, usage: Usage) -> bool {
        let of_requester = self.by_requester.get(&requester).copied();
        let of_requester = of_requester.unwrap_or_default();
        let of_topic = self.by_topic.get(topic).copied().unwrap_or_default();
        let needed = of_requester.plus(of_topic).plus(usage);
        let free = REQUEST_LIMITS.minus(self.total);
        let has_bytes = usage.bytes == 0 || needed.bytes <= free.bytes;
        if needed.open > free.open || needed.unread > free.unread || !has_bytes {
            return false;
        }
        self.total = self.total.plus(usage);
        self.by_requester
            .insert(requester, of_requester.plus(usage));
        self.by_topic.insert(topic.clone(), of_topic.plus(usage));
        true
    }

    /// The taken requests of the requester, or those of the topic if they are fewer.
    #[cfg(feature = "unstable-hosting")]
    pub(super) fn taken(&self, requester: NodeId, topic: &Key) -> usize {
        let taken = |share: Option<&Usage>| share.map_or(0, |it| it.open.saturating_sub(it.unread));
        taken(self.by_requester.get(&requester)).min(taken(self.by_topic.get(topic)))
    }

    pub(super) fn remove(&mut self, requester: NodeId, topic: &Key, usage: Usage) {
        self.total = self.total.minus(usage);
        subtract(&mut self.by_requester, &requester, usage);
        subtract(&mut self.by_topic, topic, usage);
    }
}

fn subtract<K: Ord>(shares: &mut BTreeMap<K, Usage>, key: &K, usage: Usage) {
    if let Some(share) = shares.get_mut(key) {
        *share = share.minus(usage);
        if *share == Usage::default() {
            shares.remove(key);
        }
    }
}
