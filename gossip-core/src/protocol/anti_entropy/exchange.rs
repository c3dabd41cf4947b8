//! The anti-entropy exchange, in which two nodes find their differences and send each other the
//! newer data.
//!
//! - SYN: the table hash, and the origins that changed recently.
//! - ACK: omitted if the hashes match. Otherwise what the peer lacks, and requests for what this
//!   node lacks.
//! - ACK2: the requested data.
//!
//! Steps are stateless: a [`ExchangeStep`] determines from one datagram whether it explains the difference
//! between the tables (E1). If not, the next step advertises this node's [recent
//! changes](super::news). Later steps [narrow down the difference](super::narrowing) by comparing
//! hashes of regions, until the regions are small enough to list. The exchange ends at
//! [`LAST_EXCHANGE_STEP`], and any remaining difference is left to the next one.

use alloc::vec;
use core::net::SocketAddr;

use smallvec::SmallVec;

use super::accept::has_capacity_for;
use super::machine::AntiEntropy;
use super::narrowing::{narrow_down, send_logs_not_in_filter, send_unlisted_logs};
use super::news::delta_size;
use super::step::{
    ExchangeStep, FIRST_EXCHANGE_STEP, LAST_EXCHANGE_STEP, Learned, MAX_REORDER_DELAY,
    MAX_STEP_DATAGRAMS, capacity,
};
use crate::base::identity::{Generation, Name, NodeId};
use crate::base::origin::Origin;
use crate::base::rng::below;
use crate::base::time::Instant;
use crate::context::{Answer, Effects, Env, Members, Outgoing, Planned, Receiver};
use crate::model::member_log::table_hash::Salt;
use crate::model::membership::MemberState;
use crate::model::membership::capacity::Account;
use crate::protocol::path_mtu::PathMtu;
use crate::protocol::trust::{Source, Trust};
use crate::wire::datagram::Found;
use crate::wire::message::{ExchangeHead, Extent, Item, Summary};

/// The response budget in bytes between two rounds, beyond which each response is limited to one
/// datagram (E11b). A peer that is far behind continues with the members that it learns, so the
/// seeds do not carry a whole mass join.
const RESPONSE_BYTES_PER_ROUND: usize = 500_000;

/// What a step means for a node that is joining (N2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinProgress {
    /// The node knows the whole table.
    Complete,
    /// The node knows the whole table and the sender's log, which holds the sender's votes.
    CompleteWithVotes,
    /// The rest should have arrived by this time, so the node asks again then.
    AskAgainAt(Instant),
    /// The node has learned a part.
    Advanced,
    /// There is nothing to do.
    Unchanged,
}

impl AntiEntropy {
    /// Whether a step is a SYN that has this node's table hash and requests nothing.
    pub(crate) fn is_matching_syn(members: &Members, head: &ExchangeHead, found: &Found) -> bool {
        !found.filter && head.is_syn() && head.hash == members.table.hash().to_le_bytes()
    }

    /// Starts processing a step that does not end the exchange. Call [`AntiEntropy::on_item`] for
    /// each item, then [`AntiEntropy::conclude`] and [`AntiEntropy::answer`].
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

    /// Creates a step, and plans to send the sender its own log if it needs that.
    fn new_step(
        members: &Members,
        from: SocketAddr,
        sender: Origin,
        head: ExchangeHead,
    ) -> ExchangeStep {
        let mut leg = ExchangeStep::new(members, from, sender, head);
        // The sender has a later generation that it forgot when its clock went back, shares its
        // name with a live member, or was removed here. Its writes are ignored until it learns
        // that, so send it the log in every mode.
        let is_behind = members.known(sender.id).0 > sender.generation;
        let is_unheard =
            is_behind || is_removed(members, sender) || lives_elsewhere(members, from, sender);
        if head.leg == FIRST_EXCHANGE_STEP && is_unheard {
            let origin = sender.id;
            leg.plan.push(Planned::Delta { origin, after: 0 });
        }
        leg
    }

    /// Handles an item other than a delta.
    pub(crate) fn on_item(
        &self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        leg: &mut ExchangeStep,
        item: Item<'_>,
    ) {
        match item {
            Item::Summary(told) => match leg.recognise(members, told) {
                Some((origin, generation)) => {
                    leg.on_known(env, members, origin, generation, told.frontier);
                }
                None => self.on_unrecognised(leg, told),
            },
            Item::Want(told) => leg.on_want(members, told),
            Item::Resume(resume) => leg.on_resume(members, resume),
            Item::Split(split) => leg.on_split(members, split),
            Item::Complete(region) => leg.on_complete(region),
            Item::Filter(bytes) => send_logs_not_in_filter(env, members, effects, leg, bytes),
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
            | Item::Clock(_) => {}
        }
    }

    /// Requests the log for a summary of an unknown origin or generation.
    fn on_unrecognised(&self, leg: &mut ExchangeStep, told: Summary) {
        if !leg.may_ask {
            return;
        }
        leg.narrows = true;
        let partial = self.recognise_partial(leg.salt, told);
        leg.plan.push(match partial {
            Some(origin) => Planned::Want(origin),
            None => Planned::WantUnknown(told.prefix),
        });
    }

    /// Resolves a summary to an origin with a staged partial delta.
    fn recognise_partial(&self, salt: Salt, told: Summary) -> Option<NodeId> {
        let mut partials = self.staging.origins();
        let hinted = |(id, generation): &(NodeId, Generation)| {
            id.prefix() == told.prefix && salt.check(*id, *generation) == told.check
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
        leg: &mut ExchangeStep,
        loss: f64,
    ) -> JoinProgress {
        for region in core::mem::take(&mut leg.complete) {
            send_unlisted_logs(env, members, effects, leg, region);
        }
        if !has_capacity_for(env, members, leg.sender.id, Account::Living) {
            reject_sender(env, effects, leg);
        } else {
            request_unknown_sender(members, leg);
        }
        if leg.head.extent == Extent::Truncated {
            self.request_truncated_logs(members, leg);
        }
        if !leg.is_explained() && self.may_explain(members, leg.head.leg) {
            self.explain(env, members, path_mtu, leg, loss);
        }
        // The last step is never answered.
        if leg.head.leg.saturating_add(1) < LAST_EXCHANGE_STEP && !self.awaits_withdrawals() {
            narrow_down(env, members, path_mtu, effects, leg);
        }
        match leg.learned(members) {
            // This node may have rejected the sender's log.
            Learned::All if members.known(leg.sender.id).0 == leg.sender.generation => {
                JoinProgress::CompleteWithVotes
            }
            Learned::All => JoinProgress::Complete,
            // Catch-up already requests the rest from other peers.
            Learned::AllSoon if self.is_behind() => JoinProgress::Unchanged,
            Learned::AllSoon => JoinProgress::AskAgainAt(env.now.saturating_add(MAX_REORDER_DELAY)),
            Learned::Part if leg.brings_news() => JoinProgress::Advanced,
            Learned::Part => JoinProgress::Unchanged,
        }
    }

    /// Whether to look for differences that this step leaves unexplained (E10). In a large, busy
    /// cluster tables always differ, so only the SYN and the ACK qualify, and the ACK not during
    /// catch-up. Other steps cover only part of the table.
    const fn may_explain(&self, members: &Members, leg: u8) -> bool {
        let speaks_of_all = leg == FIRST_EXCHANGE_STEP + 1 && !self.catch_up.is_behind();
        leg == FIRST_EXCHANGE_STEP || speaks_of_all || !members.table.is_large()
    }

    /// Queues the response to a step and requests what is still missing. Returns whether the step
    /// completed a catch-up. `contacted` is the [address](Self::contacted_address) of its sender.
    pub(crate) fn answer(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        mut leg: ExchangeStep,
        contacted: SocketAddr,
    ) -> bool {
        let head = leg.head;
        let greet = leg.is_stranger && head.leg == FIRST_EXCHANGE_STEP;
        if greet && !leg.may_ask {
            self.meet_stranger(effects, &leg);
        }
        let answers =
            head.leg < LAST_EXCHANGE_STEP && (greet || leg.is_filtered || !leg.plan.is_empty());
        if leg.brings_news() {
            self.catch_up.note_news();
        }
        let progress = leg.progress(members);
        let is_done = !self.awaits_withdrawals()
            && self
                .catch_up
                .on_leg(env, members, effects, contacted, progress);
        let differs = leg.theirs() != members.table.hash();
        let insists = members.is_joining(env) && differs && !members.table.is_large();
        if is_done && (self.healing.take_repeat(differs) || insists) {
            self.catch_up.go_on(env, members, effects);
        }
        let most = self.most_for(env, members, &leg);
        let to = Receiver::Peer(leg.from, leg.sender);
        if let Some(token) = leg.challenge.filter(|_| answers) {
            effects.send(Outgoing::Challenge { to, token });
            return is_done;
        }
        if answers {
            // The encoder pops items from the end of the plan.
            leg.plan.reverse();
            if self.catch_up.is_behind() {
                // Peers that are asked concurrently should deliver different logs.
                let start = below(&mut effects.rng, leg.plan.len());
                leg.plan.rotate_left(start);
            }
            effects.send(Outgoing::Answer(Answer {
                to,
                echo: leg.echo,
                leg: head.leg.saturating_add(1),
                mode: head.mode,
                plan: leg.plan,
                sent: 0,
                most,
                truncated: leg.truncated,
            }));
        }
        is_done
    }

    /// Returns the maximum number of datagrams for a response, and charges the response budget.
    fn most_for(&mut self, env: &Env, members: &Members, leg: &ExchangeStep) -> u32 {
        if self.answered >= RESPONSE_BYTES_PER_ROUND {
            return 1;
        }
        let sizes = leg.plan.iter().map(|planned| match planned {
            Planned::Delta { origin, after } => delta_size(members, *origin, *after),
            _ => 0,
        });
        let size = sizes.fold(0, usize::saturating_add);
        self.answered = self.answered.saturating_add(size.min(capacity(env)));
        MAX_STEP_DATAGRAMS
    }

    /// Requests the remainder of logs that a truncated step cut off (E12). Repeating the original
    /// request would be cut off at the same point.
    fn request_truncated_logs(&self, members: &Members, leg: &mut ExchangeStep) {
        let is_partial = |origin: &NodeId| self.resume(members, *origin).is_some();
        let named = leg.named.iter().copied();
        let partial: SmallVec<[NodeId; 4]> = named.filter(is_partial).collect();
        for origin in partial {
            if !leg.plan.contains(&Planned::Want(origin)) {
                leg.ask(origin);
            }
        }
    }

    /// The address at which catch-up is waiting for the sender of `source`, or else the source
    /// address itself.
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
        let contacted = addresses.find(|address| self.asked_of(*address).is_some());
        contacted.unwrap_or(source.address)
    }

    /// Handles the catch-up timer.
    pub(crate) fn on_catch_up_due(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        self.catch_up.ask(env, members, effects);
    }
}

/// Sends a member its tombstone. If it is alive, it refutes the removal (N11).
pub(crate) fn send_member_tombstone(effects: &mut Effects, id: NodeId) {
    let burial = Answer::unasked(id, LAST_EXCHANGE_STEP, vec![Planned::Burial(id)], 1);
    effects.send(Outgoing::Answer(burial));
}

/// Answers a SYN with `Full`, since there is no capacity for the sender's log.
fn reject_sender(env: &Env, effects: &mut Effects, leg: &mut ExchangeStep) {
    if leg.head.leg == FIRST_EXCHANGE_STEP {
        leg.plan.push(Planned::Full);
        effects.emit_table_full(env, leg.sender.id, Name::placeholder());
    }
}

/// Requests the log of a SYN's sender if its current generation is unknown (E13). Finding it by
/// comparing tables would take more steps.
fn request_unknown_sender(members: &Members, leg: &mut ExchangeStep) {
    let (head, sender) = (leg.head, leg.sender);
    let known = members.known(sender.id).0 >= sender.generation;
    if known || head.leg != FIRST_EXCHANGE_STEP || !leg.may_ask {
        return;
    }
    let prefix = sender.id.prefix();
    let asked = leg.plan.iter().any(|planned| match planned {
        Planned::Want(id) => *id == sender.id,
        Planned::WantUnknown(asked) => *asked == prefix,
        _ => false,
    });
    if !asked {
        leg.plan.push(Planned::WantUnknown(prefix));
    }
}

/// Whether a live member has the sender's id, under another generation and at another address.
fn lives_elsewhere(members: &Members, from: SocketAddr, sender: Origin) -> bool {
    members.table.get(sender.id).is_some_and(|record| {
        record.condition() == MemberState::Live
            && record.log().generation() != sender.generation
            && record.address().is_some_and(|address| address != from)
    })
}

/// Whether this node has removed the sender's current generation.
fn is_removed(members: &Members, sender: Origin) -> bool {
    members.table.get(sender.id).is_some_and(|record| {
        record.condition() == MemberState::Removed && record.log().generation() == sender.generation
    })
}

#[cfg(test)]
mod tests;
