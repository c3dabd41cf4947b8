//! The trial of real agents, gossip's or Serf's.
//!
//! Each cluster has its own network namespace, so the loopback counters hold only its traffic.

use std::thread;
use std::time::{Duration, Instant};

use gossip_bench::Outcome;
use gossip_bench::launcher::{Launcher, Log, Network};
use gossip_bench::namespace::Namespace;
use gossip_bench::process::{Process, cpu_time, output};
use gossip_bench::stats::percentile;

use crate::trial::{Bench, Figures, Side, Trial};

pub(crate) const AGENTS: Trial = Trial {
    name: "agents",
    run: |bench, side, _, _| run(bench, side),
    is_concurrent: true,
};

/// The time for the traffic of the joins to end.
const SETTLE_TIME: Duration = Duration::from_secs(20);

/// The period of Serf's full state exchange, which is part of its idle cost.
const IDLE_TIME: Duration = Duration::from_secs(30);

const TAGS: u32 = 5;

/// The time for the retransmissions of one tag to end.
const TAG_PAUSE: Duration = Duration::from_millis(600);

/// Every port is free in a new namespace. Agent N gossips on `FIRST_PORT + 2 * N`, and Serf's RPC
/// listener takes the port after that.
const FIRST_PORT: u16 = 20_000;

fn run(bench: &Bench, side: Side) -> Outcome<Figures> {
    let mut cluster = Agents::start(bench, side)?;
    thread::sleep(SETTLE_TIME);
    let mut figures = cluster.idle_cost()?;
    let mut latencies = Vec::new();
    for number in 0..TAGS {
        latencies.push(cluster.spread_tag(number)?.as_secs_f64() * 1e3);
        thread::sleep(TAG_PAUSE);
    }
    figures.push(("tag", percentile(&latencies, 50).ok_or("no tags")?));
    figures.push(("crash", cluster.detect_crash()?.as_secs_f64()));
    Ok(figures)
}

struct Agents {
    is_serf: bool,
    namespace: Namespace,
    processes: Vec<Process>,
}

fn name(number: usize) -> String {
    format!("agent-{number:03}")
}

pub(crate) fn address(port_offset: u16) -> String {
    format!("127.0.0.1:{}", FIRST_PORT + port_offset)
}

fn start_serf(namespace: &Namespace, number: u16) -> Outcome<Process> {
    let mut command = namespace.command("serf");
    command.args(["agent", "-node", &name(number.into())]);
    command.args(["-bind", &address(2 * number)]);
    command.args(["-rpc-addr", &address(2 * number + 1)]);
    if number > 0 {
        command.args(["-join", &address(0)]);
    }
    Process::start(&mut command)
}

fn start_gossip(bench: &Bench, side: Side, namespace: &Namespace, number: u16) -> Outcome<Process> {
    let program = &bench.programs(side).agent;
    let network = Network::Isolated(namespace, &address(2 * number));
    let mut launcher = Launcher::new(program, &name(number.into()), network, Log::Read)?
        .unredacted()
        .flags(&["--json", "--stdin"]);
    if side == Side::LowTraffic {
        launcher = launcher.config("preset = 'low_traffic'")?;
    }
    if number > 0 {
        launcher = launcher.flags(&["--seed", &address(0)]);
    }
    Ok(launcher.start()?.process)
}

impl Agents {
    fn start(bench: &Bench, side: Side) -> Outcome<Self> {
        let is_serf = side == Side::Serf;
        let namespace = Namespace::new()?;
        let mut processes = Vec::new();
        for number in 0..bench.agents {
            let process = if is_serf {
                start_serf(&namespace, number)?
            } else {
                start_gossip(bench, side, &namespace, number)?
            };
            let started = if is_serf {
                "agent running"
            } else {
                "\"started\""
            };
            process.wait_for("it started", |line| line.contains(started))?;
            processes.push(process);
        }
        let joined = if is_serf {
            "EventMemberJoin"
        } else {
            "\"member_up\""
        };
        for (own, process) in processes.iter().enumerate() {
            let others = (0..processes.len()).filter(|number| *number != own);
            let mut missing: Vec<String> = others.map(name).collect();
            process.wait_for("it knew all members", |line| {
                missing.retain(|name| !(line.contains(joined) && line.contains(name)));
                missing.is_empty()
            })?;
        }
        Ok(Self {
            is_serf,
            namespace,
            processes,
        })
    }

    /// Figures per agent.
    fn idle_cost(&self) -> Outcome<Figures> {
        let began = Instant::now();
        let cpu_before = cpu_time(&self.processes)?;
        let (bytes_before, packets_before) = self.namespace.traffic()?;
        thread::sleep(IDLE_TIME);
        let cpu = cpu_time(&self.processes)?.saturating_sub(cpu_before);
        let (bytes, packets) = self.namespace.traffic()?;
        let agents = f64::from(u32::try_from(self.processes.len())?);
        let agent_seconds = agents * began.elapsed().as_secs_f64();
        let resident: Outcome<f64> = self.processes.iter().map(Process::resident_bytes).sum();
        Ok(vec![
            ("idle_cpu", cpu.as_secs_f64() * 1e6 / agent_seconds),
            ("idle_packets", (packets - packets_before) / agent_seconds),
            ("idle_bytes", (bytes - bytes_before) / agent_seconds),
            ("rss", resident? / 1e6 / agents),
        ])
    }

    /// Changes a tag of the first agent, and returns the time until all others have reported it.
    fn spread_tag(&self, number: u32) -> Outcome<Duration> {
        let (origin, others) = self.processes.split_first().ok_or("no agents")?;
        let tag = format!("bench={number:0100}");
        let (began, event) = if self.is_serf {
            let mut command = self.namespace.command("serf");
            output(command.args(["tags", "-rpc-addr", &address(1), "-set", &tag]))?;
            // Starting at the origin's own log line leaves out the start of the client.
            let event = "EventMemberUpdate";
            let (began, _) = origin.wait_for("it set the tag", |line| line.contains(event))?;
            (began, event)
        } else {
            let began = Instant::now();
            origin.send(&format!("set {tag}"))?;
            (began, tag.trim_start_matches("bench="))
        };
        time_until_reported(others, began, event, &name(0))
    }

    /// Kills the last agent, and returns the time until all others have marked it down.
    fn detect_crash(&mut self) -> Outcome<Duration> {
        let began = Instant::now();
        drop(self.processes.pop());
        let event = if self.is_serf {
            "EventMemberFailed"
        } else {
            "\"member_down\""
        };
        time_until_reported(&self.processes, began, event, &name(self.processes.len()))
    }
}

/// The time until the last of the agents has printed an event about a member.
fn time_until_reported(
    agents: &[Process],
    began: Instant,
    event: &str,
    member: &str,
) -> Outcome<Duration> {
    let what = format!("it reported {event} for {member}");
    let mut last = began;
    for agent in agents {
        let (time, _) =
            agent.wait_for(&what, |line| line.contains(event) && line.contains(member))?;
        last = last.max(time);
    }
    Ok(last - began)
}
