//! A node in a tokio program: joins, sets an attribute, prints events and leaves on Ctrl-C. In two
//! terminals:
//!
//! ```sh
//! cargo run -p gossip-mio --example tokio -- a 127.0.0.1:7946
//! cargo run -p gossip-mio --example tokio -- b 127.0.0.1:7947 127.0.0.1:7946
//! ```
//!
//! Off loopback, a node needs a key: see the example `service`.

use std::error::Error;

use futures_lite::StreamExt;
use gossip_net::Config;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let usage = "usage: tokio NAME IP:PORT [SEED…]";
    let (name, address) = arguments.next().zip(arguments.next()).ok_or(usage)?;
    let mut config = Config::new(name, address.parse()?);
    config.seeds = arguments.collect();

    let (node, mut events) = gossip_net::tokio::spawn(config).await?;
    node.set("role", "db")?;
    loop {
        tokio::select! {
            event = events.next() => match event {
                Some(event) => println!("{event}"),
                None => break,
            },
            // The stream ends once the node has announced its departure.
            _ = tokio::signal::ctrl_c() => node.leave()?,
        }
    }
    node.leave_and_wait().await?;
    Ok(())
}
