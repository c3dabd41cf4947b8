//! The duration of a new node's initial map sync, and its effect on the other nodes.

use core::time::Duration;

use gossip_core::{Command, Event, Key, Node, Policy, Value};

use super::Outcome;
use super::cluster::{Clock, LINK, Setup, Subject, Unplayable};
use super::report::{Panel, Report};
use crate::num::{amount, count, position, real};
use crate::sim::network::{Effect, Fault, Scope};
use crate::sim::{Action, HostId, Time, pick};

/// A node starts after all others already hold a large map.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Fetch {
    /// How long the cluster runs before the scenario starts.
    pub warm_up: Duration,
    /// The number of keys in the map.
    pub keys: u32,
    /// The size of each value, in bytes.
    pub value: usize,
    /// The bandwidth between the new node and any other, in bytes per second. `None` is unlimited.
    pub link: Option<u64>,
    /// The maximum queueing delay on that link.
    pub buffer: Duration,
    /// The cluster-wide writes per second during the sync, or `None` for no writes.
    pub rate: Option<f64>,
    /// The maximum time to wait for the sync.
    pub limit: Duration,
}

/// The number of values per batch while the map is filled.
const BATCH: u32 = 50;

/// The time from one batch to the next.
const PAUSE: Duration = Duration::from_millis(50);

impl Fetch {
    /// Runs the scenario.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid or the cluster does not form.
    pub(crate) fn play(&self, setup: &Setup, clock: &Clock) -> Result<Outcome, Unplayable> {
        let mut cluster = setup.cluster(clock)?;
        cluster.form(setup, self.warm_up)?;
        let newcomer = HostId::new(setup.nodes.saturating_sub(1));
        cluster.perform(Action::Crash(newcomer));
        let mut refused = 0_u64;
        for number in 0..self.keys {
            refused += u64::from(!self.put(&mut cluster, HostId::new(0), number));
            if number % BATCH == BATCH - 1 {
                cluster.run(PAUSE);
            }
        }
        let keys = position(self.keys);
        let has_all = |node: &Node| node.map().keys() >= keys;
        let others_have = cluster.run_until_all(self.limit, has_all).is_some();
        cluster.run(setup.interval.saturating_mul(5));
        cluster.tally.clear();

        if let Some(bytes_per_s) = self.link {
            cluster.perform(Action::Set(
                LINK,
                Fault {
                    scope: Scope::Around([newcomer].into_iter().collect()),
                    effect: Effect::Bandwidth {
                        bytes_per_s,
                        buffer: self.buffer,
                    },
                },
            ));
        }
        let began = cluster.world.now();
        let before = totals(&cluster);
        cluster.perform(Action::Start(newcomer));
        let end = began + self.limit;
        let mut progress = vec![(0.0, 0.0)];
        let (mut suspicions, mut fetched) = (0_u64, None);
        let mut next = began;
        while fetched.is_none() && cluster.world.now() < end {
            let gap = self.rate.map_or(0.1, |rate| 1.0 / rate);
            next = (next + Duration::from_secs_f64(gap)).min(end);
            while let Some(step) = cluster.step(next) {
                let events = cluster.world.events().iter();
                let events = events.filter(|event| matches!(event, Event::MemberSuspected { .. }));
                suspicions = suspicions.saturating_add(count(events.count()));
                let node = cluster.world.host(newcomer).node();
                if step.host == newcomer && node.is_some_and(has_all) {
                    fetched = fetched.or(Some(step.at));
                }
            }
            if self.rate.is_some() {
                let others = position(setup.nodes.saturating_sub(1)).max(1);
                let writer = HostId::at(pick(&mut cluster.rng, others));
                let number = pick(&mut cluster.rng, keys.max(1));
                let number = u32::try_from(number).unwrap_or(0);
                refused += u64::from(!self.put(&mut cluster, writer, number));
            }
            let node = cluster.world.host(newcomer).node();
            let share = node.map_or(0.0, |node| amount(node.map().keys()) / amount(keys.max(1)));
            progress.push((cluster.world.now().since(began).as_secs_f64(), share));
        }
        let took = |at: Time| at.since(began).as_secs_f64();
        let sent = totals(&cluster);
        let (bytes_out, bytes_in) = (sent.0 - before.0, sent.1 - before.1);
        let map = real(u64::from(self.keys)) * amount(self.value);
        let report = Report::default()
            .with("fetch_s", fetched.map(took))
            .with(
                "link_share",
                fetched
                    .zip(self.link)
                    .map(|(at, link)| map / took(at) / real(link)),
            )
            .with("lost_share", 1.0 - bytes_in / bytes_out.max(1.0))
            .with("sent_per_map_byte", bytes_out / map.max(1.0))
            .with("suspicions", suspicions)
            .with("wrong_down", cluster.tally.wrong_downs().count())
            .with("refused", refused)
            .with("others_have", u64::from(others_have));
        let panel = Panel::new("Keys on the new node", "s", "share")
            .with(format!("seed {}", setup.seed), progress);
        Ok(Outcome::new(cluster, report, vec![panel]))
    }

    /// Writes a key. Returns whether the node accepted the write.
    fn put(&self, cluster: &mut Subject, writer: HostId, number: u32) -> bool {
        let key = Key::new(&format!("key {number}")).expect("a valid key");
        let mut bytes = format!("{number:08}").into_bytes();
        bytes.resize(self.value.max(8), b'.');
        let command = Command::Put {
            key,
            value: Value::new(bytes).expect("a valid value"),
            policy: Policy::LastWriteWins,
            lifetime: None,
        };
        matches!(cluster.world.ask(writer, command), Some(Ok(())))
    }
}

/// The bytes sent and received by all nodes, including their earlier incarnations.
fn totals(cluster: &Subject) -> (f64, f64) {
    let hosts = cluster.world.hosts().iter();
    let all = hosts.map(|host| (host.traffic().bytes_out, host.traffic().bytes_in));
    all.fold((0.0, 0.0), |(sent, got), (out, into)| {
        (sent + real(out), got + real(into))
    })
}
