//! The CPU time of an agent that takes writes through its control socket.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use gossip_bench::Outcome;
use gossip_bench::launcher::{Launched, Launcher, Log, Network};
use gossip_bench::namespace::Namespace;
use gossip_bench::process::{Process, output};

use crate::agents::address;
use crate::trial::{Bench, Figures, Side, Trial};

pub(crate) const API_CPU: Trial = Trial {
    name: "api-cpu",
    run: |bench, side, _, _| run(bench, side),
    is_concurrent: false,
};

const AGENTS: u16 = 3;
const CLIENTS: u32 = 16;
const STREAMS: u32 = 100;
const MEASURED_MILLIS: u32 = 3000;

/// The pause of a client between two writes, without and with streams. Both leave CPU time spare,
/// because a stream that lags would skip events.
const PAUSE_MICROS: [u32; 2] = [4_000, 20_000];

/// The time for streams to start, and for the last events to be delivered.
const SETTLE_TIME: Duration = Duration::from_millis(300);

fn run(bench: &Bench, side: Side) -> Outcome<Figures> {
    let namespace = Namespace::new()?;
    let program = &bench.programs(side).agent;
    let agents: Vec<_> = (0..AGENTS)
        .map(|number| start_agent(&namespace, program, number))
        .collect::<Outcome<_>>()?;
    let writer = agents.first().ok_or("no agent")?;
    let mut wait = Command::new(program);
    wait.args(["wait", "--members", &AGENTS.to_string(), "--socket"]);
    output(wait.arg(&writer.socket))?;

    let mut command = Command::new(&bench.current.node);
    let clients = Process::start(command.args(["requests", "http"]).arg(&writer.socket))?;
    let micros_per_write = |pause| -> Outcome<f64> {
        thread::sleep(SETTLE_TIME);
        let (before, began) = (writer.process.cpu_time()?, Instant::now());
        let rate = clients.ask(&format!("requests {CLIENTS} {MEASURED_MILLIS} {pause}"))?;
        let writes = rate.parse::<f64>()? * began.elapsed().as_secs_f64();
        thread::sleep(SETTLE_TIME);
        Ok(writer
            .process
            .cpu_time()?
            .saturating_sub(before)
            .as_secs_f64()
            * 1e6
            / writes)
    };
    let [alone, followed] = PAUSE_MICROS;
    let alone = micros_per_write(alone)?;
    clients.ask(&format!("follow {STREAMS}"))?;
    Ok(vec![
        ("api_cpu", alone),
        ("api_cpu_streams", micros_per_write(followed)?),
    ])
}

fn start_agent(namespace: &Namespace, program: &Path, number: u16) -> Outcome<Launched> {
    let network = Network::Isolated(namespace, &address(number));
    Launcher::new(program, &format!("agent-{number}"), network, Log::Discarded)?
        .unredacted()
        .flags(&["--seed", &address(0)])
        .start()
}
