//! Starts agents of any version on loopback.

use std::env;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

pub(crate) use crate::harness::control::{Control, exchange};
pub(crate) use crate::harness::{Agent, eventually};

pub(crate) const LIMIT: Duration = Duration::from_mins(1);

/// A command for `program` that runs in `dir` and inherits no `GOSSIP_*` variable.
pub(crate) fn command(program: &Path, dir: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"GOSSIP_") {
            command.env_remove(name);
        }
    }
    command.current_dir(dir).stdin(Stdio::null());
    command
}

impl Agent {
    /// Starts an agent on a free loopback port. Relative paths in `args` refer to `dir`.
    pub(crate) fn start(program: &Path, dir: &Path, name: &str, args: &[&str]) -> Self {
        Self::start_on("127.0.0.1:0", program, dir, name, args)
    }

    pub(crate) fn start_on(
        bind: &str,
        program: &Path,
        dir: &Path,
        name: &str,
        args: &[&str],
    ) -> Self {
        let socket = dir.join(format!("{name}.sock"));
        let mut command = command(program, dir);
        command.args(["agent", "--json", "--interval", "200ms"]);
        command.args(["--name", name, "--bind", bind]).args(args);
        command.arg("--socket").arg(&socket);
        Self::launch(command, socket)
    }

    #[track_caller]
    pub(crate) fn wait_for_member(&self, name: &str, status: &str) {
        let what = format!("{} to see {name} as {status}", self.name);
        eventually(&what, || {
            (self.control.member(name)["status"] == status).then_some(())
        });
    }
}
