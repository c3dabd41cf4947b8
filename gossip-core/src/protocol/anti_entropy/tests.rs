//! Tests of `AntiEntropy` in isolation: accepting deltas, and advertising changes.

use std::vec::Vec;

use super::accept::IncomingDelta;
use super::staging::Sent;
use super::*;
use crate::api::config::{Config, Mode};
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::memory_budget::MemoryBudget;
use crate::base::time::UnixTime;
use crate::model::member_log::attribute::{
    Declared, MAX_VOTES, PublishedVote, VOTES, decode_votes, encode_votes,
};
use crate::model::member_log::log::Log;
use crate::model::membership::change::MemberChange;
use crate::protocol::testing::{Context, WALL, context, generation, log_of};
use crate::wire::message::Delta;

const ORIGIN: NodeId = NodeId::from_u64(7);

fn whole(log: &Log) -> Delta<'_> {
    Delta {
        origin: ORIGIN,
        generation: log.generation(),
        after: 0,
        upto: log.frontier(),
        frontier: log.frontier(),
        floor: log.floor(),
        entries: log.after(0).rest(),
    }
}

fn accept(context: &mut Context, delta: &Delta<'_>) -> (DeltaOutcome, Option<MemberChange>) {
    let mut sync = AntiEntropy::default();
    let mut budget = MemoryBudget::of(delta.entries.len());
    sync.accept(
        &context.env,
        &mut context.members,
        &mut context.effects,
        IncomingDelta {
            delta,
            sent: Sent::Alone,
            is_pruned: false,
        },
        &mut budget,
    )
}

/// A datagram that contains only votes is short, so its memory budget is small.
#[test]
fn memory_budget_admits_a_new_member_with_all_its_votes() {
    let mut context = context(|_| {});
    let votes: Vec<PublishedVote> = (1..)
        .map(|subject| PublishedVote {
            subject: NodeId::from_u64(subject),
            generation: Generation::ZERO,
            frontier: 0,
            age: 0,
        })
        .take(MAX_VOTES)
        .collect();
    let mut log = Log::new(generation());
    log.write(0, VOTES, Some(&encode_votes(votes.iter(), usize::MAX)));
    let (outcome, change) = accept(&mut context, &whole(&log));
    assert_eq!(outcome, DeltaOutcome::Done);
    let change = change.unwrap();
    assert!(change.is_new);
    assert_eq!(decode_votes(&change.votes).count(), MAX_VOTES);
}

#[test]
fn a_generation_too_far_ahead_is_refused() {
    let mut context = context(|_| {});
    let ahead = context.env.config.max_clock_skew.as_millis();
    let millis = WALL.as_millis() + u64::try_from(ahead).unwrap() + 1;
    let absurd = Generation::new(Stamp::at(UnixTime::from_millis(millis)));
    let log = log_of(absurd, 2, Declared::Up);
    let (outcome, change) = accept(&mut context, &whole(&log));
    assert_eq!((outcome, change.is_none()), (DeltaOutcome::Done, true));
    assert_eq!(context.effects.metrics.refused_skew, 1);
    assert!(context.members.table.get(ORIGIN).is_none());
}

/// Otherwise a node would not forward it in a tree in which it had forwarded the older one.
#[test]
fn an_updated_log_is_forwarded_again_on_every_push_tree() {
    let mut context = context(|_| {});
    let mut log = log_of(generation(), 2, Declared::Up);
    accept(&mut context, &whole(&log));
    context
        .members
        .table
        .get_mut(ORIGIN)
        .unwrap()
        .assume_served(3);
    log.write(1, b"k", Some(b"v"));
    accept(&mut context, &whole(&log)).1.unwrap();
    assert_eq!(context.members.table.get(ORIGIN).unwrap().served(), 0);
}

#[test]
fn push_mode_advertising_period_follows_size_and_loss() {
    let rounds = |members: u16, fanout, loss| {
        let mut context = context(|config: &mut Config| {
            config.mode = Mode::Push;
            config.fanout = fanout;
        });
        for number in 2..=members {
            context.learn(number);
        }
        let lasts = AntiEntropy::default().advertising_period(
            &context.env,
            &context.members,
            context.env.now,
            loss,
        );
        lasts.as_secs_f64() / context.env.config.interval.as_secs_f64()
    };
    // ln(100 * 1000) / 3 and / 1.5.
    assert!((rounds(100, 3, 0.0) - 4.0).abs() < 1e-9);
    assert!((rounds(100, 3, 0.5) - 7.675).abs() < 0.01);
    assert!((rounds(1000, 3, 0.5) - 9.21).abs() < 0.01);
    assert!((rounds(1000, 1, 1.0) - 60.0).abs() < 1e-9);
    assert!((rounds(1, 16, f64::NAN) - 60.0).abs() < 1e-9);
}
