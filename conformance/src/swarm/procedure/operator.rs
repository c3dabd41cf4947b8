//! Performs the steps of a procedure in the simulator, and checks its invariants.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use gossip_core::{Command, Event, Generation, Node, NodeId, Standing, Status};
use rand_chacha::ChaCha8Rng;

use super::lookups::Lookups;
use super::outcome::{ProcedureFailure, ProcedureFinding, ProcedureOutcome};
use super::workload::{Write, held, reads};
use super::{AMPLE_LEAVE_INTERVALS, Procedure, ProcedureKind, Step, fleet, steady};
use crate::invariant::{
    Conditions, Deadline, Departure, Ledger, MissingWrite, Progress, Reads, Replica,
};
use crate::num::count;
use crate::report::panic_message;
use crate::sim::network::{Delay, Effect, Fault, FaultId, Scope};
use crate::sim::{
    Action, Disk, Durability, Finding, HostId, HostSet, Scrutiny, Seeds, Time, TrialStream, World,
};
use crate::swarm::outcome::{Line, Recording};
use crate::swarm::random::choose;
use crate::swarm::trace_text;

/// The intervals within which each wait must end. The slowest links carry the map in 20.
pub(super) const MAX_WAIT_INTERVALS: u32 = 400;

/// The intervals after an outage in which a member may still be marked down. A vote lasts twelve.
const OUTAGE_GRACE_INTERVALS: u32 = 15;

/// The time between writes at different nodes that gives the later one the higher stamp.
pub(super) const STAMP_GAP: Duration = Duration::from_millis(2);

pub(super) const LOSS: FaultId = FaultId::new(0);
const CUT: FaultId = FaultId::new(1);
const DISTANCE: FaultId = FaultId::new(2);

pub(super) fn run(procedure: &Procedure, recording: Recording) -> ProcedureOutcome {
    let mut operator = Operator::new(procedure, recording);
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| operator.play())) {
        let failure = ProcedureFailure::Panic(panic_message(&*panic));
        operator.report(operator.last_host, failure);
    }
    operator.report_all(operator.world.findings().to_vec());
    let mut timings = operator.progress.timings().clone();
    timings.merge(operator.world.event_checker().timings());
    ProcedureOutcome {
        findings: operator.findings,
        successful_leaves: operator.successful_leaves,
        incomplete_leaves: operator.incomplete_leaves,
        catch_up_time_used: timings.ratio(Deadline::CatchUp).unwrap_or(0.0),
        timings,
        ready_time_used: operator.ready_time_used,
        excused_waits: operator.excused_waits,
        longest_standstill: operator.longest_standstill,
        ended: operator.world.now(),
        steps: operator.world.steps(),
        trace: operator.world.trace_hash(),
        lines: operator.lines,
    }
}

/// A wait has timed out, which ends the run.
pub(super) struct Stalled;

pub(super) struct Operator<'a> {
    pub(super) procedure: &'a Procedure,
    pub(super) world: World,
    pub(super) rng: ChaCha8Rng,
    pub(super) ledger: Ledger,
    pub(super) progress: Progress,
    /// When progress is checked next. Never during an outage.
    pub(super) next_check: Time,
    /// Until when members may be marked down because of an outage.
    outage_grace_until: Time,
    /// When the next background write is due.
    pub(super) next_write: Time,
    /// The nodes that reported being synced after their latest input.
    synced: BTreeSet<HostId>,
    /// The resolver of each process, if seeds can move.
    lookups: BTreeMap<HostId, Lookups>,
    /// Whether the current leave has reported an incomplete hand-over.
    is_hand_over_incomplete: bool,
    pub(super) successful_leaves: u32,
    pub(super) incomplete_leaves: u32,
    pub(super) ready_time_used: f64,
    pub(super) excused_waits: u32,
    pub(super) longest_standstill: Option<Duration>,
    last_host: HostId,
    recording: Recording,
    lines: Vec<Line>,
    pub(super) findings: Vec<ProcedureFinding>,
}

/// The steps.
impl<'a> Operator<'a> {
    pub(super) fn new(procedure: &'a Procedure, recording: Recording) -> Self {
        let links = &procedure.links;
        let mut world = World::new(procedure.seed, links.delay);
        if links.has_streams {
            world.use_streams();
        }
        if procedure.kind == ProcedureKind::FleetWithoutMap {
            // Views include member state, and are cheap without shared keys.
            world.set_scrutiny(Scrutiny::Views);
            world.event_checker().relax_deadline();
        }
        for (number, seeds) in procedure.seeds.iter().enumerate() {
            let mut config = procedure.config.clone();
            config.seeds = seeds.iter().map(|seed| seed.address(0)).collect();
            let id = world.add(HostId::at(number).name().as_str(), config);
            let id = id.expect("procedures draw valid configurations");
            if procedure.has_stores {
                world.equip(id, Disk::new(Durability::Synced));
            }
        }
        Self {
            procedure,
            world,
            rng: Seeds::new(procedure.seed).trial_rng(TrialStream::ProcedureWrites),
            ledger: Ledger::default(),
            progress: Progress::new(Conditions {
                interval: procedure.config.interval,
                rtt: links.max_rtt(),
                loss: links.loss,
            }),
            next_check: Time::NEVER,
            outage_grace_until: Time::START,
            next_write: Time::NEVER,
            synced: BTreeSet::new(),
            lookups: BTreeMap::new(),
            is_hand_over_incomplete: false,
            successful_leaves: 0,
            incomplete_leaves: 0,
            ready_time_used: 0.0,
            excused_waits: 0,
            longest_standstill: None,
            last_host: HostId::at(0),
            recording,
            lines: Vec::new(),
            findings: Vec::new(),
        }
    }

    fn play(&mut self) -> Result<(), Stalled> {
        if let Some(fleet) = &self.procedure.fleet {
            return fleet::play(self, fleet);
        }
        if let Some(writes) = self.procedure.steady_writes {
            return steady::play(self, writes);
        }
        self.form_cluster()?;
        self.perform_steps()
    }

    /// Limits the links, and starts the background writes and the periodic checks.
    pub(super) fn begin_load(&mut self) {
        self.limit_links();
        self.next_check = self.world.now();
        self.schedule_write();
    }

    pub(super) fn limit_links(&mut self) {
        let links = &self.procedure.links;
        for (number, bandwidth) in links.bandwidths.iter().enumerate() {
            self.world.set_bandwidth(HostId::at(number), *bandwidth);
        }
        self.set_fault(LOSS, Scope::Everywhere, Effect::Loss(links.loss));
    }

    fn perform_steps(&mut self) -> Result<(), Stalled> {
        self.begin_load();
        let mut steps = self.procedure.steps.as_slice();
        while let [step, later @ ..] = steps {
            self.note(|| step.to_string());
            self.perform(*step, later)?;
            steps = later;
        }
        self.next_write = Time::NEVER;
        self.act(Action::Mend(LOSS));
        self.converge()
    }

    pub(super) fn add_distance(&mut self) {
        if let Some((host, delay)) = self.procedure.links.distant {
            let effect = Effect::Delay(Delay::constant(delay));
            self.set_fault(DISTANCE, Scope::Around(HostSet::one(host)), effect);
        }
    }

    /// Starts the founding members and replicates the initial map, on unlimited links.
    pub(super) fn form_cluster(&mut self) -> Result<(), Stalled> {
        self.add_distance();
        let founders: Vec<_> = (0..self.procedure.founders).map(HostId::at).collect();
        for host in &founders {
            self.start(*host);
        }
        self.converge()?;
        let load = self.procedure.load;
        for index in 0..load.keys {
            let writer = *choose(&mut self.rng, &founders);
            self.write(writer, &load.put(index));
        }
        self.converge()
    }

    fn perform(&mut self, step: Step, later: &[Step]) -> Result<(), Stalled> {
        let running = count(self.running().count());
        let has_members = |node: &Node| node.metrics().live >= running;
        match step {
            Step::Start(host) => self.start(host),
            Step::Crash(host) => {
                self.progress.on_interruption();
                self.act(Action::Crash(host));
            }
            Step::Move(host) => self.act(Action::Move(host)),
            Step::Suspend(host) => self.begin_outage(Action::Pause(host)),
            Step::Resume(host) => self.end_outage(Action::Resume(host)),
            Step::Burst(host, bytes) => self.burst(host, bytes),
            Step::Leave(host) | Step::LeaveCutOff(host) => return self.leave(host, step, later),
            Step::AwaitSynced(host) => {
                let is_done = |node: &Node| node.readiness().is_ready() && has_members(node);
                if self.incomplete_leaves > 0 {
                    self.override_stalled_sync(host, is_done)?;
                }
                return self.wait(host, step, is_done);
            }
            Step::AwaitMembers(host) => return self.wait(host, step, has_members),
            Step::Sleep(time) => self.sleep(time),
            Step::Pause(host, time) => {
                self.begin_outage(Action::Pause(host));
                self.sleep(time);
                self.end_outage(Action::Resume(host));
            }
            Step::CutOff(host, time) => {
                self.cut_off(host);
                self.sleep(time);
                self.end_outage(Action::Mend(CUT));
            }
        }
        Ok(())
    }

    fn start(&mut self, host: HostId) {
        self.ledger.on_start(host.node_id(), &self.all_reads());
        self.synced.remove(&host);
        if self.procedure.kind == ProcedureKind::SeedRestart
            && let Some(seeds) = self.procedure.seeds.get(host.position())
        {
            let lookups = Lookups::begin(&mut self.world, host, seeds);
            self.lookups.insert(host, lookups);
        }
        self.act(Action::Start(host));
    }

    /// Marks a node as synced if it reports that it waits for a member that is gone. An operator may
    /// do that only after an incomplete hand-over.
    fn override_stalled_sync(
        &mut self,
        host: HostId,
        is_done: impl Fn(&Node) -> bool,
    ) -> Result<(), Stalled> {
        let is_stalled = |node: &Node| !node.missing_map_holders().is_empty();
        let step = Step::AwaitSynced(host);
        self.wait(host, step, |node| is_done(node) || is_stalled(node))?;
        if self.world.host(host).node().is_some_and(is_stalled) {
            self.note(|| format!("mark {host} as synced"));
            self.ledger.on_override(host.node_id());
            self.act(Action::Command(host, Command::MarkSynced));
        }
        Ok(())
    }

    fn burst(&mut self, host: HostId, bytes: u64) {
        self.next_write = Time::NEVER;
        self.sleep(STAMP_GAP);
        let load = self.procedure.load;
        for _ in 0..bytes.div_ceil(load.value_size) {
            let write = load.random_put(&mut self.rng);
            self.write(host, &write);
        }
        self.schedule_write();
    }

    fn leave(&mut self, host: HostId, step: Step, later: &[Step]) -> Result<(), Stalled> {
        let is_cut_off = step == Step::LeaveCutOff(host);
        if is_cut_off {
            self.cut_off(host);
        }
        self.is_hand_over_incomplete = false;
        self.act(Action::Command(host, Command::Leave));
        self.wait(host, step, |node| node.standing() == Standing::Left)?;
        self.act(Action::Crash(host));
        self.progress.on_interruption();
        if is_cut_off {
            self.end_outage(Action::Mend(CUT));
        }

        let (now, remaining) = (self.elapsed(), self.all_reads());
        if self.is_hand_over_incomplete {
            self.incomplete_leaves += 1;
            self.ledger.waive_unreplicated(now, &remaining);
            let config = &self.procedure.config;
            if !is_cut_off && config.leave_timeout >= config.interval * AMPLE_LEAVE_INTERVALS {
                self.report(host, ProcedureFailure::HandOverFailed);
            }
            return Ok(());
        }
        self.successful_leaves += 1;
        let departure = match self.procedure.has_stores && later.contains(&Step::Start(host)) {
            true => Departure::KeepsStore,
            false => Departure::DiscardsData,
        };
        let lost = (self.ledger).check_leave(now, host.node_id(), departure, &remaining);
        self.report_missing(host, lost);
        Ok(())
    }

    /// Waits until all views agree and all nodes are synced, and checks that no write is lost.
    pub(super) fn converge(&mut self) -> Result<(), Stalled> {
        let hosts: Vec<HostId> = self.running().map(|(host, _)| host).collect();
        let mut disagreements = Vec::new();
        for _ in 0..MAX_WAIT_INTERVALS {
            self.sleep(self.procedure.config.interval);
            disagreements = self.world.check_quiescence();
            if disagreements.is_empty() {
                break;
            }
        }
        if !disagreements.is_empty() {
            self.report_all(disagreements);
            return Err(Stalled);
        }
        for (host, (_, reads)) in hosts.iter().zip(self.all_reads()) {
            let lost = self.ledger.check_converged(self.elapsed(), &reads);
            self.report_missing(*host, lost);
        }
        let mut hosts = hosts.into_iter();
        hosts.try_for_each(|host| self.perform(Step::AwaitSynced(host), &[]))
    }

    fn cut_off(&mut self, host: HostId) {
        let (scope, effect) = (Scope::Around(HostSet::one(host)), Effect::Cut);
        self.begin_outage(Action::Set(CUT, Fault { scope, effect }));
    }

    fn begin_outage(&mut self, action: Action) {
        (self.next_check, self.outage_grace_until) = (Time::NEVER, Time::NEVER);
        self.progress.on_interruption();
        self.act(action);
    }

    fn end_outage(&mut self, action: Action) {
        let now = self.world.now();
        self.next_check = now;
        self.outage_grace_until = now + self.procedure.config.interval * OUTAGE_GRACE_INTERVALS;
        self.act(action);
    }

    fn set_fault(&mut self, id: FaultId, scope: Scope, effect: Effect) {
        self.act(Action::Set(id, Fault { scope, effect }));
    }
}

/// Time and writes.
impl Operator<'_> {
    fn wait(
        &mut self,
        host: HostId,
        step: Step,
        is_done: impl Fn(&Node) -> bool,
    ) -> Result<(), Stalled> {
        let deadline = self.world.now() + self.procedure.config.interval * MAX_WAIT_INTERVALS;
        while let Some(node) = self.world.host(host).node().filter(|node| !is_done(node)) {
            if self.world.now() >= deadline {
                let (readiness, live) = (node.readiness(), node.metrics().live);
                let text = format!("{step} ({readiness}, {live} live members)");
                self.report(host, ProcedureFailure::Stalled(text));
                return Err(Stalled);
            }
            self.advance(deadline);
        }
        Ok(())
    }

    pub(super) fn sleep(&mut self, time: Duration) {
        let until = self.world.now() + time;
        while self.world.now() < until {
            self.advance(until);
        }
    }

    /// Runs the next input or background write, or advances time to `until`.
    fn advance(&mut self, until: Time) {
        if self.world.now() >= self.next_check {
            self.check_progress();
        }
        if let Some(step) = self.world.step(until.min(self.next_write)) {
            self.observe(step.host);
        } else if self.world.now() >= self.next_write {
            let nodes: Vec<_> = self.running().map(|(host, _)| host).collect();
            let host = *choose(&mut self.rng, &nodes);
            if let Some(node) = self.world.host(host).node() {
                let write = (self.procedure.load).background(self.world.now(), &mut self.rng, node);
                self.write(host, &write);
            }
            self.schedule_write();
        }
    }

    pub(super) fn schedule_write(&mut self) {
        let period = self.procedure.load.period;
        self.next_write = period.map_or(Time::NEVER, |period| self.world.now() + period);
    }

    /// Submits a write. A node that is paused, leaving or unsure of its peers may not accept it.
    fn write(&mut self, host: HostId, write: &Write) {
        let number = self.ledger.next_number();
        if self.world.ask(host, write.command(number)) == Some(Ok(())) {
            let (key, change) = (&write.key, write.change);
            self.note(|| format!("{host} accepts write {number} to {key}: {change:?}"));
            self.record_write(host, write);
        }
        self.observe(host);
    }

    pub(super) fn record_write(&mut self, host: HostId, write: &Write) {
        (self.ledger).on_write(host.node_id(), write.key.clone(), write.change);
        let (uplink, _) = self.procedure.links.rates(host);
        self.progress.on_write(host.node_id(), uplink, write.size);
    }

    pub(super) fn act(&mut self, action: Action) {
        if let Some(step) = self.world.perform(action) {
            self.observe(step.host);
        }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.world.now().since(Time::START)
    }
}

/// Observation.
impl Operator<'_> {
    pub(super) fn observe_events(&mut self, host: HostId) {
        self.last_host = host;
        for event in self.world.events().to_vec() {
            self.is_hand_over_incomplete |= matches!(event, Event::HandOverIncomplete { .. });
            self.note(|| format!("  {host} {}", trace_text::event(&event)));
            if let Event::MemberDown { id, generation, .. } = event {
                self.check_down(host, id, generation);
            }
        }
    }

    /// Inspects a node after an input.
    fn observe(&mut self, host: HostId) {
        self.observe_events(host);
        let node = self.world.host(host).node();
        if !node.is_some_and(|it| it.readiness().is_ready() || it.is_map_synced()) {
            self.synced.remove(&host);
        } else if self.synced.insert(host) {
            self.note(|| format!("  {host} is synced"));
            let reads = self.world.host(host).node().map(reads).unwrap_or_default();
            let missing = (self.ledger).check_synced(self.elapsed(), host.node_id(), &reads);
            self.report_missing(host, missing);
        }
        let lookups = self.lookups.get_mut(&host);
        if let Some(command) = lookups.and_then(|it| it.poll(&self.world, host)) {
            self.note(|| format!("  {host} finds a seed at a new address"));
            self.act(Action::Command(host, command));
        }
    }

    pub(super) fn check_progress(&mut self) {
        let replicas = self.running().map(|(host, node)| {
            let (uplink, downlink) = self.procedure.links.rates(host);
            let sources = node.members().filter(|member| {
                let is_live = matches!(member.status(), Status::Up | Status::Suspect);
                is_live && member.id() != node.id() && is_staying(node)
            });
            Replica {
                id: node.id(),
                uplink,
                downlink,
                reads: reads(node),
                held: held(node),
                sources: sources.map(|member| member.id()).collect(),
                is_leaving: !is_staying(node),
            }
        });
        let replicas: Vec<Replica> = replicas.collect();
        self.next_check = self.world.now() + self.procedure.config.interval;
        if let Some((id, slow)) = self.progress.check(self.elapsed(), &self.ledger, &replicas)
            && let Some(host) = self.world.host_of(id)
        {
            self.report(host, ProcedureFailure::Slow(slow));
        }
    }

    /// Reports a verdict against a process that is running, unless an outage explains it.
    fn check_down(&mut self, observer: HostId, id: NodeId, generation: Generation) {
        let is_victim =
            |node: &Node| node.id() == id && node.generation() == generation && is_staying(node);
        let victim = self.running().find(|(_, node)| is_victim(node));
        if let Some((member, _)) = victim
            && self.world.now() >= self.outage_grace_until
        {
            self.report(observer, ProcedureFailure::MarkedDown(member));
        }
    }

    /// The nodes that are running or paused.
    pub(super) fn running(&self) -> impl Iterator<Item = (HostId, &Node)> {
        let hosts = self.world.hosts().iter();
        hosts.filter_map(|host| Some((host.id(), host.node()?)))
    }

    fn all_reads(&self) -> Vec<(NodeId, Reads)> {
        let nodes = self.running();
        nodes.map(|(_, node)| (node.id(), reads(node))).collect()
    }

    pub(super) fn report(&mut self, host: HostId, failure: ProcedureFailure) {
        let at = self.world.now();
        self.note(|| format!("FAILURE at {host}: {failure:?}"));
        self.findings.push(ProcedureFinding { at, host, failure });
    }

    pub(super) fn report_missing(&mut self, host: HostId, missing: Option<MissingWrite>) {
        if let Some(write) = missing {
            self.report(host, ProcedureFailure::Missing(write));
        }
    }

    pub(super) fn report_all(&mut self, findings: Vec<Finding>) {
        let findings = findings.into_iter().map(|finding| ProcedureFinding {
            at: finding.at,
            host: finding.host,
            failure: ProcedureFailure::Invariant(finding.violation),
        });
        self.findings.extend(findings);
    }

    pub(super) fn note(&mut self, text: impl FnOnce() -> String) {
        if self.recording == Recording::On {
            let (at, text) = (self.world.now(), self.procedure.with_names(&text()));
            self.lines.push(Line { at, text });
        }
    }
}

fn is_staying(node: &Node) -> bool {
    matches!(node.standing(), Standing::Joining | Standing::Up)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// The failures when a fault that the operator does not know of begins before a burst of writes.
    fn failures(effect: Effect) -> Vec<ProcedureFailure> {
        let mut procedure = (1..)
            .map(Procedure::draw)
            .find(|it| it.founders == 2)
            .unwrap();
        (procedure.load.keys, procedure.load.value_size) = (1, 5000);
        (procedure.load.period, procedure.links.loss) = (None, 0.0);
        procedure.steps = vec![Step::Burst(HostId::at(0), 10_000)];
        let mut operator = Operator::new(&procedure, Recording::Off);
        assert!(operator.form_cluster().is_ok());
        operator.set_fault(FaultId::new(99), Scope::Everywhere, effect);
        let _ = operator.perform_steps();
        operator.findings.into_iter().map(|it| it.failure).collect()
    }

    #[test]
    fn a_transfer_that_stalls_between_live_members_is_reported() {
        assert_eq!(failures(Effect::Loss(0.0)), []);
        // Heartbeats pass, but no part of a value does.
        let found = failures(Effect::Longer(300));
        assert_matches!(found[0], ProcedureFailure::Slow(_), "{found:?}");
    }

    #[test]
    fn a_member_that_is_marked_down_without_a_planned_outage_is_reported() {
        let found = failures(Effect::Cut);
        let is_verdict = matches!(found[0], ProcedureFailure::MarkedDown(_));
        assert!(is_verdict, "{found:?}");
    }
}
