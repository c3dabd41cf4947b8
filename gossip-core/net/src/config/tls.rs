//! The settings, errors and status of mutual TLS. They exist in every build, so that a build
//! without TLS can refuse the settings instead of ignoring them.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use gossip_core::UnixTime;

/// The PEM files and the expected name for mutual TLS.
///
/// Each file is a regular file of at most 1 MiB. Several fields may name the same file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsFiles {
    /// The CA certificates that are trusted to issue node certificates.
    pub ca: PathBuf,
    /// This node's certificate and its intermediates. It must chain to `ca`, and be valid for both
    /// server and client authentication.
    pub cert: PathBuf,
    /// The certificate's unencrypted private key, in PKCS#8, PKCS#1 or SEC1 form.
    pub key: PathBuf,
    /// A DNS name that every node's certificate must carry, whichever side opens the connection.
    /// Set it behind a NAT, and whenever the CA also issues certificates for other purposes.
    ///
    /// Default `None`: a node that is dialled must carry the dialled IP address, and a node that
    /// dials may present any client certificate from the CA.
    pub name: Option<String>,
    /// The period at which a background thread checks the files for changes. Default 10 s. Zero
    /// turns the checks off.
    pub check_every: Duration,
}

impl TlsFiles {
    /// The default settings for these files.
    #[must_use]
    pub fn new(ca: impl Into<PathBuf>, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self {
            ca: ca.into(),
            cert: cert.into(),
            key: key.into(),
            name: None,
            check_every: Duration::from_secs(10),
        }
    }
}

/// The reason why TLS settings or files cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The adapter was built without its `tls` feature.
    #[error("TLS is configured, but this build lacks it: enable the adapter's `tls` feature")]
    Unsupported,
    /// The transport would carry plaintext.
    #[error(
        "TLS requires the tcp transport, because any other would send plaintext: set the transport to tcp"
    )]
    NeedsTcp,
    /// [`TlsFiles::name`] is malformed.
    #[error("the TLS name {0:?} is not a DNS name: use one like gossip.example.com")]
    Name(String),
    /// A file is unreadable or invalid, or does not fit the others.
    #[error("cannot use the TLS {role} file {}: {problem}", path.display())]
    #[non_exhaustive]
    File {
        /// `CA`, `certificate` or `key`.
        role: &'static str,
        /// The file.
        path: PathBuf,
        /// What is wrong, and the remedy.
        problem: String,
    },
    /// The system could not provide a thread or the cryptography.
    #[error("cannot start TLS: {0}")]
    System(String),
}

impl TlsError {
    /// Creates a [`TlsError::File`].
    #[doc(hidden)]
    #[must_use]
    pub fn file(role: &'static str, path: impl Into<PathBuf>, problem: impl Into<String>) -> Self {
        Self::File {
            role,
            path: path.into(),
            problem: problem.into(),
        }
    }
}

/// The cause of a failed TLS connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum TlsCause {
    /// A certificate has expired. TLS has one alert for this and [`TlsCause::NotYetValid`], so the
    /// rejected node reports both as `Expired`.
    Expired,
    /// A certificate's validity starts in the future.
    NotYetValid,
    /// A certificate does not chain to a trusted CA.
    WrongCa,
    /// A certificate lacks the expected name or address.
    WrongName,
    /// A certificate is not valid for both server and client authentication.
    KeyUsage,
    /// A client presented no certificate.
    NoCertificate,
    /// The peer does not speak TLS.
    Plaintext,
    /// The dialled peer closed the connection during the handshake, without a reason.
    Closed,
    /// Any other TLS error.
    Other,
}

impl TlsCause {
    /// All causes.
    pub(crate) const ALL: &[Self] = &[
        Self::Expired,
        Self::NotYetValid,
        Self::WrongCa,
        Self::WrongName,
        Self::KeyUsage,
        Self::NoCertificate,
        Self::Plaintext,
        Self::Closed,
        Self::Other,
    ];

    /// The name for logs and metric labels, such as `wrong_ca`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::NotYetValid => "not_yet_valid",
            Self::WrongCa => "wrong_ca",
            Self::WrongName => "wrong_name",
            Self::KeyUsage => "key_usage",
            Self::NoCertificate => "no_certificate",
            Self::Plaintext => "plaintext",
            Self::Closed => "closed",
            Self::Other => "other",
        }
    }
}

/// The failed TLS connections with one peer that have one cause.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsFailure {
    /// The dialled address, or the source of the latest inbound connection.
    pub peer: SocketAddr,
    /// Whether the peer opened the connection.
    pub is_inbound: bool,
    /// The cause.
    pub cause: TlsCause,
    /// Which side rejected what, and the remedy. Text from the peer is escaped.
    pub message: String,
    /// The number of connections that failed this way.
    pub count: u64,
    /// The time of the latest failure.
    pub at: UnixTime,
}

/// The state of a node's TLS credentials and its failed TLS connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsStatus {
    /// When this node's certificate became valid.
    pub valid_from: UnixTime,
    /// When this node's certificate or one of its intermediates expires.
    pub expires: UnixTime,
    /// The number of times that changed files were loaded.
    pub reloads: u64,
    /// Why the files on disk are not in use, if the latest reload failed.
    pub reload_error: Option<TlsError>,
    /// The number of failed connections for each cause that has occurred.
    pub failures: Vec<(TlsCause, u64)>,
    /// The latest failures, oldest first. At most 16.
    pub recent: Vec<TlsFailure>,
}

/// The length limit of [`TlsStatus::recent`].
const MAX_RECENT_TLS_FAILURES: usize = 16;

impl TlsStatus {
    /// Counts a failed connection.
    #[doc(hidden)]
    pub fn record(
        &mut self,
        at: UnixTime,
        peer: SocketAddr,
        is_inbound: bool,
        cause: TlsCause,
        message: String,
    ) {
        match self.failures.iter_mut().find(|(known, _)| *known == cause) {
            Some((_, count)) => *count = count.saturating_add(1),
            None => self.failures.push((cause, 1)),
        }
        // Each inbound connection has a new source port.
        let earlier = self.recent.iter().position(|old| {
            (old.cause, old.is_inbound, old.peer.ip()) == (cause, is_inbound, peer.ip())
                && (is_inbound || old.peer == peer)
        });
        let count = earlier.map_or(0, |index| self.recent.remove(index).count);
        if self.recent.len() >= MAX_RECENT_TLS_FAILURES {
            self.recent.remove(0);
        }
        self.recent.push(TlsFailure {
            peer,
            is_inbound,
            cause,
            message,
            count: count.saturating_add(1),
            at,
        });
    }
}
