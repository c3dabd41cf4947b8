//! Scheduling of expiry and tombstone collection.
//!
//! Each call handles a bounded number of writes. Further
//! [slices](crate::protocol::shared_map::work_schedule) do the rest.

use core::time::Duration;

use super::clock_quorum::ClockQuorum;
use super::expiry_grace::ExpiryGrace;
use super::overdue::{Overdue, UNCONFIRMED_WAIT};
use super::upkeep::keep_own_log_open;
use crate::base::rng;
use crate::base::time::{Instant, UnixTime};
use crate::context::{Effects, Env, Members};
use crate::model::membership::Audience;
use crate::model::replica::{Map, OwnLog};
use crate::protocol::clock_skew::ClockSkew;
use crate::protocol::shared_map::limits::max_map;

/// A full map stops collecting tombstones early once they take at most `max_map` divided by this.
const TOMBSTONE_RESERVE_DIVISOR: usize = 16;

/// About the memory that the tombstone of a short key takes with its index entries, which is five
/// times its encoded size. A map keeps at most `max_map` divided by this many.
const TOMBSTONE_MEMORY_BYTES: usize = 160;

/// The lowest value of that limit. Fewer tombstones take too little memory to give them up.
const MIN_TOMBSTONE_LIMIT: usize = 16_384;

/// A full map frees `max_map` divided by this beyond what it must, to collect in batches.
const MARGIN_DIVISOR: usize = 64;

/// Values that have lost a conflict are freed once they take more than `max_map` divided by this.
/// Below that they wait for the next write of their key, which costs no traffic.
const LOSER_SHARE_DIVISOR: usize = 16;

/// The factor by which a node's chance of [being chosen](is_chosen) grows with each round.
const CHANCE_GROWTH: usize = 4;

/// How long a tombstone of member state is kept. No write is concurrent with it, so keeping it only
/// spares the peers that are behind a list of live versions.
const STATE_GC_GRACE_INTERVALS: u32 = 60;

/// A long-expired value is erased once this many writers, and two per member, have started after
/// its expiry. A wrong clock would have to last through all those restarts (rule M4a).
const MIN_LATER_WRITERS: usize = 64;

/// The rounds between two counts of those writers.
const WRITER_COUNT_ROUNDS: u8 = 64;

/// Draws whether this node makes a write that has been due for some rounds, and that any node could
/// make. It reaches the others within a round, so the probability starts at one in the number of
/// members and grows until it is certain.
pub(crate) fn is_chosen(members: &Members, effects: &mut Effects, rounds: u32) -> bool {
    let odds = CHANCE_GROWTH.saturating_pow(rounds);
    rng::chance(
        &mut effects.rng,
        odds,
        members
            .table
            .overlay(Audience::Map)
            .datacenters()
            .live_len()
            .max(1),
    )
}

/// Whether a node that knows no member belongs to a cluster all the same. With a late clock, it
/// may have accepted their writes but refused their member records.
fn has_unknown_peers(env: &Env, map: &Map) -> bool {
    let mut seeds = env.config.seeds.iter();
    (env.config.seeds_to_come || seeds.any(|seed| *seed != env.address))
        && map.frontiers().any(|log| log.origin.id != env.own_id)
}

/// Schedules expiry and garbage collection of the replica.
#[derive(Debug, Default)]
pub(crate) struct Reclaim {
    /// The zero point of the monotonic clock on which the replica measures TTLs.
    started: Option<Instant>,
    /// The largest cluster size that this process or its store has seen. Partitioned nodes
    /// eventually remove the others, and must not then mistake themselves for a majority.
    peak_members: usize,
    pub(crate) quorum: ClockQuorum,
    overdue: Overdue,
    pub(crate) expiry_grace: ExpiryGrace,
    /// Whether the map is over its limit while it holds expired values.
    needs_clocks: bool,
    /// The time up to which expired values are being erased.
    outlived: Option<UnixTime>,
    rounds_until_count: u8,
    /// The map size below which early collection is not tried again in this round.
    retry_at_bytes: usize,
    /// The number of rounds for which values that have lost to a concurrent write have been waiting
    /// to be deleted.
    hidden_rounds: u32,
    is_superseding: bool,
    is_freeing_losers: bool,
    has_work: bool,
}

impl Reclaim {
    /// Records the size of the cluster before the restart.
    #[cfg(feature = "store")]
    pub(crate) const fn restore(&mut self, members: usize) {
        self.peak_members = members;
    }

    /// Returns the size of the cluster. If that is a new peak, the clocks that have confirmed an
    /// expiry may no longer be a majority.
    pub(crate) fn count_members(&mut self, members: &Members) -> usize {
        let cluster_size = (members.table.live_len()).saturating_add(members.table.down_len());
        if cluster_size > self.peak_members {
            self.peak_members = cluster_size;
            self.quorum.revoke();
        }
        cluster_size
    }

    /// Starts this round's work.
    pub(crate) fn on_round(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        map: &mut Map,
    ) {
        // Erasing is irreversible, so it never relies on a time that the own clock has not reached.
        let now = map.time().min(env.clock.wall(env.now));
        let [earliest, _] = clocks.range(env);
        map.set_earliest_clock(earliest, env.config.max_clock_skew);
        self.retry_at_bytes = 0;
        let cluster_size = self.count_members(members);
        // A node that has never learned a member must not presume that there is none.
        let voters = match self.peak_members {
            0 | 1 if has_unknown_peers(env, map) => 2,
            peak => peak,
        };
        if map.expired_bytes() > 0 {
            self.quorum.on_round(env, members, now, voters);
            let overdue = self.overdue.on_round(env, members, clocks, voters);
            self.outlived = overdue.or(self.outlived);
        } else {
            self.quorum = ClockQuorum::default();
            self.overdue = Overdue::default();
        }
        self.rounds_until_count = self.rounds_until_count.saturating_sub(1);
        // A cut-off node with a wrong clock could count its own restarts.
        let has_checked_clock = || {
            let agrees = now <= earliest.saturating_add(env.config.max_clock_skew);
            voters <= 1 || agrees && clocks.knows_peer_clock(env)
        };
        if self.rounds_until_count == 0 && map.expired_bytes() > 0 && has_checked_clock() {
            self.rounds_until_count = WRITER_COUNT_ROUNDS;
            let writers = MIN_LATER_WRITERS.saturating_add(cluster_size.saturating_mul(2));
            let outlived = map.outlived_time(env.config.gc_grace.min(UNCONFIRMED_WAIT), writers);
            self.outlived = self.outlived.or(outlived);
        }
        self.draw_superseding(env, members, effects, map);
        self.work(env, effects, map);
        self.needs_clocks = map.expired_bytes() > 0 && map.bytes() > max_map(env);
    }

    /// Whether the node should exchange with random peers. An idle cluster exchanges clocks only
    /// between ring neighbours, which are not a majority of a large cluster.
    pub(crate) const fn needs_clocks(&self) -> bool {
        self.needs_clocks
    }

    /// Decides at random whether this node deletes the values that have lost to a concurrent
    /// write: because they would reappear once a tombstone is collected (rule M15), or because
    /// their space is needed (rule M15a).
    fn draw_superseding(&mut self, env: &Env, members: &Members, effects: &mut Effects, map: &Map) {
        let max = max_map(env);
        let has_excess_losers = map.loser_bytes() > max.div_euclid(LOSER_SHARE_DIVISOR)
            || map.loser_bytes() > 0 && map.bytes() > max;
        if !map.has_hidden_values() && !has_excess_losers {
            self.hidden_rounds = 0;
            return;
        }
        let rounds = self.hidden_rounds;
        self.hidden_rounds = self.hidden_rounds.saturating_add(1);
        if is_chosen(members, effects, rounds) {
            (self.hidden_rounds, self.is_superseding) = (0, true);
            self.is_freeing_losers |= has_excess_losers;
        }
    }

    /// Whether the last slice has left work.
    pub(crate) const fn has_work(&self) -> bool {
        self.has_work
    }

    /// Does one slice of the work that is due.
    pub(crate) fn work(&mut self, env: &Env, effects: &mut Effects, map: &mut Map) {
        let uptime = self.uptime(env);
        self.has_work = false;
        if map.logs() == 0 || map.is_busy() {
            return;
        }
        if self.is_superseding {
            keep_own_log_open(env, effects, map, OwnLog::Sound);
            map.supersede_hiders();
            self.is_superseding = map.has_hidden_values() && !map.is_outdated();
        }
        if self.is_freeing_losers {
            keep_own_log_open(env, effects, map, OwnLog::Sound);
            map.supersede_losers();
            self.is_freeing_losers = map.loser_bytes() > 0 && !map.is_outdated();
        }
        self.outlived
            .take_if(|time| map.erase_expired(*time, 0) == 0);
        let is_sweeping = map.sweep(uptime) || self.outlived.is_some();
        let freed_state = map.collect_state(Some(env.intervals(STATE_GC_GRACE_INTERVALS)));
        let grace = self.expiry_grace.current();
        let has_expired = grace.is_some_and(|grace| map.collect_expired(grace));
        let is_collecting = has_expired || map.collect(env.config.gc_grace) || freed_state > 0;
        self.has_work =
            self.is_superseding || self.is_freeing_losers || is_sweeping || is_collecting;
        self.enforce_limit(env, map);
    }

    /// Frees expired values and tombstones early while the map, or the memory of its tombstones,
    /// exceeds `max_map`. A peer that has missed a collected tombstone is sent the list of live
    /// versions instead.
    pub(crate) fn enforce_limit(&mut self, env: &Env, map: &mut Map) {
        let max = max_map(env);
        let max_tombstones = max
            .div_euclid(TOMBSTONE_MEMORY_BYTES)
            .max(MIN_TOMBSTONE_LIMIT);
        self.has_work |= map.collect_excess(max_tombstones);
        if map.bytes() <= max || map.bytes() < self.retry_at_bytes || map.is_busy() {
            return;
        }
        // Collecting member state early costs no guarantee, so it goes first.
        if map.collect_state(None) > 0 {
            self.has_work = true;
            return;
        }
        let margin = max.div_euclid(MARGIN_DIVISOR);
        let reserve = max.div_euclid(TOMBSTONE_RESERVE_DIVISOR);
        let target = max.saturating_sub(margin);
        let confirmed = self.quorum.confirmed();
        let mut freed = confirmed.map_or(0, |time| map.erase_expired(time, target));
        if map.bytes() > max && map.dead_bytes() > reserve {
            freed = freed.saturating_add(map.relieve(target, reserve.saturating_sub(margin)));
            if freed == 0 {
                self.retry_at_bytes = map.bytes().saturating_add(margin);
            }
        }
        self.has_work |= freed > 0 && map.bytes() > max;
    }

    pub(crate) fn uptime(&mut self, env: &Env) -> Duration {
        let started = self.started.get_or_insert(env.now);
        env.now - *started
    }
}
