//! Cluster membership.
//!
//! | Module | Contents |
//! |---|---|
//! | [`table`] | all known members, and the table hash |
//! | [`member`] | one record of the table |
//! | [`ring`], [`datacenter`] | neighbours and bridges |
//! | [`observers`] | which members observe which |
//! | [`peers`] | peer selection for a round |
//! | [`region`], `buckets` | ranges of ids by which exchanges narrow down a difference |
//! | [`segment`] | ranges of ids that form the push trees |
//! | [`removal`], [`removed_addresses`] | removal and member tombstones |
//! | [`places`] | the capacity of the table |
//!
//! [`Table`] is part of the [context](crate::context). The only component here is
//! [`Removal`](removal::Removal).

mod buckets;
pub(crate) mod capacity;
pub(crate) mod datacenter;
pub(crate) mod member;
pub(crate) mod observers;
pub(crate) mod peers;
pub(crate) mod region;
pub(crate) mod ring;
pub(crate) mod segment;
pub(crate) mod table;

pub(crate) use member::{Contact, MemberState, Record, Told};
pub(crate) use region::Region;
pub(crate) use table::Table;
