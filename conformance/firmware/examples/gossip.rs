//! A gossip node that joins a cluster, reports events and leaves, for `./footprint`.
#![no_std]
#![no_main]

mod board;

use board::Wake;
use gossip_core::{Command, Config, Identity, Instant, Node, UnixTime};

fn now() -> Instant {
    Instant::from_origin(board::clock())
}

#[cortex_m_rt::entry]
fn main() -> ! {
    let boot = board::boot();
    let mut config = Config::lan();
    config.seeds.push(boot.seed);
    let wall = UnixTime::default().saturating_add(board::clock());
    // `expect` would link the formatting code.
    let Ok(identity) = Identity::new("sensor", boot.address) else {
        panic!("invalid identity")
    };
    let mut created = Node::new(config, identity, boot.entropy, now(), wall);
    let Ok(node) = &mut created else {
        panic!("invalid configuration")
    };
    let mut buffer = [0; 1500];
    loop {
        while let Some(transmit) = node.poll_transmit(now(), &mut buffer) {
            board::consume(&transmit);
        }
        while let Some(event) = node.poll_event() {
            board::consume(&event);
        }
        match board::sleep_until(node.poll_timeout()) {
            Wake::Datagram(from, bytes) => node.handle_datagram(now(), from, bytes),
            Wake::Alarm => node.handle_timeout(now()),
            Wake::Shutdown => board::consume(&node.handle_command(now(), Command::Leave)),
        }
    }
}
