//! Accepts connections, and hands each to a thread of a pool.
//!
//! Routes block on the node's lock, the disk and other members. A thread that stays with its
//! connection serves a request with one read and one write, and delays no other client.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use socket2::Socket;

use super::exchange::{self, Service};
use crate::control::Control;
use crate::http::connection::Connection;
use crate::http::message::HTTP_TIMEOUT;
use crate::http::pool::Pool;
use crate::http::slots::Slots;
use crate::platform::{control, system};
use crate::settings::http::Guard;

/// The connection limit. It is per listener, so TCP clients cannot exhaust the control socket.
const MAX_CONNECTIONS: usize = 32;

/// How many connections beyond `MAX_CONNECTIONS` may have their request read before they are
/// refused. A client whose request is not read usually sees a connection reset instead of the
/// reason.
const MAX_REFUSED_CONNECTIONS: usize = 8;

const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_secs(1);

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
        let slots = Slots::new(MAX_CONNECTIONS);
        self.slots.push(Arc::clone(&slots));
        let service = Arc::new(Service::new(
            Arc::clone(&self.control),
            guard,
            control_token,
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
    pub(crate) fn serve(mut self, listeners: Vec<Listener>) -> io::Result<Server> {
        for listener in &listeners {
            if let Listener::Http(listener, _) = listener {
                self.http = Some(listener.local_addr()?);
            }
        }
        let mut server = Server {
            control: Arc::new(self),
            slots: Vec::new(),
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

fn accept_forever(
    accept: impl Fn() -> io::Result<Socket>,
    slots: &Arc<Slots>,
    service: &Arc<Service>,
) {
    let (pool, refused) = (
        Arc::new(Pool::default()),
        Slots::new(MAX_REFUSED_CONNECTIONS),
    );
    loop {
        let socket = match accept() {
            Ok(socket) => socket,
            Err(e) if e.kind() == io::ErrorKind::ConnectionAborted => continue,
            Err(_) => {
                // The process is out of file descriptors. Retry in case some are released.
                thread::sleep(ACCEPT_RETRY_INTERVAL);
                continue;
            }
        };
        let _ = socket.set_write_timeout(Some(HTTP_TIMEOUT));
        let service = Arc::clone(service);
        // The client may disconnect at any time, and sees the connection close if no thread starts.
        let _ = match slots
            .admit(socket)
            .map_err(|socket| refused.try_admit(socket))
        {
            Ok(slot) => pool.run(move || drop(service.serve(Connection::new(slot)))),
            Err(Ok(slot)) => pool.run(move || drop(exchange::refuse(Connection::new(slot)))),
            Err(Err(socket)) => exchange::refuse_unread(&socket),
        };
    }
}
