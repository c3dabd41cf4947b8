//! The tokio service from `docs/getting-started.md`: joins an encrypted cluster, advertises a
//! role, writes the shared map, follows the databases, and leaves on Ctrl-C.
//!
//! `cargo run -p gossip-mio --example service -- KEY_FILE SEED…`

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use futures_lite::StreamExt;
use gossip_net::{Config, Handle, MemberFilter};

#[tokio::main]
pub(crate) async fn main() -> ExitCode {
    let outcome = run().await.inspect_err(|error| eprintln!("error: {error}"));
    outcome.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

async fn run() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let key_file = arguments.next().ok_or("usage: service KEY_FILE SEED…")?;

    let mut config = Config::new("service", "127.0.0.1:0".parse()?);
    config.seeds = arguments.collect();
    config.node.keys = vec![std::fs::read_to_string(key_file)?.trim().parse()?];
    let (node, _) = gossip_net::tokio::spawn(config).await?;

    // The leave waits for open requests and unread messages, so `serve` runs until it is over.
    let leave_on_ctrl_c = async {
        let _ = tokio::signal::ctrl_c().await;
        node.leave_and_wait().await
    };
    let served = tokio::select! {
        biased;
        _ = leave_on_ctrl_c => Ok(()),
        served = serve(&node) => served,
    };
    // Leaves if `serve` ended first, and reports a failed hand-over either way.
    node.leave_and_wait().await?;
    served
}

async fn serve(node: &Handle) -> Result<(), Box<dyn Error>> {
    node.set("role", "web")?;
    node.wait_ready(Duration::from_secs(30)).await?;
    node.map().put("greeting", "hello")?;

    let mut databases = node.watch_members_where(MemberFilter::up().attribute("role", "db"));
    while let Some(members) = databases.next().await {
        let names: Vec<_> = members.iter().map(|member| &member.name).collect();
        println!("databases: {names:?}");
    }
    Ok(())
}
