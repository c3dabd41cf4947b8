//! The document cache of `service.rs` as a tokio process. Start each one in a terminal of its own,
//! with its name, its address and the seeds:
//!
//! ```sh
//! cargo run -p gossip-mio --features json --example tokio_cache -- a 127.0.0.1:7946 127.0.0.1:7946
//! cargo run -p gossip-mio --features json --example tokio_cache -- b 127.0.0.1:7947 127.0.0.1:7946
//! ```
//!
//! Type one of the [`COMMANDS`] per line. A new cluster takes about seven seconds to start. On
//! SIGTERM or Ctrl-C, the process hands its documents over, and then leaves.
//!
//! Any but a loopback address needs `config.node.keys`, which then also encrypt the documents.

mod service;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use gossip_net::Config;
use tokio::signal;
use tokio::sync::mpsc;

use service::{Cache, Result};

const COMMANDS: &str = "put KEY DOCUMENT, get KEY, keys, servers";

#[tokio::main]
async fn main() -> ExitCode {
    let outcome = run().await.inspect_err(|error| eprintln!("error: {error}"));
    outcome.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

async fn run() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [name, bind, seeds @ ..] = arguments.as_slice() else {
        return Err("usage: tokio_cache NAME ADDRESS SEED...".into());
    };
    #[cfg(unix)]
    let mut terminate = signal::unix::signal(signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminate = signal::windows::ctrl_shutdown()?;

    let mut config = Config::new(name, bind.parse()?);
    config.seeds = seeds.to_vec();
    let (node, _) = gossip_net::tokio::spawn(config).await?;
    let cache = Cache::new(node);
    let server = tokio::spawn(cache.clone().run(|task| drop(tokio::spawn(task))));
    tokio::spawn(answer_commands(cache.clone()));

    tokio::select! {
        outcome = server => outcome??,
        _ = terminate.recv() => {}
        _ = signal::ctrl_c() => {}
    }
    cache.shutdown().await
}

async fn answer_commands(cache: Cache) {
    // A thread reads the input, because a blocking task would keep the runtime from ending.
    let (sender, mut lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut input = std::io::stdin().lines().map_while(std::io::Result::ok);
        input.try_for_each(|line| sender.blocking_send(line))
    });
    while let Some(line) = lines.recv().await {
        match execute(&cache, &line).await {
            Ok(reply) => println!("{reply}"),
            Err(error) => println!("error: {error}"),
        }
    }
}

async fn execute(cache: &Cache, line: &str) -> Result<String> {
    match Vec::from_iter(line.splitn(3, ' '))[..] {
        ["put", key, body] => cache.put(key, body).await.map(|()| "OK".into()),
        ["get", key] => Ok(cache.get(key).await?.ok_or("not found")?),
        ["keys"] => Ok(cache.keys().join(" ")),
        ["servers"] => Ok(cache.servers().to_string()),
        _ => Err(format!("expected one of: {COMMANDS}").into()),
    }
}
