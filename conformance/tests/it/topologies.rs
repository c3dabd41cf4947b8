//! The firewall of `Options::gateways`, and the means to run a test with and without it.

use std::collections::BTreeSet;

use conformance::testkit::{Cluster, Options, SECOND, host, key, value};
use gossip_core::{Command, Event, QueryId, Targets};

/// The two deployments of configured bridges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Routes {
    /// Every node reaches every other.
    Open,
    /// Only the gateways reach other datacenters.
    Firewall,
}

impl Routes {
    /// Runs a test in both deployments. The output of a failed test names the last one.
    pub(super) fn each(test: impl Fn(Self)) {
        for routes in [Self::Open, Self::Firewall] {
            println!("routes: {routes:?}");
            test(routes);
        }
    }

    /// Makes these nodes the gateways of their datacenters.
    pub(super) fn with_gateways(self, options: Options, gateways: &[usize]) -> Options {
        match self {
            Self::Open => options.each(|number, it| it.bridge = gateways.contains(&number)),
            Self::Firewall => options.gateways(gateways.iter().copied()),
        }
    }
}

fn two_sites() -> Options {
    Cluster::of(8).datacenters(&[4, 4]).gateways(0..4)
}

/// The other nodes that answer a query.
fn responders(cluster: &mut Cluster, asker: usize) -> BTreeSet<usize> {
    cluster.take_events();
    let query = Command::Query {
        id: QueryId(1),
        targets: Targets::All,
        name: key("roll"),
        payload: value(""),
        timeout: SECOND,
    };
    cluster.command(asker, query);
    cluster.pass(2 * SECOND);
    let answers = cluster.events().iter().filter_map(|it| match it.event {
        Event::Answer { from, .. } => Some(cluster.number(from)),
        _ => None,
    });
    answers.filter(|from| *from != asker).collect()
}

#[test]
fn a_firewall_outlasts_a_heal_for_datagrams_and_streams() {
    for options in [two_sites(), two_sites().streams()] {
        let mut cluster = options.form();
        cluster.cut_off([0]);
        cluster.heal();
        assert_eq!(responders(&mut cluster, 0), [1, 2, 3, 4, 6].into());
        assert_eq!(responders(&mut cluster, 5), [1, 3, 7].into());
    }
}

#[test]
fn gateways_are_bridges_and_every_node_has_the_seeds_of_the_manual() {
    let mut cluster = two_sites().spare(2).start();
    cluster.set_datacenter(9, 1);
    let added = cluster.add("added");
    let expected: [(usize, &[usize]); 6] = [
        (1, &[0, 1, 2, 3]),
        (6, &[0, 2, 4]),
        (7, &[1, 3, 5]),
        (8, &[0, 2, 4]),
        (9, &[1, 3, 5]),
        (added, &[0, 2, 4]),
    ];
    for (number, seeds) in expected {
        let config = cluster.world.host(host(number)).config();
        let seeds: Vec<_> = seeds
            .iter()
            .map(|it| cluster.world.host(host(*it)).address())
            .collect();
        assert_eq!((config.bridge, &config.seeds), (number < 4, &seeds));
    }
    let network = cluster.world.network();
    assert!(network.separates(host(9), host(0)) && !network.separates(host(9), host(1)));
}

#[cfg(feature = "service")]
#[test]
fn a_service_is_cut_off_without_its_gateway_even_after_a_heal() {
    use conformance::service::Simulation;

    let options = Simulation::of(6).datacenters(&[3, 3]).gateways(0..2);
    let mut cluster = options.start(|_| async {});
    cluster.until(30 * SECOND, Simulation::is_converged);
    cluster.heal();
    let mut crosses = |name: &str, crashed: Option<usize>| {
        crashed.into_iter().for_each(|it| cluster.crash(it));
        cluster.handle(4).map().put(name, "v").unwrap();
        cluster.pass(20 * SECOND);
        cluster.handle(5).map().get(name).is_some()
    };
    assert!(crosses("before", None));
    assert!(!crosses("after", Some(0)));
}
