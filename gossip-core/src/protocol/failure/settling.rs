//! Whether a member has run for long enough to vote (rule F23).
//!
//! A member needs `FIRST_VOTE_INTERVALS` to find a dead neighbour silent. Until it has *settled* in
//! this way, the absence of its votes means nothing.

use super::timing::FIRST_VOTE_INTERVALS;
use crate::base::identity::{Generation, NodeId};
use crate::base::time::{UnixTime, millis};
use crate::context::{Env, Members};

/// The time that a first vote takes, counted back from a reading of a clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Settling {
    pub(super) now: UnixTime,
    pub(super) millis: u64,
}

impl Settling {
    pub(super) fn at(env: &Env, now: UnixTime) -> Self {
        Self {
            now,
            millis: millis(env.intervals(FIRST_VOTE_INTERVALS)),
        }
    }

    pub(super) fn by_wall_clock(env: &Env) -> Self {
        Self::at(env, env.clock.wall(env.now))
    }

    /// Whether a member has had time to vote since `time`.
    pub(super) const fn has_passed_since(self, time: UnixTime) -> bool {
        self.now.as_millis().saturating_sub(time.as_millis()) >= self.millis
    }

    /// Whether a member has had time to vote since it started as `generation`.
    pub(super) fn is_over_for(self, generation: Generation) -> bool {
        self.has_passed_since(generation.stamp().time())
    }
}

/// Whether a member has run for long enough to vote, by this node's wall clock.
pub(super) fn is_settled(env: &Env, members: &Members, id: NodeId) -> bool {
    let (generation, _) = members.known(id);
    Settling::by_wall_clock(env).is_over_for(generation)
}

/// Whether a live member of this one's datacenter has run for long enough to vote. Otherwise, the
/// live ones may be all that has returned from a power cut.
pub(super) fn has_settled_member(env: &Env, members: &Members, id: NodeId) -> bool {
    let mut live = members.table.local_ring(id).live().iter();
    live.any(|it| is_settled(env, members, *it))
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::protocol::testing::context;

    #[test]
    fn settling_takes_twelve_intervals_however_short_and_whatever_the_date() {
        let context = context(|config| config.interval = Duration::from_millis(200));
        for start in [0, 1_700_000_000_000] {
            let has_settled_after = |elapsed| {
                let settling = Settling::at(&context.env, UnixTime::from_millis(start + elapsed));
                settling.has_passed_since(UnixTime::from_millis(start))
            };
            assert!(!has_settled_after(2399));
            assert!(has_settled_after(2400));
        }
    }
}
