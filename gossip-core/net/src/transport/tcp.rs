//! The TCP transport: moves bytes between sockets and the sans-IO [`Pool`], which makes all
//! decisions about framing, connections and fallback.

mod connection;
mod published;
mod ready;
mod socket;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use connection::{Connection, Phase};
use gossip_core::Instant;
use gossip_core::logging::{Logger, log, log_limited};
use published::Published;
use ready::ReadyQueue;
pub(crate) use socket::listen;
use socket2::SockRef;

use super::arrivals::Arrivals;
use super::connection_pool::{Action, ConnectionId, Mode, Options, Pool, Route};
use super::datagrams::QueueTime;
use super::detached::{Detached, NoReactor};
use super::refusals::Refusals;
use super::timestamps::{Clocks, StreamArrival};
use super::tls::Tls;
use super::{Datagrams, Monitor, Transport, TransportKind};
use crate::address::mapping::AddressMap;
use crate::config::settings::Config;
use crate::logging::queued_logger;
use crate::reactor::{Listener, Reactor};

/// The bytes read from one connection before the next one has its turn.
const READ_BYTES: usize = 32 << 10;

/// The datagrams after which the next connection has its turn. The node's cost is per datagram, and
/// one read can hold thousands of empty ones.
const DATAGRAMS_PER_VISIT: usize = 64;

/// The bytes decoded between two checks of [`DATAGRAMS_PER_VISIT`].
const DECODE_BYTES: usize = 2 << 10;

/// The reads per turn, so that a flood does not delay the timers.
const MAX_READS_PER_TURN: usize = 64;

/// The accepts per turn. It is small, so that a peer's preamble is read before a connection flood
/// displaces its connection.
const MAX_ACCEPTS_PER_TURN: usize = 8;

/// The pause after a failed accept. The listener stays readable while descriptors are exhausted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The pool sees addresses in the node's form, because peers announce theirs in that form.
#[derive(Debug)]
pub(crate) struct Tcp {
    pool: Pool,
    connections: BTreeMap<ConnectionId, Connection>,
    ready: ReadyQueue,
    listener: Box<dyn Listener>,
    /// A duplicate of the listener, which takes its place without the reactor. `None` once it has.
    spare_listener: Option<Detached<TcpListener>>,
    accept_paused_until: Option<Instant>,
    local: SocketAddr,
    addresses: AddressMap,
    pub(crate) arrivals: Option<Arrivals>,
    reactor: Arc<dyn Reactor>,
    tls: Option<Tls>,
    /// The pool's UDP probes, for `auto` to send.
    pub(crate) probes: Datagrams,
    trusts_refusals: bool,
    refusals: Refusals,
    /// Whether the output of all connections has been ended.
    is_closing: bool,
    buffer: Vec<u8>,
    origin: std::time::Instant,
    /// A reading from before every connection. Input can arrive before its connection is accepted.
    opened_at: Clocks,
    logger: Logger,
    published: Arc<Published>,
}

impl Tcp {
    pub(crate) fn new(
        listener: TcpListener,
        config: &Config,
        addresses: AddressMap,
        tls: Option<Tls>,
        reactor: &Arc<dyn Reactor>,
    ) -> io::Result<Self> {
        let local = listener.local_addr()?;
        // Linux stamps packets only while a socket asks for it, so a first connection needs this.
        StreamArrival::request(&SockRef::from(&listener));
        let mut advertised = config.advertise.unwrap_or(local);
        if advertised.port() == 0 {
            advertised.set_port(local.port());
        }
        let mut secret = [0; 16];
        getrandom::fill(&mut secret)?;
        let options = Options {
            mode: match config.transport {
                TransportKind::Auto => Mode::Auto,
                _ => Mode::Tcp,
            },
            advertised,
            limits: config.streams,
            interval: config.node.interval,
            secret,
        };
        Ok(Self {
            pool: Pool::new(options),
            connections: BTreeMap::new(),
            ready: ReadyQueue::default(),
            local,
            spare_listener: Some(Detached::duplicate(&SockRef::from(&listener))?),
            listener: reactor.listener(listener)?,
            accept_paused_until: None,
            addresses,
            arrivals: None,
            reactor: Arc::clone(reactor),
            tls,
            probes: Datagrams::new(),
            trusts_refusals: config.node.trust_refusals,
            refusals: Refusals::default(),
            is_closing: false,
            buffer: vec![0; READ_BYTES],
            origin: std::time::Instant::now(),
            opened_at: Clocks::now(),
            logger: queued_logger(&config.name),
            published: Arc::default(),
        })
    }

    pub(crate) fn now(&self) -> Instant {
        Instant::ORIGIN.saturating_add(self.origin.elapsed())
    }

    /// Queues a datagram unless it is to go over UDP. [`Self::finish_turn`] writes it.
    pub(crate) fn route(&mut self, now: Instant, to: SocketAddr, payload: &[u8]) -> Route {
        self.pool.send(now, self.addresses.incoming(to), payload)
    }

    /// Shows the pool a UDP datagram, and returns whether it is for the node.
    pub(crate) fn handle_udp(&mut self, now: Instant, from: SocketAddr, payload: &[u8]) -> bool {
        let from = self.addresses.incoming(from);
        self.pool.handle_udp(now, from, payload)
    }

    pub(crate) fn handle_udp_refusal(&mut self, to: SocketAddr) {
        let now = self.now();
        self.pool.handle_udp_refusal(now, to);
        // The pool's timers would cancel a dial for which no datagram is waiting.
        self.run_actions(now);
    }

    /// Does what the pool asks for, and wakes the event loop if connections are left ready.
    pub(crate) fn finish_turn(&mut self, now: Instant, cx: &Context<'_>) {
        self.run_actions(now);
        self.published.update(&self.pool);
        self.refusals.wake(cx);
        if !self.ready.is_empty() {
            cx.waker().wake_by_ref();
        }
    }

    fn run_actions(&mut self, now: Instant) {
        while let Some(action) = self.pool.poll_action(now) {
            match action {
                Action::Connect { id, to } => {
                    if let Err(error) = self.connect(now, id, to) {
                        self.on_connect_failed(now, id, to, &error);
                    }
                }
                Action::Write(id) => self.write(now, id),
                Action::Close { id, remote, reason } => {
                    let connection = self.connections.remove(&id);
                    if reason.is_fault() {
                        log_limited!(warn, self.logger, now, "socket", "closed a connection",
                            peer = %remote, reason = %reason);
                    } else if let Some(mut connection) = connection {
                        connection.end_output();
                    }
                }
                Action::SendUdp { to, payload } => {
                    self.probes.push(self.addresses.outgoing(to), &payload);
                }
                Action::FellBack(peer) => {
                    self.published.on_fallback(peer);
                    log_limited!(warn, self.logger, now, "socket",
                        "UDP is failing, falling back to TCP" as reported, peer = %peer);
                }
                Action::Recovered(peer) => {
                    self.published.on_recovery(peer);
                    log_limited!(info, self.logger, now, "socket", "UDP has recovered" as reported,
                        peer = %peer);
                }
            }
        }
    }

    fn connect(&mut self, now: Instant, id: ConnectionId, to: SocketAddr) -> io::Result<()> {
        let max_segment = self.pool.max_segment(now, id);
        let stream = socket::dial(self.local, self.addresses.outgoing(to), max_segment)?;
        if let Some(bytes) = max_segment {
            log_limited!(info, self.logger, now, "socket",
                "the path may drop large packets, connecting with small segments",
                peer = %to, bytes = bytes);
        }
        self.register(id, stream, to, Phase::Connecting)
    }

    fn on_connect_failed(
        &mut self,
        now: Instant,
        id: ConnectionId,
        to: SocketAddr,
        error: &io::Error,
    ) {
        log_limited!(info, self.logger, now, "socket", "connect failed",
            peer = %to, error = %error);
        if self.trusts_refusals
            && error.kind() == ErrorKind::ConnectionRefused
            && self.pool.is_refusal_evidence(now, to)
        {
            self.refusals.push(to);
        }
        self.remove(now, id);
    }

    fn register(
        &mut self,
        id: ConnectionId,
        stream: TcpStream,
        remote: SocketAddr,
        phase: Phase,
    ) -> io::Result<()> {
        let session = self.tls.as_ref().map(|tls| match phase {
            Phase::Connecting => tls.connect(remote),
            Phase::Open | Phase::ReadOnly => tls.accept(remote),
        });
        let (session, stream) = (session.transpose()?, self.reactor.stream(stream)?);
        let ticket = self.ready.ticket(id);
        let arrival = StreamArrival::new(self.opened_at);
        let connection = Connection::new(stream, session, remote, ticket, phase, arrival);
        self.ready.push(&connection.ticket);
        self.connections.insert(id, connection);
        Ok(())
    }

    fn remove(&mut self, now: Instant, id: ConnectionId) {
        self.connections.remove(&id);
        self.pool.handle_closed(now, id);
    }

    fn accept(&mut self, now: Instant, cx: &mut Context<'_>) {
        if self.accept_paused_until.is_some_and(|until| now < until) {
            return;
        }
        self.accept_paused_until = None;
        for _ in 0..MAX_ACCEPTS_PER_TURN {
            match self.listener.poll_accept(cx) {
                Poll::Pending => return,
                Poll::Ready(Ok((stream, remote))) => self.on_accepted(now, stream, remote),
                // The peer gave up while it was in the queue, which says nothing about the next.
                Poll::Ready(Err(error))
                    if matches!(
                        error.kind(),
                        ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset
                    ) => {}
                Poll::Ready(Err(error)) => {
                    log_limited!(warn, self.logger, now, "socket", "accept failed",
                        error = %error);
                    self.accept_paused_until = Some(now.saturating_add(ACCEPT_PAUSE));
                    return;
                }
            }
        }
        cx.waker().wake_by_ref();
    }

    fn on_accepted(&mut self, now: Instant, stream: TcpStream, remote: SocketAddr) {
        let remote = self.addresses.incoming(remote);
        if let Some(arrivals) = &self.arrivals
            && let Ok(local) = stream.local_addr()
        {
            arrivals.record(remote.ip(), local.ip());
        }
        let id = self.pool.handle_accepted(now, remote);
        let tuned = socket::tune(&SockRef::from(&stream));
        if let Err(error) = tuned.and_then(|()| self.register(id, stream, remote, Phase::Open)) {
            log_limited!(warn, self.logger, now, "socket", "accept failed", error = %error);
            self.remove(now, id);
        }
        // Closes a displaced connection before the next accept takes another descriptor.
        self.run_actions(now);
    }

    /// Writes until the pool has nothing more for the connection or its socket is full.
    fn write(&mut self, now: Instant, id: ConnectionId) {
        let connection = self.connections.get_mut(&id);
        let Some(connection) = connection.filter(|it| it.phase == Phase::Open) else {
            return;
        };
        let result = loop {
            let output = self.pool.output(id);
            if output.is_empty() {
                break connection.flush();
            }
            match connection.write(output) {
                Ok(length) => self.pool.handle_written(now, id, length),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break connection.flush(),
                Err(error) => break Err(error),
            }
        };
        if let Some(error) = result.err().filter(|it| it.kind() != ErrorKind::WouldBlock) {
            log!(debug, self.logger, "socket", "write failed",
                peer = %connection.remote, error = %error);
            // The peer's last frames, such as its leave announcement, may still be unread.
            connection.end_output();
            self.ready.push(&connection.ticket);
        }
    }

    /// Serves the ready connections in rotation, one read each, until a limit is reached.
    fn serve_ready(&mut self, now: Instant, datagrams: &mut Datagrams) {
        // Without a reactor, nothing says which connections are ready.
        if self.spare_listener.is_none() {
            for connection in self.connections.values() {
                self.ready.push(&connection.ticket);
            }
        }
        for _ in 0..MAX_READS_PER_TURN {
            let Some(id) = self.ready.pop() else {
                return;
            };
            self.serve(now, id, datagrams);
            if datagrams.is_full() {
                return;
            }
        }
    }

    fn serve(&mut self, now: Instant, id: ConnectionId, datagrams: &mut Datagrams) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let remote = connection.remote;
        if connection.phase == Phase::Connecting {
            match connection.finish_connect() {
                Ok(()) => self.pool.handle_connected(now, id),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => return self.on_connect_failed(now, id, remote, &error),
            }
        }
        match connection.read(&mut self.buffer) {
            Ok(0) => return self.remove(now, id),
            Ok(length) => {
                self.ready.push(&connection.ticket);
                let bytes = self.buffer.get(..length).unwrap_or_default();
                let limit = datagrams.len().saturating_add(DATAGRAMS_PER_VISIT);
                let queue_time = QueueTime::AtLeast(connection.min_queue_time());
                let mut chunks = bytes.chunks(DECODE_BYTES);
                while datagrams.len() < limit
                    && let Some(chunk) = chunks.next()
                {
                    let deliver =
                        |from, payload: &[u8]| datagrams.push_queued(from, payload, queue_time);
                    self.pool.handle_bytes(now, id, chunk, deliver);
                }
                chunks.for_each(|chunk| connection.unread(chunk));
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) if error.kind() == ErrorKind::Interrupted => {
                self.ready.push(&connection.ticket);
            }
            Err(error) => {
                log_limited!(info, self.logger, now, "socket", "lost a connection",
                    peer = %remote, error = %error);
                return self.remove(now, id);
            }
        }
        // After the read, because the end of a TLS handshake releases the output.
        self.write(now, id);
    }
}

impl Transport for Tcp {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }

    fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        datagrams: &Datagrams,
    ) -> Poll<io::Result<usize>> {
        let now = self.now();
        for (to, payload) in datagrams.iter() {
            self.route(now, to, payload);
        }
        self.finish_turn(now, cx);
        Poll::Ready(Ok(datagrams.len()))
    }

    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        datagrams: &mut Datagrams,
    ) -> Poll<io::Result<()>> {
        let now = self.now();
        self.ready.set_waker(cx.waker());
        self.logger.flush(now);
        self.accept(now, cx);
        self.serve_ready(now, datagrams);
        self.pool.handle_timeout(now);
        self.finish_turn(now, cx);
        match datagrams.is_empty() {
            true => Poll::Pending,
            false => Poll::Ready(Ok(())),
        }
    }

    fn poll_refusal(&mut self) -> Option<SocketAddr> {
        self.refusals.pop()
    }

    fn deadline(&self) -> Option<std::time::Instant> {
        let deadlines = [self.pool.poll_timeout(), self.accept_paused_until];
        let deadline = deadlines.into_iter().flatten().min()?;
        let elapsed = deadline.saturating_since(Instant::ORIGIN);
        self.origin.checked_add(elapsed)
    }

    /// Writes what is queued, ends each stream and waits for the peer to close it. Closing a socket
    /// with unread input would reset the connection and discard the output still in the kernel.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let now = self.now();
        self.ready.set_waker(cx.waker());
        self.accept_paused_until = None;
        self.serve_ready(now, &mut Datagrams::new());
        self.pool.handle_timeout(now);
        self.finish_turn(now, cx);
        self.is_closing |=
            self.pool.is_flushed() && self.connections.values().all(Connection::is_flushed);
        if !self.is_closing {
            return Poll::Pending;
        }
        self.connections.retain(|_, connection| {
            connection.end_output();
            // The pool sends no datagram before the peer's preamble, so nothing can be lost.
            connection.has_received
        });
        match self.connections.is_empty() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    }

    fn set_node(&mut self, advertised: SocketAddr, interval: Duration) {
        self.pool.set_advertised(advertised);
        self.pool.set_interval(interval);
    }

    fn detach_from_reactor(&mut self) -> bool {
        if let Some(listener) = self.spare_listener.take() {
            self.listener = Box::new(listener);
            self.reactor = Arc::new(NoReactor);
            self.connections.values_mut().for_each(Connection::detach);
        }
        true
    }

    fn carries_large_datagrams(&self) -> bool {
        true
    }

    fn monitor(&self) -> Option<Arc<dyn Monitor>> {
        let published = Arc::clone(&self.published);
        Some(published)
    }
}
