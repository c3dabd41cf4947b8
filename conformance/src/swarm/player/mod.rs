//! Plays a trial in the simulator and checks its invariants.

mod roll_call;

use core::time::Duration;
use std::panic::{AssertUnwindSafe, catch_unwind};

use gossip_core::{Command, Key, Value};

use crate::invariant::{MapViolation, Violation};
use crate::num::{count, narrow};
use crate::sim::network::{Effect, Fault, FaultId, Links, Scope};
use crate::sim::{Action, Disk, Finding, Host, HostId, Scrutiny, Seeds, Step, Time, Untold, World};
use crate::swarm::equal_reads::EqualReads;
use crate::swarm::hosts::Liveness;
use crate::swarm::last_death::LastDeath;
use crate::swarm::outcome::{Exploration, Failure, Line, Recording, panic_message};
use crate::swarm::plan::Plan;
use crate::swarm::sustained::{Reading, Sustained};
use crate::swarm::trace_text::with_names;
use crate::swarm::trial::Trial;
use crate::swarm::{capacity, last_death, links, trace_text};

/// Intervals for which it must then stay well.
const STAYS: u32 = 5;

/// The intervals for which a trial without liveness checks runs after the last fault.
const SAFETY_INTERVALS: u32 = 30;

/// How many inputs each node may be given within an interval. A write brings some datagrams, a node that is far behind
/// some hundred, a storm thousands.
const MOST_INPUTS: u64 = 5000;

pub(super) fn run(trial: &Trial, recording: Recording) -> Exploration {
    let mut player = Player::new(trial, recording);
    let panicked = catch_unwind(AssertUnwindSafe(|| player.play(trial)));
    let failure = match panicked {
        Err(panic) => Some(Failure::Panic(panic_message(&*panic))),
        Ok(()) if player.findings.is_empty() => None,
        Ok(()) => Some(Failure::Violations(player.findings)),
    };
    Exploration {
        failure,
        rest: player.rest,
        told: player.told,
        ended: player.world.now(),
        steps: player.world.steps(),
        trace: player.world.trace_hash(),
        lines: player.lines,
    }
}

struct Player {
    world: World,
    recording: Recording,
    lines: Vec<Line>,
    findings: Vec<Finding>,
    rest: Option<Duration>,
    told: Option<Duration>,
    pace: Pace,
}

/// How many inputs there have been within an interval.
struct Pace {
    interval: Duration,
    limit: u64,
    began: Time,
    inputs: u64,
}

impl Pace {
    fn of(plan: &Plan) -> Self {
        Self {
            interval: plan.config.interval,
            limit: MOST_INPUTS.saturating_mul(count(plan.hosts)),
            began: Time::default(),
            inputs: 0,
        }
    }

    /// Counts an input. Returns what is wrong with the pace.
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
        let plan = &trial.plan;
        let mut world = World::new(plan.seed, plan.delay);
        world.set_scrutiny(Scrutiny::Views);
        world.set_answers(Some(plan.answers.clone()));
        for host in 0..plan.hosts {
            let id = world
                .add(HostId::at(host).name().as_str(), trial.config_of(host))
                .expect("plans draw configurations that work");
            if let Some(own) = trial.hosts.get(host) {
                world.set_map_step(id, own.map_step);
                world.set_shape(id, own.shape);
                world.set_stale_dns(id, own.stale_dns_until.unwrap_or(Time::START));
            }
            if let Some(durability) = plan.disks {
                world.equip(id, Disk::new(durability));
            }
        }
        Self {
            world,
            recording,
            lines: Vec::new(),
            findings: Vec::new(),
            rest: None,
            told: None,
            pace: Pace::of(plan),
        }
    }

    fn play(&mut self, trial: &Trial) {
        let plan = &trial.plan;
        for (at, action) in plan.script() {
            self.run(at);
            self.perform(action);
        }
        self.run(plan.ends);
        if trial.liveness == Liveness::None {
            return self.check_safety();
        }
        self.come_to_rest(plan.rest());
        // On a plain network this would shift the rest of the run, which regression seeds rely on.
        if self.findings.is_empty() && !trial.network_features().is_empty() {
            self.call_roll();
        }
        if trial.liveness == Liveness::Eventual {
            return;
        }
        if let Some(sustained) = &plan.sustained
            && self.findings.is_empty()
        {
            self.keep_up(plan, sustained);
            let rest = self.rest;
            self.come_to_rest(plan.rest());
            self.rest = rest;
        }
        if let Some(missing) = plan.links
            && self.findings.is_empty()
        {
            self.miss(plan, missing);
            let rest = self.rest;
            self.come_to_rest(plan.rest());
            self.rest = rest;
        }
        if let Some(death) = &plan.last_death
            && self.findings.is_empty()
        {
            self.die(plan, death);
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
            self.run(self.world.now() + self.pace.interval);
        }
        // This check presumes that every node learns the others' verdicts within a few rounds.
        let needs_liveness = |one: &Finding| matches!(one.violation, Violation::DeadToldUp { .. });
        let found = self.world.findings().iter();
        self.findings
            .extend(found.filter(|one| !needs_liveness(one)).cloned());
    }

    /// Has one more node die, and checks when that is told.
    fn die(&mut self, plan: &Plan, death: &LastDeath) {
        self.run(self.world.now() + death.quiet);
        let Some(victim) = last_death::victim(&self.world, plan.seed) else {
            return;
        };
        let mut untold = Untold::of(&self.world, victim, Duration::ZERO);
        let bound = death.bound * untold.patience(&self.world);
        let died = self.world.now();
        self.perform(Action::Crash(victim));
        while !untold.by().is_empty()
            && let Some(step) = self.step(died + bound)
        {
            if untold.look(&self.world, step) {
                self.told = Some(step.at.since(died));
            }
        }
        let at = self.world.now();
        let about = untold.about();
        let ago = at.since(died);
        self.findings.extend(untold.by().iter().map(|host| Finding {
            at,
            host: *host,
            violation: Violation::DeathUntold { about, ago },
        }));
    }

    /// Has links go missing for long, and checks that views cease to change.
    fn miss(&mut self, plan: &Plan, missing: Links) {
        let site = |host: usize| narrow(plan.places.get(host).copied().unwrap_or(0));
        let faults = missing.faults(plan.hosts, site, Seeds::new(plan.seed));
        let ids = || (0..narrow(plan.hosts)).map(|number| FaultId::new(u32::MAX - 1 - number));
        for (id, fault) in ids().zip(faults) {
            self.world.perform(Action::Set(id, fault));
        }
        let interval = plan.config.interval;
        let settled = self.world.now() + interval.saturating_mul(links::SETTLES);
        let end = settled + interval.saturating_mul(links::WATCHED);
        let mut writer = 0;
        while self.world.now() < end {
            let next = end.min(self.world.now() + interval);
            while let Some(step) = self.step(next) {
                if step.at >= settled {
                    self.findings.extend(links::changes(&self.world, step));
                }
            }
            if !self.findings.is_empty() {
                break;
            }
            // News of a member must not change what others hold of it.
            writer = (writer + 1) % plan.hosts;
            let command = Command::Set {
                key: Key::new("links").expect("a legal key"),
                value: Value::new(next.as_nanos().to_string()).expect("a legal value"),
            };
            if let Some(step) = self
                .world
                .perform(Action::Command(HostId::at(writer), command))
            {
                self.note_events(step);
            }
        }
        for id in ids() {
            self.world.perform(Action::Mend(id));
        }
    }

    /// Has nodes write, in a network that is whole but for a loss, and checks how late that is read.
    fn keep_up(&mut self, plan: &Plan, sustained: &Sustained) {
        let truth = self.world.truth();
        let hosts = self.world.hosts().iter();
        let live = hosts.filter(|host| truth.lives(host.node_id()));
        let live: Vec<HostId> = live.map(Host::id).collect();
        // No episode has this name.
        let fault = FaultId::new(u32::MAX);
        let lossy = Fault {
            scope: Scope::Everywhere,
            effect: Effect::Loss(sustained.loss),
        };
        self.world.perform(Action::Set(fault, lossy));
        let mut reading = Reading::new(sustained.bound, live.clone());
        let begins = self.world.now();
        for (after, writer, command) in sustained.writes.within(sustained.lasts, &live) {
            self.read(&mut reading, begins + after);
            if self.recording == Recording::On {
                self.note(
                    begins + after,
                    &Action::Command(writer, command.clone()).to_string(),
                );
            }
            let to = sustained.writes.to;
            let before = Reading::own(&self.world, writer, to);
            let accepted = self.world.ask(writer, command);
            self.note_events(Step {
                at: self.world.now(),
                host: writer,
            });
            if matches!(accepted, Some(Ok(()))) {
                reading.wrote(&self.world, writer, to, before);
            }
            if reading.late.is_some() {
                break;
            }
        }
        let until = self.world.now() + sustained.bound + plan.config.interval;
        while !reading.is_all_read() && reading.late.is_none() && self.world.now() < until {
            let next = self.world.now() + plan.config.interval / 4;
            self.read(&mut reading, next);
        }
        self.world.perform(Action::Mend(fault));
        self.findings.extend(reading.finish(&self.world, sustained));
    }

    fn read(&mut self, reading: &mut Reading, until: Time) {
        while let Some(step) = self.step(until) {
            reading.look(&self.world, step.host);
        }
    }

    /// Gives the cluster this much time to converge. Maps that together exceed what a node accepts
    /// have to report that, and to converge once their keys are deleted.
    fn come_to_rest(&mut self, within: Duration) {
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

    /// Runs until all is well and stays so. Returns what is still wrong after `within`.
    fn await_quiescence(&mut self, within: Duration) -> Vec<Finding> {
        let interval = self.pace.interval;
        let ended = self.world.now();
        let mut well = 0;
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
                    (well, wrong) = (0, lasting);
                    break;
                }
            }
            well = if wrong.is_empty() { well + 1 } else { 0 };
            if well == 1 {
                self.rest = Some(self.world.now().since(ended));
            }
            if well > STAYS {
                break;
            }
            self.run(self.world.now() + interval);
        }
        if well <= STAYS {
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

    /// Gives one node its next input. In a storm there are no more.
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
        let storm = self.pace.note(step.at);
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
        let told: Vec<String> = events
            .map(|event| format!("  {} {}", step.host, trace_text::event(event)))
            .collect();
        for text in told {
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
    fn a_storm_is_more_inputs_within_an_interval_than_its_nodes_may_get() {
        let mut pace = Pace {
            interval: Duration::from_secs(1),
            limit: 3,
            began: Time::default(),
            inputs: 0,
        };
        let at = |millis: u64| Time::from_nanos(millis * 1_000_000);
        let storms: Vec<bool> = [0, 10, 20, 1000, 1010, 1020, 1030, 2000]
            .map(|millis| pace.note(at(millis)).is_some())
            .into();
        let expected = [false, false, false, false, false, false, true, false];
        assert_eq!(storms, expected);
    }
}
