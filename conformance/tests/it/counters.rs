//! Counters and sets in the shared map, which merge concurrent writes.

use conformance::sim::network::{Effect, Scope};
use conformance::testkit::{Cluster, MILLI, SECOND, key, value};
use gossip_core::{Command, CommandError, Event, Policy, Value};
use proptest::prelude::*;

fn add(cluster: &mut Cluster, number: usize, by: i64) {
    cluster.command(
        number,
        Command::Add {
            key: key("hits"),
            by,
        },
    );
}

fn assert_all_count(cluster: &Cluster, sum: i64) {
    for number in cluster.numbers() {
        assert_eq!(cluster.node(number).count(&key("hits")), sum, "{number}");
    }
}

/// Adds an element to a set, or removes it.
fn keep(cluster: &mut Cluster, number: usize, element: &str, is_in: bool) {
    let key = key(&format!("set/{element}"));
    cluster.command(
        number,
        if is_in {
            Command::Put {
                key,
                value: value(""),
                policy: Policy::Merge,
                lifetime: None,
            }
        } else {
            Command::Delete { key }
        },
    );
}

fn elements(cluster: &Cluster, number: usize) -> Vec<String> {
    let entries = cluster.node(number).entries("set/");
    entries.map(|(key, _)| key.to_owned()).collect()
}

/// An operation or a fault in a cluster of four nodes.
#[derive(Clone, Debug)]
enum Step {
    Add(usize, i64),
    CutOff(usize),
    Heal,
    Restart(usize),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0..4_usize, -1000..1000_i64).prop_map(|(by, much)| Step::Add(by, much)),
        1 => (1..4_usize).prop_map(Step::CutOff),
        1 => Just(Step::Heal),
        1 => (1..4_usize).prop_map(Step::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    #[ignore = "long"]
    fn a_counter_converges_to_the_sum_of_all_additions_under_random_faults(steps in prop::collection::vec(step(), 1..40)) {
        let mut cluster = Cluster::of(4).form();
        cluster.disturb(Scope::Everywhere, Effect::Loss(0.1));
        let (mut sum, mut is_whole) = (0, true);
        for step in steps {
            match step {
                Step::Add(number, by) => {
                    add(&mut cluster, number, by);
                    sum += by;
                }
                Step::CutOff(number) if is_whole => {
                    is_whole = false;
                    cluster.isolate([number]);
                }
                Step::CutOff(_) => {}
                Step::Heal => {
                    is_whole = true;
                    cluster.heal();
                }
                // Restart only without a partition, because a crash loses unreplicated writes.
                Step::Restart(number) if is_whole => {
                    cluster.pass(5 * SECOND);
                    cluster.crash(number);
                    cluster.restart(number);
                }
                Step::Restart(_) => {}
            }
            cluster.pass(SECOND / 5);
        }
        cluster.heal();
        cluster.pass(60 * SECOND);
        assert_all_count(&cluster, sum);
        let conflicts = cluster.count_events(|event| matches!(event, Event::Conflict { .. }));
        prop_assert_eq!(conflicts, 0);
    }
}

#[test]
#[ignore = "long"]
fn a_counter_takes_at_most_seventy_bytes_per_writer() {
    let mut cluster = Cluster::of(20).form();
    for number in 0..20 {
        for _ in 0..50 {
            add(&mut cluster, number, 1000);
        }
    }
    cluster.pass(10 * SECOND);
    assert_all_count(&cluster, 1_000_000);
    let bytes = cluster.node(7).map().bytes();
    assert!(bytes <= 20 * 70, "{bytes}");
}

/// Two partitioned nodes with fast clocks add to a counter. Each addition counts once, before and
/// after their clocks are corrected, together or one at a time.
#[test]
#[ignore = "long"]
fn additions_with_future_stamps_count_once() {
    let hour = 3_600_000;
    for (together, apart) in [(true, false), (false, false), (true, true)] {
        let mut cluster = Cluster::of(6).form();
        for number in cluster.numbers() {
            add(&mut cluster, number, 10);
        }
        cluster.pass(5 * SECOND);
        cluster.cut_off([0, 1]);
        cluster.pass(15 * 60 * SECOND);
        cluster.set_clock(0, 2 * hour);
        cluster.set_clock(1, 2 * hour);
        cluster.pass(60 * SECOND);
        for (number, by) in [(0, 5), (0, 100), (1, 7)] {
            add(&mut cluster, number, by);
            cluster.pass(SECOND);
        }
        cluster.heal();
        cluster.pass(90 * SECOND);
        assert_all_count(&cluster, 172);
        if apart {
            cluster.cut_off([0, 2, 3]);
            cluster.pass(100 * MILLI);
        }
        cluster.set_clock(0, 0);
        if !together {
            cluster.pass(60 * SECOND);
            assert_all_count(&cluster, 172);
        }
        cluster.set_clock(1, 0);
        if apart {
            cluster.pass(2 * SECOND);
            cluster.heal();
        }
        cluster.pass(60 * SECOND);
        assert_all_count(&cluster, 172);
        add(&mut cluster, 0, 1);
        add(&mut cluster, 1, 1);
        cluster.pass(5 * SECOND);
        assert_all_count(&cluster, 174);
        cluster.assert_maps_agree();
    }
}

#[test]
fn a_counter_restarts_from_zero_after_a_delete() {
    let mut cluster = Cluster::of(3).form();
    for number in 0..3 {
        add(&mut cluster, number, 10);
        cluster.pass(SECOND);
    }
    cluster.delete(1, "hits");
    cluster.pass(SECOND);
    assert_all_count(&cluster, 0);
    for number in 0..3 {
        add(&mut cluster, number, 1);
    }
    cluster.pass(SECOND);
    assert_all_count(&cluster, 3);
}

/// The changes that a node has reported, each as `old>new`.
fn changes(cluster: &Cluster, number: usize) -> Vec<String> {
    let text = |value: &Option<Value>| match value {
        Some(value) => String::from_utf8_lossy(value.as_bytes()).into_owned(),
        None => String::new(),
    };
    let events = cluster
        .events()
        .iter()
        .filter(|emitted| emitted.by == number);
    let changes = events.filter_map(|emitted| match &emitted.event {
        Event::MapChanged { old, new, .. } => Some(format!("{}>{}", text(old), text(new))),
        _ => None,
    });
    changes.collect()
}

#[test]
fn counter_events_report_each_change_of_the_total() {
    let mut cluster = Cluster::of(3).form();
    for (number, by) in [(0, 5), (1, 5), (2, 5), (0, 0), (1, -15)] {
        add(&mut cluster, number, by);
        cluster.pass(SECOND);
    }
    cluster.delete(2, "hits");
    cluster.pass(SECOND);
    for number in 0..3 {
        assert_eq!(
            changes(&cluster, number),
            [">5", "5>10", "10>15", "15>0", "0>"]
        );
    }
}

#[test]
fn a_delta_reports_the_counter_total_once() {
    let mut cluster = Cluster::of(3).form();
    for number in 0..3 {
        add(&mut cluster, number, 5);
        cluster.pass(SECOND);
    }
    cluster.crash(2);
    cluster.pass(10 * SECOND);
    cluster.restart(2);
    cluster.pass(10 * SECOND);
    assert_eq!(changes(&cluster, 2), [">5", "5>10", "10>15", ">15"]);
}

#[test]
fn a_counter_expires_with_its_start_value() {
    let mut cluster = Cluster::of(2).form();
    let subtotal = Command::Put {
        key: key("hits"),
        value: value("7"),
        policy: Policy::Merge,
        lifetime: Some(3 * SECOND),
    };
    cluster.command(0, subtotal);
    cluster.pass(SECOND);
    add(&mut cluster, 1, 5);
    cluster.pass(10 * SECOND);
    for number in 0..2 {
        assert_eq!(changes(&cluster, number), [">7", "7>12", "12>"]);
    }
}

#[test]
fn concurrent_merge_puts_of_integers_are_not_summed() {
    let mut cluster = Cluster::of(2).form();
    cluster.cut_off([0]);
    for number in 0..2 {
        let put = Command::Put {
            key: key("hits"),
            value: value("5432"),
            policy: Policy::Merge,
            lifetime: None,
        };
        cluster.command(number, put);
    }
    cluster.heal();
    cluster.pass(10 * SECOND);
    cluster.assert_all_read("hits", &["5432", "5432"]);
    for number in 0..2 {
        let reading = cluster.node(number).get(&key("hits")).unwrap();
        assert_eq!(reading.to_value(), "5432");
        assert_eq!((reading.total, reading.expires_at), (None, None));
        assert_eq!(cluster.count_events(is_sum), 0);
    }

    fn is_sum(event: &Event) -> bool {
        matches!(event, Event::MapChanged { new: Some(new), .. } if *new != "5432")
    }
}

#[test]
fn adding_to_a_value_that_is_not_a_counter_is_refused() {
    let mut cluster = Cluster::of(2).form();
    cluster.put(0, "hits", "7");
    let refused = cluster.ask(
        0,
        Command::Add {
            key: key("hits"),
            by: 1,
        },
    );
    assert_eq!(refused, Err(CommandError::NoCounter));
    cluster.delete(0, "hits");
    add(&mut cluster, 0, 1);
    cluster.pass(SECOND);
    assert_all_count(&cluster, 1);
}

#[test]
fn a_set_element_survives_a_concurrent_remove() {
    let mut cluster = Cluster::of(4).form();
    keep(&mut cluster, 0, "a", true);
    keep(&mut cluster, 1, "b", true);
    cluster.pass(SECOND);
    cluster.cut_off([0, 1]);
    cluster.pass(SECOND);
    keep(&mut cluster, 0, "a", true);
    keep(&mut cluster, 1, "c", true);
    cluster.pass(SECOND);
    keep(&mut cluster, 2, "a", false);
    keep(&mut cluster, 2, "b", false);
    keep(&mut cluster, 3, "c", true);
    cluster.heal();
    cluster.pass(30 * SECOND);
    for number in 0..4 {
        assert_eq!(elements(&cluster, number), ["set/a", "set/c"]);
    }
    // Two nodes have added it, and one removal that has seen both is enough.
    keep(&mut cluster, 3, "c", false);
    cluster.pass(SECOND);
    assert_eq!(elements(&cluster, 0), ["set/a"]);
    let conflicts = cluster.count_events(|event| matches!(event, Event::Conflict { .. }));
    assert_eq!(conflicts, 0);
}
