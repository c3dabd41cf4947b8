//! Finds a time that has certainly passed, so that expired values need not be held for their whole
//! TTL (rule M4a). Processes may live shorter than that.

use core::time::Duration;

use crate::base::time::{Instant, UnixTime};
use crate::context::{Env, Members};
use crate::model::membership::MemberState;
use crate::model::membership::loss::Census;
use crate::protocol::clock_skew::ClockSkew;

/// How long the clocks of the peers must confirm a time.
const CONFIRMED_INTERVALS: u32 = 60;

/// How long the clock of a node without peers must stay beyond a time. Nothing else checks it.
pub(super) const UNCONFIRMED_WAIT: Duration = Duration::from_mins(20);

/// Checks one candidate time after another.
#[derive(Debug, Default)]
pub(super) struct Overdue {
    /// A time that no known clock has been before, and since when.
    candidate: Option<(UnixTime, Instant)>,
}

impl Overdue {
    /// Returns a time once it has stood for long enough. `voters` is the size of the whole cluster.
    /// O(members) unless all are live.
    pub(super) fn on_round(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        voters: usize,
    ) -> Option<UnixTime> {
        // A node whose seeds have not answered has peers, although it knows none.
        let wait = if voters <= 1 && members.is_learned {
            UNCONFIRMED_WAIT
        } else if clocks.knows_peer_clock(env) && is_in_majority(members, voters) {
            env.intervals(CONFIRMED_INTERVALS).min(UNCONFIRMED_WAIT)
        } else {
            self.candidate = None;
            return None;
        };
        let [earliest, _] = clocks.range(env);
        let unchecked_ms = clocks.unconfirmed_advance_ms();
        let earliest = UnixTime::from_millis(earliest.as_millis().saturating_sub(unchecked_ms));
        let (time, since) = self.candidate.unwrap_or((earliest, env.now));
        let time = time.min(earliest);
        if env.now - since < wait {
            self.candidate = Some((time, since));
            return None;
        }
        self.candidate = Some((earliest, env.now));
        Some(time)
    }
}

/// Members that have left are not behind a partition, so they do not count.
fn is_in_majority(members: &Members, voters: usize) -> bool {
    let table = &members.table;
    let has_majority_of = |size: usize| !Census::among(table.live_len(), size).may_be_cut_off();
    if has_majority_of(voters) {
        return true;
    }
    let left = table.iter().filter(|it| it.state() == MemberState::Left);
    let staying = table.live_len().saturating_add(table.down_len());
    has_majority_of(voters.saturating_sub(left.count()).max(staying))
}
