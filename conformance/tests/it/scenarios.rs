//! Small runs of the scenarios, which check the figures that the documentation cites.

use conformance::scenario::{
    Clock, Crash, Gauges, Histories, Join, Lifecycle, Load, Newcomer, Partition, Place, Restart,
    Scenario, Setup, Spread, Steady, Target,
};
use conformance::sim::network::Delay;
use conformance::testkit::{MILLI, SECOND};
use gossip_core::{Dissemination, Mode};

use super::draws::{check, usually};
use super::{figure, play};

pub(super) fn nodes(nodes: u32) -> Setup {
    Setup {
        nodes,
        ..Setup::default()
    }
}

#[test]
fn twenty_nodes_join_within_five_seconds_and_no_datagram_is_too_long() {
    let join = Scenario::Join(Join { limit: 60 * SECOND });
    let outcome = play(join, &nodes(20));
    assert!(figure(&outcome, "converged_s") <= 5.0);
    assert!(figure(&outcome, "max_datagram") <= 1400.0);
    assert_eq!(figure(&outcome, "known_share"), 1.0);
}

#[test]
#[ignore = "a minute: cargo test --release -p gossip-conformance --test it a_thousand_join -- --ignored"]
fn a_thousand_join_quickly_and_with_little_traffic() {
    let join = Scenario::Join(Join { limit: 60 * SECOND });
    for seed in 1..=6 {
        let outcome = play(
            join,
            &Setup {
                seed,
                ..nodes(1000)
            },
        );
        for (key, max) in [
            ("converged_s", 2.5),
            ("bytes_per_node", 150_000.0),
            ("datagrams_of_a_seed", 5000.0),
        ] {
            assert!(figure(&outcome, key) <= max, "seed {seed}: {key}");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_hundred_nodes_join_quickly_over_a_slow_network() {
    let join = Scenario::Join(Join { limit: 60 * SECOND });
    // Seed 19 needs more than two rounds an interval to meet the limit.
    for seed in [1, 2, 3, 4, 5, 19] {
        let mut setup = Setup { seed, ..nodes(100) };
        setup.delay = Delay::uniform(MILLI, 900 * MILLI);
        usually(|| {
            let took = figure(&play(join, &setup), "converged_s");
            check(took <= 4.0, format_args!("seed {seed}: {took} s"))
        });
    }
}

#[test]
#[ignore = "long"]
fn an_idle_node_sets_timers_only_for_heartbeats_and_rounds() {
    let steady = Scenario::Steady(Steady {
        warm_up: 20 * SECOND,
        lasts: 20 * SECOND,
    });
    let outcome = play(steady, &nodes(20));
    let timers =
        figure(&outcome, "inputs_per_node_per_s") - figure(&outcome, "datagrams_per_node_per_s");
    assert!(timers <= 2.1, "{timers}");
}

#[test]
#[ignore = "long"]
fn a_newcomer_quickly_fetches_ten_kilobytes_from_every_member() {
    let newcomer = Scenario::Newcomer(Newcomer {
        warm_up: 10 * SECOND,
        state: 10_000,
        limit: 60 * SECOND,
    });
    for (loss, within) in [(0.0, 1.5), (0.1, 3.5)] {
        let setup = Setup { loss, ..nodes(50) };
        usually(|| {
            let outcome = play(newcomer, &setup);
            assert!(figure(&outcome, "max_kb_per_peer_and_s") <= 200.0, "{loss}");
            assert_eq!(figure(&outcome, "wrong_down"), 0.0, "{loss}");
            let time = figure(&outcome, "complete_s").max(figure(&outcome, "joined_s"));
            check(time <= within, format_args!("{time} s at a loss of {loss}"))
        });
    }
}

/// The seconds for which a write may wait at a collector.
const MAX_PUSH_DELAY: f64 = 0.1;

/// Any dissemination scheme does well with one write at a time and no loss, so this test has both
/// load and loss.
#[test]
#[ignore = "long"]
fn sustained_map_writes_replicate_quickly_under_loss() {
    for (loss, keys, p99) in [
        (0.0, 200, 0.05 + MAX_PUSH_DELAY),
        (0.1, 200, 0.6),
        (0.3, 200, 2.5),
        (0.1, 1, 0.6),
    ] {
        let load = Scenario::Load(Load {
            warm_up: 20 * SECOND,
            rate: 40.0,
            value: 100,
            keys,
            one_at_a_time: false,
            to: Target::Map,
            lasts: 10 * SECOND,
        });
        let setup = Setup { loss, ..nodes(20) };
        let outcome = play(load, &setup);
        assert_eq!(figure(&outcome, "never"), 0.0, "{loss} {keys}");
        assert_eq!(figure(&outcome, "wrong_down"), 0.0, "{loss} {keys}");
        let late = figure(&outcome, "late_p99_s");
        assert!(late <= p99, "{late} s at a loss of {loss}, {keys} keys");
    }
}

/// One push tree of three levels delivers each write to each node once. Only under load does a write
/// wait for later ones.
#[test]
#[ignore = "long"]
fn without_loss_one_push_tree_delivers_each_write_to_all() {
    // Three hops of 10 ms, and 5 ms at each of two nodes. The writer waits 2 ms for more writes. A
    // collector adds a hop and its delay.
    for (rate, bound) in [(15.0, 0.042), (40.0, 0.052 + MAX_PUSH_DELAY)] {
        let load = Scenario::Load(Load {
            warm_up: 20 * SECOND,
            rate,
            value: 100,
            keys: 200,
            one_at_a_time: false,
            to: Target::Map,
            lasts: 5 * SECOND,
        });
        let outcome = play(load, &nodes(120));
        assert_eq!(figure(&outcome, "never"), 0.0);
        let late = figure(&outcome, "late_max_s");
        assert!(late <= bound + 0.001, "{late} s at {rate} writes a second");
        let bytes = figure(&outcome, "bytes_per_written_byte_and_node");
        assert!(rate < 40.0 || bytes <= 4.0, "{bytes} bytes for each");
    }
}

/// A write is pushed even while its writer forwards other updates, and lost pushes are repaired.
#[test]
#[ignore = "long"]
fn sustained_attribute_writes_replicate_quickly() {
    for (size, rate, loss, p50, max) in [
        (12, 100.0, 0.0, 0.02, 0.1),
        (20, 40.0, 0.1, 0.1, 1.0),
        (20, 40.0, 0.3, 0.3, 2.0),
    ] {
        let load = Scenario::Load(Load {
            warm_up: 20 * SECOND,
            rate,
            value: 100,
            keys: 200,
            one_at_a_time: false,
            to: Target::Attributes,
            lasts: 10 * SECOND,
        });
        let setup = Setup {
            loss,
            ..nodes(size)
        };
        let outcome = play(load, &setup);
        assert_eq!(figure(&outcome, "never"), 0.0, "{loss}");
        assert_eq!(figure(&outcome, "wrong_down"), 0.0, "{loss}");
        for (name, bound) in [("late_p50_s", p50), ("late_max_s", max)] {
            let late = figure(&outcome, name);
            assert!(late <= bound, "{name} {late} s at a loss of {loss}");
        }
    }
}

/// A node that has just joined has too few heartbeat samples to estimate loss, and its neighbours
/// may not know it yet.
#[test]
#[ignore = "long"]
fn no_member_is_marked_down_while_a_cluster_forms_at_fifty_percent_loss() {
    let join = Scenario::Join(Join {
        limit: 120 * SECOND,
    });
    for (mode, seed) in [(Mode::PushPull, 3), (Mode::PushPull, 4), (Mode::Pull, 1)] {
        let setup = Setup {
            loss: 0.5,
            mode,
            seed,
            ..nodes(60)
        };
        let outcome = play(join, &setup);
        assert_eq!(figure(&outcome, "wrong_down"), 0.0, "{mode:?} {seed}");
        assert!(figure(&outcome, "converged_s") <= 100.0, "{mode:?} {seed}");
    }
}

#[test]
#[ignore = "long"]
fn steady_traffic_is_flat_and_small_at_any_size() {
    let steady = Scenario::Steady(Steady {
        warm_up: 20 * SECOND,
        lasts: 20 * SECOND,
    });
    for size in [5, 50] {
        let outcome = play(steady, &nodes(size));
        assert!(figure(&outcome, "bytes_per_node_per_s") <= 200.0);
        // Jitter can add a round to the twenty that are measured.
        let datagrams = figure(&outcome, "datagrams_per_node_per_s");
        assert!(
            datagrams <= f64::from(size - 1).min(8.0) * 21.0 / 20.0,
            "{datagrams}"
        );
        assert_eq!(figure(&outcome, "wrong_down"), 0.0);
    }
}

#[test]
#[ignore = "long"]
fn a_write_spreads_within_a_few_rounds_without_pushes() {
    let spread = Scenario::Spread(Spread {
        to: Place::Attribute,
        warm_up: 10 * SECOND,
        writes: 20,
        limit: 60 * SECOND,
    });
    let setup = Setup {
        dissemination: Dissemination::Periodic,
        ..nodes(10)
    };
    let outcome = play(spread, &setup);
    assert_eq!(figure(&outcome, "unfinished"), 0.0);
    // Synchronous rounds would take 3 at p99. `simulate spread --help` defines a round.
    assert!(figure(&outcome, "rounds_p99") <= 4.0);
    assert!(
        figure(&outcome, "payloads_per_node") >= 0.9,
        "every node receives the write"
    );
}

#[test]
fn a_crash_is_seen_by_all_within_seconds() {
    let crash = Scenario::Crash(Crash {
        warm_up: 30 * SECOND,
        victims: 1,
        limit: 60 * SECOND,
    });
    let outcome = play(crash, &nodes(10));
    assert!(figure(&outcome, "detect_last_s") <= 6.0);
    assert_eq!(figure(&outcome, "detected_share"), 1.0);
    assert_eq!(figure(&outcome, "wrong_down"), 0.0);
}

/// With these seeds, several crashed nodes are adjacent on the ring, which slows detection.
#[test]
#[ignore = "long"]
fn simultaneous_crashes_of_a_tenth_or_half_of_the_nodes_are_detected_in_time() {
    for (victims, seed, beyond_pause) in [(10, 152, 2.6), (50, 104, 4.6)] {
        let within = gossip_core::Config::lan().acceptable_pause + beyond_pause;
        let crash = Scenario::Crash(Crash {
            warm_up: 70 * SECOND,
            victims,
            limit: 60 * SECOND,
        });
        let outcome = play(crash, &Setup { seed, ..nodes(100) });
        let took = figure(&outcome, "detect_last_s");
        assert!(took <= within, "{victims} died: {took} s");
        assert_eq!(figure(&outcome, "wrong_down"), 0.0);
    }
}

/// The seeds select histories with partitions, which must not delay the detection of a later crash.
#[test]
#[ignore = "long"]
fn a_crash_is_detected_in_time_after_any_fault_history() {
    let histories = Scenario::Histories(Histories {
        warm_up: 20 * SECOND,
        limit: 60 * SECOND,
    });
    for (size, seeds) in [
        (3, &[1, 2, 32, 103, 143, 167][..]),
        (10, &[1, 2, 157, 251][..]),
        (50, &[225][..]),
    ] {
        for &seed in seeds {
            let setup = Setup {
                seed,
                ..nodes(size)
            };
            // Each flap after the first doubles the time limit, at most twice. Slower detection is
            // a violation.
            let outcome = play(histories, &setup);
            assert_eq!(figure(&outcome, "never"), 0.0, "{size}, {seed}");
            let flaps = figure(&outcome, "flaps");
            let detected = figure(&outcome, "told_last_s");
            assert!(
                flaps > 1.0 || detected <= 6.0,
                "{detected} s: {size}, {seed}"
            );
        }
    }
}

/// Nearly all of 300 nodes have crashed, and there are no votes against most of them.
#[test]
#[ignore = "long"]
fn a_crash_is_detected_in_time_although_a_newcomer_has_crashed_neighbours() {
    let histories = Scenario::Histories(Histories {
        warm_up: 20 * SECOND,
        limit: 60 * SECOND,
    });
    let setup = Setup {
        seed: 153,
        ..nodes(300)
    };
    assert!(figure(&play(histories, &setup), "told_last_s") <= 6.0);
}

#[test]
#[ignore = "long"]
fn a_partition_heals_and_the_writes_of_both_sides_replicate() {
    let partition = Scenario::Partition(Partition {
        warm_up: 30 * SECOND,
        smaller: 3,
        lasts: 30 * SECOND,
        limit: 60 * SECOND,
    });
    let outcome = play(partition, &nodes(10));
    assert!(figure(&outcome, "heal_s") <= 10.0);
    assert!(figure(&outcome, "keys_everywhere_s") <= 10.0);
}

#[test]
#[ignore = "long"]
fn a_restarted_node_is_recognised_at_once() {
    let restart = Scenario::Restart(Restart {
        warm_up: 10 * SECOND,
        away: 10 * MILLI,
        limit: 60 * SECOND,
    });
    // With 100 nodes, the table arrives in several datagrams, possibly out of order. With ten, one
    // datagram holds more members than are accepted at once. With three, the node receives its own
    // previous incarnation.
    for (size, seeds) in [(3, 1..=4), (10, 1..=4), (100, 8..=10)] {
        for seed in seeds {
            let setup = Setup {
                seed,
                ..nodes(size)
            };
            let outcome = play(restart, &setup);
            assert!(figure(&outcome, "seen_last_s") <= 0.3, "{size}, {seed}");
            assert_eq!(figure(&outcome, "old_after_new"), 0.0);
        }
    }
}

#[test]
#[ignore = "long"]
fn the_same_run_gives_the_same_figures_and_the_same_trace() {
    let join = Scenario::Join(Join { limit: 60 * SECOND });
    let (one, other) = (play(join, &nodes(12)), play(join, &nodes(12)));
    assert_eq!(one, other);
    let setup = Setup {
        seed: 2,
        ..nodes(12)
    };
    assert_ne!(one.trace, play(join, &setup).trace);
}

#[test]
#[ignore = "long"]
fn a_cluster_survives_a_crash_and_the_replacement_of_all_but_its_seeds() {
    let run = |limit| {
        let lifecycle = Lifecycle::new(10 * SECOND, 100, 200 * MILLI, limit);
        lifecycle
            .play(&nodes(12), &Clock::default(), Gauges::default())
            .unwrap()
    };
    let outcome = run(30 * SECOND);
    assert_eq!(outcome.findings, []);
    assert!((1.0..10.0).contains(&figure(&outcome, "detect_last_s")));
    assert_eq!(figure(&outcome, "replaced"), 8.0);
    assert!((0.1..10.0).contains(&figure(&outcome, "replace_agreed_s")));
    assert_eq!(figure(&outcome, "wrong_down"), 0.0);
    let hurried = serde_json::to_value(run(core::time::Duration::ZERO).report).unwrap();
    assert!(hurried["detect_last_s"].is_null() && hurried["replace_agreed_s"].is_null());
    assert!(hurried["idle_us_per_s"].is_null());
}

#[test]
#[ignore = "long"]
fn the_lifecycle_measures_idle_nodes_that_have_member_state() {
    let mut lifecycle = Lifecycle::new(10 * SECOND, 1, 200 * MILLI, 30 * SECOND);
    lifecycle.state_keys = 3;
    let outcome = lifecycle.play(&nodes(6), &Clock::default(), Gauges::default());
    let outcome = outcome.unwrap();
    assert_eq!(outcome.findings, []);
    for name in ["idle_us_per_s", "state_idle_us_per_s", "down_idle_us_per_s"] {
        assert!(figure(&outcome, name) > 0.0, "{name}");
    }
}

/// Members answer the pings of their seed with a SYN, which has to pass its check of its own link.
#[test]
#[ignore = "long"]
fn a_seed_on_a_healthy_link_withholds_no_push() {
    for seed in 1..=3 {
        let load = Scenario::Load(Load {
            warm_up: 25 * SECOND,
            rate: 100.0,
            value: 100,
            keys: 1000,
            one_at_a_time: false,
            to: Target::Map,
            lasts: 10 * SECOND,
        });
        let outcome = play(load, &Setup { seed, ..nodes(50) });
        let late = figure(&outcome, "late_max_s");
        assert!(late <= 0.052 + MAX_PUSH_DELAY, "seed {seed}: {late} s");
    }
}
