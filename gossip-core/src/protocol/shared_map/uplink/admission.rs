//! Decides whose long delta is sent now, and who waits or is invited (rule M6f).

use alloc::vec::Vec;
use core::time::Duration;

use smallvec::SmallVec;

use super::Uplink;
use super::uploads::LONG_DELTA_BYTES;
use super::window_loss::WindowRequest;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::context::Env;
use crate::protocol::flow::FlowDelta;

/// Where the receiver of a delta is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    Local,
    /// In a datacenter to which this node sends no other delta. The link there is not this node's
    /// own, so no trial can judge it.
    FirstRemote,
    /// In a datacenter that already receives a copy.
    FurtherRemote,
}

/// Which part of a delta a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    StartOfInitialSync,
    Start,
    Rest,
}

/// A request for chunks of a delta.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    pub(crate) peer: Origin,
    pub(crate) location: Location,
    pub(crate) part: Part,
    /// Whether the peer may be fetching a write that this node has just offered.
    pub(crate) follows_offer: bool,
    pub(crate) sent_bytes: usize,
    pub(crate) left_bytes: usize,
    pub(crate) window: WindowRequest,
}

impl Uplink {
    /// Returns how many of the requested chunks may be sent now. If that is none, the peer waits.
    pub(crate) fn admit(&mut self, env: &Env, demand: Demand) -> u32 {
        let (peer, size) = (demand.peer, demand.left_bytes);
        let is_local = demand.location == Location::Local;
        if size <= LONG_DELTA_BYTES && demand.sent_bytes == 0 && !self.uploads.serves(peer) {
            self.on_current_peer(env);
        }
        if self.uploads.serves(peer) || size <= LONG_DELTA_BYTES {
            self.uploads.resize(peer, size);
            return demand.window.chunks;
        }
        let first_rtt = match demand.part {
            Part::Rest => self.first_chunks.on_response(env.now, peer.id),
            Part::Start | Part::StartOfInitialSync => None,
        };
        let uploads = &self.uploads;
        let is_exempt = uploads.may_overtake(env.now, size) || uploads.has_passed(env.now, peer);
        // An overloaded node offers all its writes, and its link is not idle.
        let is_large_write = demand.follows_offer && !self.is_overloaded(env.now);
        let has_turn = is_exempt
            || demand.location == Location::FirstRemote
            || is_large_write && uploads.admits_offered(peer.id, size)
            || first_rtt.is_some_and(|rtt| uploads.are_outrun(env, rtt))
            || uploads.has_capacity(env);
        let chunks = match (has_turn, uploads.has_free_flow()) {
            (false, _) => 0,
            (true, true) => demand.window.chunks,
            (true, false) => (self.window_loss).admit(env, demand.window, demand.sent_bytes),
        };
        // A digest draws a single chunk, which its sender may not continue.
        let is_upload = chunks > 1 && is_local;
        if is_upload && is_exempt {
            self.uploads.accept(env, peer, size);
        } else if is_upload {
            self.uploads.begin(env, peer, size);
        }
        if chunks > 0 || demand.part != Part::StartOfInitialSync {
            return chunks;
        }
        // The first chunk shows a newcomer that there are keys to wait for, even if this node then
        // fails (rule M12f). Its request for the next one is refused.
        self.first_chunks.on_sent(env.now, peer.id);
        if is_local {
            // If the chunk is lost, no request follows that would make the peer wait.
            self.recalls.add(peer.id);
        }
        1
    }

    /// Whether a waiting peer would be served if it asked again. An invitation that ends in another
    /// refusal costs a chunk, and many of those would fill the link.
    pub(crate) fn may_invite(&self, env: &Env) -> bool {
        let is_limited = !self.uploads.has_free_flow() && self.window_loss.is_limiting(env.now);
        self.uploads.has_capacity(env) && !is_limited
    }

    /// Records how many flows carry a delta.
    pub(crate) const fn set_flows(&mut self, flows: u32) {
        self.uploads.set_flows(flows);
    }

    /// Counts the bytes of a flow's acknowledgement, whose next one is due within `timeout`. Returns
    /// whether the flow should probe for more bandwidth.
    pub(crate) fn on_ack(
        &mut self,
        env: &Env,
        peer: Origin,
        progress: (usize, Duration),
        timeout: Duration,
    ) -> bool {
        self.uploads.on_ack(env, peer, progress, timeout)
    }

    /// Counts the bytes of a delta that has no flow.
    pub(crate) const fn on_other_traffic(&mut self, bytes: usize) {
        self.uploads.on_other_traffic(bytes);
    }

    /// Ends the trial's period if it is over. Returns the peers whose uploads it has dismissed.
    pub(crate) fn review_uploads(&mut self, env: &Env) -> SmallVec<Origin, 8> {
        self.uploads.review(env)
    }

    /// Lets a dismissed upload continue.
    pub(crate) fn readmit(&mut self, env: &Env, peer: Origin, size: usize) {
        self.uploads.readmit(env, peer, size);
    }

    /// Forgets all uploads, because a hand-over divides the link itself (rule M25a).
    pub(crate) fn on_hand_over(&mut self) {
        self.uploads.clear();
    }

    pub(crate) fn on_cancelled(&mut self, env: &Env, peer: Origin) {
        self.uploads.end(env, peer);
    }

    /// Handles a delivered delta. If it was an upload, returns the members that the waiting peers
    /// should ask, alternately.
    pub(crate) fn on_delivered(
        &mut self,
        env: &Env,
        peer: Origin,
        delta: FlowDelta,
    ) -> Option<[NodeId; 2]> {
        self.uploads
            .on_delivered(env, peer.id, delta.bytes, env.now - delta.began);
        if !self.uploads.serves(peer) {
            return None;
        }
        if delta.is_step && self.uploads.keeps_turn(env, peer) {
            return Some([peer.id; 2]);
        }
        self.uploads.end(env, peer);
        Some([env.own_id, peer.id])
    }

    /// Records that a peer's request was deferred.
    pub(crate) fn add_waiting(&mut self, peer: NodeId) {
        self.uploads.add_waiting(peer);
    }

    /// Removes the waiting peers, for an invitation. They are recalled until they send a request.
    pub(crate) fn take_waiting(&mut self) -> Vec<NodeId> {
        let waiting: Vec<NodeId> = self.uploads.take_waiting().collect();
        waiting.iter().for_each(|peer| self.recalls.add(*peer));
        waiting
    }

    pub(crate) fn on_request(&mut self, peer: NodeId) {
        self.recalls.remove(peer);
    }

    /// Returns the peers that have waited in vain, if the link is free. Call this once per round.
    pub(crate) fn poll_recalls(&mut self, env: &Env) -> Vec<NodeId> {
        if self.uploads.is_free(env) {
            self.recalls.poll()
        } else {
            Vec::new()
        }
    }
}
