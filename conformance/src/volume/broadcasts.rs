//! Broadcasts.
//!
//! - A process delivers a broadcast at most once, unaltered and in the order of its sender.
//! - It delivers every broadcast that was sent since it started, because no fault outlasts the
//!   retention. The exception is what no peer had delivered when the sender crashed.
//! - It never skips such a broadcast without reporting the miss.
//! - It delivers none that was sent before it started, unless it was in transit then, and none that
//!   its predecessor has delivered.

use core::ops::RangeInclusive;
use std::collections::VecDeque;

use gossip_core::{Command, Event, Generation, Key, NodeId, Value};

use super::checker::Checker;
use super::cluster::Cluster;
use super::host::{Host, PerHost};
use super::payload::{Payload, topic};
use crate::num::count;

/// How long the stream of a process is remembered after the start of the next one.
const RETENTION_MS: u64 = 600_000;

/// How long before a start a broadcast may have been sent and still count as in transit.
const MAX_TRANSIT_MS: u64 = 500;

/// The low bits of an operation's number hold its position in its stream.
const POSITION_BITS: u32 = 40;

/// The broadcasts of one process, which are numbered from 1.
#[derive(Debug)]
struct Stream {
    /// Unique within the run.
    serial: u64,
    sender: Host,
    incarnation_start: Generation,
    sent: u64,
    /// When the latest broadcasts were sent: at least those within [`MAX_TRANSIT_MS`].
    recent_ms: VecDeque<u64>,
    /// The highest number that any process has delivered.
    delivered: u64,
    /// If the sender has crashed, the value of `delivered` at that time.
    survived: Option<u64>,
    replaced_ms: Option<u64>,
    receivers: PerHost<Receiver>,
}

/// The position of a host's current process in a stream.
#[derive(Clone, Copy, Debug, Default)]
struct Receiver {
    /// The last number that it has delivered or reported as missed.
    position: u64,
    /// The last number that was sent before it started.
    joined_after: u64,
    /// The last number that it must not deliver.
    too_old: u64,
    /// The last number that any process of the host has delivered.
    delivered: u64,
}

impl Stream {
    fn payload(&self, number: u64) -> Payload {
        Payload::mixed((self.serial << POSITION_BITS) | number)
    }

    /// Forgets the times of the broadcasts that are no longer in transit.
    fn forget_arrived(&mut self, now_ms: u64) {
        let arrived = (self.recent_ms).partition_point(|at| at + MAX_TRANSIT_MS < now_ms);
        self.recent_ms.drain(..arrived);
    }

    /// The numbers that a host's current process must still deliver.
    fn owed(&self, host: Host) -> RangeInclusive<u64> {
        let receiver = self.receivers[host];
        let first = receiver.position.max(receiver.joined_after) + 1;
        first..=self.survived.unwrap_or(self.sent)
    }

    /// Moves a receiver past the numbers of an event.
    fn advance(&mut self, cluster: &mut Cluster, host: Host, first: u64, last: u64) {
        let Receiver { position, .. } = self.receivers[host];
        let sender = self.sender;
        let details = format_args!("{host:?} got {first} to {last} of {sender:?} after {position}");
        if first <= position || last > self.sent {
            cluster.report("a broadcast was repeated, reordered or invented", details);
        } else if first > *self.owed(host).start() {
            cluster.report("a broadcast was skipped without a report", details);
        }
        self.receivers[host].position = position.max(last);
    }
}

#[derive(Debug)]
pub(super) struct Broadcasts {
    topic: Key,
    /// In the order of their start.
    streams: Vec<Stream>,
    starts: u64,
    delivered: u64,
    missed: u64,
}

impl Broadcasts {
    pub(super) fn new() -> Self {
        Self {
            topic: topic(),
            streams: Vec::new(),
            starts: 0,
            delivered: 0,
            missed: 0,
        }
    }

    /// The stream of a host's latest process.
    fn latest(&mut self, host: Host) -> Option<&mut Stream> {
        self.streams.iter_mut().rfind(|it| it.sender == host)
    }

    /// The stream that an event names. Reports an unknown one.
    fn find(
        &mut self,
        cluster: &mut Cluster,
        from: NodeId,
        start: Generation,
    ) -> Option<&mut Stream> {
        let mut streams = self.streams.iter_mut();
        let stream =
            streams.rfind(|it| it.incarnation_start == start && cluster.id(it.sender) == from);
        if stream.is_none() {
            let what = "a broadcast came from an unknown process";
            cluster.report(what, format_args!("{from}, {start:?}"));
        }
        stream
    }
}

fn on_broadcast(
    cluster: &mut Cluster,
    host: Host,
    stream: &mut Stream,
    number: u64,
    payload: &Value,
) {
    if !stream.payload(number).matches(payload.as_bytes()) {
        let details = format_args!("{number} of {:?} at {host:?}", stream.sender);
        cluster.report("a broadcast had a wrong payload", details);
    }
    if number <= stream.receivers[host].too_old {
        let details = format_args!("{number} of {:?} at {host:?}", stream.sender);
        cluster.report("a broadcast from before the start was delivered", details);
    }
    stream.advance(cluster, host, number, number);
    stream.receivers[host].delivered = number;
    stream.delivered = stream.delivered.max(number);
}

fn on_miss(cluster: &mut Cluster, host: Host, stream: &mut Stream, first: u64, last: u64) {
    let owed = stream.owed(host);
    if first.max(*owed.start()) <= last.min(*owed.end()) {
        let details = format_args!("{first} to {last} of {:?} at {host:?}", stream.sender);
        cluster.report("a broadcast was missed", details);
    }
    stream.advance(cluster, host, first, last);
}

impl Checker for Broadcasts {
    fn issue(&mut self, cluster: &mut Cluster, number: u64) -> bool {
        let host = Host::of(number);
        let name = self.topic.clone();
        let Some(stream) = self.latest(host) else {
            return false;
        };
        let payload = stream.payload(stream.sent + 1).to_value();
        let is_accepted = cluster.offer(host, Command::Broadcast { name, payload });
        if is_accepted {
            stream.sent += 1;
            stream.forget_arrived(cluster.now_ms);
            stream.recent_ms.push_back(cluster.now_ms);
        }
        is_accepted
    }

    fn on_event(&mut self, cluster: &mut Cluster, host: Host, event: Event) {
        match event {
            Event::Broadcast {
                from,
                incarnation_start,
                number,
                payload,
                ..
            } => {
                self.delivered += 1;
                if let Some(stream) = self.find(cluster, from, incarnation_start) {
                    on_broadcast(cluster, host, stream, number, &payload);
                }
            }
            Event::BroadcastsMissed {
                from,
                incarnation_start,
                first,
                last,
                ..
            } => {
                self.missed += last.saturating_sub(first) + 1;
                if let Some(stream) = self.find(cluster, from, incarnation_start) {
                    on_miss(cluster, host, stream, first, last);
                }
            }
            _ => {}
        }
    }

    fn on_start(&mut self, cluster: &Cluster, host: Host) {
        let Some(node) = cluster.node(host) else {
            return;
        };
        let now_ms = cluster.now_ms;
        if let Some(previous) = self.latest(host) {
            previous.replaced_ms = Some(now_ms);
        }
        self.streams
            .retain(|it| it.replaced_ms.is_none_or(|at| now_ms < at + RETENTION_MS));
        for stream in &mut self.streams {
            stream.forget_arrived(now_ms);
            let delivered = stream.receivers[host].delivered;
            let arrived = stream.sent - count(stream.recent_ms.len());
            stream.receivers[host] = Receiver {
                position: 0,
                joined_after: stream.sent,
                too_old: arrived.max(delivered),
                delivered,
            };
        }
        self.starts += 1;
        self.streams.push(Stream {
            serial: self.starts,
            sender: host,
            incarnation_start: node.generation(),
            sent: 0,
            recent_ms: VecDeque::new(),
            delivered: 0,
            survived: None,
            replaced_ms: None,
            receivers: PerHost::default(),
        });
    }

    fn on_crash(&mut self, host: Host) {
        if let Some(stream) = self.latest(host) {
            stream.survived = Some(stream.delivered);
        }
    }

    fn outstanding(&self, _cluster: &Cluster) -> Option<String> {
        for stream in &self.streams {
            let sender = stream.sender;
            for host in [sender.next(), sender.next().next()] {
                let owed = stream.owed(host);
                if !owed.is_empty() {
                    return Some(format!("{host:?} lacks broadcasts {owed:?} of {sender:?}"));
                }
            }
        }
        None
    }

    fn counts(&self) -> Vec<(&'static str, u64)> {
        vec![("delivered", self.delivered), ("missed", self.missed)]
    }
}
