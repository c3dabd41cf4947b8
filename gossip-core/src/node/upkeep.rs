//! The periodic round: runs the periodic work of each component in a fixed order.

use super::machine::Node;
use crate::base::identity::NodeId;
use crate::context::Timer;
use crate::model::membership::{MemberState, Record};
use crate::protocol::anti_entropy::round::{Demand, Fanout, NodeFacts, contact_peers};
use crate::protocol::removal;
use crate::protocol::removal::{Removal, due_prune_time};

/// Intervals without a log change after which a node is idle.
const IDLE_AFTER_INTERVALS: u32 = 8;

/// The maximum messages in a gossip round of an idle node: SYNs to a member, a seed and another
/// datacenter, and one spare.
const IDLE_ROUND_MESSAGES: usize = 4;

impl Node {
    /// Runs a round: starts its exchanges and does all periodic maintenance.
    pub(super) fn on_round(&mut self) {
        let node = self.facts();
        let next = self
            .anti_entropy
            .next_round(&self.env, &self.members, &mut self.effects, node);
        self.effects.timers.set(Timer::Round, Some(next));
        if self.has_become_idle() {
            self.trim();
        }
        self.anti_entropy.begin_round();
        if self.clocks.has_skewed_sample(&self.env) {
            self.anti_entropy.on_skew();
            self.clocks
                .on_round(&self.env, &self.members, &mut self.effects);
        }
        // TTLs follow the peers' clocks from a smaller difference on, and need samples of a majority.
        // A busy node gets those from random peers, and its queues make right clocks seem to differ.
        #[cfg(feature = "map")]
        if self.clocks.has_differing_sample(&self.env) && self.fanout() == 0 {
            self.anti_entropy.on_skew();
        }
        self.start_exchanges();
        let required_pings = self.failure.loss_now(&self.env).pings();
        self.path_mtu
            .on_interval(&self.env, &mut self.effects, required_pings);
        self.local.end_broadcasts(
            &self.env,
            &mut self.members,
            &self.clocks,
            &mut self.effects,
        );
        self.on_broadcasts_round();
        #[cfg(feature = "queries")]
        self.queries.on_round(&self.env);
        #[cfg(feature = "messages")]
        self.direct.on_round(&self.env, &self.members);
        #[cfg(feature = "coordinates")]
        self.on_coordinates_round();
        self.maintain();
        self.on_flows_due();
        #[cfg(feature = "map")]
        (self.shared_map).maintain_state(&self.env, &self.members, &self.clocks, &mut self.effects);
        #[cfg(feature = "map")]
        self.shared_map.maintain(
            &self.env,
            &self.members,
            &self.clocks,
            &mut self.effects,
            required_pings,
        );
        #[cfg(feature = "map")]
        if self.failure.is_stalled(&self.env) {
            self.shared_map.on_stalled_round();
        }
        #[cfg(feature = "map")]
        self.shared_map.renew_imports(
            &self.env,
            &self.members,
            &mut self.effects,
            self.failure.votes(),
        );
        self.effects.emit_missing_channel(&self.env, &self.members);
        self.failure
            .sweep(&self.env, &self.members, &mut self.effects);
        // Verdicts also depend on time: evidence expires, and down observers are replaced.
        self.effects.stale.verdicts |= self.failure.has_silence_reports();
    }

    /// Whether this is one of the first two or three gossip rounds since the node became idle.
    fn has_become_idle(&self) -> bool {
        let changes = |intervals| self.members.changed_within(&self.env, intervals);
        changes(IDLE_AFTER_INTERVALS + 2).next().is_some()
            && changes(IDLE_AFTER_INTERVALS).next().is_none()
    }

    /// Releases the memory that a join or a partition needed.
    fn trim(&mut self) {
        let messages = self
            .failure
            .neighbours()
            .saturating_add(IDLE_ROUND_MESSAGES);
        self.effects.trim(messages);
        self.members.table.trim();
        self.outbox.trim(messages);
        self.events.trim();
        self.failure.trim();
        self.trust.trim(&self.members.table);
    }

    /// The facts from other components that anti-entropy needs.
    pub(super) fn facts(&self) -> NodeFacts {
        NodeFacts {
            standing: self.local.standing(),
            age_intervals: self.failure.beats(),
            loss: self.failure.measured_loss_share(),
        }
    }

    /// The number of random members to contact in a round.
    fn fanout(&self) -> usize {
        let demand = if self.map_needs_peers() {
            Demand::Updates
        } else if self.failure.has_silence_reports() {
            Demand::Silence
        } else {
            Demand::None
        };
        self.fanout_for(demand)
    }

    pub(super) fn fanout_for(&self, demand: Demand) -> usize {
        if self.failure.is_congested() {
            return 1;
        }
        self.anti_entropy
            .fanout(&self.env, &self.members, self.facts(), demand)
    }

    /// Sends this interval's heartbeats. If the round contacts no member, one of them is a SYN.
    pub(super) fn on_heartbeat_due(&mut self) {
        let syn_peer = match self.fanout() {
            0 => self.failure.idle_exchange_peer(&self.env, &self.members),
            _ => None,
        };
        self.failure
            .on_heartbeat_due(&self.env, &self.members, &mut self.effects, syn_peer);
    }

    /// Starts exchanges with this round's peers.
    fn start_exchanges(&mut self) {
        let (all, node) = (self.fanout(), self.facts());
        let fanout = Fanout {
            all,
            #[cfg(feature = "map")]
            map: self.map_fanout(all),
        };
        let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
        let removed_addresses = self.removal.removed_addresses.len();
        let is_silent = |id| self.failure.finds_silent(id);
        let removed_addresses = contact_peers(
            env,
            members,
            effects,
            node,
            fanout,
            removed_addresses,
            is_silent,
        );
        if node.is_joining() {
            // A joining node keeps asking seeds until it has learned the table.
            self.local.contact_seeds(env, members, effects);
        } else {
            let is_own = |seed| self.local.is_own_seed(env, seed);
            // Datacenters usually have seeds of their own, which the others do not list.
            let listed = members.table.live_in_datacenter(env.own_id);
            let running = self.failure.attendance(members).estimate(listed);
            self.absent_seeds
                .on_round(env, members, effects, running, is_own);
            // A lone node has contacted all of its seeds already.
            if members.table.live_len() > 1 {
                for seed in self.absent_seeds.addresses() {
                    effects.begin_exchange(env, *seed);
                }
            }
        }
        #[cfg(feature = "store")]
        let removed_addresses = {
            let called = &mut self.removal.removed_addresses;
            let stored = self.stored.as_mut();
            match stored.is_some_and(|it| it.search.on_round(env, members, called)) {
                true => 0..called.len(),
                false => removed_addresses,
            }
        };
        for at in removed_addresses {
            self.removal.contact_removed(env, members, effects, at);
        }
    }

    /// Checks the next few records: removes members that are due, and collects old attribute
    /// tombstones of the others.
    fn maintain(&mut self) {
        for _ in 0..Removal::records_this_round(&self.members) {
            if self.removal.advance(&self.members) && !self.members.table.are_all_live() {
                self.prune();
            }
            let Some(record) = self.removal.current(&self.members) else {
                continue;
            };
            let id = record.id();
            let is_due = match record.state() {
                MemberState::Down => self.failure.is_removable(&self.env, &self.members, record),
                _ => removal::has_left_for_long(&self.env, record),
            };
            if is_due || self.has_departed_long_ago(record) {
                self.remove(id);
            } else if let Some(age) = removal::collectable(&self.env, record.log()) {
                self.members.table.change_log(id, |log| log.collect(age));
            }
        }
    }

    /// Whether the logs show that a member departed `remove_after` ago. If all processes are
    /// replaced more often than that, none of them can measure this time itself (rule N9).
    fn has_departed_long_ago(&self, record: &Record) -> bool {
        let (env, members) = (&self.env, &self.members);
        if !removal::has_departed_unseen(env, record) || !self.clocks.knows_peer_clock(env) {
            return false;
        }
        let departure = match record.state() {
            MemberState::Down => self.failure.voted_down_at(env, members, record),
            _ => removal::left_at(record),
        };
        let [earliest_clock, _] = self.clocks.range(env);
        departure.is_some_and(|at| at.saturating_add(env.config.remove_after) <= earliest_clock)
    }

    /// Prunes expired and excess member tombstones, at the start of each pass over the table.
    fn prune(&mut self) {
        self.raise_prune_time(due_prune_time(&self.env, &self.members));
        // Peers may have reintroduced some since the last pass.
        self.prune_up_to(self.removal.prune_time());
    }

    /// Raises the prune time, up to which departed members are forgotten, to `proposed` (Unix
    /// seconds) if that is later, and forgets them.
    pub(super) fn raise_prune_time(&mut self, proposed: u64) {
        if self.removal.raise_prune_time(&self.env, proposed) {
            self.prune_up_to(proposed);
        }
    }

    /// Forgets the members that left or were removed at or before `prune_time`, in Unix seconds.
    fn prune_up_to(&mut self, prune_time: u64) {
        for id in removal::left_up_to(&self.env, &self.members, prune_time) {
            self.remove(id);
        }
        removal::prune_up_to(&self.env, &mut self.members, prune_time);
    }

    /// Removes a member that is down, has left, or has a generation from a skewed clock.
    pub(super) fn remove(&mut self, id: NodeId) {
        if let Some(record) = self.members.table.get(id) {
            self.local.broadcasts.on_removing(id, record.log());
        }
        #[cfg(feature = "broadcast-channel")]
        self.channel.on_removed(&self.env, &mut self.effects, id);
        self.failure
            .withdraw_all_votes_of(&self.env, &self.members, id);
        self.removal
            .remove(&self.env, &mut self.members, &mut self.effects, id);
        self.anti_entropy.discard(id);
    }
}
