//! The latency and traffic of propagating one write to all nodes.

use core::time::Duration;

use gossip_core::{Command, Event, Key, Policy, Value};

use super::Outcome;
use super::cluster::{Clock, Setup, Subject, Unplayable};
use super::report::{Panel, Report, steps_up};
use crate::num::{count, position, real};
use crate::sim::{Action, HostId, between, nanos};
use crate::stats::Sample;

/// Nodes of an idle cluster write, one at a time.
///
/// Each node starts exactly one round per interval, so the number of rounds is the time until the
/// last node has the write, divided by the interval.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spread {
    /// How long the cluster runs to reach steady state.
    pub warm_up: Duration,
    /// The number of writes.
    pub writes: u32,
    /// The kind of write.
    pub to: Place,
    /// The time limit for each write.
    pub limit: Duration,
}

/// The kind of write in a [`Spread`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The writer's own attribute.
    Attribute,
    /// The shared map. All nodes write the same key.
    Map,
}

/// The propagation of one write.
pub(super) struct Travel {
    /// The host that made the write.
    pub(super) writer: HostId,
    /// When each other node learned of it, in seconds after the write.
    pub(super) arrivals: Vec<(HostId, f64)>,
    /// The latest arrival, if the write reached all nodes.
    pub(super) last: Option<f64>,
}

impl Travel {
    fn times(&self) -> impl Iterator<Item = f64> {
        self.arrivals.iter().map(|(_, after)| *after)
    }
}

impl Spread {
    /// Runs the scenario.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid or the cluster does not form.
    pub(crate) fn play(&self, setup: &Setup, clock: &Clock) -> Result<Outcome, Unplayable> {
        let nodes = real(u64::from(setup.nodes));
        let mut cluster = setup.cluster(clock)?;
        cluster.form(setup, self.warm_up)?;
        let idle = cluster.traffic();
        let idle_time = setup.interval.saturating_mul(10);
        cluster.run(idle_time);
        let idle = real(cluster.traffic().since(idle).bytes_out) / idle_time.as_secs_f64();

        let began = cluster.world.now();
        let before = cluster.traffic();
        let marked = cluster.world.marked();
        let travels: Vec<Travel> = (0..self.writes)
            .map(|number| self.write(&mut cluster, setup, number))
            .collect();
        let lasted = cluster.world.now().since(began).as_secs_f64();
        let bytes = real(cluster.traffic().since(before).bytes_out) - idle * lasted;
        let payloads = cluster.world.marked().saturating_sub(marked);

        let arrivals: Sample = travels.iter().flat_map(Travel::times).collect();
        let unfinished = travels.iter().filter(|t| t.last.is_none()).count();
        let all_finished = unfinished == 0;
        let rounds: Sample = travels
            .iter()
            .filter_map(|travel| travel.last.map(|last| setup.rounds(last)))
            .collect();
        let node_writes = (nodes * real(u64::from(self.writes))).max(1.0);
        let report = Report::default()
            .with("rounds_mean", rounds.mean().filter(|_| all_finished))
            .with("rounds_p50", rounds.percentile(50))
            .with("rounds_p99", rounds.percentile(99).filter(|_| all_finished))
            .with("rounds_max", rounds.max().filter(|_| all_finished))
            .with("p50_s", arrivals.percentile(50))
            .with("p99_s", arrivals.percentile(99))
            .with("max_s", arrivals.max().filter(|_| all_finished))
            .with("within_60ms", arrivals.within(0.06))
            .with("payloads_per_node", real(payloads) / node_writes)
            .with("bytes_per_node", bytes / node_writes)
            .with("writes", u64::from(self.writes))
            .with("unfinished", unfinished)
            .with("wrong_down", cluster.tally.wrong_downs().count());
        let expected = position(setup.nodes.saturating_sub(1)).saturating_mul(travels.len());
        let times = travels.iter().flat_map(Travel::times).collect();
        let panel = Panel::new(
            "Share of nodes that have the write",
            "s after the write",
            "share",
        )
        .with(format!("seed {}", setup.seed), steps_up(times, expected));
        Ok(Outcome::new(cluster, report, vec![panel]))
    }

    /// Writes on one node and waits until all nodes have the write, plus one interval for datagrams
    /// still in flight.
    pub(super) fn write(&self, cluster: &mut Subject, setup: &Setup, number: u32) -> Travel {
        // Pick a random phase of the round and a random writer.
        let wait = between(&mut cluster.rng, 0, nanos(setup.interval));
        cluster.run(Duration::from_nanos(wait));
        let writer = cluster.draw(1).first().copied().unwrap_or(HostId::new(0));
        let value = format!("<<news {number:08} of {}>>", setup.seed);
        cluster.world.mark(value.as_bytes());
        let key = Key::new("news").expect("a valid key");
        let written = Value::new(value.as_bytes()).expect("a valid value");
        let command = match self.to {
            Place::Attribute => Command::Set {
                key,
                value: written,
            },
            Place::Map => Command::Put {
                key,
                value: written,
                policy: Policy::LastWriteWins,
                lifetime: None,
            },
        };
        let origin = cluster.world.host(writer).node_id();
        let began = cluster.world.now();
        cluster.perform(Action::Command(writer, command));

        let others = position(setup.nodes.saturating_sub(1));
        let mut arrivals = Vec::with_capacity(others);
        while arrivals.len() < others
            && let Some(step) = cluster.step(began + self.limit)
        {
            let is_arrival = |event: &&Event| match event {
                Event::AttributeChanged {
                    id,
                    value: Some(received),
                    ..
                } => *id == origin && received.as_bytes() == value.as_bytes(),
                Event::MapChanged {
                    new: Some(received),
                    ..
                } => received.as_bytes() == value.as_bytes(),
                _ => false,
            };
            if step.host != writer && cluster.world.events().iter().find(is_arrival).is_some() {
                arrivals.push((step.host, step.at.since(began).as_secs_f64()));
            }
        }
        let all = count(arrivals.len()) == u64::from(setup.nodes.saturating_sub(1));
        let last = arrivals.last().map(|(_, after)| *after).filter(|_| all);
        cluster.run(setup.interval);
        Travel {
            writer,
            arrivals,
            last,
        }
    }
}
