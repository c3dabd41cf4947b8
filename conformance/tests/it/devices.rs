//! Clusters in which most members are built without default features (rule U1d).

use core::time::Duration;

use conformance::forge::message::{EXCHANGE, HEARTBEAT, PING, PONG, PROBE};
use conformance::sim::network::{Delay, Effect, Scope};
use conformance::swarm::{Recording, Trial};
use conformance::testkit::{Cluster, MILLI, SECOND, host, hosts};
use gossip_core::{Capability, Dissemination, Readiness};

/// The number of full nodes, which come first.
const FULL: usize = 3;

fn among_devices(devices: usize) -> Cluster {
    let nodes = FULL + devices;
    let options = Cluster::of(nodes).devices(FULL..nodes);
    options.delay(Delay::uniform(4 * MILLI, 6 * MILLI)).form()
}

fn all_hold(cluster: &Cluster, readers: &[usize], key: &str) -> bool {
    readers.iter().all(|it| !cluster.read(*it, key).is_empty())
}

/// The longest time that a write of a key and of member state takes to reach the full nodes. Asserts
/// that the devices get only the messages of an idle cluster meanwhile.
fn slowest_write(devices: usize) -> Duration {
    let mut cluster = among_devices(devices);
    // The first writes add entries to the member logs, which all members replicate.
    for writer in 0..FULL {
        cluster.put(writer, "first", "v");
        cluster.put_state(writer, "first", "v");
    }
    cluster.pass(5 * SECOND);
    let mut slowest = Duration::ZERO;
    for turn in 0..2 * FULL {
        let (writer, key) = (turn % FULL, format!("k{turn}"));
        let began = cluster.world.now();
        cluster.put(writer, &key, "v");
        cluster.put_state(writer, &key, "v");
        let mut took = None;
        loop {
            for sent in cluster.world.sent() {
                let is_idle = matches!(sent.kind, Some(HEARTBEAT | PING | PONG | PROBE | EXCHANGE));
                assert!(is_idle || cluster.world.host(sent.to).has_map(), "{sent:?}");
            }
            let has_state = |reader| cluster.state(reader, writer, &key).is_some();
            if took.is_none() && all_hold(&cluster, &[0, 1, 2], &key) && (0..FULL).all(has_state) {
                took = Some(cluster.world.now().since(began));
            }
            if cluster.world.step(began + 2 * SECOND).is_none() {
                break;
            }
        }
        slowest = slowest.max(took.expect("the write arrives"));
    }
    slowest
}

fn assert_writes_ignore(devices: usize) {
    let (alone, mixed) = (slowest_write(0), slowest_write(devices));
    println!("alone: {alone:?}, among {devices} devices: {mixed:?}");
    assert!(mixed <= 2 * alone);
}

#[test]
#[ignore = "long"]
fn devices_neither_delay_writes_nor_receive_them() {
    assert_writes_ignore(30);
}

#[test]
#[ignore = "long"]
fn three_hundred_devices_neither_delay_writes_nor_receive_them() {
    assert_writes_ignore(300);
}

/// Restarts devices with all features, and waits until they are ready and idle.
fn upgrade(cluster: &mut Cluster, full: &[usize]) {
    for &number in full {
        cluster.crash(number);
        cluster.world.build_without(host(number), &[]);
        cluster.start(number);
    }
    cluster.until(10 * SECOND, |it| {
        full.iter()
            .all(|number| it.node(*number).readiness() == Readiness::Ready)
    });
    cluster.pass(15 * SECOND);
}

#[test]
#[ignore = "long"]
fn idle_nodes_repair_the_map_although_all_their_neighbours_are_devices() {
    let mut cluster = Cluster::of(24).devices(0..24).form();
    let ring = cluster.ring();
    let full = [ring[0], ring[12]];
    upgrade(&mut cluster, &full);
    cluster.disturb(Scope::Between(hosts(full), hosts(full)), Effect::Cut);
    cluster.put(full[0], "k", "v");
    cluster.pass(15 * SECOND);
    assert!(!all_hold(&cluster, &full, "k"));
    cluster.heal();
    cluster.until(3 * SECOND, |it| all_hold(it, &full, "k"));
}

#[test]
#[ignore = "long"]
fn the_map_crosses_datacenters_whose_bridges_are_devices() {
    for (dissemination, configured_bridges, within) in [
        (Dissemination::Eager, 0, 100 * MILLI),
        (Dissemination::Eager, 2, 100 * MILLI),
        (Dissemination::Periodic, 0, 3 * SECOND),
    ] {
        let options = Cluster::of(12).datacenters(&[6, 6]).each(|number, config| {
            config.dissemination = dissemination;
            config.bridge = number < configured_bridges;
        });
        let mut cluster = options.devices(0..12).form();
        let is_bridge = |number| {
            cluster
                .node(0)
                .member(cluster.id(number))
                .unwrap()
                .is_bridge()
        };
        let full = [0, 1].map(|site| (site..12).step_by(2).rfind(|it| !is_bridge(*it)).unwrap());
        upgrade(&mut cluster, &full[..1]);
        cluster.put(full[0], "early", "v");
        upgrade(&mut cluster, &full[1..]);
        assert!(all_hold(&cluster, &full, "early"));
        cluster.put(full[1], "late", "v");
        cluster.until(within, |it| all_hold(it, &full, "late"));
    }
}

#[test]
fn the_swarm_draws_uniform_clusters_and_clusters_of_mostly_devices() {
    let devices = |trial: &Trial| {
        let hosts = trial.host_settings.iter();
        hosts
            .filter(|it| it.omitted.contains(&Capability::Map))
            .count()
    };
    let trials: Vec<_> = (1..=100).map(Trial::draw).collect();
    assert!(trials.iter().filter(|it| devices(it) == 0).count() > 50);
    assert!(trials.iter().any(|it| 3 * devices(it) > 2 * it.hosts));
}

#[test]
#[ignore = "long"]
fn random_mixtures_of_builds_converge() {
    let is_mixed = |trial: &Trial| trial.host_settings.iter().any(|it| !it.omitted.is_empty());
    let small = (2000..).map(Trial::draw).filter(|it| it.hosts <= 10);
    let failures: Vec<_> = (small.filter(is_mixed).take(30))
        .filter_map(|trial| {
            let failure = trial.run(Recording::Off).failure?;
            Some(format!("seed {}: {}", trial.seed, failure.describe(&trial)))
        })
        .collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
