//! Tests of how exchange steps are answered.

use super::*;
use crate::model::member_log::attribute::Declared;
use crate::model::membership::Region;
use crate::protocol::anti_entropy::accept::IncomingDelta;
use crate::protocol::anti_entropy::staging::Sent;
use crate::protocol::anti_entropy::step::testing::{STRANGER, head, leg, summary};
use crate::protocol::testing::{Context, OWN, address, context, generation, log_of};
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
        .effects
        .drain_messages()
        .filter_map(|message| match message {
            Outgoing::Answer(answer) => Some((answer.leg, answer.plan.into_iter().rev().collect())),
            _ => None,
        });
    answers.collect()
}

fn member(context: &mut Context) -> Origin {
    let id = context.learn(1);
    let generation = generation();
    Origin { id, generation }
}

#[test]
fn only_a_leg_that_does_nothing_else_asks_for_what_was_missed() {
    let mut context = context(|_| ());
    let (sync, id) = (sync(), context.learn(1));
    let mut asks = |number, item: Item<'_>| {
        let mut leg = leg(&context, number, BOTH, HASH);
        sync.on_item(
            &context.env,
            &context.members,
            &mut context.effects,
            &mut leg,
            item,
        );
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
        sync.on_item(
            &context.env,
            &context.members,
            &mut context.effects,
            &mut leg,
            Item::Complete(Region::ALL),
        );
        sync.conclude(
            &context.env,
            &context.members,
            &context.path_mtu,
            &mut context.effects,
            &mut leg,
            0.0,
        );
        sync.answer(
            &context.env,
            &context.members,
            &mut context.effects,
            leg,
            address(9),
        );
        let most = context
            .effects
            .drain_messages()
            .find_map(|message| match message {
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
    sync.conclude(
        &context.env,
        &context.members,
        &context.path_mtu,
        &mut context.effects,
        &mut leg,
        0.0,
    );
    assert_eq!(
        sync.most_for(&context.env, &context.members, &leg),
        MAX_STEP_DATAGRAMS
    );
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
            sync().conclude(
                &context.env,
                &context.members,
                &context.path_mtu,
                &mut context.effects,
                &mut leg,
                0.0,
            );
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
    let (mut sync, hash) = (sync(), context.members.table.hash());
    let ask = Planned::WantUnknown(STRANGER.id.prefix());
    for tells_of_itself in [false, true] {
        let mut leg = leg(&context, 1, BOTH, hash);
        if tells_of_itself {
            let told = summary(hash, STRANGER.id, STRANGER.generation, 1);
            sync.on_item(
                &context.env,
                &context.members,
                &mut context.effects,
                &mut leg,
                Item::Summary(told),
            );
        }
        sync.conclude(
            &context.env,
            &context.members,
            &context.path_mtu,
            &mut context.effects,
            &mut leg,
            0.0,
        );
        sync.answer(
            &context.env,
            &context.members,
            &mut context.effects,
            leg,
            address(9),
        );
        assert_eq!(answers(&mut context), [(2, Vec::from([ask]))]);
    }
}

#[test]
fn unknown_pull_peer_triggers_one_exchange_per_round() {
    let mut context = context(|_| ());
    let (mut sync, hash) = (sync(), context.members.table.hash());
    let mut met = |is_round| {
        if is_round {
            sync.begin_round();
        }
        let leg = leg(&context, 1, ModeTag::Pull, hash);
        sync.answer(
            &context.env,
            &context.members,
            &mut context.effects,
            leg,
            address(9),
        );
        let messages = context.effects.drain_messages();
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
        AntiEntropy::new_step(&context.members, address(1), sender, head(1, BOTH, HASH)).plan
    };
    assert_eq!(begin(&context, sender), []);
    let earlier = Origin {
        generation: STRANGER.generation,
        ..sender
    };
    let origin = sender.id;
    let all = Planned::Delta { origin, after: 0 };
    assert_eq!(begin(&context, earlier), [all]);
    let now = context.env.now;
    context
        .members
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
        sync().answer(
            &context.env,
            &context.members,
            &mut context.effects,
            leg,
            address(9),
        );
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
    let before = leg.before_delta(&context.members, &delta);
    let mut room = crate::base::memory_budget::MemoryBudget::of(1400);
    let (taken, _) = sync.accept(
        &context.env,
        &mut context.members,
        &mut context.effects,
        IncomingDelta {
            delta: &delta,
            sent: Sent::InParts,
            is_pruned: false,
        },
        &mut room,
    );
    leg.applied(&context.env, &context.members, &delta, before, taken);
    assert!(leg.brought_new > 0);
    assert_eq!(
        sync.conclude(
            &context.env,
            &context.members,
            &context.path_mtu,
            &mut context.effects,
            &mut leg,
            0.0
        ),
        JoinProgress::Advanced
    );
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
    sync.answer(
        &context.env,
        &context.members,
        &mut context.effects,
        leg,
        address(9),
    );
    assert!(sync.is_behind());
    let asked = context.effects.drain_messages().last();
    assert!(matches!(asked, Some(Outgoing::Syn { to }) if to == Receiver::Member(peer)));
}
