//! Cluster membership.
//!
//! | Module | Contents |
//! |---|---|
//! | [`table`] | all known members, and the table hash |
//! | [`member`] | one record of the table |
//! | [`ownership`] | which module may write which fields of a record |
//! | [`change`] | what a complete delta changed about a member |
//! | [`ring`], [`datacenter`] | neighbours and bridges |
//! | [`loss`] | whether this node is cut off |
//! | [`observers`] | which members observe which |
//! | `overlay` | the ring and bridges of the members that have a feature |
//! | [`peers`] | peer selection for a round |
//! | [`region`], `buckets` | ranges of ids by which exchanges narrow down a difference |
//! | [`segment`] | ranges of ids that form the push trees |
//! | `lacking` | how many members lack each capability |
//! | [`capacity`] | the capacity of the table |
//!
//! [`Table`] is part of the [context](crate::context).

mod audience;
mod buckets;
pub(crate) mod capacity;
pub(crate) mod change;
pub(crate) mod datacenter;
mod lacking;
pub(crate) mod loss;
pub(crate) mod member;
pub(crate) mod observers;
mod overlay;
pub(crate) mod ownership;
pub(crate) mod peers;
pub(crate) mod region;
pub(crate) mod ring;
pub(crate) mod segment;
pub(crate) mod table;

pub(crate) use audience::Audience;
pub(crate) use member::{Contact, MemberState, Record, Report, Reported};
pub(crate) use overlay::Overlay;
pub(crate) use region::Region;
pub(crate) use table::Table;
