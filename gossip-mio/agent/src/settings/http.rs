//! The settings of the HTTP server, and the access policy that follows from them.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use gossip_net::internal::config_file::value::{path, plain};
use serde::{Deserialize, Serialize};

use super::token::{self, Exposure, TokenFile};
use crate::base::failure::Failure;
use crate::base::parse;

const DEFAULT_MAX_STREAMS: u16 = 256;
const DEFAULT_MAX_PERSISTENT: u16 = 512;

/// The HTTP flags, which are also the `[http]` section of the configuration file.
#[derive(Args, Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Http {
    /// Serve the read-only HTTP API, metrics, health probes and status page at this address, such
    /// as 127.0.0.1:7980
    #[arg(long = "http", env = "GOSSIP_HTTP", value_name = "IP:PORT", value_parser = parse::address)]
    #[serde(deserialize_with = "plain")]
    listen: Option<SocketAddr>,

    /// Allow the HTTP address to be reachable from other hosts. Without a token, they can read
    /// members, attributes and metrics
    #[arg(long = "http-public", env = "GOSSIP_HTTP_PUBLIC", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse::truth)]
    #[serde(deserialize_with = "plain")]
    public: Option<bool>,

    /// Require the bearer token in this file for HTTP requests, except /livez and /readyz. The
    /// status page prompts for it. Off loopback, it needs at least 16 characters. The file is
    /// watched for changes
    #[arg(
        long = "http-token-file",
        env = "GOSSIP_HTTP_TOKEN_FILE",
        value_name = "FILE"
    )]
    #[serde(with = "path")]
    token_file: Option<PathBuf>,

    /// Serve at most this many event streams and watches on the control socket, and as many over
    /// TCP. Further ones get status 503
    #[arg(long = "http-max-streams", env = "GOSSIP_HTTP_MAX_STREAMS", value_name = "N", value_parser = parse::members)]
    #[serde(deserialize_with = "plain")]
    max_streams: Option<u16>,

    /// Keep at most this many connections open between requests on the control socket, and as many
    /// over TCP. Further ones close after their response
    #[arg(long = "http-max-persistent", env = "GOSSIP_HTTP_MAX_PERSISTENT", value_name = "N", value_parser = parse::members)]
    #[serde(deserialize_with = "plain")]
    max_persistent: Option<u16>,
}

/// The defaults for keys that the file omits.
impl Default for Http {
    fn default() -> Self {
        Self {
            listen: None,
            public: Some(false),
            token_file: None,
            max_streams: Some(DEFAULT_MAX_STREAMS),
            max_persistent: Some(DEFAULT_MAX_PERSISTENT),
        }
    }
}

impl Http {
    /// Merges the flags with the file's settings. Flags take precedence.
    pub(crate) fn over(self, file: Self) -> Self {
        Self {
            listen: self.listen.or(file.listen),
            public: self.public.or(file.public),
            token_file: self.token_file.or(file.token_file),
            max_streams: self.max_streams.or(file.max_streams),
            max_persistent: self.max_persistent.or(file.max_persistent),
        }
    }

    pub(crate) fn max_streams(&self) -> usize {
        self.max_streams.unwrap_or(DEFAULT_MAX_STREAMS).into()
    }

    pub(crate) fn max_persistent(&self) -> usize {
        self.max_persistent.unwrap_or(DEFAULT_MAX_PERSISTENT).into()
    }

    pub(crate) fn is_on(&self) -> bool {
        self.listen.is_some()
    }

    /// The address of the listener, if it is not a loopback address.
    pub(super) fn exposed_address(&self) -> Option<SocketAddr> {
        self.listen
            .filter(|address| !address.ip().to_canonical().is_loopback())
    }

    /// Whether an access option is set.
    pub(crate) fn has_access_options(&self) -> bool {
        self.is_public() || self.token_file.is_some()
    }

    pub(super) fn token_file(&self) -> Option<&Path> {
        self.token_file.as_deref()
    }

    /// A warning about the contents of the token file.
    pub(crate) fn token_warning(&self) -> Option<String> {
        token::warning(self.token_file()?, self.exposure())
    }

    fn exposure(&self) -> Exposure {
        match self.exposed_address() {
            Some(_) => Exposure::Network,
            None => Exposure::Loopback,
        }
    }

    fn is_public(&self) -> bool {
        self.public.unwrap_or(false)
    }

    /// Validates the options. Returns the address and its access policy, if HTTP is enabled.
    pub(crate) fn check(&self) -> Result<Option<(SocketAddr, Guard)>, Failure> {
        let Some(address) = self.listen else {
            return Ok(None);
        };
        if !self.is_public() && !address.ip().to_canonical().is_loopback() {
            return Err(Failure::Usage(format!(
                "--http {address} exposes all of the agent's data to other hosts: use 127.0.0.1, or allow it with --http-public"
            )));
        }
        let token = self
            .token_file()
            .map(|path| TokenFile::read(path, self.exposure()));
        let guard = Guard {
            token: token.transpose()?.map(Arc::new),
            is_public: self.is_public(),
            is_dev: false,
        };
        Ok(Some((address, guard)))
    }

    /// Fails if the listener would need the TCP port of a node that is bound to `node`.
    pub(crate) fn check_apart_from(&self, node: SocketAddr) -> Result<(), Failure> {
        match self.listen.filter(|address| overlap(*address, node)) {
            Some(address) => Err(Failure::Usage(format!(
                "--http {address} and --bind {node} need the same TCP port: give --http another port, such as 7980"
            ))),
            None => Ok(()),
        }
    }

    /// Binds the listener, if HTTP is enabled.
    pub(crate) fn open(&self, is_dev: bool) -> Result<Option<(TcpListener, Guard)>, Failure> {
        let Some((address, guard)) = self.check()? else {
            return Ok(None);
        };
        let listener = TcpListener::bind(address).map_err(|e| {
            Failure::Runtime(format!(
                "cannot listen on --http {address}: {e}; choose another address or port"
            ))
        })?;
        Ok(Some((listener, Guard { is_dev, ..guard })))
    }
}

/// Whether two listeners cannot both be bound.
fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    let (a_ip, b_ip) = (a.ip().to_canonical(), b.ip().to_canonical());
    // The IPv6 wildcard also covers IPv4.
    let covers =
        |x: IpAddr, y: IpAddr| x == y || x.is_unspecified() && (x.is_ipv6() || y.is_ipv4());
    a.port() != 0 && a.port() == b.port() && (covers(a_ip, b_ip) || covers(b_ip, a_ip))
}

/// The access policy of the TCP listener.
#[derive(Debug)]
pub(crate) struct Guard {
    pub(crate) token: Option<Arc<TokenFile>>,
    pub(crate) is_public: bool,
    /// Whether all routes are open if there is no token.
    pub(crate) is_dev: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_overlap_on_one_port_of_a_shared_address() {
        for (a, b, expected) in [
            ("127.0.0.1:1", "127.0.0.1:1", true),
            ("127.0.0.1:1", "0.0.0.0:1", true),
            ("[::]:1", "127.0.0.1:1", true),
            ("[::1]:1", "0.0.0.0:1", false),
            ("127.0.0.1:1", "127.0.0.2:1", false),
            ("127.0.0.1:1", "127.0.0.1:2", false),
            ("127.0.0.1:0", "127.0.0.1:0", false),
        ] {
            let found = overlap(a.parse().unwrap(), b.parse().unwrap());
            assert_eq!(found, expected, "{a} and {b}");
        }
    }
}
