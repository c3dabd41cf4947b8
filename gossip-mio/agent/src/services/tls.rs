//! Interprets the node's TLS status for the log, `status` and `doctor`.

use std::collections::HashMap;
use std::time::Duration;

use gossip_mio::gossip_core::UnixTime;
use gossip_mio::{TlsCause, TlsError, TlsFailure, TlsStatus};

use crate::output::report::{Line, Tone};

/// The minimum time between two log lines about failures with the same cause and direction.
const MIN_FAILURE_GAP: Duration = Duration::from_mins(1);

/// How long a failure counts as current. A peer that still fails is retried well within this time.
const FAILURE_TTL: Duration = Duration::from_mins(2);

/// The time from `earlier` to `later`, or zero.
pub(crate) fn between(earlier: UnixTime, later: UnixTime) -> Duration {
    Duration::from_millis(later.as_millis().saturating_sub(earlier.as_millis()))
}

/// The failures that are recent enough to describe the present, oldest first.
pub(crate) fn current_failures(
    now: UnixTime,
    status: &TlsStatus,
) -> impl DoubleEndedIterator<Item = &TlsFailure> {
    let is_current = move |one: &&TlsFailure| between(one.at, now) < FAILURE_TTL;
    status.recent.iter().filter(is_current)
}

/// The peer of a failure, such as `to 10.0.0.1:7946`. The source port of a connection is noise.
pub(crate) fn direction(failure: &TlsFailure) -> String {
    match failure.is_inbound {
        true => format!("from {}", failure.peer.ip()),
        false => format!("to {}", failure.peer),
    }
}

/// Why the latest reload failed, without the path, which API clients must not see.
pub(crate) fn reload_error(status: &TlsStatus) -> Option<String> {
    status.reload_error.as_ref().map(|error| match error {
        TlsError::File { role, problem, .. } => format!("the {role} file is unusable: {problem}"),
        _ => error.to_string(),
    })
}

/// What has been logged so far, so that it is not repeated.
#[derive(Debug, Default)]
pub(crate) struct TlsLog {
    reloads: u64,
    reload_error: Option<String>,
    /// The time of the latest logged failure, by cause and by whether it was inbound.
    failures: HashMap<(TlsCause, bool), UnixTime>,
}

impl TlsLog {
    /// The log lines for what has changed since the last call.
    pub(crate) fn poll(&mut self, now: UnixTime, status: &TlsStatus) -> Vec<Line> {
        let mut lines = Vec::new();
        if status.reloads != self.reloads {
            self.reloads = status.reloads;
            let line = Line::new("tls_reloaded", "tls", Tone::Good);
            lines.push(line.with_details("new connections use the changed TLS files"));
        }
        let error = reload_error(status);
        // A certificate that is outside its validity has a new message every second.
        let kind = error.as_deref().map(without_digits);
        if let Some(reason) = error.filter(|_| kind != self.reload_error) {
            let line = Line::new("tls_reload_failed", "tls", Tone::Bad);
            let line = line.with_details(format!("the previous files stay in use, as {reason}"));
            lines.push(line.with("reason", reason));
        }
        self.reload_error = kind;
        for failure in current_failures(now, status).rev() {
            let key = (failure.cause, failure.is_inbound);
            let is_due = |logged: &UnixTime| between(*logged, failure.at) >= MIN_FAILURE_GAP;
            if self.failures.get(&key).is_none_or(is_due) {
                self.failures.insert(key, failure.at);
                lines.push(failure_line(failure));
            }
        }
        lines
    }
}

fn without_digits(text: &str) -> String {
    text.replace(|c: char| c.is_ascii_digit(), "")
}

fn failure_line(failure: &TlsFailure) -> Line {
    Line::new("tls_failed", "tls failed", Tone::Bad)
        .with("peer", failure.peer.to_string())
        .with("inbound", failure.is_inbound)
        .with("cause", failure.cause.as_str())
        .with("reason", failure.message.as_str())
        .with_details(format!("{}: {}", direction(failure), failure.message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events(log: &mut TlsLog, now: UnixTime, status: &TlsStatus) -> Vec<&'static str> {
        log.poll(now, status).iter().map(|one| one.event).collect()
    }

    #[test]
    fn a_flood_of_failures_is_logged_once_a_minute() {
        let (mut log, mut status) = (TlsLog::default(), TlsStatus::default());
        let mut logged = Vec::new();
        for second in 0..200 {
            let now = UnixTime::from_millis(u64::from(second) * 1000);
            let peer = ([127, 0, 0, second], 1).into();
            status.record(now, peer, true, TlsCause::Plaintext, String::new());
            logged.extend(events(&mut log, now, &status).iter().map(|_| second));
        }
        assert_eq!(logged, [0, 60, 120, 180]);
        let later = UnixTime::from_millis(400_000);
        assert_eq!(current_failures(later, &status).count(), 0);
    }

    #[test]
    fn a_reload_error_is_logged_once_and_without_its_path() {
        let (mut log, mut status) = (TlsLog::default(), TlsStatus::default());
        let now = UnixTime::default();
        for (problem, expected) in [("expired 9 s ago", 1), ("expired 19 s ago", 0), ("cut", 1)] {
            status.reload_error = Some(TlsError::file("certificate", "/secret", problem));
            assert_eq!(events(&mut log, now, &status).len(), expected);
            assert!(!reload_error(&status).unwrap().contains("secret"));
        }
        (status.reloads, status.reload_error) = (1, None);
        assert_eq!(events(&mut log, now, &status), ["tls_reloaded"]);
    }
}
