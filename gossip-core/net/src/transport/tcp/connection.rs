//! One TCP connection, with or without TLS, as a nonblocking stream of plaintext.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::ready::Ticket;
use crate::reactor::{SockRef, Stream};
use crate::transport::detached::Detached;
use crate::transport::timestamps::StreamArrival;
use crate::transport::tls::Session;

/// Every method that returns `WouldBlock` has arranged for `ticket` to be queued again.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) remote: SocketAddr,
    pub(super) ticket: Arc<Ticket>,
    pub(super) phase: Phase,
    /// Whether any plaintext has arrived.
    pub(super) has_received: bool,
    /// The undecoded rest of the last read.
    unread: Vec<u8>,
    socket: Socket,
    session: Option<Session>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Connecting,
    Open,
    /// Writing has ended or failed. What the peer has already sent is still read.
    ReadOnly,
}

impl Connection {
    pub(super) fn new(
        stream: Box<dyn Stream>,
        session: Option<Session>,
        remote: SocketAddr,
        ticket: Arc<Ticket>,
        phase: Phase,
        arrival: StreamArrival,
    ) -> Self {
        let waker = Waker::from(Arc::clone(&ticket));
        Self {
            remote,
            ticket,
            phase,
            has_received: false,
            unread: Vec::new(),
            socket: Socket {
                stream,
                waker,
                arrival,
            },
            session,
        }
    }

    /// Goes on without the reactor. If descriptors are exhausted, the connection keeps its socket
    /// and may stall, which the node treats as packet loss.
    pub(super) fn detach(&mut self) {
        if let Ok(stream) = Detached::<TcpStream>::duplicate(&self.socket.stream.socket()) {
            self.socket.stream = Box::new(stream);
        }
    }

    pub(super) fn finish_connect(&mut self) -> io::Result<()> {
        self.socket.attempt(|stream, cx| stream.poll_connect(cx))?;
        // Dialling a closed local port connects a socket to itself if it gets that ephemeral port.
        let socket = self.socket.stream.socket();
        if socket.local_addr()?.as_socket() == socket.peer_addr()?.as_socket() {
            return Err(ErrorKind::ConnectionRefused.into());
        }
        self.phase = Phase::Open;
        Ok(())
    }

    /// As [`Read::read`]. `Interrupted` means that TLS made progress without yielding plaintext.
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.unread.is_empty() {
            return std::mem::take(&mut self.unread).as_slice().read(buffer);
        }
        let length = match &mut self.session {
            Some(session) => session.read(&mut self.socket, buffer)?,
            None => self.socket.read(buffer)?,
        };
        self.has_received = true;
        Ok(length)
    }

    /// The time that the bytes of the last read have waited at least.
    pub(super) fn min_queue_time(&self) -> Duration {
        self.socket.arrival.min_age()
    }

    /// Keeps the end of the last read for the next one, whose buffer must be as large.
    pub(super) fn unread(&mut self, bytes: &[u8]) {
        self.unread.extend_from_slice(bytes);
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = match &mut self.session {
            Some(session) => session.write(&mut self.socket, bytes)?,
            None => self.socket.write(bytes)?,
        };
        match written {
            0 => Err(ErrorKind::WriteZero.into()),
            _ => Ok(written),
        }
    }

    /// Writes the ciphertext that TLS has buffered.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        match &mut self.session {
            Some(session) if session.wants_write() => session.flush(&mut self.socket),
            _ => Ok(()),
        }
    }

    /// Whether TLS has no ciphertext left to write.
    pub(super) fn is_flushed(&self) -> bool {
        self.phase == Phase::ReadOnly || !self.session.as_ref().is_some_and(Session::wants_write)
    }

    /// Sends the end of the stream, after the bytes that are already in the kernel.
    pub(super) fn end_output(&mut self) {
        if self.phase == Phase::Open {
            if let Some(session) = &mut self.session {
                session.close(&mut self.socket);
            }
            // This fails only if the connection is gone, which the next read reports.
            let _ = self.socket.stream.socket().shutdown(Shutdown::Write);
            self.phase = Phase::ReadOnly;
        }
    }
}

/// A reactor's stream behind the traits that TLS needs.
#[derive(Debug)]
struct Socket {
    stream: Box<dyn Stream>,
    waker: Waker,
    arrival: StreamArrival,
}

impl Socket {
    fn attempt<T>(
        &mut self,
        poll: impl FnOnce(&mut dyn Stream, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> io::Result<T> {
        let cx = &mut Context::from_waker(&self.waker);
        to_result(poll(&mut *self.stream, cx))
    }
}

fn to_result<T>(poll: Poll<io::Result<T>>) -> io::Result<T> {
    match poll {
        Poll::Ready(result) => result,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !StreamArrival::IS_SUPPORTED {
            return self.attempt(|stream, cx| stream.poll_read(cx, buffer));
        }
        let cx = &mut Context::from_waker(&self.waker);
        let read = &mut |socket: SockRef<'_>, buffer: &mut [u8]| self.arrival.read(&socket, buffer);
        to_result(self.stream.poll_read_with(cx, buffer, read))
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.attempt(|stream, cx| stream.poll_write(cx, bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
