//! Whether this node is cut off from its cluster (rule F52).
//!
//! A crash looks like a partition, so [`Census::side`] only says which side this node would be on.
//! Callers choose how far back they count and how long they wait, by the cost of being wrong.

#[cfg(test)]
mod model;

use core::time::Duration;

use super::member::{MemberState, Record, Reported};
use crate::base::time::Instant;
use crate::model::member_log::attribute::Declared;

/// The side that a node is on, if all the members that it misses are still running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// It has lost members, and no other remains.
    Alone,
    /// It has lost at least half of the members. Both sides of a tie are minorities.
    Minority,
    /// The answer depends on members that it has never seen running.
    Unknown,
    Majority,
}

/// The members on this node's side, and those that may be on another.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Census {
    /// Includes this node.
    pub(crate) present: usize,
    pub(crate) lost: usize,
    /// The members that were already absent when this process learned of them.
    pub(crate) unmet: usize,
}

impl Census {
    pub(crate) const fn new(present: usize, lost: usize) -> Self {
        Self {
            present,
            lost,
            unmet: 0,
        }
    }

    /// The census of a cluster that once had `size` members.
    pub(crate) const fn among(present: usize, size: usize) -> Self {
        Self::new(present, size.saturating_sub(present))
    }

    /// Discounts the lost members that others have replaced since `peak` members were live.
    #[cfg(any(feature = "map", test))]
    pub(crate) fn without_replaced(self, peak: usize) -> Self {
        let lost = self.lost.min(peak.saturating_sub(self.present));
        Self { lost, ..self }
    }

    pub(crate) const fn side(self) -> Side {
        if self.present > self.lost.saturating_add(self.unmet) {
            Side::Majority
        } else if self.present > self.lost {
            Side::Unknown
        } else if self.present > 1 {
            Side::Minority
        } else {
            Side::Alone
        }
    }

    pub(crate) const fn may_be_cut_off(self) -> bool {
        !matches!(self.side(), Side::Majority)
    }
}

/// The members that were marked down last, and those that outlasted them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberLoss {
    /// When the last of them was marked down.
    pub(crate) at: Instant,
    /// The members that have left since count as present.
    pub(crate) census: Census,
    span: Duration,
    has_met_any: bool,
}

impl MemberLoss {
    /// Finds the latest loss among the other members. It includes those that were marked down up to
    /// `span` before the last one. O(members).
    pub(crate) fn latest<'a, I>(others: impl Fn() -> I, span: Duration) -> Option<Self>
    where
        I: Iterator<Item = &'a Record>,
    {
        let has_met_any = others().any(was_met);
        let lost = others().filter(|it| is_lost(it, has_met_any));
        let at = lost.map(Record::since).max()?;
        let survivors = others().filter(|it| match it.state() {
            MemberState::Live => true,
            MemberState::Left => it.since() > at,
            MemberState::Down | MemberState::Removed => false,
        });
        let census = Census::new(survivors.count().saturating_add(1), 0);
        let mut loss = Self {
            at,
            census,
            span,
            has_met_any,
        };
        loss.census.lost = others().filter(|it| loss.includes(it)).count();
        Some(loss)
    }

    pub(crate) fn includes(&self, record: &Record) -> bool {
        is_lost(record, self.has_met_any) && self.at - record.since() <= self.span
    }
}

fn was_met(record: &Record) -> bool {
    record.reported() != Reported::Never || record.heard().is_some()
}

/// Whether a member is down and may still be running.
fn is_lost(record: &Record, has_met_any: bool) -> bool {
    record.state() == MemberState::Down
        && record.declared() != Declared::Leaving
        // A newcomer marks down every member that died before it started. It cannot tell those
        // from the others if it was cut off before it met anyone.
        && (was_met(record) || !has_met_any)
}
