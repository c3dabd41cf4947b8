//! Stream links: datagrams between two hosts wait in a queue and arrive in order.
//!
//! Congestion control is ideal. A connection transmits its next segment when the previous one has
//! passed both access links, so connections share a link equally and never overflow its queue.

use core::time::Duration;
use std::collections::BTreeMap;

use super::World;
use crate::num::{count, narrow, position};
use crate::sim::host::Process;
use crate::sim::hosts::HostId;
use crate::sim::network::SendQueue;
use crate::sim::parcels::{Leg, Parcel};
use crate::sim::queue::Due;
use crate::sim::time::Time;

/// How often a connection checks whether a paused process has resumed.
const PAUSE_POLL_PERIOD: Duration = Duration::from_millis(100);

/// The transmissions of one datagram after which it is lost, as in a reset of its connection.
const MAX_TRANSMISSIONS: u32 = 8;

/// The payload of a TCP segment. Short datagrams share one, so the share of a link that their
/// connection gets does not depend on their size.
const SEGMENT_BYTES: usize = 1448;

/// All connections, one for each direction between two hosts.
#[derive(Debug, Default)]
pub(super) struct Connections {
    numbers: BTreeMap<(HostId, HostId), u32>,
    all: Vec<Connection>,
}

#[derive(Debug)]
struct Connection {
    from: HostId,
    to: HostId,
    queue: SendQueue<Parcel>,
    /// Whether the event queue holds a [`Due::Stream`] for it.
    is_scheduled: bool,
    last_arrival: Time,
}

impl World {
    /// Makes all hosts use a stream transport from now on.
    ///
    /// Datagrams between two hosts then arrive in order. A slow link makes them wait instead of
    /// dropping them, and random loss delays them by a round trip. As in the connection pool, the
    /// queue of a connection holds 1 MiB for up to 3 s, and datagrams of up to 96 bytes overtake
    /// all but 16 KiB of it. A cut still loses datagrams. Connections share a link equally.
    /// Handshakes, slow start and connection limits are not modelled.
    pub fn use_streams(&mut self) {
        self.connections.get_or_insert_default();
    }

    /// Queues a datagram on its connection.
    pub(super) fn enqueue(&mut self, from: HostId, parcel: Parcel) {
        let (now, to) = (self.now, parcel.to.host);
        let Connections { numbers, all } = self.connections.get_or_insert_default();
        let number = *numbers.entry((from, to)).or_insert_with(|| {
            all.push(Connection {
                from,
                to,
                queue: SendQueue::new(),
                is_scheduled: false,
                last_arrival: now,
            });
            narrow(all.len() - 1)
        });
        let Some(connection) = all.get_mut(position(number)) else {
            return;
        };
        let arena = self.parcels.arena_mut();
        let length = arena.bytes(parcel.slot).len();
        (connection.queue).push(now, parcel, length, |it| arena.free(it.slot));
        if !core::mem::replace(&mut connection.is_scheduled, true) {
            self.queue.push(now, Due::Stream(number));
        }
    }

    /// Transmits the next segment of a connection.
    pub(super) fn on_stream_ready(&mut self, number: u32) -> Option<()> {
        let now = self.now;
        let connection = self.connections.as_mut()?.all.get_mut(position(number))?;
        let (from, to) = (connection.from, connection.to);
        let is_paused = |id: HostId| {
            let process = self.hosts.get(id.position()).map(|host| &host.process);
            matches!(process, Some(Process::Paused(..)))
        };
        if is_paused(from) || is_paused(to) {
            (self.queue).push(now + PAUSE_POLL_PERIOD, Due::Stream(number));
            return None;
        }
        let arena = self.parcels.arena_mut();
        let mut segment = Vec::new();
        let mut bytes = 0;
        while let Some(length) = connection.queue.next_length()
            && (segment.is_empty() || bytes + length <= SEGMENT_BYTES)
        {
            bytes += length;
            segment.extend(connection.queue.pop(now, |it| arena.free(it.slot)));
        }
        connection.is_scheduled = !segment.is_empty();
        let mut ready_at = None;
        for parcel in segment {
            let (done, arrival) = self.transmit(from, parcel)?;
            ready_at = Some(done);
            self.post_in_order(number, parcel, arrival);
        }
        self.queue.push(ready_at?, Due::Stream(number));
        Some(())
    }

    /// Schedules the arrival of a datagram behind the earlier ones of its connection.
    fn post_in_order(
        &mut self,
        number: u32,
        mut parcel: Parcel,
        arrival: Option<Time>,
    ) -> Option<()> {
        let Some(arrival) = arrival else {
            self.parcels.arena_mut().free(parcel.slot);
            return None;
        };
        let connection = self.connections.as_mut()?.all.get_mut(position(number))?;
        connection.last_arrival = connection.last_arrival.max(arrival);
        parcel.leg = Leg::Downlink;
        let due = Due::Arrival(self.parcels.insert(parcel));
        self.queue.push(connection.last_arrival, due);
        Some(())
    }

    /// Returns when a datagram has passed both access links, and when it arrives, if it does.
    fn transmit(&mut self, from: HostId, parcel: Parcel) -> Option<(Time, Option<Time>)> {
        let (now, to) = (self.now, parcel.to.host);
        let length = self.parcels.arena().bytes(parcel.slot).len();
        let receiver = &mut self.host_mut(to)?.attachment;
        if !receiver.receive(now, parcel.from, parcel.to) || self.network.separates(from, to) {
            return Some((now, None));
        }
        let mut done = now;
        for retransmissions in 0..MAX_TRANSMISSIONS {
            let sent = self.host_mut(from)?.link.reserve_uplink(now, length);
            done = sent.max(self.host_mut(to)?.link.reserve_downlink(now, length));
            if let Some(passage) = self.network.carry(now, from, to, count(length)).first() {
                let round_trip = 2 * Duration::from_nanos(passage.takes);
                let arrival = passage.ends(done) + round_trip * retransmissions;
                return Some((done, Some(arrival)));
            }
        }
        Some((done, None))
    }

    /// Discards what is queued from or for a process that has ended.
    pub(super) fn reset_connections(&mut self, id: HostId) {
        let arena = self.parcels.arena_mut();
        let all = self.connections.iter_mut().flat_map(|it| &mut it.all);
        for connection in all.filter(|it| it.from == id || it.to == id) {
            connection.queue.clear(|it| arena.free(it.slot));
        }
    }
}
