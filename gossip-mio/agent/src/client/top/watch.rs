//! The dashboard's input sources, each on its own thread: agent polls, agent events, the keyboard
//! and signals.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};
use std::{io, thread};

use ratatui::crossterm::event::{self, Event, KeyEvent, KeyEventKind};

use super::super::link::{Link, encoded, next_as};
use super::board::Poll;
use crate::api::cluster;
use crate::base::failure::Failure;
use crate::platform::{Signal, signals::Signals};

/// The minimum polling interval.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Fetching the full member list takes at most `1 / MEMBER_POLL_BACKOFF_FACTOR` of the time, so in
/// a large cluster it is polled less often than the rest.
const MEMBER_POLL_BACKOFF_FACTOR: u32 = 60;

/// The delay before reconnecting to the event stream.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// How far into the past the dashboard requests events when it starts.
const INITIAL_EVENT_HISTORY: Duration = Duration::from_hours(1);

/// An input to the dashboard.
pub(super) enum Input {
    Poll(Box<Poll>),
    /// The agent did not answer a poll.
    Silence,
    Event(cluster::Event),
    Key(KeyEvent),
    Resized,
    /// A signal arrived, or the terminal closed.
    End,
}

/// Starts the threads that feed the dashboard. The returned channel selects the member whose
/// details are polled.
pub(super) fn start(
    link: &Link,
    interval: Duration,
    inputs: &Sender<Input>,
) -> io::Result<Sender<Option<String>>> {
    let mut signals = Signals::new(&[Signal::Hangup, Signal::Stop])?;
    let (wanted, member) = mpsc::channel();
    let (looker, listener) = (link.clone(), link.clone());
    spawn(inputs, move |inputs| {
        poll(&looker, interval.max(MIN_POLL_INTERVAL), &member, inputs);
    });
    spawn(inputs, move |inputs| listen(&listener, inputs));
    spawn(inputs, read_keys);
    spawn(inputs, move |inputs| {
        signals.forever().next();
        let _ = inputs.send(Input::End);
    });
    Ok(wanted)
}

fn spawn(inputs: &Sender<Input>, watch: impl FnOnce(&Sender<Input>) + Send + 'static) {
    let inputs = inputs.clone();
    thread::spawn(move || watch(&inputs));
}

/// Polls the agent once per interval, and immediately when the selected member changes.
fn poll(
    link: &Link,
    interval: Duration,
    wanted: &Receiver<Option<String>>,
    inputs: &Sender<Input>,
) {
    let mut member: Option<String> = None;
    let mut all_due = Instant::now();
    loop {
        let begun = Instant::now();
        let input = match ask(link, member.as_deref(), &mut all_due) {
            Ok(poll) => Input::Poll(Box::new(poll)),
            Err(_) => {
                // A restarted agent may have different members.
                all_due = begun;
                Input::Silence
            }
        };
        if inputs.send(input).is_err() {
            return;
        }
        match wanted.recv_timeout(interval.saturating_sub(begun.elapsed())) {
            Ok(next) => member = wanted.try_iter().last().unwrap_or(next),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

fn ask(link: &Link, member: Option<&str>, all_due: &mut Instant) -> Result<Poll, Failure> {
    let begun = Instant::now();
    let mut members = None;
    if begun >= *all_due {
        members = Some(link.get_as("/v1/members")?.value);
        *all_due = begun + begun.elapsed() * MEMBER_POLL_BACKOFF_FACTOR;
    }
    // The member may have been removed.
    let one = |id| link.get_as(&format!("/v1/members/{}", encoded(id))).ok();
    Ok(Poll {
        status: link.get_as("/v1/status")?.value,
        members,
        neighbours: link.get_as("/v1/neighbours")?.value,
        metrics: link.get_as("/v1/metrics")?.value,
        member: member.and_then(one).map(|one| one.value),
    })
}

/// Forwards the agent's events, and reconnects if the stream ends. It resumes by time, because a
/// restarted agent uses new sequence numbers.
fn listen(link: &Link, inputs: &Sender<Input>) {
    let mut broken: Option<Instant> = None;
    loop {
        let missed = broken.map_or(INITIAL_EVENT_HISTORY, |broken| broken.elapsed());
        let target = format!("/v1/events?since={}ms", missed.as_millis());
        if let Ok(mut events) = link.listen(&target) {
            while let Ok(Some(event)) = next_as(&mut events) {
                if inputs.send(Input::Event(event.value)).is_err() {
                    return;
                }
            }
            broken = Some(Instant::now());
        }
        thread::sleep(RECONNECT_DELAY);
    }
}

fn read_keys(inputs: &Sender<Input>) {
    loop {
        let input = match event::read() {
            Ok(Event::Key(key)) if key.kind != KeyEventKind::Release => Input::Key(key),
            Ok(Event::Resize(..)) => Input::Resized,
            Ok(_) => continue,
            // The terminal is closed.
            Err(_) => Input::End,
        };
        let is_over = matches!(input, Input::End);
        if inputs.send(input).is_err() || is_over {
            return;
        }
    }
}
