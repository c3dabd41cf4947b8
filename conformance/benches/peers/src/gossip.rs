//! The adapter for gossip-core.

use std::net::SocketAddr;
use std::time::Duration;

use gossip_core::{Command, Config, Identity, Instant, Key, Node, Status, UnixTime, Value};

use crate::peer::{Peer, Transmit, number, seeds};

/// A node of gossip-core.
pub struct Gossip {
    node: Node,
    buffer: Vec<u8>,
    key: Key,
}

fn identity(address: SocketAddr) -> Identity {
    Identity::new(&format!("node-{}", number(address)), address).expect("the name is short")
}

impl Peer for Gossip {
    const LIBRARY: &str = "gossip";
    const SETUP: &str = "gossip: `Config::lan()`. A write is an attribute.";
    type Datagram = Vec<u8>;

    fn start(now: Duration, own: SocketAddr, seed: [u8; 32], _: usize) -> Self {
        let mut config = Config::lan();
        config.seeds = seeds(own).collect();
        let wall = UnixTime::from_millis(1_767_225_600_000).saturating_add(now);
        let node = Node::new(config, identity(own), seed, Instant::from_origin(now), wall);
        let node = node.expect("the settings are the recommended ones");
        let buffer = vec![0; node.max_datagram()];
        let key = Key::new("value").expect("the key is short");
        Self { node, buffer, key }
    }

    fn handle_datagram(&mut self, now: Duration, from: SocketAddr, datagram: Vec<u8>) {
        self.node
            .handle_datagram(Instant::from_origin(now), from, &datagram);
        while self.node.poll_event().is_some() {}
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.node.handle_timeout(Instant::from_origin(now));
        while self.node.poll_event().is_some() {}
    }

    fn poll_timeout(&self) -> Option<Duration> {
        let deadline = self.node.poll_timeout()?;
        Some(deadline.saturating_since(Instant::ORIGIN))
    }

    fn poll_transmit(&mut self, now: Duration) -> Option<Transmit<Vec<u8>>> {
        let now = Instant::from_origin(now);
        let transmit = self.node.poll_transmit(now, &mut self.buffer)?;
        Some(Transmit {
            to: transmit.to,
            length: transmit.payload.len(),
            datagram: transmit.payload.to_vec(),
        })
    }

    fn live(&self) -> Vec<SocketAddr> {
        let is_live = |status| matches!(status, Status::Up | Status::Suspect | Status::Leaving);
        let live = self
            .node
            .members()
            .filter(|member| is_live(member.status()));
        live.map(|member| member.address()).collect()
    }

    fn write(&mut self, now: Duration, value: &str) {
        let value = Value::new(value).expect("the value is short");
        let key = self.key.clone();
        self.node
            .handle_command(Instant::from_origin(now), Command::Set { key, value })
            .expect("there is room for the value");
    }

    fn read(&self, writer: SocketAddr) -> Option<String> {
        let value = self
            .node
            .member(identity(writer).id())?
            .attribute(&self.key)?;
        Some(String::from_utf8_lossy(value).into_owned())
    }
}
