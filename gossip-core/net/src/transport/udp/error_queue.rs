//! Reads refusals from Linux's socket error queue (`IP_RECVERR` in `ip(7)`).
//!
//! Each ICMP error also fails the socket's next send or receive, whatever its peer, so every such
//! call goes through this module. The failure is the signal to read the queue. That costs a healthy
//! cluster no system call, works with reactors that ignore error readiness, and finds a refusal
//! before any datagram that arrived after it.

use std::io;

use socket2::Socket;

use crate::transport::refusals::Refusals;

/// The attempts at one call while new ICMP errors keep failing it.
const MAX_ATTEMPTS: u32 = 64;

/// The attempts after which an error is the call's own, unless the queue holds an ICMP error. One
/// is not enough, because a full receive buffer drops the entry but still fails a call.
const MIN_ATTEMPTS: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct ErrorQueue {
    pub(super) is_enabled: bool,
    pub(super) refusals: Refusals,
}

impl ErrorQueue {
    /// Has no effect on a system without an error queue.
    pub(super) fn enable(&mut self, socket: &Socket) {
        self.is_enabled = system::enable(socket);
    }

    /// Runs one system call that sends, with the result that it has without the error queue.
    pub(super) fn send<T>(
        &mut self,
        socket: &Socket,
        mut send: impl FnMut() -> io::Result<T>,
    ) -> io::Result<()> {
        let mut attempts = 0;
        loop {
            match send() {
                Err(error) if self.is_enabled && system::is_congestion(&error) => return Ok(()),
                Err(error) if self.should_retry(socket, &error, &mut attempts) => {}
                result => return result.map(drop),
            }
        }
    }

    /// Reads the queue after a failed call. Returns whether an earlier datagram may be the cause.
    pub(super) fn should_retry(
        &mut self,
        socket: &Socket,
        error: &io::Error,
        attempts: &mut u32,
    ) -> bool {
        let is_own = error.kind() == io::ErrorKind::WouldBlock || system::is_filtered(error);
        if !self.is_enabled || is_own {
            return false;
        }
        *attempts += 1;
        match system::drain(socket, &mut self.refusals) {
            true => *attempts < MAX_ATTEMPTS,
            false => *attempts < MIN_ATTEMPTS,
        }
    }
}

#[cfg(target_os = "linux")]
mod system {
    use std::os::fd::AsRawFd;

    use nix::libc::{ECONNREFUSED, ENOBUFS, EPERM, SO_EE_ORIGIN_ICMP, SO_EE_ORIGIN_ICMP6};
    use nix::sys::socket::ControlMessageOwned::{Ipv4RecvErr, Ipv6RecvErr};
    use nix::sys::socket::{MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt};

    use super::{Refusals, Socket, io};

    /// The entries read per failed call. Any that remain fail the next call.
    const MAX_ENTRIES: usize = 256;

    /// Holds an error and the other control messages that the socket may have requested.
    #[repr(align(8))]
    struct Control([u8; 512]);

    pub(super) fn enable(socket: &Socket) -> bool {
        // The IPv4 option also governs the mapped destinations of a dual-stack socket.
        let ipv4 = setsockopt(socket, sockopt::Ipv4RecvErr, &true);
        let ipv6 = setsockopt(socket, sockopt::Ipv6RecvErr, &true);
        ipv4.or(ipv6).is_ok()
    }

    /// Whether the interface's queue has dropped the datagram, which is otherwise silent.
    pub(super) fn is_congestion(error: &io::Error) -> bool {
        error.raw_os_error() == Some(ENOBUFS)
    }

    /// Whether the local firewall has stopped the datagram. No ICMP error has this number, but a
    /// reject rule answers each attempt with one, which would justify the next attempt.
    pub(super) fn is_filtered(error: &io::Error) -> bool {
        error.raw_os_error() == Some(EPERM)
    }

    /// Empties the queue, which occupies the receive buffer. Returns whether it held an ICMP error.
    pub(super) fn drain(socket: &Socket, refusals: &mut Refusals) -> bool {
        let (fd, flags) = (socket.as_raw_fd(), MsgFlags::MSG_ERRQUEUE);
        let (mut control, mut has_icmp) = (Control([0; 512]), false);
        for _ in 0..MAX_ENTRIES {
            let control = Some(control.0.as_mut_slice());
            let Ok(entry) = recvmsg::<SockaddrStorage>(fd, &mut [], control, flags) else {
                break;
            };
            let destination = entry.address.and_then(|to| match to.as_sockaddr_in() {
                Some(ipv4) => Some((*ipv4).into()),
                None => to.as_sockaddr_in6().map(|ipv6| (*ipv6).into()),
            });
            for message in entry.cmsgs().into_iter().flatten() {
                if let Ipv4RecvErr(error, _) | Ipv6RecvErr(error, _) = message
                    && matches!(error.ee_origin, SO_EE_ORIGIN_ICMP | SO_EE_ORIGIN_ICMP6)
                {
                    has_icmp = true;
                    // Only "port unreachable" has this number.
                    if let (Some(to), ECONNREFUSED) = (destination, error.ee_errno.cast_signed()) {
                        refusals.push(to);
                    }
                }
            }
        }
        has_icmp
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use super::{Refusals, Socket, io};

    pub(super) const fn enable(_: &Socket) -> bool {
        false
    }

    pub(super) const fn is_congestion(_: &io::Error) -> bool {
        false
    }

    pub(super) const fn is_filtered(_: &io::Error) -> bool {
        false
    }

    pub(super) const fn drain(_: &Socket, _: &mut Refusals) -> bool {
        false
    }
}
