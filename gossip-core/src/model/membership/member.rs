//! A member's record in the table.

use core::net::SocketAddr;

use super::datacenter::DatacenterId;
use crate::api::config::{DEFAULT_NEIGHBOURS, SettingsDigest};
use crate::base::identity::{Generation, Name, NodeId, is_reachable};
use crate::base::time::{Instant, UnixTime};
use crate::model::member_log::attribute::{
    ADDRESS, DATACENTER, Declared, NAME, SETTINGS, STATUS, decode_address, decode_settings,
    decode_up,
};
use crate::model::member_log::log::Log;

/// The local state of a member. It duplicates nothing from the log except the datacenter and the
/// bridge flag.
#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) id: NodeId,
    pub(crate) log: Log,
    /// The last direct contact with the member, and its time. A single field would take seven more
    /// bytes.
    pub(crate) contact: Contact,
    contact_at: Instant,
    /// When the member entered its condition or, if it is live, when it declared itself up.
    pub(crate) since: Instant,
    pub(crate) condition: MemberState,
    /// The member's datacenter, cached from its log.
    pub(crate) datacenter_id: DatacenterId,
    /// Whether the member is a configured bridge, cached from its log.
    pub(crate) is_configured_bridge: bool,
    /// How often the member went down and came up again under the same generation.
    pub(crate) flaps: u16,
    /// The number of recent flaps without a long calm period between them.
    pub(crate) recent_flaps: u8,
    /// Whether the member has echoed a token from the address in its log. The table resets this
    /// when the address or generation changes.
    pub(crate) is_proven: bool,
    /// What has been reported to the application about the member.
    pub(crate) told: Told,
    /// Whether the member is being probed before it is reported as up, and has not responded yet.
    pub(crate) is_doubted: bool,
    /// Whether the member has a later generation than the one reported to the application.
    pub(crate) returns: bool,
    /// A bit mask of the push trees in which this node has relayed the member's latest update.
    pub(crate) served: u8,
}

const _: () = assert!(
    size_of::<Record>() <= 72,
    "each node has one of each member"
);

/// What direct contact with a member has proved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    /// There was no contact.
    None,
    /// The member can send to this node.
    Sends,
    /// The member also hears this node.
    Hears,
}

/// A member's state in this node's view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// Joining, up or leaving.
    Live,
    /// Marked down by a verdict.
    Down,
    /// Left gracefully.
    Left,
    /// Removed. The record is a member tombstone, whose frontier keeps other replicas from
    /// resurrecting the member.
    Removed,
}

/// What has been reported to the application about a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Told {
    /// Nothing, or that it was removed.
    Never,
    /// That it is up.
    Up,
    /// That it is up, and then that it is down or has left.
    Ended,
}

impl Record {
    /// Creates a live member with an empty log.
    pub(crate) fn new(id: NodeId, now: Instant) -> Self {
        Self {
            id,
            log: Log::new(Generation::ZERO),
            contact: Contact::None,
            contact_at: now,
            since: now,
            condition: MemberState::Live,
            datacenter_id: DatacenterId::UNNAMED,
            is_configured_bridge: false,
            flaps: 0,
            recent_flaps: 0,
            is_proven: false,
            told: Told::Never,
            is_doubted: false,
            returns: false,
            served: 0,
        }
    }

    /// Whether the member declares itself up or leaving but has not been reported as up.
    pub(crate) fn is_unreported(&self) -> bool {
        (self.told != Told::Up || self.returns)
            && self.condition == MemberState::Live
            && matches!(self.declared(), Declared::Up | Declared::Leaving)
            && self.address().is_some()
    }

    /// When the member was last heard directly, or `None` if never. For a ring neighbour, its
    /// observation is more current.
    pub(crate) fn heard(&self) -> Option<Instant> {
        (self.contact != Contact::None).then_some(self.contact_at)
    }

    /// Records direct contact with the member.
    pub(crate) const fn record_contact(&mut self, now: Instant, contact: Contact) {
        (self.contact, self.contact_at) = (contact, now);
    }

    /// The status that the member declares.
    pub(crate) fn declared(&self) -> Declared {
        self.log
            .get(STATUS)
            .map_or(Declared::Joining, Declared::decode)
    }

    /// When the member came up, according to its log.
    pub(crate) fn up_since(&self) -> Option<UnixTime> {
        decode_up(self.log.get(STATUS)?)
    }

    /// The member's neighbour count and settings digest. `None` if it uses the defaults.
    pub(crate) fn settings(&self) -> Option<(u8, SettingsDigest)> {
        decode_settings(self.log.get(SETTINGS)?)
    }

    /// How many neighbours the member observes.
    pub(crate) fn neighbours(&self) -> u8 {
        self.settings()
            .map_or(DEFAULT_NEIGHBOURS, |(neighbours, _)| neighbours)
    }

    /// The member's address, if its log has a valid destination.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.log
            .get(ADDRESS)
            .and_then(decode_address)
            .filter(is_reachable)
    }

    /// The member's name. Empty if the log has none.
    pub(crate) fn name(&self) -> &str {
        text(self.log.get(NAME))
    }

    /// The name of the member's datacenter.
    pub(crate) fn datacenter(&self) -> Option<&str> {
        self.log.get(DATACENTER).map(|value| text(Some(value)))
    }

    /// For a member tombstone, the time of removal in Unix seconds, by the removing node's clock.
    pub(crate) fn buried(&self) -> Option<u64> {
        Some(unix_seconds_at(self.log.generation(), self.log.buried()?))
    }

    /// The member's name as reported to the application.
    pub(crate) fn display_name(&self) -> Name {
        Name::new(self.name()).unwrap_or_else(|_| Name::placeholder())
    }
}

/// The time, in Unix seconds, at which a generation reaches `age` milliseconds.
pub(crate) const fn unix_seconds_at(generation: Generation, age: u64) -> u64 {
    let began = generation.stamp().time().as_millis();
    began.saturating_add(age).div_euclid(1000)
}

fn text(value: Option<&[u8]>) -> &str {
    value
        .and_then(|value| core::str::from_utf8(value).ok())
        .unwrap_or_default()
}
