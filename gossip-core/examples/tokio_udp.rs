//! A node in a tokio program: `tokio_udp NAME BIND [SEED…]`. [`run`] drives a bare `Node`, and
//! passes the suite in `conformance`. For a handle, TCP and TLS, use `gossip_net::Builder` instead.

use std::error::Error;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::{Duration, Instant as Clock, SystemTime};

use gossip_core::{Command, Config, Event, Identity, Instant, Node, Standing};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

/// A command or read that the application runs on the node between two datagrams.
pub(crate) type Ask = Box<dyn FnOnce(&mut Node, Instant) + Send>;

/// The channels between the application and the node's task.
pub(crate) struct Ends {
    pub(crate) asks: mpsc::UnboundedReceiver<Ask>,
    /// Has minimal capacity, so that pending events stay in the node's own queue, which handles
    /// overflow.
    pub(crate) events: mpsc::Sender<Event>,
}

/// Creates a node bound to this address, and returns the origin of its time. Taking the start of
/// [`run`] as the origin would make the node's wall clock lag.
pub(crate) async fn bind(
    name: &str,
    address: SocketAddr,
    config: Config,
) -> Result<(Node, UdpSocket, Clock), Box<dyn Error + Send + Sync>> {
    let socket = UdpSocket::bind(address).await;
    let socket = socket.map_err(|error| format!("cannot bind {address}: {error}"))?;
    let identity = Identity::new(name, socket.local_addr()?)?;
    let mut seed = [0; 32];
    getrandom::fill(&mut seed)?;
    let (started, wall) = (Clock::now(), SystemTime::now().into());
    let node = Node::new(config, identity, seed, Instant::ORIGIN, wall)?;
    Ok((node, socket, started))
}

/// Drives a node until it has left or all request senders are dropped.
pub(crate) async fn run(mut node: Node, socket: UdpSocket, started: Clock, mut ends: Ends) {
    let now = || Instant::from_origin(started.elapsed());
    // Larger than the node accepts, so that oversized datagrams are detected.
    let (mut input, mut out) = (vec![0; 65_536], vec![0; node.max_datagram()]);
    // The datagram being sent. While the socket is full, later ones wait in the node.
    let mut parked = None;
    let mut event = None;
    loop {
        // The wall clock can be stepped, and keeps running while the machine is suspended.
        let wall = SystemTime::now().into();
        // Fails only if the node is leaving, when it needs no clock.
        let _ = node.handle_command(now(), Command::SetWallClock { wall });
        node.handle_timeout(now());
        if parked.is_none() {
            let transmit = node.poll_transmit(now(), &mut out);
            parked = transmit.map(|transmit| (transmit.to, transmit.payload.to_vec()));
        }
        event = event.or_else(|| node.poll_event());
        if node.standing() == Standing::Left && parked.is_none() {
            break;
        }
        let wait = node
            .poll_timeout()
            .map_or(Duration::MAX, |due| due.saturating_since(now()));
        // Every branch is cancel-safe.
        tokio::select! {
            // UDP may lose any datagram, so a failed send is one more lost datagram.
            _ = send(&socket, parked.as_ref()), if parked.is_some() => parked = None,
            // An error reports the fate of an earlier datagram (ICMP).
            received = socket.recv_from(&mut input) => if let Ok((length, from)) = received {
                node.handle_datagram(now(), from, input.get(..length).unwrap_or_default());
            },
            ask = ends.asks.recv() => match ask {
                Some(ask) => ask(&mut node, now()),
                None => return,
            },
            Ok(permit) = ends.events.reserve(), if event.is_some() => if let Some(event) = event.take() {
                permit.send(event);
            },
            () = tokio::time::sleep(wait) => {}
        }
    }
    drop((socket, ends.asks));
    while let Some(event) = event.take().or_else(|| node.poll_event()) {
        // The application has dropped the event receiver.
        let _ = ends.events.send(event).await;
    }
}

async fn send(socket: &UdpSocket, parked: Option<&(SocketAddr, Vec<u8>)>) {
    if let Some((to, payload)) = parked {
        let _ = socket.send_to(payload, to).await;
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    // Returning the error would print its `Debug` form, which lacks the remedy.
    let outcome = serve()
        .await
        .inspect_err(|error| eprintln!("error: {error}"));
    outcome.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

async fn serve() -> Result<(), Box<dyn Error + Send + Sync>> {
    let mut arguments = std::env::args().skip(1);
    let usage = "usage: tokio_udp NAME BIND [SEED…]";
    let (name, address) = arguments.next().zip(arguments.next()).ok_or(usage)?;
    let mut config = Config::lan();
    config.seeds = arguments
        .map(|seed| seed.parse())
        .collect::<Result<_, _>>()?;
    let (node, socket, started) = bind(&name, address.parse()?, config).await?;
    let (ask, asks) = mpsc::unbounded_channel::<Ask>();
    let (events, mut receiver) = mpsc::channel(1);
    tokio::spawn(run(node, socket, started, Ends { asks, events }));
    loop {
        tokio::select! {
            event = receiver.recv() => match event {
                Some(event) => println!("{event:?}"),
                None => return Ok(()),
            },
            _ = tokio::signal::ctrl_c() => {
                let leave = |node: &mut Node, now| {
                    let _ = node.handle_command(now, Command::Leave);
                };
                drop(ask.send(Box::new(leave)));
            }
        }
    }
}
