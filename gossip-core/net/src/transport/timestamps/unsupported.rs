//! Stand-ins for systems without receive timestamps, where the reactor's own calls receive.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use socket2::Socket;

pub(in crate::transport) const fn request(_: &Socket) {}

pub(super) fn receive(_: &Socket, _: &mut [u8]) -> io::Result<(usize, Option<Duration>)> {
    Err(ErrorKind::Unsupported.into())
}

pub(in crate::transport) fn receive_from(
    _: &Socket,
    _: &mut [u8],
) -> io::Result<(usize, SocketAddr, Option<Duration>)> {
    Err(ErrorKind::Unsupported.into())
}
