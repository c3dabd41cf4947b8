//! The periodic round: exchanges with a few peers, and incremental table maintenance.

use core::net::SocketAddr;

use super::machine::Node;
use crate::api::config::{DEFAULT_NEIGHBOURS, Dissemination, Mode};
use crate::base::identity::NodeId;
use crate::base::time::{Instant, part};
use crate::context::Timer;
use crate::model::membership::MemberState;
use crate::model::membership::peers::{Peers, Seeds, choose};
use crate::protocol::anti_entropy::step;
use crate::protocol::local::Standing;
use crate::protocol::removal;
use crate::protocol::removal::{Removal, due_prune_time, may_return};

/// The length of a node's startup phase, in intervals. After a full shutdown, a member that starts
/// within it is still found immediately.
const STARTUP_INTERVALS: u64 = 10;

/// Rounds per interval during a mass startup (N2b). With two, one in 25 starts of 100 nodes takes
/// over 4 s at delays of up to 900 ms.
const MASS_STARTUP_ROUNDS: u32 = 3;

/// Intervals without a log change after which a node is idle.
const IDLE_AFTER_INTERVALS: u32 = 8;

/// The maximum messages in an idle round: SYNs to a member, a seed and a bridge, and one spare.
const IDLE_ROUND_MESSAGES: usize = 4;

impl Node {
    /// Runs a round: starts its exchanges and does all periodic maintenance.
    pub(super) fn on_round(&mut self) {
        let next = self.next_round();
        self.effects.timers.set(Timer::Round, Some(next));
        if self.has_become_idle() {
            self.trim();
        }
        self.anti_entropy.begin_round();
        self.start_exchanges();
        let enough = self.failure.loss_now(&self.env).pings();
        self.path_mtu
            .on_interval(&self.env, &mut self.effects, enough);
        self.local.end_broadcasts(
            &self.env,
            &mut self.members,
            &self.clocks,
            &mut self.effects,
        );
        #[cfg(feature = "queries")]
        self.queries.answering.forget(&self.env);
        #[cfg(feature = "queries")]
        self.queries.deferred.expire(self.env.now);
        self.tend();
        #[cfg(feature = "map")]
        self.shared_map.tend(
            &self.env,
            &self.members,
            &self.clocks,
            &mut self.effects,
            enough,
        );
        self.failure
            .sweep(&self.env, &self.members, &mut self.effects);
        // Verdicts also depend on time: evidence expires, and down observers are replaced.
        self.effects.stale.verdicts |= self.failure.has_silence_reports();
    }

    /// Whether this is one of the first two or three idle rounds.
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

    /// Returns when the next round is due. Rounds are faster for a joining node that has found no
    /// member, since it may have started before its seeds (N2a), and during a mass startup (N2b).
    fn next_round(&mut self) -> Instant {
        let next = self.effects.next_interval(&self.env);
        let (env, members) = (&self.env, &self.members);
        let is_alone = self.local.standing() == Standing::Joining && members.table.live_len() <= 1;
        let parts = if is_alone {
            self.anti_entropy.haste()
        } else if self.is_mass_startup() {
            MASS_STARTUP_ROUNDS
        } else {
            return next;
        };
        let whole = next.saturating_since(env.now);
        env.now.saturating_add(part(whole, parts))
    }

    /// Whether this is a mass startup (N2b): the node has just started, and more logs change than a
    /// SYN can advertise. Pushes reach only known members, so it must pull. A table that exceeds
    /// one step is left to catch-up instead.
    pub(super) fn is_mass_startup(&self) -> bool {
        let (env, members) = (&self.env, &self.members);
        self.failure.beats() < STARTUP_INTERVALS
            && env.config.mode != Mode::Push
            && !members.table.is_large()
            && members.table.state_bytes() <= step::capacity(env)
            && members.has_many_changes(env)
    }

    /// Returns the number of random members to contact in a round (E18a).
    ///
    /// A node without updates contacts one, since nodes with updates contact more and deliver them
    /// in those exchanges. That does not suffice under loss, or in push or pull mode. If the ring
    /// suffices, it contacts none, and a heartbeat starts the exchange instead (E18b).
    fn fanout(&self) -> usize {
        let has_news = self.anti_entropy.has_news(&self.env, &self.members);
        #[cfg(feature = "map")]
        let has_news = has_news || self.shared_map.has_news() || self.shared_map.needs_clocks();
        let is_lossy = self.failure.measured_loss_share() > 0.0;
        if has_news || is_lossy || self.env.config.mode != Mode::PushPull {
            usize::from(self.env.config.fanout)
        } else {
            usize::from(!self.is_ring_enough())
        }
    }

    /// Whether an idle node needs no peers beyond its neighbours (E18b). If any tables differ,
    /// those of two neighbours do, and the node that notices has updates. Random peers are needed
    /// if:
    ///
    /// - any member is silent, since the ring may be broken;
    /// - updates are not pushed, since they then spread by exchanges;
    /// - there are too few neighbours to check the local clock.
    fn is_ring_enough(&self) -> bool {
        let config = &self.env.config;
        self.local.standing() == Standing::Up
            && !self.failure.has_silence_reports()
            && config.dissemination == Dissemination::Eager
            && config.neighbours >= DEFAULT_NEIGHBOURS
    }

    /// Sends this interval's heartbeats. If the round contacts no member, one of them is a SYN.
    pub(super) fn on_heartbeat_due(&mut self) {
        let met = match self.fanout() {
            0 => self.failure.idle_exchange_peer(&self.env, &self.members),
            _ => None,
        };
        self.failure
            .on_heartbeat_due(&self.env, &self.members, &mut self.effects, met);
    }

    /// Starts exchanges with this round's peers.
    fn start_exchanges(&mut self) {
        let fanout = self.fanout();
        let awaits_others = self.awaits_others();
        let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
        let Peers {
            live,
            down,
            live_remote,
            down_remote,
            seeds,
            removed,
        } = choose(
            &members.table,
            env.own_id,
            env.config.seeds.len(),
            self.removal.sought.len(),
            fanout,
            &mut effects.rng,
        );
        let down = down.filter(|id| may_return(env, members, effects, *id));
        let down_remote = down_remote.filter(|id| may_return(env, members, effects, *id));
        let here = live.into_iter().chain(down);
        for id in here.chain(live_remote).chain(down_remote) {
            effects.begin_exchange_with(env, members, id);
        }
        if let Some(id) = down_remote {
            // With an equal table it would not answer the SYN, and it may never initiate an
            // exchange.
            effects.ping(id);
        }
        match seeds {
            // A joining node keeps asking seeds until it has learned the table.
            _ if self.local.standing() == Standing::Joining => {
                self.local.ask_seeds(env, members, effects)
            }
            Seeds::All => effects.contact_all_seeds(env),
            Seeds::One(index) => {
                debug_assert!(index < env.config.seeds.len());
                // Contacting seeds merges separate clusters. A live seed is already in this one,
                // and the ring reaches it.
                let is_apart = |seed: &&SocketAddr| fanout > 0 || !members.table.lives_at(**seed);
                if let Some(seed) = env.config.seeds.get(index).filter(is_apart) {
                    effects.begin_exchange(env, *seed);
                }
            }
            Seeds::None => {}
        }
        if cfg!(feature = "store") && awaits_others {
            // These addresses come from the store.
            for at in 0..self.removal.sought.len() {
                self.removal.look_for(env, members, effects, at);
            }
        } else if let Some(at) = removed {
            self.removal.look_for(env, members, effects, at);
        }
    }

    /// Whether this node has just started, so that members that stopped with it may still be
    /// starting. One that has lost its store can only be found by the others.
    fn awaits_others(&self) -> bool {
        self.local.standing() == Standing::Joining || self.failure.beats() < STARTUP_INTERVALS
    }

    /// Checks the next few records: removes members that are due, and collects old attribute
    /// tombstones of the others.
    fn tend(&mut self) {
        for _ in 0..Removal::records_this_round(&self.members) {
            if self.removal.advance(&self.members) && !self.members.table.are_all_live() {
                self.prune();
            }
            let Some(record) = self.removal.current(&self.members) else {
                continue;
            };
            let id = record.id();
            let is_due = match record.condition() {
                MemberState::Down => self.failure.is_removable(&self.env, &self.members, record),
                _ => removal::has_left_for_long(&self.env, record),
            };
            if is_due {
                self.remove(id);
            } else if let Some(age) = removal::collectable(&self.env, record.log()) {
                self.members.table.change_log(id, |log| log.collect(age));
            }
        }
    }

    /// Prunes expired and excess member tombstones, at the start of each pass over the table.
    fn prune(&mut self) {
        self.raise_prune_time(due_prune_time(&self.env, &self.members));
        // Peers may have reintroduced some since the last pass.
        self.prune_up_to(self.removal.prune_time());
    }

    /// Raises the prune time to `told` if that is greater, and prunes accordingly.
    pub(super) fn raise_prune_time(&mut self, told: u64) {
        if self.removal.raise_prune_time(&self.env, told) {
            self.prune_up_to(told);
        }
    }

    /// Prunes the members that left or were removed at or before `prune_time`.
    fn prune_up_to(&mut self, prune_time: u64) {
        for id in removal::left_up_to(&self.env, &self.members, prune_time) {
            self.remove(id);
        }
        removal::prune_up_to(&self.env, &mut self.members, prune_time);
    }

    /// Removes a member that is down, has left, or has a generation from a skewed clock.
    pub(super) fn remove(&mut self, id: NodeId) {
        self.failure
            .withdraw_all_votes_of(&self.env, &self.members, id);
        self.removal
            .remove(&self.env, &mut self.members, &mut self.effects, id);
        self.anti_entropy.discard(id);
    }
}
