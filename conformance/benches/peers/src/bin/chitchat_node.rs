//! One chitchat node on a UDP socket, for `conformance/benches/sockets/backlog.py`.
//!
//! `chitchat_node ADDRESS SEED` runs until its standard input ends. A line `KEY=VALUE` writes a key.
//! Any other line prints the number of live members, and the number of writes that the node has.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, bail};
use chitchat::transport::UdpTransport;
use chitchat::{ChitchatConfig, ChitchatId, NodeState, ProtocolVersion, spawn_chitchat};

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [address, seed] = arguments.as_slice() else {
        bail!("usage: chitchat_node ADDRESS SEED");
    };
    let address: SocketAddr = address.parse()?;
    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new(address.to_string(), 0, address),
        cluster_id: "backlog".into(),
        gossip_interval: Duration::from_secs(1),
        listen_addr: address,
        seed_nodes: vec![seed.clone()],
        failure_detector_config: Default::default(),
        marked_for_deletion_grace_period: Duration::from_mins(15),
        catchup_callback: None,
        extra_liveness_predicate: None,
        protocol_version: ProtocolVersion::V1,
    };
    let runtime = tokio::runtime::Runtime::new()?;
    let handle = runtime.block_on(spawn_chitchat(config, Vec::new(), &UdpTransport))?;
    let shared = handle.chitchat();
    for line in std::io::stdin().lines() {
        let line = line?;
        let mut node = shared.blocking_lock();
        if let Some((key, value)) = line.split_once('=') {
            node.self_node_state().set(key, value);
        } else {
            let states = node.node_states().values();
            let writes: u64 = states.map(NodeState::max_version).sum();
            println!("{} {writes}", node.live_nodes().count());
        }
    }
    Ok(())
}
