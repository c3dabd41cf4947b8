//! The latency, completeness and cost of broadcasts.

use core::time::Duration;
use std::collections::BTreeMap;

use gossip_core::{Command, Event, Key, NodeId, Value};

use super::Outcome;
use super::cluster::{Clock, Setup, Subject, Unplayable};
use super::report::Report;
use crate::num::real;
use crate::sim::{Host, Time};
use crate::stats::Sample;

/// How long the cluster runs after the last broadcast, in intervals.
const DRAIN_INTERVALS: u32 = 10;

/// Nodes take turns to broadcast at a fixed total rate.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Broadcasts {
    /// How long the cluster runs to reach steady state.
    pub warm_up: Duration,
    /// The number of nodes that send.
    pub senders: u32,
    /// The broadcasts per second of all senders together.
    pub rate: f64,
    /// The size of each payload, in bytes.
    pub payload: usize,
    /// How long they send.
    pub lasts: Duration,
}

/// The delivery progress of the accepted broadcasts.
#[derive(Default)]
struct Progress {
    /// For each sender's broadcasts, in order: when it was sent, and how many nodes still lack it.
    sent: BTreeMap<NodeId, Vec<(Time, u32)>>,
    /// The seconds until a broadcast had reached all nodes.
    complete: Vec<f64>,
    deliveries: u64,
}

impl Progress {
    fn run_until(&mut self, cluster: &mut Subject, until: Time) {
        while let Some(step) = cluster.step(until) {
            for event in cluster.world.events() {
                if let Event::Broadcast { from, number, .. } = event {
                    self.on_delivery(step.at, *from, *number);
                }
            }
        }
    }

    fn on_delivery(&mut self, now: Time, from: NodeId, number: u64) {
        let index = usize::try_from(number.saturating_sub(1)).unwrap_or(usize::MAX);
        let sent = self.sent.get_mut(&from);
        if let Some((at, lacking)) = sent.and_then(|sent| sent.get_mut(index)) {
            self.deliveries += 1;
            *lacking = lacking.saturating_sub(1);
            if *lacking == 0 {
                self.complete.push(now.since(*at).as_secs_f64());
            }
        }
    }
}

impl Broadcasts {
    /// Runs the scenario.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid or the cluster does not form.
    pub fn play(&self, setup: &Setup, clock: &Clock) -> Result<Outcome, Unplayable> {
        let mut cluster = setup.cluster(clock)?;
        cluster.form(setup, self.warm_up)?;
        let senders = cluster.draw(self.senders.clamp(1, setup.nodes));
        let receivers = setup.nodes.saturating_sub(1);
        let command = Command::Broadcast {
            name: Key::new("news").expect("a valid key"),
            payload: Value::new(vec![b'.'; self.payload]).unwrap_or_default(),
        };
        let (began, before) = (cluster.world.now(), cluster.traffic());
        let mut progress = Progress::default();
        let (mut offered, mut accepted) = (0_u64, 0_u64);
        for sender in senders.iter().cycle() {
            let after = Duration::try_from_secs_f64(real(offered) / self.rate);
            let Some(after) = after.ok().filter(|after| *after < self.lasts) else {
                break;
            };
            progress.run_until(&mut cluster, began + after);
            offered += 1;
            if cluster.world.ask(*sender, command.clone()) == Some(Ok(())) {
                accepted += 1;
                let sent = progress.sent.entry(cluster.world.host(*sender).node_id());
                sent.or_default().push((cluster.world.now(), receivers));
            }
        }
        let nodes = cluster.world.hosts().iter().filter_map(Host::node);
        let retained = nodes.map(|node| node.metrics().broadcast_bytes).max();
        let end = cluster.world.now() + setup.interval.saturating_mul(DRAIN_INTERVALS);
        progress.run_until(&mut cluster, end);

        let expected = real(accepted * u64::from(receivers)).max(1.0);
        let bytes = real(cluster.traffic().since(before).bytes_out);
        let complete: Sample = progress.complete.iter().copied().collect();
        let report = Report::default()
            .with("offered", offered)
            .with("accepted", real(accepted) / real(offered).max(1.0))
            .with("delivered", real(progress.deliveries) / expected)
            .with("all_p50_s", complete.percentile(50))
            .with("all_p99_s", complete.percentile(99))
            .with("all_max_s", complete.max())
            .with("bytes_per_delivery", bytes / expected)
            .with("retained_bytes", retained.unwrap_or(0))
            .with("wrong_down", cluster.tally.wrong_downs().count());
        Ok(Outcome::new(cluster, report, Vec::new()))
    }
}
