//! The types that both implementations share.

/// A client's connection to a control socket.
pub(crate) struct ControlStream {
    pub(crate) socket: socket2::Socket,
    /// The bearer token that each request must carry.
    pub(crate) token: Option<String>,
}

/// A request from the terminal or the service manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// Ctrl-C or SIGTERM.
    Stop,
    /// SIGHUP.
    Hangup,
    /// SIGUSR1.
    Status,
}

/// The access that users other than the owner have to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(windows, allow(dead_code, reason = "ACLs are not inspected"))]
pub(crate) enum Others {
    Nothing,
    Read,
    Write,
}
