//! One delta that is being received: its chunks, its speed and its state.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::window_recovery::WindowRecovery;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::model::replica::{ChunkEnd, ChunkHead, DeltaReceiver, Map, VectorScope};
use crate::protocol::flow::MAX_UNACKED_DATAGRAMS;

/// About the size of a delta's first window.
pub(super) const FIRST_WINDOW_BYTES: usize = 16 * 1024;

/// The ratio of bytes that the map already holds to bytes that it needs, from which a delta is
/// dropped.
const REDUNDANCY: usize = 8;

/// The maximum number of buffered chunks that did not come in a flow: one full window.
pub(crate) const MAX_REORDERED_CHUNKS: usize = 64;
/// The maximum size of the buffered chunks of one delta. A flow's sender stays below it.
const MAX_REORDERED_BYTES: usize = 3 << 20;

/// How a chunk has travelled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// In response to a request. The receiver requests it again if it is lost.
    #[default]
    Window,
    /// In a flow, whose sender retransmits it.
    Flow,
}

/// What has become of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reception {
    /// It was used or buffered, or is a duplicate.
    Accepted,
    /// It is needed, but cannot be taken now.
    Deferred,
    /// Its delta is not wanted.
    Unwanted,
}

/// A delta that has just been applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    pub(crate) from: NodeId,
    /// The writer of its latest large write.
    pub(crate) large_writer: Option<Origin>,
    /// The log that advanced last. A member that fetches it receives the others too.
    pub(crate) writer: Option<Origin>,
}

impl Arrival {
    pub(crate) fn new(map: &Map, from: NodeId, large_writer: Option<Origin>) -> Self {
        let latest = map.recent(0, 1).pop().and_then(|it| it.frontier());
        Self {
            from,
            large_writer,
            writer: latest.map(|(origin, _)| origin),
        }
    }
}

/// A buffered chunk's position in the apply order, then in the live set.
type ChunkKey = (u64, u32, u32, u32);

const fn key_of(head: &ChunkHead) -> ChunkKey {
    let after = head.after;
    (after.position, after.offset, after.live_set, after.segments)
}

/// A period in which a delta has to outrun the others if it duplicates them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Race {
    pub(crate) began: Instant,
    /// The bytes that its sender and all others have delivered since.
    pub(crate) own_bytes: usize,
    pub(crate) rival_bytes: usize,
}

impl Race {
    /// Whether the other senders have delivered next to nothing.
    pub(crate) const fn is_unrivalled(&self) -> bool {
        self.rival_bytes.saturating_mul(8) <= self.own_bytes
    }

    /// Whether its sender has only taken bandwidth from the others, which alone had delivered
    /// `bytes` in `time`. The bottleneck is then on the receiver's side.
    #[expect(clippy::as_conversions, reason = "a rate needs no precision")]
    pub(crate) fn has_displaced_rivals(
        &self,
        elapsed: Duration,
        (bytes, time): (usize, Duration),
    ) -> bool {
        let total = self.own_bytes.saturating_add(self.rival_bytes);
        let is_shared = self.rival_bytes > 0 && self.own_bytes.saturating_mul(4) >= total;
        is_shared && total as f64 * time.as_secs_f64() < 1.5 * bytes as f64 * elapsed.as_secs_f64()
    }
}

/// How a delta is doing. Each round sets this, and any progress resets it (rule M8).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FetchState {
    #[default]
    Running,
    /// It has stopped growing, and is requested again in each round.
    Stalled,
    /// It is stalled, and no longer holds up other deltas. Its chunks stay, because the sender may
    /// return.
    Suspended,
}

/// Counts the rounds in which the sender of a stalled delta was heard, but sent no new chunk.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct IgnoredRequests {
    pub(crate) count: u32,
    pub(crate) is_heard_in_round: bool,
}

/// A delta that is being received.
#[derive(Debug, Default)]
pub(crate) struct Fetch {
    pub(crate) receiver: DeltaReceiver,
    pub(crate) delivery: Delivery,
    /// When its first chunk arrived.
    pub(crate) began: Instant,
    /// When it last grew.
    pub(crate) progress: Instant,
    pub(crate) state: FetchState,
    pub(crate) ignored: IgnoredRequests,
    /// The writer of its latest large write.
    pub(crate) large_writer: Option<Origin>,
    pub(crate) race: Race,
    /// The size of the steps that it continues.
    pub(crate) earlier_bytes: usize,
    /// When the first of them began, or else this delta.
    pub(crate) since: Instant,
    /// Its size at the start of the last two rounds, earlier first.
    marks: [usize; 2],
    /// Used only while the delta arrives in requested windows.
    pub(super) recovery: WindowRecovery,
    /// Whether a flow has been asked to continue from the cursor since the delta last grew.
    is_redirected: bool,
    /// The chunks that have overtaken others, and their size.
    ahead: BTreeMap<ChunkKey, (ChunkHead, Vec<u8>)>,
    ahead_bytes: usize,
}

impl Fetch {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            began: now,
            since: now,
            progress: now,
            recovery: WindowRecovery::new(now),
            race: Race {
                began: now,
                ..Race::default()
            },
            ..Self::default()
        }
    }

    /// The sender. `None` if the delta has ended and only waits to be freed.
    pub(crate) fn peer(&self) -> Option<Origin> {
        self.receiver.peer()
    }

    pub(crate) fn is_active(&self) -> bool {
        self.peer().is_some() && self.state != FetchState::Suspended
    }

    /// Whether it is stalled or suspended.
    pub(crate) fn is_stalled(&self) -> bool {
        self.state != FetchState::Running
    }

    /// Whether it yields to another delta that its sender has begun in a flow, which would otherwise
    /// be cancelled after a whole window.
    pub(crate) fn is_tentative(&self) -> bool {
        self.delivery == Delivery::Window && self.bytes() < FIRST_WINDOW_BYTES
    }

    /// Drops the buffered chunks of a delta that has ended.
    pub(crate) fn clear(&mut self) {
        (self.ahead, self.ahead_bytes) = (BTreeMap::new(), 0);
    }

    /// The received bytes, including those behind a gap.
    pub(crate) fn bytes(&self) -> usize {
        self.receiver.bytes().saturating_add(self.ahead_bytes)
    }

    /// The bytes that its sender has delivered in order, including earlier steps.
    pub(crate) fn total_bytes(&self) -> usize {
        self.earlier_bytes.saturating_add(self.receiver.bytes())
    }

    /// Whether more of it has arrived during the last one to two rounds.
    pub(crate) fn is_advancing(&self) -> bool {
        let [before, _] = self.marks;
        self.delivery == Delivery::Flow && self.bytes() > before
    }

    pub(crate) fn on_round(&mut self) {
        let [_, last] = self.marks;
        self.marks = [last, self.bytes()];
    }

    /// The writers of a sample of the received writes that the map lacks.
    pub(crate) fn needed_writers<'a>(&'a self, map: &'a Map) -> impl Iterator<Item = Origin> + 'a {
        let dots = self.receiver.sample();
        dots.filter_map(|(origin, version, _)| (map.frontier(origin) < version).then_some(origin))
    }

    /// Whether it carries more of a writer's log than repair would bring quickly. A slow delta that
    /// carries only a little must not hold that writer's pushes up.
    pub(crate) fn carries(&self, map: &Map, writer: Origin) -> bool {
        let held = map.frontier(writer);
        let needed = (self.receiver.sample()).filter(|it| it.0 == writer && held < it.1);
        let needed: usize = needed.map(|(.., bytes)| bytes).sum();
        self.large_writer == Some(writer) || needed >= FIRST_WINDOW_BYTES
    }

    /// Whether the received writes have reached the map by another way, except for a few that a new
    /// request would bring sooner.
    pub(crate) fn is_redundant(&self, map: &Map) -> bool {
        let (mut held, mut needed) = (0_usize, 0_usize);
        for (origin, version, bytes) in self.receiver.sample() {
            match map.frontier(origin) < version {
                true => needed = needed.saturating_add(bytes),
                false => held = held.saturating_add(bytes),
            }
        }
        let is_mostly_held = held >= FIRST_WINDOW_BYTES.max(needed.saturating_mul(REDUNDANCY));
        is_mostly_held || held > 0 && needed == 0
    }

    /// Whether it is redundant, and long enough for that to show that its request was outdated.
    pub(crate) fn is_outdated(&self, map: &Map) -> bool {
        self.receiver.bytes() >= FIRST_WINDOW_BYTES
            && !self.is_mostly_live_set()
            && self.is_redundant(map)
    }

    /// Whether the map already holds the write that is arriving.
    pub(crate) fn repeats_write(&self, map: &Map) -> bool {
        let latest = self.receiver.sample().next();
        latest.is_some_and(|(origin, version, _)| version <= map.frontier(origin))
    }

    /// Whether most of it is a long live set, which another source would have to repeat.
    pub(crate) fn is_mostly_live_set(&self) -> bool {
        let half = self.receiver.bytes().div_euclid(2);
        self.receiver.live_set_bytes() >= FIRST_WINDOW_BYTES.max(half)
    }

    /// Buffers a chunk that has overtaken others. Returns `false` if there is no room.
    pub(crate) fn keep_ahead(&mut self, head: ChunkHead, chunk: &[u8]) -> bool {
        if head.end != ChunkEnd::More {
            self.recovery.on_window_end();
        }
        let limit = match self.delivery {
            Delivery::Window => MAX_REORDERED_CHUNKS,
            Delivery::Flow => MAX_UNACKED_DATAGRAMS,
        };
        // Of two chunks at one position, keep the later: the earlier may be stale by now.
        match self.ahead.get(&key_of(&head)) {
            Some((known, _)) if known.as_of >= head.as_of => return true,
            _ => self.take_ahead(key_of(&head)),
        };
        let has_room = self.ahead.len() < limit && self.ahead_bytes < MAX_REORDERED_BYTES;
        if has_room {
            self.ahead_bytes = self.ahead_bytes.saturating_add(chunk.len());
            self.ahead.insert(key_of(&head), (head, chunk.to_vec()));
        }
        has_room
    }

    /// Whether its last chunk waits behind a gap.
    pub(crate) fn has_end_ahead(&self) -> bool {
        self.ahead.values().any(|(head, _)| head.end.is_complete())
    }

    fn take_ahead(&mut self, key: ChunkKey) -> Option<Vec<u8>> {
        let (_, chunk) = self.ahead.remove(&key)?;
        self.ahead_bytes = self.ahead_bytes.saturating_sub(chunk.len());
        Some(chunk)
    }

    /// Takes the buffered chunk that continues the delta, and drops those that it has passed.
    pub(crate) fn next_ahead(&mut self) -> Option<Vec<u8>> {
        let peer = self.peer()?;
        loop {
            let (&first, (head, _)) = self.ahead.first_key_value()?;
            if self.receiver.continues_with(head) && head.as_of >= self.receiver.as_of() {
                return self.take_ahead(first);
            }
            if self.receiver.is_ahead(peer, head) {
                // A rebuilt live set restarts at the same position.
                let mut same = (self.ahead.iter()).take_while(|(key, _)| key.0 == first.0);
                let (&key, _) = same.find(|(_, (head, _))| self.receiver.continues_with(head))?;
                return self.take_ahead(key);
            }
            self.take_ahead(first);
        }
    }

    /// Records that the delta has grown.
    pub(crate) fn on_progress(&mut self, now: Instant) {
        self.recovery.on_progress(now);
        self.progress = now;
        self.state = FetchState::Running;
        self.ignored.count = 0;
        self.is_redirected = false;
    }

    /// Returns whether a flow's chunk is the first to show that the flow misses the cursor.
    pub(crate) fn on_bypass(&mut self, head: &ChunkHead) -> bool {
        self.receiver.is_bypassed_by(head) && !core::mem::replace(&mut self.is_redirected, true)
    }

    /// When to request a missing chunk again. `None` if the delta is not active, or its sender
    /// retransmits.
    pub(crate) fn retransmit_at(&self, rtt: Duration, timeout: Duration) -> Option<Instant> {
        let is_requested = self.delivery == Delivery::Window && self.is_active();
        is_requested.then(|| self.recovery.retransmit_at(rtt, timeout))
    }

    /// Records a retransmission request. Returns the vector to repeat if the sender of a large write
    /// may have dropped the session.
    pub(crate) fn on_retransmission(&mut self, now: Instant) -> Option<VectorScope> {
        let is_in_first_window = self.receiver.bytes() < FIRST_WINDOW_BYTES;
        let scope = self.recovery.on_retransmission(now, is_in_first_window);
        self.large_writer.and(scope)
    }
}
