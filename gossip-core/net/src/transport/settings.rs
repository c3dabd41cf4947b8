//! The settings of the built-in transports.

use std::fmt;
use std::str::FromStr;

/// A built-in transport.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "lowercase"))]
#[non_exhaustive]
pub enum TransportKind {
    /// UDP only.
    #[default]
    Udp,
    /// TCP only, on the same port number. Every peer must use `Tcp` or `Auto`.
    Tcp,
    /// UDP, with a fallback to TCP for each peer that UDP does not reach.
    Auto,
}

impl TransportKind {
    /// The name in configuration files: `udp`, `tcp` or `auto`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Tcp => "tcp",
            Self::Auto => "auto",
        }
    }
}

impl fmt::Display for TransportKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for TransportKind {
    type Err = UnknownTransport;

    fn from_str(text: &str) -> Result<Self, UnknownTransport> {
        [Self::Udp, Self::Tcp, Self::Auto]
            .into_iter()
            .find(|kind| kind.as_str().eq_ignore_ascii_case(text))
            .ok_or_else(|| UnknownTransport(text.into()))
    }
}

/// The error for text that names no [`TransportKind`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown transport {0:?}: use udp, tcp or auto")]
pub struct UnknownTransport(String);
