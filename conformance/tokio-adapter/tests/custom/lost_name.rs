//! The handle of a node that has lost its name, and whose `Events` were dropped.

use std::io::ErrorKind;

use gossip_net::tokio::{TokioClock, spawn_with};
use gossip_net::transport::MemoryNetwork;
use gossip_net::{Builder, Config, Handle, LeaveError, NameTaken, NotReady};
use tokio::time::{sleep, timeout};

use crate::paused::{SECOND, address};

async fn start(network: &MemoryNetwork, name: &str, number: u8, seeds: &[u8]) -> Handle {
    let mut config = Config::new(name, address(number));
    config.seeds = seeds.iter().map(|it| address(*it).to_string()).collect();
    let builder = Builder::new(config)
        .transport(network.bind(address(number)).unwrap())
        .random([number; 32])
        .clock(TokioClock::current());
    let (node, _) = spawn_with(builder).await.unwrap();
    sleep(SECOND).await;
    node
}

async fn assert_names_the_conflict(node: &Handle, older: u8) {
    let joined = timeout(60 * SECOND, node.join()).await.unwrap();
    let error = joined.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::AlreadyExists);
    let taken: NameTaken = *error.get_ref().unwrap().downcast_ref().unwrap();
    assert_eq!(taken.address, address(older));

    let not_ready = node.wait_ready(SECOND).await.unwrap_err();
    assert_eq!(not_ready, NotReady::NameTaken(taken));
    let not_left = node.leave_and_wait().await.unwrap_err();
    assert_eq!(not_left, LeaveError::NameTaken(taken));
    for text in [
        error.to_string(),
        not_ready.to_string(),
        not_left.to_string(),
    ] {
        assert!(text.contains(&address(older).to_string()), "{text}");
        assert!(text.contains("another name"), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_node_with_a_name_reports_the_conflict() {
    let network = MemoryNetwork::new();
    let first = start(&network, "watcher", 0, &[]).await;
    let second = start(&network, "watcher", 1, &[0]).await;
    assert_names_the_conflict(&second, 0).await;
    assert_eq!(first.wait_ready(10 * SECOND).await, Ok(()));
    first.shutdown();
    first.join().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_conflict_is_reported_when_a_partition_heals() {
    let network = MemoryNetwork::new();
    let _older = start(&network, "watcher", 0, &[]).await;
    let _peer = start(&network, "peer", 1, &[0]).await;
    network.partition(&[address(0)], &[address(1), address(2)]);
    sleep(10 * SECOND).await;
    let newer = start(&network, "watcher", 2, &[0, 1]).await;
    newer.wait_ready(30 * SECOND).await.unwrap();
    network.heal();
    assert_names_the_conflict(&newer, 0).await;
}
