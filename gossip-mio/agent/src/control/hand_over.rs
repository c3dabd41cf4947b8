//! The requests that wait for other members to hold this agent's data: a leave, and a replication
//! wait.

use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use gossip_mio::{HandOver, LeaveError, Node, NotReplicated};

use super::Control;
use super::router::Answer;
use crate::api::Timed;
use crate::api::lifecycle::{
    Departure, HandOverOutcome, LeaveRequest, Replication, WaitReplicated,
};
use crate::http::refusal::{Refusal, wrong};
use crate::storage::store;

/// The interval at which a leave's outcome is polled.
const HAND_OVER_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The default and the maximum duration of a replication wait, which occupies a connection.
const DEFAULT_REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const MAX_REPLICATION_TIMEOUT: Duration = Duration::from_mins(1);

impl Control {
    /// Makes the agent leave. With `forget`, it removes its store after a complete hand-over. With
    /// `wait_s`, the response waits that long for the hand-over and for the store to close.
    pub(super) fn leave(&self, request: &LeaveRequest) -> Result<Timed<Departure>, Refusal> {
        let wait = request.wait_s.map_or(Duration::ZERO, |it| it.0);
        let begun = Instant::now();
        self.is_asked_to_forget
            .fetch_or(request.forget, Ordering::Relaxed);
        self.handle.leave()?;
        if !request.forget {
            self.flush()?;
        }
        let outcome = || self.handle.read(Node::hand_over);
        while outcome().is_none() && self.handle.is_running() && begun.elapsed() < wait {
            thread::sleep(HAND_OVER_POLL_INTERVAL);
        }
        if self.store_file.is_some()
            && self.wait_for_stop(wait.saturating_sub(begun.elapsed()))?
            && let Some(error) = self.close_error()
        {
            return Err(match outcome() {
                Some(HandOver::Incomplete(lost)) => Refusal::new(409, format!("{error}; {lost}")),
                _ => Refusal::new(500, error),
            });
        }
        let hand_over = match outcome() {
            None => HandOverOutcome::Pending,
            Some(HandOver::Incomplete(lost)) => return Err(Refusal::new(409, lost.to_string())),
            Some(HandOver::NoPeer) => HandOverOutcome::NoPeer,
            Some(_) => HandOverOutcome::Complete,
        };
        // An agent has a roster exactly if it has a store.
        let store_kept =
            request.forget && hand_over == HandOverOutcome::NoPeer && self.peers.roster().is_some();
        Ok(Timed::now(Departure {
            hand_over,
            store_kept,
        }))
    }

    /// Whether the node has stopped and closed its store within `timeout`.
    fn wait_for_stop(&self, timeout: Duration) -> Result<bool, Refusal> {
        if timeout.is_zero() {
            return Ok(false);
        }
        // `join` has no timeout, and a disk can hang.
        let (sender, stopped) = mpsc::channel();
        let handle = self.handle.clone();
        thread::Builder::new()
            .name("leave".to_owned())
            .spawn(move || sender.send(handle.join()).is_ok())
            .map_err(|error| Refusal::new(503, format!("cannot wait for the leave: {error}")))?;
        Ok(stopped.recv_timeout(timeout).is_ok())
    }

    /// Describes why the store was not closed cleanly. Call it once the node has stopped.
    pub(crate) fn close_error(&self) -> Option<String> {
        // A store that is removed on request needs no repair.
        if self.will_remove_store() {
            return None;
        }
        match (self.handle.leave_and_wait(), &self.store_file) {
            (Err(LeaveError::Store(error)), Some(file)) => Some(store::close_error(&error, file)),
            _ => None,
        }
    }

    /// Waits until enough members hold the map writes that the agent has accepted.
    pub(super) fn wait_replicated(&self, request: &WaitReplicated) -> Result<Answer, Refusal> {
        let WaitReplicated { peers, timeout_s } = *request;
        let timeout = timeout_s.map_or(DEFAULT_REPLICATION_TIMEOUT, |it| it.0);
        if timeout > MAX_REPLICATION_TIMEOUT {
            return Err(wrong(
                "timeout_s is above 60: repeat the request to wait longer",
            ));
        }
        let body = |replicas: usize| {
            Timed::now(Replication {
                replicated: replicas >= peers,
                replicas,
            })
        };
        match self.handle.wait_replicated(peers, timeout) {
            Ok(replicas) => Ok(Answer::json(&body(replicas))),
            Err(NotReplicated::Yet { replicas, .. }) => Ok(Answer::unmet(&body(replicas))),
            Err(NotReplicated::Refused(error)) => Err(error.into()),
            Err(other) => Err(Refusal::new(503, other.to_string())),
        }
    }
}
