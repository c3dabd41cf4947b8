//! The read-only TCP listener for monitoring, probes and browsers.
//!
//! Unlike a Unix socket, TCP has no file permissions. The listener is therefore restricted to
//! loopback by default, and serves application data only to the holder of a bearer token.

use std::net::SocketAddr;

use crate::control::router::unrouted;
use crate::http::message::Request;
use crate::http::refusal::Refusal;
use crate::http::routes;
use crate::settings::http::Guard;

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
        if request.is_probe_or_page() {
            return Ok(());
        }
        // A client may send the token file as it is, including its byte order mark.
        let sent = request.token();
        let sent = sent.trim_prefix(b"\xef\xbb\xbf");
        match &self.token {
            Some(token) if token.accepts(sent) => Ok(()),
            Some(_) => refuse(
                401,
                "the token is missing or wrong: send the header Authorization: Bearer TOKEN",
            ),
            None if self.is_public || is_local(&request.host) => self.admit_anyone(request),
            None => refuse(
                403,
                "the Host header is not local: use 127.0.0.1 or localhost, or start the agent with --http-token-file",
            ),
        }
    }

    /// Every local user reaches the listener, so it serves only the routes that are marked as open.
    fn admit_anyone(&self, request: &Request) -> Result<(), Refusal> {
        match routes::find(request) {
            Some(route) if route.is_open || self.is_dev => Ok(()),
            Some(route) => Err(Refusal::with_remedy(
                403,
                format!("{} needs a token, and this agent has none", route.path),
                "start the agent with --http-token-file and send the header Authorization: Bearer TOKEN, or use the control socket",
            )),
            None => Err(unrouted(request)),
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
    use crate::settings::token::{Exposure, TokenFile};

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
            is_dev: true,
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
        for method in ["POST", "PUT", "get"] {
            assert_eq!(status(&guard, method, "/v1/leave", "", ""), 405, "{method}");
        }
    }

    #[test]
    fn with_a_token_all_but_the_probes_need_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "secret").unwrap();
        let guard = Guard {
            token: Some(
                TokenFile::read(file.path(), Exposure::Loopback)
                    .unwrap()
                    .into(),
            ),
            is_public: true,
            is_dev: true,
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
