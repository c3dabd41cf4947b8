//! Instances, spawned tasks, added nodes and shutdown code.

use core::cell::Cell;
use core::future::pending;
use core::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::Arc;

use futures_lite::StreamExt;
use gossip_net::{Name, RequestError};

use super::verdict_tests::{ONE_CLIENT, assert_fails, idle, pair};
use super::*;
use crate::testkit::{MILLI, SECOND};

/// Two nodes, of which the second is stopped gracefully.
const ONE_LEAVE: [u8; 6] = [0, 1, 0, 7, 1, 4];

/// A service that counts requests in memory, and saves the count when it shuts down.
struct Tally {
    node: Handle,
    spawner: Spawner,
    hits: AtomicU32,
    ticks: Arc<AtomicU32>,
}

impl Tally {
    fn start(node: Handle) -> Service<Arc<Self>> {
        let tally = Self {
            node,
            spawner: Spawner::current(),
            hits: AtomicU32::new(0),
            ticks: Arc::default(),
        };
        Service::new(Arc::new(tally), async |it| it.run().await)
            .on_terminate(async |it| it.shutdown().await)
    }

    async fn run(&self) {
        let mut requests = self.node.queries("hit").unwrap();
        while let Some(request) = requests.next().await {
            self.hits.fetch_add(1, Relaxed);
            let _ = self.node.answer(request.token, "");
        }
    }

    async fn hit(&self) -> Result<(), RequestError> {
        let answer = self.node.request(self.node.id(), "hit", "", SECOND).await;
        answer.map(drop)
    }

    /// Counts the seconds of `clock`. With another node's clock, only a drop ends the task.
    fn spawn_ticker(&self, clock: Handle) {
        let ticks = Arc::clone(&self.ticks);
        self.spawner.spawn(async move {
            while clock.sleep(SECOND).await.is_ok() {
                ticks.fetch_add(1, Relaxed);
            }
        });
    }

    async fn shutdown(&self) {
        self.node.sleep(2 * SECOND).await.unwrap();
        let hits = self.hits.load(Relaxed).into();
        self.node.map().counter("saved").increment(hits).unwrap();
        self.node.leave_and_wait().await.unwrap();
        self.node.join().await.unwrap();
    }

    fn saved(&self) -> i64 {
        self.node.map().counter("saved").get()
    }
}

fn formed(options: Options) -> Simulation<Arc<Tally>> {
    let mut cluster = options.start(Tally::start);
    cluster.until(30 * SECOND, Simulation::is_converged);
    cluster
}

#[test]
fn a_test_gets_the_instance_of_the_latest_process() {
    let mut cluster = formed(pair());
    let old = cluster.service(1);
    cluster.block_on(SECOND, old.hit()).unwrap();
    let hits = [0, 1].map(|node| cluster.service(node).hits.load(Relaxed));
    assert_eq!(hits, [0, 1]);

    cluster.restart(1);
    let new = cluster.service(1);
    assert_eq!(new.hits.load(Relaxed), 0);
    assert!(new.node.is_running() && !old.node.is_running());
}

#[test]
fn a_spawned_task_is_paused_and_dropped_with_its_process() {
    let mut cluster = formed(pair());
    let tally = cluster.service(1);
    tally.spawn_ticker(cluster.handle(0));
    let faults = [
        Simulation::resume,
        Simulation::pause,
        Simulation::resume,
        Simulation::restart,
    ];
    let counts = faults.map(|fault| {
        fault(&mut cluster, 1);
        cluster.pass(2500 * MILLI);
        tally.ticks.swap(0, Relaxed)
    });
    assert_eq!(counts, [2, 0, 3, 0]);
    assert_eq!(Arc::strong_count(&tally.ticks), 1);
}

#[test]
fn no_task_of_an_ended_process_runs_in_the_next() {
    let mut cluster = formed(pair());
    let old = cluster.service(1);
    old.spawn_ticker(cluster.handle(0));
    cluster.restart(1);
    old.spawn_ticker(cluster.handle(0));
    cluster.service(1).spawn_ticker(cluster.handle(0));
    cluster.pass(1500 * MILLI);
    assert_eq!(old.ticks.load(Relaxed), 0);
    assert_eq!(cluster.service(1).ticks.load(Relaxed), 1);
}

#[test]
fn only_the_code_of_a_process_has_a_current_spawner() {
    let mut cluster = pair().start(|node| async move {
        Spawner::current().spawn(async move { node.set("spawned", "yes").unwrap() });
    });
    cluster.pass(MILLI);
    let filter = gossip_net::MemberFilter::up().attribute("spawned", "yes");
    cluster.until(30 * SECOND, |it| {
        it.handle(0).ring(filter.clone()).len() == 2
    });
    assert_fails(&["Simulation::spawn"], || {
        cluster.block_on(SECOND, async { Spawner::current() })
    });
}

#[test]
fn a_terminated_service_serves_during_its_shutdown_and_then_exits() {
    let mut cluster = formed(pair());
    let tally = cluster.service(1);
    tally.spawn_ticker(cluster.handle(0));
    cluster.terminate(1);
    cluster.pass(SECOND);
    cluster.terminate(1);
    cluster.block_on(SECOND, tally.hit()).unwrap();
    assert!(!cluster.has_stopped(1));

    cluster.until(30 * SECOND, |it| it.has_stopped(1));
    assert_eq!(cluster.service(0).saved(), 1);
    assert_eq!(Arc::strong_count(&tally.ticks), 1, "a task is left");
}

#[test]
fn a_crash_skips_or_interrupts_the_shutdown_code() {
    let mut cluster = formed(pair());
    for is_terminated in [false, true] {
        let tally = cluster.service(1);
        cluster.block_on(SECOND, tally.hit()).unwrap();
        if is_terminated {
            cluster.terminate(1);
        }
        cluster.pass(SECOND);
        cluster.crash(1);
        cluster.terminate(1);
        assert!(cluster.has_stopped(1));
        cluster.pass(3 * SECOND);
        cluster.restart(1);
        cluster.until(30 * SECOND, Simulation::is_converged);
    }
    assert_eq!(cluster.service(0).saved(), 0);
}

#[test]
fn a_terminated_node_leaves_even_if_no_shutdown_code_makes_it() {
    let without_code = |node| Service::new(node, idle);
    let without_leave = |node| Service::new(node, idle).on_terminate(idle);
    for mut cluster in [pair().start(without_code), pair().start(without_leave)] {
        cluster.until(30 * SECOND, Simulation::is_converged);
        cluster.terminate(1);
        cluster.until(30 * SECOND, |it| it.has_stopped(1));
        let member = cluster.handle(0).member(cluster.handle(1).id());
        assert_eq!(member.unwrap().status, gossip_net::Status::Left);
    }
}

#[test]
fn an_added_node_joins_with_a_service_and_a_disk() {
    let options = Simulation::of(1).each(|_, config| config.bootstrap = true);
    let mut cluster = formed(options.disks(crate::sim::Durability::Synced));
    cluster.handle(0).map().put("key", "1").unwrap();
    cluster.cut_off([0]);
    assert_eq!(cluster.add_node(|_| {}), 1);
    cluster.pass(10 * SECOND);
    assert!(!cluster.handle(1).readiness().is_ready(), "it bootstrapped");

    cluster.heal();
    cluster.until(30 * SECOND, Simulation::is_converged);
    let tally = cluster.service(1);
    cluster.block_on(SECOND, tally.hit()).unwrap();
    cluster.restart(1);
    assert_eq!(cluster.handle(1).map().get("key").unwrap(), "1");
}

#[test]
fn an_added_node_is_behind_the_firewall_of_its_datacenter() {
    let mut cluster = formed(Simulation::of(2).datacenters(&[1, 1]).gateways(0..2));
    let node = cluster.add_node(|config| config.datacenter = Name::new("dc1").ok());
    cluster.until(60 * SECOND, Simulation::is_converged);
    let added = cluster.handle(node);
    let is_reachable = [0, 1].map(|peer| {
        let request = added.request(cluster.handle(peer).id(), "hit", "", SECOND);
        cluster.block_on(2 * SECOND, request).is_ok()
    });
    assert_eq!(is_reachable, [false, true]);
}

#[test]
fn fuzz_gives_clients_the_current_instance_and_runs_the_shutdown_code() {
    // The second node restarts, gets two clients, and is stopped gracefully.
    let input = [0, 1, 0, 7, 1, 0, 3, 5, 0, 1, 9, 0, 1, 9, 7, 1, 4];
    let clients = Cell::new(0);
    let client = |tally: Arc<Tally>, _| {
        clients.set(clients.get() + 1);
        async move { tally.hit().await.unwrap() }
    };
    let cluster = fuzz(&input, Simulation::of(2), Tally::start, client);
    assert_eq!(clients.get(), 2);
    assert_eq!([0, 1].map(|node| cluster.service(node).saved()), [2, 2]);
    assert!(!cluster.has_stopped(1));
}

#[test]
fn a_hung_shutdown_fails_the_run() {
    let start = |node| Service::new(node, idle).on_terminate(|_| pending());
    fuzz(&ONE_CLIENT, pair(), start, |_, _| async {});
    let test = || fuzz(&ONE_LEAVE, pair(), start, |_, _| async {});
    assert_fails(&["the shutdown of n1 hangs"], test);
}

#[test]
fn random_schedules_with_shutdown_code_converge_and_repeat() {
    explore(3, |input| {
        let start = |node| {
            Service::new(node, idle).on_terminate(async |node: Handle| {
                let _ = node.sleep(SECOND).await;
            })
        };
        let cluster = fuzz(input, Simulation::of(2), start, |node, byte| async move {
            let _ = node.map().put("key", [byte]);
        });
        assert!(!cluster.has_stopped(0) && !cluster.has_stopped(1));
    });
}
