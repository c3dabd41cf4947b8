//! The trait that every transport implements.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use super::datagrams::Datagrams;
use super::stats::Monitor;

/// Carries a node's datagrams, in batches.
///
/// A transport may lose, duplicate and reorder datagrams, but it must keep their boundaries and
/// report a source address that replies can be sent to. If the local address is IPv6, IPv4
/// destinations are IPv4-mapped. It must carry datagrams of
/// [`Config::max_datagram`](gossip_core::Config::max_datagram) bytes, 1,400 by default, or declare a lower
/// [limit](Self::max_datagram).
///
/// A transport that dials from another endpoint than the one that listens should prefix each
/// datagram with the listening port, to report that as the source. Otherwise no seed appears to
/// answer. One that wraps another transport must forward the provided methods too, such as
/// [`max_datagram`](Self::max_datagram) and [`deadline`](Self::deadline).
///
/// The node's event loop calls these methods without holding the node's lock. They must not block.
/// A method that returns `Pending` arranges for the context's waker to be woken, from any thread,
/// when it can make progress. The transport is dropped before `Handle::join` returns.
pub trait Transport: Send {
    /// The address of this endpoint, which takes the place of `Config::bind`.
    ///
    /// # Errors
    /// Any error prevents the node from starting.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Sends datagrams from the front of a non-empty batch, and returns how many it has taken: at
    /// least one. The rest is offered again, at the front of the next batch and in the same order.
    /// Datagrams for one destination are usually adjacent.
    ///
    /// `Pending` holds back the traffic to all peers, including heartbeats. If only one peer is
    /// slow, drop its datagrams instead: the protocol repairs the loss.
    ///
    /// # Errors
    /// The first datagram cannot be sent. The node drops it and counts it in `Faults::send`.
    fn poll_send(&mut self, cx: &mut Context<'_>, datagrams: &Datagrams)
    -> Poll<io::Result<usize>>;

    /// Adds at least one received datagram to an empty batch, or returns `Pending`. It should stop
    /// when the batch [is full](Datagrams::is_full).
    ///
    /// This is called whenever the event loop wakes, so it is also the place for background work,
    /// and it should be cheap when there is nothing to do.
    ///
    /// # Errors
    /// The node counts an error in `Faults::receive`, and stops after 1,024 in a row. Errors that
    /// concern one peer never stop it: `ConnectionReset`, `ConnectionRefused`, `HostUnreachable`
    /// and `NetworkUnreachable`.
    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        datagrams: &mut Datagrams,
    ) -> Poll<io::Result<()>>;

    /// Takes the next destination whose port was found closed, for
    /// [`Node::handle_refusal`](gossip_core::Node::handle_refusal), which says what counts. By default
    /// there is none, and a dead process is detected by its silence.
    ///
    /// The node asks after each [`poll_receive`](Self::poll_receive), before it handles that batch.
    /// Wake the event loop for a refusal that is found at another time. Never report one after a
    /// newer datagram from that peer.
    fn poll_refusal(&mut self) -> Option<SocketAddr> {
        None
    }

    /// When to call [`poll_receive`](Self::poll_receive) even if nothing wakes the event loop. The
    /// resolution is 1 ms.
    fn deadline(&self) -> Option<Instant> {
        None
    }

    /// Sends the datagrams that the transport has buffered. It is polled for at most a second after
    /// the node has left, so that peers learn of the departure.
    fn poll_flush(&mut self, _cx: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }

    /// Whether consecutive datagrams of equal length are sent together, as with UDP segmentation
    /// offload. The node then pads bursts of datagrams, which trades bandwidth for CPU time. It asks
    /// in every turn.
    fn has_segmentation_offload(&self) -> bool {
        false
    }

    /// The largest datagram that the transport carries to and from every peer, in bytes, or `None`
    /// if it has no known limit. The node asks once, at start, and fails if it is below 512.
    ///
    /// The node lowers [`Config::max_datagram`](gossip_core::Config::max_datagram) to this size, so it
    /// sends nothing larger and needs no path MTU search. That setting must match on all nodes.
    /// Return the same value everywhere, and set it on nodes that use another transport: a peer
    /// with a higher one has to search the path, and both emit
    /// [`SettingsDiffer`](gossip_core::Event::SettingsDiffer). That search delays the peer's large
    /// transfers by 20 s or more.
    #[doc(alias = "mtu")]
    fn max_datagram(&self) -> Option<usize> {
        None
    }

    /// Whether the transport sends and receives datagrams of up to
    /// [`Node::LARGE_DATAGRAM`](gossip_core::Node::LARGE_DATAGRAM) bytes. If a path cannot carry one, the
    /// transport must drop it rather than use IP fragmentation. The node asks once, at start.
    fn carries_large_datagrams(&self) -> bool {
        false
    }

    /// Receives the node's advertised address and gossip interval in every turn, because both can
    /// change. It serves the built-in transports and is not covered by the compatibility promise.
    #[doc(hidden)]
    fn set_node(&mut self, _advertised: SocketAddr, _interval: Duration) {}

    /// Makes every call try its sockets without the runtime, and returns whether the transport can.
    /// It serves the built-in transports and is not covered by the compatibility promise.
    #[doc(hidden)]
    fn detach_from_reactor(&mut self) -> bool {
        false
    }

    /// The source of `Handle::transport_stats`. It is requested once, at start.
    fn monitor(&self) -> Option<Arc<dyn Monitor>> {
        None
    }
}
