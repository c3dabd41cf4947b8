//! The README's example: joins a cluster, reads and writes the shared map, and leaves.
//!
//! `cargo run -p gossip-mio --example join -- SEED…`

use std::time::Duration;

use gossip_mio::{Config, spawn};

pub(crate) fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut config = Config::new("example", "127.0.0.1:0".parse()?);
    config.seeds = std::env::args().skip(1).collect();
    let (node, _) = spawn(config)?;

    node.wait_ready(Duration::from_secs(30))?;
    println!("color = {:?}", node.map().get("color"));
    node.map().put("shape", "round")?;

    node.leave_and_wait()?;
    Ok(())
}
