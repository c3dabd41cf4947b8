//! One member, as one replica holds it.

use core::net::SocketAddr;

use super::datacenter::DatacenterId;
use crate::config::{DEFAULT_NEIGHBOURS, SettingsDigest};
use crate::identity::{Generation, Name, NodeId, is_reachable};
use crate::state::attribute::{
    ADDRESS, DATACENTER, Declared, NAME, SETTINGS, STATUS, decode_address, decode_settings,
    decode_up,
};
use crate::state::log::Log;
use crate::time::{Instant, UnixTime};

/// What a replica holds of a member. It stores nothing that the log tells, except the place, and whether
/// it is named as a bridge.
#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) id: NodeId,
    pub(crate) log: Log,
    /// What this node has heard of the member itself last, and when. Together they would take seven bytes more.
    pub(crate) contact: Contact,
    contact_at: Instant,
    /// Since when the member has its condition, or, if it is live, since when it has declared itself up.
    pub(crate) since: Instant,
    pub(crate) condition: Condition,
    /// The member's datacenter, as its log tells it.
    pub(crate) datacenter_id: DatacenterId,
    /// Whether the member says that it is a bridge, as its log tells it.
    pub(crate) is_named: bool,
    /// How often the member went down and came up again under the same generation.
    pub(crate) flaps: u16,
    /// How many of its latest flaps followed one another without a long calm between.
    pub(crate) unsteady: u8,
    /// Whether the member has echoed a token of this node from the address that its log names, in its present life. The
    /// table takes that back when either changes.
    pub(crate) is_proven: bool,
    /// What the application has been told of the member.
    pub(crate) told: Told,
    /// Whether this node has asked the member before it tells of it, and has no answer yet.
    pub(crate) is_doubted: bool,
    /// Whether the member runs under a later generation than the one that the application was told of.
    pub(crate) returns: bool,
    /// The push trees in which this node has served the member's latest news, one bit for each.
    pub(crate) served: u8,
}

const _: () = assert!(
    size_of::<Record>() <= 72,
    "each node has one of each member"
);

/// What a node has heard of a member itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    /// Nothing.
    None,
    /// That it sends.
    Sends,
    /// That it hears this node.
    Hears,
}

/// How a member counts for this replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// It takes part: it is joining, up or leaving.
    Live,
    /// A verdict says that it is down.
    Down,
    /// It has announced its departure.
    Left,
    /// It was removed. Its record is a member tombstone: it says how far the log was known, so that no
    /// replica brings the member back.
    Removed,
}

/// What the application has been told of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Told {
    /// Nothing, or its removal.
    Never,
    /// That it is up.
    Up,
    /// That it is up, and then that it is down or has left.
    Ended,
}

impl Record {
    /// A live member of which nothing else is known yet.
    pub(crate) fn new(id: NodeId, now: Instant) -> Self {
        Self {
            id,
            log: Log::new(Generation::ZERO),
            contact: Contact::None,
            contact_at: now,
            since: now,
            condition: Condition::Live,
            datacenter_id: DatacenterId::UNSAID,
            is_named: false,
            flaps: 0,
            unsteady: 0,
            is_proven: false,
            told: Told::Never,
            is_doubted: false,
            returns: false,
            served: 0,
        }
    }

    /// Whether the member takes part by its own word, and the application has not been told so.
    pub(crate) fn is_untold(&self) -> bool {
        (self.told != Told::Up || self.returns)
            && self.condition == Condition::Live
            && matches!(self.declared(), Declared::Up | Declared::Leaving)
            && self.address().is_some()
    }

    /// When the member itself was last heard, as far as that is noted here. Of a ring neighbour the observation knows
    /// better. `None`: it was never heard.
    pub(crate) fn heard(&self) -> Option<Instant> {
        (self.contact != Contact::None).then_some(self.contact_at)
    }

    /// The member itself has been heard.
    pub(crate) const fn note_contact(&mut self, now: Instant, contact: Contact) {
        (self.contact, self.contact_at) = (contact, now);
    }

    /// The status that the member declares.
    pub(crate) fn declared(&self) -> Declared {
        self.log
            .get(STATUS)
            .map_or(Declared::Joining, Declared::decode)
    }

    /// Since when the member is up, by its own word.
    pub(crate) fn up_since(&self) -> Option<UnixTime> {
        decode_up(self.log.get(STATUS)?)
    }

    /// How many neighbours the member observes, and the digest of its settings. `None`: it has the default settings.
    pub(crate) fn settings(&self) -> Option<(u8, SettingsDigest)> {
        decode_settings(self.log.get(SETTINGS)?)
    }

    /// How many neighbours the member observes.
    pub(crate) fn neighbours(&self) -> u8 {
        self.settings()
            .map_or(DEFAULT_NEIGHBOURS, |(neighbours, _)| neighbours)
    }

    /// The address at which the member is reached, if its log names one that can be sent to.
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

    /// If this is a member tombstone, the second of Unix time at which the member was removed, by the clock
    /// of the node that did so.
    pub(crate) fn buried(&self) -> Option<u64> {
        Some(buried_at(self.log.generation(), self.log.buried()?))
    }

    /// The member's name as the application is told it.
    pub(crate) fn display_name(&self) -> Name {
        Name::new(self.name()).unwrap_or_else(|_| Name::placeholder())
    }
}

/// The second of Unix time at which a generation reaches an age in milliseconds.
pub(crate) const fn buried_at(generation: Generation, age: u64) -> u64 {
    let began = generation.stamp().time().as_millis();
    began.saturating_add(age).div_euclid(1000)
}

fn text(value: Option<&[u8]>) -> &str {
    value
        .and_then(|value| core::str::from_utf8(value).ok())
        .unwrap_or_default()
}
