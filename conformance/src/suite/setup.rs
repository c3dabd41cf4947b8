//! The built-in transports that the suite can run over.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};

use gossip_net::transport::connection_pool::{encode_datagram, preamble};
use gossip_net::{Config, TransportKind};

#[cfg(feature = "tls")]
use super::certificates::Certificates;

/// A configuration of the built-in transports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Variant {
    /// UDP with the default settings.
    Udp,
    /// UDP with one system call per datagram.
    PortableUdp,
    /// TCP.
    Tcp,
    /// UDP with fallback to TCP.
    Auto,
    /// Mutual TLS over TCP.
    #[cfg(feature = "tls")]
    Tls,
}

impl Variant {
    /// The variants that need no certificates.
    pub const PLAINTEXT: [Self; 4] = [Self::Udp, Self::PortableUdp, Self::Tcp, Self::Auto];

    /// The prefix of the test names.
    pub(super) const fn prefix(self) -> &'static str {
        match self {
            Self::Udp => "",
            Self::PortableUdp => "portable_udp::",
            Self::Tcp => "tcp::",
            Self::Auto => "auto::",
            #[cfg(feature = "tls")]
            Self::Tls => "tls::",
        }
    }

    pub(super) const fn kind(self) -> TransportKind {
        match self {
            Self::Udp | Self::PortableUdp => TransportKind::Udp,
            Self::Auto => TransportKind::Auto,
            _ => TransportKind::Tcp,
        }
    }
}

/// The transport of one case's nodes. For TLS, it owns the temporary certificate files.
#[derive(Debug)]
pub struct Setup {
    pub(super) variant: Variant,
    #[cfg(feature = "tls")]
    certificates: std::sync::LazyLock<Certificates>,
}

impl Setup {
    /// Creates the setup for a variant.
    #[must_use]
    pub fn new(variant: Variant) -> Self {
        Self {
            variant,
            #[cfg(feature = "tls")]
            certificates: std::sync::LazyLock::new(Certificates::generate),
        }
    }

    /// Selects the transport in a node's settings.
    ///
    /// # Panics
    /// If the certificate files cannot be written.
    pub fn apply(&self, config: &mut Config) {
        config.transport = self.variant.kind();
        config.udp_offload = self.variant != Variant::PortableUdp;
        #[cfg(feature = "tls")]
        if self.variant == Variant::Tls {
            config.tls = Some(self.certificates.files());
        }
    }

    /// Connects to a node as a peer that passes the handshake but is not a member.
    pub(super) fn connect(&self, to: SocketAddr) -> io::Result<Stranger> {
        let socket = TcpStream::connect(to)?;
        socket.set_nodelay(true)?;
        let preamble = preamble(socket.local_addr()?);
        let mut stream: Box<dyn Write + Send> = match self.variant {
            #[cfg(feature = "tls")]
            Variant::Tls => Box::new(self.certificates.client(socket)?),
            _ => Box::new(socket),
        };
        stream.write_all(&preamble)?;
        Ok(Stranger(stream))
    }
}

/// The stream equivalent of a raw UDP socket.
pub(super) struct Stranger(Box<dyn Write + Send>);

impl Stranger {
    pub(super) fn send(&mut self, datagrams: &[Vec<u8>]) -> io::Result<()> {
        let mut frames = Vec::new();
        for datagram in datagrams {
            encode_datagram(datagram, &mut frames);
        }
        self.0.write_all(&frames)?;
        self.0.flush()
    }
}
