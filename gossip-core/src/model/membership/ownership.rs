//! Write access to the fields of a [`Record`](super::member::Record).
//!
//! The fields form groups, and each group has one owning module. Every method that writes a group
//! takes the group's [`Key`]. The owner implements [`Group`] with a key type that only it can
//! construct. A second implementation does not compile, so there cannot be a second owner, and this
//! layer does not have to import the owners.
//!
//! | Group | Owner |
//! |---|---|
//! | [`TableFields`] | `model::membership::table` |
//! | [`ContactFields`] | `protocol::failure::heartbeats` |
//! | [`FlapFields`] | `protocol::failure::flaps` |
//! | [`DoubtFields`] | `protocol::failure::reporting` |
//! | [`ReportFields`] | `protocol::member_events` |
//! | [`ValidationFields`] | `protocol::trust` |
//! | [`PushFields`] | `protocol::dissemination` |
//!
//! A doubt, a validation and the relayed trees each refer to one state, address or update of the
//! member. They lapse when the table replaces what they refer to.

/// A group of fields with one owning module.
pub(crate) trait Group {
    /// A type that only the owner can construct.
    type Key;
}

/// The permission to write the group `G`.
pub(crate) type Key<G> = <G as Group>::Key;

/// The record fields for a member's log, its state and when that began, and its datacenter.
pub(crate) enum TableFields {}

/// The record fields for the last direct contact with a member.
pub(crate) enum ContactFields {}

/// The record fields that count how often a member went down and came up again.
pub(crate) enum FlapFields {}

/// The record field for whether a member is probed before it is reported as up.
pub(crate) enum DoubtFields {}

/// The record fields for what has been reported to the application about a member.
pub(crate) enum ReportFields {}

/// The record field for whether a member's advertised address is validated.
pub(crate) enum ValidationFields {}

/// The record field for the push trees in which a member's latest update has been relayed.
pub(crate) enum PushFields {}
