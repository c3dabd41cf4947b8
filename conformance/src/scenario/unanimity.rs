//! Tracks since when a condition has held for every node.

use gossip_core::Node;

use crate::sim::{Host, Step, Time, World};

/// Tracks on which nodes a condition holds. A step changes only one node, so only that node is
/// checked again.
#[derive(Clone, Debug)]
pub(crate) struct Unanimity {
    holds: Vec<bool>,
    missing: usize,
    since: Option<Time>,
}

impl Unanimity {
    /// Checks every node. A crashed node is ignored, and one that has not started yet counts as
    /// failing the condition.
    pub(crate) fn new(world: &World, holds: &impl Fn(&Node) -> bool) -> Self {
        let ask = |host: &Host| match host.node() {
            Some(node) => holds(node),
            None => host.starts() > 0,
        };
        let holds: Vec<bool> = world.hosts().iter().map(ask).collect();
        let missing = holds.iter().filter(|&&holds| !holds).count();
        Self {
            holds,
            missing,
            since: (missing == 0).then(|| world.now()),
        }
    }

    /// Checks the node that a step ran on.
    pub(crate) fn look(&mut self, world: &World, step: Step, holds: &impl Fn(&Node) -> bool) {
        let Some(node) = world.host(step.host).node() else {
            return;
        };
        let now = holds(node);
        let Some(before) = self.holds.get_mut(step.host.position()) else {
            return;
        };
        match (*before, now) {
            (false, true) => self.missing = self.missing.saturating_sub(1),
            (true, false) => self.missing = self.missing.saturating_add(1),
            _ => return,
        }
        *before = now;
        self.since = (self.missing == 0).then_some(step.at);
    }

    /// The time since which the condition has held continuously on all nodes, if it holds now.
    pub(crate) const fn since(&self) -> Option<Time> {
        self.since
    }
}
