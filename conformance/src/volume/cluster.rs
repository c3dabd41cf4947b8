//! The processes of a run, their clocks and disks, and the violations found so far.

use core::fmt;
use core::time::Duration;

use gossip_core::{
    Command, CommandError, Config, Identity, Instant, Node, NodeId, Readiness, Status, UnixTime,
};

use super::host::{Host, PerHost};
use super::outcome::Violation;
use crate::sim::{Disk, Durability, Seeds};

/// The wall clock at the start of a run.
const START_UNIX_MS: u64 = 1_800_000_000_000;

const REJECTED: &str = "a healthy cluster rejected an operation";

/// One incarnation of a node.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) node: Node,
    started_ms: u64,
}

impl Process {
    /// The time on its monotonic clock, which starts anew with each process.
    pub(super) fn instant(&self, now_ms: u64) -> Instant {
        Instant::from_origin(Duration::from_millis(now_ms - self.started_ms))
    }
}

#[derive(Debug)]
pub(super) struct Cluster {
    /// The virtual time since the start of the run.
    pub(super) now_ms: u64,
    /// Since when only loss, duplicates and reordering have disturbed the cluster.
    pub(super) healthy_since_ms: Option<u64>,
    pub(super) processes: PerHost<Option<Process>>,
    pub(super) violations: Vec<Violation>,
    config: Config,
    seeds: Seeds,
    identities: PerHost<Identity>,
    ids: PerHost<NodeId>,
    disks: PerHost<Disk>,
    starts: PerHost<u32>,
}

impl Cluster {
    /// A cluster in which no process runs yet.
    pub(super) fn new(mut config: Config, seeds: Seeds) -> Self {
        config.seeds = vec![Host::A.address()];
        let identities = PerHost::from_fn(|host| {
            Identity::new(&format!("{host:?}"), host.address()).expect("the name is valid")
        });
        Self {
            now_ms: 0,
            healthy_since_ms: None,
            processes: PerHost::default(),
            violations: Vec::new(),
            config,
            seeds,
            ids: PerHost::from_fn(|host| identities[host].id()),
            identities,
            disks: PerHost::from_fn(|_| Disk::new(Durability::Synced)),
            starts: PerHost::default(),
        }
    }

    pub(super) fn id(&self, host: Host) -> NodeId {
        self.ids[host]
    }

    pub(super) fn node(&self, host: Host) -> Option<&Node> {
        self.processes[host].as_ref().map(|process| &process.node)
    }

    pub(super) const fn wall(&self) -> UnixTime {
        UnixTime::from_millis(START_UNIX_MS + self.now_ms)
    }

    /// Starts a process from the host's disk.
    pub(super) fn start(&mut self, host: Host) {
        let restored = Node::restore(
            self.config.clone(),
            self.identities[host].clone(),
            self.seeds.node(host.number().into(), self.starts[host]),
            Instant::ORIGIN,
            self.wall(),
            self.disks[host].records(),
        );
        self.starts[host] += 1;
        match restored {
            Ok(node) => {
                let started_ms = self.now_ms;
                self.processes[host] = Some(Process { node, started_ms });
            }
            Err(error) => self.report("a node did not start", format_args!("{host:?}: {error}")),
        }
    }

    /// Makes all that the host's node holds durable.
    pub(super) fn persist(&mut self, host: Host) {
        if let Some(process) = &mut self.processes[host] {
            self.disks[host].persist(&mut process.node);
        }
    }

    pub(super) fn erase_disk(&mut self, host: Host) {
        self.disks[host] = Disk::new(Durability::Synced);
    }

    pub(super) fn command(&mut self, host: Host, command: Command) -> Result<(), CommandError> {
        let process = self.processes[host].as_mut().ok_or(CommandError::Stopped)?;
        let now = process.instant(self.now_ms);
        process.node.handle_command(now, command)
    }

    /// Issues an operation if the host's node is ready, and returns whether it was accepted.
    pub(super) fn offer(&mut self, host: Host, command: Command) -> bool {
        let Err(error) = self.command_if_ready(host, command) else {
            return true;
        };
        if self.healthy_since_ms.is_some() {
            self.report(REJECTED, format_args!("{host:?}: {error}"));
        }
        false
    }

    /// Whether the host's node is ready for an operation, as it must be in a healthy cluster.
    pub(super) fn admits(&mut self, host: Host) -> bool {
        let is_ready = self.is_ready(host);
        if !is_ready && self.healthy_since_ms.is_some() {
            self.report(REJECTED, format_args!("{host:?} is not ready"));
        }
        is_ready
    }

    fn command_if_ready(&mut self, host: Host, command: Command) -> Result<(), CommandError> {
        if !self.is_ready(host) {
            return Err(CommandError::Stopped);
        }
        self.command(host, command)
    }

    fn is_ready(&self, host: Host) -> bool {
        self.node(host)
            .is_some_and(|node| node.readiness() == Readiness::Ready)
    }

    /// Whether every node is ready, and sees the current process of every member as up.
    pub(super) fn is_whole(&self) -> bool {
        Host::ALL.into_iter().all(|host| {
            self.is_ready(host) && Host::ALL.into_iter().all(|it| self.sees_up(host, it))
        })
    }

    fn sees_up(&self, observer: Host, subject: Host) -> bool {
        let (Some(observer), Some(subject)) = (self.node(observer), self.node(subject)) else {
            return false;
        };
        observer.member(subject.id()).is_some_and(|member| {
            member.status() == Status::Up && member.generation() == subject.generation()
        })
    }

    /// Whether the cluster has been healthy from this time until now.
    pub(super) fn is_healthy_since(&self, time_ms: u64) -> bool {
        self.healthy_since_ms.is_some_and(|since| since <= time_ms)
    }

    /// Counts a violation. Only the first of its kind keeps its details.
    pub(super) fn report(&mut self, what: &'static str, details: fmt::Arguments<'_>) {
        if let Some(known) = self.violations.iter_mut().find(|it| it.what == what) {
            known.count += 1;
            return;
        }
        let (seconds, millis) = (self.now_ms / 1000, self.now_ms % 1000);
        self.violations.push(Violation {
            what,
            count: 1,
            first: format!("{seconds}.{millis:03} s: {details}"),
        });
    }
}
