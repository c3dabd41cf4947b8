//! Applies external actions to the world.

use gossip_core::{
    Capability, Command, CommandError, Identity, Instant, Node, RestoreError, Standing,
};

use super::{World, fate};
use crate::forge;
use crate::invariant::Counting;
use crate::invariant::Fate;
use crate::sim::action::Action;
use crate::sim::drive::{Input, give};
use crate::sim::host::{Process, SocketBuffer, Timer};
use crate::sim::hosts::HostId;
use crate::sim::network::Endpoint;
use crate::sim::parcels::{Leg, Parcel};
use crate::sim::queue::Due;
use crate::sim::seeds::{Stream, chance};
use crate::sim::time::{Time, nanos};

/// The source of forged datagrams: an address that belongs to no host.
const UNKNOWN_SOURCE: Endpoint = Endpoint::primary(HostId::new(0x000f_fffe), 0).dead();

const fn writes_map(command: &Command) -> bool {
    matches!(
        command,
        Command::Put { .. }
            | Command::Add { .. }
            | Command::AddWithTtl { .. }
            | Command::ImportReceipts { .. }
            | Command::ImportSibling { .. }
            | Command::Delete { .. }
            | Command::Resolve { .. }
            | Command::Batch { .. }
            | Command::UpdateState { .. }
    )
}

impl World {
    pub(super) fn act(&mut self, action: Action) -> Option<HostId> {
        match action {
            Action::Start(id) => self.start(id),
            Action::Crash(id) => self.crash(id),
            Action::Pause(id) => self.pause(id),
            Action::Resume(id) => self.resume(id),
            Action::Slow(id, lag) => {
                self.host_mut(id)?.lag = lag;
                self.queries.excuse(self.host(id).node_id());
                self.messages.excuse(self.host(id).node_id());
                // The timer that is queued may now be too early, or too late.
                self.arm(id);
                None
            }
            Action::SetClock(id, wall) => {
                self.host_mut(id)?.wall = wall;
                self.broadcasts.age_error.on_clock(wall.ahead_ms);
                let host = self.hosts.get(id.position())?;
                self.inspector.clock_set(self.now, host, self.hosts.len());
                self.update_wall_clock(id)
            }
            Action::Move(id) => {
                self.host_mut(id)?.attachment.relocate();
                None
            }
            Action::Command(id, command) => self.command(id, command).map(|_| id),
            Action::Forge(id, bytes) => self.forge(UNKNOWN_SOURCE, id, &bytes),
            Action::Lie(id, forgery) => {
                let body = forgery.body(&self.hosts, id)?;
                let datagram = forge::framed(&self.frame, &body.0);
                let from = forgery
                    .comes_from()
                    .and_then(|from| self.hosts.get(from.position()));
                let from = from.map_or(UNKNOWN_SOURCE, |host| host.attachment.advertised());
                self.forge(from, id, &datagram)
            }
            Action::Set(id, fault) => {
                self.network.set(id, fault);
                None
            }
            Action::Mend(id) => {
                self.network.remove_fault(id);
                None
            }
        }
    }

    /// Sends a forged datagram to a host's advertised address.
    fn forge(&mut self, from: Endpoint, to: HostId, bytes: &[u8]) -> Option<HostId> {
        let to = self.host_mut(to)?.attachment.advertised();
        let slot = self.parcels.arena_mut().store(bytes);
        let number = self.parcels.insert(Parcel {
            from,
            to,
            slot,
            leg: Leg::Network,
            sent: self.now,
        });
        self.queue.push(self.now, Due::Arrival(number));
        None
    }

    /// Whether no node has come up or ended yet, so that there is no running cluster to wait for.
    fn is_new_cluster(&self) -> bool {
        self.hosts.iter().all(|host| match host.node() {
            Some(node) => host.starts == 1 && node.standing() == Standing::Joining,
            None => host.starts == 0,
        })
    }

    fn start(&mut self, id: HostId) -> Option<HostId> {
        let (now, seeds) = (self.now, self.seeds);
        let is_new_cluster = self.is_new_cluster();
        let host = self.host_mut(id)?;
        if host.node().is_some() {
            return None;
        }
        let seed = seeds.node(id.number(), host.starts);
        host.starts = host.starts.saturating_add(1);
        host.started = Some(now);
        let identity = Identity::new(host.name(), host.address());
        let (mut config, identity) = (
            host.config().clone(),
            identity.expect("checked when the host was added"),
        );
        host.has_stale_seeds = now < host.stale_dns_until;
        let correction = host.has_stale_seeds.then(|| {
            let known = config.seeds.iter().copied().filter_map(Endpoint::of);
            let dead = known.map(|seed| seed.dead().address()).collect();
            let seeds = core::mem::replace(&mut config.seeds, dead);
            (host.stale_dns_until, Command::SetSeeds { seeds })
        });
        let (instant, wall) = (host.instant(now), host.wall.read(now));
        let node = match &host.disk {
            None => Node::new(config, identity, seed, instant, wall).map_err(RestoreError::from),
            Some(disk) => Node::restore(config, identity, seed, instant, wall, disk.records()),
        };
        let mut node = node.expect("checked when the host was added");
        if host.starts == 1 {
            node.start_alone();
        }
        if is_new_cluster {
            node.skip_start_wait();
        }
        if !host.omitted.is_empty() {
            node.emulate_build_without(&host.omitted);
        }
        if host.large_datagrams && node.enable_large_datagrams() {
            host.limits.datagram = Node::LARGE_DATAGRAM;
        }
        if let Some(units) = host.map_step {
            node.limit_map_steps(units);
        }
        host.process = Process::Running(Box::new(node));
        host.timer = Timer::UNSET;
        let (node_id, ahead_ms) = (host.node_id(), host.wall.ahead_ms);
        self.broadcasts.start(node_id, now.since(Time::START));
        self.broadcasts.age_error.on_clock(ahead_ms);
        if let Some((at, command)) = correction {
            self.schedule(at, Action::Command(id, command));
        }
        self.settle(id);
        Some(id)
    }

    fn crash(&mut self, id: HostId) -> Option<HostId> {
        let host = self.hosts.get_mut(id.position())?;
        host.node()?;
        let node_id = host.node_id();
        host.ended = match fate(host) {
            Some(Fate::Lives(generation)) => Some(Fate::Died(generation)),
            departure => departure,
        };
        if let Process::Paused(_, buffer) = core::mem::replace(&mut host.process, Process::Off) {
            for (_, slot) in buffer.datagrams {
                self.parcels.arena_mut().free(slot);
            }
        }
        host.timer = Timer::UNSET;
        if let Some(disk) = &mut host.disk {
            let life = host.starts;
            disk.crash(&mut self.seeds.rng(Stream::Disk {
                host: id.number(),
                life,
            }));
        }
        self.inspector.forget(self.now, host);
        self.reset_connections(id);
        self.broadcasts.end(node_id);
        self.queries.end(node_id);
        self.messages.end(node_id);
        // The next incarnation replaces the node's attributes, so they are no longer expected.
        self.writes.retain(|(origin, _), _| *origin != node_id);
        None
    }

    /// Sets whether [`Action::Pause`] puts this host to sleep: its monotonic clock stops while its
    /// wall clock runs, and datagrams for it are lost.
    #[doc(hidden)]
    pub fn set_sleeps(&mut self, id: HostId, sleeps: bool) {
        if let Some(host) = self.host_mut(id) {
            host.sleeps = sleeps;
        }
    }

    /// Makes a host handle datagrams and timers only once per `period`, like a loop with a fixed
    /// rate. Commands still take effect at once. Zero restores a prompt loop.
    pub fn set_turn_period(&mut self, id: HostId, period: core::time::Duration) {
        if let Some(host) = self.host_mut(id) {
            host.turn_period = period;
        }
    }

    /// Moves each turn of a host to a random time within its [period](Self::set_turn_period), as on
    /// an overloaded machine. The gaps then range from nothing to two periods.
    #[doc(hidden)]
    pub fn set_irregular_turns(&mut self, id: HostId, is_irregular: bool) {
        if let Some(host) = self.host_mut(id) {
            host.has_irregular_turns = is_irregular;
        }
    }

    fn pause(&mut self, id: HostId) -> Option<HostId> {
        let node_id = self.host(id).node_id();
        self.queries.excuse(node_id);
        self.messages.excuse(node_id);
        let mut buffer = SocketBuffer::default();
        buffer.paused_since = Some(self.now);
        buffer.asleep_since = self.host(id).sleeps.then_some(self.now);
        let host = self.host_mut(id)?;
        host.process = match core::mem::replace(&mut host.process, Process::Off) {
            Process::Running(node) => Process::Paused(node, buffer),
            other => other,
        };
        None
    }

    fn resume(&mut self, id: HostId) -> Option<HostId> {
        // A process that wakes up finds datagrams and an expired timer; either may come first.
        let timer_first = chance(&mut self.rng, 0.5);
        let now = self.now;
        let host = self.host_mut(id)?;
        let buffer = match core::mem::replace(&mut host.process, Process::Off) {
            Process::Paused(node, buffer) => {
                host.process = Process::Running(node);
                buffer
            }
            other => {
                host.process = other;
                return None;
            }
        };
        if let Some(since) = buffer.asleep_since {
            host.origin = host.origin.saturating_sub(nanos(now.since(since)));
        }
        if let Some(since) = buffer.paused_since {
            self.broadcasts.age_error.on_pause(now.since(since));
        }
        if timer_first {
            self.wake(id);
        }
        for (from, slot) in buffer.datagrams {
            self.deliver(id, from.address(), slot);
        }
        if !timer_first {
            self.wake(id);
        }
        // A process that was paused when its DNS answers were corrected resolves them now.
        let host = self.host(id);
        if host.has_stale_seeds && host.stale_dns_until <= self.now {
            let seeds = host.config().seeds.clone();
            self.command(id, Command::SetSeeds { seeds });
        }
        Some(id)
    }

    /// Fires the timer of a resumed process. Like an adapter, it first reads the wall clock, which
    /// may have been set during the pause.
    fn wake(&mut self, id: HostId) {
        self.update_wall_clock(id);
        self.timeout(id);
    }

    /// Passes the host's wall-clock time to its node.
    fn update_wall_clock(&mut self, id: HostId) -> Option<HostId> {
        let wall = self.host(id).wall.read(self.now);
        self.command(id, Command::SetWallClock { wall }).map(|_| id)
    }

    /// Gives a stopped host a build without the cargo features that provide these capabilities.
    ///
    /// Its node advertises what that build would. Without the map, it also ignores map traffic and
    /// takes no map writes. The code of the other features keeps running.
    pub fn build_without(&mut self, id: HostId, omitted: &[Capability]) {
        if let Some(host) = self.host_mut(id) {
            host.omitted = omitted.to_vec();
        }
    }

    /// Sets whether a host calls [`Node::enable_large_datagrams`], from its next start on.
    #[cfg(feature = "tools")]
    pub(crate) fn set_large_datagrams(&mut self, id: HostId, is_enabled: bool) {
        if let Some(host) = self.host_mut(id) {
            host.large_datagrams = is_enabled;
        }
    }

    /// Reverts a running host to its state in `snapshot`, a world that has had the same history up to
    /// an earlier time. Its monotonic clock goes back too, and its wall clock until it is next set.
    #[doc(hidden)]
    pub fn revert(&mut self, id: HostId, mut snapshot: Self) {
        let (elapsed, at) = (self.now.since(snapshot.now), id.position());
        let (Some(host), Some(saved)) = (self.hosts.get_mut(at), snapshot.hosts.get_mut(at)) else {
            return;
        };
        host.process = core::mem::replace(&mut saved.process, Process::Off);
        host.origin = saved.origin.saturating_sub(nanos(elapsed));
        let behind = i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX);
        host.wall.ahead_ms = saved.wall.ahead_ms.saturating_sub(behind);
        (host.disk, host.timer) = (saved.disk.take(), Timer::UNSET);
        let node_id = host.node_id();
        self.inspector.forget(self.now, host);
        self.writes.retain(|(origin, _), _| *origin != node_id);
        self.outputs.begin();
        self.settle(id);
    }

    /// Calls a method that has no command, as one step. Returns `None` if the node is not running.
    #[doc(hidden)]
    pub fn call<T>(
        &mut self,
        id: HostId,
        method: impl FnOnce(&mut Node, Instant) -> T,
    ) -> Option<T> {
        self.outputs.begin();
        let host = self.hosts.get_mut(id.position())?;
        let now = host.instant(self.now);
        let Process::Running(node) = &mut host.process else {
            return None;
        };
        let result = method(node, now);
        self.settle(id);
        Some(result)
    }

    /// Submits a command. Returns `None` if the node is not running, or is built without it.
    pub(super) fn command(
        &mut self,
        id: HostId,
        command: Command,
    ) -> Option<Result<(), CommandError>> {
        let now = self.now;
        let host = self.hosts.get_mut(id.position())?;
        if !host.has_map() && writes_map(&command) {
            return None;
        }
        let instant = host.instant(now);
        let node_id = host.node_id();
        let Process::Running(node) = &mut host.process else {
            return None;
        };
        if matches!(command, Command::SetSeeds { .. }) {
            host.has_stale_seeds = false;
        }
        let write = match &command {
            Command::Set { key, value } => Some((key.clone(), Some(value.clone()))),
            Command::Unset { key } => Some((key.clone(), None)),
            _ => None,
        };
        let broadcast = match &command {
            Command::Broadcast { name, payload } => Some((name.clone(), payload.clone())),
            _ => None,
        };
        let query = match &command {
            Command::Query { id, timeout, .. } => Some((*id, *timeout)),
            _ => None,
        };
        let is_message = matches!(command, Command::Send { .. } | Command::SendAcked { .. });
        let message = is_message.then(|| command.clone());
        let is_late = !host.lag.is_zero() || !host.turn_period.is_zero();
        let counting = Counting::of(&command, node);
        let map_keys = match &command {
            Command::Add { key, .. } | Command::AddWithTtl { key, .. } if counting.is_some() => {
                vec![key]
            }
            Command::Put { key, .. } | Command::Delete { key } | Command::Resolve { key, .. } => {
                vec![key]
            }
            Command::Batch { operations, .. } => operations.iter().map(|it| it.key()).collect(),
            _ => Vec::new(),
        };
        let map_write = (!map_keys.is_empty()).then(|| command.clone());
        let of_map: Vec<_> = (map_keys.into_iter())
            .filter_map(|key| Some((key.clone(), self.inspector.before_write(node, key)?)))
            .collect();
        let state_update = match &command {
            Command::UpdateState { operations, .. } if self.inspector.checks_views() => {
                Some(operations.clone())
            }
            _ => None,
        };
        let accepted = give(node, instant, Input::Command(command));
        if let (Ok(()), Some(counting)) = (accepted, counting) {
            self.inspector.counters.wrote(node, counting);
        }
        if let (Ok(()), Some(batch)) = (accepted, state_update) {
            self.inspector.member_states.wrote(node, &batch);
        }
        if let (Ok(()), Some(command)) = (accepted, map_write) {
            self.inspector.documents.wrote(&command);
            for (key, before) in of_map {
                self.inspector.wrote(now, host, &key, &before);
            }
        }
        if let (Ok(()), Some((key, value))) = (accepted, write) {
            self.writes.insert((node_id, key), value);
        }
        if let (Ok(()), Some((name, payload))) = (accepted, broadcast) {
            let at = now.since(Time::START);
            let kept = at..at + host.config().broadcast_ttl;
            self.broadcasts.sent(node_id, name, payload, kept);
            let own = host
                .node()
                .and_then(|node| Some((node, node.member(node_id)?)));
            if let Some((node, own)) = own
                && let Some(oldest) = own.broadcasts().next()
            {
                if let Some(latest) = own.logged_broadcasts().last() {
                    self.broadcasts.logged(node_id, latest.number);
                }
                let has_evicted = node.metrics().broadcasts_evicted > 0;
                (self.broadcasts).retains(node_id, oldest.incarnation_start, has_evicted);
            }
        }
        if let (Ok(()), Some((query, timeout))) = (accepted, query) {
            let until = now.since(Time::START) + timeout;
            self.queries.asked(node_id, query, until);
            if is_late {
                self.queries.excuse(node_id);
            }
        }
        if let (Ok(()), Some(message)) = (accepted, message) {
            self.messages
                .sent(node_id, &message, now.since(Time::START));
            if is_late {
                self.messages.excuse(node_id);
            }
        }
        self.settle(id);
        Some(accepted)
    }
}
