//! [`Node`], the public state machine.
//!
//! A node consists of components that own their state, and a router that decodes each input and
//! passes it to them in a fixed order. A component returns what others need to know, and records
//! messages, events and timers in the [context](crate::context). At the end of each input the node
//! [settles](settle): it recomputes stale state and applies the recorded effects.
//!
//! [`Node`] also owns the context and the layers between the components and the network: address
//! validation, framing and keys, the outbox and the event queue.
//!
//! | Module | Responsibility |
//! |---|---|
//! | this one | construction and timeouts |
//! | [`receive`] | incoming datagrams |
//! | [`commands`] | application commands |
//! | [`exchange`] | routing the items of exchange steps and pushes, and the resulting changes |
//! | [`clock`] | the wall clock, and recovery from skew |
//! | [`upkeep`] | the periodic round |
//! | [`settle`] | the end of each input |
//! | [`encode`] | encoding messages as datagrams |
//! | [`challenge`] | address challenges and their echoes |
//! | `keys` | keys and replay protection (feature `encryption`) |
//! | `queries` | incoming queries and their responses (feature `queries`) |
//! | `rejections` | the senders of rejected datagrams (feature `std`) |
//! | `storing` | state that survives a restart (feature `store`) |
//! | [`outbox`], [`events`] | the bounded output queues |
//! | [`readiness`] | the readiness view |
//! | [`view`] | the read API |
//!
//! # Invariants
//!
//! - After each input, the only effects left in the context are deadlines and deferred verdicts.
//! - After [`Node::handle_timeout`], the next deadline is in the future.
//! - A node that has left queues no further messages or events.

#[cfg(feature = "encryption")]
mod addressees;
mod challenge;
mod clock;
mod commands;
mod encode;
mod events;
mod exchange;
#[cfg(feature = "encryption")]
mod keys;
mod machine;
mod outbox;
#[cfg(feature = "queries")]
mod queries;
mod readiness;
mod receive;
#[cfg(feature = "std")]
mod rejection_log;
#[cfg(feature = "std")]
mod rejections;
mod settle;
mod snapshot;
#[cfg(feature = "store")]
mod stored;
#[cfg(feature = "store")]
mod storing;
#[cfg(test)]
mod tests;
mod upkeep;
mod view;

pub use crate::protocol::failure::Heartbeats;
pub use crate::protocol::local::Standing;
pub use crate::protocol::local::agreement::{Agreement, Shown};
pub use crate::protocol::local::broadcast::Broadcast;
pub use crate::protocol::local::readiness::Readiness;
pub use encode::Transmit;
pub use machine::Node;
#[cfg(feature = "std")]
pub use rejection_log::{MAX_REJECTED_SENDERS, RejectReason, Rejection};
pub use snapshot::MemberSnapshot;
pub use view::{Member, Status, Vote};
