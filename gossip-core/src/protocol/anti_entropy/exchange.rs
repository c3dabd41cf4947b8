//! The anti-entropy exchange, in which two nodes find their differences and send each other the
//! newer data.
//!
//! - SYN: the table hash, and the origins that changed recently.
//! - ACK: omitted if the hashes match. Otherwise what the peer lacks, and requests for what this
//!   node lacks.
//! - ACK2: the requested data.
//!
//! Steps are stateless: a [`ExchangeStep`] determines from one datagram whether it explains the
//! difference between the tables (rule E1). If not, the next step advertises this node's [recent
//! changes](super::updates). Later steps [narrow down the difference](super::narrowing) by
//! comparing hashes of regions, until the regions are small enough to list. The exchange ends at
//! [`LAST_EXCHANGE_STEP`], and any remaining difference is left to the next one.

use alloc::vec;
use core::net::SocketAddr;

use smallvec::SmallVec;

use super::accept::has_capacity_for;
use super::machine::AntiEntropy;
use super::narrowing::{narrow_down, send_logs_not_in_filter, send_unlisted_logs};
use super::step::{
    ExchangeStep, FIRST_EXCHANGE_STEP, LAST_EXCHANGE_STEP, Learned, MAX_REORDER_DELAY,
    MAX_STEP_DATAGRAMS, capacity,
};
use super::updates::delta_size;
use crate::base::identity::{Generation, Name, NodeId};
use crate::base::origin::Origin;
use crate::base::rng::below;
use crate::base::time::Instant;
use crate::context::{Answer, Effects, Env, Members, Outgoing, Planned, Receiver};
use crate::model::member_log::table_hash::Salt;
use crate::model::membership::MemberState;
use crate::model::membership::capacity::CapacityPool;
use crate::protocol::path_mtu::PathMtu;
use crate::protocol::trust::{Source, Trust};
use crate::wire::datagram::Found;
use crate::wire::message::{ExchangeHead, Extent, Item, Summary};

/// The response budget in bytes between two rounds, beyond which each response is limited to one
/// datagram (rule E11b). A peer that is far behind continues with the members that it learns, so
/// the seeds do not carry a whole mass join.
const RESPONSE_BYTES_PER_ROUND: usize = 500_000;

/// How much of the member table a joining node has learned from a message of an anti-entropy
/// exchange (rule N2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinProgress {
    /// The node knows the whole table.
    Complete,
    /// The node knows the whole member table and the sender's own log, which holds the sender's
    /// votes against members that it cannot hear.
    CompleteWithVotes,
    /// The rest of the response should have arrived by this time, so the node asks again then.
    RetryAt(Instant),
    /// The node has learned something new, but perhaps not the whole table.
    Advanced,
    /// The message has not advanced the join.
    Unchanged,
}

impl AntiEntropy {
    /// Whether a message opens an exchange, has this node's member table hash and requests nothing.
    pub(crate) fn is_matching_syn(members: &Members, head: &ExchangeHead, found: &Found) -> bool {
        !found.filter && head.is_syn() && head.hash == members.table.hash().to_le_bytes()
    }

    /// Starts processing a received message that does not end the exchange. Call
    /// [`AntiEntropy::on_item`] for each item, then [`AntiEntropy::conclude`] and
    /// [`AntiEntropy::answer`].
    ///
    /// `challenge` is the token that an unvalidated sender gets instead of a response.
    pub(crate) fn begin_step(
        env: &Env,
        members: &Members,
        source: Source,
        head: ExchangeHead,
        found: &Found,
        challenge: Option<u32>,
    ) -> ExchangeStep {
        let mut step = Self::new_step(members, source.address, source.sender, head);
        step.plan_clock(env, found.clock);
        step.echo = found.prove;
        step.challenge = challenge;
        step
    }

    /// Creates the state for processing a received message. Plans to send the sender the local copy
    /// of its log if that copy makes this node ignore the sender's writes.
    fn new_step(
        members: &Members,
        from: SocketAddr,
        sender: Origin,
        head: ExchangeHead,
    ) -> ExchangeStep {
        let mut step = ExchangeStep::new(members, from, sender, head);
        // The sender has a later generation that it forgot when its clock went back, shares its
        // name with a live member, or was removed here. Its writes are ignored until it learns
        // that, so send it the log in every mode.
        let is_behind = members.known(sender.id).0 > sender.generation;
        let is_unheard =
            is_behind || is_removed(members, sender) || is_live_elsewhere(members, from, sender);
        if head.leg == FIRST_EXCHANGE_STEP && is_unheard {
            let origin = sender.id;
            step.plan.push(Planned::Delta { origin, after: 0 });
        }
        step
    }

    /// Handles an item of a received exchange message, other than a delta, by adding to the planned
    /// response.
    pub(crate) fn on_item(
        &self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        step: &mut ExchangeStep,
        item: Item<'_>,
    ) {
        match item {
            Item::Summary(summary) => match step.recognise(members, summary) {
                Some((origin, generation)) => {
                    step.on_known(env, members, origin, generation, summary.frontier);
                }
                None => self.on_unrecognised(step, summary),
            },
            Item::Want(summary) => step.on_want(members, summary),
            Item::Resume(resume) => step.on_resume(members, resume),
            Item::Split(split) => step.on_split(members, split),
            Item::Complete(region) => step.on_complete(region),
            Item::Filter(bytes) => send_logs_not_in_filter(env, members, effects, step, bytes),
            // `Node` handles deltas, and has already read the items about the shared map, address
            // validation and the sender's clock.
            Item::Delta(_)
            | Item::Removed(_)
            | Item::MapSummary(_)
            | Item::MapTold(_)
            | Item::MapRun(_)
            | Item::Full(_)
            | Item::Echo(_)
            | Item::Prove(_)
            | Item::Beat(_)
            | Item::MapBusy(_)
            | Item::Check(_)
            | Item::Clock(_) => {}
            #[cfg(feature = "compression")]
            Item::Compressed(_) => {}
        }
    }

    /// Requests the log that a peer's summary refers to, when this node does not know that member
    /// or generation.
    fn on_unrecognised(&self, step: &mut ExchangeStep, summary: Summary) {
        if !step.may_request {
            return;
        }
        step.narrows = true;
        let partial = self.recognise_partial(step.salt, summary);
        step.plan.push(match partial {
            Some(origin) => Planned::Want(origin),
            None => Planned::WantUnknown(summary.prefix),
        });
    }

    /// Returns the member that a summary refers to, if a delta of its log is partly received.
    fn recognise_partial(&self, salt: Salt, summary: Summary) -> Option<NodeId> {
        let mut partials = self.staging.origins();
        let hinted = |(id, generation): &(NodeId, Generation)| {
            id.prefix() == summary.prefix && salt.check(*id, *generation) == summary.check
        };
        let (origin, _) = partials.find(hinted)?;
        Some(origin)
    }

    /// Completes the response plan after all items were read, and returns how much of the table
    /// this node has learned. `loss` is the current loss rate.
    pub(crate) fn conclude(
        &mut self,
        env: &Env,
        members: &Members,
        path_mtu: &PathMtu,
        effects: &mut Effects,
        step: &mut ExchangeStep,
        loss: f64,
    ) -> JoinProgress {
        for region in core::mem::take(&mut step.complete) {
            send_unlisted_logs(env, members, effects, step, region);
        }
        if !has_capacity_for(env, members, step.sender.id, CapacityPool::Living) {
            reject_sender(env, effects, step);
        } else {
            request_unknown_sender(members, step);
        }
        if step.head.extent == Extent::Truncated {
            self.request_truncated_logs(members, step);
        }
        if !step.is_explained() && self.may_explain(members, step.head.leg) {
            self.explain(env, members, path_mtu, step, loss);
        }
        // The last step is never answered.
        if step.head.leg.saturating_add(1) < LAST_EXCHANGE_STEP && !self.awaits_withdrawals() {
            narrow_down(env, members, path_mtu, effects, step);
        }
        match step.learned(members) {
            // This node may have rejected the sender's log.
            Learned::All if members.known(step.sender.id).0 == step.sender.generation => {
                JoinProgress::CompleteWithVotes
            }
            Learned::All => JoinProgress::Complete,
            // Catch-up already requests the rest from other peers.
            Learned::AllSoon if self.is_behind() => JoinProgress::Unchanged,
            Learned::AllSoon => JoinProgress::RetryAt(env.now + MAX_REORDER_DELAY),
            Learned::Part if step.has_new_data() => JoinProgress::Advanced,
            Learned::Part => JoinProgress::Unchanged,
        }
    }

    /// Whether to search further when the logs mentioned in step number `step` do not account for
    /// the difference between the table hashes (rule E10). In a large, busy cluster tables always
    /// differ, so only the SYN and the ACK qualify, and the ACK not during catch-up. Other steps
    /// cover only part of the table.
    const fn may_explain(&self, members: &Members, step: u8) -> bool {
        let covers_all = step == FIRST_EXCHANGE_STEP + 1 && !self.catch_up.is_behind();
        step == FIRST_EXCHANGE_STEP || covers_all || !members.table.is_large()
    }

    /// Queues the response to a received message and requests what is still missing. Returns
    /// whether the message completed a catch-up. `contacted` is the
    /// [address](Self::contacted_address) of its sender.
    pub(crate) fn answer(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        mut step: ExchangeStep,
        contacted: SocketAddr,
    ) -> bool {
        let head = step.head;
        let greet = step.is_stranger && head.leg == FIRST_EXCHANGE_STEP;
        if greet && !step.may_request {
            self.contact_stranger(effects, &step);
        }
        let answers =
            head.leg < LAST_EXCHANGE_STEP && (greet || step.is_filtered || !step.plan.is_empty());
        if step.has_new_data() {
            self.catch_up.record_progress();
        }
        let progress = step.progress(members);
        let is_done = !self.awaits_withdrawals()
            && self
                .catch_up
                .on_step(env, members, effects, contacted, progress);
        let differs = step.theirs() != members.table.hash();
        let must_retry = members.is_joining(env) && differs && !members.table.is_large();
        if is_done && (self.healing.take_repeat(differs) || must_retry) {
            self.catch_up.start_pass(env, members, effects);
        }
        let max = self.max_datagrams_for(env, members, &step);
        let to = Receiver::Peer(step.from, step.sender);
        if let Some(token) = step.challenge.filter(|_| answers) {
            effects.send(Outgoing::Challenge { to, token });
            return is_done;
        }
        if answers {
            // The encoder pops items from the end of the plan.
            step.plan.reverse();
            if self.catch_up.is_behind() {
                // Peers that are asked concurrently should deliver different logs.
                let start = below(&mut effects.rng, step.plan.len());
                step.plan.rotate_left(start);
            }
            self.postpone_refused(&mut step.plan);
            effects.send(Outgoing::Answer(Answer {
                to,
                echo: step.echo,
                leg: head.leg.saturating_add(1),
                mode: head.mode,
                plan: step.plan,
                sent: 0,
                max,
                truncated: step.truncated,
            }));
        }
        is_done
    }

    /// Moves the requests for refused logs to the front of a plan, which is encoded last. Their
    /// responses would displace other logs (rule E12a).
    fn postpone_refused(&self, plan: &mut [Planned]) {
        let mut front = 0_usize;
        for at in 0..plan.len() {
            let prefix = match plan.get(at) {
                Some(Planned::Want(id)) => id.prefix(),
                Some(Planned::WantUnknown(prefix)) => *prefix,
                _ => continue,
            };
            if self.refused.iter().any(|it| it.id.prefix() == prefix)
                && let Some(moved) = plan.get_mut(front..=at)
            {
                moved.rotate_right(1);
                front = front.saturating_add(1);
            }
        }
    }

    /// Returns the maximum number of datagrams for a response, and counts its size against this
    /// round's byte limit for responses.
    fn max_datagrams_for(&mut self, env: &Env, members: &Members, step: &ExchangeStep) -> u32 {
        if self.answered >= RESPONSE_BYTES_PER_ROUND {
            return 1;
        }
        let sizes = step.plan.iter().map(|planned| match planned {
            Planned::Delta { origin, after } => delta_size(members, *origin, *after),
            _ => 0,
        });
        let size = sizes.fold(0, usize::saturating_add);
        self.answered = self.answered.saturating_add(size.min(capacity(env)));
        MAX_STEP_DATAGRAMS
    }

    /// Requests the remainder of the logs that a peer's truncated response cut off (rule E12).
    /// Repeating the original request would be cut off at the same point.
    fn request_truncated_logs(&self, members: &Members, step: &mut ExchangeStep) {
        let is_partial = |origin: &NodeId| self.resume(members, *origin).is_some();
        let mentioned = step.mentioned.iter().copied();
        let partial: SmallVec<NodeId, 8> = mentioned.filter(is_partial).collect();
        for origin in partial {
            if !step.plan.contains(&Planned::Want(origin)) {
                step.request(origin);
            }
        }
    }

    /// Returns the address to which a pending catch-up request for this sender went, which may be
    /// another of its addresses. Without such a request, returns the source address.
    pub(crate) fn contacted_address(
        &self,
        members: &Members,
        trust: &Trust,
        source: Source,
    ) -> SocketAddr {
        if !self.is_behind() {
            return source.address;
        }
        let mut addresses = trust.addresses_of(&members.table, source).into_iter();
        let contacted = addresses.find(|address| self.requested_region(*address).is_some());
        contacted.unwrap_or(source.address)
    }

    /// Expires overdue catch-up requests and sends new ones, when the catch-up timer fires.
    pub(crate) fn on_catch_up_due(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        self.catch_up.send_requests(env, members, effects);
    }
}

/// Sends a removed member the tombstone that records its removal. If it is alive, it refutes the
/// removal (rule N11).
pub(crate) fn send_member_tombstone(effects: &mut Effects, id: NodeId, generation: Generation) {
    let planned = vec![Planned::Tombstone(id, generation)];
    let tombstone = Answer::unsolicited(id, LAST_EXCHANGE_STEP, planned, 1);
    effects.send(Outgoing::Answer(tombstone));
}

/// Answers a SYN with `Full`, since there is no capacity for the sender's log.
fn reject_sender(env: &Env, effects: &mut Effects, step: &mut ExchangeStep) {
    if step.head.leg == FIRST_EXCHANGE_STEP {
        step.plan.push(Planned::Full);
        effects.emit_table_full(env, step.sender.id, Name::placeholder());
    }
}

/// Requests the log of a SYN's sender if its current generation is unknown (rule E13). Finding it
/// by comparing tables would take more steps.
fn request_unknown_sender(members: &Members, step: &mut ExchangeStep) {
    let (head, sender) = (step.head, step.sender);
    let known = members.known(sender.id).0 >= sender.generation;
    if known || head.leg != FIRST_EXCHANGE_STEP || !step.may_request {
        return;
    }
    let prefix = sender.id.prefix();
    let requested = step.plan.iter().any(|planned| match planned {
        Planned::Want(id) => *id == sender.id,
        Planned::WantUnknown(requested) => *requested == prefix,
        _ => false,
    });
    if !requested {
        step.plan.push(Planned::WantUnknown(prefix));
    }
}

/// Whether a live member has the sender's id, under another generation and at another address.
fn is_live_elsewhere(members: &Members, from: SocketAddr, sender: Origin) -> bool {
    members.table.get(sender.id).is_some_and(|record| {
        record.state() == MemberState::Live
            && record.log().generation() != sender.generation
            && record.address().is_some_and(|address| address != from)
    })
}

/// Whether this node has removed the sender's current generation.
fn is_removed(members: &Members, sender: Origin) -> bool {
    members.table.get(sender.id).is_some_and(|record| {
        record.state() == MemberState::Removed && record.log().generation() == sender.generation
    })
}

#[cfg(test)]
mod tests;
