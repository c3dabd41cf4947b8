//! Tests of `Local` in isolation: joining, leaving, refutation, name conflicts, attributes and
//! agreement.

use core::assert_matches;
use core::net::SocketAddr;
use std::vec::Vec;

use super::lifecycle::request_new_generation;
use super::*;
use crate::api::command::CommandError;
use crate::api::config::Config;
use crate::api::event::{Event, JoinCause};
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
use crate::base::time::UnixTime;
use crate::context::{Outgoing, Timer};
use crate::model::member_log::attribute::{ADDRESS, PublishedVote, encode_address};
use crate::model::member_log::log::Log;
use crate::protocol::testing::{Context, OWN, WALL, address, at, context, generation};
use crate::wire::message::Delta;
use name_conflict::NameClaim;

/// Another node of this node's name.
const RIVAL: Origin = Origin {
    id: OWN,
    generation: Generation::ZERO,
};

/// A node that is up, and its context with no pending effects.
fn up() -> (Local, Context) {
    let mut context = context(|config: &mut Config| config.bootstrap = true);
    let mut local = Local::new();
    local.begin_joining(
        &context.env,
        &mut context.members,
        &context.clocks,
        &mut context.effects,
    );
    drain_effects(&mut context);
    (local, context)
}

/// Drains the destinations of name claims, and the events.
fn drain_effects(context: &mut Context) -> (Vec<SocketAddr>, Vec<Event>) {
    let claims = context
        .effects
        .drain_messages()
        .map(|message| match message {
            Outgoing::NameClaim { to } => to.address().unwrap(),
            other => panic!("{other:?}"),
        });
    (claims.collect(), context.effects.drain_events().collect())
}

#[test]
fn a_nodes_join_time_follows_the_clocks_of_its_peers() {
    let mut context = context(|config| config.bootstrap = true);
    let peer = context.learn(2);
    let Context {
        env,
        members,
        clocks,
        effects,
        ..
    } = &mut context;
    let later = UnixTime::from_millis(WALL.as_millis() + 30_000);
    clocks.on_peer_clock(env, members, effects, (peer, env.generation), later);
    Local::new().announce(env, members, clocks, effects);
    assert_eq!(members.table.get(OWN).unwrap().up_since(), Some(later));
}

/// The generation of a process that started `millis` milliseconds after this one.
fn started_after(millis: u64) -> Generation {
    let time = UnixTime::from_millis(WALL.as_millis() + millis);
    Generation::new(Stamp::at(time))
}

/// Delivers a log under this node's name that it did not write.
fn serve_own_log(local: &mut Local, context: &mut Context, generation: Generation, port: u16) {
    let mut log = Log::new(generation);
    log.write(0, ADDRESS, Some(&encode_address(address(port))));
    let delta = Delta {
        origin: OWN,
        generation,
        after: 0,
        upto: 1,
        frontier: 1,
        floor: 0,
        entries: log.after(0).rest(),
    };
    local.on_own_delta(
        &context.env,
        &mut context.members,
        &mut context.effects,
        &delta,
    );
}

fn frontier(context: &Context) -> u64 {
    context.members.known(OWN).1
}

#[test]
fn a_bootstrap_node_without_seeds_is_up_at_once_and_announces_itself_once() {
    let mut context = context(|config: &mut Config| config.bootstrap = true);
    let mut local = Local::new();
    local.begin_joining(
        &context.env,
        &mut context.members,
        &context.clocks,
        &mut context.effects,
    );
    assert_eq!(local.standing(), Standing::Up);
    let (_, events) = drain_effects(&mut context);
    assert_eq!(events, []);
    local.emit_joined(&context.members, &mut context.effects);
    let joined = Event::Joined {
        members: 0,
        cause: JoinCause::NoSeeds,
    };
    assert_eq!(drain_effects(&mut context).1, [joined]);
    local.announce(
        &context.env,
        &mut context.members,
        &context.clocks,
        &mut context.effects,
    );
    local.on_announce_due(
        &context.env,
        &mut context.members,
        &context.clocks,
        &mut context.effects,
    );
    local.emit_joined(&context.members, &mut context.effects);
    assert_eq!(drain_effects(&mut context).1, []);
    assert!(
        !context
            .effects
            .timers
            .take_due(Timer::Announce, at(1_000_000))
    );
}

#[test]
fn a_node_with_seeds_waits_three_intervals_or_until_the_table_is_learned() {
    let seeds = [address(2), address(3)];
    let mut context = context(|config: &mut Config| config.seeds = seeds.into());
    context.env.config.bootstrap = true;
    let mut local = Local::new();
    local.begin_joining(
        &context.env,
        &mut context.members,
        &context.clocks,
        &mut context.effects,
    );
    assert_eq!(local.standing(), Standing::Joining);
    assert_eq!(context.effects.timers.next(), Some(at(3_000)));
    local.retry_seed_at(&mut context.effects, at(50));
    local.on_join_progress(&context.env, &mut context.effects);
    assert_eq!(context.effects.timers.next(), Some(at(50)));
    context.env.now = at(50);
    local.on_announce_due(
        &context.env,
        &mut context.members,
        &context.clocks,
        &mut context.effects,
    );
    assert_eq!(local.standing(), Standing::Joining, "it asks a seed again");
    let contacted: Vec<Outgoing> = context.effects.drain_messages().collect();
    assert_matches!(&contacted[..], [Outgoing::Syn { to }] if seeds.contains(&to.address().unwrap()),
        "{contacted:?}"
    );
    assert_eq!(context.effects.timers.next(), Some(at(3_050)));
    local.on_announce_due(
        &context.env,
        &mut context.members,
        &context.clocks,
        &mut context.effects,
    );
    assert_eq!(local.standing(), Standing::Up);
}

#[test]
fn a_joining_node_asks_all_seeds_and_in_a_large_cluster_each_in_its_turn() {
    let seeds = [address(2), address(3), address(4)];
    let mut context = context(|config: &mut Config| config.seeds = seeds.into());
    let mut local = Local::new();
    local.begin_joining(
        &context.env,
        &mut context.members,
        &context.clocks,
        &mut context.effects,
    );
    let mut contacted = |context: &mut Context| -> Vec<_> {
        local.contact_seeds(&context.env, &context.members, &mut context.effects);
        let messages = context.effects.drain_messages();
        let contacted = messages.filter_map(|message| match message {
            Outgoing::Syn { to } => to.address(),
            _ => None,
        });
        contacted.collect()
    };
    assert_eq!(contacted(&mut context), seeds);
    for member in 1..=256 {
        context.learn(member);
    }
    let mut in_turn: Vec<_> = (0..3).flat_map(|_| contacted(&mut context)).collect();
    in_turn.sort_unstable();
    assert_eq!(in_turn, seeds);
}

/// The join cause that a node reports after `happens`.
fn joined_after(happens: impl FnOnce(&mut Local, &mut Context)) -> JoinCause {
    let mut context = context(|config: &mut Config| config.seeds = [address(2)].into());
    context.env.config.bootstrap = true;
    let mut local = Local::new();
    local.begin_joining(
        &context.env,
        &mut context.members,
        &context.clocks,
        &mut context.effects,
    );
    happens(&mut local, &mut context);
    local.announce(
        &context.env,
        &mut context.members,
        &context.clocks,
        &mut context.effects,
    );
    local.emit_joined(&context.members, &mut context.effects);
    match drain_effects(&mut context).1[..] {
        [Event::Joined { cause, .. }] => cause,
        ref other => panic!("{other:?}"),
    }
}

#[test]
fn joined_event_reports_its_cause() {
    let silent = joined_after(|_, _| {});
    assert_eq!(silent, JoinCause::NoAnswer);
    let answered = joined_after(|local, _| local.on_answer());
    assert_eq!(answered, JoinCause::Incomplete);
    let learned = joined_after(|local, context| {
        local.on_learned(
            &context.env,
            &mut context.members,
            &context.clocks,
            &mut context.effects,
        )
    });
    assert_eq!(learned, JoinCause::Learned);
}

#[test]
fn progress_extends_a_join_up_to_thirty_intervals() {
    let mut context = context(|config: &mut Config| config.seeds = [address(2)].into());
    let mut local = Local::new();
    local.begin_joining(
        &context.env,
        &mut context.members,
        &context.clocks,
        &mut context.effects,
    );
    for second in [2, 4, 6, 26, 28, 29] {
        context.env.now = at(second * 1000);
        local.on_join_progress(&context.env, &mut context.effects);
        let due = (second + 3).min(30) * 1000;
        assert_eq!(context.effects.timers.next(), Some(at(due)));
    }
}

#[test]
fn a_node_repeats_its_departure_and_then_clears_all_timers() {
    let (mut local, mut context) = up();
    let before = frontier(&context);
    local.leave(&context.env, &mut context.effects);
    local.declare_leaving(&context.env, &mut context.members, &mut context.effects);
    let pushes = core::iter::from_fn(|| {
        context.env.now = context.effects.timers.next()?;
        let step = local.on_leave_due(&context.env, &mut context.members, &mut context.effects);
        (step == LeaveStep::Push).then_some(local.standing())
    });
    assert_eq!(pushes.collect::<Vec<_>>(), [Standing::Leaving; 3]);
    assert!(local.has_left());
    assert_eq!(context.effects.timers.next(), None);
    assert_eq!(drain_effects(&mut context).1, [Event::LeaveCompleted]);
    assert_eq!(frontier(&context), before + 2, "leaving, and left");
}

#[test]
fn only_a_valid_vote_is_refuted() {
    let (mut local, mut context) = up();
    let vote = |context: &Context| PublishedVote {
        subject: OWN,
        generation: context.env.generation,
        frontier: frontier(context),
        age: 0,
    };
    let first = vote(&context);
    local.refute(
        &context.env,
        &mut context.members,
        &mut context.effects,
        &first,
    );
    assert_eq!(frontier(&context), first.frontier + 1);
    local.refute(
        &context.env,
        &mut context.members,
        &mut context.effects,
        &first,
    );
    assert_eq!(frontier(&context), first.frontier + 1, "it is void");
    let of_another_generation = PublishedVote {
        generation: Generation::ZERO,
        ..vote(&context)
    };
    local.refute(
        &context.env,
        &mut context.members,
        &mut context.effects,
        &of_another_generation,
    );
    assert_eq!(frontier(&context), first.frontier + 1);
    assert_eq!(context.effects.metrics.refutations, 1);
    assert!(!context.effects.stale.generation);

    let from_beyond = PublishedVote {
        frontier: u64::MAX,
        ..vote(&context)
    };
    local.refute(
        &context.env,
        &mut context.members,
        &mut context.effects,
        &from_beyond,
    );
    assert!(
        context.effects.stale.generation,
        "no write would void this vote"
    );
}

#[test]
fn removed_node_writes_above_its_tombstone() {
    let (mut local, mut context) = up();
    let generation = context.env.generation;
    let mut removed = context.members.own_log(&context.env).unwrap().clone();
    removed.make_tombstone(0);
    let version = removed.frontier();
    let mut tombstone = Delta {
        origin: OWN,
        generation,
        after: 0,
        upto: version,
        frontier: version,
        floor: version,
        entries: removed.entries().rest(),
    };
    local.on_own_delta(
        &context.env,
        &mut context.members,
        &mut context.effects,
        &tombstone,
    );
    local.on_own_delta(
        &context.env,
        &mut context.members,
        &mut context.effects,
        &tombstone,
    );
    assert_eq!(frontier(&context), version + 1, "once is enough");
    assert!(!context.effects.stale.generation);
    // This node's log never reached that version, so the tombstone is forged.
    (tombstone.frontier, tombstone.upto, tombstone.floor) = (version * 9, version * 9, version * 9);
    local.on_own_delta(
        &context.env,
        &mut context.members,
        &mut context.effects,
        &tombstone,
    );
    assert_eq!(frontier(&context), version + 1);
    assert!(context.effects.stale.generation);
}

#[test]
fn raised_generation_exceeds_all_known_and_keeps_the_log() {
    let (_, mut context) = up();
    attributes::set(
        &context.env,
        &mut context.members,
        &mut context.effects,
        b"k",
        Some(b"v"),
    )
    .unwrap();
    let remembered = started_after(30_000);
    request_new_generation(
        &context.env,
        &context.members,
        &mut context.effects,
        remembered,
    );
    assert!(context.effects.stale.generation);
    raise_generation(&mut context.env, &mut context.members, &mut context.effects);
    assert!(context.env.generation > remembered);
    assert!(context.env.incarnation_start < remembered);
    assert_eq!(
        context.members.own_log(&context.env).unwrap().get(b"k"),
        Some(&b"v"[..])
    );

    context.effects.stale.generation = false;
    request_new_generation(
        &context.env,
        &context.members,
        &mut context.effects,
        started_after(1_000_000_000),
    );
    assert!(!context.effects.stale.generation, "it lies too far ahead");
    assert_eq!(context.effects.metrics.refused_skew, 1);
    assert_matches!(drain_effects(&mut context).1[..], [Event::ClockSkew { .. }]);
}

#[test]
fn newer_own_log_from_this_address_raises_the_generation() {
    let (mut local, mut context) = up();
    serve_own_log(&mut local, &mut context, started_after(1_000), 1);
    assert!(context.effects.stale.generation);
    assert_eq!(drain_effects(&mut context).0, []);
}

#[test]
fn a_newer_copy_of_the_own_log_raises_the_generation_if_its_address_stays_silent() {
    let (mut local, mut context) = up();
    let remembered = started_after(1_000);
    serve_own_log(&mut local, &mut context, remembered, 2);
    serve_own_log(&mut local, &mut context, remembered, 2);
    serve_own_log(&mut local, &mut context, remembered, 3);
    assert_eq!(
        drain_effects(&mut context).0,
        [address(2)],
        "one is asked, once"
    );
    assert!(!context.effects.stale.generation);
    context.env.now = at(2_000);
    assert!(
        context
            .effects
            .timers
            .take_due(Timer::NameConflict, at(2_000))
    );
    local.on_name_conflict_due(&context.env, &context.members, &mut context.effects);
    assert!(context.effects.stale.generation);
    serve_own_log(&mut local, &mut context, remembered, 3);
    assert_eq!(drain_effects(&mut context).0, [address(3)], "now the other");
}

/// A log with this node's previous address needs no new generation unless it is ahead.
#[test]
fn same_generation_from_another_address_is_raised_only_if_ahead() {
    for more in [0, 1] {
        let (mut local, mut context) = up();
        let mut log = Log::new(context.env.generation);
        for _ in 0..frontier(&context) + more {
            log.write(0, ADDRESS, Some(&encode_address(address(2))));
        }
        let delta = Delta {
            origin: OWN,
            generation: log.generation(),
            after: 0,
            upto: log.frontier(),
            frontier: log.frontier(),
            floor: 0,
            entries: log.after(0).rest(),
        };
        local.on_own_delta(
            &context.env,
            &mut context.members,
            &mut context.effects,
            &delta,
        );
        context
            .effects
            .publish(&context.env, &mut context.members, b"meanwhile", Some(b"1"));
        local.on_name_conflict_due(&context.env, &context.members, &mut context.effects);
        assert_eq!(context.effects.stale.generation, more > 0);
    }
}

#[test]
fn the_older_node_in_a_name_conflict_answers_each_claim_and_reports_once() {
    let (mut local, mut context) = up();
    let younger = started_after(1_000);
    let contested = Event::NameContested {
        address: address(2),
    };
    local.on_name_claim(
        &context.env,
        &mut context.effects,
        address(2),
        RIVAL,
        younger,
    );
    let first = drain_effects(&mut context);
    assert_eq!(first, ([address(2)].into(), [contested].into()));
    local.on_name_claim(
        &context.env,
        &mut context.effects,
        address(2),
        RIVAL,
        younger,
    );
    assert_eq!(
        drain_effects(&mut context),
        ([address(2)].into(), [].into())
    );
    assert_eq!(local.standing(), Standing::Up);
}

#[test]
fn the_younger_node_in_a_name_conflict_repeats_its_claim_and_stops() {
    let (mut local, mut context) = up();
    context.env.incarnation_start = started_after(1_000);
    let claim = local.on_name_claim(
        &context.env,
        &mut context.effects,
        address(2),
        RIVAL,
        generation(),
    );
    assert_eq!(claim, NameClaim::Unproven);
    assert_eq!(
        drain_effects(&mut context),
        ([address(2)].into(), [].into())
    );
    local.on_rival_proved(&mut context.effects, address(3), RIVAL);
    assert!(!local.has_left(), "somebody else has echoed a token");
    local.on_rival_proved(&mut context.effects, address(2), RIVAL);
    let conflict = Event::IdentityConflict {
        address: address(2),
    };
    assert_eq!(
        drain_effects(&mut context),
        ([address(2)].into(), [conflict].into())
    );
    assert!(local.has_left());
    assert_eq!(context.effects.timers.next(), None);
}

#[test]
fn lower_address_wins_a_tied_name_conflict() {
    for (ours, keeps) in [(1, true), (3, false)] {
        let (mut local, mut context) = up();
        context.env.address = address(ours);
        let together = context.env.incarnation_start;
        let claim = local.on_name_claim(
            &context.env,
            &mut context.effects,
            address(2),
            RIVAL,
            together,
        );
        assert_eq!(claim == NameClaim::Answered, keeps);
        local.on_rival_proved(&mut context.effects, address(2), RIVAL);
        assert_eq!(!local.has_left(), keeps);
    }
}

#[test]
fn a_state_over_its_limit_may_shrink_but_not_grow() {
    let (_, mut context) = up();
    attributes::set(
        &context.env,
        &mut context.members,
        &mut context.effects,
        b"k",
        Some(&[0; 900]),
    )
    .unwrap();
    context.env.config.max_state = 500;
    let grown = attributes::set(
        &context.env,
        &mut context.members,
        &mut context.effects,
        b"l",
        Some(b"v"),
    );
    assert_matches!(grown, Err(CommandError::StateFull { .. }));
    attributes::set(
        &context.env,
        &mut context.members,
        &mut context.effects,
        b"k",
        Some(&[0; 800]),
    )
    .unwrap();
    attributes::set(
        &context.env,
        &mut context.members,
        &mut context.effects,
        b"nothing",
        None,
    )
    .unwrap();
    attributes::set(
        &context.env,
        &mut context.members,
        &mut context.effects,
        b"k",
        None,
    )
    .unwrap();
    assert_eq!(
        context.members.own_log(&context.env).unwrap().get(b"k"),
        None
    );
}

#[test]
#[ignore = "long"]
fn oldest_tombstones_are_collected_to_fit_attributes() {
    let (_, mut context) = up();
    context.env.config.max_state = 1024;
    for n in 0..2000_u32 {
        let key = std::format!("job/{n}");
        attributes::set(
            &context.env,
            &mut context.members,
            &mut context.effects,
            key.as_bytes(),
            Some(&[0; 300]),
        )
        .unwrap();
        attributes::set(
            &context.env,
            &mut context.members,
            &mut context.effects,
            key.as_bytes(),
            None,
        )
        .unwrap();
        let own = context.members.own_log(&context.env).unwrap();
        assert!(own.size() <= 1024 && own.floor() <= own.frontier());
    }
    let own = context.members.own_log(&context.env).unwrap();
    assert!(
        own.dead_size() > 256,
        "no more tombstones are collected than necessary"
    );
    attributes::set(
        &context.env,
        &mut context.members,
        &mut context.effects,
        b"first",
        Some(&[0; 900]),
    )
    .unwrap();
    let full = attributes::set(
        &context.env,
        &mut context.members,
        &mut context.effects,
        b"second",
        Some(&[0; 100]),
    );
    assert_matches!(full, Err(CommandError::StateFull { .. }));
    for n in 0..100_u32 {
        let key = std::format!("{n}");
        attributes::set(
            &context.env,
            &mut context.members,
            &mut context.effects,
            key.as_bytes(),
            Some(b"v"),
        )
        .unwrap();
        attributes::set(
            &context.env,
            &mut context.members,
            &mut context.effects,
            key.as_bytes(),
            None,
        )
        .unwrap();
        let own = context.members.own_log(&context.env).unwrap();
        assert!(own.dead_size() > 0 && own.size() <= 1024 + 1024 / 16);
    }
    attributes::set(
        &context.env,
        &mut context.members,
        &mut context.effects,
        b"first",
        None,
    )
    .unwrap();
    attributes::set(
        &context.env,
        &mut context.members,
        &mut context.effects,
        b"second",
        Some(&[0; 100]),
    )
    .unwrap();
}

/// Makes a member publish a value of the attribute `k`.
fn show(context: &mut Context, id: NodeId, value: &[u8]) {
    let log = context.members.table.get(id).unwrap().log();
    let mut next = log.clone();
    next.write(1, b"k", Some(value));
    let known = log.frontier();
    context
        .members
        .table
        .apply(id, context.env.now, &next.delta_after(known));
}

#[test]
fn no_agreement_while_joining_or_leaving() {
    let mut context = context(|config: &mut Config| config.seeds = [address(2)].into());
    let mut local = Local::new();
    local.begin_joining(
        &context.env,
        &mut context.members,
        &context.clocks,
        &mut context.effects,
    );
    let key = Key::new("k").unwrap();
    local
        .watches
        .watch(
            &context.env,
            &mut context.members,
            &mut context.effects,
            &key,
        )
        .unwrap();
    let reviewed = |local: &mut Local, context: &mut Context| {
        local.review_agreements(&context.env, &mut context.members, &mut context.effects);
        let view = agreement::agreement(&context.env, &context.members, local.standing(), &key);
        assert_eq!(local.is_agreed(&key), Some(view.is_reached()));
        (drain_effects(context).1, view.is_reached())
    };
    assert_eq!(reviewed(&mut local, &mut context), ([].into(), false));
    context.env.config.bootstrap = true;
    local.announce(
        &context.env,
        &mut context.members,
        &context.clocks,
        &mut context.effects,
    );
    let (emitted, is_reached) = reviewed(&mut local, &mut context);
    assert!(matches!(emitted[..], [Event::AgreementReached { .. }]) && is_reached);
    let other = context.learn(2);
    show(&mut context, other, b"1");
    let (emitted, _) = reviewed(&mut local, &mut context);
    assert_matches!(emitted[..], [Event::AgreementLost { .. }]);
    local.leave(&context.env, &mut context.effects);
    local.declare_leaving(&context.env, &mut context.members, &mut context.effects);
    attributes::set(
        &context.env,
        &mut context.members,
        &mut context.effects,
        b"k",
        Some(b"1"),
    )
    .unwrap();
    assert_eq!(reviewed(&mut local, &mut context), ([].into(), false));
}

#[test]
fn agreement_is_reported_when_reached_and_lost() {
    let (mut local, mut context) = up();
    let key = Key::new("k").unwrap();
    let members = [context.learn(2), context.learn(3)];
    attributes::set(
        &context.env,
        &mut context.members,
        &mut context.effects,
        b"k",
        Some(b"1"),
    )
    .unwrap();
    local
        .watches
        .watch(
            &context.env,
            &mut context.members,
            &mut context.effects,
            &key,
        )
        .unwrap();
    let mut review = |context: &mut Context| {
        local.review_agreements(&context.env, &mut context.members, &mut context.effects);
        local.watches.check();
        let emitted = drain_effects(context).1;
        let agreed = local.is_agreed(&key);
        assert_eq!(
            agreed,
            Some(
                agreement::agreement(&context.env, &context.members, local.standing(), &key)
                    .is_reached()
            )
        );
        emitted
    };
    assert_eq!(review(&mut context), []);
    show(&mut context, members[0], b"1");
    assert_eq!(review(&mut context), []);
    show(&mut context, members[1], b"1");
    let emitted = review(&mut context);
    assert_matches!(emitted[..], [Event::AgreementReached { .. }]);
    show(&mut context, members[1], b"2");
    let emitted = review(&mut context);
    assert_matches!(emitted[..], [Event::AgreementLost { .. }]);
    // A member that goes down does not count any more.
    let now = context.env.now;
    context
        .members
        .table
        .set_state(members[1], now, crate::model::membership::MemberState::Down);
    let emitted = review(&mut context);
    assert_matches!(emitted[..], [Event::AgreementReached { .. }]);
    local.watches.unwatch(&mut context.members, &key);
    assert_eq!(local.is_agreed(&key), None);
}

/// The age of an entry takes more bytes the longer its writer has lived.
#[test]
fn set_many_is_atomic_at_the_size_limit() {
    let key = |name| Key::new(name).unwrap();
    let value = |len| Some(Value::new(std::vec![0; len]).unwrap());
    for len in 150..256 {
        let mut context = context(|config| config.max_state = 256);
        context.env.now = at(3_600_000);
        let changes = [(key("a"), value(1)), (key("b"), value(len))];
        let is_set = attributes::set_many(
            &context.env,
            &mut context.members,
            &mut context.effects,
            &changes,
        )
        .is_ok();
        let own = context.members.own_log(&context.env).unwrap();
        assert_eq!(own.get(b"a").is_some(), is_set, "{len}");
        // Each write takes one byte more than the one before.
        for longer in len..300 {
            let _ = attributes::set(
                &context.env,
                &mut context.members,
                &mut context.effects,
                b"b",
                Some(&std::vec![0; longer]),
            );
        }
        assert!(
            context.members.own_log(&context.env).unwrap().size() <= 256,
            "{len}"
        );
    }
}

/// A deadline far in the past would be mistaken for a process pause.
#[test]
fn join_progress_sets_no_deadline_in_the_past() {
    let mut context = context(|config| config.expect = 10);
    let mut local = Local::new();
    local.begin_joining(
        &context.env,
        &mut context.members,
        &context.clocks,
        &mut context.effects,
    );
    context.env.now = at(60_000);
    local.on_join_progress(&context.env, &mut context.effects);
    assert_eq!(context.effects.timers.next(), Some(context.env.now));
}
