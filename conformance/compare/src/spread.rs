//! Measures how long a backlog takes to reach each node, and how much each node sends meanwhile.

use serde::Serialize;

use crate::situation::{Backlog, Cause, Situation, Stream};

/// The details of how a backlog has spread.
#[derive(Debug, Serialize)]
pub struct Figures {
    /// The time until each node had the backlog, or else until the run ended.
    times: Vec<f64>,
    /// The number of nodes that never had it.
    unfinished: usize,
    /// The node whose time is the highest multiple of its bound.
    worst_node: usize,
    /// The node whose uplink has carried the most.
    busiest_node: usize,
    /// The most copies that a node has sent, including those that its own queue has dropped.
    offered_copies: f64,
    #[serde(skip)]
    pub time: f64,
    #[serde(skip)]
    pub share_of_bound: f64,
    #[serde(skip)]
    pub copies: f64,
}

/// The progress of a backlog. Times are in seconds since it started to spread.
pub struct Spread<'a> {
    backlog: &'a Backlog,
    /// `None` while a node lacks the backlog.
    times: Vec<Option<f64>>,
    unfinished: usize,
    offered: Vec<f64>,
    carried: Vec<f64>,
}

impl<'a> Spread<'a> {
    pub fn new(backlog: &'a Backlog, nodes: usize) -> Self {
        // Several importers lack each other's keys.
        let complete = match backlog.cause {
            Cause::Import if backlog.holders > 1 => 0,
            _ => backlog.holders,
        };
        Self {
            backlog,
            times: Vec::from_iter((0..nodes).map(|node| (node < complete).then_some(0.0))),
            unfinished: nodes - complete,
            offered: vec![0.0; nodes],
            carried: vec![0.0; nodes],
        }
    }

    pub fn is_finished(&self) -> bool {
        self.unfinished == 0
    }

    pub fn awaits(&self, now: f64, node: usize) -> bool {
        now > self.backlog.from && self.times[node].is_none()
    }

    /// Takes the age of the oldest write that an awaited node lacks. Returns whether the node has
    /// the backlog.
    pub fn handle_age(&mut self, now: f64, node: usize, age: f64) -> bool {
        let elapsed = now - self.backlog.from;
        let has_backlog = age < elapsed;
        if has_backlog {
            self.times[node] = Some(elapsed);
            self.unfinished -= 1;
        }
        has_backlog
    }

    /// Counts a packet that a node offers to its uplink. It has no arrival if it was dropped.
    pub fn handle_packet(&mut self, now: f64, node: usize, size: usize, arrival: Option<f64>) {
        if now >= self.backlog.from && !self.is_finished() {
            self.offered[node] += size as f64;
            if arrival.is_some() {
                self.carried[node] += size as f64;
            }
        }
    }

    pub fn figures(&self, it: &Situation) -> Figures {
        let limit = it.judged.end - self.backlog.from;
        let times = Vec::from_iter(self.times.iter().map(|time| time.unwrap_or(limit)));
        let (_, time) = highest(times.iter().copied());
        let shares = (0..it.nodes).map(|node| times[node] / it.bound_of(node));
        let (worst_node, share_of_bound) = highest(shares);
        let load: f64 = it.all_streams().iter().map(Stream::rate).sum();
        let written = self.backlog.bytes + load * time;
        let (busiest_node, carried) = highest(self.carried.iter().copied());
        let (_, offered) = highest(self.offered.iter().copied());
        Figures {
            times,
            unfinished: self.unfinished,
            worst_node,
            busiest_node,
            offered_copies: offered / written,
            time,
            share_of_bound,
            copies: carried / written,
        }
    }
}

/// The position and the value of the maximum.
fn highest(values: impl Iterator<Item = f64>) -> (usize, f64) {
    let highest = values.enumerate().max_by(|a, b| a.1.total_cmp(&b.1));
    highest.unwrap_or_default()
}
