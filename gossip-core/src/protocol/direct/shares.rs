//! Divides the limit on pending messages among members and topics.
//!
//! The share of each shrinks with the free capacity (dynamic thresholds, Choudhury and Hahne 1998),
//! so a stalled consumer always leaves some for the others.

use alloc::collections::BTreeMap;

use crate::base::identity::NodeId;
use crate::base::key_value::Key;

/// The numbers of pending messages. It holds no zero.
#[derive(Debug, Default)]
pub(super) struct Shares(BTreeMap<NodeId, Share>);

#[derive(Debug, Default)]
struct Share {
    total: usize,
    by_topic: BTreeMap<Key, usize>,
}

impl Shares {
    /// Whether another message may be sent while `free` slots remain (rule U7).
    pub(super) fn admits(&self, to: NodeId, topic: &Key, free: usize) -> bool {
        let load = self.0.get(&to).map_or(0, |share| {
            let of_topic = share.by_topic.get(topic).copied().unwrap_or(0);
            share.total.saturating_add(of_topic)
        });
        load < free.saturating_mul(2)
    }

    pub(super) fn add(&mut self, to: NodeId, topic: &Key) {
        let share = self.0.entry(to).or_default();
        share.total = share.total.saturating_add(1);
        let count = share.by_topic.entry(topic.clone()).or_default();
        *count = count.saturating_add(1);
    }

    pub(super) fn remove(&mut self, to: NodeId, topic: &Key) {
        let Some(share) = self.0.get_mut(&to) else {
            return debug_assert!(false, "every pending message is counted");
        };
        share.total = share.total.saturating_sub(1);
        match share.by_topic.get_mut(topic) {
            Some(count @ 2..) => *count = count.saturating_sub(1),
            _ => drop(share.by_topic.remove(topic)),
        }
        if share.total == 0 {
            self.0.remove(&to);
        }
    }
}
