//! `wait_ready` on a node that is given its seeds after the start.

use std::time::Duration;

use gossip_net::gossip_core::{Command, Readiness};
use gossip_net::tokio::{TokioClock, spawn_with};
use gossip_net::transport::MemoryNetwork;
use gossip_net::{Builder, Config, Handle, NotReady};
use tokio::time::sleep;

use crate::paused::{SECOND, address, lone_nodes};

const SILENT: u8 = 9;

fn set_seeds(node: &Handle, numbers: &[u8]) {
    let seeds: Vec<_> = numbers.iter().map(|it| address(*it).to_string()).collect();
    node.set_seeds(&seeds).unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_wait_ends_with_the_map_of_the_seed() {
    for seeds in [&[0][..], &[1, 0], &[SILENT, 0]] {
        let [a, b] = lone_nodes().await;
        a.map().put("limit", "10").unwrap();
        b.map().put("own", "1").unwrap();
        b.set("role", "web").unwrap();
        sleep(60 * SECOND).await;
        set_seeds(&b, seeds);
        b.wait_ready(30 * SECOND).await.unwrap();
        assert_eq!(b.map().entries("").len(), 2, "{seeds:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_that_are_given_each_other_form_a_cluster() {
    let nodes = lone_nodes::<2>().await;
    for (node, other) in nodes.iter().zip([1, 0]) {
        node.map().put(node.name().as_str(), "1").unwrap();
        set_seeds(node, &[other]);
    }
    for node in &nodes {
        node.wait_ready(10 * SECOND).await.unwrap();
        assert_eq!(node.map().entries("").len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_seed_fails_the_wait_but_not_the_readiness_probe() {
    let set = |seeds| Command::SetSeeds { seeds };
    for remedy in [set(vec![]), set(vec![address(0)]), Command::MarkSynced] {
        let [node] = lone_nodes().await;
        node.wait_ready(10 * SECOND).await.unwrap();
        node.command(set(vec![address(SILENT)])).unwrap();
        let outcome = node.wait_ready(60 * SECOND).await;
        assert_eq!(outcome, Err(NotReady::Yet(Readiness::NoSeedAnswered)));
        assert!(node.readiness().is_ready());
        node.command(remedy).unwrap();
        node.wait_ready(Duration::ZERO).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn only_bootstrap_starts_a_cluster_while_silent_seeds_are_set_periodically() {
    for bootstrap in [true, false] {
        let mut config = Config::new("a", address(0));
        config.node.bootstrap = bootstrap;
        let builder = Builder::new(config)
            .transport(MemoryNetwork::new().bind(address(0)).unwrap())
            .clock(TokioClock::current());
        let (node, _) = spawn_with(builder).await.unwrap();
        for second in 0..6 {
            set_seeds(&node, &[0, SILENT]);
            let outcome = node.wait_ready(Duration::ZERO).await;
            let is_ready = bootstrap && second >= 3;
            assert_eq!(outcome.is_ok(), is_ready, "{bootstrap}, after {second} s");
            sleep(SECOND).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_does_not_wait_even_after_its_peers_have_left() {
    let [a, b] = lone_nodes().await;
    set_seeds(&b, &[0]);
    sleep(10 * SECOND).await;
    b.leave_and_wait().await.unwrap();
    set_seeds(&a, &[SILENT]);
    a.wait_ready(Duration::ZERO).await.unwrap();
}

#[tokio::test]
async fn the_wait_covers_the_lookup_of_a_name() {
    let [a, b] = lone_nodes().await;
    a.map().put("limit", "10").unwrap();
    b.set_seeds(&[format!("localhost:{}", address(0).port())])
        .unwrap();
    b.wait_ready(60 * SECOND).await.unwrap();
    assert!(b.map().get("limit").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_prefix_delete_waits_for_the_cluster_of_a_late_seed() {
    let [a, b] = lone_nodes().await;
    a.map().put("session/1", "open").unwrap();
    b.wait_ready(10 * SECOND).await.unwrap();
    set_seeds(&b, &[0]);
    assert_eq!(b.delete_prefix("session/").await, Ok(1));
}
