//! Refused traffic speeds up the detection of a dead process, and of nothing else (rule F13).

use std::collections::BTreeSet;
use std::time::Duration;

use conformance::sim::Refusals;
use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, Options, SECOND, host};
use gossip_core::{Config, Event, Node, SecretKey, SuspicionReason};

use super::tolerance::detection;

fn embedded(nodes: usize) -> Options {
    Cluster::of(nodes)
        .config(|it| *it = Config::lan())
        .seeds([0, 1])
}

/// The time until the other nodes have marked these killed members down.
fn kill(cluster: &mut Cluster, victims: &[usize]) -> Duration {
    victims.iter().for_each(|it| cluster.kill(*it));
    let rest: Vec<_> = cluster
        .numbers()
        .filter(|it| !victims.contains(it))
        .collect();
    cluster.until(60 * SECOND, |it| it.is_whole(&rest))
}

fn pause(cluster: &mut Cluster, number: usize, time: Duration) {
    cluster.pause(number);
    cluster.pass(time);
    cluster.resume(number);
    cluster.pass(3 * SECOND);
}

/// Cuts `side` off for a time, by a firewall that rejects the traffic of the given senders.
fn reject(cluster: &mut Cluster, side: &[usize], senders: &[usize], time: Duration) {
    cluster.cut_off(side.iter().copied());
    let end = cluster.world.now() + time;
    while cluster.world.now() < end {
        cluster.pass(100 * MILLI);
        for from in senders {
            let is_across = |to: &usize| side.contains(to) != side.contains(from);
            for to in cluster.numbers().filter(is_across) {
                let address = cluster.world.host(host(to)).address();
                let refuse = |node: &mut Node, now| node.handle_refusal(now, address);
                cluster.world.call(host(*from), refuse);
            }
        }
    }
    cluster.heal();
}

#[test]
#[ignore = "long"]
fn a_killed_process_is_known_within_two_seconds_whatever_the_tolerance() {
    let cases: [(_, &[usize]); 5] = [(2, &[1]), (3, &[1]), (3, &[1, 2]), (10, &[1]), (30, &[1])];
    for (nodes, victims) in cases {
        // The pauses widen the samples, or cause flap damping.
        for (seed, pauses) in (1..).zip([0, 0, 8, 30]) {
            let options = embedded(nodes).seed(seed).config(|it| {
                it.acceptable_pause = 10.0;
                it.keys
                    .extend((seed % 2 == 0).then(|| SecretKey::new([7; 32])));
            });
            let mut cluster = options.form();
            (0..3).for_each(|_| pause(&mut cluster, 1, pauses * SECOND));
            let time = kill(&mut cluster, victims);
            assert!(time <= 2 * SECOND, "{nodes} nodes, seed {seed}: {time:?}");
            let refused = SuspicionReason::Refused;
            let names_it = |it: &Event| matches!(it, Event::MemberSuspected { reason, .. } if *reason == refused);
            assert!(cluster.count_events(names_it) > 0);
        }
    }
}

#[test]
fn the_timeout_applies_without_the_setting_or_without_a_refusal() {
    let mut cluster = embedded(2).config(|it| it.trust_refusals = false).form();
    assert!(kill(&mut cluster, &[1]) > 4 * SECOND);
    assert!(detection(&mut embedded(2).form(), &[1]) > 4 * SECOND);
}

#[test]
#[ignore = "long"]
fn false_refusals_mark_no_member_down_that_answers() {
    let mut suspicions = 0;
    for nodes in [2, 3, 10] {
        let mut cluster = embedded(nodes)
            .delay(Delay::uniform(MILLI, 50 * MILLI))
            .form();
        cluster.disturb(Scope::Everywhere, Effect::Loss(0.1));
        (0..nodes).for_each(|it| cluster.world.set_refusals(host(it), Refusals::Always));
        cluster.pass(300 * SECOND);
        suspicions += cluster.node(0).metrics().suspicions;
        assert_eq!(cluster.downs(), BTreeSet::new(), "{nodes} nodes");
    }
    assert!(suspicions > 0, "the refusals had no effect");
}

#[test]
#[ignore = "long"]
fn a_sign_of_life_or_a_restart_ends_a_refusal() {
    for (restarts, moves) in [(false, false), (true, false), (true, true)] {
        let mut cluster = embedded(2).form();
        let old = cluster.world.host(host(1)).address();
        let refuse = |it: &mut Cluster| {
            it.world
                .call(host(0), |node, now| node.handle_refusal(now, old))
        };
        refuse(&mut cluster);
        if moves {
            cluster.relocate(1);
        }
        if restarts {
            cluster.restart(1);
        }
        cluster.pass(1200 * MILLI);
        if moves {
            refuse(&mut cluster);
        }
        pause(&mut cluster, 1, 4 * SECOND);
        assert_eq!(cluster.downs(), BTreeSet::new(), "{restarts}, {moves}");
    }
}

#[test]
#[ignore = "long"]
fn rejections_do_not_delay_the_detection_of_a_later_crash() {
    for nodes in [2, 5, 20] {
        // One member alone, and two together.
        for victims in [&[1][..], &[1, 2]].into_iter().take(nodes - 1) {
            let mut cluster = embedded(nodes).form();
            let all = Vec::from_iter(0..nodes);
            for _ in 0..3 {
                reject(&mut cluster, victims, &all, 3 * SECOND);
                cluster.pass(10 * SECOND);
                assert!(cluster.downs().contains(&(0, 1)), "{nodes} nodes");
                cluster.take_events();
            }
            let time = detection(&mut cluster, victims);
            // One doubling would take it beyond 9 s.
            assert!(time < 8 * SECOND, "{nodes} nodes, {victims:?}: {time:?}");
        }
    }
}

/// The time from the first verdict on node 0 until that node emits `Isolated`.
fn singleton_overlap(cluster: &Cluster) -> Duration {
    let victim = cluster.node(0).id();
    let first = |wanted: &dyn Fn(usize, &Event) -> bool| {
        let mut events = cluster.events().iter();
        events.find(|it| wanted(it.by, &it.event)).unwrap().at
    };
    let down = first(&|_, it| matches!(it, Event::MemberDown { id, .. } if *id == victim));
    let isolated = first(&|by, it| by == 0 && matches!(it, Event::Isolated));
    isolated.max(down).since(down)
}

/// The margins that `docs/operations/tuning.md` advises.
#[test]
#[ignore = "long"]
fn a_cut_off_singleton_is_isolated_within_the_documented_margins() {
    let embedded = Config::lan();
    let mut agent = Config::lan();
    agent.trust_refusals = false;
    for (own, others, margin) in [
        (&agent, &agent, 2),
        (&embedded, &agent, 2),
        (&agent, &embedded, 5),
        (&embedded, &embedded, 5),
    ] {
        let overlaps = (0..10).map(|seed| {
            let options = Cluster::of(5).each(|number, it| {
                it.clone_from(if number == 0 { own } else { others });
            });
            let warm_up = 70 * SECOND + seed * 100 * MILLI;
            let options = options.seeds([0, 1]).seed(seed.into());
            let mut cluster = options.warm_up(warm_up).form();
            reject(&mut cluster, &[0], &[1, 2, 3, 4], 10 * SECOND);
            singleton_overlap(&cluster)
        });
        let longest = overlaps.max().unwrap();
        println!("{longest:?} of {margin} s");
        assert!(longest <= margin * SECOND, "{longest:?} of {margin} s");
    }
}

#[test]
#[ignore = "long"]
fn the_defaults_survive_a_pause_and_a_cut_between_racks() {
    for (nodes, seed) in [2, 3, 10].into_iter().cycle().zip(0..15) {
        let mut cluster = embedded(nodes).seed(seed).warm_up(70 * SECOND).form();
        cluster.cut_off(0..nodes / 2);
        cluster.pass(4 * SECOND);
        cluster.heal();
        cluster.pass(70 * SECOND);
        pause(&mut cluster, 1, 4 * SECOND);
        assert_eq!(cluster.downs(), BTreeSet::new(), "seed {seed}");
    }
}

#[test]
#[ignore = "long"]
fn the_defaults_can_be_rolled_out_node_by_node() {
    for changed in 1..5 {
        let options = embedded(5).each(|number, it| {
            if number >= changed {
                it.acceptable_pause = 1.4;
                it.trust_refusals = false;
            }
        });
        let mut cluster = options.form();
        let node = cluster.node(0);
        assert!(
            node.members()
                .all(|it| it.settings() == node.member(node.id()).unwrap().settings())
        );
        assert!(kill(&mut cluster, &[2]) < 4 * SECOND, "{changed}");
    }
}
