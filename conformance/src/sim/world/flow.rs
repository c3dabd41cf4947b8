//! How events, datagrams and deadlines flow between the queue, the network and the nodes.

use core::net::SocketAddr;

use gossip_core::{AnswerToken, Command, Event};

use super::World;
use crate::forge::{self, HEADER};
use crate::num::count;
use crate::sim::action::Action;
use crate::sim::arena::Slot;
use crate::sim::drive::{Input, Sent, after_timeout, give};
use crate::sim::host::Process;
use crate::sim::hosts::HostId;
use crate::sim::network::{Delivery, Endpoint, Passage};
use crate::sim::parcels::{Leg, Parcel};
use crate::sim::queue::Due;
use crate::sim::time::Time;

impl World {
    /// Handles a timer entry from the queue, unless it is stale.
    pub(super) fn on_timer(&mut self, id: HostId) -> Option<HostId> {
        let now = self.now;
        let host = self.host_mut(id)?;
        if host.timer.queued != now {
            return None;
        }
        host.timer.queued = Time::NEVER;
        if !host.runs() {
            return None;
        }
        if host.fires(host.timer.deadline) > now {
            // The node has postponed its deadline since this entry was queued.
            self.arm(id);
            return None;
        }
        self.timeout(id)
    }

    pub(super) fn timeout(&mut self, id: HostId) -> Option<HostId> {
        let now = self.now;
        let host = self.hosts.get_mut(id.position())?;
        let instant = host.instant(now);
        let Process::Running(node) = &mut host.process else {
            return None;
        };
        host.timer.fire(now);
        let timer = self.meter.start();
        // Only commands can fail.
        let _ = give(node, instant, Input::Timeout);
        self.meter.stop(timer);
        if let Some(violation) = after_timeout(node, instant) {
            self.inspector.report(now, id, violation);
        }
        self.settle(id);
        Some(id)
    }

    /// Handles a datagram that reaches a host or leaves one of its queues.
    pub(super) fn arrive(&mut self, number: u32) -> Option<HostId> {
        let mut parcel = self.parcels.take(number)?;
        if parcel.leg == Leg::Refused {
            return self.on_refusal(parcel);
        }
        let now = self.now;
        let length = self.parcels.arena().bytes(parcel.slot).len();
        let host = self.hosts.get_mut(parcel.to.host.position())?;
        if parcel.leg == Leg::Network {
            let is_accepted = host.attachment.receive(now, parcel.from, parcel.to);
            let Some(at) = host.link.receive(now, length).filter(|_| is_accepted) else {
                self.broadcasts.age_error.on_loss();
                self.parcels.arena_mut().free(parcel.slot);
                return None;
            };
            if at > now {
                parcel.leg = Leg::Downlink;
                let number = self.parcels.insert(parcel);
                self.queue.push(at, Due::Arrival(number));
                return None;
            }
        }
        if parcel.leg != Leg::Inside {
            self.refuse(parcel);
        }
        self.broadcasts.age_error.on_transit(now.since(parcel.sent));
        let host = self.hosts.get_mut(parcel.to.host.position())?;
        let is_late = host.is_late();
        match &mut host.process {
            Process::Running(_) if parcel.leg != Leg::Inside && is_late => {
                parcel.leg = Leg::Inside;
                let at = host.reacts(now);
                let number = self.parcels.insert(parcel);
                self.queue.push(at, Due::Arrival(number));
                None
            }
            Process::Running(_) => self.deliver(parcel.to.host, parcel.from.address(), parcel.slot),
            Process::Paused(_, buffer) => {
                if buffer.asleep_since.is_some() || !buffer.put((parcel.from, parcel.slot), length)
                {
                    self.parcels.arena_mut().free(parcel.slot);
                }
                None
            }
            Process::Off => {
                self.parcels.arena_mut().free(parcel.slot);
                None
            }
        }
    }

    /// Passes a datagram to a host's node.
    pub(super) fn deliver(&mut self, id: HostId, from: SocketAddr, slot: Slot) -> Option<HostId> {
        let now = self.now;
        let host = self.hosts.get_mut(id.position())?;
        let instant = host.instant(now);
        if let Process::Running(node) = &mut host.process {
            let bytes = self.parcels.arena().bytes(slot);
            host.traffic.receive(bytes.len());
            let timer = self.meter.start();
            let _ = give(node, instant, Input::Datagram { from, bytes });
            self.meter.stop(timer);
        }
        self.parcels.arena_mut().free(slot);
        self.settle(id);
        Some(id)
    }

    /// Drains and checks a node's outputs, and schedules its next deadline.
    pub(super) fn settle(&mut self, id: HostId) {
        self.steps = self.steps.saturating_add(1);
        let now = self.now;
        let Some(host) = self.hosts.get_mut(id.position()) else {
            return;
        };
        let instant = host.instant(now);
        let Process::Running(node) = &mut host.process else {
            return;
        };
        if self.network.loses_most() {
            self.inspector.note_loss(now);
        }
        let first = self.outputs.events.len();
        let timer = self.meter.start();
        let arena = self.parcels.arena_mut();
        let violation = self.outputs.drain(node, instant, &host.limits, arena);
        let deadline = node.poll_timeout();
        self.meter.stop(timer);
        if let Some(disk) = &mut host.disk {
            disk.persist(node);
        }
        host.timer.deadline = deadline.map_or(Time::NEVER, |at| host.time(at));
        if let Some(violation) = violation {
            self.inspector.report(now, id, violation);
        }
        let events = self.outputs.events.get(first..).unwrap_or_default();
        for event in events {
            self.trace.event(now, id, event);
            let since = now.since(Time::START);
            // The input that removes a member can add it again under a corrected generation.
            let is_removed = |member| {
                host.node()
                    .is_some_and(|node| node.member(member).is_none())
                    || (events.iter())
                        .any(|it| matches!(it, Event::MemberRemoved { id, .. } if *id == member))
            };
            if let Event::BroadcastsMissed { from, .. } = event
                && is_removed(*from)
            {
                self.broadcasts.removes(host.node_id(), *from);
            }
            if let Some(violation) = self.broadcasts.observe(host.node_id(), event, since) {
                self.inspector.report(now, id, violation);
            }
            if let Some(violation) = self.queries.observe(host.node_id(), event, since) {
                self.inspector.report(now, id, violation);
            }
            if let Some(violation) = self.messages.observe(host.node_id(), event) {
                self.inspector.report(now, id, violation);
            }
            self.inspector.check_event(now, host, event);
        }
        self.answer(id, first);
        let Some(host) = self.hosts.get_mut(id.position()) else {
            return;
        };
        if let Process::Running(node) = &mut host.process
            && let Some(violation) = self.inspector.member_states.observe(node)
        {
            self.inspector.report(now, id, violation.into());
        }
        self.inspector.check_state(now, host);
        self.arm(id);
        self.dispatch(id);
    }

    /// Schedules answers to the queries among the step's events, starting at index `first`.
    fn answer(&mut self, id: HostId, first: usize) {
        let Some(answers) = self.answers.clone() else {
            return;
        };
        let events = self.outputs.events.get(first..).unwrap_or_default();
        let tokens = events.iter().filter_map(|event| match event {
            Event::Query { token, .. } => Some(*token),
            _ => None,
        });
        let tokens: Vec<AnswerToken> = tokens.collect();
        for token in tokens {
            let payload = answers.payload.clone();
            let answer = Command::Answer { token, payload };
            self.schedule(self.now + answers.after, Action::Command(id, answer));
        }
    }

    /// Ensures that the queue has a timer entry at or before the host's deadline.
    pub(super) fn arm(&mut self, id: HostId) {
        let now = self.now;
        let Some(host) = self.host_mut(id) else {
            return;
        };
        if host.timer.deadline == Time::NEVER {
            return;
        }
        let at = host.fires(host.timer.wakes(now)).max(now);
        if at < host.timer.queued {
            host.timer.queued = at;
            self.queue.push(at, Due::Timer(id.number()));
        }
    }

    /// Hands the transmits to the network.
    fn dispatch(&mut self, id: HostId) {
        let now = self.now;
        let mut transmits = core::mem::take(&mut self.outputs.transmits);
        for (to, slot) in transmits.drain(..) {
            let Some(host) = self.hosts.get_mut(id.position()) else {
                continue;
            };
            let bytes = self.parcels.arena().bytes(slot);
            let length = bytes.len();
            host.traffic.send(length);
            let is_stream = self.connections.is_some();
            let departure = (!is_stream).then(|| host.link.send(now, length)).flatten();
            let site = host.site;
            self.trace.datagram(now, id, to, bytes);
            let (kind, is_marked) = (forge::kind(bytes), self.marker.scan(bytes));
            if self.frame.is_empty() {
                self.frame = bytes.get(..HEADER).unwrap_or_default().to_vec();
            }
            let Some((source, destination)) = self.route(id, to) else {
                self.parcels.arena_mut().free(slot);
                continue;
            };
            let to = destination.host;
            if self.host(to).site != site {
                self.crossing.send(length);
            }
            let parcel = Parcel {
                from: source,
                to: destination,
                slot,
                leg: Leg::Network,
                sent: now,
            };
            let delivery = match departure {
                Some(at) => (self.network.carry(now, id, to, count(length))).after(at.since(now)),
                None => Delivery::Lost,
            };
            self.outputs.sent.push(Sent {
                from: id,
                to,
                arrives: delivery.first().map(|passage| passage.ends(now)),
                kind,
                is_marked,
            });
            match delivery {
                _ if is_stream => self.enqueue(id, parcel),
                Delivery::Lost => {
                    self.broadcasts.age_error.on_loss();
                    self.parcels.arena_mut().free(slot);
                }
                Delivery::Once(passage) => self.post(parcel, passage),
                Delivery::Twice(first, second) => {
                    let bytes = self.parcels.arena().bytes(slot).to_vec();
                    let slot = self.parcels.arena_mut().store(&bytes);
                    self.post(parcel, first);
                    self.post(Parcel { slot, ..parcel }, second);
                }
            }
        }
        // Keeps the allocation for the next step.
        self.outputs.transmits = transmits;
    }

    /// The source and the destination of a datagram, unless there is no route to any host.
    fn route(&mut self, from: HostId, to: SocketAddr) -> Option<(Endpoint, Endpoint)> {
        let (now, to) = (self.now, Endpoint::of(to)?);
        if !self.hosts.get(to.host.position())?.attachment.owns_ip(to) {
            return None;
        }
        Some((self.host_mut(from)?.attachment.send(now, to)?, to))
    }

    fn post(&mut self, mut parcel: Parcel, passage: Passage) {
        if let Some(damage) = passage.damage {
            let mut bytes = self.parcels.arena().bytes(parcel.slot).to_vec();
            self.network.damage(damage, &mut bytes);
            let arena = self.parcels.arena_mut();
            arena.free(parcel.slot);
            parcel.slot = arena.store(&bytes);
        }
        let number = self.parcels.insert(parcel);
        self.queue
            .push(passage.ends(self.now), Due::Arrival(number));
    }
}
