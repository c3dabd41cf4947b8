//! Times `request` on loopback, beside an echo over a bare UDP socket, which is the limit.
//!
//! ```sh
//! cargo bench -p gossip-tokio-example --bench requests
//! ```
//!
//! Client and server share one tokio thread. The two sides take turns, so that a change in the
//! machine's load affects both.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_lite::StreamExt;
use gossip_net::{Config, Handle, NodeId};
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

const TURNS: usize = 7;
const CALLS_IN_A_ROW: usize = 2000;
const CONCURRENT_CALLERS: usize = 64;
const CONCURRENT_TIME: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
enum Caller {
    Bare(Arc<UdpSocket>),
    Gossip { client: Handle, server: NodeId },
}

impl Caller {
    async fn call(&self, payload: &[u8]) -> Outcome<()> {
        let is_echoed = match self {
            Self::Bare(socket) => {
                let mut buffer = [0; 1024];
                socket.send(payload).await?;
                let length = socket.recv(&mut buffer).await?;
                buffer.get(..length) == Some(payload)
            }
            Self::Gossip { client, server } => {
                let answer = client.request(*server, "echo", payload, TIMEOUT).await?;
                answer.as_bytes() == payload
            }
        };
        is_echoed.ok_or("a wrong answer".into())
    }
}

async fn bare_callers() -> Outcome<Vec<Caller>> {
    let server = UdpSocket::bind("127.0.0.1:0").await?;
    let mut callers = Vec::new();
    for _ in 0..CONCURRENT_CALLERS {
        let socket = UdpSocket::bind("127.0.0.1:0").await?;
        socket.connect(server.local_addr()?).await?;
        callers.push(Caller::Bare(Arc::new(socket)));
    }
    tokio::spawn(async move {
        let mut buffer = [0; 1024];
        while let Ok((length, from)) = server.recv_from(&mut buffer).await {
            let echo = buffer.get(..length).unwrap_or_default();
            server.send_to(echo, from).await.expect("loopback sends");
        }
    });
    Ok(callers)
}

async fn start(name: &str, seed: Option<&Handle>, has_key: bool) -> Outcome<Handle> {
    let mut config = Config::new(name, "127.0.0.1:0".parse()?);
    config.seeds = seed.iter().map(|it| it.local_addr().to_string()).collect();
    if has_key {
        config.node.keys = vec![[1; 32].into()];
    }
    let (node, _) = gossip_net::tokio::spawn(config).await?;
    node.wait_ready(TIMEOUT).await?;
    Ok(node)
}

async fn gossip_callers(has_key: bool) -> Outcome<Vec<Caller>> {
    let server = start("server", None, has_key).await?;
    let client = start("client", Some(&server), has_key).await?;
    let caller = Caller::Gossip {
        client,
        server: server.id(),
    };
    let mut requests = server.queries("echo")?;
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            let answer = server.answer(request.token, request.payload);
            answer.expect("the client still waits");
        }
    });
    Ok(vec![caller; CONCURRENT_CALLERS])
}

/// The median time of a call that follows another, in microseconds.
async fn time_in_a_row(callers: &[Caller], payload: &[u8]) -> Outcome<f64> {
    let caller = callers.first().ok_or("no caller")?;
    let mut times = Vec::new();
    for _ in 0..CALLS_IN_A_ROW {
        let start = Instant::now();
        caller.call(payload).await?;
        times.push(start.elapsed().as_secs_f64() * 1e6);
    }
    Ok(median(times))
}

/// The calls per second of all callers together.
async fn concurrent_rate(callers: &[Caller], payload: &[u8]) -> Outcome<f64> {
    let start = Instant::now();
    let mut tasks = JoinSet::<Outcome<u32>>::new();
    for caller in callers {
        let caller = caller.clone();
        let payload = payload.to_vec();
        tasks.spawn(async move {
            let mut calls = 0;
            while start.elapsed() < CONCURRENT_TIME {
                caller.call(&payload).await?;
                calls += 1;
            }
            Ok(calls)
        });
    }
    let calls: Outcome<u32> = tasks.join_all().await.into_iter().sum();
    Ok(f64::from(calls?) / start.elapsed().as_secs_f64())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome<()> {
    println!("| Payload | Key | In a row | To bare UDP | 64 at a time | To bare UDP |");
    println!("|---|---|---|---|---|---|");
    let bare = bare_callers().await?;
    for (has_key, label) in [(true, "Yes"), (false, "No")] {
        let gossip = gossip_callers(has_key).await?;
        for size in [100, 1000] {
            let payload = vec![7; size];
            let mut turns = Vec::new();
            for _ in 0..TURNS {
                let time = time_in_a_row(&gossip, &payload).await?;
                let bare_time = time_in_a_row(&bare, &payload).await?;
                let rate = concurrent_rate(&gossip, &payload).await?;
                let bare_rate = concurrent_rate(&bare, &payload).await?;
                turns.push((time, time / bare_time, rate, rate / bare_rate));
            }
            println!(
                "| {size} bytes | {label} | {:.1} µs | {:.1}× | {:.0}/s | {:.2}× |",
                median(turns.iter().map(|it| it.0).collect()),
                median(turns.iter().map(|it| it.1).collect()),
                median(turns.iter().map(|it| it.2).collect()),
                median(turns.iter().map(|it| it.3).collect()),
            );
        }
    }
    Ok(())
}
