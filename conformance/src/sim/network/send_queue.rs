//! The send queue of a stream transport, modelled on the connection pool (L12, L13).

use core::time::Duration;
use std::collections::VecDeque;

use crate::sim::time::Time;

/// The default of `max_queue_bytes`.
const MAX_QUEUE_BYTES: usize = 1 << 20;
/// How long a datagram may wait before it enters the socket.
const MAX_QUEUED_AGE: Duration = Duration::from_secs(3);
/// Datagrams up to this length overtake the longer ones that have not entered the socket.
const MAX_URGENT_BYTES: usize = 96;
/// The pool's smallest window. Bytes in the socket neither expire nor can be overtaken.
const SOCKET_BYTES: usize = 16 << 10;

/// One direction of a connection: the datagrams that have yet to be transmitted.
#[derive(Debug)]
pub(crate) struct SendQueue<T> {
    urgent: Lane<T>,
    bulk: Lane<T>,
    socket: Lane<T>,
}

#[derive(Debug)]
struct Lane<T> {
    entries: VecDeque<Entry<T>>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry<T> {
    datagram: T,
    length: usize,
    queued: Time,
}

impl<T> SendQueue<T> {
    pub(crate) const fn new() -> Self {
        Self {
            urgent: Lane::new(),
            bulk: Lane::new(),
            socket: Lane::new(),
        }
    }

    /// Queues a datagram, and passes those that expire or do not fit to `discard`.
    pub(crate) fn push(
        &mut self,
        now: Time,
        datagram: T,
        length: usize,
        mut discard: impl FnMut(T),
    ) {
        self.fill_socket(now, &mut discard);
        if self.urgent.bytes + self.bulk.bytes + length > MAX_QUEUE_BYTES {
            return discard(datagram);
        }
        let lane = match length <= MAX_URGENT_BYTES {
            true => &mut self.urgent,
            false => &mut self.bulk,
        };
        lane.push(Entry {
            datagram,
            length,
            queued: now,
        });
        self.fill_socket(now, &mut discard);
    }

    /// The length of the next datagram to transmit.
    pub(crate) fn next_length(&self) -> Option<usize> {
        self.socket.entries.front().map(|entry| entry.length)
    }

    /// Takes the next datagram to transmit, and passes those that have expired to `discard`.
    pub(crate) fn pop(&mut self, now: Time, mut discard: impl FnMut(T)) -> Option<T> {
        let entry = self.socket.pop()?;
        self.fill_socket(now, &mut discard);
        Some(entry.datagram)
    }

    /// Removes all datagrams.
    pub(crate) fn clear(&mut self, mut discard: impl FnMut(T)) {
        for lane in [&mut self.urgent, &mut self.bulk, &mut self.socket] {
            while let Some(entry) = lane.pop() {
                discard(entry.datagram);
            }
        }
    }

    fn fill_socket(&mut self, now: Time, discard: &mut impl FnMut(T)) {
        for lane in [&mut self.urgent, &mut self.bulk] {
            let is_expired = |entry: &Entry<T>| now.since(entry.queued) >= MAX_QUEUED_AGE;
            while lane.entries.front().is_some_and(is_expired)
                && let Some(entry) = lane.pop()
            {
                discard(entry.datagram);
            }
            while self.socket.bytes < SOCKET_BYTES
                && let Some(entry) = lane.pop()
            {
                self.socket.push(entry);
            }
        }
    }
}

impl<T> Lane<T> {
    const fn new() -> Self {
        Self {
            entries: VecDeque::new(),
            bytes: 0,
        }
    }

    fn push(&mut self, entry: Entry<T>) {
        self.bytes += entry.length;
        self.entries.push_back(entry);
    }

    fn pop(&mut self) -> Option<Entry<T>> {
        let entry = self.entries.pop_front()?;
        self.bytes -= entry.length;
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A queue with this many datagrams of 1 KiB, and those that it has dropped.
    fn filled(count: u32) -> (SendQueue<u32>, Vec<u32>) {
        let (mut queue, mut dropped) = (SendQueue::new(), Vec::new());
        for number in 0..count {
            queue.push(Time::START, number, 1024, |it| dropped.push(it));
        }
        (queue, dropped)
    }

    fn drain(queue: &mut SendQueue<u32>, now: Time) -> Vec<u32> {
        core::iter::from_fn(|| queue.pop(now, |_| {})).collect()
    }

    #[test]
    fn a_short_datagram_overtakes_queued_ones_that_have_not_reached_the_socket() {
        let (mut queue, _) = filled(18);
        queue.push(Time::START, 99, MAX_URGENT_BYTES, |_| {});
        let expected: Vec<u32> = (0..16).chain([99, 16, 17]).collect();
        assert_eq!(drain(&mut queue, Time::START), expected);
    }

    #[test]
    fn a_full_queue_drops_new_datagrams() {
        assert_eq!(filled(16 + 1024 + 2).1, [1040, 1041]);
    }

    #[test]
    fn only_datagrams_outside_the_socket_expire() {
        let expiry = Time::START + MAX_QUEUED_AGE;
        assert_eq!(drain(&mut filled(20).0, expiry).len(), 16);
        let earlier = Time::from_nanos(expiry.as_nanos() - 1);
        assert_eq!(drain(&mut filled(20).0, earlier).len(), 20);
    }
}
