//! The flows of a node, and the limits that they share (rule J7).

use alloc::collections::VecDeque;

use rand_core::Rng;

#[cfg(feature = "queries")]
use super::calls::Call;
use super::congestion::{Congestion, INITIAL_WINDOW, MIN_INITIAL_WINDOW};
use super::sender::{Flow, Lane};
use crate::base::capability::FLOWS_BIT;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::{Effects, Env, Members, Receiver, Timer};
use crate::model::member_log::attribute::CAPABILITIES;

/// The maximum number of flows. One that carries only calls retains no payload.
const MAX_FLOWS_WITH_CALLS: usize = 1024;

/// The maximum number of flows that carry a response, and of those that carry a delta. Further
/// responses are sent without a flow.
pub(crate) const MAX_FLOWS: usize = 32;
pub(crate) const MAX_STREAMS: u32 = 8;

/// Whether this generation of a member acknowledges numbered datagrams.
pub(crate) fn has_flows(members: &Members, peer: Origin) -> bool {
    let first = capabilities_of(members, peer).and_then(<[u8]>::first);
    first.is_some_and(|byte| byte & FLOWS_BIT != 0)
}

/// The set that this incarnation of a member advertises.
pub(crate) fn capabilities_of(members: &Members, peer: Origin) -> Option<&[u8]> {
    let log = members.table.get(peer.id).map(|record| record.log());
    let log = log.filter(|log| log.generation() == peer.generation);
    log?.get(CAPABILITIES)
}

/// The outgoing flows, in the order in which they take turns.
#[derive(Debug, Default)]
pub(crate) struct Flows {
    list: VecDeque<Flow>,
    /// When an acknowledgement last arrived after its flow had ended.
    late_ack_at: Option<Instant>,
}

impl Flows {
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    pub(crate) fn get(&self, peer: Origin) -> Option<&Flow> {
        self.list.iter().find(|flow| flow.peer == peer)
    }

    pub(crate) fn get_mut(&mut self, peer: Origin) -> Option<&mut Flow> {
        self.list.iter_mut().find(|flow| flow.peer == peer)
    }

    /// The number of flows that carry a delta.
    pub(crate) fn streams(&self) -> u32 {
        self.list
            .iter()
            .map(|flow| u32::from(flow.delta.is_some()))
            .sum()
    }

    pub(crate) fn delta_receivers(&self) -> impl Iterator<Item = NodeId> {
        let streams = self.list.iter().filter(|flow| flow.delta.is_some());
        streams.map(|flow| flow.peer.id)
    }

    pub(crate) fn has_delta_for(&self, peer: NodeId) -> bool {
        self.delta_receivers().any(|id| id == peer)
    }

    /// Whether a push of `len` bytes may be sent to a member now, where a full datagram has `fill`.
    #[expect(clippy::as_conversions, reason = "datagram sizes are small")]
    pub(crate) fn admit_push(&mut self, now: Instant, to: NodeId, len: usize, fill: usize) -> bool {
        let flow = self.list.iter_mut().find(|flow| flow.peer.id == to);
        flow.is_none_or(|flow| flow.admit_push(now, len as f64 / fill as f64))
    }

    /// Whether the flow to `peer` takes no bandwidth from the delta to `other`.
    pub(crate) fn is_independent(&self, peer: Origin, other: Origin) -> bool {
        (self.get(peer).zip(self.get(other))).is_some_and(|(flow, other)| flow.bypasses(other))
    }

    /// Whether a response to this peer can have a flow.
    pub(crate) fn has_capacity(&self, peer: Origin, lane: Lane) -> bool {
        let others = self.list.iter().filter(|flow| flow.peer != peer);
        let responding = others.filter(|flow| flow.has_response()).count();
        (lane != Lane::Delta || self.streams() < MAX_STREAMS)
            && responding < MAX_FLOWS
            && self.has_flow_for(peer)
    }

    fn has_flow_for(&self, peer: Origin) -> bool {
        let is_usable = |flow: &Flow| flow.peer == peer || flow.is_idle();
        self.list.len() < MAX_FLOWS_WITH_CALLS || self.list.iter().any(is_usable)
    }

    /// The flow for a new response, which must have [capacity](Self::has_capacity).
    pub(crate) fn open(
        &mut self,
        now: Instant,
        env: &Env,
        effects: &mut Effects,
        to: (Origin, Receiver),
    ) -> Option<&mut Flow> {
        self.open_within(now, env, effects, to, MAX_FLOWS)
    }

    /// As [`Self::open`]. From `max_flows` on, a new flow replaces an idle one if there is any.
    fn open_within(
        &mut self,
        now: Instant,
        env: &Env,
        effects: &mut Effects,
        (peer, to): (Origin, Receiver),
        max_flows: usize,
    ) -> Option<&mut Flow> {
        if self.get(peer).is_none() {
            if self.list.len() >= max_flows
                && let Some(idle) = self.list.iter().position(Flow::is_idle)
            {
                self.list.remove(idle);
            }
            // Flows that start together share this node's uplink.
            let busy = self.list.iter().filter(|flow| !flow.is_idle()).count();
            let sharing = u32::try_from(busy).unwrap_or(u32::MAX).saturating_add(1);
            let window = INITIAL_WINDOW.div_ceil(sharing).max(MIN_INITIAL_WINDOW);
            let first = effects.rng.next_u32();
            let congestion = Congestion::new(now, window, env.config.interval);
            self.list
                .push_back(Flow::new(now, (peer, to), first, congestion));
        }
        let flow = self.get_mut(peer)?;
        flow.on_response(now, to);
        Some(flow)
    }

    /// Delivers a large request or answer, unless that has begun already. If there are too many
    /// flows, the request's next retransmission tries again.
    #[cfg(feature = "queries")]
    pub(crate) fn push_call(
        &mut self,
        now: Instant,
        env: &Env,
        effects: &mut Effects,
        (peer, mut to): (Origin, Receiver),
        call: Call,
    ) {
        match self.get_mut(peer) {
            Some(flow) if flow.carries(call.id) => return flow.on_repeated_request(now, to),
            // A response keeps the address from which it was requested.
            Some(flow) if !flow.is_idle() => to = flow.to,
            _ => {}
        }
        if self.has_flow_for(peer)
            && let Some(flow) =
                self.open_within(now, env, effects, (peer, to), MAX_FLOWS_WITH_CALLS)
        {
            flow.push_call(call);
        }
    }

    /// Ends the turn of the first flow, and returns it.
    pub(crate) fn rotate(&mut self) -> Option<&mut Flow> {
        if !self.list.is_empty() {
            self.list.rotate_left(1);
        }
        self.list.back_mut()
    }

    pub(crate) fn remove(&mut self, peer: Origin) {
        self.list.retain(|flow| flow.peer != peer);
    }

    /// Drops a peer's flow if it has timed out although its timer has not run, because this process
    /// was paused. The messages that have waited meanwhile say nothing about the path.
    pub(crate) fn expire(&mut self, env: &Env, peer: Origin) {
        self.list
            .retain(|flow| flow.peer != peer || !flow.has_timed_out(env, self.late_ack_at));
    }

    /// Records an acknowledgement that its peer's flow, if there is one, has just handled. Unless
    /// that has an RTT by now, it belongs to an earlier flow.
    pub(crate) fn after_ack(&mut self, now: Instant, peer: Origin) {
        if !self.get(peer).is_some_and(Flow::has_rtt) {
            self.late_ack_at = Some(now);
        }
    }

    /// Drops the flows that have timed out, and runs the timers of the others.
    pub(crate) fn on_timeout(&mut self, env: &Env, effects: &mut Effects) {
        self.list
            .retain(|flow| !flow.has_timed_out(env, self.late_ack_at));
        if self.list.is_empty() {
            self.list = VecDeque::new();
        }
        self.list.iter_mut().for_each(|flow| flow.on_timeout(env));
        self.set_timer(env.now, env, effects);
    }

    /// Sets the timer to the earliest deadline of any flow.
    pub(crate) fn set_timer(&self, now: Instant, env: &Env, effects: &mut Effects) {
        let deadlines = self.list.iter().filter_map(|flow| flow.deadline(now));
        let next = deadlines.min().map(|next| next.max(env.next_instant()));
        effects.timers.set(Timer::Flow, next);
    }
}
