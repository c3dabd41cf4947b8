//! A member's record in the table.

use core::net::SocketAddr;
use core::time::Duration;

use super::datacenter::DatacenterId;
use super::ownership::{
    ContactFields, DoubtFields, FlapFields, Key, PushFields, TableFields, ValidationFields,
};
use crate::api::config::{DEFAULT_NEIGHBOURS, SettingsDigest};
use crate::base::capability::Capability;
use crate::base::identity::{Generation, Name, NodeId, is_reachable};
use crate::base::time::{Instant, UnixTime};
use crate::model::member_log::attribute::{
    ADDRESS, BRIDGE, CAPABILITIES, DATACENTER, Declared, NAME, SETTINGS, STATUS, decode_address,
    decode_settings, decode_up,
};
use crate::model::member_log::log::Log;

/// The local state of a member. It duplicates nothing from the log except the datacenter and the
/// bridge flag.
///
/// Each group of fields is written by one [owner](super::ownership). The groups are not nested
/// structs, because their padding would enlarge the record.
#[derive(Debug)]
pub(crate) struct Record {
    id: NodeId,

    // `TableFields`
    log: Log,
    state: MemberState,
    since: Instant,
    datacenter_id: DatacenterId,
    is_configured_bridge: bool,

    // `ContactFields`
    contact: Contact,
    contact_at: Instant,

    // `FlapFields`
    flaps: u16,
    recent_flaps: u8,
    lone_failures: u8,

    // `DoubtFields`
    is_doubted: bool,

    // `ReportFields`
    reported: Reported,
    has_unreported_restart: bool,

    // `ValidationFields`
    is_proven: bool,

    // `PushFields`
    served: u8,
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
    /// Marked down, because enough of its observers voted that it is unresponsive.
    Down,
    /// Left gracefully.
    Left,
    /// Removed. The record stays as a tombstone, whose high log version keeps other replicas from
    /// resurrecting the member.
    Removed,
}

/// What has been reported to the application about a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reported {
    /// Nothing, or that it was removed.
    Never,
    /// That it is up.
    Up,
    /// That it is up, and then that it is down or has left.
    Ended,
}

/// A change to what has been reported about a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Report {
    /// The current generation was reported as up.
    Up,
    /// The member was reported as down or as having left.
    Ended,
    /// The application no longer knows the member.
    Removed,
    /// The member has restarted, which has to be reported if the application knows it.
    RestartDue,
}

impl Record {
    /// Creates a live member with an empty log.
    pub(super) fn new(id: NodeId, now: Instant) -> Self {
        Self {
            id,
            log: Log::new(Generation::ZERO),
            contact: Contact::None,
            contact_at: now,
            since: now,
            state: MemberState::Live,
            datacenter_id: DatacenterId::UNNAMED,
            is_configured_bridge: false,
            flaps: 0,
            recent_flaps: 0,
            lone_failures: 0,
            is_proven: false,
            reported: Reported::Never,
            is_doubted: false,
            has_unreported_restart: false,
            served: 0,
        }
    }

    /// The member's id.
    pub(crate) const fn id(&self) -> NodeId {
        self.id
    }

    /// This node's replica of the member's log.
    pub(crate) const fn log(&self) -> &Log {
        &self.log
    }

    /// The member's state in this node's view.
    pub(crate) const fn state(&self) -> MemberState {
        self.state
    }

    /// When the member entered its state or, if it is live, when it declared itself up.
    pub(crate) const fn since(&self) -> Instant {
        self.since
    }

    /// The member's datacenter, cached from its log.
    pub(crate) const fn datacenter_id(&self) -> DatacenterId {
        self.datacenter_id
    }

    /// Whether the member is configured to gossip with other datacenters, cached from its log.
    pub(crate) const fn is_configured_bridge(&self) -> bool {
        self.is_configured_bridge
    }

    /// What the last direct contact with the member has proved.
    pub(crate) const fn contact(&self) -> Contact {
        self.contact
    }

    /// How often the member went down and came up again under the same generation.
    pub(crate) const fn flaps(&self) -> u16 {
        self.flaps
    }

    /// How often the member went down and came up again since its last long stable period.
    pub(crate) const fn recent_flaps(&self) -> u8 {
        self.recent_flaps
    }

    /// How often the member has recently gone down while the other neighbours were heard.
    pub(crate) const fn lone_failures(&self) -> u8 {
        self.lone_failures
    }

    /// Whether the member is being probed before it is reported as up, and has not responded yet.
    pub(crate) const fn is_doubted(&self) -> bool {
        self.is_doubted
    }

    /// What has been reported to the application about the member.
    pub(crate) const fn reported(&self) -> Reported {
        self.reported
    }

    /// Whether the member has a later generation than the one reported to the application.
    pub(crate) const fn has_unreported_restart(&self) -> bool {
        self.has_unreported_restart
    }

    /// Whether the member's current address is validated: it has echoed a token sent there, in its
    /// current generation.
    pub(crate) const fn is_proven(&self) -> bool {
        self.is_proven
    }

    /// A bit mask of the push trees in which this node has relayed the member's latest update.
    pub(crate) const fn served(&self) -> u8 {
        self.served
    }

    /// Whether the member declares itself up or leaving but has not been reported as up.
    pub(crate) fn is_unreported(&self) -> bool {
        (self.reported != Reported::Up || self.has_unreported_restart)
            && self.state == MemberState::Live
            && matches!(self.declared(), Declared::Up | Declared::Leaving)
            && self.address().is_some()
    }

    /// When the member was last heard directly, or `None` if never. For a ring neighbour, the
    /// failure detector has a more recent time.
    pub(crate) fn heard(&self) -> Option<Instant> {
        (self.contact != Contact::None).then_some(self.contact_at)
    }

    /// The status that the member declares.
    pub(crate) fn declared(&self) -> Declared {
        self.log
            .get(STATUS)
            .map_or(Declared::Joining, Declared::decode)
    }

    /// Whether the member is live and has not begun to leave.
    pub(crate) fn is_staying(&self) -> bool {
        self.state == MemberState::Live
            && matches!(self.declared(), Declared::Joining | Declared::Up)
    }

    /// Whether the member may have a shared map: its log does not show that it has none.
    #[cfg(feature = "map")]
    pub(crate) fn has_map(&self) -> bool {
        let set = self.log.get(CAPABILITIES);
        set.is_none_or(|set| Capability::Map.is_in(set))
    }

    /// When the member came up, according to its log.
    pub(crate) fn up_since(&self) -> Option<UnixTime> {
        decode_up(self.log.get(STATUS)?)
    }

    /// The member's neighbour count and settings digest. `None` if it uses the defaults.
    pub(crate) fn settings(&self) -> Option<(u8, SettingsDigest)> {
        decode_settings(self.log.get(SETTINGS)?)
    }

    /// Whether the member advertises a capability.
    pub(crate) fn has_capability(&self, capability: Capability) -> bool {
        let set = self.log().get(CAPABILITIES);
        set.is_some_and(|set| capability.is_in(set))
    }

    /// The member's capability set. `None` until enough of its log has arrived to show it: the set
    /// precedes the status (rule U1).
    pub(crate) fn advertised(&self) -> Option<&[u8]> {
        match self.log.get(CAPABILITIES) {
            None if self.log.get(STATUS).is_some() => Some(&[]),
            set => set,
        }
    }

    /// How many neighbours the member observes.
    pub(crate) fn neighbours(&self) -> u8 {
        neighbours_in(self.log.get(SETTINGS))
    }

    /// The member's neighbour count, the name of its datacenter, and whether it is a configured
    /// bridge. Most logs have none of these entries, so a lookup of each would scan the whole log.
    pub(super) fn topology(&self) -> (u8, &str, bool) {
        let [settings, datacenter, bridge] = self.log.get_each([SETTINGS, DATACENTER, BRIDGE]);
        (neighbours_in(settings), text(datacenter), bridge.is_some())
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
    pub(crate) fn removed_at(&self) -> Option<u64> {
        Some(unix_seconds_at(
            self.log.generation(),
            self.log.removed_at()?,
        ))
    }

    /// The member's name as reported to the application.
    pub(crate) fn display_name(&self) -> Name {
        Name::new(self.name()).unwrap_or_else(|_| Name::placeholder())
    }
}

fn neighbours_in(settings: Option<&[u8]>) -> u8 {
    let decoded = settings.and_then(decode_settings);
    decoded.map_or(DEFAULT_NEIGHBOURS, |(neighbours, _)| neighbours)
}

/// The methods that modify a record. Each takes a token that only the module owning those fields
/// can construct.
impl Record {
    /// Modifies the log. The address must be validated again if it or the generation changes.
    pub(super) fn change_log<R>(
        &mut self,
        _: Key<TableFields>,
        change: impl FnOnce(&mut Log) -> R,
    ) -> R {
        let validated = (self.log.generation(), self.address());
        let result = change(&mut self.log);
        self.is_proven &= validated == (self.log.generation(), self.address());
        result
    }

    /// Records that the log holds a new update, which has not been relayed in any tree.
    pub(super) const fn begin_update(&mut self, _: Key<TableFields>) {
        self.served = 0;
    }

    /// Enters a state, or restarts the time in the current one. Clears `is_doubted`.
    pub(super) const fn enter(&mut self, _: Key<TableFields>, now: Instant, state: MemberState) {
        (self.state, self.since) = (state, now);
        self.is_doubted = false;
    }

    /// Excludes a process pause of `gap` from the time spent in the current state.
    pub(super) fn discount_pause(&mut self, _: Key<TableFields>, now: Instant, gap: Duration) {
        self.since = (self.since + gap).min(now);
    }

    /// Caches the member's datacenter, and whether it is configured to gossip with other
    /// datacenters.
    pub(super) const fn relocate(&mut self, _: Key<TableFields>, to: (DatacenterId, bool)) {
        (self.datacenter_id, self.is_configured_bridge) = to;
    }

    /// Records direct contact with the member.
    pub(crate) const fn record_contact(
        &mut self,
        _: Key<ContactFields>,
        now: Instant,
        contact: Contact,
    ) {
        (self.contact, self.contact_at) = (contact, now);
    }

    /// Counts a recovery under the same generation.
    pub(crate) const fn count_flap(&mut self, _: Key<FlapFields>) {
        self.flaps = self.flaps.saturating_add(1);
        self.recent_flaps = self.recent_flaps.saturating_add(1);
    }

    /// Resets the count of recent down-and-up cycles.
    pub(crate) const fn forget_recent_flaps(&mut self, _: Key<FlapFields>) {
        self.recent_flaps = 0;
        self.lone_failures = 0;
    }

    pub(crate) const fn count_lone_failure(&mut self, _: Key<FlapFields>) {
        self.lone_failures = self.lone_failures.saturating_add(1);
    }

    /// Keeps the next recovery from raising the count of recent ones beyond the first.
    pub(crate) const fn excuse_next_flap(&mut self, _: Key<FlapFields>) {
        self.recent_flaps = self.recent_flaps.saturating_sub(1);
    }

    /// Marks the member as being probed before it is reported as up. Returns whether the mark is
    /// new.
    pub(crate) const fn begin_doubt(&mut self, _: Key<DoubtFields>) -> bool {
        !core::mem::replace(&mut self.is_doubted, true)
    }

    /// Clears the mark that the member is being probed. Returns whether it was set.
    pub(crate) const fn end_doubt(&mut self, _: Key<DoubtFields>) -> bool {
        core::mem::replace(&mut self.is_doubted, false)
    }

    /// Updates what has been reported. The owner of these fields writes them through the table,
    /// which lists the unreported members.
    pub(super) fn report(&mut self, _: Key<TableFields>, report: Report) {
        match report {
            Report::Up => (self.reported, self.has_unreported_restart) = (Reported::Up, false),
            Report::Ended => self.reported = Reported::Ended,
            Report::Removed => {
                (self.reported, self.has_unreported_restart) = (Reported::Never, false)
            }
            Report::RestartDue => self.has_unreported_restart |= self.reported != Reported::Never,
        }
    }

    /// Records that the member has echoed a token from the address in its log.
    pub(crate) const fn validate_address(&mut self, _: Key<ValidationFields>) {
        self.is_proven = true;
    }

    /// Records that the latest update was relayed in the trees of the bit mask.
    pub(crate) const fn mark_served(&mut self, _: Key<PushFields>, trees: u8) {
        self.served |= trees;
    }
}

/// Fixtures for tests that run without the owning component.
#[cfg(test)]
impl Record {
    pub(crate) const fn assume_heard(&mut self, now: Instant) {
        (self.contact, self.contact_at) = (Contact::Sends, now);
    }

    pub(crate) const fn assume_served(&mut self, trees: u8) {
        self.served = trees;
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
