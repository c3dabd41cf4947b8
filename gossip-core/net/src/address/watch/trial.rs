//! Whether members reach a node that has lost its first network.
//!
//! A route shows only that datagrams can leave. Peers answer them at their source address, which
//! keeps a node up even behind NAT. Heartbeats go to the advertised address, so they are the proof.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use gossip_core::{Node, NodeId, Standing, Status};

use crate::address::interfaces::Interface;

/// A neighbour counts as answering if it was heard within this many gossip intervals.
const ANSWERING_INTERVALS: u32 = 3;

/// How long neighbours may answer without a heartbeat. It is the longer time, so an outage never
/// fails a trial.
const TRIAL_INTERVALS: u32 = ANSWERING_INTERVALS + 1;

/// The same for an address that members have reached. Under loss or in a one-way outage, any message
/// counts as an answer for up to 30 intervals (F4a).
const REACHED_INTERVALS: u32 = 30 + TRIAL_INTERVALS;

/// The live ring neighbours on other hosts.
#[derive(Debug, Default)]
pub(super) struct Neighbours {
    /// The counter of each one's latest heartbeat.
    pub(super) heartbeats: Vec<(NodeId, Option<u64>)>,
    pub(super) is_answering: bool,
    /// The members in the subnet of the address on trial, unless all are. They reach it even behind
    /// NAT, so they do not count.
    pub(super) on_link: BTreeSet<IpAddr>,
}

impl Neighbours {
    pub(super) fn of(
        node: &Node,
        own: &Interface,
        interval: Duration,
        is_local: impl Fn(IpAddr) -> bool,
    ) -> Self {
        let mut all = Self::default();
        let members = node.members().filter(|it| it.status() != Status::Left);
        let hosts = Vec::from_iter(
            members
                .map(|it| it.address().ip())
                .filter(|ip| !is_local(*ip)),
        );
        if !hosts.iter().all(|ip| own.contains(*ip)) {
            all.on_link
                .extend(hosts.iter().filter(|ip| own.contains(**ip)));
        }
        let max_silence = interval.saturating_mul(ANSWERING_INTERVALS);
        for member in node.members() {
            if let (Status::Up | Status::Suspect, Some(heard)) =
                (member.status(), member.heartbeats())
                && !is_local(member.address().ip())
                && !all.on_link.contains(&member.address().ip())
            {
                all.heartbeats.push((member.id(), member.heartbeat()));
                all.is_answering |= heard.silence < max_silence && node.standing() == Standing::Up;
            }
        }
        all
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Outcome {
    #[default]
    Open,
    Reached,
    /// The node stays silent, so that its peers mark it down.
    Failed,
}

#[derive(Debug, Default)]
pub(super) struct Trial {
    pub(super) outcome: Outcome,
    last: Option<Neighbours>,
    /// Whether peers have had one check to learn the address. Earlier heartbeats may have arrived at
    /// the previous one.
    is_announced: bool,
    /// How long the same neighbours have answered without sending a heartbeat.
    unreached_for: Duration,
    /// Whether another host has sent a datagram since the last update.
    has_received: Cell<bool>,
}

impl Trial {
    pub(super) fn on_received(&self, from: IpAddr) {
        if self
            .last
            .as_ref()
            .is_none_or(|it| !it.on_link.contains(&from))
        {
            self.has_received.set(true);
        }
    }

    pub(super) fn has_neighbours(&self) -> bool {
        self.last
            .as_ref()
            .is_none_or(|it| !it.heartbeats.is_empty())
    }

    /// Keeps heartbeats that arrive before the next sample from counting.
    pub(super) fn pause(&mut self) {
        self.last = None;
    }

    /// Takes a sample, at least `elapsed` after the previous one.
    pub(super) fn update(&mut self, sample: Neighbours, elapsed: Duration, interval: Duration) {
        let has_received = self.has_received.take();
        if let Some(last) = &self.last {
            let is_unreached =
                last.is_answering && sample.is_answering && last.heartbeats == sample.heartbeats;
            self.unreached_for = match is_unreached {
                true => self.unreached_for.saturating_add(elapsed),
                false => Duration::ZERO,
            };
            // A neighbour that has just returned may still show the counter of an old heartbeat.
            let has_heartbeat = sample.heartbeats.iter().any(|(id, new)| {
                new.is_some()
                    && last
                        .heartbeats
                        .iter()
                        .any(|(it, old)| it == id && old != new)
            });
            let limit = match self.outcome {
                Outcome::Reached => REACHED_INTERVALS,
                Outcome::Open | Outcome::Failed => TRIAL_INTERVALS,
            };
            if has_heartbeat && self.is_announced {
                self.outcome = Outcome::Reached;
            } else if self.unreached_for >= interval.saturating_mul(limit) {
                self.outcome = Outcome::Failed;
            } else if self.outcome == Outcome::Failed && last.heartbeats.is_empty() && has_received
            {
                // That was no answer. Peers keep contacting a down member at its address.
                self.outcome = Outcome::Open;
            }
            self.is_announced = true;
        }
        self.last = Some(sample);
    }
}
