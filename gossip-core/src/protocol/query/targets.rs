//! Which members a query asks, and which it no longer waits for (rule Q6).

use smallvec::SmallVec;

use crate::base::identity::NodeId;
use crate::base::query_id::Targets;
use crate::context::Env;
use crate::model::member_log::attribute::{Declared, STATUS, is_draining};
use crate::model::membership::{MemberState, Record, Reported, Table};

/// Resolves the targets of a query, in id order. Named ones are included even if they are not up.
pub(super) fn choose(env: &Env, table: &Table, targets: &Targets) -> SmallVec<NodeId, 1> {
    let others = table.iter().filter(|record| is_up(env, record));
    match targets {
        Targets::All => others.map(Record::id).collect(),
        Targets::Showing { key, value } => {
            let key = key.as_str().as_bytes();
            others
                .filter(|record| record.log().get(key) == Some(value.as_bytes()))
                .map(Record::id)
                .collect()
        }
        Targets::Members(ids) => {
            let mut ids = SmallVec::from(ids.as_slice());
            ids.sort_unstable();
            ids.dedup();
            ids
        }
    }
}

/// Whether a new query may ask a member. It matches the views, so that no member is awaited that
/// was never reported as up.
pub(super) fn is_up(env: &Env, record: &Record) -> bool {
    record.id() != env.own_id
        && record.state() == MemberState::Live
        && record.declared() == Declared::Up
        && record.reported() == Reported::Up
}

/// Whether a live member has announced that its application answers no more.
pub(super) fn has_stopped_serving(record: &Record) -> bool {
    !record.is_staying() && !record.log().get(STATUS).is_some_and(is_draining)
}
