//! Clusters with mixed settings: the difference is reported, and failure detection still works.

use std::time::Duration;

use conformance::testkit::{Cluster, SECOND};
use gossip_core::{Config, Event, Status};

/// Applies `change` to every second node, crashes one node, and returns the time until all others
/// mark it down.
fn detection_time(nodes: usize, victim: usize, change: impl Fn(&mut Config)) -> Duration {
    let options = Cluster::of(nodes).each(|number, config| {
        if number % 2 == 1 {
            change(config);
        }
    });
    let mut cluster = options.start();
    cluster.pass(60 * SECOND);
    let is_difference = |event: &Event| matches!(event, Event::SettingsDiffer { .. });
    for n in 0..nodes {
        assert!(
            cluster.has_emitted(n, is_difference),
            "n{n} reports the difference"
        );
        let others = cluster.node(n).metrics().settings_differed;
        let expected = if n % 2 == 0 {
            nodes / 2
        } else {
            nodes.div_ceil(2)
        };
        assert_eq!(usize::try_from(others).unwrap(), expected, "n{n}");
    }
    assert_eq!(cluster.downs().len(), 0);
    cluster.crash(victim);
    let took = cluster.until(120 * SECOND, |cluster| {
        let others = (0..nodes).filter(|n| *n != victim);
        others
            .into_iter()
            .all(|n| cluster.status(n, victim) == Some(Status::Down))
    });
    cluster.pass(60 * SECOND);
    for n in (0..nodes).filter(|n| *n != victim) {
        assert_eq!(cluster.status(n, victim), Some(Status::Down), "n{n}");
    }
    assert_eq!(
        cluster.downs().len(),
        nodes - 1,
        "no other member is marked down"
    );
    took
}

#[test]
#[ignore = "long"]
fn crashes_are_detected_with_mixed_neighbour_counts() {
    for victim in [3, 8, 20] {
        let took = detection_time(30, victim, |config| config.neighbours = 4);
        assert!(took < 6 * SECOND, "{took:?}");
    }
}

#[test]
#[ignore = "long"]
fn crashes_are_detected_with_mixed_intervals() {
    for victim in [3, 8] {
        let took = detection_time(30, victim, |config| config.interval = 2 * SECOND);
        assert!(took < 15 * SECOND, "{took:?}");
    }
}

#[test]
fn equal_settings_are_not_reported_as_different() {
    let mut cluster = Cluster::of(5).form();
    cluster.restart(3);
    cluster.pass(20 * SECOND);
    let is_difference = |event: &Event| matches!(event, Event::SettingsDiffer { .. });
    assert_eq!(cluster.count_events(is_difference), 0);
    let settings: std::collections::BTreeSet<_> = cluster
        .node(0)
        .members()
        .map(|member| member.settings())
        .collect();
    assert_eq!(settings.len(), 1);
}
