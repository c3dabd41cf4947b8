//! The process's surroundings: its host, console and shell.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::net::TcpStream;
use std::time::Duration;

use socket2::{SockRef, Socket, TcpKeepalive};

/// The NetBIOS name, which has at most 15 characters. The DNS host name would give existing nodes
/// new identities.
pub(crate) fn host_name() -> Option<OsString> {
    std::env::var_os("COMPUTERNAME")
}

pub(crate) fn terminal_size() -> io::Result<(u16, u16)> {
    ratatui::crossterm::terminal::size()
}

/// The metadata of a handle does not distinguish a file from a pipe.
pub(crate) const fn is_stdout_a_file() -> bool {
    false
}

/// A console sends no SIGHUP.
pub(crate) const fn has_controlling_terminal() -> bool {
    false
}

pub(crate) const fn await_input(_: &Socket, _: Duration) -> bool {
    true
}

pub(crate) fn shell_quote(path: &str) -> String {
    format!("\"{path}\"")
}

/// Windows sends ten probes.
pub(crate) fn enable_keepalive(stream: &TcpStream) {
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_mins(1))
        .with_interval(Duration::from_secs(6));
    // Keepalive is best effort.
    let _ = SockRef::from(stream).set_tcp_keepalive(&keepalive);
}

/// Windows has no such limit on sockets.
pub(crate) fn raise_descriptor_limit(_: usize) -> usize {
    usize::MAX
}

/// The stream stays, because it converts text for the console.
pub(crate) fn unbuffered<S: Write + Send>(stream: S) -> io::Result<S> {
    Ok(stream)
}

pub(crate) fn is_journal<S>(_: S) -> bool {
    false
}

pub(crate) fn notify(_: &OsStr, _: &str) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
