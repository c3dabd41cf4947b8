//! Pausing the pushes that a member cannot use (rule M10k).
//!
//! A member that lags behind a writer's log cannot apply that writer's pushes. They are not
//! acknowledged, so on a slow link they would starve the delta that it needs.
//!
//! A pause that names the member's own log applies to all writers.

use core::time::Duration;

use crate::base::bounded::Bounded;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::time::{Instant, part};
use crate::context::{Effects, Env, MapOutgoing, Members, Outgoing};
use crate::model::membership::segment::Delegation;
use crate::model::membership::{Audience, Record};

use super::offers::is_local;
use crate::protocol::shared_map::transfer::sending::Peer;

/// The maximum number of pauses, each of one member and one writer, in each direction.
const MAX_PAUSES: usize = 32;

/// The pause for a member that is beyond repair. It outlasts the queue of a stream transport, and the
/// loss of several renewals.
pub(crate) const LONG_PAUSE_INTERVALS: u8 = 5;

/// Members and writers, each until a deadline.
#[derive(Debug, Default)]
struct Deadlines(Bounded<(NodeId, Origin, Instant), MAX_PAUSES>);

impl Deadlines {
    fn contains(&self, now: Instant, member: NodeId, writer: Origin) -> bool {
        (self.0.iter()).any(|(id, origin, until)| {
            *id == member && (*origin == writer || origin.id == member) && now < *until
        })
    }

    fn set(&mut self, now: Instant, member: NodeId, writer: Origin, time: Duration) {
        self.0.retain(|(.., until)| now < *until);
        let before = self
            .0
            .take_first(|(id, origin, _)| (*id, *origin) == (member, writer));
        let until = (now + time).max(before.map_or(now, |(.., it)| it));
        self.0.push((member, writer, until));
    }
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct PushPauses {
    requested: Deadlines,
    granted: Deadlines,
    /// The members and writers of the long pauses that this node has requested in this round.
    pub(crate) renewable: Bounded<(NodeId, Origin), MAX_PAUSES>,
}

impl PushPauses {
    /// Whether a member was asked to pause this writer's pushes a moment ago.
    pub(crate) fn has_requested(&self, now: Instant, member: NodeId, writer: Origin) -> bool {
        self.requested.contains(now, member, writer)
    }

    /// Asks a member to pause the pushes of a writer, whose log this node has up to `upto`.
    pub(crate) fn request(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        to: NodeId,
        (writer, upto): (Origin, u64),
        intervals: u8,
    ) {
        (self.requested).set(env.now, to, writer, part(env.config.interval, 4));
        effects.send(Outgoing::Map(MapOutgoing::PausePushes {
            to,
            writer,
            upto,
            intervals,
        }));
    }

    /// Handles a request, if it comes from the member's own address.
    pub(crate) fn grant(
        &mut self,
        env: &Env,
        members: &Members,
        peer: Peer,
        writer: Origin,
        intervals: u8,
    ) {
        let address = members.table.get(peer.origin.id).and_then(Record::address);
        if address == Some(peer.address) {
            (self.granted).set(
                env.now,
                peer.origin.id,
                writer,
                part(env.config.interval, 2)
                    .saturating_add(env.intervals(intervals.min(LONG_PAUSE_INTERVALS).into())),
            );
        }
    }

    /// Ends the pauses of a member that has caught up.
    pub(crate) fn lift(&mut self, member: NodeId) {
        self.granted.0.retain(|(id, ..)| *id != member);
    }

    /// The member that gets a push: its delegate, or another member of the segment if the delegate
    /// has paused all its writers.
    pub(crate) fn delegate(
        &self,
        env: &Env,
        members: &Members,
        Delegation { to, segment }: Delegation,
        writers: impl Iterator<Item = Origin> + Clone,
    ) -> Option<NodeId> {
        let is_paused = |id| {
            writers
                .clone()
                .all(|it| self.granted.contains(env.now, id, it))
        };
        if !is_paused(to) {
            return Some(to);
        }
        let overlay = members.table.overlay(Audience::Map);
        let live = match is_local(env, members, to) {
            true => overlay.local(to),
            // The next bridge pauses too, unless only the first one's own link is slow.
            false => overlay
                .datacenters()
                .bridges_of(members.table.datacenter_of(to)),
        };
        // A writer does not forward its own batch.
        let others = segment.of(live).iter().copied();
        others
            .filter(|id| writers.clone().all(|it| it.id != *id))
            .find(|id| *id != env.own_id && !is_paused(*id))
    }
}
