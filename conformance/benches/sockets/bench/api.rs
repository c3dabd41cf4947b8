//! The request rate of the control API, beside unpipelined Redis `SET`.

use std::path::Path;
use std::process::Command;

use gossip_bench::Outcome;
use gossip_bench::launcher::{Launcher, Log, Network};
use gossip_bench::process::{Process, scratch_directory, wait_until};

use crate::trial::{Bench, Figures, Side, Trial};

pub(crate) const API: Trial = Trial {
    name: "api",
    run: |bench, side, _, _| run(bench, side),
    is_concurrent: false,
};

const CLIENTS: u32 = 8;
const WARM_UP_MILLIS: u32 = 500;
const MEASURED_MILLIS: u32 = 3000;

fn run(bench: &Bench, side: Side) -> Outcome<Figures> {
    if side == Side::Redis {
        return Ok(vec![("requests", redis(bench)?)]);
    }
    Ok(vec![
        ("requests", agent(bench, &[])?),
        (
            "requests_unwatched",
            agent(bench, &["--watch-map", "other/"])?,
        ),
    ])
}

fn redis(bench: &Bench) -> Outcome<f64> {
    let directory = scratch_directory()?;
    let socket = directory.join("socket");
    let _server = Process::start(
        Command::new("redis-server")
            .current_dir(&directory)
            .args([
                "--port",
                "0",
                "--save",
                "",
                "--appendonly",
                "no",
                "--unixsocket",
            ])
            .arg(&socket),
    )?;
    request_rate(bench, "resp", &socket)
}

fn agent(bench: &Bench, flags: &[&str]) -> Outcome<f64> {
    let agent = Launcher::new(
        &bench.current.agent,
        "api",
        Network::Loopback,
        Log::Discarded,
    )?
    .unredacted()
    .flags(flags)
    .start()?;
    request_rate(bench, "http", &agent.socket)
}

fn request_rate(bench: &Bench, protocol: &str, socket: &Path) -> Outcome<f64> {
    wait_until("the server listens", || Ok(socket.exists()))?;
    let mut command = Command::new(&bench.current.node);
    let clients = Process::start(command.args(["requests", protocol]).arg(socket))?;
    clients.ask(&format!("requests {CLIENTS} {WARM_UP_MILLIS} 0"))?;
    Ok(clients
        .ask(&format!("requests {CLIENTS} {MEASURED_MILLIS} 0"))?
        .parse()?)
}
