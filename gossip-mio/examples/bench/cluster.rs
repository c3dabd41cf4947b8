//! A cluster of `bench_node` processes on loopback.

use std::process::Command;

use crate::Outcome;
use crate::process::{Process, wait_until};
use crate::trial::{Bench, Side};

pub(crate) struct Cluster {
    /// The first node, and the seed of the others.
    pub(crate) writer: Process,
    pub(crate) replicas: Vec<Process>,
    seed: String,
}

impl Cluster {
    /// Starts a writer and its replicas, and waits until they all know each other.
    pub(crate) fn start(bench: &Bench, side: Side, replicas: usize) -> Outcome<Self> {
        let writer = Process::start(&mut node(bench, side, "writer"))?;
        let mut cluster = Self {
            seed: writer.answer()?,
            writer,
            replicas: Vec::new(),
        };
        for _ in 0..replicas {
            cluster.add_replica(bench, side)?;
        }
        let members = (replicas + 1).to_string();
        cluster.wait_for_answer("members", &members)?;
        Ok(cluster)
    }

    pub(crate) fn add_replica(&mut self, bench: &Bench, side: Side) -> Outcome<()> {
        let name = format!("replica-{}", self.replicas.len());
        let replica = Process::start(node(bench, side, &name).arg(&self.seed))?;
        replica.answer()?;
        self.replicas.push(replica);
        Ok(())
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Process> {
        std::iter::once(&self.writer).chain(&self.replicas)
    }

    /// Waits until every node has this many keys.
    pub(crate) fn wait_for_keys(&self, keys: u32) -> Outcome<()> {
        self.wait_for_answer("keys", &keys.to_string())
    }

    fn wait_for_answer(&self, command: &str, expected: &str) -> Outcome<()> {
        let what = format!("every node answers `{command}` with {expected}");
        self.nodes()
            .try_for_each(|node| wait_until(&what, || Ok(node.ask(command)? == expected)))
    }

    /// Sends a command to each replica, and returns the answers.
    pub(crate) fn ask_replicas(&self, command: &str) -> Outcome<Vec<String>> {
        self.replicas.iter().map(|node| node.ask(command)).collect()
    }
}

fn node(bench: &Bench, side: Side, name: &str) -> Command {
    let cluster = format!("bench-{}", std::process::id());
    let transport = if side == Side::Tcp { "tcp" } else { "udp" };
    let mut command = Command::new(&bench.programs(side).node);
    command.args(["node", &cluster, name, "127.0.0.1:0", transport]);
    command
}
