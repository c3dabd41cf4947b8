//! Maintains each member's flap history, and derives the flap damping from it (rule F43).
//!
//! Damping applies to the kind of silence that has caused it. Failures together with other members
//! point to a link, and do not delay the verdict on a member that falls silent alone.

use core::time::Duration;

use super::machine::Failure;
use super::observation::{Damping, Observation};
use super::timing::STEADY_INTERVALS;
use crate::base::identity::NodeId;
use crate::context::{Env, Members};
use crate::model::membership::member::Record;
use crate::model::membership::ownership::{FlapFields, Group};

/// The intervals beyond `acceptable_pause` to which damping may extend a timeout. A pause widens the
/// threshold too, so doubling that without a limit would count each pause twice.
const MAX_DAMPED_INTERVALS: f64 = 7.0;

/// The longest timeout that damping gives: 10.5 s by default.
fn max_damped_timeout(env: &Env) -> Duration {
    let intervals = env.config.acceptable_pause + MAX_DAMPED_INTERVALS;
    env.config.interval.mul_f64(intervals)
}

/// The permission to write a member's flap history: how often it went down and came back up.
pub(crate) struct FlapKey(());

impl Group for FlapFields {
    type Key = FlapKey;
}

impl Failure {
    /// Updates the history of a member that is about to go down.
    pub(super) fn record_failure(&self, env: &Env, record: &mut Record) {
        let observation = self.observation(record.id());
        let is_damped = observation.is_some_and(Observation::is_damped);
        if !is_damped && env.now - record.since() > env.intervals(STEADY_INTERVALS) {
            record.forget_recent_flaps(FlapKey(()));
        }
        let is_shared = match observation {
            Some(it) if it.heard().is_some() => self.is_silence_shared(env, it),
            _ => self.has_anybody_just_fallen_silent(env),
        };
        // This node's own outage is no habit of the member. Damping does not apply after a refusal,
        // so counting one would only delay the verdict on a real crash.
        if self.stalls.is_stalled(env) || observation.is_some_and(Observation::is_refused) {
            record.excuse_next_flap(FlapKey(()));
        } else if !is_shared {
            record.count_lone_failure(FlapKey(()));
        }
    }

    /// Whether another observed member stopped responding together with this one.
    pub(super) fn is_silence_shared(&self, env: &Env, observation: &Observation) -> bool {
        let mut others = self.observations.iter();
        others.any(|it| it.shares_silence_of(observation, env.config.interval))
    }
}

/// Renews the damping of a member that is heard, if it would have been suspected without it.
pub(super) fn on_heard(env: &Env, observation: &mut Observation) {
    if observation.relies_on_damping(env.now) {
        observation.prolong_damping(env.in_intervals(STEADY_INTERVALS));
    }
}

/// Counts a flap: a down member has come up again.
pub(super) fn on_recovery(members: &mut Members, id: NodeId) {
    if let Some(record) = members.table.get_mut(id) {
        record.count_flap(FlapKey(()));
    }
}

/// Resets the count of recent recoveries of a member that has restarted.
pub(super) fn on_restart(members: &mut Members, id: NodeId) {
    if let Some(record) = members.table.get_mut(id) {
        record.forget_recent_flaps(FlapKey(()));
    }
}

/// Returns how much a member's timeouts are extended because it has repeatedly gone down and come
/// back up.
pub(super) fn damping(env: &Env, members: &Members, id: NodeId) -> Damping {
    members
        .table
        .get(id)
        .map_or(Damping::default(), |record| Damping {
            doublings: record
                .lone_failures()
                .min(record.recent_flaps())
                .saturating_sub(1),
            shared_doublings: record.recent_flaps().saturating_sub(1),
            until: record.since() + env.intervals(STEADY_INTERVALS),
            max_timeout: max_damped_timeout(env),
        })
}
