//! Turns watches of member state into JSON lines.
//!
//! A snapshot is several times as large as its JSON, so only one may exist at a time. One thread
//! takes and serialises the updates of all watches, and a connection holds only a reference into
//! the backlog.

use std::pin::Pin;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, SyncSender};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;
use std::{io, thread};

use futures_core::Stream;
use gossip_mio::gossip_core::{Node, NodeId};
use gossip_mio::{StateChange, StateUpdate, StateWatch};

use super::Control;
use super::entry_line::entry_line;
use super::gate::Gate;
use super::map_watch::SYNC_POLL_INTERVAL;
use crate::api::Timed;
use crate::api::data::{ChangeKind, WatchLine};
use crate::http::backlog::{Backlog, Line};
use crate::http::message::Request;
use crate::http::refusal::Refusal;
use crate::output::json::json_line;

/// The result of polling a watch: an update's owner and line.
type Rendered = Poll<Option<(NodeId, Line)>>;

/// A watch to poll once, and the channel that returns it.
type Job = (StateWatch, Waker, SyncSender<(StateWatch, Rendered)>);

/// The shared thread, which starts with the first watch.
#[derive(Debug, Default)]
pub(super) struct Renderer(Mutex<Option<Sender<Job>>>);

impl Renderer {
    fn jobs(&self, control: &Control) -> io::Result<Sender<Job>> {
        let mut running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(jobs) = &*running {
            return Ok(jobs.clone());
        }
        let (jobs, queue) = mpsc::channel();
        let thread = thread::Builder::new().name("state-watch".to_owned());
        let (gate, backlog) = (Arc::clone(&control.gate), Arc::clone(&control.backlog));
        thread.spawn(move || {
            queue
                .into_iter()
                .for_each(|job| render(job, &gate, &backlog))
        })?;
        Ok(running.insert(jobs).clone())
    }
}

fn render((mut watch, waker, reply): Job, gate: &Gate, backlog: &Arc<Backlog>) {
    // Only this thread queues at the gate, so a request waits for one watch at most.
    let turn = gate.enter();
    let mut poll = || Pin::new(&mut watch).poll_next(&mut Context::from_waker(&waker));
    let polled = match poll() {
        // The marker takes `Pending` to mean idle, but the first may only end a time slice.
        Poll::Pending => poll(),
        ready => ready,
    };
    drop(turn);
    let rendered = polled.map(|update| update.map(|it| (it.owner.id, line_of(it, backlog))));
    // The client may have disconnected.
    let _ = reply.send((watch, rendered));
}

fn line_of(update: StateUpdate, backlog: &Arc<Backlog>) -> Line {
    let fields = |change| -> Timed<WatchLine> {
        Timed::now(WatchLine {
            owner: Some(update.owner),
            change,
            entries: None,
        })
    };
    match update.change {
        StateChange::Snapshot(all) => {
            let entries = all.into_iter().map(|(key, value)| (key, Some(value)));
            entry_line(backlog, &fields(ChangeKind::Snapshot), entries)
        }
        StateChange::Changes(some) => entry_line(backlog, &fields(ChangeKind::Changes), some),
        _ => entry_line(backlog, &fields(ChangeKind::Ended), []),
    }
}

/// The progress towards the line that says that the client has every owner's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Marker {
    AwaitingSync,
    /// A watch visits the owners in passes, in id order. With a busy owner it is never idle, so the
    /// marker is also due after one whole pass.
    CatchingUp {
        last: Option<NodeId>,
        passes_begun: u8,
    },
    Due,
    /// It was sent, or not requested.
    Done,
}

impl Marker {
    const SYNCED: Self = Self::CatchingUp {
        last: None,
        passes_begun: 0,
    };

    /// The state after an update of `owner`, or after the watch was idle.
    fn after(self, owner: Option<NodeId>) -> Self {
        let Self::CatchingUp { last, passes_begun } = self else {
            return self;
        };
        match (owner, passes_begun + u8::from(owner <= last)) {
            (None, _) | (_, 2) => Self::Due,
            (last, passes_begun) => Self::CatchingUp { last, passes_begun },
        }
    }
}

struct Signal(SyncSender<()>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        // A full channel already holds a wake-up.
        let _ = self.0.try_send(());
    }
}

/// The lines of one client's watch.
#[derive(Debug)]
pub(crate) struct StateLines {
    /// `None` while the renderer has it.
    watch: Option<StateWatch>,
    /// The channel that returns the watch.
    replies: Option<Receiver<(StateWatch, Rendered)>>,
    jobs: Sender<Job>,
    waker: Waker,
    woken: Receiver<()>,
    marker: Marker,
    /// Whether the watch has yet to start, because the agent has not synced.
    awaits_sync: bool,
}

impl Control {
    /// A line that changes nothing. Like every change, it has an owner.
    pub(crate) fn empty_state_line(&self) -> Vec<u8> {
        let line: WatchLine = WatchLine {
            owner: self
                .handle
                .read(|node| node.member(node.id()).map(Into::into)),
            change: ChangeKind::Changes,
            entries: Some(Vec::new()),
        };
        json_line(&Timed::now(line))
    }

    pub(super) fn watch_state(&self, request: &Request) -> Result<StateLines, Refusal> {
        // The marker has no owner, so only a client that expects it gets it.
        let marker = match request.flag("marker")? {
            true => Marker::AwaitingSync,
            false => Marker::Done,
        };
        let failed =
            |e| Refusal::with_remedy(503, format!("cannot start a thread, {e}"), "retry later");
        let prefix = request.parameter("prefix").unwrap_or_default();
        let (signal, woken) = mpsc::sync_channel(1);
        Ok(StateLines {
            jobs: self.renderer.jobs(self).map_err(failed)?,
            watch: Some(
                self.handle
                    .member_state()
                    .watch_prefix(prefix)
                    .allow_unsynced(),
            ),
            waker: Arc::new(Signal(signal)).into(),
            replies: None,
            woken,
            marker,
            awaits_sync: !request.flag("allow_unsynced")?,
        })
    }
}

impl StateLines {
    /// The next line. If there is none, waits up to `timeout` for a change and returns `Timeout`.
    pub(crate) fn next(
        &mut self,
        control: &Control,
        timeout: Duration,
    ) -> Result<Line, RecvTimeoutError> {
        if self.awaits_sync && !control.handle.read(Node::is_map_synced) {
            thread::sleep(SYNC_POLL_INTERVAL.min(timeout));
            return Err(match control.journal.is_over() {
                true => RecvTimeoutError::Disconnected,
                false => RecvTimeoutError::Timeout,
            });
        }
        self.awaits_sync = false;
        // A poll that began before the sync must not count towards the marker.
        if self.marker == Marker::AwaitingSync
            && self.watch.is_some()
            && control.diagnosis.cut_off.withholds_member_state().is_none()
        {
            self.marker = Marker::SYNCED;
        }
        if self.marker != Marker::Due {
            match self.poll(timeout)? {
                Poll::Ready(Some((owner, line))) => {
                    self.marker = self.marker.after(Some(owner));
                    return Ok(line);
                }
                Poll::Pending => self.marker = self.marker.after(None),
                Poll::Ready(None) => return Err(RecvTimeoutError::Disconnected),
            }
        }
        if self.marker != Marker::Due {
            self.woken.recv_timeout(timeout)?;
            return Err(RecvTimeoutError::Timeout);
        }
        self.marker = Marker::Done;
        let marker: WatchLine = WatchLine {
            owner: None,
            change: ChangeKind::Synced,
            entries: None,
        };
        Ok(json_line(&Timed::now(marker)).into())
    }

    /// Times out while the renderer is busy, so that the connection can send its keep-alives.
    fn poll(&mut self, timeout: Duration) -> Result<Rendered, RecvTimeoutError> {
        if let Some(watch) = self.watch.take() {
            let (reply, replies) = mpsc::sync_channel(1);
            let sent = self.jobs.send((watch, self.waker.clone(), reply));
            self.replies = sent.is_ok().then_some(replies);
        }
        let replies = self
            .replies
            .as_ref()
            .ok_or(RecvTimeoutError::Disconnected)?;
        let (watch, rendered) = replies.recv_timeout(timeout)?;
        self.watch = Some(watch);
        Ok(rendered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_follows_one_whole_pass_of_a_watch_that_is_never_idle() {
        let after = |owners: &[u8]| {
            let ids = owners.iter().map(|id| format!("{id:016x}").parse().ok());
            ids.fold(Marker::SYNCED, Marker::after)
        };
        assert_ne!(after(&[3, 1, 2, 3]), Marker::Due);
        assert_eq!(after(&[3, 1, 2, 3, 3]), Marker::Due);
        assert_eq!(Marker::AwaitingSync.after(None), Marker::AwaitingSync);
    }
}
