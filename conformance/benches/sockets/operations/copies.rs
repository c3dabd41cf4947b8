//! Workloads that copy the whole map out of an agent.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use gossip_bench::Outcome;
use gossip_bench::process::{Process, output, scratch_directory};
use serde_json::json;

use crate::agent::Agent;
use crate::api::Api;
use crate::case::{Case, Figure, check};
use crate::shape::{PREFIX, nth};

fn loaded(case: &Case<'_>, flags: &[&str]) -> Outcome<(Agent, Vec<String>)> {
    let mut agent = Agent::with_flags(case, flags)?;
    let keys = case.shape.keys(case.size);
    agent.load(&keys, case.shape)?;
    Ok((agent, case.shape.sample(&keys)))
}

/// Another connection overwrites keys meanwhile, as fast as it can.
pub(crate) fn export_under_writes(case: &Case<'_>) -> Outcome<Figure> {
    let (agent, keys) = loaded(case, &[])?;
    let (mut connection, probe) = (agent.connect()?, agent.probe()?);
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut steps = (0..).take_while(|_| !is_done.load(Ordering::Relaxed));
            steps.try_for_each(|step| {
                let put = json!({"key": nth(&keys, step), "value": step.to_string()});
                connection.post("/v1/put", &put)
            })
        });
        let figure = case.time(probe, |_| check(&agent.export()?, &case.size));
        is_done.store(true, Ordering::Relaxed);
        writer.join().map_err(|_| "the writer panicked")??;
        figure?.per(case.size)
    })
}

/// The time from a put until `mirror` has printed the whole state with it.
pub(crate) fn mirror(case: &Case<'_>) -> Outcome<Figure> {
    let (mut agent, keys) = loaded(case, &[])?;
    let mirror = Process::start(&mut agent.command(&["mirror", PREFIX]))?;
    mirror.answer()?;
    let figure = case.time(agent.probe()?, |step| {
        let value = format!("mirrored {step}");
        let put = json!({"key": nth(&keys, step), "value": value});
        agent.http.post("/v1/put", &put)?;
        check(&mirror.answer()?.contains(&value), &true)
    });
    figure?.per(case.size)
}

pub(crate) fn dump(case: &Case<'_>) -> Outcome<Figure> {
    let directory = scratch_directory()?;
    let (agent, _) = loaded(case, &["--state", &directory.to_string_lossy()])?;
    agent.run(&["leave"])?;
    let mut command = agent.command(&["store", "dump"]);
    command.arg(directory.join("agent.redb"));
    drop(agent);
    let figure = case.time(None, |_| {
        check(&output(&mut command)?.matches(PREFIX).count(), &case.size)
    });
    figure?.per(case.size)
}
