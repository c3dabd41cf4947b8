//! Runs one situation on bare nodes in virtual time, and prints it with its outcome as JSON.
//! `compare.py` compares the outcomes of two versions.

mod backlog;
mod bulk;
mod cut_off;
mod draw;
mod kinds;
mod latency;
mod link;
mod network;
mod nodes;
mod replicas;
mod run;
mod situation;
mod spread;
mod workload;

use std::process::ExitCode;

use fastrand::Rng;
use situation::Situation;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const USAGE: &str = "usage: gossip-compare link|fleet|replicas|loops|stalls SEED [--trace|--draw]
       gossip-compare backlog|lossy-backlog|latency SEED [--trace|--draw]
       gossip-compare --file PATH [SEED] [--trace|--draw]";

fn main() -> ExitCode {
    match report() {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

fn report() -> Result<serde_json::Value> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let mut arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let option = arguments.pop_if(|it| ["--trace", "--draw"].contains(it));
    let seed = match arguments[..] {
        ["--file", _] => 0,
        ["--file", _, seed] | [_, seed] => seed.parse().map_err(|_| USAGE)?,
        _ => return Err(USAGE.into()),
    };
    let mut rng = Rng::with_seed(seed);
    let situation = match arguments[..] {
        ["--file", path, ..] => read(path).map_err(|error| format!("{path}: {error}"))?,
        ["link", _] => Situation::across_link(&mut rng),
        ["fleet", _] => Situation::in_fleet(&mut rng),
        ["loops", _] => Situation::in_late_loops(&mut rng),
        ["stalls", _] => Situation::with_stalls(&mut rng),
        ["replicas", _] => replicas::draw(&mut rng),
        ["backlog", _] => backlog::draw(&mut rng),
        ["lossy-backlog", _] => backlog::draw_lossy(&mut rng),
        ["latency", _] => bulk::draw(&mut rng),
        _ => return Err(USAGE.into()),
    };
    let mut report = serde_json::json!({ "kinds": situation.kinds(), "situation": situation });
    if option != Some("--draw") {
        let mut run = run::Run::new(&situation, rng)?;
        run.is_traced = option == Some("--trace");
        report["outcome"] = serde_json::to_value(run.finish()?)?;
    }
    Ok(report)
}

fn read(path: &str) -> Result<Situation> {
    let situation: Situation = serde_json::from_str(&std::fs::read_to_string(path)?)?;
    situation.check()?;
    Ok(situation)
}
