//! The latest loss of members, from which a node judges whether they have died or it is cut off
//! (rules F29 and N5b).

use core::time::Duration;

use super::member::{MemberState, Record, Reported};
use crate::base::time::Instant;
use crate::model::member_log::attribute::Declared;

/// The members that were marked down last, and those that outlasted them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Loss {
    /// When the last of them was marked down.
    pub(crate) at: Instant,
    /// The number of other members that are live, or have left since.
    pub(crate) survivors: usize,
    has_met_any: bool,
}

impl Loss {
    /// Finds the latest loss among the other members. O(members).
    pub(crate) fn latest<'a, I>(others: impl Fn() -> I) -> Option<Self>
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
        Some(Self {
            at,
            survivors: survivors.count(),
            has_met_any,
        })
    }

    /// Whether a member was lost at most `span` before the last one.
    pub(crate) fn includes(&self, record: &Record, span: Duration) -> bool {
        is_lost(record, self.has_met_any) && self.at.saturating_since(record.since()) <= span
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
