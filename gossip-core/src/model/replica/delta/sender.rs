//! The sending end of deltas: opens, evicts and serves [sessions](super::session).
//!
//! A session holds the peer's version vector at the time of its request, and the stream cursor.
//! Each chunk is built from the current map, or from a [snapshot](super::snapshot). Sessions
//! are few and may be evicted at any time: the peer repeats its request, and the stream resumes at
//! its cursor.
//!
//! Invariants:
//! - A peer has at most `MAX_DELTA_SESSIONS_PER_PEER` sessions of each kind. It needs several
//!   because the digests that it sends during a transfer may open new ones.
//! - A session's cursor holds the number of its live set. The peer cannot choose that number once
//!   the session exists.
//! - Live set numbers are unique, although session numbers need not be. Otherwise a peer would
//!   combine parts of different live sets.

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::chunk::ChunkEnd;
use super::live_set_builder::LiveSetBuilder;
use super::pull::{Ask, Pull, VectorItem};
use super::session::{DeathEvidence, DeltaSize, Session};
use super::step::StepLimit;
use super::version_vector::VersionVector;
use crate::base::bounded::Bounded;
use crate::base::origin::Origin;
use crate::model::replica::budget::Budget;
use crate::model::replica::map::Map;
use crate::model::replica::push::recent_batches::Wanted;
use crate::model::replica::storage::journal::MAX_JOURNAL_BYTES;

/// The maximum number of large transfers, and of other outgoing delta transfers. The least recently
/// used is evicted.
const MAX_DELTA_SESSIONS: usize = 8;
/// The maximum number of outgoing delta transfers to one peer.
const MAX_DELTA_SESSIONS_PER_PEER: usize = 3;
/// The rounds after which an idle session is dropped, if it keeps a long vector in memory.
const MAX_SESSION_IDLE_ROUNDS: u8 = 32;
/// The same if it was neither resumed nor streamed. Several nodes answer a digest, and most of
/// their deltas are not continued.
const MAX_UNRESUMED_IDLE_ROUNDS: u8 = 8;
/// The rounds without a chunk after which a snapshot is released.
const MAX_SNAPSHOT_IDLE_ROUNDS: u8 = 4;
/// Transfers whose rates differ by at most this factor count as equally fast. Otherwise noise would
/// make equal peers evict each other's snapshots without end.
const SIMILAR_RATE_FACTOR: usize = 3;

/// The result of handling a request or a digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullReply {
    /// The session to send chunks for, if the peer lacks something and has requested it.
    pub serve: Option<u32>,
    /// Set if the peer has something that this replica lacks: the entries of the local version
    /// vector that differ from the peer's, to be sent in a request.
    pub ask: Option<Vec<VectorItem>>,
    /// Whether the peer's version vector is still unknown: the entries that it advertised do not
    /// reproduce its hash.
    pub unexplained: bool,
    /// Set if the peer is resuming a delta: whether everything sent so far has arrived.
    pub resumed: Option<bool>,
    /// Whether parts of the peer's abridged vector have yet to arrive.
    pub(crate) is_partial: bool,
    /// The peer's version vector, if it is known and the request does not just resume a delta.
    pub(crate) vector: Option<VersionVector>,
}

/// Serves deltas to peers, with one session per transfer.
#[derive(Clone, Debug, Default)]
pub struct DeltaSender {
    /// The outgoing transfers, least recently used first.
    sessions: Vec<Session>,
    /// The number of the latest session.
    latest: u32,
    /// The number given to the latest live set (a list of the versions that the map still holds).
    live_sets: u32,
    /// Obsolete lists of live versions that are too large to free at once.
    dropped: Vec<LiveSetBuilder>,
    /// The sessions that are being streamed, least recently used first.
    protected: Vec<(Origin, u32)>,
    /// The limited deltas that were evicted last, each with the state of its latest chunk.
    evicted: Bounded<((Origin, u32), u64), { 4 * MAX_DELTA_SESSIONS }>,
}

impl DeltaSender {
    /// Handles a peer's request or digest, with the version vector entries that it advertises.
    pub fn on_pull(
        &mut self,
        map: &Map,
        peer: Origin,
        pull: &Pull,
        advertised: impl Iterator<Item = VectorItem> + Clone,
    ) -> PullReply {
        let is_resuming = pull.session != 0 && advertised.clone().next().is_none();
        let is_same = |session: &Session| {
            session.peer == peer
                && session.hash == pull.hash
                && session.vector.prune_stamp == pull.prune_stamp
        };
        // A new session could continue a limited delta only with the whole backlog.
        if let Some(mut session) = self
            .take_session(|it| it.serves(peer, pull.session) && (is_resuming || it.is_limited()))
        {
            let has_all = session.cursor == pull.cursor;
            session.is_resumed = true;
            session.seek(pull.cursor);
            return self.serve(map, pull, session, Some(has_all), None);
        }
        // A digest must not restart a session whose snapshot the peer is still fetching.
        let streamed = self
            .protected
            .iter()
            .find(|(other, _)| *other == peer)
            .copied();
        let may_restart = |session: &Session| {
            (!session.is_resumed || session.snapshot.is_none())
                && streamed != Some((peer, session.number))
        };
        if pull.session == 0
            && let Some(mut session) = self.take_session(|session| {
                is_same(session) && session.is_known() && may_restart(session)
            })
        {
            // A step that was sent in full may have been of no use, for example because it did not
            // fit the peer's map. The next one ends later.
            let sent = session.cursor.position;
            (session.snapshot).take_if(|it| !it.is_step() || sent >= it.state.as_of);
            // A limited delta stays limited, because the peer may still resume it.
            if session.snapshot_after > 0 {
                session.snapshot_after = u64::MAX;
            }
            // A peer that repeats its request may have lost the chunks, or be about to resume.
            session.seek(pull.cursor);
            // If it still lacks the whole own log, a forged message may have made it prune that log
            // without a prune marker.
            let lacks_own = map.frontier(map.own) > 0 && session.vector.frontier(map.own) == 0;
            let ask = lacks_own || map.is_behind_peer(&session.vector);
            let ask = ask.then(|| map.difference(&session.vector));
            return self.serve(map, pull, session, None, ask);
        }
        // The parts of a version vector may arrive in any order. A peer that names a session
        // accepts no chunks of any other.
        let is_match = |session: &Session| pull.session == 0 || pull.session == session.number;
        if let Some(mut session) = self
            .take_session(|session| is_same(session) && !session.is_known() && is_match(session))
        {
            session.learn_more(map, advertised);
            return self.conclude(map, pull, session);
        }
        self.latest = self.latest.wrapping_add(1).max(1);
        let number = if pull.session == 0 {
            self.latest
        } else {
            pull.session
        };
        let mut session = Session {
            peer,
            number,
            vector: VersionVector::of(map),
            hash: pull.hash,
            basis: DeathEvidence::Unknown,
            live_set: LiveSetBuilder::default(),
            has_unsent_live_set: false,
            cursor: pull.cursor,
            last_write: None,
            snapshot: None,
            snapshot_after: u64::MAX,
            // An evicted session may have sent chunks of any state so far (rule M9).
            as_of: match pull.session {
                0 => 0,
                _ => map.apply_order.latest(),
            },
            step_limit: None,
            is_resumed: pull.session != 0,
            is_streamed: false,
            partial_frontiers: 0,
            idle_rounds: 0,
            recent_bytes: 0,
        };
        // The record stays, because this request may not explain its hash, and the next have another.
        if let Some(&(_, as_of)) = self.evicted.iter().rfind(|(it, _)| *it == (peer, number)) {
            (session.as_of, session.snapshot_after) = (as_of, 0);
        }
        if pull.hash == [0; 16] {
            // An empty peer need not list its frontiers.
            let nothing = [VectorItem::Complete(None, None)];
            session.vector.learn(map, nothing.into_iter());
        } else {
            session.learn(map, advertised);
        }
        self.conclude(map, pull, session)
    }

    /// Protects a session from being evicted, and from being restarted by a digest, while its chunks
    /// are sent without further requests. This replaces the peer's earlier protected session.
    pub(crate) fn protect(&mut self, session: (Origin, u32)) {
        self.release(session.0);
        if self.protected.len() >= MAX_DELTA_SESSIONS {
            self.protected.remove(0);
        }
        self.protected.push(session);
        for it in &mut self.sessions {
            if (it.peer, it.number) == session {
                (it.is_streamed, it.idle_rounds) = (true, 0);
            }
        }
    }

    /// Ends the protection of a peer's session.
    pub(crate) fn release(&mut self, peer: Origin) {
        self.protected.retain(|(other, _)| *other != peer);
    }

    /// Drops all sessions of a peer.
    pub(crate) fn drop_peer(&mut self, peer: Origin) {
        self.release(peer);
        while let Some(at) = self.sessions.iter().position(|it| it.peer == peer) {
            self.evict(at);
        }
    }

    /// Removes a session that its peer may resume. Without a record, a limited delta would then grow
    /// to the whole backlog.
    fn evict(&mut self, at: usize) {
        let it = self.sessions.remove(at);
        if it.is_step() || it.snapshot_after == 0 && it.as_of > 0 {
            self.evicted.push(((it.peer, it.number), it.as_of));
        }
        self.dropped.push(it.live_set);
    }

    /// The size of a session's delta, or zero if the session is gone.
    pub(crate) fn size(&self, map: &Map, (peer, number): (Origin, u32)) -> DeltaSize {
        let session = self.sessions.iter().rfind(|it| it.serves(peer, number));
        session.map(|it| it.size(map)).unwrap_or_default()
    }

    /// The size of the delta that is being streamed to a peer.
    pub(crate) fn streamed_size(&self, map: &Map, peer: Origin) -> DeltaSize {
        let session = self.protected.iter().find(|(other, _)| *other == peer);
        session.map(|it| self.size(map, *it)).unwrap_or_default()
    }

    /// Drops a session whose peer has acknowledged every chunk, if it keeps a live set in memory.
    /// Otherwise lets a new request restart its step, which a late one may still resume.
    pub(crate) fn on_delivered(&mut self, (peer, number): (Origin, u32)) {
        let is_match = |it: &Session| it.serves(peer, number) && it.live_set.parts.len() > 0;
        let session = self.take_session(is_match);
        self.dropped.extend(session.map(|session| session.live_set));
        if let Some(session) = self.sessions.iter_mut().rfind(|it| it.serves(peer, number)) {
            session.is_resumed &= !session.is_step();
        }
    }

    /// Releases the snapshots of idle sessions, which may hold large writes that the map has
    /// dropped, and later the sessions themselves. Call this once per round.
    pub fn on_round(&mut self) {
        for session in &mut self.sessions {
            session.idle_rounds = session.idle_rounds.saturating_add(1);
            session.recent_bytes = session.recent_bytes.div_euclid(2);
            // A delta that resumes without its snapshot grows to the whole backlog.
            let is_undelivered = self.protected.contains(&(session.peer, session.number));
            let max_rounds = match session.is_step() || is_undelivered {
                true => MAX_SESSION_IDLE_ROUNDS,
                false => MAX_SNAPSHOT_IDLE_ROUNDS,
            };
            session
                .snapshot
                .take_if(|_| session.idle_rounds > max_rounds);
        }
        let is_stale = |it: &mut Session| {
            let max_rounds = match it.is_resumed || it.is_streamed {
                true => MAX_SESSION_IDLE_ROUNDS,
                false => MAX_UNRESUMED_IDLE_ROUNDS,
            };
            // A peer that dies during a transfer never ends the protection of its session.
            it.idle_rounds == u8::MAX
                || it.idle_rounds > max_rounds
                    && !it.vector.baseline().is_empty()
                    && !self.protected.contains(&(it.peer, it.number))
        };
        let stale = self.sessions.extract_if(.., is_stale);
        let live_sets = stale.map(|session| session.live_set);
        // Queueing an empty one would make an idle node allocate.
        self.dropped
            .extend(live_sets.filter(|it| it.is_building() || it.parts.len() > 0));
    }

    /// Removes and returns the most recently used session that matches.
    fn take_session(&mut self, is_wanted: impl Fn(&Session) -> bool) -> Option<Session> {
        let found = self.sessions.iter().rposition(is_wanted)?;
        Some(self.sessions.remove(found))
    }

    /// Whether a flow takes its chunks from this session. Repeated requests may leave several under
    /// one number, which would otherwise all be exempt from the limits.
    fn is_protected(&self, session: &Session) -> bool {
        let (peer, number) = (session.peer, session.number);
        let latest = || self.sessions.iter().rfind(|it| it.serves(peer, number));
        self.protected.contains(&(peer, number))
            && latest().is_some_and(|it| core::ptr::eq(it, session))
    }

    /// Inserts a session as the most recently used, evicting another if necessary.
    fn keep(&mut self, map: &Map, mut session: Session) {
        session.idle_rounds = 0;
        // Requests for other deltas must not evict a large transfer, so each kind has its own limits.
        let is_free = |other: &Session| !self.is_protected(other);
        let is_of_kind = |other: &Session| {
            other.is_large_transfer() == session.is_large_transfer() && is_free(other)
        };
        let is_of_peer = |other: &Session| other.peer == session.peer && is_of_kind(other);
        let of_peer = self.sessions.iter().filter(|other| is_of_peer(other));
        let evicted = if of_peer.count() >= MAX_DELTA_SESSIONS_PER_PEER {
            // A peer has at most one unsent live set, and its next session may need it.
            let is_spare = |other: &Session| is_of_peer(other) && !other.has_unsent_live_set;
            self.sessions.iter().position(is_spare)
        } else {
            let of_kind = (self.sessions.iter().enumerate()).filter(|(_, it)| is_of_kind(it));
            let is_full = of_kind.clone().count() >= MAX_DELTA_SESSIONS;
            let spare = of_kind.min_by_key(|(_, it)| !it.has_sent_snapshot_at_once());
            spare.map(|(at, _)| at).filter(|_| is_full)
        };
        // A session changes its kind when it takes or releases a snapshot.
        let is_full = self.sessions.len() >= 2 * MAX_DELTA_SESSIONS;
        let oldest = || self.sessions.iter().position(is_free).unwrap_or(0);
        let evicted = evicted.or_else(|| is_full.then(oldest));
        if let Some(evicted) = evicted {
            self.evict(evicted);
            self.free_dropped(&mut map.budget());
        }
        self.sessions.push(session);
    }

    fn free_dropped(&mut self, budget: &mut Budget) {
        self.dropped.retain_mut(|live_set| !live_set.free(budget));
        self.dropped.shrink_to_fit();
    }

    /// Builds the reply to a request for an existing session whose peer's version vector is known,
    /// and keeps the session.
    fn serve(
        &mut self,
        map: &Map,
        pull: &Pull,
        mut session: Session,
        resumed: Option<bool>,
        ask: Option<Vec<VectorItem>>,
    ) -> PullReply {
        // A digest does not show that its sender is in its initial sync, which takes no steps.
        session
            .snapshot
            .take_if(|it| it.is_step() && pull.ask == Ask::Delta);
        session.step_limit = None;
        let serves = session.should_serve(map, pull.ask);
        let reply = PullReply {
            serve: serves.then_some(session.number),
            ask,
            unexplained: false,
            resumed,
            is_partial: false,
            vector: resumed.is_none().then(|| session.vector.clone()),
        };
        self.keep(map, session);
        reply
    }

    /// Builds the reply to a request by comparing the peer's version vector with the map's. Keeps
    /// the session if a delta is to be sent or more of the vector is needed.
    fn conclude(&mut self, map: &Map, pull: &Pull, mut session: Session) -> PullReply {
        session.vector.prune_stamp = pull.prune_stamp;
        let mut reply = PullReply {
            serve: None,
            ask: None,
            unexplained: !session.is_known(),
            resumed: None,
            is_partial: session.partial_frontiers > 0,
            vector: session.is_known().then(|| session.vector.clone()),
        };
        if session.is_known() {
            if map.is_behind_peer(&session.vector) {
                reply.ask = Some(map.difference(&session.vector));
            }
            let serves = session.should_serve(map, pull.ask);
            reply.serve = serves.then_some(session.number);
        }
        if reply.serve.is_some() || reply.unexplained {
            self.keep(map, session);
        }
        reply
    }

    /// The versions that a peer lacks. `None` if resending recent write batches cannot bring it up
    /// to date, so that it needs a delta (rule M6b).
    #[must_use]
    pub fn lacking(&self, map: &Map, (peer, number): (Origin, u32)) -> Option<Vec<Wanted>> {
        let is_match = |session: &&Session| session.serves(peer, number);
        let session = self.sessions.iter().rfind(is_match)?;
        map.lacking(&session.vector, peer)
    }

    /// Writes a session's next chunk into `buffer`, and returns its length and what follows it.
    /// After a `last` chunk, the stream pauses until the next request. `None` if there is no such
    /// session, or if it has to wait.
    pub fn write_chunk(
        &mut self,
        map: &Map,
        (peer, number): (Origin, u32),
        last: bool,
        buffer: &mut [u8],
    ) -> Option<(usize, ChunkEnd)> {
        if map.is_busy() {
            return None;
        }
        let at = (self.sessions.iter()).rposition(|session| session.serves(peer, number))?;
        let session = self.sessions.get_mut(at)?;
        session.follow_journal(map);
        if let Some(live_set) = session.plan_step(map) {
            self.set_live_set(map, at, (DeathEvidence::Unknown, live_set));
        } else if session.needs_new_live_set(map) {
            self.renew_live_set(map, at);
        }
        let session = self.sessions.get_mut(at)?;
        session.build_live_set(map, &mut map.budget());
        if session.live_set.is_building() {
            return None;
        }
        session.has_unsent_live_set = false;
        session.write_chunk(map, last, buffer)
    }

    /// Gives a session a new live set (a list of the versions that the map still holds), which
    /// voids the parts already sent of an earlier one.
    ///
    /// A peer that waits for a live set may open one session after another, for example because it
    /// keeps writing. Each inherits the unsent live set of its predecessor; otherwise none might
    /// ever be finished.
    fn renew_live_set(&mut self, map: &Map, at: usize) {
        let peer = self.sessions.get(at).map(|session| session.peer);
        let mut inherited = None;
        for session in &mut self.sessions {
            if Some(session.peer) == peer && session.has_unsent_live_set {
                let (is_current, basis) = (session.add_deaths(map), session.basis);
                let live_set = session.take_live_set();
                match is_current {
                    true => inherited = Some((basis, live_set)),
                    false => self.dropped.push(live_set),
                }
            }
        }
        let live_set = inherited.unwrap_or_else(|| {
            let basis = DeathEvidence::LiveSet {
                parts: 0,
                unrecorded_deaths: map.died.unrecorded(),
                died: map.died.count(),
            };
            (basis, LiveSetBuilder::new(map))
        });
        self.set_live_set(map, at, live_set);
    }

    fn set_live_set(&mut self, map: &Map, at: usize, live_set: (DeathEvidence, LiveSetBuilder)) {
        let Some(session) = self.sessions.get_mut(at) else {
            return;
        };
        self.dropped.push(session.take_live_set());
        (session.basis, session.live_set) = live_set;
        // No other session can inherit the live set of a checkpoint.
        session.has_unsent_live_set = !session.is_step();
        self.live_sets = self.live_sets.wrapping_add(1).max(1);
        (session.cursor.live_set, session.cursor.segments) = (self.live_sets, 0);
        self.free_dropped(&mut map.budget());
    }

    /// Lets the delta that a session begins next end at a checkpoint, after about `max_bytes`.
    #[cfg(any(test, feature = "unstable"))]
    pub fn allow_step(&mut self, session: (Origin, u32), max_bytes: usize) {
        let load = 0.0;
        self.limit_delta(session, StepLimit { max_bytes, load });
    }

    /// Lets the delta that a session begins next end at a checkpoint.
    pub(crate) fn limit_delta(&mut self, (peer, number): (Origin, u32), limit: StepLimit) {
        // A peer that opens sessions faster than live sets are built needs one that they inherit.
        let is_waiting = |it: &Session| it.has_unsent_live_set || it.live_set.is_building();
        if (self.sessions.iter()).any(|it| it.peer == peer && is_waiting(it)) {
            return;
        }
        if let Some(session) = self.sessions.iter_mut().rfind(|it| it.serves(peer, number)) {
            session.step_limit = Some(limit);
        }
    }

    /// Takes a checkpoint if `spacing` bytes have been written since the last, and keeps as many as
    /// `max_bytes` of replaced writes allow. Call this after each change to the map.
    ///
    /// The map then keeps only what this sender needs, so it must have no other.
    pub fn checkpoint(&mut self, map: &mut Map, spacing: usize, max_bytes: usize) {
        // The other half of the journal is for the changes until the next call.
        let limit = MAX_JOURNAL_BYTES.div_euclid(2);
        for session in &mut self.sessions {
            session.follow_journal(map);
        }
        let mut horizon = 0;
        for snapshot in self
            .sessions
            .iter_mut()
            .filter_map(|it| it.snapshot.as_mut())
        {
            horizon = snapshot.state.as_of.max(horizon);
            snapshot.subscription = None;
        }
        if max_bytes > 0 && !map.is_busy() {
            map.journal.checkpoint(map.apply_order.latest(), spacing);
        }
        map.journal.trim(max_bytes.min(limit), horizon);
    }

    /// Drops snapshots until they keep at most `limit` bytes, besides that of the peer that is
    /// furthest behind. That delta always ends, so every peer gets its turn.
    ///
    /// The slowest peers lose theirs first. They would keep the memory for minutes, during which the
    /// deltas of faster ones could not end.
    pub(crate) fn limit_snapshots(&mut self, map: &Map, limit: usize) {
        let total: usize = self.sessions.iter().map(Session::copied_bytes).sum();
        if total <= limit {
            return;
        }
        let mut holders: Vec<_> = (self.sessions.iter_mut())
            .filter(|it| it.copied_bytes() > 0)
            .collect();
        // A peer that has stopped fetching must not hold up the others.
        holders.sort_by_cached_key(|it| {
            let is_idle = it.idle_rounds > MAX_SNAPSHOT_IDLE_ROUNDS;
            (is_idle, Reverse(it.missing_versions(map)))
        });
        let mut others = holders.split_off(1);
        while others.iter().map(|it| it.copied_bytes()).sum::<usize>() > limit
            && let Some(slowest) = others.iter().map(|it| it.recent_bytes).min()
            && let similar = slowest.saturating_mul(SIMILAR_RATE_FACTOR)
            && let Some(least_behind) = others.iter().rposition(|it| it.recent_bytes <= similar)
        {
            others.remove(least_behind).snapshot = None;
        }
    }

    /// Records that the peer has all of a session's chunks but the last `unacked_bytes`.
    pub(crate) fn on_acked(&mut self, (peer, number): (Origin, u32), unacked_bytes: usize) {
        let session = self.sessions.iter_mut().rfind(|it| it.serves(peer, number));
        if let Some(snapshot) = session.and_then(|it| it.snapshot.as_mut()) {
            snapshot.on_acked(unacked_bytes);
        }
    }

    /// The position in the apply order that a session's latest chunk reflects.
    pub(crate) fn as_of(&self, (peer, number): (Origin, u32)) -> Option<u64> {
        let session = self.sessions.iter().rfind(|it| it.serves(peer, number));
        session.map(|session| session.as_of)
    }

    /// How many bytes of its current write a session has sent.
    #[must_use]
    pub(crate) fn offset(&self, (peer, number): (Origin, u32)) -> u32 {
        let session = (self.sessions.iter()).rfind(|session| session.serves(peer, number));
        session.map_or(0, |session| session.cursor.offset)
    }

    /// Whether a session cannot send before [`Map::work`] or [`work`](Self::work) has done more.
    #[must_use]
    pub(crate) fn must_wait(&self, map: &Map, (peer, number): (Origin, u32)) -> bool {
        let session = (self.sessions.iter()).rfind(|session| session.serves(peer, number));
        session.is_some_and(|session| map.is_busy() || session.live_set.is_building())
    }

    /// Whether [`work`](Self::work) has something to do.
    #[must_use]
    pub fn has_work(&self) -> bool {
        let is_building = |session: &Session| session.live_set.is_building();
        !self.dropped.is_empty() || self.sessions.iter().any(is_building)
    }

    /// Appends the recently dropped writes to the lists of live versions that are not sent yet. The
    /// map remembers only a limited number of them, so call this between garbage collection steps.
    pub(crate) fn follow_deaths(&mut self, map: &Map) {
        for session in &mut self.sessions {
            if session.has_unsent_live_set {
                session.add_deaths(map);
            }
        }
    }

    /// Does one bounded step of building lists of live versions, and of freeing obsolete ones.
    pub fn work(&mut self, map: &Map) {
        if map.is_busy() {
            return;
        }
        let mut budget = map.budget();
        self.free_dropped(&mut budget);
        for session in &mut self.sessions {
            if !session.live_set.is_building() {
                continue;
            }
            session.follow_journal(map);
            if session.is_step() || session.add_deaths(map) {
                session.build_live_set(map, &mut budget);
            } else {
                // The next chunk starts a new one, if the peer is still requesting.
                self.dropped.push(session.take_live_set());
            }
        }
    }
}
