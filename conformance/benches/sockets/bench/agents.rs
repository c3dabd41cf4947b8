//! The trial of real agents, gossip's or Serf's.
//!
//! Each cluster has its own network namespace, so the loopback counters hold only its traffic.

use std::ffi::OsStr;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use crate::Outcome;
use crate::process::{Process, cpu_time, output, scratch_directory};
use crate::stats::percentile;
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

/// A network namespace, which exists as long as a process is in it.
pub(crate) struct Namespace(Process);

impl Namespace {
    pub(crate) fn new() -> Outcome<Self> {
        let script = "ip link set lo up && echo up && exec cat";
        let arguments = ["--user", "--map-root-user", "--net", "sh", "-c", script];
        Process::start(Command::new("unshare").args(arguments))
            .and_then(|holder| holder.answer().map(|_| Self(holder)))
            .map_err(|error| {
                format!("this row needs `unshare`, `ip` and user namespaces: {error}").into()
            })
    }

    /// `nsenter` and the shell replace themselves, so the process id is the program's. The shell
    /// redirects standard error, where each agent warns about having a single seed.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command
            .args(["--user", "--net", "--preserve-credentials", "--target"])
            .arg(self.0.id().to_string())
            .args(["sh", "-c", r#"exec "$0" "$@" 2>&1"#])
            .arg(program);
        // Both agents take settings from the environment.
        command
            .env_clear()
            .envs(env::var_os("PATH").map(|path| ("PATH", path)))
            .envs(AGENT_VARIABLES);
        command
    }

    /// The bytes and packets that loopback has carried.
    fn traffic(&self) -> Outcome<(f64, f64)> {
        let devices = fs::read_to_string(format!("/proc/{}/net/dev", self.0.id()))?;
        let line = devices
            .lines()
            .find_map(|line| line.trim().strip_prefix("lo:"));
        let mut counters = line.unwrap_or_default().split_whitespace();
        let (bytes, packets) = counters
            .next()
            .zip(counters.next())
            .ok_or("no loopback device")?;
        Ok((bytes.parse()?, packets.parse()?))
    }
}

/// Lets an agent run without a store, and log its values. Unlike flags, these also suit the last
/// release.
pub(crate) const AGENT_VARIABLES: [(&str, &str); 2] =
    [("GOSSIP_IN_MEMORY", "true"), ("GOSSIP_LOG_REDACT", "false")];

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

impl Agents {
    fn start(bench: &Bench, side: Side) -> Outcome<Self> {
        let is_serf = side == Side::Serf;
        let namespace = Namespace::new()?;
        let directory = scratch_directory()?;
        let mut processes = Vec::new();
        for number in 0..bench.agents {
            let (name, bind) = (name(number.into()), address(2 * number));
            let mut command;
            if is_serf {
                command = namespace.command("serf");
                command.args(["agent", "-node", &name, "-bind", &bind]);
                command.args(["-rpc-addr", &address(2 * number + 1)]);
            } else {
                command = namespace.command(&bench.programs(side).agent);
                command.args([
                    "agent", "--name", &name, "--bind", &bind, "--json", "--stdin",
                ]);
                command.arg("--socket").arg(directory.join(&name));
                if side == Side::LowTraffic {
                    let file = directory.join(format!("{name}.toml"));
                    fs::write(&file, "preset = 'low_traffic'")?;
                    command.arg("--config").arg(file);
                }
            }
            if number > 0 {
                command.args([if is_serf { "-join" } else { "--seed" }, &address(0)]);
            }
            let process = Process::start(&mut command)?;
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
