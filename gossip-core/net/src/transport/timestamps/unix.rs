//! Receive timestamps through `SO_TIMESTAMP`, as times since the Unix epoch.

use std::io::{self, ErrorKind, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::time::Duration;

use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrLike, SockaddrStorage, recvmsg, setsockopt, sockopt,
};
use nix::sys::time::TimeValLike;
use socket2::Socket;

/// Holds a timestamp and the other control messages that the socket may have requested.
#[repr(align(8))]
struct Control([u8; 256]);

/// Asks for timestamps. After a refusal, the node estimates the wait.
pub(in crate::transport) fn request(socket: &Socket) {
    let _ = setsockopt(socket, sockopt::ReceiveTimestamp, &true);
}

/// Reads from a stream. Returns the length and the timestamp.
pub(super) fn receive(socket: &Socket, buffer: &mut [u8]) -> io::Result<(usize, Option<Duration>)> {
    let (length, _, timestamp) = receive_message::<()>(socket, buffer)?;
    Ok((length, timestamp))
}

/// Receives a datagram. Returns its length, source and timestamp.
pub(in crate::transport) fn receive_from(
    socket: &Socket,
    buffer: &mut [u8],
) -> io::Result<(usize, SocketAddr, Option<Duration>)> {
    let (length, from, timestamp) = receive_message::<SockaddrStorage>(socket, buffer)?;
    let from = from.and_then(|from| match from.as_sockaddr_in() {
        Some(ipv4) => Some((*ipv4).into()),
        None => from.as_sockaddr_in6().map(|ipv6| (*ipv6).into()),
    });
    Ok((length, from.ok_or(ErrorKind::InvalidData)?, timestamp))
}

fn receive_message<A: SockaddrLike>(
    socket: &Socket,
    buffer: &mut [u8],
) -> io::Result<(usize, Option<A>, Option<Duration>)> {
    let mut control = Control([0; _]);
    let mut slices = [IoSliceMut::new(buffer)];
    let fd = socket.as_raw_fd();
    let message = recvmsg::<A>(fd, &mut slices, Some(&mut control.0), MsgFlags::empty())?;
    let timestamp = message.cmsgs().into_iter().flatten().find_map(timestamp_of);
    Ok((message.bytes, message.address, timestamp))
}

fn timestamp_of(message: ControlMessageOwned) -> Option<Duration> {
    let ControlMessageOwned::ScmTimestamp(time) = message else {
        return None;
    };
    // The kernel rounds down, which would lengthen the wait.
    let micros = u64::try_from(time.num_microseconds()).ok()?;
    Some(Duration::from_micros(micros.saturating_add(1)))
}
