//! The log lines of the diagnosis, rate-limited so that remote input cannot flood the log.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::RejectReason;
use serde_json::json;

use super::inbound::Unreachable;
use super::rejected::Rejected;
use super::{Diagnosis, Silent};
use crate::output::report::{Line, Tone};

/// The minimum time between two log lines about datagrams rejected for the same reason, or about an
/// unreachable advertised address.
const MIN_GAP: Duration = Duration::from_mins(1);

/// The number of gossip intervals that a seed has to answer before it is logged as silent.
const GRACE_INTERVALS: u32 = 2;

/// The connectivity problems that have been logged so far, so that they are not repeated.
#[derive(Debug, Default)]
pub(crate) struct Log {
    /// For each silent seed, since when it is silent and the codes of the causes logged for it.
    silent: HashMap<SocketAddr, (Instant, Vec<&'static str>)>,
    /// For each reason for rejecting datagrams, when it was last logged and with which senders.
    rejected: HashMap<RejectReason, (Instant, Vec<SocketAddr>)>,
    unreachable_at: Option<Instant>,
    is_unreachable_logged: bool,
}

impl Log {
    /// Returns the log lines for connectivity problems that should be reported now.
    pub(crate) fn poll(&mut self, now: Instant, diagnosis: &Diagnosis) -> Vec<Line> {
        let grace = diagnosis.interval * GRACE_INTERVALS;
        let mut lines = self.on_silent(now, grace, &diagnosis.silent_seeds());
        let rejected = diagnosis.rejected();
        self.rejected.retain(|reason, (at, _)| {
            now < *at + MIN_GAP || rejected.iter().any(|one| one.reason == *reason)
        });
        lines.extend(rejected.iter().filter_map(|one| self.on_rejected(now, one)));
        lines.extend(self.on_unreachable(now, diagnosis.unreachable()));
        lines
    }

    /// Logs each cause once while a seed stays silent.
    fn on_silent(&mut self, now: Instant, grace: Duration, seeds: &[Silent]) -> Vec<Line> {
        let mut before = std::mem::take(&mut self.silent);
        let mut lines = Vec::new();
        for silent in seeds {
            let (since, mut logged) = before.remove(&silent.seed).unwrap_or((now, Vec::new()));
            let code = silent.cause.code();
            if now >= since + grace && !silent.is_pending && !logged.contains(&code) {
                logged.push(code);
                lines.push(silent_line(silent));
            }
            self.silent.insert(silent.seed, (since, logged));
        }
        lines
    }

    /// The log line for datagrams rejected for one reason. It is repeated only if there is a new
    /// sender and `MIN_GAP` has passed.
    fn on_rejected(&mut self, now: Instant, rejected: &Rejected) -> Option<Line> {
        let senders = rejected.addresses();
        if let Some((at, logged)) = self.rejected.get(&rejected.reason)
            && (now < *at + MIN_GAP || senders.iter().all(|one| logged.contains(one)))
        {
            return None;
        }
        let line = Line::new("datagrams_refused", "refused", Tone::Doubt)
            .with("reason", rejected.sentence())
            .with("cause", json!(rejected.reason))
            .with("senders", json!(senders))
            .with_details(rejected.sentence());
        self.rejected.insert(rejected.reason, (now, senders));
        Some(line)
    }

    fn on_unreachable(&mut self, now: Instant, unreachable: Option<Unreachable>) -> Option<Line> {
        self.is_unreachable_logged &= unreachable.is_some();
        let unreachable = unreachable?;
        if self.is_unreachable_logged || self.unreachable_at.is_some_and(|at| now < at + MIN_GAP) {
            return None;
        }
        (self.unreachable_at, self.is_unreachable_logged) = (Some(now), true);
        let (reason, remedy) = (unreachable.reason(), unreachable.remedy());
        let line = Line::new("address_unreachable", "no inbound", Tone::Bad)
            .with_details(format!("{reason}. Next step: {remedy}"))
            .with("address", unreachable.advertised.to_string())
            .with("reason", reason)
            .with("remedy", remedy);
        Some(line)
    }
}

fn silent_line(silent: &Silent) -> Line {
    let (seed, reason, remedy) = (silent.seed, silent.reason(), silent.remedy());
    let line = Line::new("seed_silent", "no seed", Tone::Doubt).with_details(format!(
        "{seed} does not answer: {reason}. Next step: {remedy}"
    ));
    let fields = silent.fields().into_iter();
    fields.fold(line, |line, (name, value)| line.with(&name, value))
}

#[cfg(test)]
mod tests {
    use gossip_mio::TransportKind;
    use gossip_mio::gossip_core::{self, Identity, Node, UnixTime};

    use super::super::cause::Cause;
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    /// The lines in five minutes in which a datagram of another cluster arrives every second.
    fn refused_lines(port: fn(u16) -> u16) -> usize {
        let (origin, wall) = (gossip_core::Instant::ORIGIN, UnixTime::from_millis(1 << 40));
        let identity = Identity::new("a", address(1)).unwrap();
        let config = gossip_core::Config::lan();
        let mut node = Node::new(config, identity, [1; 32], origin, wall).unwrap();
        let (mut log, start) = (Log::default(), Instant::now());
        let lines = (0..300).filter_map(|second: u16| {
            let elapsed = SECOND * second.into();
            let datagram = [2, 0, 1, 1, 1, 1, 0, 0, 0, 0];
            let now = gossip_core::Instant::from_origin(elapsed);
            node.handle_datagram(now, address(port(second)), &datagram);
            log.on_rejected(start + elapsed, &Rejected::of(&node, SECOND)[0])
        });
        lines.count()
    }

    #[test]
    fn a_rejected_sender_is_logged_once_and_varying_senders_once_a_minute() {
        assert_eq!(refused_lines(|_| 2), 1);
        assert_eq!(refused_lines(|second| 2 + second), 5);
    }

    #[test]
    fn alternating_causes_are_logged_once_each_after_the_grace_period() {
        let (mut log, start) = (Log::default(), Instant::now());
        let logged = (0..100).filter(|second| {
            let silent = Silent {
                seed: address(2),
                cause: if second % 2 == 0 {
                    Cause::PortClosed
                } else {
                    Cause::NoRoute
                },
                transport: TransportKind::Udp,
                is_pending: false,
            };
            let lines = log.on_silent(start + SECOND * *second, 2 * SECOND, &[silent]);
            !lines.is_empty()
        });
        assert_eq!(logged.collect::<Vec<u32>>(), [2, 3]);
    }

    #[test]
    fn an_intermittently_unreachable_address_is_logged_once_a_minute() {
        let (mut log, start) = (Log::default(), Instant::now());
        let logged = (0..150).filter(|second| {
            let unreachable = (second % 2 == 0).then_some(Unreachable {
                advertised: address(1),
                local: address(2),
                transport: TransportKind::Udp,
            });
            log.on_unreachable(start + SECOND * *second, unreachable)
                .is_some()
        });
        assert_eq!(logged.collect::<Vec<u32>>(), [0, 60, 120]);
    }
}
