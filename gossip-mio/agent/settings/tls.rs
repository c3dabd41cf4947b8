//! The settings of mutual TLS.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use gossip_mio::{Config, SpawnError, Tls, TlsError, TlsFiles, TransportKind};
use serde::{Deserialize, Serialize};

use crate::base::failure::Failure;
use crate::base::text;

/// The TLS flags, which are also the `[tls]` section of the configuration file.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TlsSettings {
    /// Require mutual TLS, and trust the CA certificates in this PEM file. Implies --transport tcp.
    /// The three TLS files are watched for changes
    #[arg(long = "tls-ca", env = "GOSSIP_TLS_CA", value_name = "FILE")]
    #[serde(serialize_with = "text::serialize_path")]
    ca: Option<PathBuf>,

    /// The PEM file with this node's certificate and its intermediates
    #[arg(long = "tls-cert", env = "GOSSIP_TLS_CERT", value_name = "FILE")]
    #[serde(serialize_with = "text::serialize_path")]
    cert: Option<PathBuf>,

    /// The PEM file with the certificate's unencrypted private key
    #[arg(long = "tls-key", env = "GOSSIP_TLS_KEY", value_name = "FILE")]
    #[serde(serialize_with = "text::serialize_path")]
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

impl TlsSettings {
    /// Merges the flags with the file's settings. Flags take precedence.
    pub(super) fn over(self, file: Self) -> Self {
        Self {
            ca: self.ca.or(file.ca),
            cert: self.cert.or(file.cert),
            key: self.key.or(file.key),
            name: self.name.or(file.name),
        }
    }

    pub(super) fn key(&self) -> Option<&Path> {
        self.key.as_deref()
    }

    /// Whether any TLS setting is given.
    pub(super) fn is_on(&self) -> bool {
        *self != Self::default()
    }

    /// Whether `name` is the only key, as when the node's name follows an empty `[tls]` section.
    pub(super) fn has_only_a_name(&self) -> bool {
        self.name.is_some() && self.ca.is_none() && self.cert.is_none() && self.key.is_none()
    }

    /// The library's settings. An incomplete set is an error, and never means plaintext.
    pub(super) fn files(&self, transport: TransportKind) -> Result<Option<TlsFiles>, Failure> {
        if !self.is_on() {
            return Ok(None);
        }
        let required = |path: &Option<PathBuf>, key| {
            path.clone().ok_or_else(|| {
                Failure::Usage(format!(
                    "TLS needs a CA, a certificate and a key: add --tls-{key} FILE, or {key} under [tls]"
                ))
            })
        };
        let mut files = TlsFiles::new(
            required(&self.ca, "ca")?,
            required(&self.cert, "cert")?,
            required(&self.key, "key")?,
        );
        files.name.clone_from(&self.name);
        match transport {
            TransportKind::Tcp => Ok(Some(files)),
            _ => Err(SpawnError::from(TlsError::NeedsTcp).into()),
        }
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
