//! Plays a trial in the simulator and checks its invariants.

mod impaired_crash;
mod roll_call;

use core::time::Duration;
use std::panic::{AssertUnwindSafe, catch_unwind};

use gossip_core::Command;

use crate::invariant::{Deadline, MapViolation, Timings, Violation};
use crate::num::{count, narrow};
use crate::report::panic_message;
use crate::sim::network::{Effect, Fault, FaultId, Links, Scope};
use crate::sim::{
    Action, Disk, Finding, Host, HostId, PendingDetection, Refusals, Scrutiny, Seeds, Step, Time,
    World,
};
use crate::swarm::equal_reads::EqualReads;
use crate::swarm::final_crash::FinalCrash;
use crate::swarm::hosts::Liveness;
use crate::swarm::outcome::{Exploration, Failure, Line, Recording};
use crate::swarm::sustained::{LatencyTracker, Sustained, stepping_time};
use crate::swarm::trace_text::with_names;
use crate::swarm::trial::Trial;
use crate::swarm::{Target, capacity, final_crash, links, trace_text};

/// The intervals for which a cluster must stay converged.
const STABLE_INTERVALS: u32 = 5;

/// The intervals for which a trial without liveness checks runs after the last fault.
const SAFETY_INTERVALS: u32 = 30;

/// The maximum number of inputs per node and interval. A write causes a few, a catch-up hundreds,
/// and a message storm thousands.
const MAX_INPUTS_PER_INTERVAL: u64 = 5000;

pub(super) fn run(trial: &Trial, recording: Recording) -> (Exploration, Timings) {
    let mut player = Player::new(trial, recording);
    let panicked = catch_unwind(AssertUnwindSafe(|| player.play(trial)));
    let failure = match panicked {
        Err(panic) => Some(Failure::Panic(panic_message(&*panic))),
        Ok(()) if player.findings.is_empty() => None,
        Ok(()) => Some(Failure::Violations(player.findings)),
    };
    if trial.liveness != Liveness::None {
        player.timings.merge(player.world.event_checker().timings());
    }
    let exploration = Exploration {
        failure,
        rest: player.rest,
        told: player.detection_time,
        ended: player.world.now(),
        steps: player.world.steps(),
        trace: player.world.trace_hash(),
        lines: player.lines,
    };
    (exploration, player.timings)
}

struct Player {
    world: World,
    recording: Recording,
    lines: Vec<Line>,
    findings: Vec<Finding>,
    rest: Option<Duration>,
    detection_time: Option<Duration>,
    timings: Timings,
    input_rate: InputRate,
}

/// Counts the inputs within the current interval.
struct InputRate {
    interval: Duration,
    limit: u64,
    began: Time,
    inputs: u64,
}

impl InputRate {
    fn of(trial: &Trial) -> Self {
        Self {
            interval: trial.config.interval,
            limit: MAX_INPUTS_PER_INTERVAL.saturating_mul(count(trial.hosts)),
            began: Time::default(),
            inputs: 0,
        }
    }

    /// Counts an input. Returns a violation if the rate exceeds the limit.
    fn note(&mut self, at: Time) -> Option<Violation> {
        if at.since(self.began) >= self.interval {
            (self.began, self.inputs) = (at, 0);
        }
        self.inputs = self.inputs.saturating_add(1);
        let (inputs, limit) = (self.inputs, self.limit);
        (inputs > limit).then_some(Violation::Storm { inputs, limit })
    }
}

impl Player {
    fn new(trial: &Trial, recording: Recording) -> Self {
        let mut world = World::new(trial.seed, trial.delay);
        world.set_scrutiny(Scrutiny::Views);
        world.event_checker().relax_deadline();
        world.set_answers(Some(trial.answers.clone()));
        for host in 0..trial.hosts {
            let id = world
                .add(HostId::at(host).name().as_str(), trial.config_of(host))
                .expect("the configuration of a trial is valid");
            if let Some(own) = trial.host_settings.get(host) {
                world.set_map_step(id, own.map_step);
                world.set_sleeps(id, own.sleeps);
                world.build_without(id, &own.omitted);
                world.set_large_datagrams(id, own.large_datagrams);
                world.set_shape(id, own.shape);
                world.set_stale_dns(id, own.stale_dns_until.unwrap_or(Time::START));
            }
            if trial.config.trust_refusals {
                let refusals = match host % 4 {
                    1 => Refusals::Always,
                    3 => Refusals::Never,
                    _ => Refusals::WhileStopped,
                };
                world.set_refusals(id, refusals);
            }
            if let Some(durability) = trial.disks {
                world.equip(id, Disk::new(durability));
            }
        }
        world.set_topology(trial.topology.clone());
        Self {
            world,
            recording,
            lines: Vec::new(),
            findings: Vec::new(),
            rest: None,
            detection_time: None,
            timings: Timings::default(),
            input_rate: InputRate::of(trial),
        }
    }

    fn play(&mut self, trial: &Trial) {
        for (at, action) in trial.script() {
            self.run(at);
            self.perform(action);
        }
        self.run(trial.ends);
        if trial.liveness == Liveness::None {
            return self.check_safety();
        }
        self.converge(trial.convergence_timeout());
        if self.findings.is_empty() && trial.roll_call {
            self.check_queries();
        }
        if trial.liveness == Liveness::Eventual {
            return;
        }
        if let Some(sustained) = &trial.sustained
            && self.findings.is_empty()
        {
            self.check_sustained_load(trial, sustained);
            let rest = self.rest;
            self.converge(trial.convergence_timeout());
            self.rest = rest;
        }
        if let Some(missing) = trial.links
            && self.findings.is_empty()
        {
            self.check_broken_links(trial, missing);
            let rest = self.rest;
            self.converge(trial.convergence_timeout());
            self.rest = rest;
        }
        if let Some(death) = &trial.last_death
            && self.findings.is_empty()
        {
            self.check_final_crash(trial, death);
        }
        if let Some(crash) = &trial.impaired_crash
            && self.findings.is_empty()
        {
            self.check_impaired_crash(crash);
        }
    }

    /// Runs the healed cluster for a while without expecting it to converge.
    fn check_safety(&mut self) {
        let mut equal_reads = EqualReads::default();
        for elapsed in 0..SAFETY_INTERVALS * 2 {
            self.findings.extend(equal_reads.check(&self.world));
            let is_done = elapsed >= SAFETY_INTERVALS && !equal_reads.is_pending();
            if is_done || !self.findings.is_empty() {
                break;
            }
            self.run(self.world.now() + self.input_rate.interval);
        }
        // This check presumes that every node learns the others' verdicts within a few rounds.
        let needs_liveness = |one: &Finding| matches!(one.violation, Violation::DeadToldUp { .. });
        let found = self.world.findings().iter();
        self.findings
            .extend(found.filter(|one| !needs_liveness(one)).cloned());
    }

    /// Crashes one more node, and checks that all others report it in time.
    fn check_final_crash(&mut self, trial: &Trial, death: &FinalCrash) {
        self.run(self.world.now() + death.quiet);
        let Some(victim) = final_crash::victim(&self.world, trial.seed) else {
            return;
        };
        let mut pending = PendingDetection::of(&self.world, victim, Duration::ZERO);
        let bound = death.bound * pending.timeout_factor(&self.world);
        let died = self.world.now();
        self.perform(Action::Crash(victim));
        while !pending.by().is_empty()
            && let Some(step) = self.step(died + bound * Deadline::MAX_RATIO)
        {
            if pending.observe(&self.world, step) {
                self.detection_time = Some(step.at.since(died));
            }
        }
        let at = self.world.now();
        let about = pending.about();
        let ago = at.since(died);
        self.timings.record(Deadline::CrashDetection, ago, bound);
        self.findings
            .extend(pending.by().iter().map(|host| Finding {
                at,
                host: *host,
                violation: Violation::DeathUntold { about, ago },
            }));
    }

    /// Breaks links for a long time, and checks that views stabilise.
    fn check_broken_links(&mut self, trial: &Trial, missing: Links) {
        let site = |host: usize| narrow(trial.places.get(host).copied().unwrap_or(0));
        let faults = missing.faults(trial.hosts, site, Seeds::new(trial.seed));
        let ids = || (0..narrow(trial.hosts)).map(|number| FaultId::new(u32::MAX - 1 - number));
        for (id, fault) in ids().zip(faults) {
            self.world.perform(Action::Set(id, fault));
        }
        let interval = trial.config.interval;
        let settling = interval.saturating_mul(links::SETTLE_INTERVALS);
        let stable = interval.saturating_mul(links::STABLE_INTERVALS);
        let mut settled = self.world.now() + settling;
        let (mut first_removal, mut has_resettled) = (None, false);
        let mut writer = 0;
        while self.world.now() < settled + stable {
            let next = (settled + stable).min(self.world.now() + interval);
            while let Some(step) = self.step(next) {
                if links::has_removal(&self.world) {
                    first_removal.get_or_insert(step.at);
                }
                if step.at < settled {
                    continue;
                }
                let changes = links::changes(&self.world, step);
                match first_removal.filter(|_| !changes.is_empty() && !has_resettled) {
                    // The early removal of a dead member may change views once (rule F50).
                    Some(at) if step.at < at + settling => {
                        (settled, has_resettled) = (at + settling, true);
                    }
                    _ => self.findings.extend(changes),
                }
            }
            if !self.findings.is_empty() {
                break;
            }
            // An update from a member must not change its status in any view.
            writer = (writer + 1) % trial.hosts;
            let host = HostId::at(writer);
            for command in links::update(&self.world, host, next) {
                if let Some(step) = self.world.perform(Action::Command(host, command)) {
                    self.note_events(step);
                }
            }
        }
        for id in ids() {
            self.world.perform(Action::Mend(id));
        }
    }

    /// Runs a sustained load on a connected, lossy network, and checks the replication latency.
    fn check_sustained_load(&mut self, trial: &Trial, sustained: &Sustained) {
        let truth = self.world.truth();
        let hosts = self.world.hosts().iter();
        let live = hosts.filter(|host| truth.is_live(host.node_id()));
        let needs_map = matches!(sustained.writes.to, Target::Map(_));
        let live = live.filter(|host| host.has_map() || !needs_map);
        let live: Vec<HostId> = live.map(Host::id).collect();
        // No episode uses this id.
        let fault = FaultId::new(u32::MAX);
        let lossy = Fault {
            scope: Scope::Everywhere,
            effect: Effect::Loss(sustained.loss),
        };
        self.world.perform(Action::Set(fault, lossy));
        let bound = sustained.bound + stepping_time(&self.world);
        let mut tracker = LatencyTracker::new(bound, live.clone());
        let begins = self.world.now();
        for (after, writer, command) in sustained.writes.within(sustained.lasts, &live) {
            self.read(&mut tracker, begins + after);
            if self.recording == Recording::On {
                self.note(
                    begins + after,
                    &Action::Command(writer, command.clone()).to_string(),
                );
            }
            let to = sustained.writes.to;
            let key = match &command {
                Command::Put { key, .. }
                | Command::Delete { key }
                | Command::Resolve { key, .. } => Some(key.clone()),
                _ => None,
            };
            let before = LatencyTracker::own_position(&self.world, writer, to);
            let accepted = self.world.ask(writer, command);
            self.note_events(Step {
                at: self.world.now(),
                host: writer,
            });
            if matches!(accepted, Some(Ok(()))) {
                tracker.wrote(&self.world, writer, to, key, before);
            }
            if tracker.late.is_some() {
                break;
            }
        }
        let until = self.world.now() + bound * Deadline::MAX_RATIO + trial.config.interval;
        while !tracker.is_all_read() && tracker.late.is_none() && self.world.now() < until {
            let next = self.world.now() + trial.config.interval / 4;
            self.read(&mut tracker, next);
        }
        self.world.perform(Action::Mend(fault));
        let found = tracker.finish(&self.world, sustained, &mut self.timings);
        self.findings.extend(found);
    }

    fn read(&mut self, tracker: &mut LatencyTracker, until: Time) {
        while let Some(step) = self.step(until) {
            tracker.observe(&self.world, step.host);
        }
    }

    /// Gives the cluster this much time to converge. Maps that together exceed what a node accepts
    /// have to report that, and to converge once their keys are deleted.
    fn converge(&mut self, within: Duration) {
        let mut wrong = self.await_quiescence(within);
        let differs =
            |one: &Finding| matches!(one.violation, Violation::Map(MapViolation::Differs { .. }));
        if wrong.iter().any(differs) && capacity::is_overflow_reported(&self.world) {
            for action in capacity::delete_all(&self.world) {
                self.perform(action);
            }
            wrong = self.await_quiescence(within);
        }
        self.findings.extend_from_slice(self.world.findings());
        self.findings.extend(wrong);
    }

    /// Runs until the cluster has converged and stayed so. Returns the violations that remain after
    /// `within`.
    fn await_quiescence(&mut self, within: Duration) -> Vec<Finding> {
        let interval = self.input_rate.interval;
        let within = within + stepping_time(&self.world);
        let ended = self.world.now();
        let mut stable = 0;
        let mut wrong = Vec::new();
        let mut equal_reads = EqualReads::default();
        while self.world.now() < ended + within {
            wrong = self.world.check_quiescence();
            let reads_differ = |one: &Finding| {
                matches!(
                    one.violation,
                    Violation::Map(MapViolation::ReadsDiffer { .. })
                )
            };
            if equal_reads.is_pending() || wrong.iter().any(reads_differ) {
                let lasting = equal_reads.check(&self.world);
                if !lasting.is_empty() {
                    (stable, wrong) = (0, lasting);
                    break;
                }
            }
            stable = if wrong.is_empty() { stable + 1 } else { 0 };
            if stable == 1 {
                self.rest = Some(self.world.now().since(ended));
            }
            if stable > STABLE_INTERVALS {
                break;
            }
            self.run(self.world.now() + interval);
        }
        if stable <= STABLE_INTERVALS {
            self.rest = None;
        }
        wrong
    }

    fn perform(&mut self, action: Action) {
        if self.recording == Recording::On {
            self.note(self.world.now(), &action.to_string());
        }
        if let Some(step) = self.world.perform(action) {
            self.note_events(step);
        }
    }

    fn run(&mut self, until: Time) {
        while self.step(until).is_some() {}
    }

    /// Runs the next step, unless a message storm has been found.
    fn step(&mut self, until: Time) -> Option<Step> {
        if self
            .findings
            .iter()
            .any(|finding| matches!(finding.violation, Violation::Storm { .. }))
        {
            return None;
        }
        let step = self.world.step(until)?;
        self.note_events(step);
        let storm = self.input_rate.note(step.at);
        self.findings.extend(storm.map(|violation| Finding {
            at: step.at,
            host: step.host,
            violation,
        }));
        Some(step)
    }

    fn note_events(&mut self, step: Step) {
        if self.recording == Recording::Off {
            return;
        }
        let events = self.world.events().iter();
        let lines: Vec<String> = events
            .map(|event| format!("  {} {}", step.host, trace_text::event(event)))
            .collect();
        for text in lines {
            self.note(step.at, &text);
        }
    }

    fn note(&mut self, at: Time, text: &str) {
        let hosts = self.world.hosts().iter();
        let text = with_names(text, hosts.map(|host| (host.node_id(), host.id())));
        self.lines.push(Line { at, text });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceeding_the_input_limit_within_one_interval_is_a_storm() {
        let mut input_rate = InputRate {
            interval: Duration::from_secs(1),
            limit: 3,
            began: Time::default(),
            inputs: 0,
        };
        let at = |millis: u64| Time::from_nanos(millis * 1_000_000);
        let storms: Vec<bool> = [0, 10, 20, 1000, 1010, 1020, 1030, 2000]
            .map(|millis| input_rate.note(at(millis)).is_some())
            .into();
        let expected = [false, false, false, false, false, false, true, false];
        assert_eq!(storms, expected);
    }
}
