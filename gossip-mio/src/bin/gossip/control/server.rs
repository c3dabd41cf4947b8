//! Hears those who connect, each on a thread of its own.

use std::io;
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::http::{self, Connection, PATIENCE, Request};
use super::journal::{Next, Wanted};
use super::router::{Answer, Refusal};
use super::tcp::{self, Guard};
use super::{Control, page, timed};
use crate::printable::escaped;

/// The most connections at a time, for each listener: who reads over TCP takes no place at the control socket.
const MAX_CONNECTIONS: usize = 32;

/// The most of them that follow events, which they may do for ever. So there is always a place for probes and commands.
const MAX_FOLLOWERS: usize = 24;

/// The most connections beyond those whose requests are read before they are refused. Who is refused unread finds the
/// connection reset, and seldom the reason.
const MAX_REFUSED: usize = 8;

/// How long a connection over TCP stays open over which no request has come. So nobody who sends floods of nonsense has this
/// process do nothing but begin threads.
const PENANCE: Duration = Duration::from_millis(250);

/// How often it is looked whether somebody who waits for events is still there.
const LOOK: Duration = Duration::from_secs(1);

/// How many hold the places of a listener while nobody is connected: the server, and the thread that listens.
const IDLE: usize = 2;

/// How long those who are connected may take to hear the last word.
const FAREWELL: Duration = Duration::from_millis(500);

/// Where others connect.
#[derive(Debug)]
pub(crate) enum Listener {
    /// The control socket. Whoever can open it may do everything.
    Socket(UnixListener),
    /// An address that can only be read.
    Http(TcpListener, Guard),
}

impl Listener {
    fn accept(&self) -> io::Result<Box<dyn Connection>> {
        Ok(match self {
            Self::Socket(listener) => Box::new(listener.accept()?.0),
            Self::Http(listener, _) => {
                let stream = listener.accept()?.0;
                tcp::look_after(&stream);
                Box::new(stream)
            }
        })
    }

    fn admit(&self, request: &Request) -> Result<(), Refusal> {
        match self {
            Self::Socket(_) => Ok(()),
            Self::Http(_, guard) => guard.admit(request),
        }
    }
}

/// A listener, and who is connected there. Each connection holds a clone of a place.
struct Door {
    listener: Listener,
    places: Arc<()>,
    /// Those who follow events have one of these, too.
    followers: Arc<()>,
    /// Those for whom there was no place have one of these instead.
    refused: Arc<()>,
}

impl Door {
    /// A place among those who follow events, for as long as it is held. The answers to a query need none: they end.
    fn follow(&self, wanted: &Wanted) -> Result<Option<Arc<()>>, Refusal> {
        if wanted.query.is_some() {
            return Ok(None);
        }
        let place = Arc::clone(&self.followers);
        // The door itself holds one.
        if Arc::strong_count(&place) > MAX_FOLLOWERS + 1 {
            let sentence = "too many event streams: close one, or retry later";
            return Err(Refusal::new(503, sentence));
        }
        Ok(Some(place))
    }
}

/// A server that runs. Drop it once the node has stopped: it lets those who are connected hear the rest.
#[derive(Debug)]
pub(crate) struct Server {
    control: Arc<Control>,
    /// Those of each listener.
    places: Vec<Arc<()>>,
}

impl Server {
    /// What answers.
    pub(crate) fn control(&self) -> &Arc<Control> {
        &self.control
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.control.journal.end();
        let begun = Instant::now();
        let are_taken = |places: &Arc<()>| Arc::strong_count(places) > IDLE;
        while self.places.iter().any(are_taken) && begun.elapsed() < FAREWELL {
            thread::sleep(FAREWELL / 100);
        }
    }
}

impl Control {
    /// Answers those who connect.
    pub(crate) fn serve(mut self, listeners: Vec<Listener>) -> io::Result<Server> {
        for listener in &listeners {
            if let Listener::Http(listener, _) = listener {
                self.http = Some(listener.local_addr()?);
            }
        }
        let control = Arc::new(self);
        let mut server = Server {
            control: Arc::clone(&control),
            places: Vec::new(),
        };
        for listener in listeners {
            let places = Arc::new(());
            server.places.push(Arc::clone(&places));
            let control = Arc::clone(&control);
            let door = Door {
                listener,
                places,
                followers: Arc::new(()),
                refused: Arc::new(()),
            };
            let listen = move || control.listen(&Arc::new(door));
            let thread = thread::Builder::new().name("control".to_owned());
            thread.spawn(listen)?;
        }
        Ok(server)
    }

    fn listen(self: &Arc<Self>, door: &Arc<Door>) {
        loop {
            let Ok(mut stream) = door.listener.accept() else {
                // The process has too many open files. They become fewer, or they do not.
                thread::sleep(LOOK);
                continue;
            };
            let _ = stream.set_write_timeout(Some(PATIENCE));
            let place = Arc::clone(&door.places);
            let is_refused = Arc::strong_count(&place) > MAX_CONNECTIONS + IDLE;
            let place = match is_refused {
                true => Arc::clone(&door.refused),
                false => place,
            };
            // The door itself holds one.
            if is_refused && Arc::strong_count(&place) > MAX_REFUSED + 1 {
                let _ = Text::of(busy().into()).write(&mut *stream);
                continue;
            }
            let (control, door) = (Arc::clone(self), Arc::clone(door));
            let hear = move || {
                // Who asks may go at any time.
                let _ = control.hear(&door, &mut *stream, is_refused);
                // Before the connection ends: whoever waits for that may come again at once.
                drop(place);
            };
            // Without a thread the connection ends, and whoever asks is told so.
            let _ = thread::Builder::new().name("asked".to_owned()).spawn(hear);
        }
    }

    fn hear(&self, door: &Door, stream: &mut dyn Connection, is_refused: bool) -> io::Result<()> {
        let request = http::read(stream, Instant::now() + PATIENCE);
        let is_nonsense = request.is_err() && matches!(door.listener, Listener::Http(..));
        let request = request.map_err(|refusal| Refusal::new(400, refusal));
        let request = match is_refused {
            true => request.and(Err(busy())),
            false => request,
        };
        let admitted = request.and_then(|one| door.listener.admit(&one).map(|()| one));
        let turn = admitted.as_ref().ok().and_then(|one| self.turn(one));
        let text = match admitted.map_or_else(Answer::Refused, |request| self.answer(&request)) {
            Answer::Events(wanted) => match door.follow(&wanted) {
                Ok(_place) => {
                    drop(turn);
                    return self.tell(stream, wanted);
                }
                Err(refusal) => Text::of(refusal.into()),
            },
            Answer::Page => return page::write(stream),
            whole => Text::of(whole),
        };
        // Whoever asks may take it slowly.
        drop(turn);
        let written = text.write(stream);
        if is_nonsense {
            thread::sleep(PENANCE);
        }
        written
    }

    /// Waits until no other answer is worked out. If all were at the same time, they would take the node's thread the
    /// processor, and the lock of the node. Probes need little and do not wait, nor does what asks other members.
    fn turn(&self, request: &Request) -> Option<MutexGuard<'_, ()>> {
        let is_long = request.method == "GET" && request.path.first().is_some_and(|at| at == "v1");
        is_long.then(|| self.turn.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Writes events as they come, until nobody reads them any more.
    fn tell(&self, stream: &mut dyn Connection, mut wanted: Wanted) -> io::Result<()> {
        http::answer(stream, 200, "application/x-ndjson", None)?;
        // Whoever looks at them page by page may take an hour.
        stream.set_write_timeout(None)?;
        loop {
            match self.journal.after(wanted.after, LOOK) {
                Next::Entry(entry) => {
                    wanted.after = entry.seq;
                    if wanted.has(&entry) {
                        line(stream, &entry.object)?;
                    }
                    if wanted.ends_with(&entry) {
                        return Ok(());
                    }
                }
                Next::Lagged(first) => {
                    // Who asks for all that is still there has missed nothing.
                    if wanted.after > 0 {
                        let lost = first - 1 - wanted.after;
                        let text = "events were dropped because they were read too slowly";
                        let lagged = json!({ "event": "lagged", "lost": lost, "text": text });
                        line(stream, &timed(lagged))?;
                    }
                    wanted.after = first - 1;
                    // The end of a query may have been among them.
                    if wanted.query.is_some() {
                        return Ok(());
                    }
                }
                Next::Nothing if has_gone(stream) => return Ok(()),
                Next::Nothing => {}
                Next::Over => return Ok(()),
            }
        }
    }
}

fn busy() -> Refusal {
    Refusal::new(503, "too many concurrent requests: retry later")
}

fn line(to: &mut dyn Connection, object: &Value) -> io::Result<()> {
    let line = escaped(&object.to_string());
    to.write_all(format!("{line}\n").as_bytes())
}

/// Whether the other side has closed the connection.
fn has_gone(stream: &mut dyn Connection) -> bool {
    let read = stream
        .set_nonblocking(true)
        .and_then(|()| stream.read(&mut [0]));
    let restored = stream.set_nonblocking(false);
    matches!(read, Ok(0)) || restored.is_err()
}

/// An answer as it is sent.
struct Text {
    status: u16,
    kind: &'static str,
    body: String,
}

impl Text {
    fn of(answer: Answer) -> Self {
        let json = |status, value: &Value| Self {
            status,
            kind: "application/json",
            body: escaped(&value.to_string()) + "\n",
        };
        match answer {
            Answer::Value(value) => json(200, &value),
            Answer::Unmet(value) => json(503, &value),
            Answer::Refused(refusal) => json(refusal.status, &refusal.value()),
            Answer::Metrics(body) => Self {
                status: 200,
                kind: "text/plain; version=0.0.4; charset=utf-8",
                body,
            },
            // They are written as they come.
            Answer::Events(_) | Answer::Page => json(200, &Value::Null),
        }
    }

    fn write(&self, to: &mut dyn Connection) -> io::Result<()> {
        http::answer(to, self.status, self.kind, Some(self.body.len()))?;
        to.write_all(self.body.as_bytes())
    }
}
