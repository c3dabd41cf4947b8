//! Handles the application's commands.

use alloc::vec::Vec;
use core::net::SocketAddr;

use super::machine::Node;
use crate::api::command::{Command, CommandError, check_small};
use crate::base::identity::{NodeId, is_reachable};
use crate::base::time::Instant;
use crate::model::member_log::attribute::{ADDRESS, encode_address};
use crate::model::membership::{MemberState, Record};
use crate::protocol::local::Standing;
use crate::protocol::local::attributes;
#[cfg(feature = "queries")]
use crate::protocol::query::{NewQuery, Report};
#[cfg(feature = "map")]
use crate::protocol::shared_map::{NewValue, check_write_size};

impl Node {
    /// Executes an application command.
    ///
    /// # Errors
    /// [`CommandError`] if the command is rejected. It then has no effect, except that an
    /// oversized [`Answer`](Command::Answer) fails its request.
    pub fn handle_command(&mut self, now: Instant, command: Command) -> Result<(), CommandError> {
        self.advance(now);
        #[cfg(feature = "map")]
        if !self.local.has_left() {
            self.hide_expired();
        }
        let result = self.on_command(command);
        self.settle();
        self.apply_effects();
        result
    }

    fn on_command(&mut self, command: Command) -> Result<(), CommandError> {
        match (self.local.standing(), &command) {
            (Standing::Leaving | Standing::Left, Command::Leave) => return Ok(()),
            (Standing::Leaving, Command::Answer { .. }) => {}
            // The names of its seeds may resolve only now, and it has to hand its data to them.
            (Standing::Leaving, Command::SetSeeds { .. })
                if self
                    .local
                    .departure()
                    .is_some_and(|it| !it.knows_cluster || it.awaits_seeds(&self.env)) => {}
            _ if self.local.accepts_commands() => {}
            _ => return Err(CommandError::Left),
        }
        check_sizes(&command)?;
        #[cfg(feature = "map")]
        self.check_map_sizes(&command)?;
        self.execute(command)
    }

    /// Checks the key and the value that a command writes to the map.
    #[cfg(feature = "map")]
    fn check_map_sizes(&self, command: &Command) -> Result<(), CommandError> {
        let (key, value) = match command {
            Command::Put { key, value, .. } | Command::ImportSibling { key, value, .. } => {
                (key, Some(value))
            }
            Command::Add { key, .. }
            | Command::AddWithTtl { key, .. }
            | Command::ImportReceipts { key, .. } => (key, None),
            Command::Resolve {
                key,
                value: Some(value),
            } => (key, Some(value)),
            // Unlike `Delete`, this writes a tombstone even for a key that does not exist. Deleting
            // an existing key is always allowed, because the cluster already holds that key.
            Command::Resolve { key, value: None } if !self.holds_value(key) => (key, None),
            _ => return Ok(()),
        };
        check_write_size(&self.env, key, value)
    }

    fn execute(&mut self, command: Command) -> Result<(), CommandError> {
        let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
        #[cfg(feature = "map")]
        let clocks = &self.clocks;
        match command {
            Command::Set { key, value } => attributes::set(
                env,
                members,
                effects,
                key.as_str().as_bytes(),
                Some(value.as_bytes()),
            ),
            Command::SetMany { changes } => attributes::set_many(env, members, effects, &changes),
            Command::Unset { key } => {
                attributes::set(env, members, effects, key.as_str().as_bytes(), None)
            }
            #[cfg(feature = "map")]
            Command::Put {
                key,
                value,
                policy,
                lifetime,
            } => {
                let new = NewValue {
                    value: &value,
                    policy,
                    lifetime,
                };
                self.shared_map
                    .put(env, members, clocks, effects, &key, new)
            }
            #[cfg(feature = "map")]
            Command::Add { key, by } => {
                self.shared_map
                    .add(env, members, clocks, effects, &key, (by, None))
            }
            #[cfg(feature = "map")]
            Command::AddWithTtl { key, by, lifetime } => {
                let increment = (by, Some(lifetime));
                self.shared_map
                    .add(env, members, clocks, effects, &key, increment)
            }
            #[cfg(feature = "map")]
            Command::ImportReceipts { key, receipts } => self
                .shared_map
                .import_receipts(env, members, clocks, effects, &key, &receipts),
            #[cfg(feature = "map")]
            Command::ImportSibling {
                key,
                value,
                policy,
                lifetime,
            } => {
                let new = NewValue {
                    value: &value,
                    policy,
                    lifetime,
                };
                self.shared_map
                    .import_sibling(env, members, clocks, effects, &key, new)
            }
            #[cfg(feature = "map")]
            Command::Delete { key } => self.shared_map.delete(env, members, clocks, effects, &key),
            #[cfg(feature = "map")]
            Command::Resolve { key, value } => {
                self.shared_map
                    .resolve(env, members, clocks, effects, &key, value.as_ref())
            }
            #[cfg(feature = "map")]
            Command::Batch { operations } => {
                self.shared_map
                    .batch(env, members, clocks, effects, &operations)
            }
            #[cfg(feature = "map")]
            Command::WatchMap { prefixes } => self.shared_map.watch(prefixes),
            #[cfg(feature = "map")]
            Command::UpdateState { operations } => {
                self.shared_map
                    .update_state(env, members, clocks, effects, &operations)
            }
            #[cfg(feature = "map")]
            Command::MarkSynced => {
                self.shared_map.mark_synced();
                self.local.force_join(env, effects);
                Ok(())
            }
            #[cfg(not(feature = "map"))]
            Command::Put { .. }
            | Command::MarkSynced
            | Command::UpdateState { .. }
            | Command::Add { .. }
            | Command::AddWithTtl { .. }
            | Command::ImportReceipts { .. }
            | Command::ImportSibling { .. }
            | Command::Delete { .. }
            | Command::Resolve { .. }
            | Command::Batch { .. }
            | Command::WatchMap { .. } => Err(CommandError::NoMap),
            Command::Broadcast { name, payload } => self.broadcast(&name, &payload),
            #[cfg(feature = "queries")]
            Command::Query {
                id,
                targets,
                name,
                payload,
                timeout,
            } => {
                let query = NewQuery {
                    id,
                    report: Report::Events,
                    targets: &targets,
                    path: self.path_to(targets.only_member(), Some(&name), &payload),
                    name,
                    payload,
                    timeout,
                };
                self.begin_query(query)
            }
            #[cfg(feature = "queries")]
            Command::Answer { token, payload } => self.answer(token, payload),
            #[cfg(not(feature = "queries"))]
            Command::Query { .. } | Command::Answer { .. } => Err(CommandError::NoQueries),
            #[cfg(feature = "messages")]
            Command::Send { to, topic, payload } => self.send_message(to, topic, payload, None),
            #[cfg(feature = "messages")]
            Command::SendAcked {
                id,
                to,
                topic,
                payload,
                timeout,
            } => self.send_message(to, topic, payload, Some((id, timeout))),
            #[cfg(not(feature = "messages"))]
            Command::Send { .. } | Command::SendAcked { .. } => Err(CommandError::NoMessages),
            Command::Watch { key } => self.local.watches.watch(env, members, effects, &key),
            Command::Unwatch { key } => {
                self.local.watches.unwatch(members, &key);
                Ok(())
            }
            Command::Leave => {
                self.leave();
                Ok(())
            }
            Command::Forget { id } => self.forget(id),
            Command::ForgetDown => self.forget_down(),
            Command::SetAddress { address } => self.set_address(address),
            Command::SetSeeds { seeds } => {
                #[cfg(feature = "store")]
                self.review_affiliation();
                self.absent_seeds.on_seeds_set();
                self.set_seeds(seeds);
                Ok(())
            }
            #[cfg(feature = "std")]
            Command::SetAdmission { admit } => {
                self.replace_admission(admit);
                Ok(())
            }
            #[cfg(feature = "encryption")]
            Command::AddKey { key } => self.add_key(key),
            #[cfg(feature = "encryption")]
            Command::UseKey { key } => self.use_key(&key),
            #[cfg(feature = "encryption")]
            Command::RemoveKey { key } => self.remove_key(&key),
            #[cfg(feature = "encryption")]
            Command::SetEncryption { encryption } => {
                self.set_encryption(encryption);
                Ok(())
            }
            Command::SetWallClock { wall } => {
                self.set_wall_clock(wall);
                Ok(())
            }
        }
    }

    /// Removes a member that is down or has left, and stops contacting it.
    fn forget(&mut self, id: NodeId) -> Result<(), CommandError> {
        if self.failure.is_verdict_withheld(id) {
            (self.failure).release_verdicts(&self.env, &mut self.members, &mut self.effects);
        }
        let state = self.members.table.state(id);
        #[cfg(feature = "map")]
        let has_member_state =
            state != Some(MemberState::Live) && self.shared_map.forget_state(&self.env, id);
        match state {
            #[cfg(feature = "map")]
            None | Some(MemberState::Removed) if has_member_state => Ok(()),
            None | Some(MemberState::Removed) => Err(CommandError::UnknownMember(id)),
            Some(MemberState::Live) => Err(CommandError::MemberAlive(id)),
            Some(MemberState::Down | MemberState::Left) => {
                self.remove(id);
                self.removal.removed_addresses.forget(id);
                self.failure.on_forgotten(&self.members, &mut self.effects);
                Ok(())
            }
        }
    }

    /// Forgets every member that is down.
    fn forget_down(&mut self) -> Result<(), CommandError> {
        (self.failure).release_verdicts(&self.env, &mut self.members, &mut self.effects);
        let down = (self.members.table.iter()).filter(|it| it.state() == MemberState::Down);
        for id in down.map(Record::id).collect::<Vec<_>>() {
            self.forget(id)?;
        }
        // The members that isolated this node may have been removed already.
        self.failure.on_forgotten(&self.members, &mut self.effects);
        Ok(())
    }

    /// Publishes a new address for this node (rule N20a).
    fn set_address(&mut self, address: SocketAddr) -> Result<(), CommandError> {
        if !is_reachable(&address) {
            return Err(CommandError::Unreachable(address));
        }
        let (env, members, effects) = (&mut self.env, &mut self.members, &mut self.effects);
        if core::mem::replace(&mut env.address, address) != address {
            effects.publish(env, members, ADDRESS, Some(&encode_address(address)));
        }
        Ok(())
    }

    /// Replaces the seeds, and contacts new ones immediately.
    fn set_seeds(&mut self, seeds: Vec<SocketAddr>) {
        let (env, members, effects) = (&mut self.env, &self.members, &mut self.effects);
        // DNS servers rotate their answers, so ignore the order.
        let known = &env.config.seeds;
        let is_known = seeds.iter().all(|seed| known.contains(seed));
        if is_known && known.iter().all(|seed| seeds.contains(seed)) {
            return;
        }
        let before = core::mem::replace(&mut env.config.seeds, seeds);
        self.local.expect_answer();
        self.local.on_seeds_changed(env);
        if members.table.live_len() <= 1 {
            return effects.contact_all_seeds(env);
        }
        // In a large cluster, the rounds alone would take minutes to pick a given seed.
        let added = env.config.seeds.iter().copied();
        let added =
            added.filter(|seed| !before.contains(seed) && !members.table.has_live_member_at(*seed));
        let added: Vec<_> = added.take(usize::from(env.config.fanout)).collect();
        for seed in added {
            effects.begin_exchange(env, seed);
        }
    }
}

/// Checks the size of an attribute or a topic. `SetMany` and queries check their own, and each kind
/// of payload has its own limit.
fn check_sizes(command: &Command) -> Result<(), CommandError> {
    match command {
        Command::Set { key, value } => check_small(Some(key), Some(value)),
        Command::Broadcast { name: key, .. }
        | Command::Send { topic: key, .. }
        | Command::SendAcked { topic: key, .. }
        | Command::Unset { key }
        | Command::Watch { key } => check_small(Some(key), None),
        _ => Ok(()),
    }
}
