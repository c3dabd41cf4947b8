//! Connects [pauses](super::pauses) and the [uplink](super::super::uplink) to pushes and their repair.

use super::offers::is_local;
use super::pauses::LONG_PAUSE_INTERVALS;
use crate::base::capability::Capability;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::context::{Effects, Env, MapOutgoing, Members, Outgoing};
use crate::model::replica::{EARLY_BATCH_ROUNDS, Run, Wanted};
use crate::protocol::shared_map::machine::{SharedMap, is_fresh};
use crate::protocol::shared_map::transfer::sending::Peer;

/// The age from which a push shows an overloaded link. A stream transport delays instead of dropping.
const MAX_PUSH_AGE_INTERVALS: u32 = 3;

impl SharedMap {
    /// Whether a writer's early batches will be applied before they expire. Its pushes then fit the
    /// link, and a pause would only leave the next gap for the next delta.
    pub(in super::super) fn can_use_early(&self, env: &Env, batch: &Run<'_>) -> bool {
        is_fresh(env, batch, MAX_PUSH_AGE_INTERVALS)
            && !self.receiving.awaits_first_turn(env.now, &self.map)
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
        let expects_delta = is_imported
            || self.receiving.awaits_first_turn(env.now, &self.map)
            || self.receiving.is_catching_up(env, &self.map, writer);
        if !self.pauses.has_requested(env.now, by, writer) && (is_long || expects_delta) {
            // A lag behind several writers points to this node's own link.
            let sender = members.table.get(by);
            let is_general = is_long
                && sender.is_some_and(|it| it.has_capability(Capability::Map))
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
    pub(crate) fn on_pushed(&mut self, env: &Env, effects: &mut Effects, to: NodeId, len: usize) {
        self.uplink.on_pushed(env, effects, to, len);
    }

    pub(crate) fn on_heartbeat(&mut self, env: &Env, peer: NodeId, counter: u64) {
        // If writes to this node go missing, the queue is probably full of the cluster's pushes.
        match self.repair.has_pending() {
            true => self.uplink.forget_inbound_delay(),
            false => self.uplink.on_heartbeat(env, peer, counter),
        }
    }

    pub(crate) fn on_pong(&mut self, env: &Env, effects: &mut Effects, from: NodeId, token: u32) {
        self.uplink.on_pong(env, effects, from, token);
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
            if self.uplink.withholds_pushes() {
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
}
