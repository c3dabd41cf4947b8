//! The sending side of map anti-entropy: digests, recent frontiers and deltas.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use super::backlog::Backlog;
use crate::base::bounded::Bounded;
use crate::base::origin::Origin;
use crate::base::time::{Instant, nanos, part};
use crate::context::{Effects, MapOutgoing, Outgoing, Receiver};
use crate::model::membership::datacenter::DatacenterId;
use crate::model::replica::{Ask, ChunkEnd, DeltaSender, Map, Pull, ReplicaSummary, VectorItem};
use crate::protocol::flow::FlowDelta;
use crate::wire::datagram::Encoder;
use crate::wire::message::{Item, MapSummary};

/// The maximum number of version vector entries in a SYN.
const MAX_SYN_FRONTIERS: usize = 8;

/// The number of rounds for which a log with new versions counts as recently changed.
const RECENT_ROUNDS: usize = 4;

/// The sender of a datagram.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub(crate) origin: Origin,
    pub(crate) address: SocketAddr,
    pub(crate) datacenter: DatacenterId,
    /// Whether a full version vector, which is large, is already queued for this address.
    pub(crate) awaits_vector: bool,
    /// Whether the map holds a write that this peer cannot decode (rule M6h).
    pub(crate) is_outdated: bool,
    /// Whether it accepts a delta that ends at a checkpoint (rule M6e).
    pub(crate) accepts_steps: bool,
    /// The delta that a flow is delivering to it.
    pub(crate) flow_delta: Option<FlowDelta>,
}

impl Peer {
    /// The peer as the receiver of a response.
    pub(crate) fn receiver(&self) -> Receiver {
        Receiver::Peer(self.address, self.origin)
    }
}

/// What a message means for the flows to and from its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlowAction {
    Nothing,
    /// The datagram need not be retransmitted.
    Acknowledge,
    /// The sender has made a request while its delta is on the way.
    KeepDelta,
    /// The delta that the sender is being sent is of no use to it.
    StopDelta,
}

/// Advertises the map's digest and serves deltas to peers, with flow control.
#[derive(Debug, Default)]
pub(crate) struct Sending {
    pub(crate) sessions: DeltaSender,
    pub(crate) backlog: Backlog,
    /// The latest position in the apply order at the start of each recent round, newest first.
    rounds: [u64; RECENT_ROUNDS],
    /// Each peer's flow control window, least recently used first.
    windows: Bounded<(Origin, ChunkWindow), MAX_CHUNK_WINDOWS>,
    /// The responses that wait for a merge to end or for a list of live versions to be built, at
    /// most one per peer.
    postponed: Bounded<Postponed, MAX_CHUNK_WINDOWS>,
    /// The peers that are fetching a large write, each with the time of its last window.
    large_transfers: Bounded<(Origin, Instant), MAX_CHUNK_WINDOWS>,
    /// Until when a delta may be in progress.
    pub(crate) transfers_until: Instant,
}

/// A window of chunks that cannot be written yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Postponed {
    pub(crate) to: Receiver,
    pub(crate) session: (Origin, u32),
    pub(crate) left: u32,
}

/// The number of chunks sent in response to one request of a peer that has no flow (rule M6c).
///
/// It grows by a quarter if the previous window arrived in full and the next request is quick:
/// within [`QUICK_REQUEST_TIME`], or 1.5 times the fastest so far. It therefore holds little more
/// than the link carries in that time, and does not delay other traffic. It shrinks by a quarter if
/// chunks were lost and the request is late. Loss with a quick request is taken to be random.
#[derive(Clone, Copy, Debug)]
struct ChunkWindow {
    datagrams: u32,
    sent_at: Instant,
    /// The shortest time between sending a window that arrived in full and the next request.
    min_rtt: Option<Duration>,
}

/// The initial window. 16 datagrams of 1400 bytes are 22 kB, which is small for a socket buffer but
/// substantial for one RTT.
const INITIAL_WINDOW_CHUNKS: u32 = 16;
/// The minimum window.
const MIN_WINDOW_CHUNKS: u32 = 4;
/// The maximum window, which still fits Linux's default socket buffer.
const MAX_WINDOW_CHUNKS: u32 = 64;

/// A request that arrives within this time always counts as quick.
const QUICK_REQUEST_TIME: Duration = Duration::from_millis(100);

/// The maximum number of windows tracked, which is the number of peers served at once.
const MAX_CHUNK_WINDOWS: usize = 8;

/// A transfer that is further into one write than this is a large transfer. No write that fits
/// a push is as long.
pub(crate) const LARGE_TRANSFER_OFFSET: u32 = 2048;
/// The number of large transfers at which new requests are refused. It is below the number of
/// sessions, so that transfers do not evict each other.
const MAX_LARGE_TRANSFERS: usize = 6;
/// The bounds of the window that all large transfers share. It limits the queue that they build on
/// the link: 128 chunks take 13 ms at 100 Mbit/s.
const MIN_SHARED_WINDOW_CHUNKS: u32 = 48;
const MAX_SHARED_WINDOW_CHUNKS: u32 = 128;
/// The RTT per chunk of the shared window, so that a short path gets a short queue.
const SHARED_WINDOW_RTT_PER_CHUNK: Duration = Duration::from_micros(100);
/// The time without a request after which a large transfer no longer counts.
const LARGE_TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);

impl ChunkWindow {
    /// The window that large transfers on a path like this one share (rule M6f).
    fn shared(self) -> u32 {
        let rtt = self.min_rtt.map_or(u64::MAX, nanos);
        let chunks = rtt.checked_div(nanos(SHARED_WINDOW_RTT_PER_CHUNK));
        let chunks = chunks.and_then(|chunks| u32::try_from(chunks).ok());
        (chunks.unwrap_or(u32::MAX)).clamp(MIN_SHARED_WINDOW_CHUNKS, MAX_SHARED_WINDOW_CHUNKS)
    }

    /// The next window. `has_all` is whether this one arrived in full.
    fn next(self, now: Instant, has_all: bool) -> Self {
        let quarter = self.datagrams.div_euclid(4).max(1);
        let took = now.saturating_since(self.sent_at);
        let min_rtt = match (self.min_rtt, has_all) {
            (Some(min_rtt), true) => Some(min_rtt.min(took)),
            (None, true) => Some(took),
            (min_rtt, false) => min_rtt,
        };
        let quick = min_rtt.map_or(QUICK_REQUEST_TIME, |min_rtt| {
            QUICK_REQUEST_TIME.max(min_rtt.saturating_add(part(min_rtt, 2)))
        });
        let is_quick = took <= quick;
        let datagrams = match (has_all, is_quick) {
            (true, true) => self
                .datagrams
                .saturating_add(quarter)
                .min(MAX_WINDOW_CHUNKS),
            (false, false) => self
                .datagrams
                .saturating_sub(quarter)
                .max(MIN_WINDOW_CHUNKS),
            _ => self.datagrams,
        };
        Self {
            datagrams,
            sent_at: now,
            min_rtt,
        }
    }
}

/// Adds the map's hash to a SYN, unless the map is empty. Returns whether it did.
pub(crate) fn write_hash(map: &Map, encoder: &mut Encoder<'_>) -> bool {
    let summary = map.summary();
    if summary == ReplicaSummary::default() {
        return false;
    }
    encoder.item(&Item::MapSummary(MapSummary {
        hash: summary.hash.to_le_bytes(),
        prune_stamp: summary.prune_stamp,
    }));
    true
}

impl Sending {
    /// Starts a round.
    pub(crate) fn begin_round(&mut self, map: &Map) {
        let latest = map.latest_position();
        debug_assert!(self.rounds.iter().all(|at| *at <= latest), "it only rises");
        self.rounds.rotate_right(1);
        if let Some(first) = self.rounds.first_mut() {
            *first = latest;
        }
        self.sessions.on_round();
        // A peer that still wants its response repeats its request every round.
        self.postponed.clear();
    }

    /// Turns a request for a new delta into one that asks for nothing while there are too many large
    /// transfers, unless it is for an initial sync (rule M6f).
    pub(crate) fn admit(&mut self, now: Instant, pull: Pull) -> Pull {
        let is_new = pull.session == 0 && pull.ask == Ask::News;
        let is_refused = self.count_large_transfers(now) >= MAX_LARGE_TRANSFERS && is_new;
        let ask = if is_refused { Ask::Nothing } else { pull.ask };
        Pull { ask, ..pull }
    }

    /// The number of peers that are fetching a large write.
    pub(crate) fn count_large_transfers(&mut self, now: Instant) -> usize {
        let is_active = |at: Instant| now.saturating_since(at) < LARGE_TRANSFER_TIMEOUT;
        self.large_transfers.retain(|(_, at)| is_active(*at));
        self.large_transfers.len()
    }

    /// Tracks the large transfers. Call this after a session has written a chunk.
    pub(crate) fn on_chunk_sent(&mut self, now: Instant, session: (Origin, u32), end: ChunkEnd) {
        let (peer, _) = session;
        let is_large = !end.is_complete() && self.sessions.offset(session) > LARGE_TRANSFER_OFFSET;
        if is_large || end.is_complete() {
            self.large_transfers.retain(|(other, _)| *other != peer);
        }
        if is_large {
            self.large_transfers.push((peer, now));
        }
    }

    /// Defers a response until its session can send.
    pub(crate) fn postpone(&mut self, answer: Postponed) {
        let (peer, _) = answer.session;
        self.postponed.retain(|other| other.session.0 != peer);
        self.postponed.push(answer);
    }

    /// Sends the postponed responses whose sessions no longer have to wait.
    pub(crate) fn resume(&mut self, effects: &mut Effects, map: &Map) {
        self.postponed.retain(|answer| {
            let Postponed { to, session, left } = *answer;
            let waits = self.sessions.must_wait(map, session);
            if !waits {
                effects.send(Outgoing::Map(MapOutgoing::Chunks { to, session, left }));
            }
            waits
        });
    }

    /// Whether any log has gained versions within `RECENT_ROUNDS`.
    pub(crate) fn has_updates(&self, map: &Map) -> bool {
        let [.., since] = self.rounds;
        since < map.latest_position()
    }

    /// The latest versions of up to `limit` logs that have advanced within `RECENT_ROUNDS`, most
    /// recent first.
    pub(crate) fn recent(&self, map: &Map, limit: usize) -> Vec<VectorItem> {
        let [.., since] = self.rounds;
        map.recent(since, limit).into_vec()
    }

    /// Adds the map's digest and the versions of recently changed logs to a SYN, unless the map is
    /// empty.
    pub(crate) fn write_summary(&self, map: &Map, encoder: &mut Encoder<'_>) {
        if !write_hash(map, encoder) {
            return;
        }
        for item in self.recent(map, MAX_SYN_FRONTIERS) {
            encoder.item(&Item::MapTold(item));
        }
    }

    /// Updates and returns a peer's window size. `resumed` is set if the peer is continuing a
    /// delta, and says whether the previous window arrived in full.
    pub(crate) fn window(&mut self, now: Instant, peer: Origin, resumed: Option<bool>) -> u32 {
        let before = self.windows.take_first(|(known, _)| *known == peer);
        let before = before.map(|(_, window)| window);
        let first = ChunkWindow {
            datagrams: INITIAL_WINDOW_CHUNKS,
            sent_at: now,
            min_rtt: None,
        };
        let window = match (before, resumed) {
            (Some(before), Some(has_all)) => before.next(now, has_all),
            _ => first,
        };
        self.windows.push((peer, window));
        let transfers = u32::try_from(self.large_transfers.len()).unwrap_or(u32::MAX);
        let share = window.shared().checked_div(transfers);
        window.datagrams.min(share.unwrap_or(u32::MAX))
    }

    /// A peer's window size if it does not have to share the link with large transfers.
    pub(crate) fn unshared_window(&self, peer: Origin) -> Option<u32> {
        let found = self.windows.iter().find(|(known, _)| *known == peer);
        found.map(|(_, window)| window.datagrams)
    }
}

/// The map digest of a SYN's sender. A SYN without one implies an empty map.
pub(crate) fn summary_of(advertised: Option<MapSummary>) -> ReplicaSummary {
    advertised.map_or_else(ReplicaSummary::default, |advertised| ReplicaSummary {
        hash: u128::from_le_bytes(advertised.hash),
        prune_stamp: advertised.prune_stamp,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::ORIGIN.saturating_add(Duration::from_millis(millis))
    }

    #[test]
    fn the_window_grows_without_loss_and_shrinks_under_congestion() {
        let mut sending = Sending::default();
        let peer = Origin {
            id: crate::base::identity::NodeId::from_u64(1),
            generation: crate::base::identity::Generation::ZERO,
        };
        let mut window = sending.window(at(0), peer, None);
        assert_eq!(window, INITIAL_WINDOW_CHUNKS);
        for round in 1..20 {
            let next = sending.window(at(10 * round), peer, Some(true));
            assert!(next > window || next == MAX_WINDOW_CHUNKS);
            window = next;
        }
        assert_eq!(window, MAX_WINDOW_CHUNKS);
        let slow = sending.window(at(500), peer, Some(true));
        assert_eq!(slow, window, "a slow link is full already");
        let lossy = sending.window(at(510), peer, Some(false));
        assert_eq!(lossy, window, "random loss does not change the window");
        for round in 0..20 {
            let next = sending.window(at(700 + 200 * round), peer, Some(false));
            assert!(next < window || next == MIN_WINDOW_CHUNKS);
            window = next;
        }
        assert_eq!(window, MIN_WINDOW_CHUNKS);
        assert_eq!(sending.window(at(5000), peer, None), INITIAL_WINDOW_CHUNKS);
    }
}
