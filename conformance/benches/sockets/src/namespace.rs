//! Network namespaces, in which every port is free and loopback carries only one cluster's traffic.

use std::ffi::OsStr;
use std::fs;
use std::process::Command;

use crate::Outcome;
use crate::process::{Process, clean_command};

/// A network namespace, which exists as long as a process is in it.
#[derive(Debug)]
pub struct Namespace(Process);

impl Namespace {
    /// Creates one whose loopback interface is up.
    pub fn new() -> Outcome<Self> {
        let script = "ip link set lo up && echo up && exec cat";
        let arguments = ["--user", "--map-root-user", "--net", "sh", "-c", script];
        Process::start(Command::new("unshare").args(arguments))
            .and_then(|holder| holder.answer().map(|_| Self(holder)))
            .map_err(|error| {
                format!("this row needs `unshare`, `ip` and user namespaces: {error}").into()
            })
    }

    /// A [`clean_command`] that runs in this namespace.
    ///
    /// `nsenter` and the shell replace themselves, so the process id is the program's. The shell
    /// redirects standard error, where each agent warns about having a single seed.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = clean_command("nsenter");
        command
            .args(["--user", "--net", "--preserve-credentials", "--target"])
            .arg(self.0.id().to_string())
            .args(["sh", "-c", r#"exec "$0" "$@" 2>&1"#])
            .arg(program);
        command
    }

    /// The bytes and packets that loopback has carried.
    pub fn traffic(&self) -> Outcome<(f64, f64)> {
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
