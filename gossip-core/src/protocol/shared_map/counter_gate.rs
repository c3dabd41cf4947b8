//! All that counters need for a rolling upgrade from release 0.11.0 (rule M29f).

use super::reclaim::collection::is_chosen;
use super::reclaim::upkeep::keep_own_log_open;
use crate::base::capability::Capability;
use crate::context::{Effects, Env, Members};
use crate::model::replica::{Map, OwnLog, ReceiptLimits, RenewalPass};

/// The limits for the receipts of deletes. `None` while a member runs release 0.11.0, which would
/// ignore bases and receipts, and drop resets.
pub(super) fn receipt_limits(env: &Env, members: &Members) -> Option<ReceiptLimits> {
    let limits = ReceiptLimits {
        max_age: env.config.remove_after,
        max_count: usize::try_from(env.config.max_tombstones).unwrap_or(usize::MAX),
    };
    (!members.table.any_lacks(Capability::ExpiringCounters)).then_some(limits)
}

/// Renews the resets after a time with a member of release 0.11.0, whose replica may have dropped
/// them. They exist if that member was away, was not yet known or had been rolled back.
#[derive(Debug, Default)]
pub(crate) enum AfterUpgrade {
    /// The last such member may have been upgraded while this node was stopped.
    #[default]
    Started,
    Done,
    /// The pass has been waiting for this many rounds since the last such member was seen.
    Waiting(RenewalPass, u32),
    Renewing(RenewalPass),
}

impl AfterUpgrade {
    pub(super) fn on_round(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &mut Map,
    ) {
        if receipt_limits(env, members).is_none() {
            *self = Self::Waiting(map.begin_renewals(), 0);
            return;
        }
        match self {
            Self::Started => *self = Self::Waiting(map.begin_renewals().without_reminders(), 0),
            Self::Done => {}
            // One node goes first, so that the others find its reminders and write none.
            Self::Waiting(pass, rounds) => {
                *self = match is_chosen(members, effects, *rounds) {
                    true => Self::Renewing(*pass),
                    false => Self::Waiting(*pass, rounds.saturating_add(1)),
                };
            }
            Self::Renewing(pass) => {
                keep_own_log_open(env, effects, map, OwnLog::Sound);
                if !map.continue_renewals(pass) {
                    *self = Self::Done;
                }
            }
        }
    }
}
