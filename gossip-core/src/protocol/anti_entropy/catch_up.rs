//! Parallel catch-up: a node that is far behind fetches different regions from several peers (E11).
//!
//! It sends each peer a [filter](super::filter) of the logs that it holds in one region. If the
//! response is truncated, the region is divided and other peers are asked for its quarters. This
//! spreads the load and transfers almost nothing twice.
//!
//! # Invariants
//!
//! - The outstanding regions do not overlap.
//! - At most [`MAX_CATCH_UP_EXCHANGES`] catch-up exchanges are in progress, each with a different peer.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use super::filter;
use super::step::{CatchUpProgress, MAX_REORDER_DELAY};
use crate::api::config::Mode;
use crate::base::rng::below;
use crate::base::rtt::RttEstimator;
use crate::base::time::Instant;
use crate::context::{Effects, Env, Members, Receiver, Timer};
use crate::model::member_log::attribute::Declared;
use crate::model::membership::peers::sample;
use crate::model::membership::{Region, Table};

/// The maximum number of concurrent exchanges. A step takes up to 17 kB, and a typical socket
/// buffer holds this many.
const MAX_CATCH_UP_EXCHANGES: usize = 8;

/// The number of members sampled to find one that is up and not already in use.
const CATCH_UP_CANDIDATES: usize = 2 * MAX_CATCH_UP_EXCHANGES;

/// The initial estimate of an exchange's duration.
const INITIAL_EXCHANGE_TIME: Duration = Duration::from_millis(100);

/// The number of consecutive timeouts after which the rest is left to regular rounds.
const MAX_CATCH_UP_TIMEOUTS: usize = 8;

/// The number of consecutive timeouts after which the timeout starts to double.
const TIMEOUTS_BEFORE_BACKOFF: usize = 3;

/// The number of full passes without new data after which the rest is left to regular rounds.
const MAX_FRUITLESS_PASSES: u8 = 3;

/// The maximum size of a filter in bytes. With a SYN header, it fits in a datagram of any allowed
/// size.
const MAX_FILTER_BYTES: usize = 320;

/// The catch-up state of a node. See the [module](self).
#[derive(Debug)]
pub(super) struct CatchUp {
    /// The outstanding regions. Empty if the node is not behind.
    parts: Vec<PendingRegion>,
    /// The number of full passes since new data last arrived.
    fruitless_passes: u8,
    /// The number of consecutive timeouts.
    silent: usize,
    /// The smoothed duration of an exchange.
    rtt: RttEstimator,
}

/// An outstanding region.
#[derive(Debug)]
struct PendingRegion {
    region: Region,
    /// The peer from which it was requested, and when.
    asked: Option<(SocketAddr, Instant)>,
}

impl Default for CatchUp {
    fn default() -> Self {
        Self {
            parts: Vec::new(),
            fruitless_passes: 0,
            silent: 0,
            rtt: RttEstimator::new(INITIAL_EXCHANGE_TIME),
        }
    }
}

impl CatchUp {
    /// Whether this node is far behind.
    pub(super) const fn is_behind(&self) -> bool {
        !self.parts.is_empty()
    }

    /// The region that was requested from a peer, if any.
    pub(super) fn asked_of(&self, peer: SocketAddr) -> Option<Region> {
        let mut parts = self.parts.iter();
        Some(parts.find(|part| part.is_asked_of(peer))?.region)
    }

    /// Handles an incoming exchange step. Returns whether it completed the catch-up.
    pub(super) fn on_leg(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        from: SocketAddr,
        progress: CatchUpProgress,
    ) -> bool {
        // In push mode, no peer would respond.
        if progress == CatchUpProgress::GoesOn || env.config.mode == Mode::Push {
            return false;
        }
        let mut parts = self.parts.iter();
        let answered = parts.position(|part| part.is_asked_of(from));
        let answered = answered.map(|at| self.parts.swap_remove(at));
        if answered.is_none() && (self.is_behind() || progress == CatchUpProgress::Ends) {
            return false;
        }
        if let Some(part) = &answered {
            self.on_answer(env.now, part);
        }
        let region = answered.map_or(Region::ALL, |part| part.region);
        match progress {
            CatchUpProgress::LeavesMore => self.divide(&members.table, region),
            CatchUpProgress::BringsMuch if !self.is_behind() => {
                self.begin(&members.table, Region::ALL)
            }
            _ => {}
        }
        self.ask(env, members, effects);
        !self.is_behind()
    }

    /// Records that new data has arrived.
    pub(super) const fn note_news(&mut self) {
        self.fruitless_passes = 0;
    }

    /// Starts another pass because tables still differ; parts of responses may have been lost.
    /// Gives up after [`MAX_FRUITLESS_PASSES`] passes without new data.
    pub(super) fn go_on(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        self.fruitless_passes = self.fruitless_passes.saturating_add(1);
        if self.fruitless_passes <= MAX_FRUITLESS_PASSES {
            self.begin(&members.table, Region::ALL);
            self.ask(env, members, effects);
        }
    }

    /// Starts a catch-up of the whole id space, unless one is in progress or the mode is push.
    pub(super) fn begin_anew(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        if !self.is_behind() && env.config.mode != Mode::Push {
            self.fruitless_passes = 0;
            self.go_on(env, members, effects);
        }
    }

    /// Updates the duration estimate after a response.
    fn on_answer(&mut self, now: Instant, part: &PendingRegion) {
        self.silent = 0;
        if let Some((_, since)) = part.asked {
            self.rtt.update(now.saturating_since(since));
        }
    }

    /// Queues a region, or its quarters if its filter would be too large.
    fn begin(&mut self, table: &Table, region: Region) {
        if filter::fits(table, region, MAX_FILTER_BYTES) {
            let asked = None;
            self.parts.push(PendingRegion { region, asked });
        } else {
            self.divide(table, region);
        }
    }

    /// Queues the quarters of a region.
    fn divide(&mut self, table: &Table, region: Region) {
        for quarter in region.quarters() {
            self.begin(table, quarter);
        }
    }

    /// Expires overdue exchanges and starts as many new ones as allowed. Also called when the timer
    /// fires.
    pub(super) fn ask(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        self.give_up_late(env.now);
        while self.under_way() < MAX_CATCH_UP_EXCHANGES && self.ask_another(env, members, effects) {
        }
        let asked = self.parts.iter().filter_map(|part| part.asked);
        let first = asked.map(|(_, since)| since).min();
        if first.is_none() {
            // No peer is left to ask. Catching up is rare, so free the list.
            self.parts = Vec::new();
        }
        let due = first.map(|since| since.saturating_add(self.patience()));
        effects.timers.set(Timer::CatchUp, due);
    }

    /// Abandons the exchanges that have timed out, and backs off.
    fn give_up_late(&mut self, now: Instant) {
        let patience = self.patience();
        let is_late = |(_, since): &mut (_, Instant)| since.saturating_add(patience) <= now;
        let parts = self.parts.iter_mut();
        let late = parts.filter_map(|part| part.asked.take_if(is_late)).count();
        if late > 0 && self.silent >= TIMEOUTS_BEFORE_BACKOFF {
            // So many consecutive losses are unlikely, so responses are probably slow.
            self.rtt.back_off();
        }
        self.silent = self.silent.saturating_add(late);
        if self.silent >= MAX_CATCH_UP_TIMEOUTS {
            *self = Self::default();
        }
    }

    /// The timeout of an exchange.
    fn patience(&self) -> Duration {
        let rtt = self.rtt.smoothed();
        rtt.saturating_mul(3).saturating_add(MAX_REORDER_DELAY)
    }

    fn under_way(&self) -> usize {
        let parts = self.parts.iter();
        parts.filter(|part| part.asked.is_some()).count()
    }

    /// Requests an unassigned region from an unused peer. Returns false if there is no such region
    /// or peer.
    fn ask_another(&mut self, env: &Env, members: &Members, effects: &mut Effects) -> bool {
        let Some(at) = self.parts.iter().position(|part| part.asked.is_none()) else {
            return false;
        };
        let Some((address, to)) = self.choose(env, members, effects) else {
            return false;
        };
        if let Some(part) = self.parts.get_mut(at) {
            part.asked = Some((address, env.now));
        }
        effects.begin_exchange_at(to);
        true
    }

    /// Selects an unused peer: preferably a member that is up, otherwise any live member, or a
    /// seed. One that has just recovered comes first, since it knows the other side of a partition.
    fn choose(
        &self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
    ) -> Option<(SocketAddr, Receiver)> {
        let is_free =
            |address: SocketAddr| !self.parts.iter().any(|part| part.is_asked_of(address));
        let live = members.table.home(env.own_id).live();
        let drawn = sample(live, env.own_id, CATCH_UP_CANDIDATES, &mut effects.rng);
        let start = below(&mut effects.rng, drawn.len().max(1));
        if drawn.is_empty() {
            let seeds = env.config.seeds.iter().copied();
            let mut free = seeds.filter(|seed| *seed != env.address && is_free(*seed));
            return free.next().map(|seed| (seed, Receiver::Anybody(seed)));
        }
        let turned = drawn.iter().cycle().skip(start).take(drawn.len());
        let known = turned.filter_map(|id| members.table.get(*id));
        let free = known.filter(|record| record.address().is_some_and(is_free));
        let best = free.min_by_key(|record| {
            let is_up = record.declared() == Declared::Up;
            (!is_up, !env.has_just_come_up(record))
        })?;
        Some((best.address()?, Receiver::Member(best.id())))
    }
}

impl PendingRegion {
    fn is_asked_of(&self, peer: SocketAddr) -> bool {
        self.asked.is_some_and(|(asked, _)| asked == peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::identity::NodeId;
    use crate::context::Outgoing;
    use crate::protocol::testing::{Context, address, at, context, generation, log_of};

    /// A node that knows `peers` members.
    fn node(peers: u16) -> (Context, CatchUp) {
        let mut context = context(|_| ());
        for peer in 2..peers + 2 {
            context.learn(peer);
        }
        (context, CatchUp::default())
    }

    /// The peers that the node asks, and the region for each.
    fn asked(context: &mut Context, catch_up: &CatchUp) -> Vec<(SocketAddr, Region)> {
        let messages: Vec<Outgoing> = context.effects.drain_messages().collect();
        let asked = messages.iter().filter_map(|message| match message {
            Outgoing::Syn { to } => {
                let (address, _) = context.members.locate(*to)?;
                Some((address, catch_up.asked_of(address)?))
            }
            _ => None,
        });
        asked.collect()
    }

    #[test]
    fn truncated_region_is_divided_among_other_peers() {
        let (mut context, mut catch_up) = node(200);
        assert!(!catch_up.on_leg(
            &context.env,
            &context.members,
            &mut context.effects,
            address(2),
            CatchUpProgress::Ends
        ));
        assert!(!catch_up.is_behind() && asked(&mut context, &catch_up).is_empty());
        assert!(!catch_up.on_leg(
            &context.env,
            &context.members,
            &mut context.effects,
            address(2),
            CatchUpProgress::LeavesMore
        ));
        let mut under_way = asked(&mut context, &catch_up);
        let regions: Vec<Region> = under_way.iter().map(|(_, region)| *region).collect();
        assert_eq!(regions, Region::ALL.quarters().collect::<Vec<_>>());
        // Each quarter is too large for one response, but its own quarters fit.
        for _ in 0..4 {
            let (peer, _) = under_way.remove(0);
            assert!(!catch_up.on_leg(
                &context.env,
                &context.members,
                &mut context.effects,
                peer,
                CatchUpProgress::GoesOn
            ));
            assert!(!catch_up.on_leg(
                &context.env,
                &context.members,
                &mut context.effects,
                peer,
                CatchUpProgress::LeavesMore
            ));
            under_way.extend(asked(&mut context, &catch_up));
            assert!(under_way.len() <= MAX_CATCH_UP_EXCHANGES);
        }
        assert_eq!(under_way.len(), MAX_CATCH_UP_EXCHANGES);
        for n in 1..=16 {
            let (peer, _) = under_way.remove(0);
            let is_done = catch_up.on_leg(
                &context.env,
                &context.members,
                &mut context.effects,
                peer,
                CatchUpProgress::Ends,
            );
            assert_eq!(is_done, n == 16);
            under_way.extend(asked(&mut context, &catch_up));
        }
        assert!(!catch_up.is_behind() && under_way.is_empty());
    }

    #[test]
    fn while_peers_bring_much_another_one_is_asked() {
        let (mut context, mut catch_up) = node(20);
        let mut peer = address(2);
        for _ in 0..5 {
            assert!(!catch_up.on_leg(
                &context.env,
                &context.members,
                &mut context.effects,
                peer,
                CatchUpProgress::BringsMuch
            ));
            let [(next, region)] = asked(&mut context, &catch_up)[..] else {
                panic!("one exchange at a time");
            };
            assert_eq!(region, Region::ALL);
            peer = next;
        }
        assert!(catch_up.on_leg(
            &context.env,
            &context.members,
            &mut context.effects,
            peer,
            CatchUpProgress::Ends
        ));
    }

    #[test]
    fn a_filter_of_a_part_fits_a_datagram() {
        let mut context = context(|_| ());
        // Ids from all over the id space.
        for number in 0..2000 {
            let id = NodeId::from_u64(u64::from(number) << 53 | 1);
            let log = log_of(generation(), number, Declared::Up);
            context
                .members
                .table
                .apply(id, context.env.now, &log.claim_after(0));
        }
        let mut catch_up = CatchUp::default();
        catch_up.on_leg(
            &context.env,
            &context.members,
            &mut context.effects,
            address(2),
            CatchUpProgress::BringsMuch,
        );
        assert!(catch_up.parts.len() >= 8);
        let fits = |part: &PendingRegion| {
            filter::fits(&context.members.table, part.region, MAX_FILTER_BYTES)
        };
        assert!(catch_up.parts.iter().all(fits));
    }

    #[test]
    fn a_node_that_knows_nobody_asks_each_seed_once_at_a_time() {
        let seeds = [address(100), address(101)];
        let mut context = context(|config| config.seeds = seeds.to_vec());
        let mut catch_up = CatchUp::default();
        catch_up.on_leg(
            &context.env,
            &context.members,
            &mut context.effects,
            seeds[0],
            CatchUpProgress::LeavesMore,
        );
        let under_way = asked(&mut context, &catch_up);
        assert_eq!(
            under_way.iter().map(|(seed, _)| *seed).collect::<Vec<_>>(),
            seeds
        );
        for seed in seeds.into_iter().cycle().take(4) {
            assert!(catch_up.is_behind());
            catch_up.on_leg(
                &context.env,
                &context.members,
                &mut context.effects,
                seed,
                CatchUpProgress::Ends,
            );
        }
        assert!(!catch_up.is_behind());
    }

    #[test]
    fn a_node_that_hears_nothing_waits_ever_longer_and_stops() {
        let (mut context, mut catch_up) = node(100);
        catch_up.on_leg(
            &context.env,
            &context.members,
            &mut context.effects,
            address(2),
            CatchUpProgress::BringsMuch,
        );
        let mut times = Vec::new();
        for millis in 0..10_000 {
            context.env.now = at(millis * 10);
            catch_up.ask(&context.env, &context.members, &mut context.effects);
            if !asked(&mut context, &catch_up).is_empty() {
                times.push(millis);
            }
        }
        assert_eq!(times.len(), MAX_CATCH_UP_TIMEOUTS);
        let waits: Vec<u64> = times.windows(2).map(|t| t[1] - t[0]).collect();
        assert!(
            waits[..TIMEOUTS_BEFORE_BACKOFF]
                .iter()
                .all(|wait| *wait == waits[0])
        );
        assert!(waits[TIMEOUTS_BEFORE_BACKOFF..].is_sorted_by(|one, next| one < next));
        assert!(!catch_up.is_behind());
    }

    #[test]
    fn a_node_goes_on_while_something_new_comes_and_for_a_few_times_more() {
        let (mut context, mut catch_up) = node(20);
        let mut times = 0;
        while times < 20 {
            if times < 5 {
                catch_up.note_news();
            }
            catch_up.go_on(&context.env, &context.members, &mut context.effects);
            let Some((peer, _)) = asked(&mut context, &catch_up).pop() else {
                break;
            };
            assert!(catch_up.on_leg(
                &context.env,
                &context.members,
                &mut context.effects,
                peer,
                CatchUpProgress::Ends
            ));
            times += 1;
        }
        assert_eq!(times, 4 + usize::from(MAX_FRUITLESS_PASSES));
    }

    #[test]
    fn push_mode_never_catches_up() {
        let mut context = context(|config| config.mode = Mode::Push);
        context.learn(2);
        let mut catch_up = CatchUp::default();
        catch_up.on_leg(
            &context.env,
            &context.members,
            &mut context.effects,
            address(2),
            CatchUpProgress::LeavesMore,
        );
        assert!(!catch_up.is_behind());
    }
}
