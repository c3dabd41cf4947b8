//! How fast and at what cost values that do not fit a datagram spread, on 100 Mbit/s links.

use conformance::scenario::{Clock, LargeValue, Outcome, Setup};
use conformance::sim::network::Delay;
use conformance::testkit::{MILLI, SECOND};

use super::draws::{check, usually};
use super::figure;
use super::scenarios::nodes;

const ONE_MIB: LargeValue = LargeValue {
    warm_up: SECOND.saturating_mul(8),
    value: 1 << 20,
    values: 1,
    every: MILLI.saturating_mul(20),
    writers: 1,
    rate: 100.0,
    link: 12_500_000,
    kill: 0,
    limit: SECOND.saturating_mul(30),
};

/// Checks that every write reaches all nodes in time, and that no running node is suspected.
fn spreads_within(seconds: f64, large: LargeValue, setup: &Setup) -> Outcome {
    let outcome = large.play(setup, &Clock::default()).unwrap();
    assert_eq!(outcome.findings, []);
    for key in ["never", "refused", "suspicions", "wrong_down"] {
        assert_eq!(figure(&outcome, key), 0.0, "{key}: {:?}", outcome.report);
    }
    for key in ["large_max_s", "follow_max_s"] {
        assert!(figure(&outcome, key) <= seconds, "{:?}", outcome.report);
    }
    outcome
}

fn check_latency_of_small_writes(outcome: &Outcome) -> Result<(), String> {
    let holds = figure(outcome, "small_p99_s") <= 2.0 * figure(outcome, "usual_p99_s");
    check(holds, format_args!("{:?}", outcome.report))
}

#[test]
#[ignore = "long"]
fn one_mebibyte_reaches_fifty_nodes_within_three_seconds() {
    let short = Delay::uniform(MILLI / 10, 3 * MILLI / 10);
    for delay in [Setup::default().delay, short] {
        usually(|| {
            let outcome = spreads_within(3.0, ONE_MIB, &Setup { delay, ..nodes(50) });
            assert!(figure(&outcome, "sent_mean") <= 1.5, "{:?}", outcome.report);
            let sent_max = figure(&outcome, "sent_max");
            check(sent_max <= 12.0, format_args!("{sent_max} copies"))?;
            check_latency_of_small_writes(&outcome)
        });
    }
}

/// On such a link, one TCP connection needs 16 s for a single copy (RFC 5348, 3.1).
#[test]
#[ignore = "long"]
fn one_mebibyte_reaches_fifty_nodes_under_loss_before_tcp_would_reach_one() {
    let setup = Setup {
        loss: 0.1,
        ..nodes(50)
    };
    usually(|| check_latency_of_small_writes(&spreads_within(16.0, ONE_MIB, &setup)));
}

#[test]
#[ignore = "long"]
fn a_stream_of_medium_values_spreads_promptly() {
    for writers in [1, 10] {
        let stream = LargeValue {
            value: 4000,
            values: 100,
            writers,
            ..ONE_MIB
        };
        usually(|| {
            let outcome = spreads_within(3.0, stream, &nodes(30));
            assert!(figure(&outcome, "sent_mean") <= 3.0, "{:?}", outcome.report);
            let slowest = figure(&outcome, "large_max_s").max(figure(&outcome, "follow_max_s"));
            check(slowest <= 1.0, format_args!("{:?}", outcome.report))?;
            check_latency_of_small_writes(&outcome)
        });
    }
}

const MEDIUM: LargeValue = LargeValue {
    value: 20_000,
    rate: 2.0,
    ..ONE_MIB
};

#[test]
#[ignore = "long"]
fn an_offer_reaches_other_datacenters_through_any_bridge() {
    for named_bridges in [0, 1] {
        let setup = Setup {
            datacenters: 3,
            named_bridges,
            ..nodes(15)
        };
        spreads_within(0.4, MEDIUM, &setup);
    }
}

#[test]
#[ignore = "long"]
fn an_offer_gets_past_dead_delegates() {
    spreads_within(2.0, LargeValue { kill: 4, ..MEDIUM }, &nodes(20));
}
