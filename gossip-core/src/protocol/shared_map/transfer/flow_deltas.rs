//! Deltas that a [flow](crate::protocol::flow) delivers.

use core::time::Duration;

use super::sending::Peer;
use crate::base::origin::Origin;
use crate::base::time::part;
use crate::context::{Effects, Env, Members};
use crate::model::replica::{Ask, ChunkEnd, Pull};
use crate::protocol::flow::{FlowDelta, Lane, Payload};
use crate::protocol::shared_map::confirm::hand_over::Share;
use crate::protocol::shared_map::machine::SharedMap;
use crate::wire::datagram::{Encoder, Space};
use crate::wire::message::Message;

/// The intervals without a chunk after which no delta is taken to be in progress.
const TRANSFER_PAUSE: u32 = 4;

/// Whether a request cancels a delta.
pub(crate) fn is_cancellation(pull: &Pull) -> bool {
    pull.session != 0 && pull.ask == Ask::Nothing
}

impl SharedMap {
    /// Encodes the next chunk of a delta. `None` if the delta has to wait or has ended, which it
    /// also does if its session is gone.
    pub(crate) fn write_flow_chunk(
        &mut self,
        env: &Env,
        peer: Origin,
        delta: &mut FlowDelta,
        mut space: Space<'_>,
    ) -> Option<Payload> {
        if delta.is_encoded || self.uplink.uploads().is_held(peer) {
            return None;
        }
        let (session, sessions) = ((peer, delta.session), &mut self.sending.sessions);
        sessions.protect(session);
        let (start, buffer) = Encoder::split(space.reborrow(), env.sender(), Message::MapChunk)?;
        let written = sessions.write_chunk(&self.map, session, false, buffer);
        delta.is_encoded = match written {
            Some((_, end)) => end.is_complete(),
            None => !sessions.must_wait(&self.map, session),
        };
        // A single chunk gets no flow. A longer delta may have to resume until it is delivered.
        if delta.is_encoded && delta.bytes == 0 {
            sessions.release(peer);
        }
        let (len, end) = written?;
        self.on_chunk_sent(env, session, end);
        (delta.bytes, delta.is_step) = (delta.bytes.saturating_add(len), end == ChunkEnd::Step);
        if delta.is_step || env.now - delta.began > env.config.interval {
            self.sending.backlog.on_lag(env);
        }
        Some(Payload {
            lane: Lane::Delta,
            weight: 1,
            body: space.buffer.get(..start.saturating_add(len))?.into(),
        })
    }

    pub(in super::super) fn on_chunk_sent(
        &mut self,
        env: &Env,
        session: (Origin, u32),
        end: ChunkEnd,
    ) {
        self.sending.on_chunk_sent(env.now, session, end);
        if !end.is_complete() {
            self.sending.transfers_until = env.now + env.link_intervals(TRANSFER_PAUSE);
            self.map.defer_compaction(true);
        }
    }

    /// Handles an acknowledgement from the receiver of a delta, whose next one is due within
    /// `timeout`. Returns its share of the link.
    pub(crate) fn on_delta_ack(
        &mut self,
        env: &Env,
        members: &Members,
        peer: Origin,
        has_loss: bool,
        timeout: Duration,
    ) -> Share {
        if has_loss {
            // A peer requests no batches that a delta carries, so lost chunks are its only signal.
            self.push_budget.on_congestion(env.now);
        }
        self.hand_over
            .on_window_request(env, members, peer, timeout)
    }

    /// Counts the newly acknowledged bytes of a flow. Returns whether it should probe for more
    /// bandwidth.
    pub(crate) fn on_flow_progress(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        peer: Origin,
        progress: (usize, Duration),
        timeout: Duration,
    ) -> bool {
        let may_claim = self.uplink.on_ack(env, peer, progress, timeout);
        self.review_uplink(env, effects);
        may_claim
    }

    /// Frees what a session has kept for all of its chunks but the last `unacked_bytes`.
    pub(crate) fn release_acked(&mut self, session: (Origin, u32), unacked_bytes: usize) {
        self.sending.sessions.on_acked(session, unacked_bytes);
    }

    /// Handles the acknowledgement of the last missing chunk of a delta.
    pub(crate) fn on_delta_delivered(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        peer: Origin,
        delta: FlowDelta,
    ) {
        self.on_upload_delivered(env, effects, peer, delta);
        if !delta.is_step && env.now - delta.began < part(env.config.interval, 4) {
            self.pauses.lift(peer.id);
            self.uplink.on_quick_delta(env);
        }
        let as_of = self.sending.sessions.as_of((peer, delta.session));
        let as_of = as_of.unwrap_or_else(|| self.map.latest_position());
        if (self.sending.backlog).on_delivered(env.now, peer, delta, as_of) {
            self.on_growing_lag(env, members, peer.id, delta.began);
        }
        self.sending.sessions.release(peer);
        self.sending.sessions.on_delivered((peer, delta.session));
    }

    /// The peer for whose sake a hand-over limits the other deltas (rule M25a).
    pub(crate) fn preferred_peer(&self) -> Option<Origin> {
        self.hand_over.preferred_peer()
    }

    /// Keeps a request for a new delta from disturbing the one that its sender is receiving.
    pub(in super::super) fn defer_to_flow(&mut self, peer: Peer, pull: Pull) -> Pull {
        let Some(FlowDelta { session, .. }) = peer.flow_delta else {
            return pull;
        };
        (self.sending.sessions).protect((peer.origin, session));
        Pull {
            ask: Ask::Nothing,
            ..pull
        }
    }
}
