//! The periodic round: exchanges with a few peers, and incremental table maintenance.

use core::net::SocketAddr;

use super::{Node, Standing};
use crate::config::{DEFAULT_NEIGHBOURS, Dissemination, Mode};
use crate::context::Timer;
use crate::identity::NodeId;
use crate::membership::MemberState;
use crate::membership::peers::{Peers, Seeds, choose};
use crate::membership::removal::{self, Removal, due_prune_time, may_return};
use crate::sync::leg;
use crate::time::{Instant, part};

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
        self.context.timers.set(Timer::Round, Some(next));
        if self.has_become_idle() {
            self.trim();
        }
        self.sync.begin_round();
        self.start_exchanges();
        let enough = self.failure.loss_now(&self.context).pings();
        self.context.search_paths(enough);
        self.local.end_broadcasts(&mut self.context);
        #[cfg(feature = "queries")]
        self.queries.answering.forget(&self.context);
        #[cfg(feature = "queries")]
        self.queries.deferred.expire(self.context.now);
        self.tend();
        #[cfg(feature = "map")]
        self.shared_map.tend(&mut self.context, enough);
        self.failure.sweep(&mut self.context);
        // Verdicts also depend on time: evidence expires, and down observers are replaced.
        self.context.stale.verdicts |= self.failure.has_silence_reports();
    }

    /// Whether this is one of the first two or three idle rounds.
    fn has_become_idle(&self) -> bool {
        let changes = |intervals| self.context.changed_within(intervals);
        changes(IDLE_AFTER_INTERVALS + 2).next().is_some()
            && changes(IDLE_AFTER_INTERVALS).next().is_none()
    }

    /// Releases the memory that a join or a partition needed.
    fn trim(&mut self) {
        let messages = self
            .failure
            .neighbours()
            .saturating_add(IDLE_ROUND_MESSAGES);
        self.context.trim(messages);
        self.outbox.trim(messages);
        self.events.trim();
        self.failure.trim();
        self.trust.trim(&self.context.table);
    }

    /// Returns when the next round is due. Rounds are faster for a joining node that has found no
    /// member, since it may have started before its seeds (N2a), and during a mass startup (N2b).
    fn next_round(&mut self) -> Instant {
        let next = self.context.next_interval();
        let context = &self.context;
        let is_alone = self.local.standing() == Standing::Joining && context.table.live_len() <= 1;
        let parts = if is_alone {
            self.sync.haste()
        } else if self.is_mass_startup() {
            MASS_STARTUP_ROUNDS
        } else {
            return next;
        };
        let whole = next.saturating_since(context.now);
        context.now.saturating_add(part(whole, parts))
    }

    /// Whether this is a mass startup (N2b): the node has just started, and more logs change than a
    /// SYN can advertise. Pushes reach only known members, so it must pull. A table that exceeds
    /// one step is left to catch-up instead.
    pub(super) fn is_mass_startup(&self) -> bool {
        let context = &self.context;
        self.failure.beats() < STARTUP_INTERVALS
            && context.config.mode != Mode::Push
            && !context.table.is_large()
            && context.table.state_bytes() <= leg::capacity(context)
            && context.changes_much()
    }

    /// Returns the number of random members to contact in a round (E18a).
    ///
    /// A node without updates contacts one, since nodes with updates contact more and deliver them
    /// in those exchanges. That does not suffice under loss, or in push or pull mode. If the ring
    /// suffices, it contacts none, and a heartbeat starts the exchange instead (E18b).
    fn fanout(&self) -> usize {
        let has_news = self.sync.has_news(&self.context);
        #[cfg(feature = "map")]
        let has_news = has_news || self.shared_map.has_news() || self.shared_map.needs_clocks();
        let is_lossy = self.failure.measured_loss_share() > 0.0;
        if has_news || is_lossy || self.context.config.mode != Mode::PushPull {
            usize::from(self.context.config.fanout)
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
        let config = &self.context.config;
        self.local.standing() == Standing::Up
            && !self.failure.has_silence_reports()
            && config.dissemination == Dissemination::Eager
            && config.neighbours >= DEFAULT_NEIGHBOURS
    }

    /// Sends this interval's heartbeats. If the round contacts no member, one of them is a SYN.
    pub(super) fn on_heartbeat_due(&mut self) {
        let met = match self.fanout() {
            0 => self.failure.idle_exchange_peer(&self.context),
            _ => None,
        };
        self.failure.on_heartbeat_due(&mut self.context, met);
    }

    /// Starts exchanges with this round's peers.
    fn start_exchanges(&mut self) {
        let fanout = self.fanout();
        let awaits_others = self.awaits_others();
        let context = &mut self.context;
        let Peers {
            live,
            down,
            live_remote,
            down_remote,
            seeds,
            removed,
        } = choose(
            &context.table,
            context.own,
            context.config.seeds.len(),
            self.removal.sought.len(),
            fanout,
            &mut context.rng,
        );
        let down = down.filter(|id| may_return(context, *id));
        let down_remote = down_remote.filter(|id| may_return(context, *id));
        let here = live.into_iter().chain(down);
        for id in here.chain(live_remote).chain(down_remote) {
            context.begin_exchange_with(id);
        }
        if let Some(id) = down_remote {
            // With an equal table it would not answer the SYN, and it may never initiate an
            // exchange.
            context.ping(id);
        }
        match seeds {
            // A joining node keeps asking seeds until it has learned the table.
            _ if self.local.standing() == Standing::Joining => self.local.ask_seeds(context),
            Seeds::All => context.ask_all_seeds(),
            Seeds::One(index) => {
                debug_assert!(index < context.config.seeds.len());
                // Contacting seeds merges separate clusters. A live seed is already in this one,
                // and the ring reaches it.
                let is_apart = |seed: &&SocketAddr| fanout > 0 || !context.table.lives_at(**seed);
                if let Some(seed) = context.config.seeds.get(index).filter(is_apart) {
                    context.begin_exchange(*seed);
                }
            }
            Seeds::None => {}
        }
        if cfg!(feature = "store") && awaits_others {
            // These addresses come from the store.
            for at in 0..self.removal.sought.len() {
                self.removal.look_for(context, at);
            }
        } else if let Some(at) = removed {
            self.removal.look_for(context, at);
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
        for _ in 0..Removal::records_this_round(&self.context) {
            if self.removal.advance(&self.context) && !self.context.table.are_all_live() {
                self.prune();
            }
            let Some(record) = self.removal.current(&self.context) else {
                continue;
            };
            let id = record.id;
            let is_due = match record.condition {
                MemberState::Down => self.failure.is_removable(&self.context, record),
                _ => removal::has_left_for_long(&self.context, record),
            };
            if is_due {
                self.remove(id);
            } else if let Some(age) = removal::collectable(&self.context, &record.log) {
                self.context.table.change_log(id, |log| log.collect(age));
            }
        }
    }

    /// Prunes expired and excess member tombstones, at the start of each pass over the table.
    fn prune(&mut self) {
        self.raise_prune_time(due_prune_time(&self.context));
        // Peers may have reintroduced some since the last pass.
        self.prune_up_to(self.removal.prune_time());
    }

    /// Raises the prune time to `told` if that is greater, and prunes accordingly.
    pub(super) fn raise_prune_time(&mut self, told: u64) {
        if self.removal.raise_prune_time(&self.context, told) {
            self.prune_up_to(told);
        }
    }

    /// Prunes the members that left or were removed at or before `prune_time`.
    fn prune_up_to(&mut self, prune_time: u64) {
        for id in removal::left_up_to(&self.context, prune_time) {
            self.remove(id);
        }
        removal::prune_up_to(&mut self.context, prune_time);
    }

    /// Removes a member that is down, has left, or has a generation from a skewed clock.
    pub(super) fn remove(&mut self, id: NodeId) {
        self.failure.withdraw_all_votes_of(&self.context, id);
        self.removal.remove(&mut self.context, id);
        self.sync.discard(id);
    }
}
