//! The readable account of a run.

use std::fmt::Write;

use gossip_core::replica::Origin;

use super::history::{Effect, Operation};
use super::run::Run;
use super::script::Step;

impl Run<'_> {
    pub(super) fn note_step(&mut self, step: &Step) {
        let now = self.now();
        let _ = writeln!(
            self.account,
            "{:>7}.{:03} s  {step:?}",
            now / 1000,
            now % 1000
        );
    }

    pub(super) fn note_operation(&mut self, name: &str, operation: &Operation) {
        let writer = self.describe_origin(operation.written.process);
        let mut line = format!("{:15}{writer} v{}: {name}", "", operation.written.version);
        let _ = match &operation.effect {
            Effect::Nothing => write!(line, " is deleted"),
            Effect::Count { amount, .. } => write!(line, " {amount:+}"),
            Effect::Text(text) => write!(line, " = {text:?}"),
        };
        if let Some(expiry) = operation.expiry {
            let _ = write!(line, " until {expiry}");
        }
        let removed: Vec<i64> = self.keys[name].amounts(operation.removes).collect();
        if !removed.is_empty() {
            let _ = write!(line, ", removing {removed:?}");
        }
        let _ = writeln!(self.account, "{line}");
    }

    /// A host and the last digits of a generation.
    fn describe_origin(&self, origin: Origin) -> String {
        let started = origin.generation.stamp().time().as_millis() % 10_000_000;
        match self.cluster.world.host_of(origin.id) {
            Some(host) => format!("n{}@{started}", host.position()),
            None => format!("fold@{started}"),
        }
    }

    /// The writes of a key that a replica holds, one per line.
    pub(super) fn describe_writes(&self, at: usize, name: &str) -> String {
        let is_synced = self.cluster.node(at).is_map_synced();
        let state = if is_synced { "synced" } else { "not synced" };
        let mut text = format!("n{at} is {state}, and holds:");
        let held = self.cluster.node(at).map().held();
        for (origin, write) in held.filter(|(_, it)| it.key == name.as_bytes()) {
            let value = match write.value {
                Some(bytes) => String::from_utf8_lossy(bytes),
                None if write.is_reset() => "reset".into(),
                None => "tombstone".into(),
            };
            let _ = write!(
                text,
                "\n  {} v{}: {value}, {:?}, replaces {:?}, stamp {}, TTL {:?}, {} bytes of context",
                self.describe_origin(origin),
                write.version,
                write.policy,
                write.replaces,
                write.stamp.time().as_millis(),
                write.lifetime,
                write.context.len(),
            );
        }
        text
    }
}
