//! Two nodes on an in-memory network, one of them behind a custom transport that counts bytes.
//!
//! `cargo run -p gossip-mio --example custom_transport`
//!
//! The custom transport wraps another one. A transport that does its own I/O, for example on a
//! thread, also stores the context's waker and wakes it when a datagram has arrived.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures_lite::StreamExt;
use gossip_net::tokio::spawn_with;
use gossip_net::transport::{Datagrams, MemoryNetwork, Transport};
use gossip_net::{Builder, Config};

/// Counts the bytes that another transport sends.
struct Metered<T> {
    inner: T,
    sent_bytes: Arc<AtomicUsize>,
}

impl<T: Transport> Transport for Metered<T> {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn poll_send(&mut self, cx: &mut Context<'_>, batch: &Datagrams) -> Poll<io::Result<usize>> {
        let count = ready!(self.inner.poll_send(cx, batch))?;
        let bytes = batch.payloads(0..count).map_or(0, <[u8]>::len);
        self.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
        Poll::Ready(Ok(count))
    }

    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        batch: &mut Datagrams,
    ) -> Poll<io::Result<()>> {
        self.inner.poll_receive(cx, batch)
    }

    fn poll_refusal(&mut self) -> Option<SocketAddr> {
        self.inner.poll_refusal()
    }

    fn max_datagram(&self) -> Option<usize> {
        self.inner.max_datagram()
    }

    fn deadline(&self) -> Option<Instant> {
        self.inner.deadline()
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.inner.poll_flush(cx)
    }
}

/// Replicates one key under packet loss. Returns the bytes that the second node has sent.
#[tokio::main]
async fn replicate() -> Result<usize, Box<dyn Error>> {
    let network = MemoryNetwork::new();
    let (a, b) = ("10.0.0.1:7946".parse()?, "10.0.0.2:7946".parse()?);
    let builder = Builder::new(Config::new("alice", a)).transport(network.bind(a)?);
    let (alice, _) = spawn_with(builder).await?;
    network.set_loss(0.1);

    let sent_bytes = Arc::default();
    let metered = Metered {
        inner: network.bind(b)?,
        sent_bytes: Arc::clone(&sent_bytes),
    };
    let mut config = Config::new("bob", b);
    config.seeds = vec![a.to_string()];
    let (bob, _) = spawn_with(Builder::new(config).transport(metered)).await?;

    let mut watch = alice.map().watch_prefix("color");
    bob.map().put("color", "blue")?;
    while alice.map().get("color").is_none() {
        let update = alice.timeout(Duration::from_secs(30), watch.next()).await;
        update.flatten().ok_or("the key has not arrived")?;
    }
    Ok(sent_bytes.load(Ordering::Relaxed))
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("alice has the key after {} bytes from bob", replicate()?);
    Ok(())
}

#[test]
fn a_key_is_replicated_through_the_custom_transport() {
    assert!(replicate().unwrap() > 0);
}
