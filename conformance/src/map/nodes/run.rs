//! Runs a script in the simulator, and passes every event and change to the checks.

use std::collections::BTreeMap;
use std::time::Duration;

use gossip_core::{Command, CommandError, Event, Value};

use super::clock::MAX_DELAY;
use super::faults::Standby;
use super::history::{History, Set};
use super::restore::Record;
use super::script::{Script, Step, Store};
use super::{Checked, Failure, fail};
use crate::map::Flaw;
use crate::sim::network::Delay;
use crate::sim::{Disk, Durability, Fingerprint};
use crate::testkit::{Cluster, MILLI, host, key};

/// `max_map`. It is small, so that few deletes cause early collection.
pub(super) const MAX_MAP: u32 = 32 << 10;

/// What a process has reported in its events.
#[derive(Debug, Default)]
pub(super) struct Process {
    /// The values of the keys, according to the change events.
    pub(super) watched: BTreeMap<String, Value>,
    /// The operations that conflict events have named, or that it has restored from its store.
    pub(super) reported: BTreeMap<String, Set>,
    /// The hash and the number of writes of its replica at the last check.
    checked: (u128, usize),
}

#[derive(Debug)]
pub(super) struct Run<'a> {
    pub(super) script: &'a Script,
    pub(super) cluster: Cluster,
    pub(super) keys: BTreeMap<String, History>,
    pub(super) processes: Vec<Process>,
    pub(super) export: Vec<Record>,
    /// When the first host stopped or was cut off since the cluster last settled.
    pub(super) outage_since: Option<u64>,
    pub(super) standby: Option<Standby>,
    pub(super) has_used_spares: bool,
    /// Whether the map is full of tombstones, so that any write may cause early collection.
    pub(super) has_flooded: bool,
    pub(super) flooded_keys: u64,
    pub(super) account: String,
}

/// Runs a script. Returns its failure, whose detail starts with the steps, and a hash of the run.
pub(in crate::map) fn play(seed: u64, script: &Script) -> (Option<Failure>, Fingerprint) {
    let mut run = Run::new(seed, script);
    let failure = run.play().err().map(|Failure { flaw, detail }| Failure {
        flaw,
        detail: format!("{}After {} ms, {detail}", run.account, run.now()),
    });
    let mut trace = Fingerprint::default();
    trace.absorb(run.cluster.world.trace_hash().to_string().as_bytes());
    (failure, trace)
}

impl<'a> Run<'a> {
    fn new(seed: u64, script: &'a Script) -> Self {
        let hosts = script.hosts.len();
        let options = Cluster::of(0).spare(hosts).seed(seed);
        let options = options.delay(Delay::uniform(MILLI, Duration::from_millis(MAX_DELAY)));
        let options = options.config(|config| {
            config.interval = Duration::from_millis(script.interval);
            config.gc_grace = Duration::from_millis(script.gc_grace);
            config.remove_after = config.gc_grace / 10;
            config.forget_after = config.gc_grace * 3;
            config.max_map = MAX_MAP;
            config.max_value = MAX_MAP / 16;
            config.max_member_state = MAX_MAP / 8;
        });
        let mut cluster = options.start();
        for (at, setup) in script.hosts.iter().enumerate() {
            cluster.set_clock(at, setup.ahead);
            let durability = match setup.store {
                Store::None => continue,
                Store::Synced => Durability::Synced,
                Store::Unsynced => Durability::Unsynced,
            };
            cluster.world.equip(host(at), Disk::new(durability));
        }
        Self {
            script,
            cluster,
            keys: BTreeMap::new(),
            processes: script.hosts.iter().map(|_| Process::default()).collect(),
            export: Vec::new(),
            outage_since: None,
            standby: None,
            has_used_spares: false,
            has_flooded: false,
            flooded_keys: 0,
            account: String::new(),
        }
    }

    fn play(&mut self) -> Checked {
        self.set_seeds(0..self.first_spare())?;
        self.settle()?;
        for step in self.script.steps.iter().chain([&Step::Reunite]) {
            let time = if let Step::Pass(time) = step {
                *time
            } else {
                0
            };
            self.limit_absences(time)?;
            self.note_step(step);
            self.perform(step)?;
            self.check_all()?;
        }
        self.check_final_keys()?;
        self.check_all()
    }

    fn perform(&mut self, step: &Step) -> Checked {
        if !self.applies(step) {
            return Ok(());
        }
        match step {
            Step::Add(at, name, ttl) => {
                let amount = self.history(name).next_amount();
                self.add(*at, name, amount, *ttl)?;
            }
            Step::PutNumber(at, name, ttl) => {
                let amount = self.history(name).next_amount();
                self.put(*at, name, Some(amount), *ttl)?;
            }
            Step::PutText(at, name, ttl) => {
                self.put(*at, name, None, *ttl)?;
            }
            Step::Delete(at, name) => self.delete(*at, name)?,
            Step::Flood(at) => self.flood(*at)?,
            Step::Export(at) => self.export(*at)?,
            Step::Import(at) => self.import(*at)?,
            Step::Pass(time) => self.pass(*time)?,
            Step::AwaitExpiry(at, name) => self.await_expiry(*at, name)?,
            Step::Start(at) => self.start(*at)?,
            Step::AwaitSync(at) => self.await_sync(*at)?,
            Step::Stop(at, exit) => self.stop(*at, *exit)?,
            Step::Cut(hosts) => self.cut(hosts),
            Step::Heal => self.heal(),
            Step::Settle => {
                self.settle()?;
                self.check_retention()?;
            }
            Step::StartStandby => self.start_standby()?,
            Step::LoseCluster => self.lose_cluster(),
            Step::Reunite => {
                self.reunite()?;
                self.check_retention()?;
            }
        }
        Ok(())
    }

    fn applies(&mut self, step: &Step) -> bool {
        match step {
            Step::Add(at, name, _)
            | Step::PutNumber(at, name, _)
            | Step::PutText(at, name, _)
            | Step::Delete(at, name)
            | Step::AwaitExpiry(at, name) => self.runs(*at) && self.history(name).has_capacity(),
            Step::Flood(at)
            | Step::Export(at)
            | Step::Import(at)
            | Step::AwaitSync(at)
            | Step::Stop(at, _) => self.runs(*at),
            _ => true,
        }
    }

    pub(super) fn history(&mut self, name: &str) -> &mut History {
        self.keys.entry(name.to_owned()).or_default()
    }

    /// The milliseconds since the start.
    pub(super) const fn now(&self) -> u64 {
        self.cluster.world.now().as_nanos() / 1_000_000
    }

    pub(super) fn runs(&self, at: usize) -> bool {
        self.cluster.world.host(host(at)).runs()
    }

    pub(super) fn running(&self) -> Vec<usize> {
        self.cluster.numbers().filter(|at| self.runs(*at)).collect()
    }

    /// Advances time, and checks each replica whenever it changes.
    pub(super) fn pass(&mut self, time: u64) -> Checked {
        self.note_absences(self.now() + time);
        let end = self.cluster.world.now() + Duration::from_millis(time);
        while let Some(step) = self.cluster.world.step(end) {
            let at = step.host.position();
            for event in self.cluster.world.events().to_vec() {
                self.on_event(at, event)?;
            }
            let node = self.cluster.node(at);
            let state = (node.map_hash(), node.map().writes());
            if self.processes[at].checked != state {
                self.processes[at].checked = state;
                self.check_passively(at)?;
            }
        }
        match self.cluster.world.findings().first() {
            Some(finding) => fail(Flaw::Diverged, finding.to_string()),
            None => Ok(()),
        }
    }

    /// Passes at most `intervals` until a condition holds, and returns whether it does.
    pub(super) fn wait(
        &mut self,
        intervals: u64,
        checks_per_interval: u64,
        holds: impl Fn(&Self) -> bool,
    ) -> Checked<bool> {
        for _ in 0..intervals * checks_per_interval {
            if holds(self) {
                return Ok(true);
            }
            self.pass(self.script.interval / checks_per_interval)?;
        }
        Ok(holds(self))
    }

    pub(super) fn ask(&mut self, at: usize, command: Command) -> Checked<Result<(), CommandError>> {
        let answer = self.cluster.ask(at, command);
        self.take_events()?;
        Ok(answer)
    }

    /// Handles the events of commands and starts.
    pub(super) fn take_events(&mut self) -> Checked {
        let mut events = self.cluster.take_events().into_iter();
        events.try_for_each(|it| self.on_event(it.by, it.event))
    }

    fn on_event(&mut self, at: usize, event: Event) -> Checked {
        match event {
            Event::MapChanged { key, new, .. } if self.keys.contains_key(key.as_str()) => {
                let watched = &mut self.processes[at].watched;
                match new {
                    Some(value) => watched.insert(key.to_string(), value),
                    None => watched.remove(key.as_str()),
                };
            }
            Event::Conflict {
                key,
                standing,
                lost,
                ..
            } => self.on_conflict(at, key.as_str(), &[standing, lost].concat())?,
            Event::MapLagged | Event::Lagged => self.resume_events(at),
            _ => {}
        }
        Ok(())
    }

    /// Takes what a node holds as reported, after a start or a gap in its events.
    pub(super) fn resume_events(&mut self, at: usize) {
        let (node, process) = (self.cluster.node(at), &mut self.processes[at]);
        process.watched.clear();
        for (name, history) in &self.keys {
            if let Some(reading) = node.get(&key(name)) {
                process.watched.insert(name.clone(), reading.to_value());
            }
            let known = history.known_to(node.map());
            process.reported.insert(name.clone(), known);
        }
    }
}
