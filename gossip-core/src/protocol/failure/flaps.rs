//! Maintains each member's flap history, and derives the flap damping from it (rule F43).

use super::observation::Damping;
use crate::base::identity::NodeId;
use crate::context::{Env, Members};
use crate::model::membership::member::Record;
use crate::model::membership::ownership::{FlapFields, Group};

/// The number of heartbeat intervals for which a recovered member must stay up before its earlier
/// failures stop extending its timeouts.
const STEADY_INTERVALS: u32 = 300;

/// The permission to write a member's flap history: how often it went down and came back up.
pub(crate) struct FlapKey(());

impl Group for FlapFields {
    type Key = FlapKey;
}

/// Resets the count of recent recoveries of a member that is about to go down, if it has been up
/// for more than `STEADY_INTERVALS`.
pub(super) fn on_down(env: &Env, record: &mut Record) {
    if env.now - record.since() > env.intervals(STEADY_INTERVALS) {
        record.forget_recent_flaps(FlapKey(()));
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
            doublings: u32::from(record.recent_flaps().saturating_sub(1)),
            until: record.since() + env.intervals(STEADY_INTERVALS),
        })
}
