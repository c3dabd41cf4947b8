//! Tests an application together with its nodes, in virtual time and under faults.
//!
//! The application assigns each job to the member that owns it on a ring. Like the core, it does no
//! I/O: it takes its node's events and returns commands. The simulator can therefore run seven
//! instances through packet loss, a partition and a crash in milliseconds, with a different seed
//! each time. Afterwards, exactly one member must run each job.
//!
//! `cargo run --release -p gossip-conformance --example application` runs 100 seeds. A failing
//! seed is printed, and reproduces the same run every time.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use conformance::sim::network::{Delay, Effect, Fault, FaultId, Scope};
use conformance::sim::{Action, HostId, Time, World};
use gossip_core::placement::{AgreedRing, Ring};
use gossip_core::{Command, Config, Event, Key, KeyError, Node};

const MEMBERS: usize = 7;

/// The application, which decides which member runs each job.
struct Scheduler {
    /// Jobs are assigned by the last ring on which all members agreed.
    agreed: AgreedRing,
}

impl Scheduler {
    fn new() -> Result<Self, KeyError> {
        let agreed = AgreedRing::new(Key::new("ring")?);
        Ok(Self { agreed })
    }

    /// Handles a node event and returns the resulting commands.
    fn on_event(&mut self, node: &Node, event: &Event) -> Vec<Command> {
        // A stateful scheduler hands over its jobs here: `Ring::moved` gives their new owners.
        let _ = self.agreed.settle(node);
        match event {
            Event::Joined { .. }
            | Event::MemberUp { .. }
            | Event::MemberDown { .. }
            | Event::MemberLeft { .. }
            | Event::Lagged => self.agreed.show(Ring::of(node)),
            _ => Vec::new(),
        }
    }

    /// Whether this member runs a job.
    fn runs(&self, node: &Node, job: usize) -> bool {
        self.agreed.ring().owner(&job.to_le_bytes()) == Some(node.id())
    }
}

/// Runs the world for a while, and each application with its node.
fn run(world: &mut World, applications: &mut BTreeMap<HostId, Scheduler>, until: Time) {
    while let Some(step) = world.step(until) {
        let mut commands = Vec::new();
        if let (Some(node), Some(application)) = (
            world.host(step.host).node(),
            applications.get_mut(&step.host),
        ) {
            for event in world.events() {
                commands.extend(application.on_event(node, event));
            }
        }
        for command in commands {
            world.schedule(step.at, Action::Command(step.host, command));
        }
    }
}

/// Pauses processes for five seconds. Each pair of bytes selects a process and a time.
fn pause(world: &mut World, hosts: &[HostId], script: &[u8]) {
    for (host, moment) in script.iter().zip(script.iter().skip(1)).step_by(2).take(10) {
        let host = hosts.iter().cycle().nth(usize::from(*host));
        let at = Time::START + Duration::from_millis(150) * u32::from(*moment);
        if let Some(host) = host {
            world.schedule(at, Action::Pause(*host));
            world.schedule(at + Duration::from_secs(5), Action::Resume(*host));
        }
    }
}

/// Runs one seed with the fuzzer's pauses. Returns the jobs that do not end up on exactly one
/// member.
pub(crate) fn play(seed: u64, script: &[u8]) -> Result<Vec<usize>, Box<dyn Error>> {
    let milli = Duration::from_millis(1);
    let mut world = World::new(seed, Delay::uniform(milli, 10 * milli));
    let mut config = Config::lan();
    // The addresses of the first two hosts.
    config.seeds = vec!["10.0.0.1:7946".parse()?, "10.0.0.2:7946".parse()?];
    let mut hosts = Vec::new();
    let mut applications = BTreeMap::new();
    for number in 0..MEMBERS {
        let host = world
            .add(&format!("n{number}"), config.clone())
            .map_err(|error| format!("{error:?}"))?;
        world.schedule(Time::START, Action::Start(host));
        applications.insert(host, Scheduler::new()?);
        hosts.push(host);
    }
    pause(&mut world, &hosts, script);
    let some = hosts.iter().copied().take(3).collect();
    let faults = [
        (
            5,
            Fault {
                scope: Scope::Everywhere,
                effect: Effect::Loss(0.2),
            },
        ),
        (
            20,
            Fault {
                scope: Scope::Across(some),
                effect: Effect::Cut,
            },
        ),
    ];
    for (id, (second, fault)) in (1..).map(FaultId::new).zip(faults) {
        world.schedule(Time::from_secs(second), Action::Set(id, fault));
        world.schedule(Time::from_secs(50), Action::Mend(id));
    }
    if let Some(last) = hosts.last() {
        world.schedule(Time::from_secs(30), Action::Crash(*last));
    }
    run(&mut world, &mut applications, Time::from_secs(90));

    let runners = |job: &usize| {
        let runs = |(host, application): &(&HostId, &Scheduler)| {
            world
                .host(**host)
                .node()
                .is_some_and(|node| application.runs(node, *job))
        };
        applications.iter().filter(runs).count()
    };
    Ok((0..100).filter(|job| runners(job) != 1).collect())
}

fn main() -> Result<(), Box<dyn Error>> {
    for seed in 1..=100 {
        let wrong = play(seed, &[])?;
        if !wrong.is_empty() {
            return Err(
                format!("seed {seed}: not run by exactly one member: jobs {wrong:?}").into(),
            );
        }
    }
    println!("100 seeds: in the end each job was run by exactly one member");
    Ok(())
}

#[test]
#[ignore = "long"]
fn each_job_is_run_once_after_all_faults() {
    for seed in 1..=20 {
        assert_eq!(play(seed, &[]).unwrap(), [0_usize; 0], "seed {seed}");
    }
}

#[test]
#[ignore = "long"]
fn each_job_is_run_once_despite_process_pauses() {
    for number in 1..=20_u8 {
        let script: Vec<u8> = (1..=20)
            .map(|step| number.wrapping_mul(step).wrapping_mul(29))
            .collect();
        assert_eq!(play(1, &script).unwrap(), [0_usize; 0], "{script:?}");
    }
}
