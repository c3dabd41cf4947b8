//! The deltas in progress: when another source is tried, and when a delta is dropped (rule M6i).
//!
//! A second source helps if the first is slow or lacks a write. If this node's own link is the
//! bottleneck, it only duplicates the transfer. The two cases look alike in advance, so the node
//! tries a source briefly, keeps it if it is faster or brings other writes, and otherwise backs off.

use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use super::fetch::{Delivery, Fetch, Receipt, Trial, bytes_per_second};
use crate::base::backoff::Backoff;
use crate::base::bounded::Bounded;
use crate::base::origin::Origin;
use crate::base::time::{Instant, part};
use crate::context::Env;
use crate::model::replica::{ChunkHead, Map};

/// The maximum number of deltas in progress, each from another peer.
const MAX_FETCHES: usize = 4;

/// The intervals for which the deltas in progress must have run before anti-entropy tries another
/// source.
const TRIAL_AFTER_INTERVALS: u32 = 2;
/// The same in absolute time, because a shorter interval does not make a link reach its speed
/// sooner.
const MIN_TRIAL_AGE: Duration = Duration::from_secs(1);
/// The RTTs that a delta gets to reach its speed.
const TRIAL_RTTS: u32 = 8;
/// How much faster a duplicate must be. A small gain proves nothing: a flow that starts later
/// mistakes the existing queue for the base RTT, and takes bandwidth from the earlier one.
const TRIAL_SPEEDUP: u64 = 3;
/// The pause after trials that only duplicated a transfer.
const TRIAL_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 1,
    max_doublings: 5,
};

/// The peak speed falls by this fraction per round, because the link may have become slower.
const PEAK_FADE_ROUNDS: u64 = 8;

/// The number of ended deltas that are remembered, and for how many intervals.
const MAX_ENDED: usize = 16;
const ENDED_INTERVALS: u32 = 4;

/// Why a delta would begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The peer's map differs.
    AntiEntropy,
    /// The peer's map differs, and this node has no basis yet (rule M12a).
    InitialSync,
    /// The peer has offered a write that no delta in progress carries, or was asked for a delta.
    Requested,
}

/// A delta of a flow that has ended here, and whose chunks may still arrive.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ended {
    peer: Origin,
    session: u32,
    /// The sender's position in its last chunk, if the delta was complete.
    pub(super) completed_as_of: Option<u64>,
    /// When its sender was first asked for a new delta, which may reuse the session.
    asked_again_at: Option<Instant>,
    until: Instant,
}

impl Ended {
    /// Admits a chunk of a dropped delta's session only if it begins a delta that was requested
    /// since. For `timeout` after that request, other chunks may have overtaken such a beginning.
    pub(super) fn admit(
        &self,
        now: Instant,
        head: &ChunkHead,
        timeout: Duration,
    ) -> Result<(), Receipt> {
        match self.asked_again_at {
            Some(_) if head.after.is_beginning() => Ok(()),
            Some(at) if now.saturating_since(at) < timeout => Err(Receipt::Deferred),
            _ => Err(Receipt::Unwanted),
        }
    }
}

/// How long anti-entropy waits for a source before it tries another.
fn trial_age(env: &Env, rtt: Duration) -> Duration {
    (env.intervals(TRIAL_AFTER_INTERVALS))
        .max(MIN_TRIAL_AGE)
        .max(rtt.saturating_mul(2 * TRIAL_RTTS))
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// The deltas in progress, and ended ones that are too large to free at once.
    fetches: Vec<Fetch>,
    ended: Bounded<Ended, MAX_ENDED>,
    /// The trials that have failed since the node last had no delta in progress.
    failed_trials: u32,
    /// The peers of the latest ones.
    tried_peers: Bounded<Origin, MAX_FETCHES>,
    next_trial: Instant,
    /// The peer that anti-entropy has asked for a new delta, and the period from then in which no
    /// other is asked.
    candidate: Option<(Origin, Range<Instant>)>,
    /// The highest recent speed of the largest delta, in bytes per second.
    peak_speed: u64,
    /// Whether a delta has been applied since an outdated one was last dropped.
    has_applied: bool,
}

impl Sources {
    /// The deltas in progress, suspended ones included.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Fetch> {
        self.fetches.iter().filter(|fetch| fetch.peer().is_some())
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Fetch> {
        (self.fetches.iter_mut()).filter(|fetch| fetch.peer().is_some())
    }

    pub(super) fn active(&self) -> impl Iterator<Item = &Fetch> {
        self.fetches.iter().filter(|fetch| fetch.is_active())
    }

    pub(super) fn get(&self, peer: Origin) -> Option<&Fetch> {
        self.iter().find(|fetch| fetch.peer() == Some(peer))
    }

    pub(super) fn get_mut(&mut self, peer: Origin) -> Option<&mut Fetch> {
        self.iter_mut().find(|fetch| fetch.peer() == Some(peer))
    }

    /// Whether a delta from a further peer may begin. `rtt` is the time that a request takes.
    pub(super) fn admits(&self, env: &Env, purpose: Purpose, rtt: Duration) -> bool {
        let min_age = match purpose {
            Purpose::AntiEntropy | Purpose::InitialSync => trial_age(env, rtt),
            Purpose::Requested => part(env.config.interval, 4),
        };
        let is_slow = |fetch: &Fetch| {
            env.now.saturating_since(fetch.began) >= min_age && env.now >= self.next_trial
        };
        self.active().count() < MAX_FETCHES && self.active().all(is_slow)
    }

    /// Whether a peer whose trial has failed has to leave the next one to others for now.
    pub(super) fn defers(&self, env: &Env, peer: Origin, purpose: Purpose) -> bool {
        let head_start = env.intervals(TRIAL_AFTER_INTERVALS);
        purpose != Purpose::Requested
            && self.tried_peers.contains(&peer)
            && self.active().next().is_some()
            && env.now < self.next_trial.saturating_add(head_start)
    }

    /// Reserves the next delta for this peer, unless another has been asked for it. If the delta is
    /// likely to be large, anti-entropy asks one peer at a time, because each sends a whole window
    /// before it can be cancelled.
    pub(super) fn try_reserve(
        &mut self,
        env: &Env,
        peer: Origin,
        purpose: Purpose,
        rtt: Duration,
    ) -> bool {
        let wait = match (purpose, self.active().next()) {
            (Purpose::Requested, _) | (Purpose::AntiEntropy, None) => return true,
            (Purpose::InitialSync, None) => env.config.interval,
            (_, Some(_)) => trial_age(env, rtt),
        };
        self.candidate.take_if(|(_, period)| period.end <= env.now);
        let until = env.now.saturating_add(wait);
        self.candidate.get_or_insert((peer, env.now..until)).0 == peer
    }

    /// Records that a peer's delta has been applied, and drops those that it has made redundant.
    pub(super) fn on_applied(&mut self, env: &Env, map: &Map, peer: Origin) {
        self.candidate.take_if(|(asked, _)| *asked == peer);
        self.discard(env, |fetch| fetch.is_redundant(map));
        self.has_applied = true;
    }

    /// Drops the deltas that began only after another had made them redundant. It does so once per
    /// applied delta, because pushes could make every new attempt redundant too.
    pub(super) fn discard_outdated(&mut self, env: &Env, map: &Map) {
        if self.has_applied && self.iter().any(|fetch| fetch.is_outdated(map)) {
            self.has_applied = false;
            self.discard(env, |fetch| fetch.is_outdated(map));
        }
    }

    /// Removes a peer's delta, to be [put back](Self::put) after a chunk.
    pub(super) fn take(&mut self, peer: Origin, session: u32) -> Option<Fetch> {
        let is_match =
            |it: &Fetch| it.peer() == Some(peer) && it.receiver.session() == Some(session);
        Some(self.fetches.remove(self.fetches.iter().position(is_match)?))
    }

    /// A delta that begins now, and has to outrun the others if it duplicates them.
    pub(super) fn begin(&mut self, env: &Env, peer: Origin, rtt: Duration) -> Fetch {
        if self.iter().next().is_none() {
            self.failed_trials = 0;
        }
        let rival_speed = if self.active().count() > 0 {
            self.peak_speed.max(self.speed(env.now))
        } else {
            (self.next_trial, self.peak_speed) = (env.now, 0);
            // Once a later delta has overtaken it, the first has no chance.
            u64::MAX
        };
        let mut fetch = Fetch::new(env.now);
        // `rtt` may be that of a nearer peer.
        let response_time = match &self.candidate {
            Some((asked, period)) if *asked == peer && period.contains(&env.now) => {
                (env.now.saturating_since(period.start)).min(env.config.interval)
            }
            _ => part(env.config.interval, 4),
        };
        let ramp_up = rtt.max(response_time).saturating_mul(TRIAL_RTTS);
        // Speeds over an RTT or less show only bursts, however short the interval is.
        let first_sample = part(ramp_up.min(MIN_TRIAL_AGE).max(env.config.interval), 2);
        fetch.trial = Trial {
            rival_speed,
            rival_bytes: self.iter().map(Fetch::bytes).sum(),
            ends_at: env.now.saturating_add(ramp_up),
            compare_at: env.now.saturating_add(first_sample),
        };
        fetch
    }

    fn speed(&self, now: Instant) -> u64 {
        (self.active()).fold(0, |sum, fetch| sum.saturating_add(fetch.speed(now)))
    }

    /// Keeps a delta, and drops the smallest ones while they are too many or exceed `max_bytes`.
    pub(super) fn put(&mut self, env: &Env, mut fetch: Fetch, max_bytes: usize) {
        if fetch.peer().is_none() {
            fetch.clear();
        }
        if fetch.peer().is_some() || fetch.receiver.has_work() {
            // One datagram may start a delta, so it must not pay for several (rule M13).
            self.fetches.reserve_exact(1);
            self.fetches.push(fetch);
        }
        loop {
            let count = self.iter().count();
            let bytes: usize = self.iter().map(|fetch| fetch.receiver.bytes()).sum();
            let is_over = count > MAX_FETCHES || count > 1 && bytes > max_bytes;
            let smallest = (self.iter()).min_by_key(|it| (it.is_active(), it.receiver.bytes()));
            match smallest.and_then(Fetch::peer).filter(|_| is_over) {
                Some(peer) => self.discard(env, |fetch| fetch.peer() == Some(peer)),
                None => return self.remove_freed(),
            }
        }
    }

    /// Drops the deltas that match.
    pub(super) fn discard(&mut self, env: &Env, mut matches: impl FnMut(&Fetch) -> bool) {
        for at in 0..self.fetches.len() {
            if let Some(fetch) = self.fetches.get_mut(at)
                && let (Some(peer), Some(session)) = (fetch.peer(), fetch.receiver.session())
                && matches(fetch)
            {
                fetch.receiver.discard();
                fetch.clear();
                if fetch.delivery == Delivery::Flow {
                    self.record_end(env, peer, session, None);
                }
            }
        }
        self.remove_freed();
    }

    /// Drops all deltas, which were built for an earlier generation of this node.
    pub(super) fn discard_all(&mut self) {
        for fetch in &mut self.fetches {
            fetch.receiver.discard();
            fetch.clear();
        }
    }

    /// Judges a trial that is due. One that duplicates a larger delta postpones further trials, and
    /// is dropped unless it is promising.
    pub(super) fn compare(&mut self, env: &Env, map: &Map) {
        let due = self.iter_mut().find(|it| it.trial.compare_at <= env.now);
        let due = due.and_then(|fetch| {
            fetch.trial.compare_at = env.now.saturating_add(part(env.config.interval, 4));
            Some((fetch.trial, fetch.peer()?))
        });
        let Some((trial, peer)) = due.filter(|(_, peer)| self.is_duplicate(map, *peer)) else {
            return;
        };
        if !self.is_promising(env.now, peer, trial) {
            let continues = self.continues_search(env.now, peer, trial);
            // An outage says nothing about the speed of a source, or about this node's link.
            let has_failed = self.get(peer).is_some_and(Fetch::is_active);
            self.discard(env, |fetch| fetch.peer() == Some(peer));
            if has_failed {
                self.tried_peers.push(peer);
                if continues {
                    (self.next_trial, self.candidate) = (env.now, None);
                    return;
                }
                self.failed_trials = self.failed_trials.saturating_add(1);
            }
        }
        let pause = TRIAL_BACKOFF.delay(trial_age(env, Duration::ZERO), self.failed_trials);
        self.next_trial = env.now.saturating_add(pause);
    }

    /// Whether a larger delta shares a writer with that of this peer, and that of its large write.
    /// Until the node has a basis (rule M12a), any two count as duplicates: each peer sends its
    /// whole map in its own order, so their beginnings may share nothing. Two long live sets are
    /// duplicates too.
    fn is_duplicate(&self, map: &Map, peer: Origin) -> bool {
        self.get(peer).is_some_and(|fetch| {
            let bytes = fetch.receiver.bytes();
            let mut larger = self.active().filter(|it| it.receiver.bytes() > bytes);
            larger.any(|larger| {
                let writers: Vec<Origin> = larger.needed_writers(map).collect();
                !map.is_synced()
                    || larger.is_mostly_live_set() && fetch.receiver.live_set_bytes() > 0
                    || fetch.needed_writers(map).any(|it| writers.contains(&it))
                        && (fetch.large_writer).is_none_or(|it| writers.contains(&it))
            })
        })
    }

    /// Whether a peer's delta is clearly faster. If there is capacity for it, it gets the time to
    /// speed up, and then only has to be a third faster.
    fn is_promising(&self, now: Instant, peer: Origin, trial: Trial) -> bool {
        let speed = self.get(peer).map_or(0, |fetch| fetch.speed(now));
        let is_faster = speed.saturating_mul(3) >= trial.rival_speed.saturating_mul(4);
        speed >= trial.rival_speed.saturating_mul(TRIAL_SPEEDUP)
            || self.has_spare_capacity(now, peer, trial) && (now < trial.ends_at || is_faster)
    }

    /// Whether a peer's delta shows that this node's link is not the bottleneck: the others keep
    /// their speed, or the total has doubled.
    fn has_spare_capacity(&self, now: Instant, peer: Origin, trial: Trial) -> bool {
        let total = self.speed(now);
        let recent = total.saturating_sub(self.get(peer).map_or(0, |fetch| fetch.speed(now)));
        // A round can be shorter than an RTT. One burst or loss then dominates the recent speed.
        let [_, average] = self.average_speeds(now, peer);
        recent.max(average).saturating_mul(4) >= trial.rival_speed.saturating_mul(3)
            || total >= trial.rival_speed.saturating_mul(2)
    }

    /// Whether the next source is tried without a pause. If a failed trial has raised the total
    /// speed by half, the sources are the bottleneck, and another may be faster.
    fn continues_search(&self, now: Instant, peer: Origin, trial: Trial) -> bool {
        let [own, others] = self.average_speeds(now, peer);
        now >= trial.ends_at
            && own.saturating_add(others).saturating_mul(2) >= trial.rival_speed.saturating_mul(3)
            && self.tried_peers.len() < MAX_FETCHES
            && !self.tried_peers.contains(&peer)
    }

    /// The speeds of a peer's delta and of all others together, since the former began.
    fn average_speeds(&self, now: Instant, peer: Origin) -> [u64; 2] {
        self.get(peer).map_or([0; 2], |fetch| {
            let others = self.iter().filter(|it| it.peer() != Some(peer));
            let others: usize = others.map(Fetch::bytes).sum();
            let gained = [
                fetch.bytes(),
                others.saturating_sub(fetch.trial.rival_bytes),
            ];
            gained.map(|bytes| bytes_per_second(bytes, now.saturating_since(fetch.began)))
        })
    }

    /// Remembers that a flow's delta has ended.
    pub(super) fn record_end(
        &mut self,
        env: &Env,
        peer: Origin,
        session: u32,
        completed_as_of: Option<u64>,
    ) {
        self.forget_end(peer, session);
        self.ended.push(Ended {
            peer,
            session,
            completed_as_of,
            asked_again_at: None,
            until: env.now.saturating_add(env.link_intervals(ENDED_INTERVALS)),
        });
    }

    pub(super) fn forget_end(&mut self, peer: Origin, session: u32) {
        (self.ended).retain(|it| (it.peer, it.session) != (peer, session));
    }

    /// Records that a peer is asked for a new delta.
    pub(super) fn on_request(&mut self, now: Instant, peer: Origin) {
        for ended in self.ended.iter_mut().filter(|it| it.peer == peer) {
            ended.asked_again_at.get_or_insert(now);
        }
    }

    /// How the delta of this chunk has ended, if it has.
    pub(super) fn end_of(&self, peer: Origin, head: &ChunkHead) -> Option<Ended> {
        let is_match = |it: &&Ended| (it.peer, it.session) == (peer, head.session);
        self.ended.iter().find(is_match).copied()
    }

    pub(super) fn on_round(&mut self, now: Instant) {
        let faded = self
            .peak_speed
            .saturating_sub(self.peak_speed.div_ceil(PEAK_FADE_ROUNDS));
        let largest = self.active().max_by_key(|fetch| fetch.receiver.bytes());
        self.peak_speed = faded.max(largest.map_or(0, |fetch| fetch.speed(now)));
        self.iter_mut().for_each(|fetch| fetch.on_round(now));
        self.ended.retain(|ended| now < ended.until);
        self.ended.shrink_to_fit();
        if self.fetches.is_empty() {
            self.tried_peers = Bounded::default();
        }
        self.fetches.shrink_to_fit();
    }

    /// Whether dropped deltas wait to be freed.
    pub(super) fn has_work(&self) -> bool {
        self.fetches.iter().any(|fetch| fetch.receiver.has_work())
    }

    /// Frees a part of the dropped deltas.
    pub(super) fn work(&mut self) {
        if let Some(fetch) = self.fetches.iter_mut().find(|it| it.receiver.has_work()) {
            fetch.receiver.work();
        }
        self.remove_freed();
    }

    fn remove_freed(&mut self) {
        (self.fetches).retain(|fetch| fetch.peer().is_some() || fetch.receiver.has_work());
    }
}
