//! Measures how long a newcomer takes to read the state of 10 members with 1 MB each, with gossip
//! and with chitchat, over loopback UDP.
//!
//! `cargo run --release --bin newcomer -- [INTERVAL_MS [RUNS]]` in this directory. Both libraries use
//! that gossip interval, by default 1,000 ms. gossip encrypts, which chitchat cannot.

use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use chitchat::transport::UdpTransport;
use chitchat::{ChitchatConfig, ChitchatHandle, ChitchatId, ProtocolVersion, spawn_chitchat};
use gossip_core::SecretKey;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

const MEMBERS: usize = 10;

/// Each has 80 bytes, and a value of 20.
const KEYS: usize = 10_000;

const TIMEOUT: Duration = Duration::from_secs(600);
const POLL_PERIOD: Duration = Duration::from_millis(10);

/// Shard positions with random ids, so that they compress no better than real ones.
fn entries(member: usize) -> Vec<(String, String)> {
    let mut rng = ChaCha8Rng::seed_from_u64(member as u64);
    let entry = |_| {
        let (index, shard) = (rng.next_u32() % 100, [rng.next_u64(), rng.next_u64()]);
        let key = format!(
            "indexer.shard_positions:logs-{index:02}:ingest-source-1:{:016x}{:016x}",
            shard[0], shard[1]
        );
        (key, format!("{:020}", rng.next_u32()))
    };
    (0..KEYS).map(entry).collect()
}

fn until(holds: impl Fn() -> bool) -> Result<()> {
    let began = Instant::now();
    while !holds() {
        ensure!(began.elapsed() < TIMEOUT, "the nodes did not converge");
        std::thread::sleep(POLL_PERIOD);
    }
    Ok(())
}

/// Forms a cluster and times a newcomer. `start` takes a number, seeds and entries. `progress` is a
/// cheap precondition for `count`, which gives the number of keys that a node reads.
fn measure<N>(
    start: impl Fn(usize, Vec<String>, Vec<(String, String)>) -> Result<(N, SocketAddr)>,
    progress: impl Fn(&N) -> u64,
    count: impl Fn(&N) -> usize,
) -> Result<Duration> {
    let has_all =
        |node: &N| progress(node) >= (MEMBERS * KEYS) as u64 && count(node) == MEMBERS * KEYS;
    let (mut nodes, mut seeds) = (Vec::new(), Vec::new());
    for number in 0..MEMBERS {
        let (node, address) = start(number, seeds.clone(), entries(number))?;
        nodes.push(node);
        seeds.extend((number < 3).then(|| address.to_string()));
    }
    nodes.iter().try_for_each(|node| until(|| has_all(node)))?;
    let began = Instant::now();
    let (newcomer, _) = start(MEMBERS, seeds, Vec::new())?;
    until(|| has_all(&newcomer))?;
    Ok(began.elapsed())
}

fn gossip(interval: Duration) -> Result<Duration> {
    measure(
        |number, seeds, entries| {
            let mut config = gossip_mio::Config::new(format!("n{number}"), "127.0.0.1:0".parse()?);
            (config.seeds, config.node.interval) = (seeds, interval);
            config.node.keys = vec![SecretKey::new([7; 32])];
            let (node, _) = gossip_mio::spawn(config)?;
            node.wait_ready(TIMEOUT)?;
            for (key, value) in entries {
                node.member_state().put(key, value)?;
            }
            let address = node.local_addr();
            Ok((node, address))
        },
        |node| node.read(|node| node.metrics().map_keys),
        |node| node.read(|node| node.members().map(|it| it.state_entries("").count()).sum()),
    )
}

fn chitchat(interval: Duration) -> Result<Duration> {
    let runtime = tokio::runtime::Runtime::new()?;
    let sum = |node: &ChitchatHandle, of: fn(&chitchat::NodeState) -> u64| -> u64 {
        node.chitchat()
            .blocking_lock()
            .node_states()
            .values()
            .map(of)
            .sum()
    };
    measure(
        |number, seed_nodes, entries| {
            // chitchat needs its address before it binds.
            let address = UdpSocket::bind("127.0.0.1:0")?.local_addr()?;
            let config = ChitchatConfig {
                chitchat_id: ChitchatId::new(format!("n{number}"), 0, address),
                cluster_id: "newcomer".into(),
                gossip_interval: interval,
                listen_addr: address,
                seed_nodes,
                failure_detector_config: Default::default(),
                marked_for_deletion_grace_period: Duration::from_secs(15 * 60),
                catchup_callback: None,
                extra_liveness_predicate: None,
                protocol_version: ProtocolVersion::V1,
            };
            let node = runtime.block_on(spawn_chitchat(config, entries, &UdpTransport))?;
            Ok((node, address))
        },
        |node| sum(node, |state| state.max_version()),
        |node| sum(node, |state| state.num_key_values() as u64) as usize,
    )
}

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1).map(|text| text.parse());
    let interval = Duration::from_millis(arguments.next().unwrap_or(Ok(1000))?);
    for _ in 0..arguments.next().unwrap_or(Ok(3))? {
        let (ours, theirs) = (gossip(interval)?, chitchat(interval)?);
        let ratio = ours.div_duration_f64(theirs);
        println!("gossip {ours:.2?}, chitchat {theirs:.2?}, ratio {ratio:.3}");
    }
    Ok(())
}
