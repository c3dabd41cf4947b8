//! Accepts connections, and hands each to a thread of a pool.
//!
//! Routes block on the node's lock, the disk and other members. A thread that stays with its
//! connection serves a request with one read and one write, and delays no other client.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use socket2::{SockRef, Socket};

use super::exchange::{self, Service};
use crate::control::Control;
use crate::http::connection::Connection;
use crate::http::limits::{Limits, MAX_REFUSED_CONNECTIONS};
use crate::http::message::HTTP_TIMEOUT;
use crate::http::pool::Pool;
use crate::http::slots::Slots;
use crate::output::report::print_diagnostic;
use crate::platform::{control, system};
use crate::settings::http::Guard;

/// The file descriptors that are left for the store, handlers, logs and the node's own sockets.
const RESERVED_DESCRIPTORS: usize = 64;

const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(20);

const BUSY: &str = "too many concurrent requests: retry later";

const OUT_OF_DESCRIPTORS: &str = "the agent is out of file descriptors: raise its ulimit -n";

const OUT_OF_THREADS: &str =
    "the agent cannot start a thread for a client: raise its limit on tasks or memory";

const THREAD_WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// How long the accepting thread waits for a client that it has to refuse itself.
const INLINE_REFUSAL_TIMEOUT: Duration = Duration::from_millis(100);

/// How long shutdown waits for clients to receive their remaining output.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// A listening socket.
#[derive(Debug)]
pub(crate) enum Listener {
    /// The control socket. Any client that can open its file has full access.
    Socket(control::Listener),
    /// The read-only TCP listener.
    Http(TcpListener, Guard),
}

/// A running server. Drop it after the node has stopped, to let clients read the last events.
#[derive(Debug)]
pub(crate) struct Server {
    control: Arc<Control>,
    /// The connections of each listener.
    slots: Vec<Arc<Slots>>,
    limits: Limits,
}

impl Server {
    /// The state shared by all requests.
    pub(crate) fn control(&self) -> &Arc<Control> {
        &self.control
    }

    fn listen(
        &mut self,
        guard: Option<Guard>,
        control_token: Option<String>,
        accept: impl Fn() -> io::Result<Socket> + Send + 'static,
    ) -> io::Result<()> {
        let slots = Slots::new(self.limits.connections());
        self.slots.push(Arc::clone(&slots));
        let service = Arc::new(Service::new(
            Arc::clone(&self.control),
            guard,
            control_token,
            self.limits,
        ));
        let thread = thread::Builder::new().name("control".to_owned());
        thread
            .spawn(move || accept_forever(accept, &slots, &service))
            .map(drop)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.control.journal.end();
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        for slots in &self.slots {
            slots.drain(deadline);
        }
    }
}

impl Control {
    /// Starts an accepting thread for each listener.
    pub(crate) fn serve(mut self, listeners: Vec<Listener>, limits: Limits) -> io::Result<Server> {
        for listener in &listeners {
            if let Listener::Http(listener, _) = listener {
                self.http = Some(listener.local_addr()?);
                // The default queue of 128 would delay part of a pool that connects at once.
                let queue = i32::try_from(limits.connections().max(128)).unwrap_or(i32::MAX);
                let _ = SockRef::from(listener).listen(queue);
            }
        }
        let mut server = Server {
            control: Arc::new(self),
            slots: Vec::new(),
            limits,
        };
        for listener in listeners {
            match listener {
                Listener::Socket(listener) => {
                    server.listen(None, listener.token(), move || listener.accept())?;
                }
                Listener::Http(listener, guard) => server.listen(Some(guard), None, move || {
                    let stream = listener.accept()?.0;
                    system::enable_keepalive(&stream);
                    // Nagle's algorithm would delay pipelined responses and events.
                    let _ = stream.set_nodelay(true);
                    Ok(stream.into())
                })?,
            }
        }
        Ok(server)
    }
}

/// Raises the descriptor limit to what the listeners need. If the system does not allow that, lowers
/// their limits, so that clients cannot take the descriptors of the store and of `peers` connections.
pub(crate) fn fit_limits(wanted: Limits, listeners: usize, peers: usize) -> Limits {
    let reserved = RESERVED_DESCRIPTORS + peers;
    let needed = reserved + listeners * wanted.descriptors();
    let allowed = system::raise_descriptor_limit(needed);
    let share = (allowed - reserved.min(allowed / 2)).checked_div(listeners);
    let limits = share.map_or(wanted, |share| wanted.within(share));
    if limits != wanted {
        let sentence = format!(
            "the limit of {allowed} file descriptors allows {} streams and {} persistent connections per listener: raise ulimit -n to {needed}, or lower --http-max-streams and --http-max-persistent",
            limits.streams, limits.persistent
        );
        print_diagnostic("warning", &sentence);
    }
    limits
}

fn accept_forever(
    accept: impl Fn() -> io::Result<Socket>,
    slots: &Arc<Slots>,
    service: &Arc<Service>,
) {
    let (pool, refused) = (
        Arc::new(Pool::default()),
        Slots::new(MAX_REFUSED_CONNECTIONS),
    );
    // These descriptors are released to accept and refuse clients when there are no others.
    let mut reserve = io::pipe().ok();
    let mut warned_at: Option<Instant> = None;
    loop {
        let socket = match accept() {
            Ok(socket) => socket,
            Err(e) if e.kind() == io::ErrorKind::ConnectionAborted => continue,
            Err(_) => {
                reserve = None;
                thread::sleep(ACCEPT_RETRY_INTERVAL);
                continue;
            }
        };
        let _ = socket.set_write_timeout(Some(HTTP_TIMEOUT));
        let service = Arc::clone(service);
        reserve = reserve.or_else(|| io::pipe().ok());
        let admitted = match reserve {
            Some(_) => slots.admit(socket).map_err(|socket| (socket, BUSY)),
            None => Err((socket, OUT_OF_DESCRIPTORS)),
        };
        // The client may disconnect at any time, so the result of an exchange is dropped.
        let started = match admitted {
            Ok(slot) => pool.run(slot, move |slot| drop(service.serve(Connection::new(slot)))),
            // Refused connections can always be evicted, so this wait ends with a slot.
            Err((socket, reason)) => refused.admit(socket).map_or(Ok(()), |slot| {
                pool.run(slot, move |slot| {
                    drop(exchange::refuse(
                        Connection::new(slot),
                        reason,
                        HTTP_TIMEOUT,
                    ));
                })
            }),
        };
        if let Err((slot, error)) = started {
            if warned_at.is_none_or(|at| at.elapsed() >= THREAD_WARNING_INTERVAL) {
                warned_at = Some(Instant::now());
                print_diagnostic("warning", &format!("{OUT_OF_THREADS} ({error})"));
            }
            let connection = Connection::new(slot);
            let _ = exchange::refuse(connection, OUT_OF_THREADS, INLINE_REFUSAL_TIMEOUT);
        }
    }
}
