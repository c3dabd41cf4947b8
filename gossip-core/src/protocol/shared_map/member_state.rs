//! Writes this node's member state, keeps it published, and ends that of departed members.

use super::commands::{Stamping, distinct_operations};
use super::limits::{check_write_size, max_map, used_bytes};
use super::machine::SharedMap;
use super::reclaim::orphans::committed_bytes;
use crate::api::batch::{AtomicBatch, BatchOperation};
use crate::api::command::CommandError;
use crate::base::identity::NodeId;
use crate::base::logging::log_limited;
use crate::context::{Effects, Env, Members};
use crate::protocol::clock_skew::ClockSkew;

impl SharedMap {
    /// Updates this node's state atomically, or changes nothing if any operation is rejected.
    pub(crate) fn update_state(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        batch: &AtomicBatch,
    ) -> Result<(), CommandError> {
        self.own_state.expire(env.now);
        let mut operations = distinct_operations(batch)?;
        operations.retain(|operation| !self.own_state.is_redundant(operation));
        if operations.is_empty() {
            return Ok(());
        }
        for put in operations.iter().filter(|it| it.value().is_some()) {
            check_write_size(env, put.key(), put.value())?;
            if let BatchOperation::Put {
                lifetime: Some(ttl),
                ..
            } = put
            {
                clocks.check_ttl(env, members, effects, *ttl)?;
            }
        }
        self.check_state_capacity(env, members, &operations)?;
        if let Some(ahead) = clocks.next_stamp_excess(env, members, effects) {
            return Err(CommandError::ClockAhead { ahead });
        }
        let has_ttl = |it: &&BatchOperation| {
            matches!(
                it,
                BatchOperation::Put {
                    lifetime: Some(_),
                    ..
                }
            )
        };
        let stamping = if operations.iter().any(has_ttl) {
            Stamping::TtlStart
        } else {
            Stamping::Hybrid
        };
        let stamp = self.begin_write(env, effects, stamping);
        (self.own_state).update(env.now, &mut self.map, stamp, env.generation, &operations);
        self.on_written(env, effects);
        Ok(())
    }

    /// Rejects operations that grow the state beyond `max_member_state`, or the map beyond
    /// `max_map`.
    fn check_state_capacity(
        &self,
        env: &Env,
        members: &Members,
        operations: &[&BatchOperation],
    ) -> Result<(), CommandError> {
        let size = self.own_state.bytes_after(operations);
        let limit = usize::try_from(env.config.max_member_state).unwrap_or(usize::MAX);
        if size > limit {
            return Err(CommandError::MemberStateFull { size, limit });
        }
        let growth = size.saturating_sub(self.own_state.bytes_after(&[]));
        let (size, limit) = (
            self.occupied_bytes(env, members, growth)
                .saturating_add(growth),
            max_map(env),
        );
        if growth > 0 && size > limit {
            return Err(CommandError::MapFull { size, limit });
        }
        Ok(())
    }

    /// The bytes that count against `max_map` for a write of `added` bytes. The state of absent
    /// members is subtracted only if the write needs its space.
    pub(super) fn occupied_bytes(&self, env: &Env, members: &Members, added: usize) -> usize {
        match used_bytes(env, &self.map) {
            used if used.saturating_add(added) <= max_map(env) => used,
            _ => committed_bytes(env, members, &self.map, self.own_state.section()),
        }
    }

    /// The size of this node's state, as counted against `max_member_state`.
    pub(crate) fn own_state_bytes(&self, env: &Env) -> usize {
        self.own_state.bytes_at(env.now)
    }

    /// Publishes this node's state again if it has lost its section (rule O5).
    pub(crate) fn keep_state_published(&mut self, env: &Env, effects: &mut Effects) {
        if !self.own_state.check_section(&self.map, env.generation) {
            return;
        }
        log_limited!(
            info,
            effects.logger,
            env.now,
            "repair",
            "published the member state again"
        );
        let stamp = self.begin_write(env, effects, Stamping::Hybrid);
        self.own_state
            .publish(env.now, &mut self.map, stamp, env.generation);
        self.on_written(env, effects);
    }

    /// Ends the state of an absent member soon. Returns whether it has any.
    pub(crate) fn forget_state(&mut self, env: &Env, owner: NodeId) -> bool {
        self.orphans.forget(env.now, &self.map, owner)
    }

    /// Runs the periodic work of member state.
    pub(crate) fn maintain_state(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
    ) {
        self.own_state.expire(env.now);
        let own = self.own_state.section();
        let ending = self.orphans.on_round(env, members, effects, &self.map, own);
        // A write would prolong the hand-over, and a tombstone from the future is not collected.
        if ending.is_empty()
            || self.hand_over.has_begun()
            || clocks.next_stamp_excess(env, members, effects).is_some()
        {
            return;
        }
        for section in ending {
            let stamp = self.begin_write(env, effects, Stamping::Hybrid);
            self.map.end_section(stamp, section);
        }
        self.on_written(env, effects);
    }
}
