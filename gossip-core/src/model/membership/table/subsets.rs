//! The rings of the audiences that leave out some member.

use alloc::boxed::Box;

use super::{liveness, placement};
use crate::base::capability::Capability;
use crate::base::identity::NodeId;
use crate::model::member_log::attribute::CAPABILITIES;
use crate::model::membership::audience::Audience;
use crate::model::membership::datacenter::{DatacenterId, Datacenters};
use crate::model::membership::member::Record;
use crate::model::membership::ring::Liveness;

/// The audiences of this build's optional features, each with the capability that shows it.
const OPTIONAL: &[(Audience, Capability)] = &[
    #[cfg(feature = "map")]
    (Audience::Map, Capability::Map),
    #[cfg(feature = "broadcast-channel")]
    (Audience::Channel, Capability::BroadcastChannel),
];

/// Where a live or down member is on the rings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    liveness: Liveness,
    placement: (DatacenterId, bool),
    /// Parallel to [`OPTIONAL`].
    belongs: [bool; OPTIONAL.len()],
}

impl Position {
    /// `None` if the member is on no ring, or this build has no optional audience.
    pub(super) fn of(record: &Record) -> Option<Self> {
        if OPTIONAL.is_empty() {
            return None;
        }
        // A member whose capabilities have not arrived may have any feature.
        let mut belongs = [true; OPTIONAL.len()];
        if let Some(set) = record.log().get(CAPABILITIES) {
            for (belongs, (_, capability)) in belongs.iter_mut().zip(OPTIONAL) {
                *belongs = capability.is_in(set);
            }
        }
        Some(Self {
            liveness: liveness(record.state())?,
            placement: placement(record),
            belongs,
        })
    }
}

/// Parallel to [`OPTIONAL`]. An entry is `None` while every member belongs to its audience, so a
/// cluster of identical nodes keeps one set of rings.
#[derive(Debug)]
pub(super) struct Subsets([Option<Box<Datacenters>>; OPTIONAL.len()]);

impl Subsets {
    pub(super) const fn new() -> Self {
        Self([const { None }; OPTIONAL.len()])
    }

    pub(super) fn get(&self, audience: Audience) -> Option<&Datacenters> {
        let at = OPTIONAL.iter().position(|(it, _)| *it == audience)?;
        self.0.get(at)?.as_deref()
    }

    /// Follows a change of one member, which `all` already shows.
    pub(super) fn update(
        &mut self,
        all: &Datacenters,
        id: NodeId,
        before: Option<Position>,
        after: Option<Position>,
    ) {
        if OPTIONAL.is_empty() || before == after {
            return;
        }
        for (at, subset) in self.0.iter_mut().enumerate() {
            let belongs = |it: &Position| it.belongs.get(at) == Some(&true);
            let outdated = match subset {
                Some(_) => before.filter(belongs),
                None if after.as_ref().is_none_or(belongs) => continue,
                // The copy includes this member, which is the first to be left out.
                None => after,
            };
            let rings = subset.get_or_insert_with(|| Box::new(all.clone()));
            if let Some(it) = outdated {
                rings.leave(it.placement.0, it.liveness, id, it.placement.1);
            }
            if let Some(it) = after.filter(belongs) {
                rings.enter(it.placement.0, it.liveness, id, it.placement.1);
            }
            if (rings.live_len(), rings.down_len()) == (all.live_len(), all.down_len()) {
                *subset = None;
            }
        }
    }
}
