//! Tests of nodes and clusters in virtual time, with one module per topic.
//!
//! `cargo test -p gossip-conformance --test it liveness` runs one module. A test name runs that
//! test. Add `-- --include-ignored` for the long ones.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

mod addresses;
mod admission;
mod ageing;
mod agreement;
mod applications;
mod attribute_limits;
mod backlogs;
mod batching;
mod bounds;
mod broadcast;
mod broadcast_channel;
mod broadcast_ends;
mod broadcast_start;
mod broadcast_uplink;
mod builds;
mod call_load;
mod callers;
mod clocks;
mod cluster_start;
#[cfg(feature = "service")]
mod cluster_waits;
mod completeness;
mod coordinates;
mod corpora;
mod counter_periods;
mod counter_resets;
mod counters;
mod datacenters;
mod declared_limit;
mod devices;
mod documents;
mod down_members;
#[cfg(feature = "service")]
mod draining;
mod draws;
mod eviction;
mod exchange;
mod expired_values;
mod expiry;
mod expiry_times;
#[cfg(feature = "service")]
mod exploring;
mod first_sync;
mod fleet;
mod floods;
mod folding;
mod freed_losers;
mod freshness;
mod gateways;
mod identity;
mod imports;
mod invariants;
mod joining;
mod large_calls;
mod large_spread;
mod late_loops;
mod leaving;
mod links;
mod liveness;
mod low_traffic;
mod malformed;
mod map_capacity;
mod map_forgeries;
mod map_holders;
mod map_memory;
mod map_schedules;
mod member_state;
#[cfg(feature = "service")]
mod member_watch;
mod messages;
mod networks;
mod overload;
mod partition;
mod past_writers;
mod paths;
mod pause_tolerance;
#[cfg(feature = "simulate")]
mod pipes;
mod procedures;
mod progress;
mod protocol;
mod push_rate;
mod queries;
mod queued_heartbeats;
mod readiness;
mod refusals;
mod regressions;
mod remote_deaths;
mod removal;
mod repair_floods;
#[cfg(feature = "service")]
mod request_outcomes;
#[cfg(feature = "service")]
mod requests;
mod reverts;
mod rewrites;
mod scenarios;
mod security;
#[cfg(feature = "service")]
mod services;
mod settings;
mod shared_map;
mod slow_links;
mod small_buffers;
mod stalls;
mod stores;
mod streams;
mod swarm;
#[cfg(feature = "simulate")]
mod sweep;
mod sync_under_writes;
mod tolerance;
mod topologies;
mod volume;

use conformance::scenario::{Clock, Figure, Gauges, Outcome, Scenario, Setup};
use conformance::testkit::{Cluster, SECOND};

/// Tolerates pauses of only about 2 s, for tests that time a verdict or need an early one.
const fn short_pause(config: &mut gossip_core::Config) {
    config.acceptable_pause = 1.4;
}

/// Adds temporary members with unique names one at a time, and stops each with `go`.
fn receive(cluster: &mut Cluster, guests: u32, go: impl Fn(&mut Cluster, usize)) {
    for guest in 0..guests {
        let number = cluster.add(&format!("guest{guest}"));
        cluster.start(number);
        cluster.pass(20 * SECOND);
        go(cluster, number);
        cluster.pass(20 * SECOND);
    }
}

/// Runs a scenario, and asserts that it violates no invariant.
fn play(scenario: Scenario, setup: &Setup) -> Outcome {
    let outcome = scenario
        .play(setup, &Clock::default(), Gauges::default())
        .expect("the cluster forms");
    assert_eq!(outcome.findings, []);
    outcome
}

/// A measurement as a number. Panics if it is missing.
fn figure(outcome: &Outcome, key: &str) -> f64 {
    match outcome.report.figure(key) {
        Some(Figure::Real(real)) => *real,
        Some(Figure::Count(count)) => f64::from(u32::try_from(*count).expect("a small count")),
        other => panic!("{key} is {other:?}"),
    }
}
