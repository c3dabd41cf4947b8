//! Killed processes, whose hosts refuse datagrams.

use core::time::Duration;

use gossip_core::Config;

use super::*;
use crate::sim::network::{Effect, Scope};
use crate::testkit::{SECOND, hosts};

fn defaults() -> Options {
    Simulation::of(2).each(|_, config| *config = Config::lan())
}

fn formed(options: Options) -> Simulation {
    let mut cluster = options.start(|_| async {});
    cluster.until(30 * SECOND, Simulation::is_converged);
    cluster.pass(3 * SECOND);
    cluster
}

/// How often node 0 has marked its peer down.
fn verdicts(cluster: &Simulation) -> u64 {
    cluster.handle(0).read(|node| node.metrics().verdicts)
}

/// The time from a fault to the next verdict.
fn detection(cluster: &mut Simulation, fault: impl FnOnce(&mut Simulation)) -> Duration {
    let before = verdicts(cluster);
    fault(cluster);
    cluster.until(30 * SECOND, |it| verdicts(it) > before)
}

#[test]
fn a_killed_node_is_known_within_two_seconds_and_restarts() {
    let mut cluster = formed(defaults());
    for key in ["first", "second"] {
        let time = detection(&mut cluster, |it| it.kill(1));
        assert!(time <= 2 * SECOND, "{time:?}");
        assert!(!cluster.handle(1).is_running());
        cluster.handle(0).map().put(key, "1").unwrap();
        cluster.restart(1);
        cluster.until(30 * SECOND, Simulation::is_converged);
        assert!(cluster.handle(1).map().get(key).is_some());
        cluster.pass(3 * SECOND);
    }
}

#[test]
fn the_pause_tolerance_applies_unless_a_trusted_refusal_arrives() {
    let faults: [fn(&mut Simulation); 4] = [
        |it| it.crash(1),
        |it| {
            it.kill(1);
            it.crash(1);
        },
        |it| {
            it.kill(1);
            it.restart(1);
            it.pause(1);
        },
        |it| {
            it.kill(1);
            it.disturb(Scope::From(hosts([1])), Effect::Cut);
        },
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let time = detection(&mut formed(defaults()), fault);
        assert!(time > 4 * SECOND, "fault {number}: {time:?}");
    }
    let mut cluster = formed(defaults().each(|_, config| config.trust_refusals = false));
    assert!(detection(&mut cluster, |it| it.kill(1)) > 4 * SECOND);
}

#[test]
fn a_schedule_kills_only_if_the_options_ask_for_it() {
    const CRASH: u8 = 1;
    const KILL: u8 = 7;
    // Two seconds pass before node 1 ends, and as many before it restarts.
    let run = |options, end| {
        let input = [0, 0, 0, 3, 5, 7, 1, end, 3, 5];
        let cluster = fuzz(&input, options, |_| async {}, |_, _| async {});
        (verdicts(&cluster), cluster.trace_hash())
    };
    let silent = run(defaults(), CRASH);
    assert_eq!(silent.0, 0);
    assert_eq!(run(defaults(), KILL), silent);
    assert_eq!(run(defaults().kills(), CRASH), silent);
    assert_eq!(run(defaults().kills(), KILL).0, 1);
}
