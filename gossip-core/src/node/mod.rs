//! Layer 7: [`Node`], the public state machine.
//!
//! A node consists of [components](crate::protocol) that own their state and make the protocol's
//! decisions, and a router that decodes each input and passes it to them in a fixed order. A
//! component returns what others need to know, and records messages, events and timers in the
//! [context](crate::context). At the end of each input the node [settles](settle): it recomputes
//! stale state and applies the recorded effects.
//!
//! [`Node`] also owns the context and everything between the components and the network: framing
//! and keys, the outbox and the event queue.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`machine`] | the components, construction and timeouts |
//! | [`receive`] | decoding and dispatching datagrams |
//! | [`challenge`] | applying the trust rule: challenges and their echoes |
//! | [`exchange`] | routing exchange steps and pushes, and the resulting changes |
//! | [`outdated`] | refusing members whose release is too old |
//! | [`commands`] | application commands |
//! | [`leaving`] | the steps of a graceful leave |
//! | `leaving_at_once` | the short leave of a node that is dropped |
//! | `confirming` | asking members what they hold, for a leave or a replication wait |
//! | [`clock`] | the wall clock, and recovery from skew |
//! | [`upkeep`] | the order of the periodic work |
//! | [`settle`] | the end of each input |
//! | [`encode`] | turning queued messages into datagrams |
//! | [`outbox`], [`events`] | the bounded output queues |
//! | [`view`], [`snapshot`], [`readiness`], [`agreement`], [`monitoring`], [`capabilities`] | the read API |
//! | `map`, `no_map` | routing to the shared map, with and without the feature `map` |
//! | `checks` | detecting a revert to a snapshot (feature `map`) |
//! | `flows` | routing bulk responses through flows (feature `map`) |
//! | `broadcasts`, `no_channel` | routing broadcasts, with and without the feature `broadcast-channel` |
//! | `diagnostics` | answers for the agent's tools (feature `queries`) |
//! | `queries` | routing to the query component (feature `queries`) |
//! | `messages` | routing to the direct message component (feature `messages`) |
//! | `coordinates` | RTT samples and estimates (feature `coordinates`) |
//! | `padding` | equal lengths for segmentation offload (feature `std`) |
//! | `keys`, `addressees` | keys and replay protection (feature `encryption`) |
//! | `rejections`, `rejection_log` | the senders of rejected datagrams (feature `std`) |
//! | `hosting` | the interface of `gossip-net`: subscriptions, watches, claimed messages and requests (feature `unstable-hosting`) |
//! | `storing`, `stored`, `store_summary`, `affiliation` | state that survives a restart, and the cluster that it belongs to (feature `store`) |
//!
//! # Invariants
//!
//! - After each input, the only effects left in the context are deadlines and deferred verdicts.
//! - After [`Node::handle_timeout`], the next deadline is in the future.
//! - A node that has left queues no further messages or events.

// Rustdoc lists the methods of `Node` in the order of these modules. The blank lines keep rustfmt
// from sorting them.
mod machine;

mod commands;

mod encode;

mod polling;

#[cfg(feature = "map")]
mod large_datagrams;

mod readiness;

mod leaving;
#[cfg(feature = "unstable-hosting")]
mod leaving_at_once;

mod view;

#[cfg(feature = "map")]
mod map;

#[cfg(feature = "store")]
mod storing;

#[cfg(feature = "store")]
mod affiliation;

#[cfg(any(feature = "map", feature = "broadcast-channel"))]
mod confirming;

mod agreement;

#[cfg(feature = "map")]
mod state_watcher;

#[cfg(feature = "coordinates")]
mod coordinates;

mod monitoring;

mod capabilities;

mod outdated;

mod challenge;

mod admission;

#[cfg(feature = "std")]
mod rejections;

// These add no public method to `Node`.
#[cfg(feature = "encryption")]
mod addressees;
#[cfg(feature = "broadcast-channel")]
mod broadcasts;
#[cfg(feature = "map")]
mod checks;
mod clock;
#[cfg(feature = "queries")]
mod diagnostics;
mod events;
mod exchange;
#[cfg(feature = "map")]
mod flows;
#[cfg(feature = "unstable-hosting")]
pub mod hosting;
#[cfg(feature = "encryption")]
mod keys;
#[cfg(feature = "map")]
mod member_state;
#[cfg(feature = "map")]
mod members_revision;
#[cfg(feature = "messages")]
mod messages;
#[cfg(not(feature = "broadcast-channel"))]
mod no_channel;
#[cfg(not(feature = "map"))]
mod no_map;
mod outbox;
#[cfg(feature = "std")]
mod padding;
#[cfg(feature = "queries")]
mod queries;
mod receive;
mod refusals;
#[cfg(feature = "std")]
mod rejection_log;
mod settle;
mod snapshot;
#[cfg(feature = "store")]
mod store_summary;
#[cfg(feature = "store")]
mod stored;
#[cfg(all(feature = "store", feature = "map"))]
mod stored_peak;
#[cfg(feature = "store")]
mod stored_search;
#[cfg(test)]
mod tests;
mod upkeep;

pub use crate::protocol::failure::Heartbeats;
pub use crate::protocol::local::Standing;
pub use crate::protocol::local::agreement::{Agreement, Shown};
pub use crate::protocol::local::broadcast::Broadcast;
pub use crate::protocol::local::readiness::Readiness;
#[cfg(feature = "map")]
pub use crate::protocol::shared_map::ReplicationWait;
pub use encode::Transmit;
pub use machine::Node;
#[cfg(feature = "map")]
pub use member_state::{StateOwner, StateSnapshot};
pub use outdated::OutdatedCluster;
#[cfg(feature = "std")]
pub use rejection_log::{MAX_REJECTED_SENDERS, RejectReason, Rejection};
pub use snapshot::MemberSnapshot;
#[cfg(feature = "map")]
pub use state_watcher::{StateChange, StateUpdate, StateWatcher};
#[cfg(feature = "store")]
pub use store_summary::StoreSummary;
pub use view::{Member, Status, Vote};
