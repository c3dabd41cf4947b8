//! Extends each sender's replay window to the numbers that were overtaken recently (rule W7).
//!
//! A node numbers its datagrams across all receivers, so a busy one passes the 64 numbers of a
//! [`ReplayWindow`](super::replay_window::ReplayWindow) in less than a millisecond. The extension
//! is measured in time, so its memory follows the traffic and not the number of members.
//!
//! # Invariant
//!
//! Every accepted number above a sender's `floor` is in its `blocks`. Dropping a sender or raising
//! its floor can therefore cause a loss, but never admits a replay.

use alloc::vec::Vec;
use core::time::Duration;

use smallvec::SmallVec;

use super::identity::NodeId;
use super::replay_window::Arrival;
use super::time::Instant;

/// How long a datagram is still accepted after a later one has arrived.
const REORDERING_TIME: Duration = Duration::from_millis(100);

/// The maximum number of blocks per sender. They take 12 KiB, and cover 160 ms at 200,000
/// datagrams a second.
const MAX_BLOCKS: usize = 512;

/// The number of blocks per sender that need no allocation.
const INLINE_BLOCKS: usize = 2;

/// The maximum number of senders. Further ones have only their replay window.
const MAX_SENDERS: usize = 1024;

/// The capacity for senders that is kept after a burst, so that an idle node does not allocate.
const KEPT_SENDERS: usize = 64;

/// The numbers of a block that have been received.
#[derive(Clone, Copy, Debug)]
struct Block {
    /// The first of its 64 numbers.
    start: u64,
    /// Bit `n` is set if the number `start + n` has been received. Never 0.
    seen: u64,
    /// No number below its highest was overtaken later than this.
    overtaken_at: Instant,
}

impl Block {
    fn highest(&self) -> u64 {
        self.start | u64::from(self.seen.checked_ilog2().unwrap_or(0))
    }

    fn is_expired(&self, now: Instant) -> bool {
        now - self.overtaken_at > REORDERING_TIME
    }
}

/// The recent numbers of one sender.
#[derive(Debug)]
struct Sender {
    id: NodeId,
    /// Nothing is known about the numbers up to this one.
    floor: u64,
    /// In ascending order. The datagrams of an idle sender span at most two.
    blocks: SmallVec<Block, INLINE_BLOCKS>,
}

impl Sender {
    /// Drops the expired blocks, and the oldest ones if there is no capacity for another.
    fn expire(&mut self, now: Instant) {
        while let Some(oldest) = self.blocks.first()
            && (oldest.is_expired(now) || self.blocks.len() >= MAX_BLOCKS)
        {
            self.floor = oldest.highest();
            self.blocks.remove(0);
        }
    }

    /// Records a number, and returns whether it has certainly not been received before.
    fn insert(&mut self, now: Instant, sequence: u64) -> bool {
        self.expire(now);
        if sequence <= self.floor {
            return false;
        }
        let start = sequence & !63;
        let bit = 1 << (sequence & 63);
        let position = self.blocks.partition_point(|block| block.start < start);
        // What lies below a late number was overtaken by the following block at the latest.
        let following = self
            .blocks
            .iter()
            .skip(position)
            .find(|it| it.start > start);
        let overtaken_at = following.map_or(now, |block| block.overtaken_at);
        let Some(block) = self.blocks.get_mut(position).filter(|it| it.start == start) else {
            let block = Block {
                start,
                seen: bit,
                overtaken_at,
            };
            self.blocks.insert(position, block);
            return true;
        };
        if sequence > block.highest() {
            block.overtaken_at = overtaken_at;
        }
        let is_new = block.seen & bit == 0;
        block.seen |= bit;
        is_new
    }
}

/// The numbers that have recently arrived from each sender. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct RecentArrivals {
    /// In the order of their ids.
    senders: Vec<Sender>,
    swept_at: Option<Instant>,
}

impl RecentArrivals {
    /// Records a number that the sender's replay window has classified as `arrival`, and corrects
    /// that if the number was only too old for the window. `previous` is the highest number that
    /// the window had before, or 0 if it was new.
    pub(crate) fn record(
        &mut self,
        now: Instant,
        id: NodeId,
        previous: u64,
        sequence: u64,
        arrival: Arrival,
    ) -> Arrival {
        if matches!(arrival, Arrival::Leap | Arrival::Unnumbered) {
            return arrival;
        }
        if previous == 0 {
            self.forget(id);
            return arrival;
        }
        self.sweep(now);
        let position = self.senders.partition_point(|sender| sender.id < id);
        if let Some(sender) = self.senders.get_mut(position).filter(|it| it.id == id) {
            let is_new = sender.insert(now, sequence);
            if is_new && arrival == Arrival::Replay {
                return Arrival::Late;
            }
            return arrival;
        }
        let skips_numbers = sequence > previous.saturating_add(1);
        if skips_numbers && self.senders.len() < MAX_SENDERS {
            let mut sender = Sender {
                id,
                floor: previous,
                blocks: SmallVec::new(),
            };
            sender.insert(now, sequence);
            self.senders.insert(position, sender);
        }
        arrival
    }

    /// Drops the numbers of a sender whose replay window starts again.
    pub(crate) fn forget(&mut self, id: NodeId) {
        let position = self.senders.partition_point(|sender| sender.id < id);
        if self.senders.get(position).is_some_and(|it| it.id == id) {
            self.senders.remove(position);
        }
    }

    /// Frees the memory of the senders that have fallen silent or slowed down.
    fn sweep(&mut self, now: Instant) {
        if self.swept_at.is_some_and(|at| now - at <= REORDERING_TIME) {
            return;
        }
        self.swept_at = Some(now);
        self.senders.retain_mut(|sender| {
            sender.expire(now);
            if sender.blocks.len() <= INLINE_BLOCKS {
                sender.blocks.shrink_to_fit();
            }
            !sender.blocks.is_empty()
        });
        let needed = self.senders.len().saturating_mul(2);
        self.senders.shrink_to(needed.max(KEPT_SENDERS));
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::*;
    use crate::base::replay_window::ReplayWindow;

    const SENDER: NodeId = NodeId::from_u64(1);

    const fn micros(micros: u64) -> Instant {
        Instant::from_nanos(micros * 1000)
    }

    /// The receiver of one sender, whose first number was 1.
    struct Receiver {
        window: ReplayWindow,
        recent: RecentArrivals,
    }

    impl Receiver {
        fn new() -> Self {
            let mut window = ReplayWindow::new();
            window.confirm(1);
            let recent = RecentArrivals::default();
            Self { window, recent }
        }

        fn accepts(&mut self, now: Instant, sequence: u64, len: usize) -> bool {
            let previous = self.window.latest();
            let arrival = self.window.record_datagram(sequence, len);
            let arrival = self.recent.record(now, SENDER, previous, sequence, arrival);
            matches!(arrival, Arrival::New | Arrival::Late)
        }
    }

    /// The sender numbers 200,000 datagrams a second, of which this receiver gets one in `share`.
    #[test]
    fn reordering_loses_nothing_and_no_copy_is_accepted() {
        for share in [1, 3, 100, 5000] {
            let mut rng = ChaCha8Rng::seed_from_u64(share);
            let mut arrivals = Vec::new();
            for sequence in (2..60_000).filter(|it| it % share == 0) {
                let len = if rng.next_u32() % 2 == 0 { 60 } else { 600 };
                for max_delay in [30_000, 300_000] {
                    arrivals.push((sequence * 5 + rng.next_u64() % max_delay, sequence, len));
                }
            }
            arrivals.sort_unstable();
            let mut receiver = Receiver::new();
            let mut received = BTreeSet::new();
            for (time, sequence, len) in arrivals {
                let is_accepted = receiver.accepts(micros(time), sequence, len);
                assert_eq!(
                    is_accepted,
                    received.insert(sequence),
                    "{share}: {sequence}"
                );
            }
        }
    }

    #[test]
    fn an_overtaken_number_expires() {
        let mut receiver = Receiver::new();
        assert!(receiver.accepts(micros(0), 5000, 60));
        assert!(receiver.accepts(micros(100_000), 1000, 60));
        assert!(receiver.accepts(micros(100_000), 9000, 60));
        assert!(!receiver.accepts(micros(100_001), 1001, 60));
        assert!(receiver.accepts(micros(100_001), 5001, 60));
    }

    #[test]
    fn a_late_number_does_not_shorten_the_time_of_those_below_it() {
        let mut receiver = Receiver::new();
        for (millis, sequence) in [(0, 640), (90, 5000), (95, 650), (110, 645)] {
            assert!(
                receiver.accepts(micros(millis * 1000), sequence, 60),
                "{sequence}"
            );
        }
    }

    #[test]
    fn a_window_that_starts_again_accepts_nothing_before_its_first_number() {
        let mut receiver = Receiver::new();
        assert!(receiver.accepts(micros(0), 5000, 60));
        receiver.window = ReplayWindow::new();
        assert!(receiver.accepts(micros(0), 3000, 60));
        assert!(!receiver.accepts(micros(0), 2000, 60));
    }

    #[test]
    fn memory_is_bounded_and_freed_after_a_burst() {
        let mut receiver = Receiver::new();
        for is_first in [true, false] {
            for sequence in (1..2000).map(|it| it * 100) {
                assert_eq!(receiver.accepts(micros(0), sequence, 60), is_first);
            }
        }
        assert!(receiver.recent.senders[0].blocks.capacity() <= MAX_BLOCKS);
        for id in (2..5000).map(NodeId::from_u64) {
            receiver.recent.record(micros(0), id, 1, 9, Arrival::New);
        }
        assert_eq!(receiver.recent.senders.len(), MAX_SENDERS);
        assert!(receiver.accepts(micros(90_000), 300_000, 60));
        assert!(receiver.accepts(micros(150_000), 300_001, 60));
        let senders = &receiver.recent.senders;
        assert!(senders.len() == 1 && senders.capacity() <= KEPT_SENDERS);
        assert!(!senders[0].blocks.spilled());
    }
}
