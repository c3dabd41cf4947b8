//! A cluster of `bench_node` processes on loopback.

use std::path::PathBuf;
use std::process::Command;

use gossip_bench::Outcome;
use gossip_bench::process::{Process, scratch_directory, wait_until};
use tempfile::TempDir;

use crate::trial::{Bench, Side};
use crate::variant::Variant;

pub(crate) struct Cluster {
    /// The first node, and the seed of the others.
    pub(crate) writer: Process,
    pub(crate) replicas: Vec<Process>,
    seed: String,
    setup: Setup,
}

impl Cluster {
    /// Starts a writer and its replicas, and waits until they all know each other.
    pub(crate) fn start(
        bench: &Bench,
        side: Side,
        variant: Variant,
        replicas: usize,
    ) -> Outcome<Self> {
        let setup = Setup {
            program: bench.programs(side).node.clone(),
            transport: if side == Side::Tcp { "tcp" } else { "udp" },
            variant,
            stores: TempDir::new_in(scratch_directory()?)?,
        };
        let writer = Process::start(&mut setup.node("writer"))?;
        let mut cluster = Self {
            seed: writer.answer()?,
            writer,
            replicas: Vec::new(),
            setup,
        };
        for _ in 0..replicas {
            cluster.add_replica()?;
        }
        let members = (replicas + 1).to_string();
        cluster.wait_for_answer("members", &members)?;
        Ok(cluster)
    }

    pub(crate) fn add_replica(&mut self) -> Outcome<()> {
        let name = format!("replica-{}", self.replicas.len());
        let replica = Process::start(self.setup.node(&name).arg(format!("seed={}", self.seed)))?;
        replica.answer()?;
        self.replicas.push(replica);
        Ok(())
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Process> {
        std::iter::once(&self.writer).chain(&self.replicas)
    }

    /// Waits until every node has this many keys, also in its store if it has one.
    pub(crate) fn wait_for_keys(&self, keys: u32) -> Outcome<()> {
        self.wait_for_answer("keys", &keys.to_string())?;
        if self.setup.variant.is_stored() {
            self.wait_for_answer("flush", "flushed")?;
        }
        Ok(())
    }

    /// Fails unless all nodes have the same keys and values.
    pub(crate) fn verify(&self) -> Outcome<()> {
        let expected = self.writer.ask("checksum")?;
        if self
            .ask_replicas("checksum")?
            .iter()
            .any(|sum| *sum != expected)
        {
            return Err("the nodes have all keys, but different values".into());
        }
        Ok(())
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

/// What the nodes of a cluster have in common.
struct Setup {
    program: PathBuf,
    transport: &'static str,
    variant: Variant,
    stores: TempDir,
}

impl Setup {
    fn node(&self, name: &str) -> Command {
        let cluster = format!("bench-{}", std::process::id());
        let mut command = Command::new(&self.program);
        command.args(["node", &cluster, name, "127.0.0.1:0", self.transport]);
        if self.variant.is_encrypted() {
            command.arg("encrypt");
        }
        if self.variant.is_stored() {
            command.arg(format!("store={}", self.stores.path().join(name).display()));
        }
        command
    }
}
