//! The sending end of a delta.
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

use super::chunk::{ChunkEnd, ChunkHead, Cursor};
use super::codec::DeltaWriter;
use super::live_set::push_died;
use super::live_set_builder::LiveSetBuilder;
use super::pull::{Ask, Pull, VectorItem};
use super::snapshot::{DeltaSnapshot, SenderState, StreamEntry};
use super::version_vector::VersionVector;
use crate::base::origin::Origin;
use crate::model::replica::budget::{Budget, SCAN_COST};
use crate::model::replica::map::Map;
use crate::model::replica::overhead;
use crate::model::replica::push::recent_batches::Wanted;

/// The maximum number of large transfers, and of other outgoing delta transfers. The least recently
/// used is evicted.
const MAX_DELTA_SESSIONS: usize = 8;
/// The maximum number of outgoing delta transfers to one peer.
const MAX_DELTA_SESSIONS_PER_PEER: usize = 3;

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
    /// Whether a list of live versions was discarded unfinished, and none has been finished since.
    was_interrupted: bool,
    /// Obsolete lists of live versions that are too large to free at once.
    dropped: Vec<LiveSetBuilder>,
    /// The sessions that are being streamed, least recently used first.
    protected: Vec<(Origin, u32)>,
}

#[derive(Clone, Debug)]
struct Session {
    peer: Origin,
    number: u32,
    /// The peer's version vector, as far as it has been reconstructed.
    vector: VersionVector,
    /// The hash of the peer's version vector. `vector` matches it once the peer has sent enough
    /// entries.
    hash: [u8; 16],
    basis: DeathEvidence,
    /// The list of live versions that the peer needs before any writes, followed by the versions
    /// dropped since it was built.
    live_set: LiveSetBuilder,
    /// Whether the session has a list of live versions of which no chunk has been written yet.
    has_unsent_live_set: bool,
    cursor: Cursor,
    /// The rest of the stream, once it has reached a large write near its end.
    snapshot: Option<DeltaSnapshot>,
    /// Whether the peer has named this session in a request, and so has staged some of its chunks.
    is_resumed: bool,
}

/// How the peer learns which of its writes have been deleted or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DeathEvidence {
    /// It is not decided yet whether the peer needs a list of live versions.
    Unknown,
    /// From the causal contexts of the writes that it is sent, because it has missed nothing that
    /// was garbage-collected. Valid while `Map::epoch` equals `epoch`.
    Contexts { epoch: u64 },
    /// From a list of all live versions, which was built with `parts` parts.
    LiveSet {
        parts: usize,
        /// The map's counter [`Map::unrecorded_deaths`](Map) when the list was built. The list is
        /// obsolete once that changes.
        unrecorded_deaths: u64,
        /// The number of dropped writes that the map had recorded when the list was last updated.
        died: u64,
    },
}

/// A list of live versions is rebuilt once the appended parts, which report writes dropped since,
/// outnumber both this and its original parts.
const MAX_DEATH_PARTS: usize = 256;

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
        if is_resuming
            && let Some(mut session) =
                self.take_session(|session| session.serves(peer, pull.session))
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
            session.snapshot = None;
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
            snapshot: None,
            is_resumed: pull.session != 0,
        };
        if pull.hash == [0; 16] {
            // An empty peer need not list its frontiers.
            let nothing = [VectorItem::Complete(None, None)];
            session.vector.learn(map, nothing.into_iter());
        } else {
            session.vector.learn(map, advertised);
        }
        self.conclude(map, pull, session)
    }

    /// Protects a session from being evicted, and from being restarted by a digest, while its chunks
    /// are sent without further requests. This replaces the peer's earlier protected session.
    pub fn protect(&mut self, session: (Origin, u32)) {
        self.release(session.0);
        if self.protected.len() >= MAX_DELTA_SESSIONS {
            self.protected.remove(0);
        }
        self.protected.push(session);
    }

    /// Ends the protection of a peer's session.
    pub fn release(&mut self, peer: Origin) {
        self.protected.retain(|(other, _)| *other != peer);
    }

    /// Releases the snapshots of idle sessions, which may hold large writes that the map has
    /// dropped. Call this once per round.
    pub fn on_round(&mut self) {
        for session in &mut self.sessions {
            session.snapshot.take_if(DeltaSnapshot::on_round);
        }
    }

    /// Removes and returns the most recently used session that matches.
    fn take_session(&mut self, is_wanted: impl Fn(&Session) -> bool) -> Option<Session> {
        let found = self.sessions.iter().rposition(is_wanted)?;
        Some(self.sessions.remove(found))
    }

    /// Inserts a session as the most recently used, evicting another if necessary.
    fn keep(&mut self, map: &Map, session: Session) {
        // Requests for other deltas must not evict a large transfer, so each kind has its own limits.
        let is_free = |other: &Session| !self.protected.contains(&(other.peer, other.number));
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
            self.dropped.push(self.sessions.remove(evicted).live_set);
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
        session: Session,
        resumed: Option<bool>,
        ask: Option<Vec<VectorItem>>,
    ) -> PullReply {
        let serves = session.should_serve(map, pull.ask);
        let reply = PullReply {
            serve: serves.then_some(session.number),
            ask,
            unexplained: false,
            resumed,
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
    /// session, or if it [has to wait](Self::must_wait).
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
        if self.sessions.get_mut(at)?.needs_new_live_set(map) {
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
                    false => {
                        self.was_interrupted |= live_set.is_building();
                        self.dropped.push(live_set);
                    }
                }
            }
        }
        let Some(session) = self.sessions.get_mut(at) else {
            return;
        };
        self.dropped.push(session.take_live_set());
        (session.basis, session.live_set) = inherited.unwrap_or_else(|| {
            let basis = DeathEvidence::LiveSet {
                parts: 0,
                unrecorded_deaths: map.died.unrecorded(),
                died: map.died.count(),
            };
            (basis, LiveSetBuilder::new(map))
        });
        session.has_unsent_live_set = true;
        self.live_sets = self.live_sets.wrapping_add(1).max(1);
        (session.cursor.live_set, session.cursor.segments) = (self.live_sets, 0);
        self.free_dropped(&mut map.budget());
    }

    /// How many bytes of its current write a session has sent.
    #[must_use]
    pub fn offset(&self, (peer, number): (Origin, u32)) -> u32 {
        let session = (self.sessions.iter()).rfind(|session| session.serves(peer, number));
        session.map_or(0, |session| session.cursor.offset)
    }

    /// Whether a session cannot send before [`Map::work`] or [`work`](Self::work) has done more.
    #[must_use]
    pub fn must_wait(&self, map: &Map, (peer, number): (Origin, u32)) -> bool {
        let session = (self.sessions.iter()).rfind(|session| session.serves(peer, number));
        session.is_some_and(|session| map.is_busy() || session.live_set.is_building())
    }

    /// Whether a list of live versions is being built after an earlier attempt was discarded.
    /// Merging a delta would discard this one too, so a node that merges often would never finish
    /// one.
    #[must_use]
    pub fn is_rebuilding(&self) -> bool {
        let is_building = |session: &Session| session.live_set.is_building();
        self.was_interrupted && self.sessions.iter().any(is_building)
    }

    /// Whether [`work`](Self::work) has something to do.
    #[must_use]
    pub fn has_work(&self) -> bool {
        let is_building = |session: &Session| session.live_set.is_building();
        !self.dropped.is_empty() || self.sessions.iter().any(is_building)
    }

    /// Appends the recently dropped writes to the lists of live versions that are not sent yet. The
    /// map remembers only a limited number of them, so call this between garbage collection steps.
    pub fn follow_deaths(&mut self, map: &Map) {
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
            if session.add_deaths(map) {
                session.build_live_set(map, &mut budget);
                self.was_interrupted &= session.live_set.is_building();
            } else {
                self.was_interrupted = true;
                // The next chunk starts a new one, if the peer is still requesting.
                self.dropped.push(session.take_live_set());
            }
        }
    }
}

impl Session {
    /// Whether the peer needs several windows to fetch a snapshot.
    const fn is_large_transfer(&self) -> bool {
        self.is_resumed && self.snapshot.is_some()
    }

    /// Whether the whole delta has fit the first window, so that the session is probably finished.
    fn has_sent_snapshot_at_once(&self) -> bool {
        let is_sent = |snapshot: &DeltaSnapshot| self.cursor.position >= snapshot.state.as_of;
        !self.is_resumed && self.snapshot.as_ref().is_some_and(is_sent)
    }

    /// Whether to respond to the peer's request with a delta.
    fn should_serve(&self, map: &Map, request: Ask) -> bool {
        let has_updates = || map.has_updates_for(&self.vector);
        match request {
            Ask::Nothing => false,
            Ask::News => has_updates(),
            Ask::Delta => map.serves_initial_sync() || has_updates(),
        }
    }

    /// Whether `vector` has the hash that the peer advertised, and so is the peer's version vector.
    fn is_known(&self) -> bool {
        self.vector.hash().to_le_bytes() == self.hash
    }

    /// Adds the entries of a further request to a version vector that is still unknown.
    ///
    /// The vector started as a copy of the map's, which may have changed since. A peer that sends
    /// only the entries that differ refers to the current one, so that is tried as a base too.
    fn learn_more(&mut self, map: &Map, advertised: impl Iterator<Item = VectorItem> + Clone) {
        self.vector.learn(map, advertised.clone());
        let is_part = (advertised.clone()).any(|item| matches!(item, VectorItem::Complete(..)));
        if self.is_known() || is_part {
            return;
        }
        let mut current = VersionVector::of(map);
        current.learn(map, advertised);
        if current.hash().to_le_bytes() == self.hash {
            self.vector = current;
        }
    }

    /// Whether this is the given session, and it is ready to write chunks.
    fn serves(&self, peer: Origin, number: u32) -> bool {
        (self.peer, self.number) == (peer, number) && self.is_known()
    }

    /// Whether the peer needs a list of live versions and the session has no usable one. Appends
    /// the recently dropped writes to a usable one.
    fn needs_new_live_set(&mut self, map: &Map) -> bool {
        debug_assert!(self.is_known(), "the vector is the peer's");
        if self.snapshot.is_some() {
            // Later deaths are not part of the state at which the delta ends.
            return false;
        }
        if self.basis
            == (DeathEvidence::Contexts {
                epoch: map.died.epoch(),
            })
            || self.add_deaths(map)
        {
            return false;
        }
        // A peer that holds part of an earlier live set would mistake it for the whole (rule M8).
        let is_needed = self.cursor.live_set > 0 || map.needs_live_set(&self.vector);
        if !is_needed {
            self.basis = DeathEvidence::Contexts {
                epoch: map.died.epoch(),
            };
        }
        is_needed
    }

    /// Appends the writes dropped since the last call to the list of live versions. Returns `false`
    /// if there is no such list, or if it must be rebuilt.
    fn add_deaths(&mut self, map: &Map) -> bool {
        let DeathEvidence::LiveSet {
            parts,
            unrecorded_deaths,
            died,
        } = &mut self.basis
        else {
            return false;
        };
        let is_short = self.live_set.is_building()
            || self.live_set.parts.len() <= parts.saturating_add(MAX_DEATH_PARTS.max(*parts));
        let is_current = *unrecorded_deaths == map.died.unrecorded() && is_short;
        let Some(dots) = map.died.after(*died).filter(|_| is_current) else {
            return false;
        };
        push_died(&mut self.live_set.parts, dots);
        *died = map.died.count();
        true
    }

    fn take_live_set(&mut self) -> LiveSetBuilder {
        (self.basis, self.has_unsent_live_set) = (DeathEvidence::Unknown, false);
        core::mem::take(&mut self.live_set)
    }

    /// Continues building the session's list of live versions, if it is unfinished.
    fn build_live_set(&mut self, map: &Map, budget: &mut Budget) {
        if self.live_set.is_building()
            && let DeathEvidence::LiveSet { parts, .. } = &mut self.basis
        {
            self.live_set.build(map, budget);
            *parts = self.live_set.parts.len();
        }
    }

    /// Moves the stream to the position that the peer requests. Resends the list of live versions
    /// from its start if that position refers to a different list.
    fn seek(&mut self, cursor: Cursor) {
        let live_set = self.cursor.live_set;
        self.snapshot.take_if(|snapshot| !snapshot.covers(cursor));
        self.cursor = cursor;
        if cursor.live_set != live_set {
            self.cursor.live_set = live_set;
            self.cursor.segments = 0;
        }
    }

    fn write_chunk(
        &mut self,
        map: &Map,
        last: bool,
        buffer: &mut [u8],
    ) -> Option<(usize, ChunkEnd)> {
        let after = self.cursor;
        let mut writer = DeltaWriter::new(buffer);
        let state = (self.snapshot.as_ref()).map_or_else(|| SenderState::of(map), |of| of.state);
        let (session, receiver) = (self.number, self.peer);
        let head = |upto, end| ChunkHead {
            session,
            receiver,
            after,
            upto,
            as_of: state.as_of,
            prune_stamp: state.prune_stamp,
            end,
        };
        if !writer.parts.put(&head(after, ChunkEnd::More)) {
            return None;
        }
        let mut cursor = after;
        let done = self.write_live_set(&mut cursor, &mut writer)
            && self.write_changes(map, &mut cursor, &mut writer);
        let end = match (done, last) {
            (true, _) => state.end,
            (false, true) => ChunkEnd::Pause,
            (false, false) => ChunkEnd::More,
        };
        writer.parts.rewrite(&head(cursor, end));
        let len = writer.parts.len();
        self.cursor = cursor;
        Some((len, end))
    }

    /// Encodes the unsent parts of the list of live versions. Returns whether all of them fit.
    fn write_live_set(&self, cursor: &mut Cursor, writer: &mut DeltaWriter<'_>) -> bool {
        let sent = usize::try_from(cursor.segments).unwrap_or(usize::MAX);
        for segment in self.live_set.parts.iter_from(sent) {
            if !writer.put_with_overhead(&segment.piece(), overhead::LIVE_SET_PART_OVERHEAD_BYTES) {
                return false;
            }
            cursor.segments = cursor.segments.saturating_add(1);
        }
        true
    }

    /// Encodes the writes and log versions that the peer lacks, from `cursor` on, in the order in
    /// which this replica applied them. Returns whether the stream has caught up.
    ///
    /// The scan is bounded, so a chunk may be short or empty if the peer knows many entries.
    fn write_changes(
        &mut self,
        map: &Map,
        cursor: &mut Cursor,
        writer: &mut DeltaWriter<'_>,
    ) -> bool {
        let empty = writer.parts.remaining();
        if let Some(snapshot) = &mut self.snapshot {
            return snapshot.write(cursor, empty, writer);
        }
        let start = self.start(map).max(cursor.position);
        if start > cursor.position {
            (cursor.position, cursor.offset) = (start, 0);
        }
        let mut budget = map.budget();
        for (position, applied) in map.apply_order.after(cursor.position) {
            if !budget.has_remaining() {
                return false;
            }
            budget.spend(SCAN_COST);
            let entry = applied.and_then(|applied| StreamEntry::of(map, &self.vector, applied));
            let Some(entry) = entry else {
                (cursor.position, cursor.offset) = (position, 0);
                continue;
            };
            if entry.is_large()
                && let Some(snapshot) = DeltaSnapshot::take(map, &self.vector, cursor.position)
            {
                return self.snapshot.insert(snapshot).write(cursor, empty, writer);
            }
            if !entry.write(position, cursor, empty, writer) {
                return false;
            }
        }
        (cursor.position, cursor.offset) = (map.apply_order.latest(), 0);
        true
    }

    /// The position in the apply order before the first entry that the peer does not know.
    fn start(&self, map: &Map) -> u64 {
        map.logs
            .iter()
            .filter_map(|log| {
                let known = self.vector.frontier(log.origin);
                (known < log.frontier).then(|| log.applied_after(known))
            })
            .min()
            .unwrap_or_else(|| map.apply_order.latest())
    }
}
