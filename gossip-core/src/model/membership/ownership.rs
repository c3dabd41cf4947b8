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

/// The log, the state and its start time, and the datacenter.
pub(crate) enum TableFields {}

/// The last direct contact.
pub(crate) enum ContactFields {}

/// The flap history.
pub(crate) enum FlapFields {}

/// Whether the member is probed before it is reported as up.
pub(crate) enum DoubtFields {}

/// What has been reported to the application.
pub(crate) enum ReportFields {}

/// Whether the advertised address is validated.
pub(crate) enum ValidationFields {}

/// The push trees in which the latest update has been relayed.
pub(crate) enum PushFields {}
