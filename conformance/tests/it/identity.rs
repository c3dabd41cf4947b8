//! Node identity: names, addresses, generations and cluster names, under forged datagrams and wrong
//! clocks.

use core::net::SocketAddr;
use std::collections::BTreeSet;

use conformance::forge::{Body, Known};
use conformance::sim::Action;
use conformance::sim::network::{Effect, Scope};
use conformance::testkit::{Cluster, Loopback, SECOND, forger, host, key, stamp};
use gossip_core::placement::Ring;
use gossip_core::{Config, Event, Generation, MAX_NAME, Name, UpCause};

#[test]
fn a_forged_generation_from_the_far_future_is_refused_counted_and_reported() {
    let mut cluster = Loopback::formed(3, |_| {});
    let target = cluster.node(1).id().as_u64();
    let log = Body::default().entry(1, 0, &[2], Some(&[3]));
    for generation in [u64::MAX, stamp(3_600_000), stamp(200_000)] {
        let known = Known {
            origin: target,
            generation,
            frontier: 1,
        };
        cluster.forge(&forger().exchange(2, 7).delta(known, 0, 1, 0, &log.0));
    }
    cluster.pass(10 * SECOND);
    assert!(cluster.is_converged());
    assert_eq!(cluster.node(0).metrics().refused_skew, 3);
    let skew = |event: &Event| matches!(event, Event::ClockSkew { .. });
    assert_eq!(cluster.count_events(skew), 1);
}

#[test]
fn a_removal_or_claim_from_the_far_future_changes_no_generation() {
    let mut cluster = Loopback::formed(3, |_| {});
    let generation = cluster.node(0).generation();
    cluster.forge(&forger().exchange(2, 7).removed(u64::MAX));
    cluster.forge(&Body::from(cluster.node(0).id().as_u64(), u64::MAX).claim(u64::MAX));
    cluster.pass(10 * SECOND);
    assert_eq!(cluster.node(0).generation(), generation);
    assert!(cluster.is_converged());
}

#[test]
fn a_node_recovers_from_a_forged_version_beyond_its_own_log() {
    let mut cluster = Loopback::formed(3, |_| {});
    let log = Body::default().entry(u64::MAX, 0, b"role", Some(b"forged"));
    let known = Known::of(cluster.node(1), u64::MAX);
    cluster.forge(&forger().exchange(2, 7).delta(known, 0, u64::MAX, 0, &log.0));
    cluster.pass(30 * SECOND);
    assert!(cluster.is_converged());
    for node in cluster.nodes() {
        let member = node.member(cluster.node(1).id()).unwrap();
        assert_eq!(member.attribute(&key("role")), Some(&b"value of 1"[..]));
    }
}

#[test]
fn a_datagram_with_many_higher_generations_raises_the_generation_once() {
    let mut cluster = Loopback::formed(3, |_| {});
    let outlived = |cluster: &Loopback| cluster.node(0).metrics().outlived;
    let own = Known::of(cluster.node(0), 1);
    // Stamps ahead of the wall clock are consecutive, so a forger can predict them.
    let ahead = stamp(60_000);
    let mut logs = forger().push();
    for n in 0..30 {
        let known = Known {
            generation: ahead + 1000 * (n + 1),
            ..own
        };
        logs = logs.delta(known, 0, 1, 0, &Body::default().entry(1, 0, b"k", None).0);
    }
    cluster.forge(&logs);
    assert_eq!(outlived(&cluster), 1);
    assert!(cluster.node(0).generation().stamp().to_bits() > ahead + 30_000);
    cluster.pass(30 * SECOND);
    assert!(cluster.is_converged());
}

#[test]
fn a_node_probes_one_address_at_a_time_for_a_duplicate_name() {
    let mut cluster = Loopback::formed(3, |_| {});
    let own = Known::of(cluster.node(0), 1);
    let at = |n: u8| SocketAddr::from(([203, 0, 113, n], 53));
    let later = |n: u8, raise: u64| {
        let log = Body::default().entry(1, 0, &[0], Some(&[203, 0, 113, n, 0, 53]));
        let known = Known {
            generation: own.generation + raise,
            ..own
        };
        (known, log.0)
    };
    let mut body = forger().push();
    for n in 0..30 {
        for (known, log) in [later(n, 1), later(0, u64::from(n) + 2)] {
            if body.0.len() < 1340 {
                body = body.delta(known, 0, 1, 0, &log);
            }
        }
    }
    let sent = cluster.forge(&body);
    let asked: Vec<_> = sent.iter().map(|(to, _)| *to).collect();
    assert_eq!(asked, [at(0)]);
    // Another address is probed only after the first probe has timed out.
    cluster.pass(5 * SECOND);
    let generation = cluster.node(0).generation().stamp().to_bits();
    assert!(
        generation > own.generation + 10,
        "the generation was raised above the first claim"
    );
    let (known, log) = later(7, 0);
    let known = Known {
        generation: generation + 1,
        ..known
    };
    let sent = cluster.forge(&forger().push().delta(known, 0, 1, 0, &log));
    let asked: Vec<_> = sent.iter().map(|(to, _)| *to).collect();
    assert_eq!(asked, [at(7)]);
    cluster.pass(30 * SECOND);
    assert!(cluster.is_converged());
}

#[test]
#[ignore = "long"]
fn a_restart_of_a_down_member_is_reported_once_as_restarted() {
    let mut cluster = Cluster::of(20).form();
    cluster.crash(6);
    cluster.pass(20 * SECOND);
    cluster.take_events();
    cluster.start(6);
    cluster.pass(20 * SECOND);
    let ups = cluster
        .events()
        .iter()
        .filter_map(|emitted| match emitted.event {
            Event::MemberUp { id, cause, .. } if id == cluster.id(6) => Some(cause),
            _ => None,
        });
    assert_eq!(ups.collect::<Vec<_>>(), [UpCause::Restarted; 19]);
    assert_eq!(cluster.downs(), BTreeSet::new());
    let mut numbers = cluster.numbers();
    assert!(numbers.all(|number| cluster.node(number).metrics().flaps == 0));
}

/// A verdict on one incarnation must not apply to the next, even if it came from a single node or
/// from the few survivors. Serf, ScyllaDB and swift-distributed-actors have had this bug.
#[test]
#[ignore = "long"]
fn restarting_half_or_more_of_the_cluster_marks_no_member_down_again() {
    for (nodes, dead) in [(2, 1), (3, 1), (4, 2), (5, 4), (8, 4), (20, 10), (20, 15)] {
        for seed in 0..4 {
            let mut cluster = Cluster::of(nodes).seed(seed).form();
            let gone = nodes - dead..nodes;
            gone.clone().for_each(|number| cluster.crash(number));
            cluster.pass(20 * SECOND);
            cluster.take_events();
            gone.clone().for_each(|number| cluster.start(number));
            cluster.pass(20 * SECOND);
            assert_eq!(
                cluster.downs(),
                BTreeSet::new(),
                "{dead} of {nodes}, seed {seed}"
            );
            for number in gone {
                let id = cluster.id(number);
                let emitted = cluster.events().iter();
                let ups = emitted.filter(|emitted| {
                    emitted.by < nodes - dead
                        && matches!(emitted.event, Event::MemberUp { id: up, .. } if up == id)
                });
                let ups: Vec<_> = ups.collect();
                assert_eq!(
                    ups.len(),
                    nodes - dead,
                    "{dead} of {nodes}, seed {seed}: {ups:?}"
                );
            }
        }
    }
}

#[test]
#[ignore = "long"]
fn a_restart_at_a_new_address_is_noticed_promptly() {
    let mut cluster = Cluster::of(12).form();
    let address = |cluster: &Cluster, viewer: usize| {
        let viewer = cluster.node(viewer);
        viewer.member(cluster.id(6)).unwrap().address()
    };
    let before = address(&cluster, 1);
    cluster.crash(6);
    cluster.act(Action::Move(host(6)));
    cluster.start(6);
    let moved = |cluster: &Cluster| {
        let all = cluster.numbers().map(|viewer| address(cluster, viewer));
        all.collect::<BTreeSet<_>>().len() == 1 && address(cluster, 1) != before
    };
    cluster.until(2 * SECOND, moved);
    cluster.pass(20 * SECOND);
    assert_eq!(cluster.downs(), BTreeSet::new());
}

/// Names are unique across the cluster, so hosts with the same name need a datacenter prefix.
#[test]
fn equal_host_names_coexist_with_a_datacenter_prefix() {
    let mut cluster = Cluster::of(4).datacenters(&[2, 2]).form();
    for datacenter in ["eu", "us"] {
        let mut config = cluster.config().clone();
        config.datacenter = Some(Name::new(datacenter).unwrap());
        let number = cluster.add_with(&format!("{datacenter}/db-1"), config);
        cluster.start(number);
    }
    cluster.pass(60 * SECOND);
    assert!(cluster.is_whole(&[0, 1, 2, 3, 4, 5]));
    let contested = |event: &Event| {
        matches!(
            event,
            Event::IdentityConflict { .. } | Event::NameContested { .. }
        )
    };
    assert_eq!(cluster.count_events(contested), 0);
}

/// The longest name, datacenter and address together exceed one 512-byte datagram.
#[test]
fn maximum_length_names_replicate_with_the_smallest_datagrams() {
    let long = |end: &str| format!("{}{end}", "x".repeat(MAX_NAME - end.len()));
    let narrow = |config: &mut Config| {
        (config.max_datagram, config.safe_datagram) = (512, 512);
        config.datacenter = Some(Name::new(&long("")).unwrap());
    };
    let mut cluster = Cluster::of(2).config(narrow).form();
    for end in ["a", "b"] {
        let number = cluster.add(&long(end));
        cluster.start(number);
    }
    cluster.pass(20 * SECOND);
    assert!(cluster.is_whole(&[0, 1, 2, 3]));
    let name = cluster.node(0).member(cluster.id(3)).unwrap().name();
    assert_eq!(name.as_str(), long("b"));
}

#[test]
fn clusters_of_different_names_stay_apart() {
    // All have the same seeds.
    let name = |number: usize, config: &mut Config| {
        config.cluster = format!("cluster {}", number % 2);
    };
    let mut cluster = Cluster::of(12).each(name).start();
    cluster.pass(25 * SECOND);
    for side in [0, 1] {
        let own: Vec<usize> = cluster.numbers().filter(|n| n % 2 == side).collect();
        assert!(cluster.is_whole(&own));
    }
    let dropped = (cluster.numbers()).map(|number| cluster.node(number).metrics().dropped.cluster);
    assert!(dropped.sum::<u64>() > 0, "the clusters exchanged datagrams");
}

/// It restarts with a lower generation than the one that its peers remember.
#[test]
fn a_node_whose_clock_went_back_raises_its_generation_above_the_previous_one() {
    let mut cluster = Cluster::of(8).form();
    let generation = |cluster: &Cluster| {
        let viewer = cluster.node(1);
        let member = viewer.member(cluster.id(6)).unwrap();
        member.generation()
    };
    let before = generation(&cluster);
    cluster.crash(6);
    // Within `max_clock_skew`. With a larger step, the node refuses all peers and reports that.
    cluster.set_clock(6, -40_000);
    cluster.start(6);
    let all: Vec<usize> = cluster.numbers().collect();
    cluster.until(5 * SECOND, |cluster| {
        generation(cluster) > before && cluster.is_whole(&all)
    });
    cluster.take_events();
    cluster.pass(20 * SECOND);
    assert_eq!(cluster.downs(), BTreeSet::new());
}

/// It cannot raise its generation that far ahead of its clock, so it must report why its peers
/// ignore it.
#[test]
#[ignore = "long"]
fn a_restart_with_a_clock_far_behind_emits_clock_skew() {
    let mut cluster = Cluster::of(5).seeds([0, 1]).form();
    cluster.crash(4);
    cluster.set_clock(4, -180_000);
    cluster.start(4);
    cluster.pass(30 * SECOND);
    assert!(cluster.node(4).metrics().refused_skew > 0);
    let own = cluster.id(4);
    let is_skew = |event: &Event| matches!(event, Event::ClockSkew { id, .. } if *id == own);
    assert!(cluster.has_emitted(4, is_skew));
}

#[test]
fn a_restart_with_a_clock_far_ahead_is_refused_and_reported() {
    let mut cluster = Cluster::of(5).form();
    let generation = |cluster: &Cluster| -> Generation {
        let viewer = cluster.node(1);
        viewer.member(cluster.id(4)).unwrap().generation()
    };
    let before = generation(&cluster);
    cluster.crash(4);
    cluster.set_clock(4, 3_600_000);
    cluster.start(4);
    cluster.pass(20 * SECOND);
    assert_eq!(generation(&cluster), before, "refused");
    assert!(cluster.has_emitted(1, |event| matches!(event, Event::ClockSkew { .. })));
    // It is accepted again after a restart with the correct time.
    cluster.crash(4);
    cluster.set_clock(4, 0);
    cluster.start(4);
    let all: Vec<usize> = cluster.numbers().collect();
    cluster.until(5 * SECOND, |cluster| cluster.is_whole(&all));
}

/// A running node's host changes its address several times. No peer marks it down or emits an
/// event.
#[test]
#[ignore = "long"]
fn a_running_node_that_gets_another_address_stays_up() {
    for loss in [0.0, 0.3] {
        let mut cluster = Cluster::of(8).form();
        cluster.disturb(Scope::Everywhere, Effect::Loss(loss));
        cluster.pass(30 * SECOND);
        cluster.take_events();
        for mover in [3, 3, 0] {
            let id = cluster.id(mover);
            let shown =
                |cluster: &Cluster, viewer| cluster.node(viewer).member(id).unwrap().address();
            let before = shown(&cluster, mover);
            cluster.relocate(mover);
            let now = shown(&cluster, mover);
            assert_ne!(before, now);
            let took = cluster.until(10 * SECOND, |cluster| {
                cluster
                    .numbers()
                    .all(|viewer| shown(cluster, viewer) == now)
            });
            assert!(took < 3 * SECOND, "{loss}, {mover}: {took:?}");
            cluster.pass(20 * SECOND);
        }
        // Under heavy loss, a neighbour may be suspected briefly.
        let is_passing = |event: &&Event| {
            let passes = matches!(
                event,
                Event::MemberSuspected { .. } | Event::SuspicionCleared { .. }
            );
            passes && loss > 0.0
        };
        let (moves, emitted): (Vec<_>, Vec<_>) = cluster
            .events()
            .iter()
            .map(|emitted| &emitted.event)
            .partition(|event| matches!(event, Event::MemberMoved { .. }));
        assert_eq!(moves.len(), 3 * 7, "each peer reports each move once");
        assert!(emitted.iter().all(is_passing), "{loss}: {emitted:?}");
    }
}

/// The second node knows the first only by its address.
#[test]
fn two_nodes_with_the_same_name_detect_each_other_with_and_without_encryption() {
    for sealed in [false, true] {
        let mut cluster = Loopback::new(2).recording();
        let configure = |config: &mut Config| {
            if sealed {
                config.keys = vec![gossip_core::SecretKey::new([7; 32])];
            }
        };
        cluster.start(0, "x", configure);
        cluster.pass(20 * SECOND);
        cluster.start(1, "x", configure);
        cluster.pass(20 * SECOND);
        let count =
            |wanted: fn(&Event) -> bool| cluster.events.iter().filter(|e| wanted(e)).count();
        let contested = count(|event| matches!(event, Event::NameContested { .. }));
        let silenced = count(|event| matches!(event, Event::IdentityConflict { .. }));
        assert_eq!((contested, silenced), (1, 1), "sealed: {sealed}");
    }
}

/// Two unnamed clusters: nodes 0 to 2, and nodes 3 and 4. Node 2 crashes, and after `gap` seconds a
/// node with another name and the given first seed gets its address. Returns the live counts.
fn live_after_address_reuse(mode: gossip_core::Mode, gap: u32, seed: usize) -> Vec<u64> {
    let configure = |seed: usize| {
        move |config: &mut Config| {
            (config.mode, config.remove_after) = (mode, 20 * SECOND);
            config.seeds = [seed, seed + 1].map(conformance::testkit::address).into();
        }
    };
    let mut cluster = Loopback::new(5);
    for number in 0..5 {
        cluster.start(number, &format!("n{number}"), configure(number / 3 * 3));
    }
    cluster.pass(10 * SECOND);
    cluster.stop(2);
    cluster.pass(gap * SECOND);
    cluster.start(2, "successor", configure(seed));
    cluster.set(1, "role", "db");
    cluster.pass(10 * SECOND);
    cluster.put(0, "first", "1");
    cluster.pass(10 * SECOND);
    assert_eq!(cluster.node(3).entries("").count(), 0, "{mode:?} {gap}");
    cluster.nodes().map(|node| node.metrics().live).collect()
}

#[test]
#[ignore = "long"]
fn a_node_at_a_reused_address_joins_only_the_cluster_of_its_seeds() {
    use gossip_core::Mode;

    for mode in [Mode::PushPull, Mode::Push, Mode::Pull] {
        // The earlier member is still live, down, or removed.
        for gap in [0, 10, 40] {
            let live = |seed| live_after_address_reuse(mode, gap, seed);
            assert_eq!(live(3), [2, 2, 3, 3, 3], "{mode:?} {gap}");
            assert_eq!(live(0), [3, 3, 3, 2, 2], "{mode:?} {gap}");
        }
    }
}

/// An owner that hands a key over and then deletes it must not appear as its new owner.
#[test]
fn a_raised_generation_moves_no_keys() {
    let mut cluster = Loopback::formed(3, |_| {});
    let before = Ring::of(cluster.node(0));
    let known = Known {
        generation: stamp(60_000),
        ..Known::of(cluster.node(0), 1)
    };
    let log = Body::default().entry(1, 0, b"k", None);
    cluster.forge(&forger().push().delta(known, 0, 1, 0, &log.0));
    assert_eq!(cluster.node(0).metrics().outlived, 1);
    cluster.pass(30 * SECOND);
    for node in cluster.nodes() {
        let after = Ring::of(node);
        assert_eq!(after.len(), 3);
        assert_eq!(before.moved(&after, "key", 3), []);
    }
}
