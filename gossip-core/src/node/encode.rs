//! Encodes queued messages into datagrams when they are polled.
//!
//! A message that does not fit in one datagram is encoded in parts, and its remainder returns to
//! the outbox.

use core::net::SocketAddr;

use super::machine::Node;
use super::outbox::Body;
use crate::base::time::Instant;
#[cfg(feature = "queries")]
use crate::context::QueryOutgoing;
use crate::context::{Outgoing, PathProbe, Receiver, add, count};
use crate::protocol::anti_entropy::encoding::Syn;
#[cfg(feature = "broadcast-channel")]
use crate::protocol::broadcast::write_broadcasts;
#[cfg(feature = "messages")]
use crate::protocol::direct::write_direct;
use crate::protocol::dissemination::datagrams::Summaries;
use crate::protocol::path_mtu::Lengths;
use crate::wire::datagram::{Encoder, Space, write_heartbeat};
use crate::wire::frame::{ClusterTag, write_refusal};
use crate::wire::message::{Item, Message, PushHead, write_beat};

/// The size of a padded ping. Datagrams of up to 96 bytes overtake others on a stream (rule L13).
#[cfg(feature = "map")]
const PADDED_PING_BYTES: usize = 97;

/// A datagram to send.
#[derive(Debug, PartialEq, Eq)]
pub struct Transmit<'b> {
    /// The destination address.
    pub to: SocketAddr,
    /// The UDP payload, a prefix of the buffer passed to [`Node::poll_transmit`].
    pub payload: &'b [u8],
}

/// The length of an encoded body, and the remainder of its message.
type Written = (usize, Option<Outgoing>);

impl Node {
    /// Encodes the next datagram into `buffer`. Returns `None` if there is none until the next
    /// input.
    ///
    /// The buffer should hold [`Node::max_datagram`] bytes, or `Node::LARGE_DATAGRAM` if large
    /// datagrams are enabled. A message that does not fit is dropped. If no part of it fits,
    /// [`Metrics::outbox_dropped`](crate::Metrics::outbox_dropped) counts it.
    pub fn poll_transmit<'b>(
        &mut self,
        now: Instant,
        buffer: &'b mut [u8],
    ) -> Option<Transmit<'b>> {
        if let Some(to) = self.outdated.notice_to.take() {
            let payload = write_refusal(ClusterTag::of(&self.env.config.cluster), buffer)?;
            count(&mut self.effects.metrics.datagrams_out);
            add(&mut self.effects.metrics.bytes_out, payload.len());
            return Some(Transmit { to, payload });
        }
        let now = now.max(self.env.now);
        #[cfg(feature = "map")]
        self.outbox.on_poll(now);
        let body = self.poll_outbox(now, buffer);
        // Bulk data goes last, so that it delays no heartbeat.
        #[cfg(feature = "map")]
        let body = body.or_else(|| self.poll_flows(now, buffer));
        let body = body?;
        let (to, sender) = self.members.locate(body.receiver)?;
        #[cfg(feature = "encryption")]
        let sender = sender.or_else(|| self.keys.seed_at(to));
        let (buffer, is_liveness_proof) =
            (buffer.get_mut(..body.max)?, body.receiver.proves_liveness());
        let payload = self
            .framing
            .seal(buffer, body.len, sender, is_liveness_proof)?;
        if body.is_repeated {
            let (now, interval) = (self.env.now, self.env.config.interval);
            self.path_mtu.record_sent(now, interval, to, payload.len());
        }
        let metrics = &mut self.effects.metrics;
        count(&mut metrics.datagrams_out);
        add(&mut metrics.bytes_out, payload.len());
        if body.is_liveness {
            add(&mut metrics.liveness_bytes_out, payload.len());
        }
        Some(Transmit { to, payload })
    }

    /// Encodes the body of the next queued message.
    fn poll_outbox(&mut self, now: Instant, buffer: &mut [u8]) -> Option<Body> {
        // A message produces no datagram if its receiver is gone or it has become obsolete.
        loop {
            let message = self.outbox.pop()?;
            #[cfg(feature = "map")]
            let Some(message) = self.outbox.thin(now, &self.env, message) else {
                continue;
            };
            #[cfg(feature = "map")]
            let Some(message) = self
                .shared_map
                .avoid_paused(&self.env, &self.members, message)
            else {
                continue;
            };
            let receiver = message.receiver();
            #[cfg(feature = "queries")]
            let receiver = self.alternate_receiver(&message).unwrap_or(receiver);
            let Some((to, process)) = self.members.locate(receiver) else {
                continue;
            };
            if process.is_some_and(|it| self.is_withheld_from(it)) {
                continue;
            }
            #[cfg(all(feature = "map", feature = "queries"))]
            if let Outgoing::Query(QueryOutgoing::Parts { id, .. }) = message {
                self.begin_call(now, receiver, process, id);
                continue;
            }
            if matches!(message, Outgoing::Syn { .. }) {
                self.trust.on_syn_sent(to);
            }
            let lengths = self.lengths(to, &message);
            #[cfg(feature = "map")]
            let (pushed_to, regular) = (super::flows::receiver_of_push(&message), lengths.fill);
            #[cfg(feature = "map")]
            let lengths = match pushed_to {
                Some(_) => self.bulk_lengths(now, receiver, lengths, buffer.len()),
                None => lengths,
            };
            let Lengths { fill, max } = lengths;
            let is_buffer_short = buffer.len() < fill.min(max);
            let max = max.min(buffer.len());
            let (is_liveness, is_repeated) = (message.is_liveness(), message.is_repeated());
            let described = |len| Body {
                receiver,
                len,
                max,
                is_liveness,
                is_repeated,
            };
            let body = self.framing.body(buffer.get_mut(..max)?);
            let frame = max.saturating_sub(body.len());
            let fill = fill.saturating_sub(frame);
            #[cfg(feature = "map")]
            let regular = regular.saturating_sub(frame);
            let space = Space { buffer: body, fill };
            #[cfg(feature = "map")]
            if let Some(flow) = self.flow_for(&message) {
                match self.begin_flow(now, flow, message, space) {
                    Some(len) => return Some(described(len)),
                    None => continue,
                }
            }
            let Some((len, rest)) = self.write_message(now, message, space) else {
                if is_buffer_short {
                    count(&mut self.effects.metrics.outbox_dropped);
                }
                continue;
            };
            #[cfg(feature = "map")]
            if let Some(to) = pushed_to {
                let full = len
                    .div_ceil(self.weight(len, regular).try_into().ok()?)
                    .max(regular);
                if !self.flows.admit_push(now, to, len, full) {
                    continue;
                }
                self.shared_map
                    .on_pushed(&self.env, &mut self.effects, to, len);
                self.on_bulk_sent(now, receiver, len);
            }
            let Some(rest) = rest else {
                return Some(described(len));
            };
            #[cfg(feature = "std")]
            let len = self.pad_push(&rest, Space { buffer: body, fill }, len, regular);
            self.outbox.push(rest);
            return Some(described(len));
        }
    }

    /// Redirects every second request of a query to the member's validated source address. A stale
    /// NAT entry can make the advertised one unreachable while the member is up (rule Q3).
    #[cfg(feature = "queries")]
    fn alternate_receiver(&self, message: &Outgoing) -> Option<Receiver> {
        let Outgoing::Query(QueryOutgoing::Ask { to, attempt, .. }) = *message else {
            return None;
        };
        let source = self.trust.validated_source(&self.members.table, to)?;
        attempt
            .is_multiple_of(2)
            .then_some(Receiver::Peer(source.address, source.sender))
    }

    /// The largest datagram that this node sends or accepts, in bytes, unless large datagrams are
    /// enabled.
    #[must_use]
    pub fn max_datagram(&self) -> usize {
        self.env.max_datagram()
    }

    /// Like [`Node::max_datagram`], including large datagrams.
    pub(super) fn max_frame(&self) -> usize {
        #[cfg(feature = "map")]
        if self.large_paths.is_some() {
            return Self::LARGE_DATAGRAM;
        }
        self.max_datagram()
    }

    /// The size limits for a message to this address.
    fn lengths(&self, to: SocketAddr, message: &Outgoing) -> Lengths {
        match message {
            Outgoing::PathProbe(PathProbe { len, .. }) => Lengths {
                fill: *len,
                max: self.max_frame(),
            },
            #[cfg(feature = "map")]
            Outgoing::PaddedPing { .. } => Lengths {
                fill: PADDED_PING_BYTES,
                max: self.max_frame(),
            },
            _ => self.path_mtu.limits(&self.env, to),
        }
    }

    /// Writes as much of a message as one datagram holds.
    pub(super) fn write_message(
        &mut self,
        now: Instant,
        message: Outgoing,
        space: Space<'_>,
    ) -> Option<Written> {
        let sender = self.env.sender();
        let counter = self.failure.beats();
        let since = self.env.incarnation_start;
        let bare = |message, space| Some(Encoder::new(space, sender, message)?.len());
        let padded = |token, space| {
            let mut encoder = Encoder::new(space, sender, Message::PathProbe { token })?;
            encoder.pad();
            Some(encoder.len())
        };
        let len = match message {
            Outgoing::Heartbeat { .. } => write_heartbeat(space.buffer, sender, counter)?,
            Outgoing::Ping { token, .. } | Outgoing::Challenge { token, .. } => {
                bare(Message::Ping { token }, space)?
            }
            Outgoing::PathProbe(PathProbe { token, .. }) => padded(token, space)?,
            #[cfg(feature = "map")]
            Outgoing::PaddedPing { token, .. } => padded(token, space)?,
            Outgoing::Pong { token, .. } => bare(Message::Pong { token }, space)?,
            Outgoing::NameClaim { .. } => bare(Message::NameClaim { since }, space)?,
            Outgoing::Syn { to } => self.write_syn(now, to, None, space)?,
            Outgoing::SynWithEcho { to, token } => {
                self.write_syn(now, to, Some(Item::Echo(token)), space)?
            }
            Outgoing::SynWithBeat { to } => {
                let counter = counter.to_le_bytes();
                let beat = Item::Beat(write_beat(&counter));
                self.write_syn(now, to, Some(beat), space)?
            }
            Outgoing::Answer(answer) => {
                let (env, members) = (&self.env, &self.members);
                let prune_time = self.removal.prune_time();
                let written = self
                    .anti_entropy
                    .write_answer(env, members, prune_time, answer, space);
                return written.map(|(len, rest)| (len, rest.map(Outgoing::Answer)));
            }
            #[cfg(feature = "map")]
            Outgoing::Map(message) => {
                let written =
                    self.shared_map
                        .write_message(&self.env, &self.members, message, space);
                return written.map(|(len, rest)| (len, rest.map(Outgoing::Map)));
            }
            #[cfg(feature = "map")]
            Outgoing::FlowAck { ack, lateness, .. } => {
                let (head, rest) = Encoder::split(space, sender, Message::FlowAck(ack))?;
                let lateness = lateness.as_slice();
                rest.get_mut(..lateness.len())?.copy_from_slice(lateness);
                head.saturating_add(lateness.len())
            }
            #[cfg(feature = "queries")]
            Outgoing::Query(message) => {
                self.queries
                    .write_message(now, &self.env, &self.members, &message, space)?
            }
            #[cfg(feature = "messages")]
            Outgoing::Direct(message) => write_direct(&self.env, &message, space)?,
            #[cfg(feature = "broadcast-channel")]
            Outgoing::Broadcasts(mut message) => {
                let len = write_broadcasts(&self.env, now, &mut message, space)?;
                let has_more = message.sent < message.items.len();
                return Some((len, has_more.then_some(Outgoing::Broadcasts(message))));
            }
            Outgoing::Push {
                tree,
                delegation,
                mut updates,
            } => {
                let segment = delegation.segment;
                let summaries = match self.uses_single_tree() {
                    true => Summaries::Omitted,
                    false => Summaries::Attached,
                };
                let head = PushHead { tree, segment };
                let len = self.push.write_push(
                    &self.env,
                    &self.members,
                    head,
                    &mut updates,
                    summaries,
                    space,
                )?;
                let has_more = !updates.is_empty();
                let rest = Outgoing::Push {
                    tree,
                    delegation,
                    updates,
                };
                return Some((len, has_more.then_some(rest)));
            }
        };
        Some((len, None))
    }

    /// Encodes a SYN that starts with the item `first`, if any.
    fn write_syn(
        &mut self,
        now: Instant,
        to: Receiver,
        first: Option<Item<'_>>,
        space: Space<'_>,
    ) -> Option<usize> {
        let syn = Syn {
            now,
            to,
            first,
            prune_time: self.removal.prune_time(),
            node: self.facts(),
        };
        #[cfg(feature = "map")]
        let checks = self.checks_for(to);
        let map_digest = |encoder: &mut Encoder<'_>| {
            self.write_map_digest(to, encoder);
            #[cfg(feature = "map")]
            checks.iter().for_each(|check| check.write(encoder));
        };
        let (env, members) = (&self.env, &self.members);
        self.anti_entropy
            .write_syn(env, members, &self.trust, syn, space, map_digest)
    }
}
