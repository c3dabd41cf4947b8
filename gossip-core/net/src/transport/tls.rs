//! Mutual TLS 1.3, as a byte-stream layer between a nonblocking socket and the framing.
//!
//! Without the `tls` feature, [`Tls`] and [`Session`] have no values, so the transports need no
//! conditional code and cannot run in plaintext by mistake.

#[cfg(feature = "tls")]
mod cause;
#[cfg(feature = "tls")]
mod credentials;
#[cfg(not(feature = "tls"))]
mod disabled;
#[cfg(feature = "tls")]
mod pem;
#[cfg(feature = "tls")]
mod session;
#[cfg(feature = "tls")]
mod shared;
#[cfg(test)]
#[cfg(feature = "tls")]
mod tests;
#[cfg(feature = "tls")]
mod verifier;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

#[cfg(not(feature = "tls"))]
pub(crate) use disabled::Session;
#[cfg(not(feature = "tls"))]
use disabled::Shared;
#[cfg(feature = "tls")]
pub(crate) use session::Session;
#[cfg(feature = "tls")]
use shared::Shared;

use crate::config::tls::{TlsError, TlsFiles, TlsStatus};

/// A node's TLS credentials and status. Clones share them.
#[derive(Clone, Debug)]
pub struct Tls(Arc<Shared>);

impl Tls {
    /// Loads and validates the files, and starts the thread that checks them for changes. The
    /// thread ends with the last clone. `node` is the name for log records.
    ///
    /// An adapter calls this when it starts a node.
    ///
    /// # Errors
    /// [`TlsError`] names the invalid file or setting.
    pub fn start(files: &TlsFiles, node: &str) -> Result<Self, TlsError> {
        Shared::start(files, node).map(Self)
    }

    /// Reads the files now, and returns whether they have changed. Blocks the caller on file I/O,
    /// but not the node.
    ///
    /// New connections use the new files. An established connection is closed before it carries
    /// more data if the new CA bundle does not accept its peer.
    ///
    /// # Errors
    /// [`TlsError`] if the files are invalid. The previous credentials stay in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        self.0.reload()
    }

    /// The certificate's expiry, the outcome of reloads, and the failed connections.
    #[must_use]
    pub fn status(&self) -> TlsStatus {
        self.0.status()
    }

    /// Requires this certificate and every later one to be valid for peers that dial `ip`.
    pub(crate) fn set_advertised(&self, ip: IpAddr) -> Result<(), TlsError> {
        self.0.set_advertised(ip)
    }

    /// Whether the certificate is valid for peers that dial `ip`.
    pub(crate) fn covers(&self, ip: IpAddr) -> bool {
        self.0.covers(ip)
    }

    /// Starts a session for a connection that this node opens to `peer`.
    pub(crate) fn connect(&self, peer: SocketAddr) -> io::Result<Session> {
        Session::connect(&self.0, peer)
    }

    /// Starts a session for a connection that `peer` has opened.
    pub(crate) fn accept(&self, peer: SocketAddr) -> io::Result<Session> {
        Session::accept(&self.0, peer)
    }
}
