//! Tests of how exchange steps are answered.

use core::assert_matches;

use super::*;
use crate::model::member_log::attribute::Declared;
use crate::model::membership::Region;
use crate::protocol::anti_entropy::accept::IncomingDelta;
use crate::protocol::anti_entropy::staging::Sent;
use crate::protocol::anti_entropy::step::testing::{STRANGER, head, step, summary};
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
fn only_a_log_request_outside_an_exchange_counts_as_a_repair_request() {
    let mut context = context(|_| ());
    let (sync, id) = (sync(), context.learn(1));
    let mut asks = |number, item: Item<'_>| {
        let mut step = step(&context, number, BOTH, HASH);
        sync.on_item(
            &context.env,
            &context.members,
            &mut context.effects,
            &mut step,
            item,
        );
        step.is_repair_request()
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
        let mut step = step(&context, 1, BOTH, HASH);
        sync.on_item(
            &context.env,
            &context.members,
            &mut context.effects,
            &mut step,
            Item::Complete(Region::ALL),
        );
        sync.conclude(
            &context.env,
            &context.members,
            &context.path_mtu,
            &mut context.effects,
            &mut step,
            0.0,
        );
        sync.answer(
            &context.env,
            &context.members,
            &mut context.effects,
            step,
            address(9),
        );
        let max = context
            .effects
            .drain_messages()
            .find_map(|message| match message {
                Outgoing::Answer(answer) => Some(answer.max),
                _ => None,
            });
        max.unwrap()
    };
    let max: Vec<u32> = (0..100).map(|_| joins()).collect();
    let full = max
        .iter()
        .take_while(|max| **max == MAX_STEP_DATAGRAMS)
        .count();
    assert!((20..90).contains(&full), "{full}");
    assert!(max[full..].iter().all(|max| *max == 1));
    sync.begin_round();
    let mut step = step(&context, 1, BOTH, HASH);
    sync.conclude(
        &context.env,
        &context.members,
        &context.path_mtu,
        &mut context.effects,
        &mut step,
        0.0,
    );
    assert_eq!(
        sync.max_datagrams_for(&context.env, &context.members, &step),
        MAX_STEP_DATAGRAMS
    );
}

#[test]
fn a_large_cluster_splits_hash_regions_only_in_the_first_two_exchange_steps() {
    let explains = |members: u16| {
        let mut context = context(|_| ());
        for member in 1..=members {
            context.learn(member);
        }
        let legs = 1..LAST_EXCHANGE_STEP;
        let explained = legs.filter(|number| {
            let mut step = step(&context, *number, BOTH, HASH);
            sync().conclude(
                &context.env,
                &context.members,
                &context.path_mtu,
                &mut context.effects,
                &mut step,
                0.0,
            );
            step.plan
                .iter()
                .any(|planned| matches!(planned, Planned::Split(_)))
        });
        explained.collect::<Vec<_>>()
    };
    assert_eq!(explains(300), [1, 2]);
    assert_eq!(explains(100), [1, 2, 3, 4, 5, 6]);
}

#[test]
fn stranger_is_answered_and_its_log_requested_once() {
    let mut context = context(|_| ());
    let (mut sync, hash) = (sync(), context.members.table.hash());
    let ask = Planned::WantUnknown(STRANGER.id.prefix());
    for has_own_summary in [false, true] {
        let mut step = step(&context, 1, BOTH, hash);
        if has_own_summary {
            let theirs = summary(hash, STRANGER.id, STRANGER.generation, 1);
            sync.on_item(
                &context.env,
                &context.members,
                &mut context.effects,
                &mut step,
                Item::Summary(theirs),
            );
        }
        sync.conclude(
            &context.env,
            &context.members,
            &context.path_mtu,
            &mut context.effects,
            &mut step,
            0.0,
        );
        sync.answer(
            &context.env,
            &context.members,
            &mut context.effects,
            step,
            address(9),
        );
        assert_eq!(answers(&mut context), [(2, Vec::from([ask]))]);
    }
}

#[test]
fn unknown_pull_peer_triggers_one_exchange_per_round() {
    let mut context = context(|_| ());
    let (mut sync, hash) = (sync(), context.members.table.hash());
    let mut contacted = |is_round| {
        if is_round {
            sync.begin_round();
        }
        let step = step(&context, 1, ModeTag::Pull, hash);
        sync.answer(
            &context.env,
            &context.members,
            &mut context.effects,
            step,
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
    assert_eq!(contacted(false), [true, false]);
    assert_eq!(contacted(false), [false]);
    assert_eq!(contacted(true), [true, false]);
}

#[test]
fn removed_or_outdated_sender_gets_its_own_log() {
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
fn last_step_is_not_answered() {
    let mut context = context(|_| ());
    for number in 2..=LAST_EXCHANGE_STEP {
        let mut step = step(&context, number, BOTH, HASH);
        step.plan.push(Planned::Want(OWN));
        sync().answer(
            &context.env,
            &context.members,
            &mut context.effects,
            step,
            address(9),
        );
    }
    let legs: Vec<u8> = answers(&mut context)
        .iter()
        .map(|(step, _)| *step)
        .collect();
    assert_eq!(legs, (3..=LAST_EXCHANGE_STEP).collect::<Vec<_>>());
}

#[test]
fn rest_of_a_truncated_log_is_requested() {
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
    let mut step = step(&context, 2, BOTH, HASH);
    step.head.extent = Extent::Truncated;
    let before = step.before_delta(&context.members, &delta);
    let mut budget = crate::base::memory_budget::MemoryBudget::of(1400);
    let (outcome, _) = sync.accept(
        &context.env,
        &mut context.members,
        &mut context.effects,
        IncomingDelta {
            delta: &delta,
            sent: Sent::InParts,
            is_pruned: false,
        },
        &mut budget,
    );
    step.applied(&context.env, &context.members, &delta, before, outcome);
    assert!(step.new_bytes > 0);
    assert_eq!(
        sync.conclude(
            &context.env,
            &context.members,
            &context.path_mtu,
            &mut context.effects,
            &mut step,
            0.0
        ),
        JoinProgress::Advanced
    );
    assert_eq!(step.plan, [Planned::Want(id)]);
}

#[test]
fn a_node_that_is_behind_asks_another_peer_at_once() {
    let mut context = context(|_| ());
    let mut sync = sync();
    let peer = context.learn(2);
    let mut step = step(&context, 2, BOTH, HASH);
    step.head.extent = Extent::Last;
    (step.received_bytes, step.new_bytes) = (1000, 1000);
    sync.answer(
        &context.env,
        &context.members,
        &mut context.effects,
        step,
        address(9),
    );
    assert!(sync.is_behind());
    let requested = context.effects.drain_messages().last();
    assert_matches!(requested, Some(Outgoing::Syn { to }) if to == Receiver::Member(peer));
}
