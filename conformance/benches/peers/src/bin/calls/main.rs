//! Compares `call` with a key to tonic with TLS: an echo of each size, in a row and from 16 tasks.
//!
//! `calls [udp|tcp] [BYTES...]`. Both ends of both libraries share one thread, so a rate shows their
//! CPU time together. The libraries take turns, and each figure is the median of its turns.

mod grpc;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures_lite::StreamExt;
use gossip_net::{Config, Handle, TransportKind};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinSet;

const DEFAULT_SIZES: [usize; 7] = [100, 1000, 2000, 16 << 10, 64 << 10, 256 << 10, 1 << 20];
const TURNS: usize = 5;
const TURN_TIME: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone)]
enum Client {
    Gossip(Handle),
    Grpc(grpc::Client),
}

impl Client {
    /// Makes calls in a row until `end`, and returns their number.
    async fn call_until(self, payload: Bytes, end: Instant) -> Result<u32> {
        let mut calls = 0;
        while Instant::now() < end {
            let is_intact = match &self {
                Self::Gossip(node) => {
                    let answer = node.call("echo", "key", &*payload, TIMEOUT).await?;
                    answer.as_bytes() == payload
                }
                Self::Grpc(client) => client.call(payload.clone()).await? == payload,
            };
            ensure!(is_intact, "an answer differs from its request");
            calls += 1;
        }
        Ok(calls)
    }

    async fn calls_per_second(&self, payload: &Bytes, tasks: usize) -> Result<f64> {
        let start = Instant::now();
        let callers =
            (0..tasks).map(|_| self.clone().call_until(payload.clone(), start + TURN_TIME));
        let counts = callers.collect::<JoinSet<_>>().join_all().await;
        let calls: u32 = counts.into_iter().sum::<Result<_>>()?;
        Ok(f64::from(calls) / start.elapsed().as_secs_f64())
    }
}

async fn start_node(name: &str, transport: TransportKind, seed: Option<&Handle>) -> Result<Handle> {
    let mut config = Config::new(name, "127.0.0.1:0".parse()?);
    config.transport = transport;
    config.node.keys = vec![[7; 32].into()];
    config.node.bootstrap = seed.is_none();
    config.seeds = Vec::from_iter(seed.map(|it| it.local_addr().to_string()));
    let (node, _) = gossip_net::tokio::spawn(config).await?;
    node.wait_ready(TIMEOUT).await?;
    Ok(node)
}

fn median(mut rates: [f64; TURNS]) -> f64 {
    rates.sort_by(f64::total_cmp);
    rates[TURNS / 2]
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let transport: TransportKind = arguments.next().as_deref().unwrap_or("udp").parse()?;
    let mut sizes: Vec<usize> = arguments.map(|it| it.parse()).collect::<Result<_, _>>()?;
    if sizes.is_empty() {
        sizes.extend(DEFAULT_SIZES);
    }

    let server = start_node("server", transport, None).await?;
    let requests = server.serve("echo")?;
    tokio::spawn(requests.for_each(|request| request.reply(request.payload.clone())));
    let gossip = Client::Gossip(start_node("client", transport, Some(&server)).await?);
    let grpc = Client::Grpc(grpc::start().await?);

    println!("| Bytes | Tasks | `call` per second | tonic per second | Ratio |");
    println!("|---|---|---|---|---|");
    for size in sizes {
        let mut payload = vec![0; size];
        ChaCha8Rng::seed_from_u64(1).fill_bytes(&mut payload);
        let payload = Bytes::from(payload);
        for tasks in [1, 16] {
            let (mut ours, mut theirs) = ([0.0; TURNS], [0.0; TURNS]);
            for (our_rate, their_rate) in ours.iter_mut().zip(&mut theirs) {
                *our_rate = gossip.calls_per_second(&payload, tasks).await?;
                *their_rate = grpc.calls_per_second(&payload, tasks).await?;
            }
            let (ours, theirs) = (median(ours), median(theirs));
            let ratio = ours / theirs;
            println!("| {size} | {tasks} | {ours:.0} | {theirs:.0} | {ratio:.2}× |");
        }
    }
    Ok(())
}
