//! Routes bulk responses through [flows](crate::protocol::flow), and their acknowledgements.

use super::machine::Node;
use super::outbox::Body;
use crate::base::codec::Writer;
use crate::base::identity::NodeId;
use crate::base::lateness::TIMER_GRANULARITY;
use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::{MapOutgoing, Outgoing, Receiver, Timer};
use crate::protocol::flow::{FlowDelta, Lane, Payload, Priority, has_flows};
use crate::protocol::path_mtu::Lengths;
use crate::protocol::shared_map::Share;
use crate::protocol::trust::{Action, Source};
#[cfg(feature = "broadcast-channel")]
use crate::wire::broadcast::BroadcastHead;
use crate::wire::datagram::{Datagram, SENDER_BYTES, Space};
use crate::wire::flow::{FLOW_HEADER_BYTES, FlowAck, read_lateness, write_lateness};
use crate::wire::message::Message;

/// The lane of a response that may need several datagrams.
fn lane_of(message: &Outgoing) -> Option<Lane> {
    match message {
        Outgoing::Map(MapOutgoing::Chunks { left, .. }) if *left > 1 => Some(Lane::Delta),
        Outgoing::Map(MapOutgoing::Batches { .. }) => Some(Lane::Batches),
        #[cfg(feature = "broadcast-channel")]
        Outgoing::Broadcasts(message) if message.head == BroadcastHead::Response => {
            Some(Lane::Broadcasts)
        }
        _ => None,
    }
}

/// The receiver of a message that shares the rate of a congested flow (rule J9).
pub(super) const fn receiver_of_push(message: &Outgoing) -> Option<NodeId> {
    match message {
        Outgoing::Map(MapOutgoing::Push { delegation, .. }) => Some(delegation.to),
        _ => None,
    }
}

/// A space that leaves room for the header of a flow.
fn without_header(space: Space<'_>) -> Option<Space<'_>> {
    let len = space.buffer.len().checked_sub(FLOW_HEADER_BYTES)?;
    Some(Space {
        buffer: space.buffer.get_mut(..len)?,
        fill: space.fill.saturating_sub(FLOW_HEADER_BYTES),
    })
}

// Sending.
impl Node {
    /// The peer and the lane of a message that a flow delivers, unless it fits one datagram.
    pub(super) fn flow_for(&self, message: &Outgoing) -> Option<(Origin, Lane)> {
        let lane = lane_of(message)?;
        let peer = self.members.locate(message.receiver())?.1?;
        let is_busy = self.flows.get(peer).is_some_and(|flow| flow.is_busy(lane));
        let is_possible = has_flows(&self.members, peer) && !self.local.has_left();
        (is_busy || is_possible && self.flows.has_capacity(peer, lane)).then_some((peer, lane))
    }

    /// Starts a response. Returns its length if it fits one datagram, which needs no flow unless
    /// the path is backlogged. A response is dropped while the previous one is being delivered,
    /// since it would repeat that one (rule J4).
    pub(super) fn begin_flow(
        &mut self,
        now: Instant,
        (peer, lane): (Origin, Lane),
        message: Outgoing,
        space: Space<'_>,
    ) -> Option<usize> {
        if let Some(flow) = self.flows.get_mut(peer).filter(|flow| flow.is_busy(lane)) {
            flow.on_repeated_request(now, message.receiver());
            return None;
        }
        let to = (peer, message.receiver());
        let space = without_header(space)?;
        if let Outgoing::Map(MapOutgoing::Chunks { session, .. }) = message {
            let mut delta = FlowDelta::new(now, session.1);
            let first = (self.shared_map).write_flow_chunk(&self.env, peer, &mut delta, space);
            if delta.is_encoded {
                return first.map(|chunk| chunk.body.len());
            }
            let flow = self.flows.open(now, &self.env, &mut self.effects, to)?;
            flow.delta = Some(delta);
            first.into_iter().for_each(|chunk| flow.push(chunk));
            return None;
        }
        let (payload, rest) = self.write_repair(now, lane, message, space)?;
        let is_backlogged = (self.flows.get(peer)).is_some_and(|it| it.is_backlogged(&self.env));
        if rest.is_none() && !is_backlogged {
            return Some(payload.body.len());
        }
        let flow = self.flows.open(now, &self.env, &mut self.effects, to)?;
        flow.push(payload);
        flow.repairs.extend(rest.map(|rest| (lane, rest)));
        None
    }

    fn write_repair(
        &mut self,
        now: Instant,
        lane: Lane,
        message: Outgoing,
        mut space: Space<'_>,
    ) -> Option<(Payload, Option<Outgoing>)> {
        let (len, rest) = self.write_message(now, message, space.reborrow())?;
        let payload = Payload {
            lane,
            weight: 1,
            body: space.buffer.get(..len)?.into(),
        };
        Some((payload, rest))
    }

    /// Encodes the body of the next datagram that a flow may send.
    pub(super) fn poll_flows(&mut self, now: Instant, buffer: &mut [u8]) -> Option<Body> {
        if self.flows.len() == 0 || self.local.has_left() {
            return None;
        }
        let mut turns = self.flows.len();
        while turns > 0 {
            turns = turns.saturating_sub(1);
            let Some(flow) = self.flows.rotate().filter(|flow| flow.is_open(now)) else {
                continue;
            };
            let (peer, to, is_repeated) = (flow.peer, flow.to, flow.is_probing());
            let Some((address, _)) = self.members.locate(to) else {
                continue;
            };
            let regular = self.path_mtu.limits(&self.env, address);
            let Lengths { fill, max } = self.bulk_lengths(now, to, regular, buffer.len());
            let extra = Lengths {
                fill: fill.saturating_sub(regular.fill),
                max: max.saturating_sub(regular.max),
            };
            let max = max.min(buffer.len());
            let body = self.framing.body(buffer.get_mut(..max)?);
            let fill = fill.saturating_sub(max.saturating_sub(body.len()));
            let mut space = Space { buffer: body, fill };
            self.encode_for_flow(now, peer, without_header(space.reborrow())?, extra);
            let flow = self.flows.get_mut(peer)?;
            let Some((head, payload)) = flow.poll_send(now, self.env.lateness.get()) else {
                continue;
            };
            let mut writer = Writer::new(space.buffer);
            writer.put(&(self.env.sender(), Message::Flow(head)));
            let start = writer.len();
            let buffer = space.buffer.get_mut(start..)?;
            let written = match payload.lane {
                #[cfg(feature = "queries")]
                Lane::Call(part) => {
                    let (env, members) = (&self.env, &self.members);
                    let written = self
                        .queries
                        .write_part(now, env, members, peer, part, buffer);
                    if written.is_none() {
                        flow.stop_call(part.id);
                        // This flow may have more to send.
                        turns = self.flows.len();
                        continue;
                    }
                    written
                }
                _ => {
                    let message = payload.body.get(SENDER_BYTES..)?;
                    buffer.get_mut(..message.len()).map(|to| {
                        to.copy_from_slice(message);
                        message.len()
                    })
                }
            };
            let Some(written) = written else {
                // The path MTU has fallen. The peer's next request draws smaller datagrams.
                self.flows.remove(peer);
                continue;
            };
            let len = start.saturating_add(written);
            self.on_bulk_sent(now, to, len);
            #[cfg(feature = "std")]
            let len = self.pad_flow(space, len, fill.saturating_sub(extra.fill));
            self.flows.set_timer(now, &self.env, &mut self.effects);
            return Some(Body {
                receiver: to,
                len,
                max,
                is_liveness: false,
                is_repeated,
            });
        }
        self.flows.set_timer(now, &self.env, &mut self.effects);
        None
    }

    /// Passes a large request or answer to the flow of its receiver, whose process is `peer`.
    #[cfg(feature = "queries")]
    pub(super) fn begin_call(
        &mut self,
        now: Instant,
        to: Receiver,
        peer: Option<Origin>,
        id: crate::base::query_id::PayloadId,
    ) {
        if let Some(peer) = peer
            && let Some(call) = self.queries.call(now, &self.env, &self.members, peer, id)
        {
            self.flows
                .push_call(now, &self.env, &mut self.effects, (peer, to), call);
        }
    }

    /// Gives a flow the next part of a call, if it is the turn of one. Returns whether it has.
    #[cfg(feature = "queries")]
    fn split_off_part(&mut self, peer: Origin, fill: usize, regular: usize) -> Option<()> {
        let (part, len) = self.flows.get_mut(peer)?.next_part(fill)?;
        let payload = Payload {
            lane: Lane::Call(part),
            weight: self.weight(len, regular),
            body: alloc::boxed::Box::default(),
        };
        self.flows.get_mut(peer)?.push(payload);
        Some(())
    }

    /// Gives a flow its next new datagram. Calls, repairs and the delta take turns. `extra` is the
    /// part of the space that exceeds a regular datagram, which repairs do not use.
    fn encode_for_flow(
        &mut self,
        now: Instant,
        peer: Origin,
        space: Space<'_>,
        extra: Lengths,
    ) -> Option<()> {
        let (fill, max) = (
            space.fill.checked_sub(extra.fill)?,
            space.buffer.len().checked_sub(extra.max)?,
        );
        self.flows.get(peer).filter(|flow| flow.wants_new())?;
        #[cfg(feature = "queries")]
        let large_fill = space.fill;
        #[cfg(feature = "queries")]
        if self.split_off_part(peer, large_fill, fill).is_some() {
            return Some(());
        }
        if !self.flows.get(peer)?.is_turn_of_delta() {
            while let Some((lane, message)) = self.flows.get_mut(peer)?.repairs.pop_front() {
                let buffer = space.buffer.get_mut(..max)?;
                if let Some((payload, rest)) =
                    self.write_repair(now, lane, message, Space { buffer, fill })
                {
                    let flow = self.flows.get_mut(peer)?;
                    flow.push(payload);
                    flow.repairs.extend(rest.map(|rest| (lane, rest)));
                    return Some(());
                }
            }
        }
        let Some(mut delta) = self.flows.get(peer)?.delta else {
            // The repairs may have turned out to be obsolete.
            #[cfg(feature = "queries")]
            self.split_off_part(peer, large_fill, fill);
            return None;
        };
        let chunk = (self.shared_map).write_flow_chunk(&self.env, peer, &mut delta, space);
        let chunk = chunk.map(|chunk| Payload {
            weight: self.weight(chunk.body.len(), fill),
            ..chunk
        });
        let flow = self.flows.get_mut(peer)?;
        chunk.into_iter().for_each(|chunk| flow.push(chunk));
        flow.delta = Some(delta);
        flow.release();
        Some(())
    }

    /// Handles a peer's acknowledgement.
    pub(super) fn on_flow_ack(&mut self, datagram: &Datagram<'_>, ack: FlowAck) {
        let (peer, lateness) = (datagram.sender, read_lateness(datagram.items.bytes()));
        let lateness = (lateness.unwrap_or_default()).saturating_add(self.env.lateness.hold_time());
        let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
        self.flows.expire(env, peer);
        let streams = self.flows.streams();
        self.shared_map.set_flows(streams);
        let Some(flow) = self.flows.get_mut(peer) else {
            return self.flows.after_ack(env.now, peer);
        };
        let delta = flow.delta;
        let acked_before = flow.acked_bytes();
        let has_loss = flow.on_ack(env.now, ack, lateness);
        #[cfg(feature = "queries")]
        while let Some(id) = flow.pop_delivered_call() {
            self.queries.on_delivered(peer, id);
        }
        let timeout = flow.probe_timeout().saturating_mul(2);
        let progress = (
            flow.acked_bytes().wrapping_sub(acked_before),
            flow.base_rtt(),
        );
        if (self.shared_map).on_flow_progress(env, effects, peer, progress, timeout) {
            flow.resume_slow_start();
        }
        if let Some(FlowDelta { began, session, .. }) = flow.delta {
            (self.shared_map).release_acked((peer, session), flow.unacked_bytes());
            self.shared_map.on_forwarding(env, members, peer.id, began);
            let share = (self.shared_map).on_delta_ack(env, members, peer, has_loss, timeout);
            let is_independent = |preferred| self.flows.is_independent(peer, preferred);
            let (limit, priority) = match share {
                Share::Whole => (u32::MAX, Priority::Urgent),
                Share::AtMost(chunks)
                    if !self.shared_map.preferred_peer().is_some_and(is_independent) =>
                {
                    (chunks, Priority::OneOf(streams))
                }
                Share::Normal | Share::AtMost(_) => (u32::MAX, Priority::OneOf(streams)),
            };
            if let Some(flow) = self.flows.get_mut(peer) {
                flow.limit_window(limit, priority);
            }
        } else if let Some(delta) = delta {
            self.shared_map
                .on_delta_delivered(env, members, effects, peer, delta);
        }
        self.flows.after_ack(env.now, peer);
        self.flows.set_timer(env.now, env, effects);
    }

    /// Handles the timer of the flows, and drops those that have timed out.
    pub(super) fn on_flows_due(&mut self) {
        self.flows.on_timeout(&self.env, &mut self.effects);
    }
}

// Receiving.
impl Node {
    /// Whether the datagram's flow is about to deliver more of the same response.
    pub(super) fn is_response_unfinished(&self, datagram: &Datagram<'_>) -> bool {
        let head = datagram.found.flow;
        head.is_some_and(|head| head.has_more && self.acks.is_latest(datagram.sender, head))
    }

    /// Acknowledges a datagram that has been accepted, if it is numbered.
    pub(super) fn acknowledge(&mut self, source: Source, to: Receiver, datagram: &Datagram<'_>) {
        let Some(head) = datagram.found.flow else {
            return;
        };
        if !self.authorize(source, Action::Respond) {
            return;
        }
        // Only a deadline reveals a late turn, and a receiver has few of its own.
        let next_turn = self.env.now + TIMER_GRANULARITY;
        self.effects.timers.set(Timer::Lateness, Some(next_turn));
        if let Some(ack) = self.acks.on_accepted(source.sender, head) {
            let lateness = write_lateness(self.env.lateness.hold_time());
            self.effects.send(Outgoing::FlowAck { to, ack, lateness });
        }
    }
}
