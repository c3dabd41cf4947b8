//! Parallel catch-up: a node that is far behind fetches different regions from several peers (rule
//! E11).
//!
//! It sends each peer a [filter](super::filter) of the logs that it holds in one region. If the
//! response is truncated, the region is divided and other peers are asked for its quarters. This
//! spreads the load and transfers almost nothing twice.
//!
//! # Invariants
//!
//! - The outstanding regions do not overlap.
//! - At most [`MAX_CATCH_UP_EXCHANGES`] catch-up exchanges are in progress, each with a different
//!   peer.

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

/// The maximum number of concurrent catch-up exchanges. A response takes up to 17 kB, and a typical
/// socket buffer holds this many.
const MAX_CATCH_UP_EXCHANGES: usize = 8;

/// The number of members sampled to find one that is up and has no catch-up request outstanding.
const CATCH_UP_CANDIDATES: usize = 2 * MAX_CATCH_UP_EXCHANGES;

/// The initial estimate of an exchange's duration.
const INITIAL_EXCHANGE_TIME: Duration = Duration::from_millis(100);

/// The number of consecutive request timeouts after which catch-up stops and leaves the missing
/// logs to regular gossip rounds.
const MAX_CATCH_UP_TIMEOUTS: usize = 8;

/// The number of consecutive timeouts after which the timeout starts to double.
const TIMEOUTS_BEFORE_BACKOFF: usize = 3;

/// The number of passes over the whole id space without new data, after which catch-up stops and
/// leaves the rest to regular rounds.
const MAX_FRUITLESS_PASSES: u8 = 3;

/// The maximum size, in bytes, of the Bloom filter in a catch-up request. With a SYN header, it
/// fits in a datagram of any allowed size.
const MAX_FILTER_BYTES: usize = 320;

/// The progress of a node that is far behind in fetching member logs from several peers at once.
/// See the [module](self).
#[derive(Debug)]
pub(super) struct CatchUp {
    /// The id ranges that are still to be fetched. Empty if the node is not behind.
    parts: Vec<PendingRegion>,
    /// The number of passes over the whole id space since new data last arrived.
    fruitless_passes: u8,
    /// The number of consecutive catch-up requests that have timed out.
    silent: usize,
    /// The smoothed duration of an exchange.
    rtt: RttEstimator,
    /// Until when only seeds and members that have been heard are asked. Most others may be dead.
    wary_until: Instant,
}

/// A range of node ids whose logs are still to be fetched.
#[derive(Debug)]
struct PendingRegion {
    region: Region,
    /// The peer from which the range was requested, and when. `None` while it waits to be
    /// requested.
    requested: Option<(SocketAddr, Instant)>,
}

impl Default for CatchUp {
    fn default() -> Self {
        Self {
            parts: Vec::new(),
            fruitless_passes: 0,
            silent: 0,
            rtt: RttEstimator::new(INITIAL_EXCHANGE_TIME),
            wary_until: Instant::ORIGIN,
        }
    }
}

impl CatchUp {
    /// Whether this node is still catching up: some id ranges remain to be fetched.
    pub(super) const fn is_behind(&self) -> bool {
        !self.parts.is_empty()
    }

    /// The id range that is being fetched from a peer, if any.
    pub(super) fn requested_region(&self, peer: SocketAddr) -> Option<Region> {
        let mut parts = self.parts.iter();
        Some(parts.find(|part| part.is_requested_from(peer))?.region)
    }

    /// Updates the catch-up after a message of an anti-entropy exchange, and sends the next
    /// requests. Returns whether the message completed the catch-up.
    pub(super) fn on_step(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        from: SocketAddr,
        progress: CatchUpProgress,
    ) -> bool {
        // In push mode, no peer would respond.
        if progress == CatchUpProgress::Continues || env.config.mode == Mode::Push {
            return false;
        }
        let mut parts = self.parts.iter();
        let answered = parts.position(|part| part.is_requested_from(from));
        let answered = answered.map(|at| self.parts.swap_remove(at));
        if answered.is_none() && (self.is_behind() || progress == CatchUpProgress::Ends) {
            return false;
        }
        if let Some(part) = &answered {
            self.on_answer(env.now, part);
        }
        let region = answered.map_or(Region::ALL, |part| part.region);
        match progress {
            CatchUpProgress::Incomplete => self.divide(&members.table, region),
            CatchUpProgress::LargeGain if !self.is_behind() => {
                self.begin(&members.table, Region::ALL)
            }
            _ => {}
        }
        self.send_requests(env, members, effects);
        !self.is_behind()
    }

    /// Records that new data has arrived.
    pub(super) const fn record_progress(&mut self) {
        self.fruitless_passes = 0;
    }

    /// Fetches the whole id space again because member tables still differ; parts of responses may
    /// have been lost. Gives up after [`MAX_FRUITLESS_PASSES`] passes without new data.
    pub(super) fn start_pass(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        self.fruitless_passes = self.fruitless_passes.saturating_add(1);
        if self.fruitless_passes <= MAX_FRUITLESS_PASSES {
            self.begin(&members.table, Region::ALL);
            self.send_requests(env, members, effects);
        }
    }

    /// Starts a catch-up of the whole id space, unless one is in progress or the mode is push.
    pub(super) fn restart(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        if !self.is_behind() && env.config.mode != Mode::Push {
            self.fruitless_passes = 0;
            self.start_pass(env, members, effects);
        }
    }

    /// Resets the count of timeouts and updates the round-trip estimate after a peer has answered a
    /// catch-up request.
    fn on_answer(&mut self, now: Instant, part: &PendingRegion) {
        self.silent = 0;
        if let Some((_, since)) = part.requested {
            self.rtt.update(now - since);
        }
    }

    /// Queues an id range for fetching, or its quarters if a Bloom filter of its logs would be too
    /// large.
    fn begin(&mut self, table: &Table, region: Region) {
        if filter::fits(table, region, MAX_FILTER_BYTES) {
            let requested = None;
            self.parts.push(PendingRegion { region, requested });
        } else {
            self.divide(table, region);
        }
    }

    /// Queues the four quarters of an id range for fetching.
    fn divide(&mut self, table: &Table, region: Region) {
        for quarter in region.quarters() {
            self.begin(table, quarter);
        }
    }

    /// Expires overdue exchanges and starts as many new ones as allowed. Also called when the timer
    /// fires.
    pub(super) fn send_requests(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        self.expire_requests(env);
        while self.in_flight() < MAX_CATCH_UP_EXCHANGES && self.request_next(env, members, effects)
        {
        }
        let requested = self.parts.iter().filter_map(|part| part.requested);
        let first = requested.map(|(_, since)| since).min();
        if first.is_none() {
            // No peer is left to ask. Catching up is rare, so free the list.
            self.parts = Vec::new();
        }
        let due = first.map(|since| since + self.timeout());
        effects.timers.set(Timer::CatchUp, due);
    }

    /// Abandons the exchanges that have timed out, and backs off.
    fn expire_requests(&mut self, env: &Env) {
        let (now, timeout) = (env.now, self.timeout());
        let is_late = |(_, since): &mut (_, Instant)| *since + timeout <= now;
        let parts = self.parts.iter_mut();
        let late = parts
            .filter_map(|part| part.requested.take_if(is_late))
            .count();
        if late > 0 && self.silent >= TIMEOUTS_BEFORE_BACKOFF {
            // So many consecutive losses are unlikely, so responses are probably slow.
            self.rtt.back_off();
        }
        if late >= TIMEOUTS_BEFORE_BACKOFF {
            self.wary_until = env.in_intervals(1);
        }
        self.silent = self.silent.saturating_add(late);
        if self.silent >= MAX_CATCH_UP_TIMEOUTS {
            *self = Self::default();
        }
    }

    /// The timeout of an exchange.
    fn timeout(&self) -> Duration {
        let rtt = self.rtt.smoothed();
        rtt.saturating_mul(3).saturating_add(MAX_REORDER_DELAY)
    }

    fn in_flight(&self) -> usize {
        let parts = self.parts.iter();
        parts.filter(|part| part.requested.is_some()).count()
    }

    /// Requests a queued id range from a peer that has no request in progress. Returns false if
    /// there is no such range or peer.
    fn request_next(&mut self, env: &Env, members: &Members, effects: &mut Effects) -> bool {
        let Some(at) = self.parts.iter().position(|part| part.requested.is_none()) else {
            return false;
        };
        let Some((address, to)) = self.choose(env, members, effects) else {
            return false;
        };
        if let Some(part) = self.parts.get_mut(at) {
            part.requested = Some((address, env.now));
        }
        effects.begin_exchange_at(to);
        true
    }

    /// Selects a peer with no catch-up request outstanding: preferably a member that is up,
    /// otherwise any live member, or a seed. One that has just recovered comes first, since it
    /// knows the other side of a partition.
    fn choose(
        &self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
    ) -> Option<(SocketAddr, Receiver)> {
        let is_free = |address: SocketAddr| {
            !self
                .parts
                .iter()
                .any(|part| part.is_requested_from(address))
        };
        let mut live = members.table.local_ring(env.own_id).live();
        let mut heard = Vec::new();
        if env.now < self.wary_until {
            heard.extend_from_slice(live);
            heard.retain(|id| {
                let record = members.table.get(*id).filter(|it| it.heard().is_some());
                record.is_some_and(|it| it.address().is_some_and(is_free))
            });
            live = &heard;
        }
        let drawn = sample(live, env.own_id, CATCH_UP_CANDIDATES, &mut effects.rng);
        let start = below(&mut effects.rng, drawn.len().max(1));
        if drawn.is_empty() {
            let seeds = env.config.seeds.iter().copied();
            let mut free = seeds.filter(|seed| *seed != env.address && is_free(*seed));
            return free.next().map(|seed| (seed, Receiver::Address(seed)));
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
    fn is_requested_from(&self, peer: SocketAddr) -> bool {
        self.requested
            .is_some_and(|(requested, _)| requested == peer)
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
    fn requested(context: &mut Context, catch_up: &CatchUp) -> Vec<(SocketAddr, Region)> {
        let messages: Vec<Outgoing> = context.effects.drain_messages().collect();
        let requested = messages.iter().filter_map(|message| match message {
            Outgoing::Syn { to } => {
                let (address, _) = context.members.locate(*to)?;
                Some((address, catch_up.requested_region(address)?))
            }
            _ => None,
        });
        requested.collect()
    }

    #[test]
    fn truncated_region_is_divided_among_other_peers() {
        let (mut context, mut catch_up) = node(200);
        assert!(!catch_up.on_step(
            &context.env,
            &context.members,
            &mut context.effects,
            address(2),
            CatchUpProgress::Ends
        ));
        assert!(!catch_up.is_behind() && requested(&mut context, &catch_up).is_empty());
        assert!(!catch_up.on_step(
            &context.env,
            &context.members,
            &mut context.effects,
            address(2),
            CatchUpProgress::Incomplete
        ));
        let mut in_flight = requested(&mut context, &catch_up);
        let regions: Vec<Region> = in_flight.iter().map(|(_, region)| *region).collect();
        assert_eq!(regions, Region::ALL.quarters().collect::<Vec<_>>());
        // Each quarter is too large for one response, but its own quarters fit.
        for _ in 0..4 {
            let (peer, _) = in_flight.remove(0);
            assert!(!catch_up.on_step(
                &context.env,
                &context.members,
                &mut context.effects,
                peer,
                CatchUpProgress::Continues
            ));
            assert!(!catch_up.on_step(
                &context.env,
                &context.members,
                &mut context.effects,
                peer,
                CatchUpProgress::Incomplete
            ));
            in_flight.extend(requested(&mut context, &catch_up));
            assert!(in_flight.len() <= MAX_CATCH_UP_EXCHANGES);
        }
        assert_eq!(in_flight.len(), MAX_CATCH_UP_EXCHANGES);
        for n in 1..=16 {
            let (peer, _) = in_flight.remove(0);
            let is_done = catch_up.on_step(
                &context.env,
                &context.members,
                &mut context.effects,
                peer,
                CatchUpProgress::Ends,
            );
            assert_eq!(is_done, n == 16);
            in_flight.extend(requested(&mut context, &catch_up));
        }
        assert!(!catch_up.is_behind() && in_flight.is_empty());
    }

    #[test]
    fn catch_up_continues_while_exchanges_bring_much_new_data() {
        let (mut context, mut catch_up) = node(20);
        let mut peer = address(2);
        for _ in 0..5 {
            assert!(!catch_up.on_step(
                &context.env,
                &context.members,
                &mut context.effects,
                peer,
                CatchUpProgress::LargeGain
            ));
            let [(next, region)] = requested(&mut context, &catch_up)[..] else {
                panic!("one exchange at a time");
            };
            assert_eq!(region, Region::ALL);
            peer = next;
        }
        assert!(catch_up.on_step(
            &context.env,
            &context.members,
            &mut context.effects,
            peer,
            CatchUpProgress::Ends
        ));
    }

    #[test]
    fn region_filter_fits_a_datagram() {
        let mut context = context(|_| ());
        // Ids from all over the id space.
        for number in 0..2000 {
            let id = NodeId::from_u64(u64::from(number) << 53 | 1);
            let log = log_of(generation(), number, Declared::Up);
            context
                .members
                .table
                .apply(id, context.env.now, &log.delta_after(0));
        }
        let mut catch_up = CatchUp::default();
        catch_up.on_step(
            &context.env,
            &context.members,
            &mut context.effects,
            address(2),
            CatchUpProgress::LargeGain,
        );
        assert!(catch_up.parts.len() >= 8);
        let fits = |part: &PendingRegion| {
            filter::fits(&context.members.table, part.region, MAX_FILTER_BYTES)
        };
        assert!(catch_up.parts.iter().all(fits));
    }

    #[test]
    fn lone_node_has_one_exchange_per_seed_in_flight() {
        let seeds = [address(100), address(101)];
        let mut context = context(|config| config.seeds = seeds.to_vec());
        let mut catch_up = CatchUp::default();
        catch_up.on_step(
            &context.env,
            &context.members,
            &mut context.effects,
            seeds[0],
            CatchUpProgress::Incomplete,
        );
        let in_flight = requested(&mut context, &catch_up);
        assert_eq!(
            in_flight.iter().map(|(seed, _)| *seed).collect::<Vec<_>>(),
            seeds
        );
        for seed in seeds.into_iter().cycle().take(4) {
            assert!(catch_up.is_behind());
            catch_up.on_step(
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
    fn timeouts_back_off_and_end_the_catch_up() {
        let (mut context, mut catch_up) = node(100);
        catch_up.on_step(
            &context.env,
            &context.members,
            &mut context.effects,
            address(2),
            CatchUpProgress::LargeGain,
        );
        let mut times = Vec::new();
        for millis in 0..10_000 {
            context.env.now = at(millis * 10);
            catch_up.send_requests(&context.env, &context.members, &mut context.effects);
            if !requested(&mut context, &catch_up).is_empty() {
                times.push(millis);
            }
        }
        assert_eq!(times.len(), MAX_CATCH_UP_TIMEOUTS);
        let waits: Vec<u64> = times.array_windows().map(|[a, b]| b - a).collect();
        assert!(
            waits[..TIMEOUTS_BEFORE_BACKOFF]
                .iter()
                .all(|wait| *wait == waits[0])
        );
        assert!(waits[TIMEOUTS_BEFORE_BACKOFF..].is_sorted_by(|one, next| one < next));
        assert!(!catch_up.is_behind());
    }

    #[test]
    fn catch_up_stops_after_fruitless_passes() {
        let (mut context, mut catch_up) = node(20);
        let mut times = 0;
        while times < 20 {
            if times < 5 {
                catch_up.record_progress();
            }
            catch_up.start_pass(&context.env, &context.members, &mut context.effects);
            let Some((peer, _)) = requested(&mut context, &catch_up).pop() else {
                break;
            };
            assert!(catch_up.on_step(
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
        catch_up.on_step(
            &context.env,
            &context.members,
            &mut context.effects,
            address(2),
            CatchUpProgress::Incomplete,
        );
        assert!(!catch_up.is_behind());
    }
}
