//! The periodic round: exchanges with a few peers, and upkeep of a part of the table.

use core::net::SocketAddr;

use super::{Node, Standing};
use crate::config::{DEFAULT_NEIGHBOURS, Dissemination, Mode};
use crate::context::Timer;
use crate::identity::NodeId;
use crate::membership::Condition;
use crate::membership::peers::{Peers, Seeds, choose};
use crate::membership::removal::{self, Removal, due_prune_time, may_return};
use crate::sync::leg;
use crate::time::{Instant, part};

/// After a stop of all, so many intervals later than a node another one may start and still be found at once.
const LATE: u64 = 10;

/// The rounds in an interval of a node that starts with many. With two, one start of a hundred nodes in 25 takes more than
/// 4 s where datagrams take up to 900 ms.
const ROUNDS_WITH_MANY: u32 = 3;

/// So many intervals after the last change of a log a node has come to rest.
const REST: u32 = 8;

/// The most messages of a round at rest: SYNs to a member, a seed and a bridge, and one to spare.
const ROUND_AT_REST: usize = 4;

impl Node {
    /// Meets the peers of this round, and looks after everything that changes with time alone.
    pub(super) fn on_round(&mut self) {
        let next = self.next_round();
        self.context.timers.set(Timer::Round, Some(next));
        if self.has_come_to_rest() {
            self.trim();
        }
        self.sync.begin_round();
        self.meet_peers();
        let enough = self.failure.loss_now(&self.context).pings();
        self.context.search_paths(enough);
        self.local.end_broadcasts(&mut self.context);
        #[cfg(feature = "queries")]
        self.queries.answering.forget(&self.context);
        self.tend();
        #[cfg(feature = "map")]
        self.shared_map.tend(&mut self.context, enough);
        self.failure.sweep(&mut self.context);
        // With time, an observer was not heard lately any more, or a member has been down for long.
        self.context.stale.verdicts |= self.failure.has_silence_reports();
    }

    /// Whether this is one of the first two or three rounds at rest.
    fn has_come_to_rest(&self) -> bool {
        let changes = |intervals| self.context.changed_within(intervals);
        changes(REST + 2).next().is_some() && changes(REST).next().is_none()
    }

    /// Gives back the memory that joining or a split has taken.
    fn trim(&mut self) {
        let messages = self.failure.neighbours().saturating_add(ROUND_AT_REST);
        self.context.trim(messages);
        self.outbox.trim(messages);
        self.events.trim();
        self.failure.trim();
        self.trust.trim(&self.context.table);
    }

    /// When the next round is due. Nodes that start together may start before their seeds. So the first rounds of
    /// one that has not found anybody follow one another faster. So do those of one that starts with many.
    fn next_round(&mut self) -> Instant {
        let next = self.context.next_interval();
        let context = &self.context;
        let is_alone = self.local.standing() == Standing::Joining && context.table.live_len() <= 1;
        let parts = if is_alone {
            self.sync.haste()
        } else if self.starts_with_many() {
            ROUNDS_WITH_MANY
        } else {
            return next;
        };
        let whole = next.saturating_since(context.now);
        context.now.saturating_add(part(whole, parts))
    }

    /// Whether this node has just started, and more logs change than a SYN can name. Pushes reach only members that
    /// are known, so it has to ask. If one answer has no room for the table, it catches up part by part instead.
    pub(super) fn starts_with_many(&self) -> bool {
        let context = &self.context;
        self.failure.beats() < LATE
            && context.config.mode != Mode::Push
            && !context.table.is_large()
            && context.table.state_bytes() <= leg::capacity(context)
            && context.changes_much()
    }

    /// With how many random members a round begins exchanges. A node without news meets one: those that have some meet
    /// more, and give and take in the same exchange. There are two exceptions, since some then wait for an exchange of
    /// their own: datagrams are lost, or exchanges only give or only take.
    ///
    /// Where the ring is enough, the round meets none. A heartbeat begins the one exchange then.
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

    /// Whether a node without news needs no other peers than its neighbours. Tables that differ anywhere differ between
    /// two neighbours, and whoever learns of that has news. Random peers are needed
    /// - where anybody is silent, since the ring may be broken;
    /// - where news is not pushed, since it spreads by pulls, too;
    /// - where the neighbours are too few to judge the own clock by.
    fn is_ring_enough(&self) -> bool {
        let config = &self.context.config;
        self.local.standing() == Standing::Up
            && !self.failure.has_silence_reports()
            && config.dissemination == Dissemination::Eager
            && config.neighbours >= DEFAULT_NEIGHBOURS
    }

    /// Sends the heartbeats of this interval. Where the round meets nobody, one of them is a SYN.
    pub(super) fn on_heartbeat_due(&mut self) {
        let met = match self.fanout() {
            0 => self.failure.neighbour_to_meet(&self.context),
            _ => None,
        };
        self.failure.on_heartbeat_due(&mut self.context, met);
    }

    /// Begins exchanges with the peers of this round.
    fn meet_peers(&mut self) {
        let fanout = self.fanout();
        let awaits_others = self.awaits_others();
        let context = &mut self.context;
        let Peers {
            live,
            down,
            live_abroad,
            down_abroad,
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
        let down_abroad = down_abroad.filter(|id| may_return(context, *id));
        let here = live.into_iter().chain(down);
        for id in here.chain(live_abroad).chain(down_abroad) {
            context.begin_exchange_with(id);
        }
        if let Some(id) = down_abroad {
            // If it knows the same, it does not answer a SYN. And it may never begin an exchange itself.
            context.ping(id);
        }
        match seeds {
            // A joining node keeps asking seeds until it has learned the table.
            _ if self.local.standing() == Standing::Joining => self.local.ask_seeds(context),
            Seeds::All => context.ask_all_seeds(),
            Seeds::One(index) => {
                debug_assert!(index < context.config.seeds.len());
                // Seeds are met so that islands merge. One that lives is on this island, and the ring leads to it.
                let is_apart = |seed: &&SocketAddr| fanout > 0 || !context.table.lives_at(**seed);
                if let Some(seed) = context.config.seeds.get(index).filter(is_apart) {
                    context.begin_exchange(*seed);
                }
            }
            Seeds::None => {}
        }
        if cfg!(feature = "store") && awaits_others {
            // An earlier life knew them.
            for at in 0..self.removal.sought.len() {
                self.removal.look_for(context, at);
            }
        } else if let Some(at) = removed {
            self.removal.look_for(context, at);
        }
    }

    /// Whether this node has just started, so that members that stopped at the same time as it may start, too. One of them may
    /// have lost what it knew, and then only others can find it.
    fn awaits_others(&self) -> bool {
        self.local.standing() == Standing::Joining || self.failure.beats() < LATE
    }

    /// Looks after the next few records of the table: a member that has been gone for long is removed, and of any other
    /// old tombstones of attributes are collected.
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
                Condition::Down => self.failure.is_removable(&self.context, record),
                _ => removal::has_left_for_long(&self.context, record),
            };
            if is_due {
                self.remove(id);
            } else if let Some(age) = removal::collectable(&self.context, &record.log) {
                self.context.table.change_log(id, |log| log.collect(age));
            }
        }
    }

    /// A new turn through the table begins: who is gone for too long, or is one of too many, is pruned.
    fn prune(&mut self) {
        self.raise_prune_time(due_prune_time(&self.context));
        // What others have brought back meanwhile.
        self.prune_up_to(self.removal.prune_time());
    }

    /// Takes over a prune time that a peer tells, or that is due here, if it is greater than the own.
    pub(super) fn raise_prune_time(&mut self, told: u64) {
        if self.removal.raise_prune_time(&self.context, told) {
            self.prune_up_to(told);
        }
    }

    /// Prunes what is left of members that were removed, or left, at or before this second of Unix time.
    fn prune_up_to(&mut self, prune_time: u64) {
        for id in removal::left_up_to(&self.context, prune_time) {
            self.remove(id);
        }
        removal::prune_up_to(&mut self.context, prune_time);
    }

    /// Removes a member: it is down, has left, or was never more than a mistake of a clock.
    pub(super) fn remove(&mut self, id: NodeId) {
        self.failure.withdraw_all_votes_of(&self.context, id);
        self.removal.remove(&mut self.context, id);
        self.sync.discard(id);
    }
}
