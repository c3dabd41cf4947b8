//! Performs the steps of a fleet in the simulator.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use gossip_core::{Command, Event, Node, Readiness};

use super::truth::{Leave, Pod, SharedWrite};
use super::{Fleet, Step};
use crate::sim::{Action, HostId, Time};
use crate::swarm::procedure::operator::{LOSS, MAX_WAIT_INTERVALS, Operator, STAMP_GAP, Stalled};

pub(in crate::swarm::procedure) fn play(
    operator: &mut Operator<'_>,
    fleet: &Fleet,
) -> Result<(), Stalled> {
    let mut orchestrator = Orchestrator::new(operator, fleet);
    orchestrator.perform_all(&fleet.steps)?;
    orchestrator.converge()
}

pub(super) struct Orchestrator<'a, 'b> {
    /// The world, the trace, and the checks that all procedures share.
    pub(super) base: &'a mut Operator<'b>,
    pub(super) pods: BTreeMap<HostId, Pod>,
    pub(super) writes: Vec<SharedWrite>,
    /// When a pod last started or stopped.
    pub(super) last_change: Time,
    /// Whether the latest check since then found all pods in the excused wait.
    pub(super) is_excused: bool,
    fleet: &'a Fleet,
    /// The stopped pods, each with the time until which lookups list it.
    stale_records: Vec<(HostId, Time)>,
    next_lookup: Time,
}

impl<'a, 'b> Orchestrator<'a, 'b> {
    pub(super) fn new(base: &'a mut Operator<'b>, fleet: &'a Fleet) -> Self {
        base.add_distance();
        base.begin_load();
        Self {
            base,
            pods: BTreeMap::new(),
            writes: Vec::new(),
            last_change: Time::START,
            is_excused: false,
            fleet,
            stale_records: Vec::new(),
            next_lookup: Time::START,
        }
    }

    pub(super) fn perform_all(&mut self, steps: &[Step]) -> Result<(), Stalled> {
        steps.iter().try_for_each(|step| self.perform(*step))
    }

    fn perform(&mut self, step: Step) -> Result<(), Stalled> {
        self.base.note(|| step.to_string());
        match step {
            Step::Start(host) => self.start(host),
            Step::Terminate(host) => self.terminate(host),
            Step::Kill(host) => self.stop(host),
            Step::Burst(host, values) => {
                self.base.next_write = Time::NEVER;
                self.sleep(STAMP_GAP)?;
                self.burst(host, values);
                self.base.schedule_write();
            }
            Step::Sleep(time) => self.sleep(time)?,
            // The periodic checks bound both waits.
            Step::AwaitReady => {
                while !self.is_excused && self.waiting().next().is_some() {
                    self.advance(Time::NEVER)?;
                }
                self.base.excused_waits += u32::from(self.is_excused);
            }
            Step::AwaitStopped => {
                while self.pods.values().any(|pod| pod.leave.is_some()) {
                    self.advance(Time::NEVER)?;
                }
            }
        }
        Ok(())
    }

    fn start(&mut self, host: HostId) {
        self.record_holders();
        let pod = Pod {
            readiness: Readiness::Joining,
            is_ready_with_peers: false,
            waits_since: self.now(),
            inherited: self.inheritance(),
            state: BTreeMap::new(),
            confirmation: None,
            leave: None,
        };
        self.pods.insert(host, pod);
        let mut config = self.base.procedure.config.clone();
        config.seeds = self.addresses();
        let result = self.base.world.set_config(host, config);
        result.expect("fleets draw valid configurations");
        (self.last_change, self.is_excused) = (self.now(), false);
        self.act(Action::Start(host));
        self.write_state(host, "started", 0);
    }

    fn terminate(&mut self, host: HostId) {
        self.record_holders();
        let writes = self.writes.iter().enumerate();
        let held = writes.filter(|(_, write)| write.holders.contains(&host));
        let leave = Leave {
            since: self.now(),
            held: held.map(|(index, _)| index).collect(),
            ready_peers: self.ready_peers(host).collect(),
            lost_peers: BTreeSet::new(),
            is_incomplete: false,
        };
        self.pod_mut(host).leave = Some(leave);
        self.base.progress.on_interruption();
        self.act(Action::Command(host, Command::Leave));
    }

    /// Ends a pod's process, unless it has ended already.
    fn stop(&mut self, host: HostId) {
        self.record_holders();
        let Some(pod) = self.pods.remove(&host) else {
            return;
        };
        let finished = pod.leave.filter(|_| pod.readiness == Readiness::Left);
        let is_lost = finished.as_ref().is_none_or(|leave| leave.is_incomplete);
        for leave in self.leaves() {
            leave.ready_peers.remove(&host);
            leave.lost_peers.extend(is_lost.then_some(host));
        }
        self.act(Action::Crash(host));
        (self.stale_records).push((host, self.now() + self.fleet.stale_time));
        self.base.progress.on_interruption();
        (self.last_change, self.is_excused) = (self.now(), false);
        if let Some(leave) = finished {
            self.check_leave(host, &leave);
        }
    }

    /// Ends the writes and the loss, waits until all views agree, and checks the data.
    fn converge(&mut self) -> Result<(), Stalled> {
        self.base.next_write = Time::NEVER;
        self.act(Action::Mend(LOSS));
        let mut disagreements = Vec::new();
        for _ in 0..MAX_WAIT_INTERVALS {
            self.sleep(self.base.procedure.config.interval)?;
            if !self.is_excused && self.waiting().next().is_some() {
                continue;
            }
            disagreements = self.base.world.check_quiescence();
            if disagreements.is_empty() {
                break;
            }
        }
        match disagreements.is_empty() {
            true => self.check_converged(),
            false => self.base.report_all(disagreements),
        }
        Ok(())
    }

    fn sleep(&mut self, time: Duration) -> Result<(), Stalled> {
        let until = self.now() + time;
        while self.now() < until {
            self.advance(until)?;
        }
        Ok(())
    }

    /// Runs the next input, check, lookup or write, or advances time to `until`.
    fn advance(&mut self, until: Time) -> Result<(), Stalled> {
        let due = (self.base.next_check.min(self.base.next_write)).min(self.next_lookup);
        if let Some(step) = self.base.world.step(until.min(due)) {
            self.observe(step.host);
        } else if self.now() >= self.base.next_check {
            self.base.check_progress();
            self.check_waits()?;
        } else if self.now() >= self.next_lookup {
            self.look_up_seeds();
        } else if self.now() >= self.base.next_write {
            self.write_in_background();
            self.base.schedule_write();
        }
        Ok(())
    }

    /// What a headless Service lists, lowest address first: all running pods, ready or not, and
    /// recently stopped ones. The first is always running, so that one pod may start a cluster.
    fn addresses(&self) -> Vec<SocketAddr> {
        let stale = self
            .stale_records
            .iter()
            .filter(|(_, until)| self.now() < *until);
        let hosts: BTreeSet<_> = stale
            .map(|(host, _)| host)
            .chain(self.pods.keys())
            .collect();
        let listed = hosts
            .into_iter()
            .skip_while(|host| !self.pods.contains_key(host));
        listed.map(|host| host.address(0)).collect()
    }

    fn look_up_seeds(&mut self) {
        self.next_lookup = self.now() + self.fleet.lookup_period;
        for host in self.staying().collect::<Vec<_>>() {
            let seeds = self.addresses();
            self.act(Action::Command(host, Command::SetSeeds { seeds }));
        }
    }

    fn act(&mut self, action: Action) {
        if let Some(step) = self.base.world.perform(action) {
            self.observe(step.host);
        }
    }

    /// Inspects a pod after an input.
    pub(super) fn observe(&mut self, host: HostId) {
        self.base.observe_events(host);
        let mut events = self.base.world.events().iter();
        if events.any(|event| matches!(event, Event::HandOverIncomplete { .. }))
            && let Some(leave) = &mut self.pod_mut(host).leave
        {
            leave.is_incomplete = true;
        }
        let node = self.node(host);
        let readiness = node.readiness();
        let has_peers = readiness.is_ready() && node.members().nth(1).is_some();
        let pod = self.pod_mut(host);
        let had_peers = core::mem::replace(&mut pod.is_ready_with_peers, has_peers);
        let has_changed = core::mem::replace(&mut pod.readiness, readiness) != readiness;
        if has_peers && !had_peers {
            self.check_ready(host);
        }
        self.check_confirmation(host);
        if !has_changed {
            return;
        }
        self.base.note(|| format!("  {host} reports: {readiness}"));
        for leave in self.leaves() {
            leave.ready_peers.remove(&host);
        }
        match readiness {
            Readiness::Ready => {
                self.is_excused = false;
                self.write_each_kind(host);
            }
            Readiness::Left => self.stop(host),
            _ => {}
        }
    }
}

/// Views.
impl Orchestrator<'_, '_> {
    pub(super) const fn now(&self) -> Time {
        self.base.world.now()
    }

    pub(super) fn node(&self, host: HostId) -> &Node {
        self.base.world.host(host).node().expect("a running pod")
    }

    pub(super) fn pod(&self, host: HostId) -> &Pod {
        self.pods.get(&host).expect("a running pod")
    }

    pub(super) fn pod_mut(&mut self, host: HostId) -> &mut Pod {
        self.pods.get_mut(&host).expect("a running pod")
    }

    fn leaves(&mut self) -> impl Iterator<Item = &mut Leave> {
        self.pods.values_mut().filter_map(|pod| pod.leave.as_mut())
    }

    /// The running pods that have not been terminated.
    pub(super) fn staying(&self) -> impl Iterator<Item = HostId> {
        let pods = self.pods.iter().filter(|(_, pod)| pod.leave.is_none());
        pods.map(|(host, _)| *host)
    }

    /// The pods that stay and are not ready.
    pub(super) fn waiting(&self) -> impl Iterator<Item = HostId> {
        self.staying().filter(|host| !self.is_ready(*host))
    }

    pub(super) fn is_ready(&self, host: HostId) -> bool {
        (self.pods.get(&host)).is_some_and(|pod| pod.readiness.is_ready())
    }
}
