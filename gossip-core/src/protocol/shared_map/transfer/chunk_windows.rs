//! Flow control of a delta without a flow (rule M6c): all flows are taken, or the peer's log has
//! not arrived.
//!
//! The peer requests each window of chunks. [`window_recovery`](super::window_recovery) is the
//! receiving side.

use core::time::Duration;

use crate::base::bounded::Bounded;
use crate::base::origin::Origin;
use crate::base::time::{Instant, nanos, part};

/// Each peer's window, least recently used first.
#[derive(Debug, Default)]
pub(crate) struct ChunkWindows(Bounded<(Origin, ChunkWindow), MAX_CHUNK_WINDOWS>);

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

/// The bounds of the window that all large transfers share. It limits the queue that they build on
/// the link: 128 chunks take 13 ms at 100 Mbit/s.
const MIN_SHARED_WINDOW_CHUNKS: u32 = 48;
const MAX_SHARED_WINDOW_CHUNKS: u32 = 128;
/// The RTT per chunk of the shared window, so that a short path gets a short queue.
const SHARED_WINDOW_RTT_PER_CHUNK: Duration = Duration::from_micros(100);

impl ChunkWindow {
    /// The window that large transfers on a path like this one share (rule M6c).
    fn shared(self) -> u32 {
        let rtt = self.min_rtt.map_or(u64::MAX, nanos);
        let chunks = rtt.checked_div(nanos(SHARED_WINDOW_RTT_PER_CHUNK));
        let chunks = chunks.and_then(|chunks| u32::try_from(chunks).ok());
        (chunks.unwrap_or(u32::MAX)).clamp(MIN_SHARED_WINDOW_CHUNKS, MAX_SHARED_WINDOW_CHUNKS)
    }

    /// The next window. `has_all` is whether this one arrived in full.
    fn next(self, now: Instant, has_all: bool) -> Self {
        let quarter = self.datagrams.div_euclid(4).max(1);
        let took = now - self.sent_at;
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

impl ChunkWindows {
    /// Updates and returns a peer's window size. `resumed` is set if the peer is continuing a
    /// delta, and says whether the previous window arrived in full.
    pub(crate) fn next(
        &mut self,
        now: Instant,
        peer: Origin,
        resumed: Option<bool>,
        large_transfers: usize,
    ) -> u32 {
        let before = self.0.take_first(|(known, _)| *known == peer);
        let window = match (before, resumed) {
            (Some((_, before)), Some(has_all)) => before.next(now, has_all),
            _ => ChunkWindow {
                datagrams: INITIAL_WINDOW_CHUNKS,
                sent_at: now,
                min_rtt: None,
            },
        };
        self.0.push((peer, window));
        let transfers = u32::try_from(large_transfers).unwrap_or(u32::MAX);
        let share = window.shared().checked_div(transfers);
        window.datagrams.min(share.unwrap_or(u32::MAX))
    }

    /// A peer's window size if it does not have to share the link with large transfers.
    pub(crate) fn unshared(&self, peer: Origin) -> Option<u32> {
        let found = self.0.iter().find(|(known, _)| *known == peer);
        found.map(|(_, window)| window.datagrams)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::ORIGIN + Duration::from_millis(millis)
    }

    #[test]
    fn the_window_grows_without_loss_and_shrinks_under_congestion() {
        let mut windows = ChunkWindows::default();
        let peer = Origin {
            id: crate::base::identity::NodeId::from_u64(1),
            generation: crate::base::identity::Generation::ZERO,
        };
        let mut window = windows.next(at(0), peer, None, 0);
        assert_eq!(window, INITIAL_WINDOW_CHUNKS);
        for round in 1..20 {
            let next = windows.next(at(10 * round), peer, Some(true), 0);
            assert!(next > window || next == MAX_WINDOW_CHUNKS);
            window = next;
        }
        assert_eq!(window, MAX_WINDOW_CHUNKS);
        let slow = windows.next(at(500), peer, Some(true), 0);
        assert_eq!(slow, window, "a slow link is full already");
        let lossy = windows.next(at(510), peer, Some(false), 0);
        assert_eq!(lossy, window, "random loss does not change the window");
        for round in 0..20 {
            let next = windows.next(at(700 + 200 * round), peer, Some(false), 0);
            assert!(next < window || next == MIN_WINDOW_CHUNKS);
            window = next;
        }
        assert_eq!(window, MIN_WINDOW_CHUNKS);
        assert_eq!(windows.next(at(5000), peer, None, 0), INITIAL_WINDOW_CHUNKS);
    }
}
