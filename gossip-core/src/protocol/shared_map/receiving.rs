//! Fetching deltas: from one peer at a time, with retransmission requests for lost chunks.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use super::limits::{limits, refuse_stamp};
use super::overflow::Overflow;
use super::sending::{LARGE_TRANSFER_OFFSET, Peer};
use super::upkeep::keep_own_log_open;
use crate::base::backoff::Backoff;
use crate::base::bounded::Bounded;
use crate::base::hlc::Stamp;
use crate::base::identity::NodeId;
use crate::base::logging::log;
use crate::base::origin::Origin;
use crate::base::rtt::{RttEstimator, moving_average};
use crate::base::time::{Instant, nanos, part};
use crate::context::{Effects, Env, MapOutgoing, Members, Outgoing, Receiver, Timer, count};
use crate::model::membership::{MemberState, Record};
use crate::model::replica::{
    ChunkEnd, ChunkHead, ChunkOutcome, DeltaPiece, DeltaReceiver, Map, OwnLog, Pull, VectorItem,
    Write, read_chunk,
};
use crate::protocol::dissemination::timing::REPAIR_GRACE;

/// The maximum number of version vector entries in a request. If more differ, the full vector is
/// sent.
pub(super) const MAX_PULL_FRONTIERS: usize = 24;

/// The number of intervals after which a delta is abandoned even if it is progressing, unless it
/// has delivered [`MIN_DELTA_BYTES_PER_INTERVAL`] bytes per interval. Other peers may have updates
/// too.
const MAX_SLOW_DELTA_INTERVALS: u32 = 300;
const MIN_DELTA_BYTES_PER_INTERVAL: usize = 32 * 1024;

/// The backoff of the retransmission timeout.
const CHUNK_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 1,
    max_doublings: 4,
};

/// The minimum retransmission timeout, as a multiple of the average gap between chunks. On a slow
/// link this exceeds the RTT.
const CHUNK_GAP_FACTOR: u32 = 4;

/// The number of retransmission requests in a large transfer after which they repeat the version
/// vector.
const MAX_BARE_RETRANSMISSIONS: u32 = 2;
/// About the size of a delta's first window.
const FIRST_WINDOW_BYTES: usize = 16 * 1024;

/// The maximum number of buffered out-of-order chunks: one full window.
const MAX_REORDERED_CHUNKS: usize = 64;

/// The number of intervals for which a peer is avoided after its delta was too large. Its next
/// delta would most likely be the same.
const AVOID_PEER_INTERVALS: u32 = 10;
/// The maximum number of peers that are avoided at once.
const MAX_AVOIDED_PEERS: usize = 16;

/// Requests deltas, from one peer at a time, and requests their lost chunks again.
#[derive(Debug, Default)]
pub(super) struct Receiving {
    receiver: DeltaReceiver,
    /// When the delta's first chunk arrived.
    began: Instant,
    /// When the delta last grew.
    progress: Instant,
    /// The number of rounds in which the delta was found stalled since it last grew.
    tries: u32,
    /// When a chunk last arrived or was requested again.
    heard_at: Instant,
    /// The number of retransmission requests since the delta last grew.
    retransmissions: u32,
    /// Whether the last chunk of a window has arrived out of order, with no request sent since.
    is_window_over: bool,
    /// The smoothed gap between two chunks.
    spacing: Duration,
    /// When the outstanding request was sent.
    requested_at: Option<Instant>,
    /// The smoothed time from a request to its first chunk.
    rtt: RttEstimator,
    /// When this node last answered a peer's delta request with a request of its own, if no delta
    /// has been applied since.
    counter_requested_at: Option<Instant>,
    /// The out-of-order chunks, with their senders.
    ahead: Vec<(Origin, ChunkHead, Vec<u8>)>,
    /// The peers whose deltas were too large, with the time until which each is avoided. Oldest
    /// first.
    avoided_peers: Bounded<(Origin, Instant), MAX_AVOIDED_PEERS>,
    pub(super) overflow: Overflow,
    /// The sender of the last delta that took several steps to merge.
    merging: Option<Origin>,
    /// The writer of the latest large write in the delta that is being received or merged.
    large_writer: Option<Origin>,
    /// The writer of a large write that has just been applied, and the delta's sender.
    large_arrival: Option<(Origin, NodeId)>,
    /// The sender of a delta that has just been applied.
    applied: Option<Origin>,
    /// The sender of a delta that has just been rejected for a timestamp in the future.
    skewed: Option<Origin>,
}

impl Receiving {
    /// Whether a delta is in progress.
    pub(super) fn is_busy(&self) -> bool {
        self.receiver.peer().is_some()
    }

    /// The sender, the bytes received and the start of each delta in progress.
    pub(super) fn progress(&self) -> impl Iterator<Item = (Origin, usize, Instant)> {
        let sender = self.receiver.peer().into_iter();
        sender.map(|sender| (sender, self.receiver.bytes(), self.began))
    }

    /// Whether the delta in progress carries a large write of this writer.
    pub(super) fn is_fetching_large(&self, origin: Origin) -> bool {
        self.is_busy() && self.large_writer == Some(origin)
    }

    /// Whether the delta in progress comes from this peer and carries a large write.
    pub(super) fn is_fetching_large_from(&self, peer: Origin) -> bool {
        self.receiver.peer() == Some(peer) && self.large_writer.is_some()
    }

    pub(super) const fn has_large_arrival(&self) -> bool {
        self.large_arrival.is_some()
    }

    /// Takes the writer of a large write that has just been applied, and the delta's sender.
    pub(super) const fn take_large_arrival(&mut self) -> Option<(Origin, NodeId)> {
        self.large_arrival.take()
    }

    /// Takes the sender of a delta that has just been applied.
    pub(super) const fn take_applied(&mut self) -> Option<Origin> {
        self.applied.take()
    }

    /// Takes the sender of a delta that has just been rejected for a timestamp in the future.
    pub(super) const fn take_skewed(&mut self) -> Option<Origin> {
        self.skewed.take()
    }

    /// The time to wait for the response to a request: at least `min`.
    pub(super) fn timeout(&self, min: Duration) -> Duration {
        min.max(self.rtt.smoothed().saturating_mul(2))
    }

    /// Drops the delta in progress.
    pub(super) fn discard(&mut self) {
        self.receiver.discard();
    }

    /// The request that resumes or starts a delta from `peer`.
    pub(super) fn pull(&self, map: &Map, peer: Origin) -> Pull {
        self.receiver.pull(map, peer)
    }

    /// Requests a delta from a peer or, if `advertised` is empty, more of the one in progress. Does
    /// nothing while another delta is in progress, because its sender would abandon that one. A
    /// request for a stalled delta may repeat the version vector entries, because the sender may
    /// have forgotten the session.
    pub(super) fn ask(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        to: SocketAddr,
        peer: Origin,
        advertised: Vec<VectorItem>,
    ) {
        if !self.may_request(env, peer, &advertised) {
            return;
        }
        if !self.is_busy() {
            // An earlier request may have gone unanswered, so it must not yield an RTT sample.
            self.requested_at = None;
        }
        self.record_request(env.now);
        let to = Receiver::Peer(to, peer);
        effects.send(Outgoing::Map(if advertised.len() > MAX_PULL_FRONTIERS {
            MapOutgoing::Vector {
                to,
                after: None,
                ask: true,
            }
        } else {
            MapOutgoing::Pull {
                to,
                peer,
                advertised,
            }
        }));
    }

    fn record_request(&mut self, now: Instant) {
        self.is_window_over = false;
        self.requested_at.get_or_insert(now);
    }

    /// Whether the sender of a large write may have dropped the session. It does so first with a
    /// session that has needed only one window.
    fn may_be_forgotten(&self) -> bool {
        self.large_writer.is_some()
            && (self.retransmissions >= MAX_BARE_RETRANSMISSIONS
                || self.receiver.bytes() < FIRST_WINDOW_BYTES)
    }

    fn may_request(&self, env: &Env, peer: Origin, advertised: &[VectorItem]) -> bool {
        let continues = |busy| busy == peer && (advertised.is_empty() || self.tries > 0);
        self.receiver.peer().is_none_or(continues) && !self.avoids(env, peer)
    }

    /// Whether a peer is currently avoided because its delta was too large.
    pub(super) fn avoids(&self, env: &Env, peer: Origin) -> bool {
        self.avoided_peers
            .iter()
            .any(|(avoided, until)| *avoided == peer && env.now < *until)
    }

    fn avoid(&mut self, env: &Env, effects: &mut Effects, peer: Origin) {
        count(&mut effects.metrics.refused_state);
        self.overflow.on_refused(env, effects, peer.id);
        if self.avoids(env, peer) {
            return;
        }
        self.avoided_peers
            .push((peer, env.in_intervals(AVOID_PEER_INTERVALS)));
    }

    /// Answers a request with one of its own, at most once per half interval until a delta is
    /// applied (rule M12). Otherwise two nodes that cannot apply each other's deltas would exchange
    /// requests forever. A request that is not sent does not count.
    pub(super) fn counter_request(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        peer: Peer,
        advertised: Vec<VectorItem>,
    ) {
        let pause = part(env.config.interval, 2);
        let is_over = |requested| env.now.saturating_since(requested) >= pause;
        if self.counter_requested_at.is_none_or(is_over)
            && self.may_request(env, peer.origin, &advertised)
        {
            self.counter_requested_at = Some(env.now);
            self.ask(env, effects, peer.address, peer.origin, advertised);
        }
    }

    /// Handles a chunk, then the buffered chunks that it unblocks.
    pub(super) fn on_chunk(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &mut Map,
        peer: Peer,
        chunk: &[u8],
    ) {
        self.take_chunk(env, members, effects, map, peer, chunk);
        while let Some(next) = self.next_ahead() {
            let (.., chunk) = self.ahead.swap_remove(next);
            self.take_chunk(env, members, effects, map, peer, &chunk);
        }
        let Self {
            receiver, ahead, ..
        } = self;
        if receiver.peer().is_some() {
            ahead.retain(|(of, head, _)| receiver.is_ahead(*of, head));
        }
        if ahead.is_empty() {
            *ahead = Vec::new();
        }
    }

    /// The index of a buffered chunk that continues the delta.
    fn next_ahead(&self) -> Option<usize> {
        let of = self.receiver.peer()?;
        let mut ahead = self.ahead.iter();
        ahead.position(|(peer, head, _)| *peer == of && self.receiver.continues_with(head))
    }

    fn take_chunk(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &mut Map,
        peer: Peer,
        chunk: &[u8],
    ) {
        let Some((head, pieces)) = read_chunk(chunk) else {
            return;
        };
        let is_whole = head.after.is_beginning() && head.end.is_complete();
        if !is_whole && self.avoids(env, peer.origin) {
            return;
        }
        let limits = limits(env, members, chunk.len());
        let me = env.sender();
        // Other chunks may also overtake the first chunk of a delta.
        let is_ahead = if self.is_busy() {
            self.receiver.is_ahead(peer.origin, &head)
        } else {
            !head.after.is_beginning()
        };
        if head.receiver == me && is_ahead {
            self.is_window_over |= head.end != ChunkEnd::More;
            self.sample_rtt(env.now);
            self.record_chunk(env.now);
            return self.keep_ahead(peer.origin, head, chunk);
        }
        let before = map.merged();
        let makes_progress = head.after != head.upto;
        let begins = !self.is_busy();
        let last = (head.upto.offset > 0).then(|| pieces.clone().last());
        if begins {
            self.large_writer = None;
        }
        let outcome = self
            .receiver
            .accept(map, me, peer.origin, &head, pieces, limits);
        count_merged(effects, map, before);
        if let (ChunkOutcome::Kept | ChunkOutcome::Ask, Some(Some(piece))) = (outcome, last)
            && let DeltaPiece::Write {
                origin,
                total,
                offset,
                bytes,
            } = piece
            && total > LARGE_TRANSFER_OFFSET
        {
            let is_held = |version| version <= map.frontier(origin);
            if offset == 0 && Write::version_in(bytes).is_some_and(is_held) {
                // The delta answers a request from before this write arrived (rule M6g).
                return self.receiver.discard();
            }
            self.large_writer = Some(origin);
        }
        match outcome {
            ChunkOutcome::Kept if makes_progress => self.record_progress(env, begins),
            ChunkOutcome::Ask if makes_progress => {
                self.record_progress(env, begins);
                self.ask(env, effects, peer.address, peer.origin, Vec::new());
            }
            // Empty chunks are not progress, so a peer cannot use them to block requests to others.
            ChunkOutcome::Kept | ChunkOutcome::Ask => {}
            ChunkOutcome::Merging => self.merging = Some(peer.origin),
            ChunkOutcome::Applied { latest, own } => {
                self.on_applied(env, effects, map, peer.origin, latest, own);
            }
            ChunkOutcome::TooFarAhead(origin, stamp) => {
                self.skewed = Some(peer.origin);
                refuse_stamp(env, members, effects, origin.id, stamp);
            }
            ChunkOutcome::TooLarge => self.avoid(env, effects, peer.origin),
            ChunkOutcome::Unrelated | ChunkOutcome::Outdated | ChunkOutcome::Inconsistent => {}
        }
    }

    /// Runs the next step of the map's long operations, such as merging a received delta.
    pub(super) fn merge(&mut self, env: &Env, effects: &mut Effects, map: &mut Map) {
        let before = map.merged();
        match (map.work(), self.merging) {
            (Some(ChunkOutcome::Applied { latest, own }), Some(peer)) => {
                count_merged(effects, map, before);
                self.on_applied(env, effects, map, peer, latest, own);
            }
            (Some(ChunkOutcome::TooLarge), Some(peer)) => self.avoid(env, effects, peer),
            (outcome, _) => debug_assert_eq!(outcome, None, "a merge begins with a chunk"),
        }
    }

    fn on_applied(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        map: &mut Map,
        peer: Origin,
        latest: Stamp,
        own: OwnLog,
    ) {
        self.overflow.on_applied(peer.id);
        self.counter_requested_at = None;
        self.applied = Some(peer);
        if !self.is_busy()
            && let Some(writer) = self.large_writer.take()
        {
            self.large_arrival = Some((writer, peer.id));
        }
        count(&mut effects.metrics.map_deltas_applied);
        log!(debug, effects.logger, "repair", "applied a map delta", peer = %peer.id);
        let _ = effects.hlc.observe(&env.clock, env.now, latest);
        keep_own_log_open(env, effects, map, own);
    }

    /// Whether dropped deltas wait to be freed.
    pub(super) const fn has_work(&self) -> bool {
        self.receiver.has_work()
    }

    /// Frees a part of the dropped deltas.
    pub(super) fn work(&mut self) {
        self.receiver.work();
    }

    /// Buffers a chunk that has overtaken others, which may be late or lost.
    fn keep_ahead(&mut self, of: Origin, head: ChunkHead, chunk: &[u8]) {
        let chunk_id = (of, head.session, head.after);
        let is_same = |of, known: &ChunkHead| (of, known.session, known.after) == chunk_id;
        // Of two chunks at one position, keep the later: the earlier may be stale by now.
        self.ahead
            .retain(|(of, known, _)| !is_same(*of, known) || known.as_of >= head.as_of);
        let is_new = (self.ahead.iter()).all(|(of, known, _)| !is_same(*of, known));
        if is_new && self.ahead.len() < MAX_REORDERED_CHUNKS {
            self.ahead.push((of, head, chunk.to_vec()));
        }
    }

    /// Takes an RTT sample if the chunk answers a request. Loss can only inflate a sample.
    fn sample_rtt(&mut self, now: Instant) {
        if let Some(requested_at) = self.requested_at.take() {
            self.rtt
                .update_with_upper_bound(now.saturating_since(requested_at));
        }
    }

    fn record_progress(&mut self, env: &Env, begins: bool) {
        self.sample_rtt(env.now);
        self.progress = env.now;
        self.tries = 0;
        if begins {
            self.began = env.now;
            self.spacing = Duration::ZERO;
        } else {
            self.record_chunk(env.now);
        }
        (self.heard_at, self.retransmissions) = (env.now, 0);
    }

    /// Records when a chunk arrived, in order or not. This postpones retransmission: while chunks
    /// keep arriving, the missing ones may too.
    fn record_chunk(&mut self, now: Instant) {
        if self.retransmissions == 0 {
            let since = now.saturating_since(self.heard_at);
            self.spacing = moving_average(self.spacing, since);
        }
        self.heard_at = now;
    }

    /// Sets the retransmission timer.
    pub(super) fn watch(&mut self, effects: &mut Effects, timeout: Duration) {
        let due = self.is_busy().then(|| self.retransmit_at(timeout));
        effects.timers.set(Timer::Gap, due);
    }

    /// The retransmission deadline, with exponential backoff.
    fn retransmit_at(&self, timeout: Duration) -> Instant {
        // After the end of a window, only reordered chunks can still arrive (RFC 8985, 6.2).
        let timeout = match self.is_window_over {
            true => REPAIR_GRACE.max(part(self.rtt.smoothed(), 4)),
            false => self.timeout(timeout),
        };
        let timeout = timeout.max(self.spacing.saturating_mul(CHUNK_GAP_FACTOR));
        let pause = CHUNK_BACKOFF.delay(timeout, self.retransmissions);
        self.heard_at.saturating_add(pause)
    }

    /// Handles the retransmission timeout by requesting the delta again from its cursor. A gap does
    /// not trigger this immediately, because each request draws a whole window of datagrams.
    pub(super) fn on_gap_due(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        timeout: Duration,
    ) {
        let Some(peer) = self.receiver.peer() else {
            return;
        };
        if env.now >= self.retransmit_at(timeout) {
            let to = members.table.get(peer.id).and_then(Record::address);
            match to {
                Some(to) if self.may_be_forgotten() => {
                    self.record_request(env.now);
                    effects.send(Outgoing::Map(MapOutgoing::Vector {
                        to: Receiver::Peer(to, peer),
                        after: None,
                        ask: true,
                    }));
                }
                Some(to) => self.ask(env, effects, to, peer, Vec::new()),
                None => {}
            }
            self.retransmissions = self.retransmissions.saturating_add(1);
            self.heard_at = env.now;
        }
        self.watch(effects, timeout);
    }

    /// Requests a stalled delta again. `max_retries` is the number of unanswered requests that the
    /// measured loss rate could explain. The delta is dropped if
    /// - its sender is gone,
    /// - more than `max_retries` requests have gone unanswered, or
    /// - it takes far too long.
    pub(super) fn resume_stalled(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        max_retries: Option<u32>,
    ) {
        let Some(peer) = self.receiver.peer() else {
            // Drop leftover chunks of deltas that have ended or never started.
            self.ahead = Vec::new();
            return;
        };
        let age = env.now.saturating_since(self.began);
        let intervals = nanos(age).div_euclid(nanos(env.config.interval).max(1));
        let intervals = usize::try_from(intervals).unwrap_or(usize::MAX);
        let is_slow =
            self.receiver.bytes() < intervals.saturating_mul(MIN_DELTA_BYTES_PER_INTERVAL);
        if age > env.intervals(MAX_SLOW_DELTA_INTERVALS) && is_slow {
            return self.receiver.discard();
        }
        let stalled: Duration = env.now.saturating_since(self.progress);
        if stalled < part(env.config.interval, 2) {
            return;
        }
        self.tries = self.tries.saturating_add(1);
        let max_retries = max_retries.unwrap_or(u32::MAX);
        let is_alive = |record: &&Record| record.state() == MemberState::Live;
        let record = members.table.get(peer.id).filter(is_alive);
        match record.and_then(Record::address) {
            Some(to) if self.tries <= max_retries => self.ask(env, effects, to, peer, Vec::new()),
            _ => self.receiver.discard(),
        }
    }
}

/// Counts the writes that the map has merged since its count was `before`.
fn count_merged(effects: &mut Effects, map: &Map, before: u64) {
    debug_assert!(before <= map.merged(), "the count only rises");
    let applied = &mut effects.metrics.entries_applied;
    *applied = applied.saturating_add(map.merged().saturating_sub(before));
}
