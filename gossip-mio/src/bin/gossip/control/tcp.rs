//! The read-only TCP listener for monitoring, probes and browsers.
//!
//! Unlike a Unix socket, TCP has no file permissions. The listener is therefore restricted to
//! loopback by default, and can require a bearer token.

use std::fs;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
use std::time::Duration;

use clap::Args;
use rustix::net::sockopt;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::http::Request;
use super::router::Refusal;
use crate::{Failure, parse};

/// The HTTP flags, which are also the `[http]` section of the configuration file.
#[derive(Args, Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Http {
    /// Serve the read-only HTTP API, metrics, health probes and status page at this address, such
    /// as 127.0.0.1:7980
    #[arg(long = "http", env = "GOSSIP_HTTP", value_name = "IP:PORT", value_parser = parse::address)]
    listen: Option<SocketAddr>,

    /// Allow the HTTP address to be reachable from other hosts, which can then read all of the
    /// agent's data
    #[arg(long = "http-public", env = "GOSSIP_HTTP_PUBLIC", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse::truth)]
    public: Option<bool>,

    /// Require the bearer token in this file for HTTP requests, except /livez and /readyz. The
    /// status page prompts for it
    #[arg(
        long = "http-token-file",
        env = "GOSSIP_HTTP_TOKEN_FILE",
        value_name = "FILE"
    )]
    token_file: Option<PathBuf>,
}

/// The defaults for keys that the file omits.
impl Default for Http {
    fn default() -> Self {
        Self {
            listen: None,
            public: Some(false),
            token_file: None,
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
        }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.listen.is_some()
    }

    /// Whether an access option is set.
    pub(crate) fn has_access_options(&self) -> bool {
        self.is_public() || self.token_file.is_some()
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
        let token = self.token_file.as_deref().map(read_token);
        let guard = Guard {
            token: token.transpose()?,
            is_public: self.is_public(),
        };
        Ok(Some((address, guard)))
    }

    /// Binds the listener, if HTTP is enabled.
    pub(crate) fn open(&self) -> Result<Option<(TcpListener, Guard)>, Failure> {
        let Some((address, guard)) = self.check()? else {
            return Ok(None);
        };
        let listener = TcpListener::bind(address).map_err(|e| {
            Failure::Runtime(format!(
                "cannot listen on --http {address}: {e}; choose another address or port"
            ))
        })?;
        Ok(Some((listener, guard)))
    }
}

fn read_token(path: &Path) -> Result<Zeroizing<String>, Failure> {
    let shown = path.display();
    let text = fs::read_to_string(path).map(Zeroizing::new);
    let text =
        text.map_err(|e| Failure::Usage(format!("cannot read the token file {shown}: {e}")))?;
    match text.trim() {
        "" => Err(Failure::Usage(format!(
            "the token file {shown} is empty: write a long random token to it"
        ))),
        token => Ok(Zeroizing::new(token.to_owned())),
    }
}

/// Enables TCP keepalive, so that a vanished client frees its slot in two minutes instead of the
/// default two hours. With unacknowledged data, the OS gives up after about 15 minutes.
pub(super) fn enable_keepalive(stream: &TcpStream) {
    // Keepalive is best effort.
    let _ = sockopt::set_socket_keepalive(stream, true);
    #[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
    {
        let _ = sockopt::set_tcp_keepidle(stream, Duration::from_secs(60));
        let _ = sockopt::set_tcp_keepintvl(stream, Duration::from_secs(15));
        let _ = sockopt::set_tcp_keepcnt(stream, 4);
    }
}

/// The access policy of the TCP listener.
#[derive(Debug)]
pub(crate) struct Guard {
    token: Option<Zeroizing<String>>,
    is_public: bool,
}

impl Guard {
    pub(super) fn admit(&self, request: &Request) -> Result<(), Refusal> {
        let refuse = |status, sentence: &str| Err(Refusal::new(status, sentence));
        if request.method != "GET" {
            return refuse(
                405,
                "this address is read-only: send changes to the control socket",
            );
        }
        // Orchestrators and load balancers have no token, and the page contains no data.
        if matches!(request.path.as_slice(), [one] if ["livez", "readyz", ""].contains(&one.as_str()))
        {
            return Ok(());
        }
        match &self.token {
            Some(token) if request.token().ct_eq(token.as_bytes()).into() => Ok(()),
            Some(_) => refuse(
                401,
                "the token is missing or wrong: send the header Authorization: Bearer TOKEN",
            ),
            None if self.is_public || is_local(&request.host) => Ok(()),
            None => refuse(
                403,
                "the Host header is not local: use 127.0.0.1 or localhost, or start the agent with --http-token-file",
            ),
        }
    }
}

/// Whether a `Host` header is absent, `localhost` or an IP address. This prevents DNS rebinding, in
/// which a foreign web page resolves its own name to 127.0.0.1 to read the API.
fn is_local(host: &str) -> bool {
    let is_address = |text: &str| text.parse::<SocketAddr>().is_ok();
    let name = host.split(':').next().unwrap_or_default();
    name.is_empty()
        || name.eq_ignore_ascii_case("localhost")
        || is_address(host)
        || is_address(&format!("{host}:80"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The status of the refusal, or 200 if the request is admitted.
    fn status(guard: &Guard, method: &str, target: &str, host: &str, authorization: &str) -> u16 {
        let request = Request {
            host: host.to_owned(),
            authorization: authorization.to_owned(),
            ..Request::new(method, target, Vec::new())
        };
        guard.admit(&request).map_or_else(|e| e.status, |()| 200)
    }

    #[test]
    fn without_a_token_the_host_header_must_be_local() {
        let guard = Guard {
            token: None,
            is_public: false,
        };
        for host in [
            "",
            "localhost",
            "127.0.0.1:7980",
            "127.0.0.1",
            "[::1]:80",
            "[::1]",
        ] {
            assert_eq!(status(&guard, "GET", "/v1/map", host, ""), 200, "{host}");
        }
        for host in [
            "evil.example",
            "evil.example:7980",
            "127.0.0.1.evil.example",
        ] {
            assert_eq!(status(&guard, "GET", "/v1/map", host, ""), 403, "{host}");
        }
        for method in ["POST", "PUT", "HEAD", "get"] {
            assert_eq!(status(&guard, method, "/v1/leave", "", ""), 405, "{method}");
        }
    }

    #[test]
    fn with_a_token_all_but_the_probes_need_it() {
        let guard = Guard {
            token: Some(Zeroizing::new("secret".to_owned())),
            is_public: true,
        };
        let get = |target: &str, authorization: &str| {
            status(&guard, "GET", target, "node-1", authorization)
        };
        assert_eq!(get("/v1/map", "Bearer secret"), 200);
        assert_eq!(get("/v1/map", "bearer  secret"), 200);
        for wrong in [
            "",
            "secret",
            "Bearer",
            "Bearer secre",
            "Bearer secrets",
            "Basic secret",
        ] {
            assert_eq!(get("/v1/map", wrong), 401, "{wrong}");
        }
        assert_eq!((get("/livez", ""), get("/readyz?verbose", "")), (200, 200));
        // The page prompts for the token.
        assert_eq!(get("/", ""), 200);
        assert_eq!(get("/livez/../v1/map", ""), 401);
    }
}
