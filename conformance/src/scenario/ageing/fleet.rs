//! A cluster whose processes are replaced one at a time.

use core::time::Duration;

use gossip_core::{Command, Node, Readiness};

use super::Ageing;
use super::contents::{Contents, check_state, publish_state};
use crate::num::{narrow, position};
use crate::scenario::cluster::{Clock, SEEDS, Setup, Subject, Unplayable};
use crate::sim::{Action, Disk, Durability, HostId, Time, chance, nanos};
use crate::testkit::key;

/// The intervals between two replacements, unless one takes longer.
const REPLACEMENT_INTERVALS: u32 = 3;
/// The intervals after a deployment, in which the cluster cleans up after the old processes.
const SETTLE_INTERVALS: u32 = 90;
/// The rest of a day. The measurements fit into it, so that they do not extend any process's life.
const QUIET_INTERVALS: u32 = 60;
/// The limit of every wait.
const MAX_WAIT_INTERVALS: u32 = 600;
/// How far from its expiry a value may be either readable or hidden.
const EXPIRY_SLACK_INTERVALS: u32 = 3;

const KILLED_SHARE: f64 = 0.1;
const REAL_DAY: Duration = Duration::from_hours(24);

/// The nodes in even slots keep their name and their store. The others get a new name and address
/// with each process, and have no store.
pub(super) struct Fleet {
    pub(super) cluster: Subject,
    pub(super) contents: Contents,
    pub(super) interval: Duration,
    /// The current host of each slot.
    pub(super) slots: Vec<HostId>,
}

const fn is_stable(slot: usize) -> bool {
    slot.is_multiple_of(2)
}

impl Fleet {
    /// Starts a cluster, writes the contents from all its nodes, and lets it settle.
    pub(super) fn form(
        ageing: &Ageing,
        setup: &Setup,
        clock: &Clock,
        contents: Contents,
    ) -> Result<Self, Unplayable> {
        let setup = Setup {
            nodes: setup.nodes.max(3),
            ..setup.clone()
        };
        let mut fleet = Self {
            cluster: setup.cluster(clock)?,
            contents,
            interval: setup.interval,
            slots: (0..setup.nodes).map(HostId::new).collect(),
        };
        fleet.configure(ageing)?;
        fleet.cluster.discover(&setup)?;
        for (slot, host) in fleet.slots.clone().into_iter().enumerate() {
            fleet.mute(host);
            fleet.wait(host, |node| node.readiness().is_ready())?;
            let commands = fleet.contents.share(fleet.now(), slot, fleet.slots.len());
            fleet.write(slot, commands);
        }
        fleet.cluster.run(fleet.interval * SETTLE_INTERVALS);
        Ok(fleet)
    }

    fn configure(&mut self, ageing: &Ageing) -> Result<(), Unplayable> {
        let day = self.day();
        let compress = |time: Duration| day.mul_f64(time.div_duration_f64(REAL_DAY));
        let stable = self.slots.iter().filter(|host| is_stable(host.position()));
        let seeds = stable.clone().take(position(SEEDS));
        let world = &mut self.cluster.world;
        for host in &self.slots {
            let mut config = world.host(*host).config().clone();
            config.seeds = seeds.clone().map(|seed| seed.address(0)).collect();
            config.remove_after = compress(config.remove_after);
            config.gc_grace = compress(config.gc_grace);
            config.forget_after = compress(config.forget_after);
            config.max_tombstones = ageing.max_tombstones;
            world.set_config(*host, config)?;
        }
        stable.for_each(|host| world.equip(*host, Disk::new(Durability::Synced)));
        Ok(())
    }

    pub(super) const fn now(&self) -> Time {
        self.cluster.world.now()
    }

    pub(super) fn day(&self) -> Duration {
        let deployment = REPLACEMENT_INTERVALS * narrow(self.slots.len());
        self.interval * (deployment + SETTLE_INTERVALS + QUIET_INTERVALS)
    }

    pub(super) fn host(&self, slot: usize) -> HostId {
        *self.slots.get(slot).expect("a slot of this fleet")
    }

    pub(super) fn node(&self, host: HostId) -> &Node {
        self.cluster.world.host(host).node().expect("it is running")
    }

    fn started(&self, host: HostId) -> Time {
        (self.cluster.world.host(host).started()).expect("it is running")
    }

    /// Replaces every process, and lets the cluster settle.
    pub(super) fn deploy(&mut self) -> Result<(), Unplayable> {
        let mut next = self.now();
        for slot in 0..self.slots.len() {
            let host = self.host(slot);
            if !chance(&mut self.cluster.rng, KILLED_SHARE) {
                self.command(host, Command::Leave);
                self.wait(host, |node| node.readiness() == Readiness::Left)?;
            }
            self.cluster.perform(Action::Crash(host));
            self.start(slot)?;
            self.write_as_new(slot);
            next = next + self.interval * REPLACEMENT_INTERVALS;
            self.run_until(next);
        }
        self.cluster.run(self.interval * SETTLE_INTERVALS);
        Ok(())
    }

    /// Starts the successor of a slot's stopped process, and waits until it is ready.
    pub(super) fn start(&mut self, slot: usize) -> Result<(), Unplayable> {
        if !is_stable(slot) {
            let world = &mut self.cluster.world;
            let host = self.slots.get_mut(slot).expect("a slot of this fleet");
            let (config, site) = (world.host(*host).config().clone(), world.host(*host).site());
            *host = world.add(HostId::at(world.hosts().len()).name().as_str(), config)?;
            world.set_site(*host, site);
        }
        let host = self.host(slot);
        self.cluster.perform(Action::Start(host));
        self.mute(host);
        self.wait(host, |node| node.readiness().is_ready())
    }

    /// Turns off a node's map events. Hashing them for the trace would dominate the run.
    fn mute(&mut self, host: HostId) {
        let prefixes = vec![key("unused")];
        self.command(host, Command::WatchMap { prefixes });
    }

    /// Makes the writes of a process that has just become ready.
    pub(super) fn write_as_new(&mut self, slot: usize) {
        let mut commands = self.contents.of_process(self.now(), self.day());
        // Otherwise the measured puts would empty old logs, and so cause a prune.
        commands.push(self.contents.put_own(self.now(), slot));
        self.write(slot, commands);
    }

    fn write(&mut self, slot: usize, commands: Vec<Command>) {
        let host = self.host(slot);
        for command in commands {
            self.command(host, command);
        }
        self.command(host, publish_state(self.started(host)));
    }

    /// Submits a command. If a write is refused, the next check of the contents fails.
    pub(super) fn command(&mut self, host: HostId, command: Command) {
        self.cluster.perform(Action::Command(host, command));
    }

    pub(super) fn run_until(&mut self, until: Time) {
        while self.cluster.step(until).is_some() {}
    }

    /// Runs until a condition holds on one node.
    pub(super) fn wait(
        &mut self,
        host: HostId,
        holds: impl Fn(&Node) -> bool,
    ) -> Result<(), Unplayable> {
        let after = self.interval * MAX_WAIT_INTERVALS;
        let (deadline, mut stepped) = (self.now() + after, host);
        while stepped != host || !holds(self.node(host)) {
            let Some(step) = self.cluster.step(deadline) else {
                let share = self.cluster.live_share();
                return Err(Unplayable::NeverFormed { after, share });
            };
            stepped = step.host;
        }
        Ok(())
    }

    /// Checks all keys, counter totals and member state that the node in a slot reads.
    pub(super) fn check(&mut self, slot: usize) {
        let (now, slack) = (self.now(), self.interval * EXPIRY_SLACK_INTERVALS);
        let earlier = now.as_nanos().saturating_sub(nanos(slack));
        self.contents.expire(Time::from_nanos(earlier));
        let host = self.host(slot);
        let reader = self.node(host);
        let of_state = |it: &HostId| check_state(self.started(*it), self.node(*it), reader);
        let wrong = self.contents.check(now + slack, reader);
        if let Some(wrong) = wrong.or_else(|| self.slots.iter().find_map(of_state)) {
            self.cluster.world.report(host, wrong.into());
        }
    }
}
