//! Routing to the coordinates component, and the RTT estimates of the read API.

use alloc::vec::Vec;
use core::time::Duration;

use super::machine::Node;
use super::view::{Member, Status};
use crate::api::coordinate::Coordinate;
use crate::base::identity::NodeId;
use crate::protocol::coordinates::coordinate_of;
use crate::protocol::local::Standing;
use crate::wire::datagram::Datagram;
use crate::wire::message::Message;

impl Member<'_> {
    /// The member's network coordinate. `None` unless the member sets
    /// [`Config::coordinates`](crate::Config::coordinates), and for some intervals after it starts.
    #[must_use]
    pub fn coordinate(&self) -> Option<Coordinate> {
        self.node().coordinate(self.id())
    }
}

/// # Network coordinates
impl Node {
    /// A member's network coordinate. See [`Member::coordinate`].
    #[must_use]
    pub fn coordinate(&self, id: NodeId) -> Option<Coordinate> {
        coordinate_of(self.members.table.get(id)?)
    }

    /// The estimated round-trip time between any two members, or zero from a member to itself.
    /// `None` if either is unknown or has no [coordinate](Member::coordinate).
    ///
    /// This reads local state only, and works even if this node has no coordinate itself.
    #[must_use]
    #[doc(alias = "rtt", alias = "latency")]
    pub fn estimate_rtt(&self, from: NodeId, to: NodeId) -> Option<Duration> {
        let distance = self.coordinate(from)?.distance_to(&self.coordinate(to)?);
        Some(if from == to { Duration::ZERO } else { distance })
    }

    /// The members that are up or suspected, each with its [estimated RTT](Node::estimate_rtt)
    /// from the member `from`, nearest first. That includes `from` itself. Members without an
    /// estimate come last, in id order. O(n log n).
    #[must_use]
    #[doc(alias = "nearest")]
    pub fn members_by_distance(&self, from: NodeId) -> Vec<(Member<'_>, Option<Duration>)> {
        let mut members: Vec<_> = (self.members())
            .filter(|member| matches!(member.status(), Status::Up | Status::Suspect))
            .map(|member| (member, self.estimate_rtt(from, member.id())))
            .collect();
        members.sort_unstable_by_key(|(member, rtt)| (rtt.is_none(), *rtt, member.id()));
        members
    }

    /// Runs the component's round. A joining node does not know enough members yet, and `Left` must
    /// remain the last entry of a log.
    pub(super) fn on_coordinates_round(&mut self) {
        if let Some(coordinates) = &mut self.coordinates
            && self.local.standing() == Standing::Up
        {
            coordinates.on_round(&self.env, &mut self.members, &mut self.effects);
        }
    }

    /// Takes an RTT sample if the datagram answers a ping. A member that has just sent this node a
    /// SYN answers by repeating it with the token, instead of with a pong (rule V4).
    pub(super) fn sample_rtt(&mut self, datagram: &Datagram<'_>) {
        let token = match datagram.message {
            Message::Pong { token } => Some(token),
            _ => datagram.found.echo,
        };
        if let Some((coordinates, token)) = self.coordinates.as_mut().zip(token)
            && self.local.standing() == Standing::Up
        {
            coordinates.on_response(&self.env, &mut self.effects, datagram.sender, token);
        }
    }
}
