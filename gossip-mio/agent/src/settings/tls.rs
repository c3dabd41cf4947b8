//! The flags of mutual TLS, and the check of its files.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use gossip_mio::{Config, SpawnError, Tls};
use gossip_net::internal::config_file::TlsTable;

/// The TLS flags.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TlsFlags {
    /// Require mutual TLS, and trust the CA certificates in this PEM file. Implies --transport tcp.
    /// The three TLS files are watched for changes
    #[arg(long = "tls-ca", env = "GOSSIP_TLS_CA", value_name = "FILE")]
    ca: Option<PathBuf>,

    /// The PEM file with this node's certificate and its intermediates
    #[arg(long = "tls-cert", env = "GOSSIP_TLS_CERT", value_name = "FILE")]
    cert: Option<PathBuf>,

    /// The PEM file with the certificate's unencrypted private key
    #[arg(long = "tls-key", env = "GOSSIP_TLS_KEY", value_name = "FILE")]
    key: Option<PathBuf>,

    /// A DNS name that every node's certificate must carry. Without it, a certificate must carry
    /// the node's IP address, and any client certificate from the CA is accepted
    #[arg(
        id = "tls_name",
        long = "tls-name",
        env = "GOSSIP_TLS_NAME",
        value_name = "NAME"
    )]
    name: Option<String>,
}

impl TlsFlags {
    /// Overrides the file's settings.
    pub(super) fn apply(self, file: &mut TlsTable) {
        file.ca = self.ca.or(file.ca.take());
        file.cert = self.cert.or(file.cert.take());
        file.key = self.key.or(file.key.take());
        file.name = self.name.or(file.name.take());
    }

    /// Whether any flag is given.
    pub(super) fn is_on(&self) -> bool {
        *self != Self::default()
    }
}

/// Validates the TLS files, if there are any.
pub(super) fn check(config: &Config) -> Result<(), SpawnError> {
    if let Some(mut files) = config.tls.clone() {
        files.check_every = Duration::ZERO;
        Tls::start(&files, &config.name)?;
    }
    Ok(())
}
