//! The dashboard's input sources, each on its own thread: agent polls, agent events, the keyboard
//! and signals.

use std::io;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use ratatui::crossterm::event::{self, Event, KeyEvent, KeyEventKind};
use serde_json::Value;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::super::link::{Link, encoded, next};
use super::board::Look;
use crate::Failure;

/// The minimum polling interval.
const SHORTEST: Duration = Duration::from_millis(100);

/// Fetching the full member list takes at most `1 / SHARE` of the time, so in a large cluster it is
/// polled less often than the rest.
const SHARE: u32 = 60;

/// The delay before reconnecting to the event stream.
const AGAIN: Duration = Duration::from_secs(1);

/// How far back the first event stream starts.
const PAST: Duration = Duration::from_secs(3600);

/// An input to the dashboard.
pub(super) enum News {
    Look(Box<Look>),
    /// A poll failed.
    Silence,
    Event(Value),
    Key(KeyEvent),
    Resized,
    /// A signal arrived, or the terminal closed.
    End,
}

/// Starts the threads. The returned channel selects the member whose details are polled.
pub(super) fn start(
    link: &Link,
    interval: Duration,
    news: &Sender<News>,
) -> io::Result<Sender<Option<String>>> {
    let mut signals = Signals::new([SIGHUP, SIGINT, SIGTERM])?;
    let (wanted, member) = mpsc::channel();
    let (looker, listener) = (link.clone(), link.clone());
    spawn(news, move |news| {
        look(&looker, interval.max(SHORTEST), &member, news);
    });
    spawn(news, move |news| listen(&listener, news));
    spawn(news, read_keys);
    spawn(news, move |news| {
        signals.forever().next();
        let _ = news.send(News::End);
    });
    Ok(wanted)
}

fn spawn(news: &Sender<News>, watch: impl FnOnce(&Sender<News>) + Send + 'static) {
    let news = news.clone();
    thread::spawn(move || watch(&news));
}

/// Polls the agent once per interval, and immediately when the selected member changes.
fn look(link: &Link, interval: Duration, wanted: &Receiver<Option<String>>, news: &Sender<News>) {
    let mut member: Option<String> = None;
    let mut all_due = Instant::now();
    loop {
        let begun = Instant::now();
        let told = match ask(link, member.as_deref(), &mut all_due) {
            Ok(look) => News::Look(Box::new(look)),
            Err(_) => {
                // A restarted agent may have different members.
                all_due = begun;
                News::Silence
            }
        };
        if news.send(told).is_err() {
            return;
        }
        match wanted.recv_timeout(interval.saturating_sub(begun.elapsed())) {
            Ok(next) => member = wanted.try_iter().last().unwrap_or(next),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

fn ask(link: &Link, member: Option<&str>, all_due: &mut Instant) -> Result<Look, Failure> {
    let begun = Instant::now();
    let mut members = None;
    if begun >= *all_due {
        members = Some(link.get("/v1/members")?);
        *all_due = begun + begun.elapsed() * SHARE;
    }
    // The member may have been removed.
    let one = |id| link.get(&format!("/v1/members/{}", encoded(id))).ok();
    Ok(Look {
        status: link.get("/v1/status")?,
        members,
        neighbours: link.get("/v1/neighbours")?,
        metrics: link.get("/v1/metrics")?,
        member: member.and_then(one),
    })
}

/// Forwards the agent's events, and reconnects if the stream ends. It resumes by time, because a
/// restarted agent uses new sequence numbers.
fn listen(link: &Link, news: &Sender<News>) {
    let mut broken: Option<Instant> = None;
    loop {
        let missed = broken.map_or(PAST, |broken| broken.elapsed());
        let target = format!("/v1/events?since={}ms", missed.as_millis());
        if let Ok(mut events) = link.listen(&target) {
            while let Ok(Some(event)) = next(&mut events) {
                if news.send(News::Event(event)).is_err() {
                    return;
                }
            }
            broken = Some(Instant::now());
        }
        thread::sleep(AGAIN);
    }
}

fn read_keys(news: &Sender<News>) {
    loop {
        let told = match event::read() {
            Ok(Event::Key(key)) if key.kind != KeyEventKind::Release => News::Key(key),
            Ok(Event::Resize(..)) => News::Resized,
            Ok(_) => continue,
            // The terminal is closed.
            Err(_) => News::End,
        };
        let is_over = matches!(told, News::End);
        if news.send(told).is_err() || is_over {
            return;
        }
    }
}
