//! Deltas that a [flow](crate::protocol::flow) delivers, and the pushes that compete with them.

use core::time::Duration;

use super::sending::Peer;
use crate::base::capability::accepts_steps;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::time::part;
use crate::context::{Effects, Env, MapOutgoing, Members, Outgoing};
use crate::model::member_log::attribute::CAPABILITIES;
use crate::model::replica::{Ask, ChunkEnd, EARLY_BATCH_ROUNDS, Pull, Run, Wanted};
use crate::protocol::flow::{FlowDelta, Lane, Payload};
use crate::protocol::shared_map::confirm::hand_over::Share;
use crate::protocol::shared_map::machine::{SharedMap, is_fresh};
use crate::protocol::shared_map::push::offers::is_local;
use crate::protocol::shared_map::push::pauses::LONG_PAUSE_INTERVALS;
use crate::wire::datagram::{Encoder, Space};
use crate::wire::message::Message;

/// The intervals without a chunk after which no delta is taken to be in progress.
const TRANSFER_PAUSE: u32 = 4;

/// The age from which a push shows an overloaded link. A stream transport delays instead of dropping.
const MAX_PUSH_AGE_INTERVALS: u32 = 3;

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
        if delta.is_encoded {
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
        if delta.is_step || env.now.saturating_since(delta.began) > env.config.interval {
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
            self.sending.transfers_until =
                env.now.saturating_add(env.link_intervals(TRANSFER_PAUSE));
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

    /// Handles the acknowledgement of the last missing chunk of a delta.
    pub(crate) fn on_delta_delivered(&mut self, env: &Env, peer: Origin, delta: FlowDelta) {
        if !delta.is_step && env.now.saturating_since(delta.began) < part(env.config.interval, 4) {
            self.pauses.lift(peer.id);
            self.breaker.is_open = false;
        }
        self.sending.backlog.on_delivered(env.now, peer, delta);
        self.sending.sessions.release(peer);
        self.sending.sessions.on_delivered((peer, delta.session));
    }

    /// The peer for whose sake a hand-over limits the other deltas (rule M25a).
    pub(crate) fn preferred_peer(&self) -> Option<Origin> {
        self.hand_over.preferred_peer()
    }

    /// Whether a writer's early batches will be applied before they expire. Its pushes then fit the
    /// link, and a pause would only leave the next gap for the next delta.
    pub(in super::super) fn can_use_early(&self, env: &Env, batch: &Run<'_>) -> bool {
        is_fresh(env, batch, MAX_PUSH_AGE_INTERVALS)
            && self.lag.current < env.intervals(EARLY_BATCH_ROUNDS)
            && self.repair.batches.is_buffering(batch.origin)
    }

    /// Asks the sender of an early batch for a pause, if that writer's log has to come by a slow
    /// delta (rule M10k).
    pub(in super::super) fn pause_pushes(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        by: NodeId,
        writer: Origin,
    ) {
        let is_long = self.lag.beyond_repair(env).any(|it| it == writer);
        if is_long && !self.pauses.renewable.contains(&(by, writer)) {
            self.pauses.renewable.push((by, writer));
        }
        let is_imported = self
            .imports
            .is_running(env.now, members.table.datacenter_of(by));
        if !self.pauses.has_requested(env.now, by, writer)
            && (is_long || is_imported || self.receiving.is_catching_up(env, &self.map, writer))
        {
            // A lag behind several writers points to this node's own link. Releases without steps
            // know no general pause.
            let capabilities = members
                .table
                .get(by)
                .and_then(|it| it.log().get(CAPABILITIES));
            let is_general = is_long
                && capabilities.is_some_and(accepts_steps)
                && self.lag.beyond_repair(env).any(|it| it.id != writer.id);
            let log = if is_general { self.map.own() } else { writer };
            let intervals = if is_long { LONG_PAUSE_INTERVALS } else { 0 };
            (self.pauses).request(env, effects, by, (log, self.map.frontier(log)), intervals);
        }
    }

    /// Renews the long pauses, once per round. Each one that ended would fill the link's queue again.
    pub(in super::super) fn renew_pauses(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
    ) {
        // A full map lags for as long as it is full, whatever its link carries.
        let has_capacity = self.overflow_peers() == 0;
        let renewable = core::mem::take(&mut self.pauses.renewable);
        for &(by, writer) in renewable
            .iter()
            .filter(|(by, _)| has_capacity && members.table.is_live(*by))
        {
            self.pause_pushes(env, members, effects, by, writer);
        }
    }

    /// Reacts to a repair request that shows its sender falling behind (rules M6e and M10k).
    pub(in super::super) fn detect_lag(
        &mut self,
        env: &Env,
        members: &Members,
        peer: Peer,
        mut wanted: impl Iterator<Item = Wanted> + Clone,
    ) {
        let mut is_lagging = self.repair.exceeds_response(wanted.clone());
        for expired in wanted
            .clone()
            .filter(|it| it.origin.id != peer.origin.id && self.repair.batches.has_expired(*it))
        {
            // The peer's own request comes seconds later if the pushes have filled a queue.
            self.pauses
                .grant(env, members, peer, expired.origin, LONG_PAUSE_INTERVALS);
            is_lagging = true;
        }
        if is_lagging {
            self.sending.backlog.on_lag(env);
            let is_remote = |id| !is_local(env, members, id);
            let is_current = self.lag.current.is_zero();
            if is_current
                && !is_remote(peer.origin.id)
                && wanted.any(|it| is_remote(it.origin.id) && it.after > 0)
            {
                self.imports.on_slow_peer(env, peer.origin.id);
            }
        }
    }

    /// Counts a datagram of pushes.
    pub(crate) fn on_pushed(&mut self, env: &Env, effects: &mut Effects, len: usize) {
        self.breaker.on_pushed(env, effects, len);
    }

    pub(crate) fn on_pong(&mut self, env: &Env, effects: &mut Effects, token: u32) {
        self.breaker.on_pong(env, effects, token);
    }

    /// Redirects or drops a push that its receiver or this node's link cannot take.
    pub(crate) fn avoid_paused(
        &self,
        env: &Env,
        members: &Members,
        mut message: Outgoing,
    ) -> Option<Outgoing> {
        if let Outgoing::Map(MapOutgoing::Push {
            delegation,
            batches,
            ..
        }) = &mut message
        {
            if self.breaker.is_open {
                return None;
            }
            let writers = batches.iter().map(|batch| batch.batch().origin);
            delegation.to = self.pauses.delegate(env, members, *delegation, writers)?;
        } else if let Outgoing::Map(MapOutgoing::Advertise {
            delegation,
            advertised,
            ..
        }) = &mut message
            && !is_local(env, members, delegation.to)
        {
            // An offer follows the pushes to the next bridge, but is too small to withhold.
            let writers = advertised.iter().filter_map(|it| Some(it.frontier()?.0));
            let next = self.pauses.delegate(env, members, *delegation, writers);
            delegation.to = next.unwrap_or(delegation.to);
        }
        Some(message)
    }

    /// Whether a message is a burst of pushes for which bandwidth is cheaper than CPU time: it stays
    /// within the datacenter, and no congestion has been reported (rule W11a).
    #[cfg(feature = "std")]
    pub(crate) fn is_burst(&self, env: &Env, members: &Members, message: &MapOutgoing) -> bool {
        let MapOutgoing::Push {
            delegation,
            batches,
            ..
        } = message
        else {
            return false;
        };
        self.push_budget
            .is_uncongested_burst(env.now, batches.len())
            && is_local(env, members, delegation.to)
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
