//! The sending end of a delta.
//!
//! A session remembers what its peer knew when it asked, and where the stream has come to. Each chunk is
//! made from the map as it is when the chunk is written. Sessions are few and may be dropped at any time:
//! the peer asks again, and the stream goes on where it was.
//!
//! Invariants:
//! - Each peer has three sessions at most. A peer that goes on with one of them also tells summaries, which may lead
//!   to others.
//! - The number of a session's live set is that in its cursor. The peer cannot choose it once the session exists.
//! - No two live sets have the same number, though two sessions may. A peer would put their parts together.

use alloc::vec::Vec;

use super::Map;
use super::apply_order::Applied;
use super::budget::{Budget, SCAN};
use super::chunk::{ChunkEnd, ChunkHead, Cursor, DeltaPiece};
use super::delta_codec::DeltaWriter;
use super::live_set::push_died;
use super::live_set_builder::LiveSetBuilder;
use super::logs::Origin;
use super::overhead;
use super::pull::{Ask, Pull, VectorItem};
use super::recent_runs::Wanted;
use super::slab::Held;
use super::version_vector::VersionVector;

/// The most sessions, and the most of one peer. The one that has not been used for the longest time makes room.
const SESSIONS: usize = 8;
const SESSIONS_OF_ONE: usize = 3;

/// What a request, or a summary, leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullReply {
    /// The peer lacks something and has asked for it: chunks are ready for it in the session of this number.
    pub serve: Option<u32>,
    /// The peer has something that this replica lacks: what to tell the peer when asking for it.
    pub ask: Option<Vec<VectorItem>>,
    /// The frontiers that were told do not explain the peer's hash.
    pub unexplained: bool,
    /// The peer goes on with a delta. Tells whether all that was sent of it has arrived.
    pub goes_on: Option<bool>,
}

/// The sessions of one replica.
#[derive(Clone, Debug, Default)]
pub struct DeltaSender {
    /// The one that has not been used for the longest time comes first.
    sessions: Vec<Session>,
    /// The number of the latest session.
    latest: u32,
    /// The number of the latest live set.
    live_sets: u32,
    /// Whether a live set was discarded unfinished, and none has been finished since.
    was_interrupted: bool,
    /// Obsolete live sets that are too large to free at once.
    dropped: Vec<LiveSetBuilder>,
}

#[derive(Clone, Debug)]
struct Session {
    peer: Origin,
    number: u32,
    /// What is known of the peer's frontiers.
    vector: VersionVector,
    /// The hash over the peer's frontiers, which `vector` has once the peer has told enough.
    hash: [u8; 16],
    basis: Basis,
    /// The live set that the peer needs first, and what has died since it was made.
    live_set: LiveSetBuilder,
    /// Whether it has a live set of which no chunk has been written yet.
    has_unsent_live_set: bool,
    cursor: Cursor,
}

/// What tells the peer of writes that are dead and that nothing here replaces any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Basis {
    /// That has to be found out.
    Unknown,
    /// Nothing has to: the peer was below no floor in this epoch.
    Contexts { epoch: u64 },
    /// A live set of so many parts.
    LiveSet {
        parts: usize,
        /// [`Map::unnoted`](Map) when it was made.
        unnoted: u64,
        /// How many writes had died up to the last that it tells of.
        died: u64,
    },
}

/// A live set is made anew when more parts than this, or than its own, tell what has died since.
const MOST_DIED: usize = 256;

impl DeltaSender {
    /// Takes in a peer's request, or its summary, and what it tells of its frontiers.
    pub fn on_pull(
        &mut self,
        map: &Map,
        peer: Origin,
        pull: &Pull,
        told: impl Iterator<Item = VectorItem> + Clone,
    ) -> PullReply {
        let goes_on = pull.session != 0 && told.clone().next().is_none();
        let is_same = |session: &Session| {
            session.peer == peer
                && session.hash == pull.hash
                && session.vector.prune_stamp == pull.prune_stamp
        };
        if goes_on
            && let Some(mut session) =
                self.take_session(|session| session.serves(peer, pull.session))
        {
            let has_all = session.cursor == pull.cursor;
            session.go_to(pull.cursor);
            return self.serve(map, pull, session, Some(has_all), None);
        }
        if pull.session == 0
            && let Some(mut session) =
                self.take_session(|session| is_same(session) && session.is_known())
        {
            // A peer that asks anew may have lost what was sent, or be about to go on with it.
            session.go_to(pull.cursor);
            // If it still lacks all of the own log, it may have pruned that by a forged word, which left no prune marker.
            let lacks_own = map.frontier(map.own) > 0 && session.vector.frontier(map.own) == 0;
            let ask = lacks_own || map.lacks_of(&session.vector);
            let ask = ask.then(|| map.difference(&session.vector));
            return self.serve(map, pull, session, None, ask);
        }
        // The parts of a table may arrive in any order. Who names a session takes the chunks of no other.
        let is_meant = |session: &Session| pull.session == 0 || pull.session == session.number;
        if let Some(mut session) = self
            .take_session(|session| is_same(session) && !session.is_known() && is_meant(session))
        {
            session.vector.learn(map, told);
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
            basis: Basis::Unknown,
            live_set: LiveSetBuilder::default(),
            has_unsent_live_set: false,
            cursor: pull.cursor,
        };
        if pull.hash == [0; 16] {
            // A peer that knows nothing need not tell so.
            let nothing = [VectorItem::Complete(None, None)];
            session.vector.learn(map, nothing.into_iter());
        } else {
            session.vector.learn(map, told);
        }
        self.conclude(map, pull, session)
    }

    /// Takes out the session that was used last of those that are wanted.
    fn take_session(&mut self, is_wanted: impl Fn(&Session) -> bool) -> Option<Session> {
        let found = self.sessions.iter().rposition(is_wanted)?;
        Some(self.sessions.remove(found))
    }

    /// Keeps a session, as the one that was used last.
    fn keep(&mut self, map: &Map, session: Session) {
        let is_of_peer = |other: &Session| other.peer == session.peer;
        let of_peer = self.sessions.iter().filter(|other| is_of_peer(other));
        let evicted = if of_peer.count() >= SESSIONS_OF_ONE {
            // A peer has one unsent live set at most, and its next session may need that.
            let is_spare = |other: &Session| is_of_peer(other) && !other.has_unsent_live_set;
            self.sessions.iter().position(is_spare)
        } else {
            (self.sessions.len() >= SESSIONS).then_some(0)
        };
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

    /// Goes on with a session whose peer is known.
    fn serve(
        &mut self,
        map: &Map,
        pull: &Pull,
        session: Session,
        goes_on: Option<bool>,
        ask: Option<Vec<VectorItem>>,
    ) -> PullReply {
        let serves = session.has_answer(map, pull.ask);
        let reply = PullReply {
            serve: serves.then_some(session.number),
            ask,
            unexplained: false,
            goes_on,
        };
        self.keep(map, session);
        reply
    }

    /// Decides what follows from a session's vector, and keeps the session if it is needed.
    fn conclude(&mut self, map: &Map, pull: &Pull, mut session: Session) -> PullReply {
        session.vector.prune_stamp = pull.prune_stamp;
        let mut reply = PullReply {
            serve: None,
            ask: None,
            unexplained: !session.is_known(),
            goes_on: None,
        };
        if session.is_known() {
            if map.lacks_of(&session.vector) {
                reply.ask = Some(map.difference(&session.vector));
            }
            let serves = session.has_answer(map, pull.ask);
            reply.serve = serves.then_some(session.number);
        }
        if reply.serve.is_some() || reply.unexplained {
            self.keep(map, session);
        }
        reply
    }

    /// The versions that a peer lacks, as it has told. `None` if it lacks more than versions, or would not take
    /// them as runs. Then it needs a delta.
    #[must_use]
    pub fn lacking(&self, map: &Map, (peer, number): (Origin, u32)) -> Option<Vec<Wanted>> {
        let is_it = |session: &&Session| session.serves(peer, number);
        let session = self.sessions.iter().rfind(is_it)?;
        map.lacking(&session.vector, peer)
    }

    /// Writes the next chunk of a session with a peer into `buffer`. After the `last` one the stream pauses until
    /// the peer asks again. Returns the length and what follows. `None` if there is no such session, or if it
    /// [has to wait](Self::must_wait).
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

    /// Gives a session a new live set. What was sent of an earlier one does not count any more.
    ///
    /// A peer that waits for a live set may open one session after another, for example because it keeps
    /// writing. Each takes over the unsent live set of the one before, or none might ever be finished.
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
            let basis = Basis::LiveSet {
                parts: 0,
                unnoted: map.unnoted,
                died: map.died.count(),
            };
            (basis, LiveSetBuilder::new(map))
        });
        session.has_unsent_live_set = true;
        self.live_sets = self.live_sets.wrapping_add(1).max(1);
        (session.cursor.live_set, session.cursor.segments) = (self.live_sets, 0);
        self.free_dropped(&mut map.budget());
    }

    /// Whether a session cannot send before [`Map::work`] or [`work`](Self::work) has done more.
    #[must_use]
    pub fn must_wait(&self, map: &Map, (peer, number): (Origin, u32)) -> bool {
        let session = (self.sessions.iter()).rfind(|session| session.serves(peer, number));
        session.is_some_and(|session| map.is_busy() || session.live_set.is_building())
    }

    /// Whether a live set is being built after an earlier attempt was discarded. Merging a delta
    /// would discard this one too, and a node that merges often would never finish one.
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

    /// Adds the latest deaths to the live sets that are not sent yet. The map remembers few deaths, so
    /// call this between two steps of collection.
    pub fn follow_deaths(&mut self, map: &Map) {
        for session in &mut self.sessions {
            if session.has_unsent_live_set {
                session.add_deaths(map);
            }
        }
    }

    /// Does one bounded step of building live sets, and of freeing obsolete ones.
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
                // The next chunk starts another one, if the peer still asks.
                self.dropped.push(session.take_live_set());
            }
        }
    }
}

impl Session {
    /// Whether the peer gets a delta.
    fn has_answer(&self, map: &Map, asked: Ask) -> bool {
        let has_news = || map.has_news_for(&self.vector);
        match asked {
            Ask::Nothing => false,
            Ask::News => has_news(),
            Ask::Delta => map.is_synced || has_news(),
        }
    }

    /// Whether `vector` is known to be the peer's.
    fn is_known(&self) -> bool {
        self.vector.hash().to_le_bytes() == self.hash
    }

    /// Whether this is the session of a peer with this number, and chunks can be written for it.
    fn serves(&self, peer: Origin, number: u32) -> bool {
        (self.peer, self.number) == (peer, number) && self.is_known()
    }

    /// Whether the peer needs a live set, and the session has none, or one that does not list all that is
    /// dead. Otherwise adds what has died since the last time.
    fn needs_new_live_set(&mut self, map: &Map) -> bool {
        debug_assert!(self.is_known(), "the vector is the peer's");
        if self.basis == (Basis::Contexts { epoch: map.epoch }) || self.add_deaths(map) {
            return false;
        }
        // A peer that has a part of an earlier live set would take that for the whole.
        let is_needed = self.cursor.live_set > 0 || map.is_below_a_floor(&self.vector);
        if !is_needed {
            self.basis = Basis::Contexts { epoch: map.epoch };
        }
        is_needed
    }

    /// Adds to the live set what has died since the last call. Returns `false` if there is no live set,
    /// or if it must be made anew.
    fn add_deaths(&mut self, map: &Map) -> bool {
        let Basis::LiveSet {
            parts,
            unnoted,
            died,
        } = &mut self.basis
        else {
            return false;
        };
        let is_short = self.live_set.is_building()
            || self.live_set.parts.len() <= parts.saturating_add(MOST_DIED.max(*parts));
        let is_current = *unnoted == map.unnoted && is_short;
        let Some(dots) = map.died.after(*died).filter(|_| is_current) else {
            return false;
        };
        push_died(&mut self.live_set.parts, dots);
        *died = map.died.count();
        true
    }

    fn take_live_set(&mut self) -> LiveSetBuilder {
        (self.basis, self.has_unsent_live_set) = (Basis::Unknown, false);
        core::mem::take(&mut self.live_set)
    }

    /// Continues the live set, if it is unfinished.
    fn build_live_set(&mut self, map: &Map, budget: &mut Budget) {
        if self.live_set.is_building()
            && let Basis::LiveSet { parts, .. } = &mut self.basis
        {
            self.live_set.build(map, budget);
            *parts = self.live_set.parts.len();
        }
    }

    /// Goes on from a place in the stream, with the live set as it is now. The peer chooses the place.
    fn go_to(&mut self, cursor: Cursor) {
        let live_set = self.cursor.live_set;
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
        let head = |upto, end| ChunkHead {
            session: self.number,
            receiver: self.peer,
            after,
            upto,
            as_of: map.apply_order.latest(),
            prune_stamp: map.pruned_origins.prune_stamp(),
            end,
        };
        if !writer.parts.put(&head(after, ChunkEnd::More)) {
            return None;
        }
        let mut cursor = after;
        let done = self.write_live_set(&mut cursor, &mut writer)
            && self.write_changes(map, &mut cursor, &mut writer);
        let end = match (done, last) {
            (true, _) if map.is_synced => ChunkEnd::Synced,
            (true, _) => ChunkEnd::Complete,
            (false, true) => ChunkEnd::Pause,
            (false, false) => ChunkEnd::More,
        };
        writer.parts.rewrite(&head(cursor, end));
        let len = writer.parts.len();
        self.cursor = cursor;
        Some((len, end))
    }

    /// Writes what is left of the live set. Tells whether all of it is written.
    fn write_live_set(&self, cursor: &mut Cursor, writer: &mut DeltaWriter<'_>) -> bool {
        let told = usize::try_from(cursor.segments).unwrap_or(usize::MAX);
        for segment in self.live_set.parts.iter_from(told) {
            if !writer.put_with_overhead(&segment.piece(), overhead::LIVE_SET_PART) {
                return false;
            }
            cursor.segments = cursor.segments.saturating_add(1);
        }
        true
    }

    /// Writes what is left of the apply order. Tells whether the stream has caught up.
    ///
    /// A chunk ends early, and may be empty, where the peer knows a long stretch of the order.
    fn write_changes(&self, map: &Map, cursor: &mut Cursor, writer: &mut DeltaWriter<'_>) -> bool {
        let start = self.start(map).max(cursor.position);
        if start > cursor.position {
            (cursor.position, cursor.offset) = (start, 0);
        }
        let empty = writer.parts.room();
        let mut budget = map.budget();
        for (position, applied) in map.apply_order.after(cursor.position) {
            if !budget.is_left() {
                return false;
            }
            budget.spend(SCAN);
            if position > cursor.position.saturating_add(1) {
                // The write that was told in part is dead, or stands at a later position.
                cursor.offset = 0;
            }
            let written = match applied {
                None => true,
                Some(Applied::Frontier(log)) => map.logs.at(log).is_none_or(|log| {
                    log.frontier <= self.vector.frontier(log.origin)
                        || writer.put_with_overhead(
                            &DeltaPiece::Frontier(log.to_frontier()),
                            overhead::LOG,
                        )
                }),
                Some(Applied::Write(slot)) => {
                    let held = map.slab.get(slot);
                    debug_assert!(held.is_some(), "a dropped write leaves a gap");
                    held.is_none_or(|held| {
                        let Some(origin) = map.origin_of(held) else {
                            return true;
                        };
                        held.version <= self.vector.frontier(origin)
                            || write_fragment(origin, held, cursor, empty, writer)
                    })
                }
            };
            if !written {
                if cursor.offset > 0 {
                    cursor.position = position.saturating_sub(1);
                }
                return false;
            }
            (cursor.position, cursor.offset) = (position, 0);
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

/// The fewest bytes of a write that are worth a piece of their own.
const FRAGMENT: usize = 64;

/// What a piece takes beyond the bytes of a write.
const PIECE_HEAD: usize = 1 + 16 + 5 + 5 + 3;

/// Writes a write, or its next fragment if no datagram holds the whole. Tells whether all of the write is
/// written. `empty` is how many bytes an empty chunk has for pieces.
fn write_fragment(
    origin: Origin,
    held: &Held,
    cursor: &mut Cursor,
    empty: usize,
    writer: &mut DeltaWriter<'_>,
) -> bool {
    let bytes: &[u8] = &held.bytes;
    let total = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    if cursor.offset >= total {
        // The value has expired between two fragments: what is left of the write begins anew.
        cursor.offset = 0;
    }
    let told = usize::try_from(cursor.offset).unwrap_or(usize::MAX);
    let rest = bytes.get(told..).unwrap_or_default();
    let room = writer.parts.room().saturating_sub(PIECE_HEAD);
    let is_large = bytes.len().saturating_add(PIECE_HEAD) > empty;
    let part = match rest.get(..room) {
        Some(part) if rest.len() > room => {
            if !is_large || room < FRAGMENT {
                return false;
            }
            part
        }
        _ => rest,
    };
    let piece = DeltaPiece::Write {
        origin,
        total,
        offset: cursor.offset,
        bytes: part,
    };
    let whole = part.len() == bytes.len();
    let overhead = overhead::of_write(whole.then(|| held.write()).as_ref());
    if !writer.put_with_overhead(&piece, overhead) {
        return false;
    }
    let written = u32::try_from(part.len()).unwrap_or(u32::MAX);
    cursor.offset = cursor.offset.saturating_add(written);
    cursor.offset >= total
}
