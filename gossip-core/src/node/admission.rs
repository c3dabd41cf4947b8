//! Replaces the admission list of a running node (rule S5a).

use alloc::vec::Vec;

use super::machine::Node;
use crate::api::command::CommandError;
use crate::api::config::Admission;
use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::model::membership::{MemberState, Record};

impl Node {
    /// Replaces [`Config::admit`](crate::Config::admit), with the effect of a restart with the new
    /// list. Call it on every node.
    ///
    /// Each member that the list excludes is reported as down and removed at once. The removal does
    /// not spread: a peer keeps the member until its own list excludes it.
    ///
    /// # Errors
    /// [`CommandError::Left`] if the node is leaving or has left.
    pub fn set_admission(&mut self, now: Instant, admit: Admission) -> Result<(), CommandError> {
        if !self.local.accepts_commands() {
            return Err(CommandError::Left);
        }
        self.advance(now);
        self.replace_admission(admit);
        self.settle();
        self.apply_effects();
        Ok(())
    }

    /// Puts the node into the state that a start with this list would have led to.
    ///
    /// Newly admitted members need nothing but a contact, because peers offer their logs in every
    /// exchange.
    pub(super) fn replace_admission(&mut self, admit: Admission) {
        if admit == self.env.config.admit {
            return;
        }
        #[cfg(feature = "store")]
        self.contact_newly_admitted(&admit);
        self.env.config.admit = admit;
        self.drop_excluded_members();
        // The address in a partly received log was checked against the previous list.
        self.anti_entropy.discard_all();
        let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
        (self.removal.removed_addresses).retain_admitted(&env.config.admit);
        self.local.on_admission_changed(env, members, effects);
        if members.table.live_len() <= 1 {
            effects.contact_all_seeds(env);
        }
    }

    /// Contacts the stored members that only the new list admits, as [`Node::restore`] would.
    #[cfg(feature = "store")]
    fn contact_newly_admitted(&mut self, new: &Admission) {
        let old = &self.env.config.admit;
        for (&id, &address) in self.stored.iter().flat_map(|it| it.addresses.iter()) {
            let is_own = id == self.env.own_id || address == self.env.address;
            if !is_own && new.admits(id, address) && !old.admits(id, address) {
                self.removal.removed_addresses.record(id, address);
            }
        }
    }

    /// Deletes the records that the list excludes.
    ///
    /// No tombstone remains. It would spread to peers that still admit the member, and keep this
    /// node's table hash from matching that of a node that has started with the list.
    fn drop_excluded_members(&mut self) {
        let env = &self.env;
        let is_excluded = |record: &&Record| {
            let is_outside = |at| at != env.address && !env.config.admit.admits_address(at);
            !env.admits(record.id()) || record.address().is_some_and(is_outside)
        };
        let excluded = self.members.table.iter().filter(is_excluded);
        // In id order, as the table iterates.
        let excluded: Vec<NodeId> = excluded.map(Record::id).collect();
        for &id in &excluded {
            if self.members.table.state(id) != Some(MemberState::Removed) {
                let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
                self.failure.report_excluded(env, members, effects, id);
                self.clocks.on_left(env, members, effects, id);
                self.remove(id);
            }
        }
        self.failure.on_forgotten(&self.members, &mut self.effects);
        // The components release a removed member while its record still exists.
        self.settle();
        let is_deleted = |id| excluded.binary_search(&id).is_ok();
        self.members.table.prune(|record| is_deleted(record.id()));
        self.members.recent_changes.retain(|id| !is_deleted(id));
        self.members.retain_oversized(|_| true);
    }
}
