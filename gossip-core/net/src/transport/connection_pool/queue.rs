//! A queue of whole datagrams that expire.

use std::collections::VecDeque;
use std::time::Duration;

use gossip_core::Instant;

/// How long a datagram may wait. By then the protocol has resent or superseded it.
const MAX_QUEUED_AGE: Duration = Duration::from_secs(3);
/// The bytes charged for each queued datagram in addition to its payload.
const QUEUED_OVERHEAD_BYTES: usize = 32;
/// Datagrams up to this length may overtake others. Heartbeats, pings and pongs are this short even
/// when encrypted. Replay protection allows for this length (rule W7).
const MAX_URGENT_BYTES: usize = 96;

pub(super) const fn is_urgent(payload: &[u8]) -> bool {
    payload.len() <= MAX_URGENT_BYTES
}

/// The bytes that a datagram counts against the queue limits.
pub(super) const fn cost(payload: &[u8]) -> usize {
    payload.len().saturating_add(QUEUED_OVERHEAD_BYTES)
}

/// Datagrams with the times at which they were queued, oldest first.
#[derive(Debug, Default)]
pub(super) struct Queue {
    datagrams: VecDeque<(Instant, Box<[u8]>)>,
    bytes: usize,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.datagrams.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.datagrams.len()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn oldest(&self) -> Option<Instant> {
        self.datagrams.front().map(|(queued, _)| *queued)
    }

    /// When the oldest datagram expires.
    pub(super) fn expiry(&self) -> Option<Instant> {
        Some(self.oldest()?.saturating_add(MAX_QUEUED_AGE))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.datagrams.iter().map(|(_, payload)| &**payload)
    }

    pub(super) fn push(&mut self, now: Instant, payload: &[u8]) {
        self.bytes = self.bytes.saturating_add(cost(payload));
        self.datagrams.push_back((now, payload.into()));
    }

    pub(super) fn pop(&mut self) -> Option<Box<[u8]>> {
        let (_, payload) = self.datagrams.pop_front()?;
        self.bytes = self.bytes.saturating_sub(cost(&payload));
        if self.datagrams.is_empty() {
            self.datagrams.shrink_to_fit();
        }
        Some(payload)
    }

    /// Drops the expired datagrams and returns their number.
    pub(super) fn expire(&mut self, now: Instant) -> usize {
        let before = self.len();
        while self.expiry().is_some_and(|expiry| expiry <= now) {
            self.pop();
        }
        before.saturating_sub(self.len())
    }
}
