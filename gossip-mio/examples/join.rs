//! The README's example: joins a cluster, reads and writes the shared map, and leaves.
//!
//! `cargo run -p gossip-mio --example join -- SEED…`

use gossip_mio::gossip_core::{Event, Key, Value};
use gossip_mio::{Config, spawn};

pub(crate) fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut config = Config::new("example", "127.0.0.1:0".parse()?);
    config.seeds = std::env::args().skip(1).collect();
    config.node.expect = 2; // Wait for a peer instead of starting a new cluster.
    let (node, mut events) = spawn(config)?;

    events.find(|event| matches!(event, Event::MapSynced));
    println!("color = {:?}", node.get(&Key::new("color")?));
    node.put(Key::new("shape")?, Value::new("round")?)?;

    node.leave()?;
    Ok(node.join()?) // Waits for the node's thread to stop.
}
