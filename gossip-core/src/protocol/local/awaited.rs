//! Outdated members that this node knew before it restarted, and has not seen since (rule U1c).
//!
//! If all nodes that knew such a member restart together, no table lists it. They therefore
//! remember it in their stores, and publish that they await it, which keeps the whole cluster from
//! using the capabilities of the map.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::machine::{Awaited, Local};
use crate::base::capability::{Capability, MemberName};
use crate::base::codec;
use crate::base::hlc::Stamp;
use crate::base::identity::NodeId;
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::{AWAITED_MEMBER, Declared};
use crate::model::membership::{MemberState, Record};

/// The maximum number of outdated members that a store lists. Those that are away come first.
const MAX_OUTDATED_MEMBERS: usize = 64;

/// The ids and names of outdated members.
pub(crate) type Outdated = Vec<(NodeId, String)>;

impl Local {
    /// Begins to await members.
    pub(crate) fn await_members(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        mut outdated: Outdated,
    ) {
        outdated.retain(|(id, _)| *id != env.own_id && env.admits(*id));
        outdated.truncate(MAX_OUTDATED_MEMBERS);
        self.awaited = Awaited {
            members: outdated,
            deadline: Some(env.now + env.config.remove_after),
            unclassified: None,
        };
        self.awaited.publish(env, members, effects);
    }

    /// Stops awaiting a member, because the table now covers it or it was forgotten. Returns
    /// whether it was awaited.
    pub(crate) fn stop_awaiting(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        id: NodeId,
    ) -> bool {
        let at = self.awaited.members.iter().position(|(it, _)| *it == id);
        if let Some(at) = at {
            self.awaited.members.remove(at);
            self.awaited.publish(env, members, effects);
        }
        at.is_some()
    }

    /// Stops awaiting the members that the admission list excludes.
    pub(crate) fn retain_admitted_awaited(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
    ) {
        self.awaited.members.retain(|(id, _)| env.admits(*id));
        self.awaited.publish(env, members, effects);
    }

    /// Records the members of a store that does not say which are outdated, and its last stamp.
    pub(crate) fn set_unclassified(&mut self, ids: Vec<NodeId>, stopped: Stamp) {
        self.awaited.unclassified = Some((ids, stopped));
    }

    /// Begins to await those of them that the member table lacks. Call it once that is learned.
    pub(crate) fn classify(&mut self, env: &Env, members: &mut Members, effects: &mut Effects) {
        let Some((mut ids, stopped)) = self.awaited.unclassified.take() else {
            return;
        };
        // A peer that kept running knows every member that was not removed.
        let kept_running = members.table.iter().any(|record| {
            record.id() != env.own_id
                && record.heard().is_some()
                && record.log().generation().stamp() < stopped
        });
        ids.retain(|id| !kept_running && members.table.get(*id).is_none());
        let outdated = ids.into_iter().map(|id| (id, id.to_string())).collect();
        self.await_members(env, members, effects, outdated);
    }

    /// Gives up the awaited members once they are overdue.
    pub(crate) fn review_awaited(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
    ) {
        if self.awaited.deadline.take_if(|at| *at <= env.now).is_some() {
            self.awaited.members = Vec::new();
            self.awaited.publish(env, members, effects);
        }
    }

    /// The outdated members to store. `None` while those of an earlier release's store are unknown.
    pub(crate) fn outdated_members(&self, env: &Env, members: &Members) -> Option<Outdated> {
        if self.awaited.unclassified.is_some() {
            return None;
        }
        let known = members.table.outdated(Capability::LargeWrites);
        let (live, away): (Vec<&Record>, Vec<_>) = known
            .filter(|record| record.id() != env.own_id)
            .partition(|record| record.state() == MemberState::Live);
        let named = |record: &Record| {
            let name = MemberName::new(record.display_name().as_str());
            (record.id(), name.as_str().to_string())
        };
        let known = away.into_iter().chain(live).map(named);
        let all = self.awaited.members.iter().cloned().chain(known);
        Some(all.take(MAX_OUTDATED_MEMBERS).collect())
    }
}

impl Awaited {
    fn publish(&self, env: &Env, members: &mut Members, effects: &mut Effects) {
        let value = self.members.split_first().map(|((id, name), others)| {
            let (mut value, others) = (Vec::new(), u32::try_from(others.len()).unwrap_or(u32::MAX));
            codec::append(
                &mut value,
                &(id.as_u64(), others, MemberName::new(name).as_str()),
            );
            value
        });
        let published = members.own_log(env).and_then(|log| log.get(AWAITED_MEMBER));
        // A leaving node pushes only its latest entry, which must remain its status.
        let is_leaving = (members.table.get(env.own_id))
            .is_some_and(|own| matches!(own.declared(), Declared::Leaving | Declared::Left));
        if published != value.as_deref() && !is_leaving {
            effects.publish(env, members, AWAITED_MEMBER, value.as_deref());
        }
    }
}
