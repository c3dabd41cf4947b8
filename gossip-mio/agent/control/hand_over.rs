//! The requests that wait for other members to hold this agent's data: a leave, and a replication
//! wait.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use gossip_mio::{HandOver, Node, NotReplicated};
use serde_json::{Map, Value, json};

use super::Control;
use super::router::{Answer, object};
use crate::http::message::Request;
use crate::http::refusal::{Refusal, wrong};
use crate::output::json::timed;

/// The interval at which a leave's outcome is polled.
const HAND_OVER_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The default and the maximum duration of a replication wait, which occupies a connection.
const DEFAULT_REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const MAX_REPLICATION_TIMEOUT: Duration = Duration::from_secs(60);

impl Control {
    /// Makes the agent leave. With `forget`, it also removes its store. With `wait_s`, the response
    /// waits that long for the outcome of the hand-over.
    pub(super) fn leave(&self, request: &Request) -> Result<Value, Refusal> {
        let form = object(&request.body)?;
        let forgets = match form.get("forget") {
            Some(forgets) => forgets
                .as_bool()
                .ok_or_else(|| wrong("forget must be true or false"))?,
            None => false,
        };
        let wait = seconds(&form, "wait_s")?.unwrap_or_default();
        let begun = Instant::now();
        self.forgets.fetch_or(forgets, Ordering::Relaxed);
        self.handle.leave()?;
        if !forgets {
            self.flush()?;
        }
        let outcome = || self.handle.read(Node::hand_over);
        while outcome().is_none() && self.handle.is_running() && begun.elapsed() < wait {
            thread::sleep(HAND_OVER_POLL_INTERVAL);
        }
        let name = match outcome() {
            None => "pending",
            Some(HandOver::Incomplete(lost)) => return Err(Refusal::new(409, lost.to_string())),
            Some(HandOver::NoPeer) => "no_peer",
            Some(_) => "complete",
        };
        Ok(timed(json!({ "hand_over": name })))
    }

    /// Waits until enough members hold the map writes that the agent has accepted.
    pub(super) fn wait_replicated(&self, request: &Request) -> Result<Answer, Refusal> {
        let form = object(&request.body)?;
        let mut names = form.keys().map(String::as_str);
        if let Some(name) = names.find(|name| !["peers", "timeout_s"].contains(name)) {
            return Err(Refusal::with_remedy(
                400,
                format!("unknown field {name}"),
                "use peers or timeout_s",
            ));
        }
        let peers = form.get("peers").and_then(Value::as_u64);
        let peers = peers.and_then(|peers| usize::try_from(peers).ok());
        let peers =
            peers.ok_or_else(|| wrong(r#"peers must be a whole number: send {"peers":1}"#))?;
        let timeout = seconds(&form, "timeout_s")?.unwrap_or(DEFAULT_REPLICATION_TIMEOUT);
        if timeout > MAX_REPLICATION_TIMEOUT {
            return Err(wrong(
                "timeout_s is above 60: repeat the request to wait longer",
            ));
        }
        let body = |replicas: usize| {
            timed(json!({ "replicated": replicas >= peers, "replicas": replicas }))
        };
        match self.handle.wait_replicated(peers, timeout) {
            Ok(replicas) => Ok(Answer::Value(body(replicas))),
            Err(NotReplicated::Yet { replicas, .. }) => Ok(Answer::Unmet(body(replicas))),
            Err(NotReplicated::Refused(error)) => Err(error.into()),
            Err(other) => Err(Refusal::new(503, other.to_string())),
        }
    }
}

/// Reads an optional field that holds a duration in seconds.
fn seconds(form: &Map<String, Value>, name: &str) -> Result<Option<Duration>, Refusal> {
    let read = |value: &Value| {
        let duration = value
            .as_f64()
            .and_then(|it| Duration::try_from_secs_f64(it).ok());
        duration.ok_or_else(|| wrong(format!("{name} must be a number of seconds, at least 0")))
    };
    form.get(name).map(read).transpose()
}
