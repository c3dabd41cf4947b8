//! A reusable batch of datagrams.

use std::net::SocketAddr;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

const FULL_BATCH_DATAGRAMS: usize = 256;
const FULL_BATCH_BYTES: usize = 256 << 10;

/// A batch of datagrams, each with its destination or its source.
///
/// The payloads are contiguous, as segmentation offload needs them. The memory is reused.
#[derive(Clone, Debug, Default)]
pub struct Datagrams {
    bytes: Vec<u8>,
    entries: Vec<Entry>,
    /// The number of entries at the front that have been removed.
    removed: usize,
}

#[derive(Clone, Debug)]
struct Entry {
    address: SocketAddr,
    bytes: Range<usize>,
    queue_time: QueueTime,
}

/// What a transport knows of the time that a received datagram has waited.
#[derive(Clone, Copy, Debug)]
pub(crate) enum QueueTime {
    Exact(Duration),
    /// Zero if nothing is known. A stream knows only when the last of its bytes arrived.
    AtLeast(Duration),
}

impl QueueTime {
    /// The bounds on the time, given those of the event loop. On a busy stream the minimum is near
    /// zero even after a long stall, so it must not replace the loop's.
    pub(crate) fn within(
        self,
        of_loop: impl FnOnce() -> RangeInclusive<Duration>,
    ) -> RangeInclusive<Duration> {
        match self {
            Self::Exact(time) => time..=time,
            Self::AtLeast(time) => {
                let (min, max) = of_loop().into_inner();
                time.max(min)..=time.max(max)
            }
        }
    }
}

impl Datagrams {
    /// An empty batch.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The number of datagrams.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries().len()
    }

    /// Whether there are no datagrams.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries().is_empty()
    }

    /// Whether the batch has reached 256 datagrams or 256 KiB. [`push`](Self::push) still works.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.entries.len() >= FULL_BATCH_DATAGRAMS || self.bytes.len() >= FULL_BATCH_BYTES
    }

    /// Appends a copy of a datagram.
    pub fn push(&mut self, address: SocketAddr, payload: &[u8]) {
        self.push_received(address, payload, None);
    }

    /// Appends a copy of a received datagram, with the time that it has waited in the socket, if
    /// that is known. The deadline of a request allows for it. Without it, the node estimates the
    /// time from the lateness of its event loop.
    pub fn push_received(
        &mut self,
        from: SocketAddr,
        payload: &[u8],
        queue_time: Option<Duration>,
    ) {
        let queue_time = queue_time.map_or(QueueTime::AtLeast(Duration::ZERO), QueueTime::Exact);
        self.push_queued(from, payload, queue_time);
    }

    /// As [`push_received`](Self::push_received), also for a time that is only a minimum.
    pub(crate) fn push_queued(&mut self, from: SocketAddr, payload: &[u8], queue_time: QueueTime) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(payload);
        self.entries.push(Entry {
            address: from,
            bytes: start..self.bytes.len(),
            queue_time,
        });
    }

    /// The time that each datagram has waited, in order.
    pub(crate) fn queue_times(&self) -> impl Iterator<Item = QueueTime> {
        self.entries().iter().map(|entry| entry.queue_time)
    }

    /// Records that the datagrams have waited longer, in this batch.
    pub(crate) fn add_queue_time(&mut self, time: Duration) {
        for entry in &mut self.entries {
            let (QueueTime::Exact(known) | QueueTime::AtLeast(known)) = &mut entry.queue_time;
            *known = known.saturating_add(time);
        }
    }

    /// The address and the payload of one datagram.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<(SocketAddr, &[u8])> {
        self.entries().get(index).map(|entry| self.resolve(entry))
    }

    /// The address and the payload of each datagram, in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (SocketAddr, &[u8])> {
        self.entries().iter().map(|entry| self.resolve(entry))
    }

    /// The concatenated payloads of a range of datagrams. `None` if it is empty or out of bounds.
    #[must_use]
    pub fn payloads(&self, range: Range<usize>) -> Option<&[u8]> {
        let entries = self.entries().get(range)?;
        let (first, last) = (entries.first()?, entries.last()?);
        self.bytes.get(first.bytes.start..last.bytes.end)
    }

    /// Removes the first `count` datagrams, or all if there are fewer.
    pub fn advance(&mut self, count: usize) {
        self.removed = self.removed.saturating_add(count);
        if self.is_empty() {
            self.clear();
        }
    }

    /// Removes all datagrams.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.entries.clear();
        self.removed = 0;
    }

    /// Makes the datagrams of each address adjacent, and keeps their order.
    pub(crate) fn group_by_address(&mut self, scratch: &mut Self) {
        if self.len() <= 2 || self.entries().is_sorted_by_key(|entry| entry.address) {
            return;
        }
        if let Some(entries) = self.entries.get_mut(self.removed..) {
            entries.sort_by_key(|entry| entry.address);
        }
        scratch.clear();
        for (address, payload) in self.iter() {
            scratch.push(address, payload);
        }
        std::mem::swap(self, scratch);
    }

    fn entries(&self) -> &[Entry] {
        self.entries.get(self.removed..).unwrap_or_default()
    }

    fn resolve(&self, entry: &Entry) -> (SocketAddr, &[u8]) {
        let payload = self.bytes.get(entry.bytes.clone());
        (entry.address, payload.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_raises_a_minimum_but_not_an_exact_time() {
        let secs = Duration::from_secs;
        let bounds = |time: QueueTime| time.within(|| secs(2)..=secs(5));
        assert_eq!(bounds(QueueTime::Exact(secs(1))), secs(1)..=secs(1));
        assert_eq!(bounds(QueueTime::AtLeast(secs(1))), secs(2)..=secs(5));
        assert_eq!(bounds(QueueTime::AtLeast(secs(3))), secs(3)..=secs(5));
    }

    #[test]
    fn grouping_keeps_the_order_of_each_destination() {
        let mut batch = Datagrams::new();
        for (port, payload) in [(1, "x"), (2, "c"), (1, "bb"), (2, ""), (1, "a"), (2, "d")] {
            batch.push(([10, 0, 0, 1], port).into(), payload.as_bytes());
        }
        batch.advance(1);
        batch.group_by_address(&mut Datagrams::new());
        let ports: Vec<_> = batch.iter().map(|(to, _)| to.port()).collect();
        assert_eq!(ports, [1, 1, 2, 2, 2]);
        assert_eq!(batch.payloads(0..5), Some(&b"bbacd"[..]));
        assert_eq!(batch.payloads(1..6), None);
        batch.advance(usize::MAX);
        assert_eq!((batch.len(), batch.get(0)), (0, None));
    }
}
