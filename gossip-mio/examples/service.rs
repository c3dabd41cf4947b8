//! The tokio service from `docs/getting-started.md`: joins an encrypted cluster, advertises a
//! role, follows membership and the shared map, and leaves on Ctrl-C.
//!
//! `cargo run -p gossip-mio --features async,encryption --example service -- KEY_FILE SEED…`

use std::error::Error;

use futures_lite::StreamExt;
use gossip_mio::gossip_core::{Event, Key, SecretKey, Value};
use gossip_mio::nonblocking::{Config, spawn};

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let key_file = arguments.next().ok_or("usage: service KEY_FILE SEED…")?;

    let mut config = Config::new("service", "127.0.0.1:0".parse()?);
    config.seeds = arguments.collect();
    config.node.keys = vec![read_key(&key_file)?];
    config.node.attributes = vec![(Key::new("role")?, Value::new("web")?)];
    config.node.expect = 2; // Wait for a peer instead of starting a new cluster.
    let (node, mut events) = spawn(config).await?;

    loop {
        tokio::select! {
            event = events.next() => match event {
                Some(Event::MapSynced) => node.put(Key::new("greeting")?, Value::new("hello")?)?,
                Some(Event::MemberUp { name, .. }) => println!("{name} is up"),
                Some(Event::MemberDown { name, .. }) => println!("{name} is down"),
                Some(Event::MapChanged { key, new, .. }) => println!("{key} = {new:?}"),
                Some(_) => {}
                None => break, // The stream ends when the node has left.
            },
            _ = tokio::signal::ctrl_c() => node.leave()?,
        }
    }
    Ok(node.join().await?) // Waits for the node's thread to stop.
}

/// Reads a key of 64 hexadecimal digits.
fn read_key(path: &str) -> Result<SecretKey, Box<dyn Error>> {
    let text = std::fs::read_to_string(path)?;
    let mut key = [0; 32];
    for (index, byte) in key.iter_mut().enumerate() {
        let digits = text.get(2 * index..2 * index + 2).ok_or("key too short")?;
        *byte = u8::from_str_radix(digits, 16)?;
    }
    Ok(SecretKey::new(key))
}
