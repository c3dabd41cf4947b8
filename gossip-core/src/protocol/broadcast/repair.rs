//! Repair of lost pushes: requests for missing broadcasts, and advertisements of the latest ones.
//!
//! A later broadcast reveals the loss of an earlier one. The loss of the last is revealed by an
//! advertisement within a moment, and by the sender's marker within a round.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::output::{item, transmit};
use super::start::Uptime;
use super::stream::Stream;
use super::streams::{Streams, live_sender};
use crate::base::identity::NodeId;
use crate::base::logging::log;
use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::{BroadcastItem, Effects, Env, Members, Receiver, count};
use crate::model::membership::Audience;
use crate::model::membership::peers::sample;
use crate::protocol::dissemination::retries::RetryTable;
use crate::protocol::dissemination::timing::{
    MAX_REPAIR_REQUESTS, REPAIR_ATTEMPTS_PER_DOUBLING, REPAIR_GRACE, RepairTiming, any_other,
};
use crate::protocol::dissemination::trees::listener;
use crate::wire::broadcast::{BroadcastHead, Numbered};

/// The number of requests after which a number that a peer advertised is assumed not to exist.
const MAX_ADVERTISED_ATTEMPTS: u32 = 24;

/// The number of ranges at which a request takes no further streams.
const MAX_BROADCAST_RANGES: usize = 32;

/// The maximum size of the response to one request, in bytes.
const MAX_BROADCAST_RESPONSE_BYTES: usize = 32 << 10;

/// The usual size of a broadcast's header in a response.
const BROADCAST_HEADER_BYTES: usize = 8;

/// The time between two advertisements.
const ADVERTISEMENT_PERIOD: Duration = Duration::from_millis(40);

/// How often a stream's latest broadcast is advertised under packet loss. At 30 % loss, each time
/// halves the number of nodes that lack it.
const ADVERTISEMENTS_UNDER_LOSS: u8 = 8;

/// The maximum number of streams in an advertisement.
pub(super) const MAX_ADVERTISED_STREAMS: usize = 32;

/// The bytes of broadcasts that an advertisement carries under packet loss, which saves their
/// receiver a round trip that would often fail.
const MAX_ADVERTISED_BYTES: usize = 512;

/// The outstanding requests and advertisements.
#[derive(Debug, Default)]
pub(super) struct Repair {
    /// The streams that are behind.
    pending: RetryTable<Origin>,
    timing: RepairTiming,
    /// The streams of recent broadcasts, newest first, each with the advertisements so far.
    recent: VecDeque<(Origin, u8)>,
    next_advertisement: Option<Instant>,
}

impl Repair {
    /// Schedules a request for a sender's missing broadcasts, which `source` has revealed.
    pub(super) fn schedule_request(&mut self, env: &Env, sender: Origin, source: NodeId) {
        let first = env.now + REPAIR_GRACE;
        self.pending.insert(sender, (), source, first);
    }

    /// Ends the backoff of a sender's requests, because its marker has just arrived.
    pub(super) fn on_marker(&mut self, sender: Origin) {
        self.pending
            .retain(|retry| retry.key() != sender || retry.tries < REPAIR_ATTEMPTS_PER_DOUBLING);
    }

    /// Starts a sender's requests over, because a response has advanced its stream. The caller
    /// schedules the next, which waits while further datagrams of the response arrive.
    pub(super) fn on_progress(&mut self, sender: Origin) {
        self.pending.retain(|retry| retry.key() != sender);
    }

    #[cfg(feature = "map")]
    pub(super) fn await_rest(&mut self, env: &Env, sender: Origin) {
        if let Some(retry) = self.pending.get_mut(sender) {
            retry.await_rest(env);
        }
    }

    pub(super) fn on_response(&mut self, env: &Env, from: NodeId) {
        self.timing.on_answer(env, from);
    }

    /// Schedules the advertisement of a sender's latest broadcast.
    pub(super) fn schedule_advertisement(&mut self, env: &Env, sender: Origin) {
        if !env.is_eager() {
            return;
        }
        self.recent.retain(|(id, _)| *id != sender);
        self.recent.truncate(MAX_ADVERTISED_STREAMS - 1);
        self.recent.push_front((sender, 0));
        let at = env.now + ADVERTISEMENT_PERIOD;
        self.next_advertisement.get_or_insert(at);
    }

    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        let requests = self.pending.deadline(now);
        requests.into_iter().chain(self.next_advertisement).min()
    }

    /// Sends the requests that are due (rule B11). Returns whether a stream has become ready to
    /// deliver, because its sender cannot be asked about the broadcasts in doubt.
    pub(super) fn request(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        streams: &mut Streams,
    ) -> bool {
        self.pending
            .retain(|retry| streams.get(retry.key()).is_some_and(Stream::is_behind));
        let due = self.pending.due(env.now);
        if due.is_empty() {
            return false;
        }
        let mut is_any_ready = false;
        let (table, own) = (&members.table, env.own_id);
        let local = any_other(env, members, effects, Audience::Channel);
        let bridge = any_bridge(env, members, effects);
        let mut requests: BTreeMap<NodeId, Vec<BroadcastItem>> = BTreeMap::new();
        for retry in due {
            let is_full = |ranges: &Vec<_>| ranges.len() >= MAX_BROADCAST_RANGES;
            if requests.len() >= MAX_REPAIR_REQUESTS || requests.values().any(is_full) {
                break;
            }
            let origin = retry.key();
            let id = origin.id;
            if retry.tries >= MAX_ADVERTISED_ATTEMPTS {
                streams.change(origin, Stream::forget_advertised);
            }
            // If this whole datacenter has missed a broadcast, only another one can supply it.
            let is_remote_turn = !table.share_datacenter(own, id) && retry.tries & 1 == 1;
            let other = bridge.filter(|_| is_remote_turn).or(local).or(bridge);
            let Some(stream) = streams.get(origin) else {
                continue;
            };
            let is_source =
                !stream.is_superseded && table.overlay(Audience::Channel).reaches(own, id);
            let sender = if is_source { id } else { own };
            let to = retry.attempt(env, members, &self.timing, sender, other);
            let want = |(after, upto)| BroadcastItem::Want {
                origin,
                after,
                upto,
            };
            if let Some(range) = stream.in_doubt() {
                if is_source && live_sender(members, id, stream).is_some() {
                    requests.entry(id).or_default().push(want(range));
                } else {
                    streams.change(origin, |stream| stream.start.give_up_inquiry());
                    is_any_ready = true;
                }
                continue;
            }
            if let Some(to) = to {
                // The probes come first, because a response ends at its size limit.
                let probes = stream.probes(Uptime::of(env)).into_iter();
                let probes = probes.map(|number| (number.saturating_sub(1), number));
                let ranges = probes.chain(stream.gaps()).map(want);
                requests.entry(to).or_default().extend(ranges);
            }
        }
        requests.retain(|_, ranges| !ranges.is_empty());
        for (to, ranges) in requests {
            self.timing.record_request(env, to);
            count(&mut effects.metrics.broadcast_requests);
            log!(debug, effects.logger, "repair", "requested missed broadcasts",
                peer = %to, ranges = ranges.len());
            let to = Receiver::Member(to);
            transmit(effects, to, BroadcastHead::Request, ranges.into());
        }
        is_any_ready
    }

    /// Sends one peer the positions of the recently active streams, if that is due (rule B11).
    pub(super) fn advertise(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        streams: &Streams,
        is_lossy: bool,
    ) {
        let due = self.next_advertisement.take_if(|at| *at <= env.now);
        if due.is_none() {
            return;
        }
        let (to, times, mut space) = if is_lossy {
            let to = any_other(env, members, effects, Audience::Channel);
            (to, ADVERTISEMENTS_UNDER_LOSS, MAX_ADVERTISED_BYTES)
        } else {
            (listener(env, members, Audience::Channel), 1, 0)
        };
        let mut items = Vec::new();
        for (origin, sent) in &mut self.recent {
            *sent = sent.saturating_add(1);
            let origin = *origin;
            let Some(stream) = streams.get(origin) else {
                continue;
            };
            let number = stream.position();
            let latest = stream.after(number.saturating_sub(1)).next();
            match latest.filter(|(found, held)| *found == number && held.content.len() <= space) {
                Some((_, held)) => {
                    space = space.saturating_sub(held.content.len());
                    items.push(item(origin, number, held));
                }
                None => items.push(BroadcastItem::Position { origin, number }),
            }
        }
        self.recent.retain(|(_, sent)| *sent < times);
        if !self.recent.is_empty() {
            self.next_advertisement = Some(env.now + ADVERTISEMENT_PERIOD);
        }
        if let Some(to) = to.map(Receiver::Member) {
            transmit(effects, to, BroadcastHead::Advertisement, items.into());
        }
    }
}

/// Draws a bridge of any datacenter. `None` if this node may not contact it.
pub(super) fn any_bridge(env: &Env, members: &Members, effects: &mut Effects) -> Option<NodeId> {
    let (table, own) = (&members.table, env.own_id);
    let bridges = table
        .overlay(Audience::Channel)
        .datacenters()
        .bridges()
        .live();
    let bridge = sample(bridges, own, 1, &mut effects.rng).first().copied();
    bridge.filter(|bridge| table.overlay(Audience::Channel).reaches(own, *bridge))
}

/// The response to a request: the held broadcasts in its ranges, up to the size limit.
pub(super) fn response<'a>(
    streams: &Streams,
    parts: impl Iterator<Item = Numbered<'a>>,
) -> Arc<[BroadcastItem]> {
    let ranges = parts.filter_map(|part| match part {
        Numbered::Want {
            origin,
            after,
            upto,
        } => Some((origin, streams.get(origin)?.after(after), upto)),
        Numbered::Position { .. } | Numbered::Event { .. } | Numbered::End { .. } => None,
    });
    let wanted = ranges.flat_map(|(origin, held, upto)| {
        let held = held.take_while(move |(number, _)| *number <= upto);
        held.map(move |(number, held)| (origin, number, held))
    });
    let mut bytes = 0_usize;
    let fitting = wanted.take_while(|(.., held)| {
        let size = held.content.len().saturating_add(BROADCAST_HEADER_BYTES);
        bytes = bytes.saturating_add(size);
        bytes <= MAX_BROADCAST_RESPONSE_BYTES
    });
    let items = fitting.map(|(origin, number, held)| item(origin, number, held));
    items.collect()
}
