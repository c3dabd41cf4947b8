//! Network coordinates: measures the RTT to a few members, and publishes a coordinate that fits.
//!
//! Samples come from ordinary pings, and the coordinate is an entry of the member log, so there is
//! no message of its own. Every publication reaches every member, which makes it the expensive
//! part: a node publishes only a clear improvement, and only within a budget.

mod peer;
#[cfg(test)]
mod tests;
mod vivaldi;

use rand_core::Rng;

use crate::api::coordinate::Coordinate;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::rng::{below, duration_below};
use crate::base::time::Instant;
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::COORDINATE;
use crate::model::membership::datacenter::DatacenterId;
use crate::model::membership::{Record, Table};
use peer::{Peer, RESAMPLE_INTERVALS, Sampling};
use vivaldi::{MAX_SPRINGS, Spring, Springs, first_coordinate};

/// With several datacenters, the number of peers in this one, and the number in all others.
const PEERS_PER_GROUP: usize = MAX_SPRINGS / 2;

/// The maximum number of members examined to find one new peer.
const PEER_SEARCH_MEMBERS: usize = 64;

/// The maximum number of RTT samples begun per round.
const MAX_SAMPLES_PER_ROUND: u8 = 4;

/// The minimum number of intervals between two fits of the coordinate.
const MIN_FIT_INTERVALS: u32 = 4;

/// In a large cluster, fits are spaced so that at most this many members publish per interval.
const MAX_FITS_PER_INTERVAL: u32 = 32;

/// The number of publications that a node can save up.
const PUBLICATION_BURST: u32 = 12;

/// A node earns one publication per this many intervals and live member. However unstable the
/// network, the whole cluster then averages one per this many intervals, and its tables settle.
const PUBLICATION_INTERVALS_PER_MEMBER: u32 = 32;

/// A member's published coordinate, if it has a valid one.
pub(crate) fn coordinate_of(record: &Record) -> Option<Coordinate> {
    Coordinate::from_bytes(record.log().get(COORDINATE)?)
}

/// The coordinates component. It exists only if `Config::coordinates` is set.
#[derive(Debug, Default)]
pub(crate) struct Coordinates {
    peers: heapless::Vec<Peer, MAX_SPRINGS>,
    /// The number of samples that may still begin in this round.
    samples_left: u8,
    /// When the coordinate is fitted next. `None` before the first round.
    next_fit: Option<Instant>,
    /// When a peer is next replaced, so that members that joined later are measured too.
    next_rotation: Option<Instant>,
    /// The publications that count against [`PUBLICATION_BURST`].
    spent: u32,
    /// When `spent` last fell, or rose from zero.
    refilled: Option<Instant>,
}

impl Coordinates {
    /// Does the periodic work of a node that is up.
    pub(crate) fn on_round(&mut self, env: &Env, members: &mut Members, effects: &mut Effects) {
        self.drop_peers(env, &members.table, &mut effects.rng);
        self.add_peers(env, &members.table, &mut effects.rng);
        self.samples_left = MAX_SAMPLES_PER_ROUND;
        self.begin_sample(env, effects);
        let live = u32::try_from(members.table.live_len()).unwrap_or(u32::MAX);
        if self.take_fit_due(env, live, &mut effects.rng)
            && self.has_budget(env, live)
            && let Some(coordinate) = self.fit(env, &members.table, &mut effects.rng)
        {
            self.spent = self.spent.saturating_add(1);
            effects.publish(env, members, COORDINATE, Some(&coordinate.to_bytes()));
        }
    }

    /// Handles a token that `sender` has echoed.
    pub(crate) fn on_response(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        sender: Origin,
        token: u32,
    ) {
        if let Some(peer) = self.peers.iter_mut().find(|peer| peer.origin == sender) {
            match peer.on_response(env, token) {
                Some(Sampling::Unfinished) => peer.ping(env.now, effects),
                Some(Sampling::Finished) => self.begin_sample(env, effects),
                Some(Sampling::FinishedAfterSetup) | None => {}
            }
        }
    }

    /// Pings the next peer that is due. Samples follow one another, because concurrent ones would
    /// take each other's connections where those are scarce.
    fn begin_sample(&mut self, env: &Env, effects: &mut Effects) {
        if let Some(left) = self.samples_left.checked_sub(1)
            && let Some(peer) = self.peers.iter_mut().find(|peer| peer.is_due(env.now))
        {
            self.samples_left = left;
            peer.ping(env.now, effects);
        }
    }

    /// Discards the pings in flight, whose samples would include a pause of this process.
    pub(crate) fn on_pause(&mut self) {
        self.peers.iter_mut().for_each(Peer::cancel_ping);
    }

    /// Drops the peers that are gone, restarted, moved or unresponsive, and sometimes one more.
    fn drop_peers(&mut self, env: &Env, table: &Table, rng: &mut impl Rng) {
        let (mut local, max_local) = (0_usize, max_local_peers(table));
        self.peers.retain_mut(|peer| {
            let Origin { id, generation } = peer.origin;
            let is_local = table.share_datacenter(env.own_id, id);
            local = local.saturating_add(usize::from(is_local));
            peer.expire(env.now)
                && (!is_local || local <= max_local)
                && table.is_live_under(id, generation)
                && table.get(id).and_then(Record::address) == Some(peer.address)
                && table.reaches(env.own_id, id)
                && (candidates(table, table.datacenter_of(id)).binary_search(&id)).is_ok()
        });
        if self.next_rotation.is_none_or(|at| at <= env.now) {
            self.next_rotation = Some(env.in_intervals(RESAMPLE_INTERVALS));
            if self.peers.len() >= PEERS_PER_GROUP {
                self.peers.remove(below(rng, self.peers.len()));
            }
        }
    }

    /// Looks for one new peer in this datacenter and one in another (rule R2).
    fn add_peers(&mut self, env: &Env, table: &Table, rng: &mut impl Rng) {
        let (own, datacenters) = (table.datacenter_of(env.own_id), table.datacenters());
        self.add_peer(env, table, own, max_local_peers(table), rng);
        let others = datacenters.len().saturating_sub(1);
        let remote = self.peers.len().saturating_sub(self.peers_in(table, own));
        if others == 0 {
            self.add_peer(env, table, own, MAX_SPRINGS, rng);
        } else if remote < PEERS_PER_GROUP
            && table.may_cross(env.own_id)
            && let Some((other, _)) = datacenters.others(own, 0).nth(below(rng, others))
        {
            self.add_peer(env, table, other, PEERS_PER_GROUP.div_ceil(others), rng);
        }
    }

    /// Adds a random member of a datacenter, unless `quota` peers are there. Only members with a
    /// coordinate qualify, so a member that has not opted in is never pinged.
    fn add_peer(
        &mut self,
        env: &Env,
        table: &Table,
        datacenter: DatacenterId,
        quota: usize,
        rng: &mut impl Rng,
    ) {
        if self.peers.is_full() || self.peers_in(table, datacenter) >= quota {
            return;
        }
        let ids = candidates(table, datacenter);
        let (before, after) = (ids.split_at_checked(below(rng, ids.len()))).unwrap_or_default();
        let found = (after.iter().chain(before).take(PEER_SEARCH_MEMBERS))
            .filter(|id| **id != env.own_id && self.peers.iter().all(|it| it.origin.id != **id))
            .find_map(|&id| {
                let record = table.get(id).filter(|it| coordinate_of(it).is_some())?;
                let generation = record.log().generation();
                Some(Peer::new(Origin { id, generation }, record.address()?))
            });
        self.peers.extend(found);
    }

    fn peers_in(&self, table: &Table, datacenter: DatacenterId) -> usize {
        let is_there = |peer: &&Peer| table.datacenter_of(peer.origin.id) == datacenter;
        self.peers.iter().filter(is_there).count()
    }

    /// Whether a fit is due; if so, schedules the next. The times are random, so that a node
    /// usually sees the previous move of its peers before it makes its own.
    fn take_fit_due(&mut self, env: &Env, live: u32, rng: &mut impl Rng) -> bool {
        if self.next_fit.is_some_and(|at| at > env.now) {
            return false;
        }
        let gap = env.intervals(live.div_ceil(MAX_FITS_PER_INTERVAL).max(MIN_FIT_INTERVALS));
        let delay = gap.saturating_add(duration_below(rng, gap.saturating_mul(2)));
        let previous = self.next_fit.replace(env.now + delay);
        previous.is_some()
    }

    /// Refills the publication budget, and returns whether any is left (rule R6).
    fn has_budget(&mut self, env: &Env, live: u32) -> bool {
        let period = env.intervals(live.saturating_mul(PUBLICATION_INTERVALS_PER_MEMBER));
        let is_earned = |at| env.now - at >= period;
        if self.spent == 0 || self.refilled.is_none_or(is_earned) {
            self.spent = self.spent.saturating_sub(1);
            self.refilled = Some(env.now);
        }
        self.spent < PUBLICATION_BURST
    }

    /// The coordinate to publish, if the published one is missing or clearly worse.
    fn fit(&self, env: &Env, table: &Table, rng: &mut impl Rng) -> Option<Coordinate> {
        let mut springs = Springs::default();
        for peer in &self.peers {
            let id = peer.origin.id;
            let group = match table.share_datacenter(env.own_id, id) {
                true => &mut springs.local,
                false => &mut springs.remote,
            };
            let measured = table.get(id).and_then(coordinate_of);
            let measured = measured.zip(peer.rtt_and_jitter());
            group.extend(measured.map(|(at, (rtt, jitter))| Spring::new(&at, rtt, jitter)));
        }
        match table.get(env.own_id).and_then(coordinate_of) {
            Some(current) => springs.improve(&current, rng),
            None if self.peers.is_empty() && is_first(env, table) => first_coordinate(),
            None => springs.place(rng),
        }
    }
}

fn max_local_peers(table: &Table) -> usize {
    match table.datacenters().len() {
        0 | 1 => MAX_SPRINGS,
        _ => PEERS_PER_GROUP,
    }
}

/// The live members of a datacenter that may be measured, in id order.
///
/// If it has configured bridges, these are the only ones. Its other members cannot measure other
/// datacenters, so they must follow the bridges instead of holding them and each other in place.
fn candidates(table: &Table, datacenter: DatacenterId) -> &[NodeId] {
    let datacenters = table.datacenters();
    let bridges = datacenters.bridges_of(datacenter);
    let first = bridges.first().and_then(|id| table.get(*id));
    match datacenters.len() > 1 && first.is_some_and(Record::is_configured_bridge) {
        true => bridges,
        false => datacenters.ring(datacenter).live(),
    }
}

/// Whether this node must define the origin, because no member that it may measure has a
/// coordinate (rule R3). O(members).
fn is_first(env: &Env, table: &Table) -> bool {
    let (own, datacenters) = (table.datacenter_of(env.own_id), table.datacenters());
    let all = datacenters.others(own, 0).map(|(other, _)| other);
    let mut ids = all.chain([own]).flat_map(|it| candidates(table, it));
    (datacenters.len() <= 1 || table.may_cross(env.own_id))
        && ids.all(|id| table.get(*id).and_then(coordinate_of).is_none())
}
