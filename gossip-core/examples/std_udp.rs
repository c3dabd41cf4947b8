//! A minimal blocking driver for a node, over `std::net::UdpSocket`.
//!
//! ```text
//! cargo run -p gossip-core --features std --example std_udp -- a 127.0.0.1:7946
//! cargo run -p gossip-core --features std --example std_udp -- b 127.0.0.1:7947 127.0.0.1:7946
//! ```

use std::collections::hash_map::RandomState;
use std::error::Error;
use std::hash::BuildHasher;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::process::ExitCode;
use std::time::{Duration, Instant as Clock, SystemTime};

use gossip_core::{Command, Config, Identity, Instant, Node};

fn main() -> ExitCode {
    // Returning the error would print its `Debug` form, which lacks the remedy.
    let outcome = run().inspect_err(|error| eprintln!("error: {error}"));
    outcome.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn run() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let usage = "usage: std_udp NAME BIND [SEED…]";
    let name = arguments.next().ok_or(usage)?;
    let socket = UdpSocket::bind(arguments.next().ok_or(usage)?)?;
    let mut config = Config::lan();
    config.seeds = arguments
        .map(|seed| seed.parse())
        .collect::<Result<_, _>>()?;

    let identity = Identity::new(&name, socket.local_addr()?)?;
    let started = Clock::now();
    let now = || Instant::from_origin(started.elapsed());
    let mut node = Node::new(config, identity, seed(), now(), SystemTime::now().into())?;
    let mut out = vec![0; node.max_datagram()];
    // One extra byte, so that oversized datagrams are detected.
    let mut input = vec![0; node.max_datagram() + 1];

    loop {
        while let Some(datagram) = node.poll_transmit(now(), &mut out) {
            // A failed send is one more lost datagram.
            let _ = socket.send_to(datagram.payload, datagram.to);
        }
        while let Some(event) = node.poll_event() {
            println!("{event}");
        }
        let Some(deadline) = node.poll_timeout() else {
            return Ok(());
        };
        let wait = deadline.saturating_since(now());
        if let Some((from, payload)) = receive(&socket, &mut input, wait)? {
            node.handle_datagram(now(), from, payload);
        }
        sync_wall_clock(now(), &mut node);
        node.handle_timeout(now());
    }
}

/// Waits for one datagram, for at most `wait`.
fn receive<'a>(
    socket: &UdpSocket,
    buffer: &'a mut [u8],
    wait: Duration,
) -> io::Result<Option<(SocketAddr, &'a [u8])>> {
    // The socket rejects a timeout of zero.
    socket.set_read_timeout(Some(wait.max(Duration::from_millis(1))))?;
    match socket.recv_from(buffer) {
        Ok((length, from)) => Ok(buffer.get(..length).map(|payload| (from, payload))),
        Err(error) if is_fatal(error.kind()) => Err(error),
        Err(_) => Ok(None),
    }
}

/// Passes the wall clock to the node. That clock can be stepped, and keeps running while the
/// machine is suspended.
fn sync_wall_clock(now: Instant, node: &mut Node) {
    let wall = SystemTime::now().into();
    // Fails only if the node is leaving, when it needs no clock.
    let _ = node.handle_command(now, Command::SetWallClock { wall });
}

/// Timeouts and ICMP errors about earlier datagrams are not fatal.
fn is_fatal(kind: ErrorKind) -> bool {
    !matches!(
        kind,
        ErrorKind::WouldBlock
            | ErrorKind::TimedOut
            | ErrorKind::Interrupted
            | ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionReset
            | ErrorKind::HostUnreachable
            | ErrorKind::NetworkUnreachable
    )
}

/// Random bytes from the operating system, through the standard library's hash keys.
fn seed() -> [u8; 32] {
    let mut seed = [0; 32];
    for chunk in seed.chunks_mut(8) {
        chunk.copy_from_slice(&RandomState::new().hash_one(0).to_le_bytes());
    }
    seed
}
