//! The CPU time of an agent that takes writes through its control socket.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use crate::Outcome;
use crate::agents::{Namespace, address};
use crate::process::{Process, output, scratch_directory};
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
    let (namespace, directory) = (Namespace::new()?, scratch_directory()?);
    let program = &bench.programs(side).agent;
    let socket = |number: u16| directory.join(number.to_string());
    let start = |number| start_agent(&namespace, program, number, &socket(number));
    let agents: Vec<_> = (0..AGENTS).map(start).collect::<Outcome<_>>()?;
    let writer = agents.first().ok_or("no agent")?;
    let mut wait = Command::new(program);
    wait.args(["wait", "--members", &AGENTS.to_string(), "--socket"]);
    output(wait.arg(socket(0)))?;

    let mut command = Command::new(&bench.current.node);
    let clients = Process::start(command.args(["requests", "http"]).arg(socket(0)))?;
    let micros_per_write = |pause| -> Outcome<f64> {
        thread::sleep(SETTLE_TIME);
        let (before, began) = (writer.cpu_time()?, Instant::now());
        let rate = clients.ask(&format!("requests {CLIENTS} {MEASURED_MILLIS} {pause}"))?;
        let writes = rate.parse::<f64>()? * began.elapsed().as_secs_f64();
        thread::sleep(SETTLE_TIME);
        Ok(writer.cpu_time()?.saturating_sub(before).as_secs_f64() * 1e6 / writes)
    };
    let [alone, followed] = PAUSE_MICROS;
    let alone = micros_per_write(alone)?;
    clients.ask(&format!("follow {STREAMS}"))?;
    Ok(vec![
        ("api_cpu", alone),
        ("api_cpu_streams", micros_per_write(followed)?),
    ])
}

/// The agent logs every change. Reading that log here would take CPU time from it.
fn start_agent(
    namespace: &Namespace,
    program: &Path,
    number: u16,
    socket: &Path,
) -> Outcome<Process> {
    let mut command = namespace.command("sh");
    command.args(["-c", r#"exec "$0" "$@" >/dev/null"#]);
    command.arg(program).arg("agent");
    command.args(["--name", &format!("agent-{number}"), "--socket"]);
    command.arg(socket);
    Process::start(command.args(["--bind", &address(number), "--seed", &address(0)]))
}
