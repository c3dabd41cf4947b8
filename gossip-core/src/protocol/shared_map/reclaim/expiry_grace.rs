//! How long an erased value is kept as a tombstone (rule M14b).
//!
//! Every replica that holds the value erases it by itself, so its tombstone serves only members that
//! are away. It spares them the list of live versions, and it hides their older concurrent values.

use core::time::Duration;

use crate::base::time::Instant;
use crate::context::{Env, Members};
use crate::model::membership::{MemberState, Record};

/// The time in which a write reaches every member, or a member that it misses is marked down.
const MIN_GRACE_INTERVALS: u32 = 60;

/// The longest grace period. A member that has been away for longer may never return.
const MAX_GRACE: Duration = Duration::from_secs(3600);

/// The time that a member may take to catch up after its return.
const RETURN_INTERVALS: u32 = 300;

/// A time during which some member was always away, or had just returned.
#[derive(Clone, Copy, Debug)]
struct Absence {
    began: Instant,
    /// The last round in which a member was away.
    latest: Instant,
}

/// The grace period of erased values.
#[derive(Debug, Default)]
pub(crate) struct ExpiryGrace {
    absence: Option<Absence>,
    current: Option<Duration>,
}

impl ExpiryGrace {
    /// `None` while this node may not know who is away, or holds no erased value.
    pub(super) const fn current(&self) -> Option<Duration> {
        self.current
    }

    /// Suspends the early collection until the next [`on_round`](Self::on_round).
    pub(crate) const fn suspend(&mut self) {
        self.current = None;
    }

    /// Extends the grace period to the values that have expired since a member went away.
    /// O(members) unless all are live.
    pub(crate) fn on_round(&mut self, env: &Env, members: &Members) {
        self.absence
            .take_if(|it| env.now - it.latest > env.intervals(RETURN_INTERVALS));
        if let Some(since) = earliest_departure(env, members) {
            self.absence = Some(Absence {
                began: self.absence.map_or(since, |it| it.began.min(since)),
                latest: env.now,
            });
        }
        let away = self.absence.map_or(Duration::ZERO, |it| env.now - it.began);
        let grace = env.intervals(MIN_GRACE_INTERVALS).saturating_add(away);
        self.current = Some(grace.min(MAX_GRACE));
    }
}

/// When the first of the members went away that may still return.
fn earliest_departure(env: &Env, members: &Members) -> Option<Instant> {
    if members.table.are_all_live() {
        return None;
    }
    let away = (members.table.iter()).filter(|it| it.state() != MemberState::Live && it.has_map());
    let departures = away.map(Record::since);
    departures
        .filter(|since| env.now - *since < MAX_GRACE)
        .min()
}
