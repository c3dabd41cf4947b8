//! The members whose logs changed recently on this node.
//!
//! SYNs advertise them, because they explain most differences between two tables.
//!
//! # Invariants
//!
//! - Each member appears once, with the time of its latest change.
//! - The list is sorted by time and holds at most [`MAX_RECENT_CHANGES`] members.

use core::time::Duration;

use crate::base::bounded::Bounded;
use crate::base::identity::NodeId;
use crate::base::time::Instant;

/// How many members are remembered.
pub(crate) const MAX_RECENT_CHANGES: usize = 32;

/// Members and when their logs changed, the latest change last.
#[derive(Debug, Default)]
pub(crate) struct RecentChanges(Bounded<(NodeId, Instant), MAX_RECENT_CHANGES>);

impl RecentChanges {
    /// Records that a member's log has changed.
    pub(crate) fn record(&mut self, id: NodeId, now: Instant) {
        debug_assert!(self.0.last().is_none_or(|(_, at)| *at <= now));
        self.0.take_first(|(other, _)| *other == id);
        self.0.push((id, now));
    }

    /// Keeps only the members that satisfy `keep`.
    pub(crate) fn retain(&mut self, keep: impl Fn(NodeId) -> bool) {
        self.0.retain(|(id, _)| keep(*id));
    }

    /// The members whose logs changed no longer than `within` ago, the latest change first.
    pub(crate) fn since(
        &self,
        now: Instant,
        within: Duration,
    ) -> impl Iterator<Item = NodeId> + '_ {
        let fresh = move |(_, at): &&(NodeId, Instant)| now - *at <= within;
        self.0.iter().rev().take_while(fresh).map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::vec::Vec;

    #[test]
    fn lists_each_member_once_newest_first() {
        let mut recent = RecentChanges::default();
        let at = |n| Instant::from_nanos(n);
        let id = NodeId::from_u64;
        for (n, who) in [(0, 1), (10, 2), (20, 1), (30, 3)] {
            recent.record(id(who), at(n));
        }
        let within = |nanos| {
            recent
                .since(at(30), Duration::from_nanos(nanos))
                .collect::<Vec<_>>()
        };
        assert_eq!(within(100), [id(3), id(1), id(2)]);
        assert_eq!(within(10), [id(3), id(1)]);
        for n in 0..100 {
            recent.record(id(n), at(40));
        }
        assert_eq!(
            recent.since(at(40), Duration::ZERO).count(),
            MAX_RECENT_CHANGES
        );
    }
}
