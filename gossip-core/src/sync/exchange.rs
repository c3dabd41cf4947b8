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

use core::net::SocketAddr;

use smallvec::SmallVec;

use super::AntiEntropy;
use super::accept::has_capacity_for;
use super::leg::{
    ExchangeStep, FIRST_EXCHANGE_STEP, LAST_EXCHANGE_STEP, Learned, MAX_STEP_DATAGRAMS, capacity,
};
use super::narrowing::{narrow_down, send_logs_not_in_filter, send_unlisted_logs};
use super::news::delta_size;
use crate::context::{Answer, Context, Outgoing, Planned, Receiver};
use crate::identity::{Generation, Name, NodeId};
use crate::membership::MemberState;
use crate::membership::places::Account;
use crate::rng::below;
use crate::state::table_hash::Salt;
use crate::wire::message::{ExchangeHead, Extent, Item, Sender, Summary};

/// The response budget in bytes between two rounds, beyond which each response is limited to one
/// datagram (E11b). A peer that is far behind continues with the members that it learns, so the
/// seeds do not carry a whole mass join.
const RESPONSE_BYTES_PER_ROUND: usize = 500_000;

impl AntiEntropy {
    /// Starts processing a step that does not end the exchange. Call [`AntiEntropy::on_item`] for each
    /// item, then [`AntiEntropy::conclude`] and [`AntiEntropy::answer`].
    pub(crate) fn begin_step(
        context: &Context,
        from: SocketAddr,
        sender: Sender,
        head: ExchangeHead,
    ) -> ExchangeStep {
        let mut leg = ExchangeStep::new(context, from, sender, head);
        // The sender has a later generation that it forgot when its clock went back, shares its
        // name with a live member, or was removed here. Its writes are ignored until it learns
        // that, so send it the log in every mode.
        let is_behind = context.known(sender.id).0 > sender.generation;
        let is_unheard =
            is_behind || is_removed(context, sender) || lives_elsewhere(context, from, sender);
        if head.leg == FIRST_EXCHANGE_STEP && is_unheard {
            let origin = sender.id;
            leg.plan.push(Planned::Delta { origin, after: 0 });
        }
        leg
    }

    /// Handles an item other than a delta.
    pub(crate) fn on_item(&self, context: &mut Context, leg: &mut ExchangeStep, item: Item<'_>) {
        match item {
            Item::Summary(told) => match leg.recognise(context, told) {
                Some((origin, generation)) => {
                    leg.on_known(context, origin, generation, told.frontier);
                }
                None => self.on_unrecognised(leg, told),
            },
            Item::Want(told) => leg.on_want(context, told),
            Item::Resume(resume) => leg.on_resume(context, resume),
            Item::Split(split) => leg.on_split(context, split),
            Item::Complete(region) => leg.on_complete(region),
            Item::Filter(bytes) => send_logs_not_in_filter(context, leg, bytes),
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

    /// Completes the response plan after all items were read, and returns whether this node has
    /// learned the whole table. `loss` is the current loss rate.
    pub(crate) fn conclude(
        &mut self,
        context: &mut Context,
        leg: &mut ExchangeStep,
        loss: f64,
    ) -> Learned {
        for region in core::mem::take(&mut leg.complete) {
            send_unlisted_logs(context, leg, region);
        }
        if !has_capacity_for(context, leg.sender.id, Account::Living) {
            reject_sender(context, leg);
        } else {
            request_unknown_sender(context, leg);
        }
        if leg.head.extent == Extent::Truncated {
            self.request_truncated_logs(context, leg);
        }
        if !leg.is_explained() && self.may_explain(context, leg.head.leg) {
            self.explain(context, leg, loss);
        }
        // The last step is never answered.
        if leg.head.leg.saturating_add(1) < LAST_EXCHANGE_STEP && !self.awaits_withdrawals() {
            narrow_down(context, leg);
        }
        leg.learned(context)
    }

    /// Whether to look for differences that this step leaves unexplained (E10). In a large, busy
    /// cluster tables always differ, so only the SYN and the ACK qualify, and the ACK not during
    /// catch-up. Other steps cover only part of the table.
    const fn may_explain(&self, context: &Context, leg: u8) -> bool {
        let speaks_of_all = leg == FIRST_EXCHANGE_STEP + 1 && !self.catch_up.is_behind();
        leg == FIRST_EXCHANGE_STEP || speaks_of_all || !context.table.is_large()
    }

    /// Queues the response to a step and requests what is still missing. Returns whether the step
    /// completed a catch-up.
    pub(crate) fn answer(&mut self, context: &mut Context, mut leg: ExchangeStep) -> bool {
        let head = leg.head;
        let greet = leg.is_stranger && head.leg == FIRST_EXCHANGE_STEP;
        if greet && !leg.may_ask {
            self.meet_stranger(context, &leg);
        }
        let answers =
            head.leg < LAST_EXCHANGE_STEP && (greet || leg.is_filtered || !leg.plan.is_empty());
        if leg.brings_news() {
            self.catch_up.note_news();
        }
        let progress = leg.progress(context);
        let is_done =
            !self.awaits_withdrawals() && self.catch_up.on_leg(context, leg.contacted, progress);
        let differs = leg.theirs() != context.table.hash();
        let insists = context.joins() && differs && !context.table.is_large();
        if is_done && (self.healing.take_repeat(differs) || insists) {
            self.catch_up.go_on(context);
        }
        let most = self.most_for(context, &leg);
        let to = Receiver::Peer(leg.from, leg.sender);
        if let Some(token) = leg.challenge.filter(|_| answers) {
            context.send(Outgoing::Challenge { to, token });
            return is_done;
        }
        if answers {
            // The encoder pops items from the end of the plan.
            leg.plan.reverse();
            if self.catch_up.is_behind() {
                // Peers that are asked concurrently should deliver different logs.
                let start = below(&mut context.rng, leg.plan.len());
                leg.plan.rotate_left(start);
            }
            context.send(Outgoing::Answer(Answer {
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
    fn most_for(&mut self, context: &Context, leg: &ExchangeStep) -> u32 {
        if self.answered >= RESPONSE_BYTES_PER_ROUND {
            return 1;
        }
        let sizes = leg.plan.iter().map(|planned| match planned {
            Planned::Delta { origin, after } => delta_size(context, *origin, *after),
            _ => 0,
        });
        let size = sizes.fold(0, usize::saturating_add);
        self.answered = self.answered.saturating_add(size.min(capacity(context)));
        MAX_STEP_DATAGRAMS
    }

    /// Requests the remainder of logs that a truncated step cut off (E12). Repeating the original
    /// request would be cut off at the same point.
    fn request_truncated_logs(&self, context: &Context, leg: &mut ExchangeStep) {
        let is_partial = |origin: &NodeId| self.resume(context, *origin).is_some();
        let named = leg.named.iter().copied();
        let partial: SmallVec<[NodeId; 4]> = named.filter(is_partial).collect();
        for origin in partial {
            if !leg.plan.contains(&Planned::Want(origin)) {
                leg.ask(origin);
            }
        }
    }

    /// Handles the catch-up timer.
    pub(crate) fn on_catch_up_due(&mut self, context: &mut Context) {
        self.catch_up.ask(context);
    }
}

/// Answers a SYN with `Full`, since there is no capacity for the sender's log.
fn reject_sender(context: &mut Context, leg: &mut ExchangeStep) {
    if leg.head.leg == FIRST_EXCHANGE_STEP {
        leg.plan.push(Planned::Full);
        context.emit_table_full(leg.sender.id, Name::placeholder());
    }
}

/// Requests the log of a SYN's sender if its current generation is unknown (E13). Finding it by
/// comparing tables would take more steps.
fn request_unknown_sender(context: &Context, leg: &mut ExchangeStep) {
    let (head, sender) = (leg.head, leg.sender);
    let known = context.known(sender.id).0 >= sender.generation;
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
fn lives_elsewhere(context: &Context, from: SocketAddr, sender: Sender) -> bool {
    context.table.get(sender.id).is_some_and(|record| {
        record.condition == MemberState::Live
            && record.log.generation() != sender.generation
            && record.address().is_some_and(|address| address != from)
    })
}

/// Whether this node has removed the sender's current generation.
fn is_removed(context: &Context, sender: Sender) -> bool {
    context.table.get(sender.id).is_some_and(|record| {
        record.condition == MemberState::Removed && record.log.generation() == sender.generation
    })
}

#[cfg(test)]
mod tests {
    use super::super::leg::testing::{STRANGER, head, leg, summary};
    use super::*;
    use crate::context::testing::{OWN, address, context, generation, log_of};
    use crate::membership::Region;
    use crate::state::attribute::Declared;
    use crate::sync::staging::Sent;
    use crate::wire::message::{Delta, ModeTag};
    use alloc::vec::Vec;

    const BOTH: ModeTag = ModeTag::PushPull;
    const HASH: u128 = 5;

    fn sync() -> AntiEntropy {
        AntiEntropy::default()
    }

    /// The queued responses, each as its step number and its plan in sending order.
    fn answers(context: &mut Context) -> Vec<(u8, Vec<Planned>)> {
        let answers = context
            .drain_messages()
            .filter_map(|message| match message {
                Outgoing::Answer(answer) => {
                    Some((answer.leg, answer.plan.into_iter().rev().collect()))
                }
                _ => None,
            });
        answers.collect()
    }

    fn member(context: &mut Context) -> Sender {
        let id = context.learn(1);
        let generation = generation();
        Sender { id, generation }
    }

    #[test]
    fn only_a_leg_that_does_nothing_else_asks_for_what_was_missed() {
        let mut context = context(|_| ());
        let (sync, id) = (sync(), context.learn(1));
        let mut asks = |number, item: Item<'_>| {
            let mut leg = leg(&context, number, BOTH, HASH);
            sync.on_item(&mut context, &mut leg, item);
            leg.only_asks()
        };
        let want = || Item::Want(summary(HASH, id, generation(), 1));
        assert!(asks(LAST_EXCHANGE_STEP - 1, want()));
        assert!(
            !asks(LAST_EXCHANGE_STEP - 3, want()),
            "the end of an exchange"
        );
        assert!(!asks(LAST_EXCHANGE_STEP - 1, Item::Complete(Region::ALL)));
    }

    #[test]
    fn response_budget_limits_a_mass_join() {
        let mut context = context(|_| ());
        for member in 1..=400 {
            context.learn(member);
        }
        let mut sync = sync();
        let mut joins = || {
            let mut leg = leg(&context, 1, BOTH, HASH);
            sync.on_item(&mut context, &mut leg, Item::Complete(Region::ALL));
            sync.conclude(&mut context, &mut leg, 0.0);
            sync.answer(&mut context, leg);
            let most = context.drain_messages().find_map(|message| match message {
                Outgoing::Answer(answer) => Some(answer.most),
                _ => None,
            });
            most.unwrap()
        };
        let most: Vec<u32> = (0..100).map(|_| joins()).collect();
        let full = most
            .iter()
            .take_while(|most| **most == MAX_STEP_DATAGRAMS)
            .count();
        assert!((20..90).contains(&full), "{full}");
        assert!(most[full..].iter().all(|most| *most == 1));
        sync.begin_round();
        let mut leg = leg(&context, 1, BOTH, HASH);
        sync.conclude(&mut context, &mut leg, 0.0);
        assert_eq!(sync.most_for(&context, &leg), MAX_STEP_DATAGRAMS);
    }

    #[test]
    fn in_a_large_cluster_later_legs_are_not_asked_to_explain_a_difference() {
        let explains = |members: u16| {
            let mut context = context(|_| ());
            for member in 1..=members {
                context.learn(member);
            }
            let legs = 1..LAST_EXCHANGE_STEP;
            let explained = legs.filter(|number| {
                let mut leg = leg(&context, *number, BOTH, HASH);
                sync().conclude(&mut context, &mut leg, 0.0);
                leg.plan
                    .iter()
                    .any(|planned| matches!(planned, Planned::Split(_)))
            });
            explained.collect::<Vec<_>>()
        };
        assert_eq!(explains(300), [1, 2]);
        assert_eq!(explains(100), [1, 2, 3, 4, 5, 6]);
    }

    #[test]
    fn a_stranger_is_asked_for_itself_once_and_answered_in_any_case() {
        let mut context = context(|_| ());
        let (mut sync, hash) = (sync(), context.table.hash());
        let ask = Planned::WantUnknown(STRANGER.id.prefix());
        for tells_of_itself in [false, true] {
            let mut leg = leg(&context, 1, BOTH, hash);
            if tells_of_itself {
                let told = summary(hash, STRANGER.id, STRANGER.generation, 1);
                sync.on_item(&mut context, &mut leg, Item::Summary(told));
            }
            sync.conclude(&mut context, &mut leg, 0.0);
            sync.answer(&mut context, leg);
            assert_eq!(answers(&mut context), [(2, Vec::from([ask]))]);
        }
    }

    #[test]
    fn unknown_pull_peer_triggers_one_exchange_per_round() {
        let mut context = context(|_| ());
        let (mut sync, hash) = (sync(), context.table.hash());
        let mut met = |is_round| {
            if is_round {
                sync.begin_round();
            }
            let leg = leg(&context, 1, ModeTag::Pull, hash);
            sync.answer(&mut context, leg);
            let messages = context.drain_messages();
            let is_syn = |message| match message {
                Outgoing::Syn { to } => {
                    assert_eq!(to, Receiver::Peer(address(9), STRANGER));
                    Some(true)
                }
                Outgoing::Answer(_) => Some(false),
                _ => None,
            };
            messages.filter_map(is_syn).collect::<Vec<_>>()
        };
        assert_eq!(met(false), [true, false]);
        assert_eq!(met(false), [false]);
        assert_eq!(met(true), [true, false]);
    }

    #[test]
    fn a_removed_member_is_told_so_and_a_forgotten_generation_is_given_back() {
        let mut context = context(|_| ());
        let sender = member(&mut context);
        let begin = |context: &Context, sender| {
            AntiEntropy::begin_step(context, address(1), sender, head(1, BOTH, HASH)).plan
        };
        assert_eq!(begin(&context, sender), []);
        let earlier = Sender {
            generation: STRANGER.generation,
            ..sender
        };
        let origin = sender.id;
        let all = Planned::Delta { origin, after: 0 };
        assert_eq!(begin(&context, earlier), [all]);
        let now = context.now;
        context
            .table
            .set_state(sender.id, now, MemberState::Removed);
        assert_eq!(begin(&context, sender), [all]);
    }

    #[test]
    fn the_last_leg_is_not_answered() {
        let mut context = context(|_| ());
        for number in 2..=LAST_EXCHANGE_STEP {
            let mut leg = leg(&context, number, BOTH, HASH);
            leg.plan.push(Planned::Want(OWN));
            sync().answer(&mut context, leg);
        }
        let legs: Vec<u8> = answers(&mut context).iter().map(|(leg, _)| *leg).collect();
        assert_eq!(legs, (3..=LAST_EXCHANGE_STEP).collect::<Vec<_>>());
    }

    #[test]
    fn the_rest_of_a_log_that_was_cut_off_is_asked_for() {
        let mut context = context(|_| ());
        let mut sync = sync();
        let id = NodeId::from_u64(1);
        let log = log_of(generation(), 1, Declared::Up);
        let mut entries = log.entries();
        entries.next();
        let first = log.size() - entries.rest().len();
        let delta = Delta {
            origin: id,
            generation: log.generation(),
            after: 0,
            upto: 1,
            frontier: log.frontier(),
            floor: 0,
            entries: &log.entries().rest()[..first],
        };
        let mut leg = leg(&context, 2, BOTH, HASH);
        leg.head.extent = Extent::Truncated;
        let before = leg.before_delta(&context, &delta);
        let mut room = crate::sync::MemoryBudget::of(1400);
        let (taken, _) = sync.accept(&mut context, &delta, Sent::InParts, false, &mut room);
        leg.applied(&context, &delta, before, taken);
        assert!(leg.brought_new > 0);
        assert_eq!(sync.conclude(&mut context, &mut leg, 0.0), Learned::Part);
        assert_eq!(leg.plan, [Planned::Want(id)]);
    }

    #[test]
    fn a_node_that_is_behind_asks_another_peer_at_once() {
        let mut context = context(|_| ());
        let mut sync = sync();
        let peer = context.learn(2);
        let mut leg = leg(&context, 2, BOTH, HASH);
        leg.head.extent = Extent::Last;
        (leg.brought, leg.brought_new) = (1000, 1000);
        sync.answer(&mut context, leg);
        assert!(sync.is_behind());
        let asked = context.drain_messages().last();
        assert!(matches!(asked, Some(Outgoing::Syn { to }) if to == Receiver::Member(peer)));
    }
}
