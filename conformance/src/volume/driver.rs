//! The event loop of all nodes, and the schedule of faults.

use gossip_core::{Command, Event};
use rand_chacha::ChaCha8Rng;

use super::checker::Checker;
use super::cluster::Cluster;
use super::host::Host;
use super::network::{Datagram, Network};
use super::{Outcome, Soak};
use crate::sim::{Seeds, Stream, between};

/// How long operations run in a healthy cluster between two faults.
const HEALTHY_MS: u64 = 20_000;

/// How long operations run before a fault, so that it interrupts some.
const LEAD_IN_MS: u64 = 1000;

/// The maximum duration of a fault. Members are marked down after about a third of it.
const MAX_FAULT_MS: u64 = 12_000;

/// The time that a whole cluster gets to work off its backlog before it counts as healthy.
const BACKLOG_MS: u64 = 3000;

/// The time limit for leaving, recovering and settling.
const MAX_WAIT_MS: u64 = 120_000;

/// The time between two checks of a condition that the driver waits for.
const POLL_MS: u64 = 100;

/// The time between two commits of each store, and two updates of each wall clock.
const HOUSEKEEPING_MS: u64 = 1000;

/// The run cannot continue. The cause has been reported.
struct Aborted;

pub(super) struct Driver<C> {
    checker: C,
    cluster: Cluster,
    network: Network,
    plan: ChaCha8Rng,
    buffer: Vec<u8>,
    operations: u64,
    operations_per_ms: u32,
    is_paused: bool,
    offered: u64,
    accepted: u64,
    crashes: u64,
    replacements: u64,
    partitions: u64,
    cut_links: u64,
}

impl<C: Checker> Driver<C> {
    pub(super) fn run(soak: &Soak, checker: C) -> Outcome {
        let seeds = Seeds::new(soak.seed);
        let mut driver = Self {
            checker,
            cluster: Cluster::new(soak.config.clone(), seeds),
            network: Network::new(seeds.rng(Stream::Network)),
            plan: seeds.rng(Stream::Plan),
            buffer: vec![0; usize::from(soak.config.max_datagram)],
            operations: soak.operations,
            operations_per_ms: soak.operations_per_ms.max(1),
            is_paused: true,
            offered: 0,
            accepted: 0,
            crashes: 0,
            replacements: 0,
            partitions: 0,
            cut_links: 0,
        };
        // The cause of an abort is among the violations.
        let (Ok(()) | Err(Aborted)) = driver.play();
        driver.into_outcome()
    }

    fn into_outcome(self) -> Outcome {
        let mut counts = vec![("operations", self.accepted)];
        counts.extend(self.checker.counts());
        counts.extend([
            ("crashes", self.crashes),
            ("replacements", self.replacements),
            ("partitions", self.partitions),
            ("cut_links", self.cut_links),
            ("virtual_s", self.cluster.now_ms / 1000),
        ]);
        counts.extend(self.network.counts());
        let violations = self.cluster.violations;
        Outcome { counts, violations }
    }

    fn play(&mut self) -> Result<(), Aborted> {
        for host in Host::ALL {
            self.start(host);
        }
        self.recover()?;
        for round in 0_u64.. {
            let accepted_before = self.accepted;
            self.is_paused = false;
            self.pass(HEALTHY_MS);
            self.settle()?;
            // Without progress, the run would never end. The rejections have been reported.
            if self.accepted == self.operations || self.accepted == accepted_before {
                break;
            }
            self.is_paused = false;
            self.pass(LEAD_IN_MS);
            self.cluster.healthy_since_ms = None;
            self.inject_fault(round)?;
            self.recover()?;
        }
        Ok(())
    }

    /// Injects the round's fault, and ends it. The kinds take turns, so a short run has them all.
    fn inject_fault(&mut self, round: u64) -> Result<(), Aborted> {
        // Half of the faults are too short to be detected.
        let max_ms = match between(&mut self.plan, 0, 1) {
            0 => MAX_FAULT_MS,
            _ => MAX_FAULT_MS / 20,
        };
        let duration_ms = between(&mut self.plan, 1, max_ms);
        let any = Host::of(between(&mut self.plan, 0, 2));
        let restarted = Host::of(between(&mut self.plan, 1, 2));
        match round % 4 {
            0 => self.crash(restarted, duration_ms),
            1 => {
                self.partitions += 1;
                self.cut(&[(any, any.next()), (any, any.next().next())], duration_ms);
            }
            2 => self.replace(restarted, duration_ms)?,
            _ => {
                self.cut_links += 1;
                self.cut(&[(any, any.next())], duration_ms);
            }
        }
        Ok(())
    }

    /// Kills a process just after a flush, so that none of its writes may be lost.
    fn crash(&mut self, host: Host, downtime_ms: u64) {
        self.crashes += 1;
        self.cluster.persist(host);
        self.cluster.processes[host] = None;
        self.checker.on_crash(host);
        self.pass(downtime_ms);
        self.start(host);
    }

    /// Lets a node leave, and starts it again with an empty disk.
    fn replace(&mut self, host: Host, downtime_ms: u64) -> Result<(), Aborted> {
        self.replacements += 1;
        if let Err(error) = self.cluster.command(host, Command::Leave) {
            let details = format_args!("{host:?}: {error}");
            self.cluster.report("a node refused to leave", details);
        }
        self.wait("a node did not finish leaving", |driver| {
            driver.cluster.node(host).map(|_| format!("{host:?}"))
        })?;
        self.cluster.erase_disk(host);
        self.pass(downtime_ms);
        self.start(host);
        Ok(())
    }

    fn cut(&mut self, links: &[(Host, Host)], duration_ms: u64) {
        self.network.cut.extend(links);
        self.pass(duration_ms);
        self.network.cut.clear();
    }

    fn start(&mut self, host: Host) {
        self.cluster.start(host);
        self.checker.on_start(&self.cluster, host);
    }

    /// Waits until the cluster is healthy.
    fn recover(&mut self) -> Result<(), Aborted> {
        // A verdict that was under way when the fault ended can break up a whole cluster again.
        let mut whole_since_ms = self.cluster.now_ms;
        self.wait("the cluster did not recover", |driver| {
            let now_ms = driver.cluster.now_ms;
            if !driver.cluster.is_whole() {
                whole_since_ms = now_ms;
            }
            let is_recovering = now_ms < whole_since_ms + BACKLOG_MS;
            is_recovering.then(|| "a node is not ready, or not up in every view".to_owned())
        })?;
        self.cluster.healthy_since_ms = Some(self.cluster.now_ms);
        Ok(())
    }

    /// Pauses the operations until all their results are there.
    fn settle(&mut self) -> Result<(), Aborted> {
        self.is_paused = true;
        self.wait("a result is missing or wrong", |driver| {
            driver.checker.outstanding(&driver.cluster)
        })
    }

    /// Runs until `obstacle` returns `None`, and reports `what` if that takes too long.
    fn wait(
        &mut self,
        what: &'static str,
        mut obstacle: impl FnMut(&Self) -> Option<String>,
    ) -> Result<(), Aborted> {
        let deadline_ms = self.cluster.now_ms + MAX_WAIT_MS;
        while let Some(details) = obstacle(self) {
            if self.cluster.now_ms >= deadline_ms {
                self.cluster.report(what, format_args!("{details}"));
                return Err(Aborted);
            }
            self.pass(POLL_MS);
        }
        Ok(())
    }

    fn pass(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms {
            self.tick();
        }
    }

    fn tick(&mut self) {
        self.cluster.now_ms += 1;
        for Datagram { from, to, payload } in self.network.advance() {
            if let Some(process) = &mut self.cluster.processes[to] {
                let now = process.instant(self.cluster.now_ms);
                process.node.handle_datagram(now, from.address(), &payload);
                self.drain(to);
            }
        }
        if !self.is_paused {
            self.issue();
        }
        self.checker.on_tick(&mut self.cluster);
        for host in Host::ALL {
            if self.cluster.now_ms.is_multiple_of(HOUSEKEEPING_MS) {
                self.cluster.persist(host);
                let wall = self.cluster.wall();
                // Only a node that has stopped or is leaving rejects it.
                let _ = self.cluster.command(host, Command::SetWallClock { wall });
            }
            self.handle_timeout(host);
            self.drain(host);
        }
    }

    fn issue(&mut self) {
        let left = self.operations - self.accepted;
        for _ in 0..left.min(self.operations_per_ms.into()) {
            let is_accepted = self.checker.issue(&mut self.cluster, self.offered);
            self.offered += 1;
            self.accepted += u64::from(is_accepted);
        }
    }

    fn handle_timeout(&mut self, host: Host) {
        let Some(process) = &mut self.cluster.processes[host] else {
            return;
        };
        let now = process.instant(self.cluster.now_ms);
        if process.node.poll_timeout().is_some_and(|due| due <= now) {
            process.node.handle_timeout(now);
        }
    }

    /// Takes a node's events and datagrams. Stops its process once it has left.
    fn drain(&mut self, host: Host) {
        let mut has_left = false;
        while let Some(event) = self.poll_event(host) {
            match event {
                Event::LeaveCompleted => has_left = true,
                Event::Lagged | Event::HandOverIncomplete { .. } | Event::MapDropped { .. } => {
                    let details = format_args!("{host:?}: {event:?}");
                    self.cluster.report("a node lost events or data", details);
                }
                _ => self.checker.on_event(&mut self.cluster, host, event),
            }
        }
        let Some(process) = &mut self.cluster.processes[host] else {
            return;
        };
        let now = process.instant(self.cluster.now_ms);
        while let Some(transmit) = process.node.poll_transmit(now, &mut self.buffer) {
            if let Some(to) = Host::at(transmit.to) {
                let payload = transmit.payload.to_vec();
                let from = host;
                self.network.send(Datagram { from, to, payload });
            }
        }
        if has_left {
            self.cluster.processes[host] = None;
        }
    }

    fn poll_event(&mut self, host: Host) -> Option<Event> {
        self.cluster.processes[host].as_mut()?.node.poll_event()
    }
}
