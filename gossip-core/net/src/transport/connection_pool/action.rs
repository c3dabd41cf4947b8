//! The outputs of a pool.

use std::fmt;
use std::net::SocketAddr;

use super::frame::StreamError;

/// Identifies a connection. A pool never reuses an id, and ignores those it no longer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub(super) u64);

/// What the caller must do with an outgoing datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Send it over UDP. The pool may also have queued a copy.
    Udp,
    /// Nothing: the pool has queued or dropped it.
    Stream,
}

/// An instruction to the owner of the sockets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start a nonblocking connect, and write the connection's output once it has succeeded.
    Connect {
        /// The new connection.
        id: ConnectionId,
        /// The destination, in the form in which it was passed to the pool.
        to: SocketAddr,
    },
    /// The output of this connection was empty and no longer is. Ignore it if you have meanwhile
    /// reported that the connection is closed.
    Write(ConnectionId),
    /// Close the socket.
    Close {
        /// The connection, which the pool has already forgotten.
        id: ConnectionId,
        /// The other end of the socket.
        remote: SocketAddr,
        /// Why it is closed.
        reason: CloseReason,
    },
    /// Send a UDP probe or the reply to one.
    SendUdp {
        /// The destination, in the form in which it was passed to the pool.
        to: SocketAddr,
        /// The UDP payload.
        payload: Vec<u8>,
    },
    /// Report that this peer is now reached over TCP.
    FellBack(SocketAddr),
    /// Report that this peer is reached over UDP again.
    Recovered(SocketAddr),
}

/// Why a pool closes a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CloseReason {
    /// Both sides agreed to close it, and no data was lost.
    Finished,
    /// Another connection needed its slot.
    Displaced,
    /// The TCP connection was not established in time.
    ConnectTimeout,
    /// The peer's preamble did not arrive in time.
    HandshakeTimeout,
    /// The peer stopped acknowledging data.
    Stalled,
    /// The peer violated the stream format.
    Invalid(StreamError),
}

impl CloseReason {
    /// Whether the peer or the network is at fault.
    #[must_use]
    pub(crate) const fn is_fault(&self) -> bool {
        !matches!(self, Self::Finished | Self::Displaced)
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Finished => "the connection is no longer needed",
            Self::Displaced => "the connection limit was reached",
            Self::ConnectTimeout => "the connection attempt timed out",
            Self::HandshakeTimeout => "the handshake timed out",
            Self::Stalled => "the peer stopped acknowledging data",
            Self::Invalid(error) => return error.fmt(f),
        })
    }
}
