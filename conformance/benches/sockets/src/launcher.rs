//! Starts agents, of the working tree or of the last release.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Outcome;
use crate::namespace::Namespace;
use crate::process::{Process, clean_command, scratch_directory};

/// Where an agent gossips.
#[derive(Clone, Copy, Debug)]
pub enum Network<'a> {
    /// A free port of this host's loopback interface.
    Loopback,
    /// This address in a namespace.
    Isolated(&'a Namespace, &'a str),
}

/// What becomes of an agent's standard output.
#[derive(Clone, Copy, Debug)]
pub enum Log {
    /// [`Process::wait_for`] reads it.
    Read,
    /// The agent logs every change, and reading that would take CPU time from it.
    Discarded,
}

/// The command line of an agent without a store.
#[derive(Debug)]
pub struct Launcher {
    command: Command,
    socket: PathBuf,
}

/// An agent that has been started, but may not listen yet. It ends when it is dropped.
#[derive(Debug)]
pub struct Launched {
    /// Its process.
    pub process: Process,
    /// Its control socket, in a scratch directory of its own.
    pub socket: PathBuf,
}

impl Launcher {
    /// Prepares an agent with the default settings.
    pub fn new(program: &Path, name: &str, network: Network<'_>, log: Log) -> Outcome<Self> {
        let (mut command, bind) = match network {
            Network::Loopback => (clean_command("sh"), "127.0.0.1:0"),
            Network::Isolated(namespace, address) => (namespace.command("sh"), address),
        };
        // The shell replaces itself, so the process id is the agent's.
        let script = match log {
            Log::Read => r#"exec "$0" "$@""#,
            Log::Discarded => r#"exec "$0" "$@" >/dev/null"#,
        };
        let socket = scratch_directory()?.join("socket");
        command.args(["-c", script]).arg(program);
        command.args(["agent", "--name", name, "--bind", bind]);
        command.arg("--socket").arg(&socket);
        // Unlike a flag, the variable also suits the last release.
        command.env("GOSSIP_IN_MEMORY", "true");
        if let Network::Loopback = network {
            // Nodes of another run may still be sending to a reused port.
            command.arg(format!("--cluster=bench-{}", std::process::id()));
        }
        Ok(Self { command, socket })
    }

    /// Adds flags of `gossip agent`.
    #[must_use]
    pub fn flags(mut self, flags: &[&str]) -> Self {
        self.command.args(flags);
        self
    }

    /// Makes the agent log values.
    #[must_use]
    pub fn unredacted(mut self) -> Self {
        self.command.env("GOSSIP_LOG_REDACT", "false");
        self
    }

    /// Gives the agent a configuration file with this text.
    pub fn config(mut self, text: &str) -> Outcome<Self> {
        let file = self.socket.with_file_name("gossip.toml");
        fs::write(&file, text)?;
        self.command.arg("--config").arg(file);
        Ok(self)
    }

    /// Starts the agent.
    pub fn start(mut self) -> Outcome<Launched> {
        Ok(Launched {
            process: Process::start(&mut self.command)?,
            socket: self.socket,
        })
    }
}
