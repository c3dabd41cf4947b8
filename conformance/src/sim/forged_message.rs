//! Forged shared map messages: well-formed, but never sent by an honest node.
//!
//! None of them can insert data, because forged write batches depend on versions that never arrive.

use core::fmt;

use gossip_core::replica::Origin;

use super::host::Host;
use super::hosts::HostId;
use crate::forge::{Body, Known, item, message};

/// An id that belongs to no node, for unknown senders and writers.
const UNKNOWN_ID: u64 = 77 << 40;
/// The id of the writer of forged batches, which also appears in their causal contexts. No node has
/// it.
const FORGED: u64 = 78 << 40;

/// A forged shared map message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
pub struct ForgedMessage {
    /// The kind of message.
    pub said: MessageKind,
    /// The claimed sender: the node on this host if it is running, and otherwise an unknown one.
    pub sender: Option<HostId>,
    /// Whether the source address is unused, regardless of the claimed sender.
    pub is_elsewhere: bool,
    /// The versions that it refers to.
    pub claimed: Claimed,
}

/// The kind of a forged message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
pub enum MessageKind {
    /// A request for versions.
    Want,
    /// An unsolicited reply with a write batch, which follows the claimed version of a nonexistent
    /// origin.
    Runs,
    /// A push with such a batch and a frontier. The write's context can never be satisfied.
    Push,
    /// A push that advertises a frontier.
    Told,
    /// A SYN that advertises a frontier, with the hash of a different map.
    Syn,
}

/// A range of versions in one map writer's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
pub struct Claimed {
    /// The writer: the node on this host if it is running, and otherwise an unknown one.
    pub of: Option<HostId>,
    /// The exclusive start of the range.
    pub after: Number,
    /// The inclusive end of the range. It is raised to at least `after + 1`.
    pub upto: Number,
}

/// A forged version number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
pub enum Number {
    /// An offset above the receiver's frontier.
    Ahead(u8),
    /// An offset below `u64::MAX`.
    BeforeLast(u8),
    /// A power of two.
    Power(u8),
}

impl Number {
    fn after(self, known: u64) -> u64 {
        match self {
            Self::Ahead(by) => known.saturating_add(by.into()),
            Self::BeforeLast(by) => u64::MAX.saturating_sub(by.into()),
            Self::Power(power) => 1_u64.checked_shl(power.into()).unwrap_or(u64::MAX),
        }
    }
}

impl ForgedMessage {
    /// The host whose address is the source, if any.
    pub(crate) fn comes_from(&self) -> Option<HostId> {
        self.sender.filter(|_| !self.is_elsewhere)
    }

    /// Encodes the message for a receiver. Returns `None` if no node runs there.
    pub(crate) fn body(&self, hosts: &[Host], to: HostId) -> Option<Body> {
        let node = |id: Option<HostId>| hosts.get(id?.position())?.node();
        let receiver = node(Some(to))?;
        let own = Known::of(receiver, 0);
        // Reusing the receiver's generation keeps it from being rejected as too far ahead.
        let unknown = |origin| Known { origin, ..own };
        let sender = node(self.sender).filter(|node| node.id() != receiver.id());
        let sender = sender.map_or(unknown(UNKNOWN_ID), |node| Known::of(node, 0));
        let origin = node(self.claimed.of).map(|node| node.map().own());
        let known = origin.map_or(0, |origin| receiver.map().frontier(origin));
        let after = self.claimed.after.after(known).min(u64::MAX - 1);
        let upto = self.claimed.upto.after(known).max(after.saturating_add(1));
        let writer = origin.map_or(unknown(UNKNOWN_ID + 1), known_of);
        let writer = Known {
            frontier: upto,
            ..writer
        };
        let body = Body::from(sender.origin, sender.generation);
        Some(match self.said {
            MessageKind::Want => body.byte(message::MAP_WANT).range(writer, after),
            MessageKind::Runs => forged_batch(body.map_runs(), unknown(FORGED), after.max(1), &[]),
            MessageKind::Push => {
                let context = [Known {
                    frontier: upto,
                    ..unknown(FORGED)
                }];
                forged_batch(body.push(), unknown(FORGED + 1), after % 2, &context).map_told(writer)
            }
            MessageKind::Told => body.push().map_told(writer),
            MessageKind::Syn => {
                let mut syn = body.exchange(1, 7).byte(item::MAP_SUMMARY);
                syn.0.extend_from_slice(&[200; 16]);
                syn.fixed(0).map_told(writer)
            }
        })
    }
}

fn known_of(origin: Origin) -> Known {
    Known {
        origin: origin.id.as_u64(),
        generation: origin.generation.stamp().to_bits(),
        frontier: 0,
    }
}

/// A batch with one write by a nonexistent writer.
fn forged_batch(body: Body, writer: Known, after: u64, context: &[Known]) -> Body {
    let writer = Known {
        frontier: after.saturating_add(1),
        ..writer
    };
    let write = Body::default().write_after(writer, b"a", Some(b"forged"), context);
    body.runs(writer, after, &Body::default().bytes(&write.0).0)
}

impl fmt::Display for ForgedMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a forged message: {self:?}")
    }
}
