//! The traits through which the suite drives an adapter.

use core::task::{Context, Poll};
use core::time::Duration;
use std::error::Error;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::LazyLock;
use std::thread;
use std::time::Instant;

use gossip_core::{Command, CommandError, Config, Event, Node};
use gossip_net::TransportKind;

use super::calls::GetCalls;
use super::setup::Setup;
use super::stage::Failure;

/// The parameters for starting a node.
#[derive(Clone, Debug, PartialEq)]
pub struct Spec {
    /// Its name.
    pub name: String,
    /// The address to bind. Port 0 lets the OS choose.
    pub bind: SocketAddr,
    /// The protocol settings, including the seeds.
    pub config: Config,
}

/// The adapter's error for a failed start. If the bind fails, its message must name the address.
pub type StartError = Box<dyn Error + Send + Sync>;

/// An adapter's way to replace a node's seeds with addresses and host names, given as text.
pub type SetSeeds<H> = fn(&H, &[String]) -> Result<(), StartError>;

/// An adapter's way to poll for the next event, like `Stream::poll_next`.
pub type PollEvent<E> = fn(&mut E, &mut Context<'_>) -> Poll<Option<Event>>;

/// A check of the reactor of a node that has no peers, with the timeout of each wait.
pub(super) type CheckReactor<H> = fn(&H, TransportKind, Duration) -> Result<(), Failure>;

/// An adapter under test. All methods block, so an async adapter blocks on its runtime.
///
/// The provided methods represent the environment. Real adapters keep them; a simulator overrides
/// them with its own time and network.
pub trait Adapter: Send + Sync + Sized + 'static {
    /// The type through which the application sends commands to a node and reads its state.
    type Handle: Handle;
    /// The type from which the application receives events.
    type Events: Events;

    /// Starts a node, which begins to join immediately.
    ///
    /// # Errors
    /// If the address, the name or the configuration is unusable. Nothing may be left running.
    fn start(&self, spec: Spec) -> Result<(Self::Handle, Self::Events), StartError>;

    /// The abilities that the adapter lacks, each with the reason. Cases that need them are
    /// skipped.
    ///
    /// Full sockets can be tested only if the adapter can simulate them, because loopback sockets
    /// never fill. To test this manually on Linux, throttle the loopback of a network namespace
    /// with a queue that charges packets to their sender (`tc qdisc add dev lo root tbf rate
    /// 200kbit burst 3000 limit 20000000`), and form a cluster of fifty nodes there.
    fn lacks(&self) -> Vec<(Ability, &'static str)> {
        vec![(
            Ability::FullSocket,
            "a loopback socket's send buffer never fills",
        )]
    }

    /// The function that replaces seeds, if the adapter resolves host names. Without it, the cases
    /// about seed names are skipped.
    fn seed_setter(&self) -> Option<SetSeeds<Self::Handle>> {
        None
    }

    /// The function that polls events, if the adapter is asynchronous. Without it, the cases about
    /// wakers are skipped.
    fn event_poller(&self) -> Option<PollEvent<Self::Events>> {
        None
    }

    /// The function that gives a handle's watches, queries and messages. Without it, the cases
    /// about them are skipped.
    fn calls(&self) -> Option<GetCalls<Self::Handle>> {
        None
    }

    /// The transport that [`start`](Self::start) gives its nodes. `None` means plain UDP.
    fn setup(&self) -> Option<&Setup> {
        None
    }

    /// Whether its nodes learn of [refused traffic](Node::handle_refusal), as those with a built-in
    /// transport do. If not, the case about refusals is skipped.
    fn reports_refusals(&self) -> bool {
        false
    }

    /// Makes a node's socket full or writable. Called only with [`Ability::FullSocket`].
    fn set_room(&self, _handle: &Self::Handle, _room: Room) {}

    /// The check of blocked writes, which only `NetAdapter` can supply. Not covered by the
    /// compatibility promise.
    #[doc(hidden)]
    fn blocked_write_check(&self) -> Option<CheckReactor<Self::Handle>> {
        None
    }

    /// Stalls a node for `time`, like a suspended host, and returns afterwards.
    fn hold_up(&self, handle: &Self::Handle, time: Duration) {
        handle.read(move |_| thread::sleep(time));
    }

    /// The time since an arbitrary origin.
    fn now(&self) -> Duration {
        static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
        ORIGIN.elapsed()
    }

    /// Lets time pass while a case waits for a condition.
    fn pass(&self, time: Duration) {
        thread::sleep(time);
    }

    /// Sends datagrams to a node from an address that belongs to no node. Over a stream
    /// transport, the suite opens a connection instead.
    ///
    /// # Errors
    /// Any OS error.
    fn throw(&self, to: SocketAddr, datagrams: &[Vec<u8>]) -> std::io::Result<()> {
        let socket = UdpSocket::bind((to.ip(), 0))?;
        for datagram in datagrams {
            socket.send_to(datagram, to)?;
        }
        Ok(())
    }

    /// An address with no listener, which answers with an ICMP error where that is supported.
    ///
    /// # Errors
    /// Any OS error.
    fn closed_address(&self) -> std::io::Result<SocketAddr> {
        match transport_kind(self) {
            TransportKind::Tcp => TcpListener::bind("127.0.0.1:0")?.local_addr(),
            _ => UdpSocket::bind("127.0.0.1:0")?.local_addr(),
        }
    }

    /// Whether an address is in use.
    fn is_taken(&self, address: SocketAddr) -> bool {
        let kind = transport_kind(self);
        (kind != TransportKind::Tcp && UdpSocket::bind(address).is_err())
            || (kind != TransportKind::Udp && TcpListener::bind(address).is_err())
    }
}

pub(super) fn transport_kind(adapter: &impl Adapter) -> TransportKind {
    let setup = adapter.setup();
    setup.map_or(TransportKind::Udp, |setup| setup.variant.kind())
}

/// A thread-safe handle to a running node.
pub trait Handle: Clone + Send + Sync + 'static {
    /// Submits a command to the node.
    ///
    /// # Errors
    /// As [`Node::handle_command`], or [`CommandError::Stopped`] if the node has stopped.
    fn command(&self, command: Command) -> Result<(), CommandError>;

    /// Calls `view` while the node is blocked. Not called after the node has stopped.
    fn read<R: Send + 'static>(&self, view: impl FnOnce(&Node) -> R + Send + 'static) -> R;

    /// The node's bound address.
    fn local_addr(&self) -> SocketAddr;

    /// Stops the node without notifying its peers. May return before it has stopped.
    fn shutdown(&self);
}

/// The events of one node.
pub trait Events: Send + 'static {
    /// Returns the next event, and waits at most `timeout` for it.
    ///
    /// # Errors
    /// [`NoEvent`], which says whether more may follow.
    fn next(&mut self, timeout: Duration) -> Result<Event, NoEvent>;
}

/// Why there is no event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoEvent {
    /// The timeout expired.
    Yet,
    /// The node has stopped, and all its events have been taken.
    Ended,
}

/// Whether a socket can send another datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    /// The socket is writable.
    Free,
    /// Sending would block.
    Full,
}

/// An optional capability of an adapter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ability {
    /// Its nodes bind real sockets on this host, at the requested addresses.
    Sockets,
    /// Its sockets can be made full.
    FullSocket,
    /// It runs in real time, and its nodes use this process's resources.
    RealTime,
    /// Its events stay queued in the node until they are read, and are dropped on overflow.
    Backlog,
    /// Its nodes stop when their last owner is dropped.
    Ownership,
}
