//! Network coordinates: accuracy, cost, and clusters in which only some members have them.

use core::time::Duration;

use conformance::scenario::{Clock, Coordinates, Figure, Report, Setup};
use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND, host, hosts, key, value};
use gossip_core::{Command, CommandError};

use super::draws::{check, usually};

fn measure(nodes: u32, named_bridges: u32, seconds: u32) -> Report {
    let setup = Setup {
        nodes,
        named_bridges,
        datacenters: 3,
        seed: 1 + u64::from(named_bridges),
        delay: Delay::uniform(MILLI / 20, MILLI / 4),
        ..Setup::default()
    };
    let lasts = seconds * SECOND;
    let outcome = Coordinates { lasts }.play(&setup, &Clock::default());
    let outcome = outcome.expect("the cluster forms");
    assert_eq!(outcome.findings, []);
    outcome.report
}

#[track_caller]
fn assert_at_most(report: &Report, name: &str, limit: f64) {
    check_at_most(report, name, limit).unwrap();
}

fn check_at_most(report: &Report, name: &str, limit: f64) -> Result<(), String> {
    let figure = match report.figure(name) {
        Some(Figure::Real(real)) => Some(*real),
        Some(Figure::Count(count)) => u32::try_from(*count).ok().map(f64::from),
        _ => None,
    };
    check(
        figure.is_some_and(|it| it <= limit),
        format_args!("{name}: {report:?}"),
    )
}

#[track_caller]
fn assert_estimate(cluster: &Cluster, viewer: usize, (from, to): (usize, usize), millis: u32) {
    let (node, rtt) = (cluster.node(viewer), millis * MILLI);
    let estimate = node.estimate_rtt(cluster.id(from), cluster.id(to));
    let is_close = estimate.is_some_and(|it| it.abs_diff(rtt) <= rtt / 5);
    assert!(is_close, "n{from} to n{to}: {estimate:?}, not {rtt:?}");
}

#[test]
#[ignore = "long"]
fn estimates_in_three_datacenters_are_within_15_percent() {
    let report = measure(100, 0, 300);
    for name in ["error_p50", "error_within_p50", "error_across_p50"] {
        assert_at_most(&report, name, 0.15);
    }
    assert_at_most(&report, "steady_publications", 10.0);
    assert_at_most(&report, "wrong_down", 0.0);
}

#[test]
#[ignore = "long"]
fn members_behind_configured_bridges_get_cross_datacenter_estimates() {
    usually(|| check_at_most(&measure(30, 2, 180), "error_across_p50", 0.15));
}

#[test]
fn only_members_that_opt_in_have_coordinates_and_any_member_reads_them() {
    let mut cluster = Cluster::of(4)
        .delay(Delay::constant(5 * MILLI))
        .each(|number, config| config.coordinates = number > 0)
        .start();
    let far = Effect::Delay(Delay::constant(20 * MILLI));
    cluster.disturb(Scope::Across(hosts([3])), far);
    cluster.pass(3 * SECOND);
    cluster.take_events();
    cluster.pass(MINUTE);
    assert_eq!(cluster.events(), []);
    assert_estimate(&cluster, 0, (1, 2), 10);
    assert_estimate(&cluster, 0, (2, 3), 50);
    let node = cluster.node(0);
    assert_eq!(node.estimate_rtt(cluster.id(0), cluster.id(1)), None);
    let nearest = node.members_by_distance(cluster.id(2));
    let order: Vec<_> = nearest.iter().map(|it| cluster.number(it.0.id())).collect();
    assert_eq!(order, [2, 1, 3, 0]);
    assert_eq!((nearest[0].1, nearest[3].1), (Some(Duration::ZERO), None));
}

#[test]
#[ignore = "long"]
fn a_member_without_coordinates_sends_nothing_for_them() {
    let run = |others: bool| {
        let mut cluster = Cluster::of(3)
            .delay(Delay::constant(5 * MILLI))
            .each(|number, config| config.coordinates = others && number > 0)
            .warm_up(2 * MINUTE)
            .form();
        let liveness = |cluster: &Cluster| cluster.node(0).metrics().liveness_bytes_out;
        let sent = |cluster: &Cluster| cluster.world.host(host(0)).traffic().datagrams_out;
        let before = (liveness(&cluster), sent(&cluster));
        cluster.pass(3 * MINUTE);
        let own = cluster.node(0).member(cluster.id(0)).expect("itself");
        let state = (own.frontier(), own.state_bytes());
        (
            liveness(&cluster) - before.0,
            sent(&cluster) - before.1,
            state,
        )
    };
    let (alone, mixed) = (run(false), run(true));
    // Timer jitter can move one round, of two datagrams, across the end of the measurement.
    assert!(mixed.0 <= alone.0 + 40, "{mixed:?}, {alone:?}");
    assert!(mixed.1 <= alone.1 + 2, "{mixed:?}, {alone:?}");
    assert_eq!(mixed.2, alone.2);
}

#[test]
fn a_coordinate_does_not_count_towards_max_state() {
    let largest_value = |coordinates: bool| {
        let mut cluster = Cluster::of(2)
            .config(|config| (config.max_state, config.coordinates) = (256, coordinates))
            .form();
        cluster.until(MINUTE, |it| {
            it.node(0).coordinate(it.id(0)).is_some() == coordinates
        });
        let (key, value) = (key("k"), value([0; 300]));
        match cluster.ask(0, Command::Set { key, value }) {
            Err(CommandError::StateFull { size, limit }) => 300 - (size - limit),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(largest_value(true), largest_value(false));
}

#[test]
fn estimates_survive_pauses_and_restarts() {
    let mut cluster = Cluster::of(4)
        .delay(Delay::constant(5 * MILLI))
        .config(|config| config.coordinates = true)
        .warm_up(MINUTE)
        .form();
    for _ in 0..8 {
        cluster.pause(1);
        cluster.pass(2 * SECOND);
        cluster.resume(1);
        cluster.pass(7 * SECOND);
        assert_estimate(&cluster, 0, (1, 2), 10);
    }
    cluster.restart(2);
    cluster.pass(2 * SECOND);
    assert_eq!(cluster.node(0).coordinate(cluster.id(2)), None);
    cluster.pass(40 * SECOND);
    assert_estimate(&cluster, 0, (2, 3), 10);
    assert_estimate(&cluster, 0, (0, 1), 10);
}
