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

/// A reader of a file that may be unable to read its replacement.
#[derive(Debug)]
#[cfg_attr(windows, allow(dead_code, reason = "the whole ACL is copied"))]
pub(crate) struct LostReader {
    /// Such as "user 1000".
    pub(crate) name: String,
    pub(crate) is_certain: bool,
}
