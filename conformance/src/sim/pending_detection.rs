//! Tracks which nodes have yet to report a crash.

use core::time::Duration;

use gossip_core::{Event, NodeId, Standing, Status};

use super::hosts::HostId;
use super::world::{Step, World};

/// The nodes that consider a crashed member up and have not yet reported it as down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingDetection {
    about: NodeId,
    by: Vec<HostId>,
}

impl PendingDetection {
    /// Collects the nodes that must report a crash. Call it at or just before the crash. They are
    /// those that:
    ///
    /// - have been running for at least `settled`, because a new node may not know the member yet;
    /// - have joined and are not leaving;
    /// - see the member as up or suspect;
    /// - have not already reported it as down. Such a report stands while a node still doubts that
    ///   the member has recovered.
    #[must_use]
    pub(crate) fn of(world: &World, victim: HostId, settled: Duration) -> Self {
        let about = world.host(victim).node_id();
        let now = world.now();
        let others = world.hosts().iter().filter(|host| host.id() != victim);
        let watchers = others.filter(|host| {
            let is_settled = host.started().is_some_and(|at| now.since(at) >= settled);
            let node = host.node().filter(|_| host.runs() && is_settled);
            let node = node.filter(|node| node.standing() == Standing::Up);
            let node = node.filter(|node| !world.has_reported_down(node.id(), about));
            let shown = node.and_then(|node| node.member(about));
            shown.is_some_and(|member| matches!(member.status(), Status::Up | Status::Suspect))
        });
        Self {
            about,
            by: watchers.map(super::Host::id).collect(),
        }
    }

    /// Processes the events of a step. Returns whether they are a node's first report of the crash.
    pub(crate) fn observe(&mut self, world: &World, step: Step) -> bool {
        let Some(at) = self.by.iter().position(|host| *host == step.host) else {
            return false;
        };
        let about = self.about;
        // The report may have been lost in a queue overflow. In that case the view decides.
        let is_down = || {
            let node = world.host(step.host).node();
            let member = node.and_then(|node| node.member(about));
            member.is_some_and(|member| member.status() == Status::Down)
        };
        let reports = world.events().iter().any(|event| match event {
            Event::MemberDown { id, .. } => *id == about,
            Event::Lagged => is_down(),
            _ => false,
        });
        if reports {
            self.by.remove(at);
        }
        reports
    }

    /// The nodes that have not reported the crash yet.
    #[must_use]
    pub(crate) fn by(&self) -> &[HostId] {
        &self.by
    }

    /// The factor by which the nodes that have yet to report the crash may take longer, because the
    /// member has been marked down and recovered before. Each such recovery after the first doubles
    /// it, up to 4 (rule F43).
    #[must_use]
    pub(crate) fn timeout_factor(&self, world: &World) -> u32 {
        match self.flaps(world) {
            0 | 1 => 1,
            2 => 2,
            _ => 4,
        }
    }

    /// How often the member has been marked down and recovered: the highest count among the nodes
    /// that have yet to report the crash.
    #[must_use]
    pub(crate) fn flaps(&self, world: &World) -> u16 {
        let nodes = self.by.iter().filter_map(|host| world.host(*host).node());
        let flaps = nodes.filter_map(|node| Some(node.member(self.about)?.flaps()));
        flaps.max().unwrap_or(0)
    }

    /// The crashed member.
    #[must_use]
    pub(crate) const fn about(&self) -> NodeId {
        self.about
    }
}
