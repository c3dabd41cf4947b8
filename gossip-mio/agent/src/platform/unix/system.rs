//! The process's surroundings: its host, terminal, shell and service manager.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::net::TcpStream;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{FileType, Mode, OFlags};
use rustix::net::sockopt;
use rustix::process::{Resource, getrlimit, setrlimit};
use socket2::Socket;

const NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn host_name() -> Option<OsString> {
    nix::unistd::gethostname().ok()
}

/// The columns and rows of the terminal on standard output.
pub(crate) fn terminal_size() -> io::Result<(u16, u16)> {
    let size = rustix::termios::tcgetwinsize(io::stdout())?;
    Ok((size.ws_col, size.ws_row))
}

/// Whether the process has a terminal that sends SIGHUP when it closes.
pub(crate) fn has_controlling_terminal() -> bool {
    // A serial line would otherwise wait for its carrier.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    rustix::fs::open("/dev/tty", flags, Mode::empty()).is_ok()
}

/// Whether standard output is known to be a regular file.
pub(crate) fn is_stdout_a_file() -> bool {
    let status = rustix::fs::fstat(io::stdout());
    status.is_ok_and(|status| FileType::from_raw_mode(status.st_mode) == FileType::RegularFile)
}

/// Quotes a path as one shell word.
pub(crate) fn shell_quote(path: &str) -> String {
    format!("'{}'", path.replace('\'', r"'\''"))
}

/// Returns `false` if a socket has stayed silent for `timeout`. The read that follows may still block.
///
/// Linux wakes a thread that is blocked in a read of a Unix socket whenever the peer consumes data.
/// Waiting here instead saves that context switch for each response.
pub(crate) fn await_input(socket: &Socket, timeout: Duration) -> bool {
    let mut wanted = [PollFd::new(socket, PollFlags::IN)];
    poll(&mut wanted, timeout.try_into().ok().as_ref()) != Ok(0)
}

/// Enables TCP keepalive, so that a vanished client frees its slot in two minutes instead of the
/// default two hours. With unacknowledged data, the OS gives up after about 15 minutes.
pub(crate) fn enable_keepalive(stream: &TcpStream) {
    // Keepalive is best effort.
    let _ = sockopt::set_socket_keepalive(stream, true);
    #[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
    {
        let _ = sockopt::set_tcp_keepidle(stream, Duration::from_mins(1));
        let _ = sockopt::set_tcp_keepintvl(stream, Duration::from_secs(15));
        let _ = sockopt::set_tcp_keepcnt(stream, 4);
    }
}

/// Raises the soft limit on file descriptors to `needed`, or to the hard limit if that is lower.
/// Returns the limit in force.
pub(crate) fn raise_descriptor_limit(needed: usize) -> usize {
    let mut limit = getrlimit(Resource::Nofile);
    let needed = u64::try_from(needed).unwrap_or(u64::MAX);
    let wanted = limit.maximum.map_or(needed, |hard| hard.min(needed));
    if limit.current.is_some_and(|current| current < wanted) {
        limit.current = Some(wanted);
        // A sandbox may forbid this.
        let _ = setrlimit(Resource::Nofile, limit);
    }
    let current = getrlimit(Resource::Nofile).current;
    current
        .and_then(|it| it.try_into().ok())
        .unwrap_or(usize::MAX)
}

/// A standard stream without its buffer and its process-wide lock.
pub(crate) fn unbuffered(stream: impl std::os::fd::AsFd) -> io::Result<impl Write + Send> {
    stream.as_fd().try_clone_to_owned().map(std::fs::File::from)
}

/// Whether systemd has connected this stream to the journal. A redirected stream inherits the
/// variable too, so the device and inode must match (systemd.exec(5)).
pub(crate) fn is_journal(stream: impl std::os::fd::AsFd) -> bool {
    std::env::var("JOURNAL_STREAM").is_ok_and(|journal| {
        let file = rustix::fs::fstat(stream);
        file.is_ok_and(|file| journal == format!("{}:{}", file.st_dev, file.st_ino))
    })
}

/// Sends one notification. The `sd-notify` crate cannot send to an abstract socket.
pub(crate) fn notify(socket: &OsStr, state: &str) -> io::Result<()> {
    let sender = UnixDatagram::unbound()?;
    // A service manager that does not read must not block the start.
    sender.set_write_timeout(Some(NOTIFY_TIMEOUT))?;
    sender.send_to_addr(format!("{state}\n").as_bytes(), &address(socket)?)?;
    Ok(())
}

/// Parses `NOTIFY_SOCKET`: a path, or `@` and a name in Linux's abstract namespace.
fn address(socket: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = socket.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(socket)
}
