//! The rate limiter of `service.rs` as a tokio process. Start each one with a file of its own:
//!
//! ```sh
//! cargo run -p gossip-mio --all-features --example limiter -- a.toml
//! ```
//!
//! ```toml
//! listen = "127.0.0.1:8001"
//! store = "a.store" # Optional
//!
//! [gossip]
//! name = "a"
//! bind = "127.0.0.1:7946" # Any but a loopback address needs `keys`
//! seeds = ["127.0.0.1:7946"]
//! ```
//!
//! A client sends one of the [`COMMANDS`] per connection, and is not authenticated:
//!
//! ```sh
//! echo limit 100 60 | nc 127.0.0.1 8001
//! echo hit ada | nc 127.0.0.1 8001
//! ```
//!
//! On SIGTERM or Ctrl-C, the process answers the clients that it has accepted, and then leaves. A
//! connection that it has not accepted is refused or reset, and the client can try another node.

#[cfg(test)]
mod faults;
mod service;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use gossip_net::{Builder, Config, Store};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::{signal, time};

use service::{Limiter, Limits, Result};

const COMMANDS: &str = "limit HITS SECONDS, hit TENANT, used TENANT, login USER, logout USER, who";
const MAX_CLIENTS: usize = 512;
const MAX_LINE: u64 = 256;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(8);
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const STORE_PACE: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    listen: SocketAddr,
    store: Option<PathBuf>,
    gossip: Config,
}

#[tokio::main]
async fn main() -> ExitCode {
    let outcome = run().await.inspect_err(|error| eprintln!("error: {error}"));
    outcome.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

async fn run() -> Result<()> {
    let path = std::env::args().nth(1).ok_or("usage: limiter FILE")?;
    let settings: Settings = toml::from_str(&std::fs::read_to_string(path)?)?;
    #[cfg(unix)]
    let mut terminate = signal::unix::signal(signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminate = signal::windows::ctrl_shutdown()?;

    let mut builder = Builder::new(settings.gossip);
    if let Some(path) = settings.store {
        builder = builder.store(Store::open(path, STORE_PACE)?);
    }
    let (node, _) = gossip_net::tokio::spawn_with(builder).await?;
    let limiter = Limiter::new(node.clone());
    let server = tokio::spawn(limiter.clone().run());

    let mut clients = JoinSet::new();
    let listening = async {
        node.wait_ready(READY_TIMEOUT).await?;
        listen(&limiter, settings.listen, &mut clients).await
    };
    let outcome = tokio::select! {
        failure = listening => failure,
        _ = terminate.recv() => Ok(()),
        _ = signal::ctrl_c() => Ok(()),
        // `shutdown` reports why the node has stopped.
        _ = node.join() => Ok(()),
    };
    // The clients come first, because their calls need a node that has not left.
    while clients.join_next().await.is_some() {}
    limiter.shutdown().await?;
    outcome.and(server.await?)
}

/// Accepts clients, until that fails.
async fn listen(limiter: &Limiter, address: SocketAddr, clients: &mut JoinSet<()>) -> Result<()> {
    let listener = TcpListener::bind(address).await?;
    println!("listening on {}", listener.local_addr()?);
    loop {
        if clients.len() >= MAX_CLIENTS {
            clients.join_next().await;
        }
        let (stream, _) = listener.accept().await?;
        let client = time::timeout(CLIENT_TIMEOUT, answer(limiter.clone(), stream));
        // A client that stalls or disconnects concerns no one else.
        clients.spawn(async { drop(client.await) });
    }
}

async fn answer(limiter: Limiter, mut stream: TcpStream) -> Result<()> {
    let mut line = String::new();
    let mut reader = BufReader::new((&mut stream).take(MAX_LINE));
    reader.read_line(&mut line).await?;
    if !line.ends_with('\n') {
        return Err("the command is incomplete or too long".into());
    }
    let reply = match execute(&limiter, &line).await {
        Ok(reply) => format!("{reply}\n"),
        Err(error) => format!("error: {error}\n"),
    };
    Ok(stream.write_all(reply.as_bytes()).await?)
}

async fn execute(limiter: &Limiter, line: &str) -> Result<String> {
    match Vec::from_iter(line.split_whitespace())[..] {
        ["hit", tenant] => return Ok(format!("{:?}", limiter.hit(tenant).await?)),
        ["used", tenant] => return Ok(limiter.used(tenant)?.to_string()),
        ["who"] => return Ok(Vec::from_iter(limiter.online()).join(" ")),
        ["limit", hits, seconds] => limiter.set_limits(Limits {
            hits: hits.parse()?,
            window_s: seconds.parse()?,
        })?,
        ["login", user] => limiter.login(user)?,
        ["logout", user] => limiter.logout(user)?,
        _ => return Err(format!("expected one of: {COMMANDS}").into()),
    }
    Ok("OK".into())
}
