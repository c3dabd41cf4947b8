use core::time::Duration;
use std::assert_matches;

use gossip_core::Status;

use super::*;
use crate::sim::network::{Delay, Effect, Fault, FaultId, Scope};
use crate::sim::{HostSet, WallClock};
use crate::testkit::{key, value};

const MILLI: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const FAULT: FaultId = FaultId::new(0);

/// A world in which all processes have just started.
fn started(seed: u64, hosts: usize) -> World {
    let mut world = World::new(seed, Delay::uniform(MILLI, 10 * MILLI));
    let mut config = Config::lan();
    config.seeds = vec![HostId::at(0).address(0)];
    for host in 0..hosts {
        let id = world.add(&format!("n{host}"), config.clone()).unwrap();
        world.perform(Action::Start(id));
    }
    world
}

/// A world that has run for ten seconds and converged.
fn formed(seed: u64, hosts: usize) -> World {
    let mut world = started(seed, hosts);
    world.run_until(Time::from_secs(10));
    assert_eq!(world.check_quiescence(), []);
    world
}

fn later(world: &mut World, by: Duration) {
    world.run_until(world.now() + by);
}

fn host(number: usize) -> HostId {
    HostId::at(number)
}

fn status(world: &World, viewer: usize, member: usize) -> Option<Status> {
    let id = world.host(host(member)).node_id();
    let node = world.host(host(viewer)).node()?;
    node.member(id).map(|member| member.status())
}

#[test]
fn the_same_seed_gives_the_same_trace_and_another_seed_another_one() {
    let trace = |seed| formed(seed, 5).trace_hash();
    assert_eq!(trace(1), trace(1));
    assert_ne!(trace(1), trace(2));
}

#[test]
fn a_scheduled_action_changes_the_trace_only_after_its_time() {
    let mut plain = started(1, 4);
    let mut disturbed = started(1, 4);
    disturbed.schedule(Time::from_secs(5), Action::Pause(host(2)));
    for (seconds, same) in [(4, true), (5, true), (9, false)] {
        plain.run_until(Time::from_secs(seconds));
        disturbed.run_until(Time::from_secs(seconds));
        assert_eq!(plain.trace_hash() == disturbed.trace_hash(), same);
    }
}

#[test]
fn nodes_converge_although_their_monotonic_clocks_differ() {
    let world = formed(1, 3);
    let now = |number| world.host(host(number)).instant(world.now());
    assert_ne!(now(0), now(1));
}

#[test]
fn a_crashed_node_is_silent_and_restarts_with_a_higher_generation() {
    let mut world = formed(1, 3);
    let generation = |world: &World| world.host(host(1)).node().map(Node::generation);
    let first = generation(&world);
    world.perform(Action::Crash(host(1)));
    let before = world.host(host(1)).traffic();
    later(&mut world, 5 * SECOND);
    assert_eq!(world.host(host(1)).traffic(), before);
    assert_eq!(generation(&world), None);
    world.perform(Action::Start(host(1)));
    assert!(generation(&world) > first);
}

#[test]
fn a_new_generation_is_taken_from_the_hosts_wall_clock() {
    let mut world = formed(1, 2);
    world.perform(Action::Crash(host(1)));
    world.perform(Action::SetClock(host(1), WallClock { ahead_ms: 9_000 }));
    world.perform(Action::Start(host(1)));
    let node = world.host(host(1)).node().unwrap();
    let truth = WallClock::default().read(world.now());
    let began = node.generation().stamp().time();
    assert_eq!(began.as_millis() - truth.as_millis(), 9_000);
}

#[test]
fn a_resumed_process_handles_its_buffered_datagrams() {
    let mut world = formed(1, 3);
    world.perform(Action::Pause(host(1)));
    let before = world.host(host(1)).traffic();
    later(&mut world, SECOND);
    assert_eq!(
        world.host(host(1)).traffic(),
        before,
        "a paused process neither sends nor receives"
    );
    assert!(!world.host(host(1)).runs());
    world.perform(Action::Resume(host(1)));
    let handled = world.host(host(1)).traffic().since(before).datagrams_in;
    assert!(handled >= 2, "{handled}");
}

#[test]
fn the_buffer_of_a_paused_process_is_bounded() {
    let mut world = formed(1, 2);
    world.perform(Action::Pause(host(1)));
    let before = world.host(host(1)).traffic();
    for _ in 0..10_000 {
        world.perform(Action::Forge(host(1), vec![0; 1000]));
    }
    later(&mut world, MILLI);
    world.perform(Action::Resume(host(1)));
    let handled = world.host(host(1)).traffic().since(before).datagrams_in;
    assert!((100..300).contains(&handled), "{handled}");
}

#[test]
fn a_slow_process_handles_datagrams_and_timers_late() {
    let mut world = formed(1, 2);
    let lag = 300 * MILLI;
    world.perform(Action::Slow(host(1), lag));
    let sent = world.now();
    world.perform(Action::Forge(host(1), vec![0; 10]));
    let before = world.host(host(1)).traffic().bytes_in;
    let mut handled = None;
    while let Some(step) = world.step(sent + SECOND) {
        let grown = world.host(host(1)).traffic().bytes_in - before;
        if step.host == host(1) && handled.is_none() && grown > 0 {
            handled = Some(step.at);
        }
        if step.host == host(1) {
            assert!(step.at >= sent + lag || grown == 0);
        }
    }
    assert!(handled.unwrap() >= sent + lag);
}

#[test]
fn a_moved_host_receives_nothing_at_its_old_address() {
    let mut world = formed(1, 2);
    let arrived = |world: &World| {
        let traffic = world.host(host(1)).traffic();
        (traffic.datagrams_in, traffic.bytes_in)
    };
    // An idle node receives only heartbeats.
    let before = arrived(&world);
    for _ in 0..2000 {
        if arrived(&world) == before {
            later(&mut world, MILLI);
        }
    }
    world.perform(Action::Move(host(1)));
    let before = arrived(&world);
    // A heartbeat is due within this second. Later, the node would probe its peers and get replies
    // at its new address.
    later(&mut world, SECOND);
    assert_eq!(arrived(&world), before);
}

#[test]
fn each_side_of_a_partition_marks_the_other_down_until_it_heals() {
    let mut world = formed(1, 4);
    world.perform(Action::Set(
        FAULT,
        Fault {
            scope: Scope::Across(HostSet::one(host(3))),
            effect: Effect::Cut,
        },
    ));
    later(&mut world, 20 * SECOND);
    assert_eq!(status(&world, 0, 3), Some(Status::Down));
    assert_eq!(status(&world, 3, 0), Some(Status::Down));
    assert_eq!(status(&world, 0, 1), Some(Status::Up));
    world.perform(Action::Mend(FAULT));
    later(&mut world, 20 * SECOND);
    assert_eq!(world.check_quiescence(), []);
}

/// Writes 50 kB at each of `writers`, and returns how long it takes until all of `readers` have it.
fn transfer_time(limit: (usize, Bandwidth), writers: &[usize], readers: &[usize]) -> Duration {
    let mut world = formed(1, 3);
    world.set_bandwidth(host(limit.0), limit.1);
    let began = world.now();
    for writer in writers {
        let put = Command::put(key(&format!("k{writer}")), value([0; 50_000]));
        assert_eq!(world.ask(host(*writer), put), Some(Ok(())));
    }
    let lacks_one = |world: &World, reader: usize| {
        world.host(host(reader)).node().unwrap().entries("").count() < writers.len()
    };
    while readers.iter().any(|reader| lacks_one(&world, *reader)) {
        assert!(world.step(began + 60 * SECOND).is_some(), "no progress");
    }
    world.now().since(began)
}

#[test]
fn a_transfer_is_limited_by_the_senders_uplink_and_the_receivers_downlink() {
    let (slow, fast) = (25_000, 25_000_000);
    let slow_up = (0, Bandwidth::asymmetric(slow, fast));
    let slow_down = (0, Bandwidth::asymmetric(fast, slow));
    assert!(transfer_time(slow_up, &[0], &[1]) > 2 * SECOND);
    assert!(transfer_time(slow_up, &[1], &[0]) < SECOND);
    assert!(transfer_time(slow_down, &[0], &[1, 2]) < SECOND);
    let shared = transfer_time(slow_down, &[1, 2], &[0]);
    assert!(
        shared > 4 * SECOND,
        "senders share the downlink: {shared:?}"
    );
}

#[test]
fn adding_a_host_with_an_invalid_name_or_configuration_fails() {
    let mut world = World::new(1, Delay::constant(MILLI));
    let mut config = Config::lan();
    config.fanout = 0;
    assert_matches!(world.add("a", config), Err(SetupError::Config(_)));
    assert_matches!(world.add("", Config::lan()), Err(SetupError::Identity(_)));
}

#[test]
fn a_step_shows_what_was_sent_and_when_it_arrives() {
    let mut world = formed(1, 3);
    let cut = Fault {
        scope: Scope::To(HostSet::one(host(2))),
        effect: Effect::Cut,
    };
    world.perform(Action::Set(FAULT, cut));
    let (mut seen, until) = (0, world.now() + 3 * SECOND);
    while let Some(step) = world.step(until) {
        for sent in world.sent() {
            assert_eq!(sent.from, step.host);
            let takes = sent.arrives.map(|at| at.since(step.at));
            assert_eq!(takes.is_none(), sent.to == host(2));
            assert!(takes.is_none_or(|takes| (MILLI..=10 * MILLI).contains(&takes)));
            seen += 1;
        }
    }
    assert!(seen > 10, "only {seen} datagrams were seen");
}

/// The numbers of the direct messages that arrive, of 100 of 1 kB that are sent at once over a
/// lossy link of 100 kB/s with jitter, and the time of the last arrival.
fn burst_of_messages(world: &mut World) -> (Vec<u8>, Duration) {
    world.set_bandwidth(host(1), Bandwidth::symmetric(100_000));
    let (scope, effect) = (Scope::Everywhere, Effect::Loss(0.1));
    world.perform(Action::Set(FAULT, Fault { scope, effect }));
    let (start, to) = (world.now(), host(1).node_id());
    for number in 0..100 {
        let message = Command::send(to, key("topic"), value([number; 1000]));
        let sent = world.ask(host(0), message);
        assert_eq!(sent, Some(Ok(())));
    }
    let (mut numbers, mut last) = (Vec::new(), start);
    while let Some(step) = world.step(start + 5 * SECOND) {
        for event in world.events() {
            if let Event::Message { payload, .. } = event {
                numbers.push(payload.as_bytes()[0]);
                last = step.at;
            }
        }
    }
    (numbers, last.since(start))
}

#[test]
fn a_stream_delivers_in_order_at_the_link_rate_what_a_datagram_link_drops() {
    assert!(burst_of_messages(&mut formed(1, 2)).0.len() < 30);
    let mut world = formed(1, 2);
    world.use_streams();
    let (numbers, took) = burst_of_messages(&mut world);
    assert_eq!(numbers, Vec::from_iter(0..100));
    assert!((1100 * MILLI..1400 * MILLI).contains(&took), "{took:?}");
}

#[test]
fn a_stream_of_short_datagrams_gets_its_share_of_a_link() {
    let mut world = formed(1, 3);
    world.use_streams();
    world.set_bandwidth(host(0), Bandwidth::symmetric(100_000));
    for (to, size) in [(1, 1000), (2, 100)] {
        for _ in 0..100 {
            let message = Command::send(host(to).node_id(), key("topic"), value(vec![0; size]));
            assert_eq!(world.ask(host(0), message), Some(Ok(())));
        }
    }
    // The short ones take a third of a second at half the rate.
    let (mut arrived, until) = (0, world.now() + 600 * MILLI);
    while let Some(step) = world.step(until) {
        if step.host == host(2) {
            let events = world.events().iter();
            arrived += events
                .filter(|it| matches!(it, Event::Message { .. }))
                .count();
        }
    }
    assert_eq!(arrived, 100);
}
