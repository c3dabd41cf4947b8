//! One TLS connection over a nonblocking socket that the caller owns.

use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::pki_types::UnixTime;
use rustls::{ClientConnection, Connection, ServerConnection};

use super::cause;
use super::shared::Shared;
use super::verifier::Role;
use crate::config::tls::TlsCause;

/// The limit on outgoing bytes that wait for the handshake or the socket. For incoming bytes,
/// rustls holds at most one handshake message of 64 KiB, or one record and its plaintext.
const MAX_BUFFERED_BYTES: usize = 32 << 10;

/// The limit on socket reads in one call, so that a peer cannot hold the event loop with records
/// that carry no data. rustls reads 4 KiB at a time, so a full record takes five.
const MAX_READS_PER_CALL: usize = 8;

/// A TLS connection. Drop it after a read error other than `WouldBlock` or `Interrupted`.
#[derive(Debug)]
pub(crate) struct Session {
    /// Boxed, because plaintext connections have an empty `Option<Session>`.
    connection: Box<Connection>,
    shared: Arc<Shared>,
    peer: SocketAddr,
    peer_role: Role,
    /// The version of the credentials that last accepted the peer, and until when.
    verified: Option<(u64, UnixTime)>,
    /// Whether a failure is recorded. A write and the next read can both find it.
    has_failed: bool,
    is_write_closed: bool,
}

impl Session {
    pub(super) fn connect(shared: &Arc<Shared>, peer: SocketAddr) -> io::Result<Self> {
        let credentials = shared.credentials();
        let name = credentials.verifier.server_name(peer.ip());
        let client = ClientConnection::new(credentials.client.clone(), name);
        let client = client.map_err(io::Error::other)?;
        Ok(Self::new(client.into(), shared, peer, Role::Server))
    }

    pub(super) fn accept(shared: &Arc<Shared>, peer: SocketAddr) -> io::Result<Self> {
        let server = ServerConnection::new(shared.credentials().server.clone());
        let server = server.map_err(io::Error::other)?;
        Ok(Self::new(server.into(), shared, peer, Role::Client))
    }

    fn new(mut connection: Connection, shared: &Arc<Shared>, peer: SocketAddr, role: Role) -> Self {
        connection.set_buffer_limit(Some(MAX_BUFFERED_BYTES));
        Self {
            connection: Box::new(connection),
            shared: shared.clone(),
            peer: SocketAddr::new(peer.ip().to_canonical(), peer.port()),
            peer_role: role,
            verified: None,
            has_failed: false,
            is_write_closed: false,
        }
    }

    /// Reads plaintext and advances the handshake. Returns 0 at the end of the stream.
    ///
    /// Only `WouldBlock` means that the socket and the session are drained. After `Interrupted`,
    /// more input may be waiting.
    pub(crate) fn read(
        &mut self,
        socket: &mut (impl Read + Write),
        buffer: &mut [u8],
    ) -> io::Result<usize> {
        let mut reads = 0;
        loop {
            // After a failed write, the peer's last data, such as its leave, is still readable.
            if !self.is_write_closed
                && let Err(error) = self.try_flush(socket)
                && (self.has_failed || !self.is_write_closed)
            {
                return Err(error);
            }
            self.verify_peer()?;
            match self.connection.reader().read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // The framing detects truncation, so a missing close_notify is harmless.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                    return self.closed_early().map_or(Ok(0), Err);
                }
                result => return result,
            }
            if reads == MAX_READS_PER_CALL {
                return Err(ErrorKind::Interrupted.into());
            }
            reads += 1;
            if let Err(error) = self.connection.read_tls(socket) {
                return Err(self.on_socket_error(error));
            }
            self.process(socket)?;
        }
    }

    /// Writes plaintext, which is sent once the peer is verified. During the handshake,
    /// `WouldBlock` can mean that the session waits for input.
    pub(crate) fn write(
        &mut self,
        socket: &mut (impl Read + Write),
        data: &[u8],
    ) -> io::Result<usize> {
        self.try_flush(socket)?;
        match self.connection.writer().write(data)? {
            0 if !data.is_empty() => Err(ErrorKind::WouldBlock.into()),
            written => self.try_flush(socket).map(|()| written),
        }
    }

    /// Sends all buffered ciphertext, or fails with `WouldBlock`.
    pub(crate) fn flush(&mut self, socket: &mut (impl Read + Write)) -> io::Result<()> {
        self.verify_peer()?;
        while self.connection.wants_write() {
            match self.connection.write_tls(socket) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(error),
                Err(error) => {
                    self.is_write_closed = true;
                    // A peer that rejects this node closes the socket, but its alert is readable.
                    if self.connection.read_tls(socket).is_ok() {
                        self.process(socket)?;
                    }
                    return Err(self.on_socket_error(error));
                }
            }
        }
        Ok(())
    }

    /// Whether ciphertext is waiting for the socket.
    pub(crate) fn wants_write(&self) -> bool {
        self.connection.wants_write()
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    /// Announces the end of the stream, if the socket accepts it at once.
    pub(crate) fn close(&mut self, socket: &mut (impl Read + Write)) {
        self.connection.send_close_notify();
        if self.verify_peer().is_ok() {
            self.send_last_records(socket);
        }
    }

    /// Sends what the socket accepts at once. Without vectored writes, each call takes one record.
    fn send_last_records(&mut self, socket: &mut impl Write) {
        while self.connection.wants_write() && matches!(self.connection.write_tls(socket), Ok(1..))
        {
        }
    }

    fn try_flush(&mut self, socket: &mut (impl Read + Write)) -> io::Result<()> {
        match self.flush(socket) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            result => result,
        }
    }

    /// Verifies the peer's chain again if the CA bundle has changed or the chain has expired. Every
    /// read and write passes through here first.
    ///
    /// A rejection is not recorded as a failure: the peer has normally renewed its certificate
    /// since, and otherwise the next handshake reports the cause on both sides.
    fn verify_peer(&mut self) -> io::Result<()> {
        if self.is_handshaking() {
            return Ok(());
        }
        let (version, now) = (self.shared.version(), self.shared.now());
        if matches!(self.verified, Some((known, until)) if known == version && now <= until) {
            return Ok(());
        }
        let chain = self.connection.peer_certificates().unwrap_or_default();
        let verifier = &self.shared.credentials().verifier;
        let until = verifier.valid_until(now, self.peer_role, chain);
        let until = until.map_err(|error| {
            io::Error::new(ErrorKind::ConnectionAborted, cause::of_connection(&error).1)
        })?;
        self.verified = Some((version, until));
        Ok(())
    }

    fn process(&mut self, socket: &mut impl Write) -> io::Result<()> {
        let Err(error) = self.connection.process_new_packets() else {
            return Ok(());
        };
        // The alert gives the peer the cause.
        self.send_last_records(socket);
        let (cause, message) = cause::of_connection(&error);
        Err(self.fail(cause, message))
    }

    fn on_socket_error(&mut self, error: io::Error) -> io::Error {
        match error.kind() {
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                self.closed_early().unwrap_or(error)
            }
            _ => error,
        }
    }

    /// The error for a dialled peer that hangs up during the handshake. An inbound connection that
    /// does so is usually a load balancer's health check.
    fn closed_early(&mut self) -> Option<io::Error> {
        let is_failure = self.is_handshaking() && self.peer_role == Role::Server;
        is_failure.then(|| self.fail(TlsCause::Closed, cause::CLOSED_MESSAGE.to_owned()))
    }

    fn fail(&mut self, cause: TlsCause, message: String) -> io::Error {
        if !std::mem::replace(&mut self.has_failed, true) {
            self.shared
                .record(self.peer, self.peer_role, cause, &message);
        }
        io::Error::new(ErrorKind::InvalidData, message)
    }
}
