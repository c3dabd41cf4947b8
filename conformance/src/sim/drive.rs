//! Gives a node one input and drains its outputs, exactly as the core's contract requires.

use core::net::SocketAddr;

use gossip_core::{Command, CommandError, Event, Instant, Node};

use super::arena::{Arena, Slot};
use super::hosts::HostId;
use super::time::Time;
use crate::invariant::step::{Limits, moves_on};
use crate::invariant::{Output, Violation};

/// An input to a node.
#[derive(Debug)]
pub(crate) enum Input<'a> {
    Datagram { from: SocketAddr, bytes: &'a [u8] },
    Command(Command),
    Timeout,
}

/// A datagram that a node has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sent {
    /// The sender.
    pub from: HostId,
    /// The receiver.
    pub to: HostId,
    /// When it reaches the receiver's downlink, or `None` if it is lost before that or waits in
    /// the queue of a stream.
    pub arrives: Option<Time>,
    /// The kind of its message: see [`forge::kind`](crate::forge::kind).
    pub kind: Option<u8>,
    /// Whether it contains the marked bytes: see [`World::mark`](super::World::mark).
    pub is_marked: bool,
}

/// The outputs that have been drained from a node.
#[derive(Debug)]
pub(crate) struct Outputs {
    /// Datagrams to send.
    pub(crate) transmits: Vec<(SocketAddr, Slot)>,
    /// The events emitted in this step.
    pub(crate) events: Vec<Event>,
    /// The datagrams sent in this step, with their arrival times.
    pub(crate) sent: Vec<Sent>,
    buffer: Box<[u8]>,
}

impl Default for Outputs {
    fn default() -> Self {
        Self {
            transmits: Vec::new(),
            events: Vec::new(),
            sent: Vec::new(),
            buffer: vec![0; Arena::MAX_DATAGRAM].into_boxed_slice(),
        }
    }
}

/// Gives a node one input.
pub(crate) fn give(node: &mut Node, now: Instant, input: Input<'_>) -> Result<(), CommandError> {
    match input {
        Input::Datagram { from, bytes } => node.handle_datagram(now, from, bytes),
        Input::Timeout => node.handle_timeout(now),
        Input::Command(command) => return node.handle_command(now, command),
    }
    Ok(())
}

impl Outputs {
    /// Clears the events and datagrams of the previous step.
    pub(crate) fn begin(&mut self) {
        self.events.clear();
        self.sent.clear();
    }

    /// Drains a node's outputs. Stops with a violation if there are more than its queues can hold.
    pub(crate) fn drain(
        &mut self,
        node: &mut Node,
        now: Instant,
        limits: &Limits,
        arena: &mut Arena,
    ) -> Option<Violation> {
        let mut found = None;
        let mut taken = 0_usize;
        while let Some(transmit) = node.poll_transmit(now, &mut self.buffer) {
            found = found.or_else(|| limits.datagram(transmit.payload.len()));
            let slot = arena.store(transmit.payload);
            self.transmits.push((transmit.to, slot));
            taken = taken.saturating_add(1);
            if let Some(violation) = limits.drain(Output::Transmits, taken) {
                return Some(violation);
            }
        }
        let (mut taken, mut direct) = (0_usize, 0_usize);
        while let Some(event) = node.poll_event() {
            let has_own_queue = direct < MAX_DIRECT_EVENTS && is_direct(&event);
            let count = if has_own_queue {
                &mut direct
            } else {
                &mut taken
            };
            *count = count.saturating_add(1);
            self.events.push(event);
            if let Some(violation) = limits.drain(Output::Events, taken) {
                return Some(violation);
            }
        }
        found
    }
}

/// The most outcomes and incoming messages that a node holds besides its event queue (rule U7).
const MAX_DIRECT_EVENTS: usize = 32_768 + 2048;

const fn is_direct(event: &Event) -> bool {
    matches!(
        event,
        Event::Message { .. } | Event::MessageDelivered { .. } | Event::MessageFailed { .. }
    )
}

/// Checks that handling a timeout has advanced the node's deadline.
pub(crate) fn after_timeout(node: &Node, now: Instant) -> Option<Violation> {
    moves_on(now, node.poll_timeout())
}
