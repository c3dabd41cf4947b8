//! A member whose heartbeats wait behind its own data stays up, but data does not hide a member
//! that cannot receive (rule F4a).

use std::collections::BTreeSet;

use conformance::sim::network::{Bandwidth, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, SECOND, hosts, key, value};
use gossip_core::{Command, QueryId, SecretKey, Targets};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::draws::{check, usually};

#[derive(Clone, Copy, Debug)]
enum Data {
    Writes,
    Broadcasts,
    Messages,
    Queries,
}

impl Data {
    const ALL: [Self; 4] = [
        Self::Writes,
        Self::Broadcasts,
        Self::Messages,
        Self::Queries,
    ];

    /// Sends 500 incompressible bytes from node 0 to all others.
    fn send(self, cluster: &mut Cluster, number: u64) {
        let mut bytes = [0_u8; 500];
        ChaCha8Rng::seed_from_u64(number).fill(&mut bytes);
        match self {
            Self::Writes => cluster.put(0, &format!("k{number}"), bytes),
            Self::Broadcasts => cluster.broadcast(0, "topic", bytes),
            Self::Messages => {
                for receiver in cluster.numbers().skip(1) {
                    let command = Command::send(cluster.id(receiver), key("topic"), value(bytes));
                    // A receiver that is down is refused.
                    let _ = cluster.ask(0, command);
                }
            }
            Self::Queries => {
                let query = Command::Query {
                    id: QueryId(number),
                    targets: Targets::All,
                    name: key("topic"),
                    payload: value(bytes),
                    timeout: 10 * SECOND,
                };
                // So is a query beyond the limit of open ones.
                let _ = cluster.ask(0, query);
            }
        }
    }
}

#[test]
#[ignore = "long"]
fn a_burst_on_a_slow_uplink_marks_no_member_down() {
    let mut failures = Vec::new();
    for data in Data::ALL {
        for seed in 0..8 {
            let keys = Vec::from_iter((seed % 2 == 1).then(|| SecretKey::new([7; 32])));
            let options = Cluster::of([3, 5][usize::from(seed >= 4)])
                .config(|it| it.keys.clone_from(&keys))
                .bandwidth([0], Bandwidth::asymmetric(6_000, 100_000))
                .streams()
                .seed(seed);
            let mut cluster = options.warm_up(70 * SECOND).form();
            (0..50).for_each(|number| data.send(&mut cluster, number));
            cluster.pass(40 * SECOND);
            if cluster.downs() != BTreeSet::new() {
                failures.push((data, seed));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:?}");
}

#[test]
#[ignore = "long"]
fn a_member_that_sends_data_but_cannot_receive_is_down_in_the_usual_time() {
    // In the last cluster, most observers of node 0 are not its neighbours.
    let clusters = [(2, 8), (3, 8), (10, 8), (7, 2)];
    for data in Data::ALL {
        for ((nodes, neighbours), seed) in clusters.into_iter().cycle().zip(0..12) {
            usually(|| {
                let options = Cluster::of(nodes).seed(seed).each(|number, config| {
                    super::short_pause(config);
                    if number == 0 {
                        config.neighbours = neighbours;
                    }
                });
                let mut cluster = options.warm_up(70 * SECOND).form();
                let others = Vec::from_iter(1..nodes);
                data.send(&mut cluster, 0);
                cluster.pass(SECOND);
                cluster.disturb(Scope::To(hosts([0])), Effect::Cut);
                let is_detected = (1..=80).any(|tenth| {
                    data.send(&mut cluster, tenth);
                    cluster.pass(100 * MILLI);
                    cluster.is_whole(&others)
                });
                cluster.until(20 * SECOND, |it| it.is_whole(&others));
                check(
                    is_detected,
                    format_args!("{data:?}, {nodes} nodes, seed {seed}"),
                )
            });
        }
    }
}
