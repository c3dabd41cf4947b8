//! Joins a cluster, reads and writes the shared map, and leaves.
//!
//! `cargo run -p gossip-mio --example join -- SEED…`

use std::time::Duration;

use gossip_net::Config;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut config = Config::new("example", "127.0.0.1:0".parse()?);
    config.seeds = std::env::args().skip(1).collect();
    let (node, _) = gossip_net::tokio::spawn(config).await?;

    node.wait_ready(Duration::from_secs(30)).await?;
    println!("color = {:?}", node.map().get("color"));
    node.map().put("shape", "round")?;

    node.leave_and_wait().await?;
    Ok(())
}
