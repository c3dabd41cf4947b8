//! Tests of `Push` in isolation: which updates are forwarded.

use super::*;
use crate::model::member_log::attribute::{Declared, STATUS};
use crate::model::member_log::log::Log;
use crate::protocol::testing::{Context, at, context, generation, log_of};

fn whole(log: &Log, origin: NodeId) -> Delta<'_> {
    Delta {
        origin,
        generation: log.generation(),
        after: 0,
        upto: log.frontier(),
        frontier: log.frontier(),
        floor: log.floor(),
        entries: log.after(0).rest(),
    }
}

#[test]
fn push_is_forwarded_once_per_tree() {
    let mut context = context(|_| {});
    let origin = context.learn(9);
    let mut log = log_of(generation(), 9, Declared::Up);
    let earlier = log.clone();
    let updates = whole(&earlier, origin);
    assert!(mark_forwarded(
        &context.env,
        &mut context.members,
        0,
        &updates,
        false
    ));
    assert!(
        !mark_forwarded(&context.env, &mut context.members, 0, &updates, false),
        "repeated"
    );
    assert!(
        mark_forwarded(&context.env, &mut context.members, 1, &updates, false),
        "another tree"
    );
    assert!(
        !mark_forwarded(&context.env, &mut context.members, 200, &updates, false),
        "no tree"
    );

    log.write(1, b"k", Some(b"v"));
    let later = whole(&log, origin);
    assert!(
        !mark_forwarded(&context.env, &mut context.members, 0, &later, false),
        "not held"
    );
    context
        .members
        .table
        .apply(origin, context.env.now, &log.delta_after(0));
    assert!(mark_forwarded(
        &context.env,
        &mut context.members,
        0,
        &later,
        false
    ));
    assert!(
        !mark_forwarded(&context.env, &mut context.members, 1, &updates, false),
        "the update is no longer new"
    );
}

#[test]
fn applied_delta_is_forwarded_even_if_outdated() {
    let mut context = context(|_| {});
    let origin = context.learn(9);
    let mut log = log_of(generation(), 9, Declared::Joining);
    let earlier = log.clone();
    log.write(1, b"k", Some(b"v"));
    context
        .members
        .table
        .apply(origin, context.env.now, &log.delta_after(0));
    let updates = whole(&earlier, origin);
    assert!(!mark_forwarded(
        &context.env,
        &mut context.members,
        0,
        &updates,
        false
    ));
    assert!(mark_forwarded(
        &context.env,
        &mut context.members,
        0,
        &updates,
        true
    ));
}

/// The origins and start versions of the queued pushes.
fn pushed(context: &mut Context) -> Vec<(NodeId, u64)> {
    let pushed = context
        .effects
        .drain_messages()
        .filter_map(|message| match message {
            Outgoing::Push { updates, .. } => Some(updates),
            _ => None,
        });
    pushed.flatten().collect()
}

const HEAD: PushHead = PushHead {
    tree: 0,
    segment: Segment::ALL,
};

#[test]
fn forwarding_does_not_suppress_local_writes() {
    let mut context = context(|_| {});
    let (own, origin) = (context.env.own_id, context.learn(9));
    let (mut push, votes) = (Push::default(), Votes::default());
    context
        .effects
        .publish(&context.env, &mut context.members, b"first", Some(b"value"));
    context.effects.publish(
        &context.env,
        &mut context.members,
        b"second",
        Some(b"value"),
    );
    let log = log_of(generation(), 9, Declared::Up);
    let mut arrived = Arrived::default();
    arrived.forward(&whole(&log, origin));
    push.on_push(
        &context.env,
        &context.members,
        &mut context.effects,
        &votes,
        HEAD,
        arrived,
    );
    assert!(pushed(&mut context).contains(&(origin, 0)));
    assert_eq!(context.effects.timers.next(), Some(at(2)));
    context.env.now = at(2);
    push.flush(
        &context.env,
        &context.members,
        &mut context.effects,
        &votes,
        false,
    );
    assert!(pushed(&mut context).contains(&(own, 0)), "both writes");
}

#[test]
fn early_delta_is_forwarded_after_repair() {
    let mut context = context(|_| {});
    let origin = context.learn(9);
    let (mut push, votes) = (Push::default(), Votes::default());
    let mut log = log_of(generation(), 9, Declared::Up);
    log.write(1, b"first", Some(b"value"));
    log.write(1, b"second", Some(b"value"));
    let early = Delta {
        after: 3,
        entries: log.after(3).rest(),
        ..whole(&log, origin)
    };
    let mut arrived = Arrived::default();
    arrived.forward_later(HEAD, &early);
    push.on_push(
        &context.env,
        &context.members,
        &mut context.effects,
        &votes,
        HEAD,
        arrived,
    );
    push.forward_early(&context.env, &context.members, &mut context.effects, &votes);
    assert_eq!(pushed(&mut context), []);
    context
        .members
        .table
        .apply(origin, context.env.now, &log.delta_after(0));
    push.forward_early(&context.env, &context.members, &mut context.effects, &votes);
    assert!(pushed(&mut context).contains(&(origin, 3)));
    push.forward_early(&context.env, &context.members, &mut context.effects, &votes);
    assert_eq!(pushed(&mut context), [], "once");
    for _ in 0..200 {
        let mut arrived = Arrived::default();
        arrived.forward_later(HEAD, &early);
        push.on_push(
            &context.env,
            &context.members,
            &mut context.effects,
            &votes,
            HEAD,
            arrived,
        );
    }
    assert_eq!(push.early.len(), MAX_EARLY_DELTAS);
}

/// The number of trees with a queued push.
fn trees(context: &mut Context) -> usize {
    let trees = context
        .effects
        .drain_messages()
        .map(|message| match message {
            Outgoing::Push { tree, .. } => tree,
            other => panic!("{other:?}"),
        });
    let mut trees: Vec<u8> = trees.collect();
    trees.sort_unstable();
    trees.dedup();
    trees.len()
}

#[test]
fn joining_node_pushes_its_log_once_it_is_up() {
    for (uses_single_tree, up) in [(false, 2), (true, 1)] {
        let mut context = context(|_| {});
        for member in 2..10 {
            context.learn(member);
        }
        let (mut push, votes) = (Push::default(), Votes::default());
        let declared = [Declared::Joining, Declared::Up].map(|declared| {
            context.effects.publish(
                &context.env,
                &mut context.members,
                STATUS,
                Some(declared.encode()),
            );
            push.flush(
                &context.env,
                &context.members,
                &mut context.effects,
                &votes,
                uses_single_tree,
            );
            trees(&mut context)
        });
        assert_eq!(declared, [0, up]);
    }
}

#[test]
fn a_large_cluster_churns_while_more_logs_change_than_a_node_remembers() {
    let churns = |members: u16, changes: u16| {
        let mut context = context(|_| ());
        for number in 2..=members {
            let id = context.learn(number);
            if number <= changes + 1 {
                context.members.recent_changes.record(id, context.env.now);
            }
        }
        let churned = context.members.is_churning(&context.env);
        context.env.now = at(5000);
        assert!(
            !context.members.is_churning(&context.env),
            "that was long ago"
        );
        churned
    };
    assert_eq!(
        [(100, 40), (300, 20), (300, 40)].map(|(m, c)| churns(m, c)),
        [false, false, true]
    );
}

#[test]
fn new_node_is_announced_by_peers_that_answered_it() {
    let mut context = context(|_| {});
    let met = [7, 3, 5].map(|member| context.learn(member));
    for member in 10..60 {
        context.learn(member);
    }
    let (mut push, votes) = (Push::default(), Votes::default());
    context.effects.publish(
        &context.env,
        &mut context.members,
        STATUS,
        Some(Declared::Joining.encode()),
    );
    for id in met {
        push.record_announcer(&context.env, &context.members, id);
    }
    let mut receivers = |context: &mut Context, key, value| {
        context
            .effects
            .publish(&context.env, &mut context.members, key, Some(value));
        push.flush(
            &context.env,
            &context.members,
            &mut context.effects,
            &votes,
            false,
        );
        let pushed = context
            .effects
            .drain_messages()
            .map(|message| match message {
                Outgoing::Push { delegation, .. } => delegation,
                other => panic!("{other:?}"),
            });
        pushed.collect::<Vec<Delegation>>()
    };
    let first = receivers(&mut context, STATUS, Declared::Up.encode());
    assert_eq!(
        first,
        [met[1], met[2]].map(full_delegation),
        "the latest two"
    );
    let later = receivers(&mut context, b"key", b"value");
    assert!(later.len() > 10, "the members know it now");
}
