//! What `gossip-net` needs from a [`Node`](crate::Node) to serve many consumers behind a lock.
//!
//! **Not covered by the compatibility promise.** This module may change in any release, so
//! `gossip-net` pins the exact version of this crate. An event loop of your own does not need it.
//!
//! Each method is one operation: none hands out a component. The methods are in traits, so that they
//! do not appear on `Node` in a program that has this feature only through `gossip-net`.

mod effect;
mod events;
mod lifecycle;
mod map;
mod members;
mod messages;
mod requests;
mod setup;

use crate::base::key_value::{Key, KeyError};

pub use super::events::Events as EventQueue;
pub use super::leaving_at_once::Patience;
pub use super::members_revision::MembersRevision;
pub use crate::api::command::check_timeout;
pub use crate::api::seed::split_host_port;
pub use crate::base::key_value::OFFER_PREFIX;
pub use crate::model::replica::{KeyCopy, ListingPage, MAX_CHANGED_KEYS};
pub use crate::protocol::query::{NoAnswer, Priorities, TakenRequest, refusal_margin};
pub use effect::Effect;
pub use events::HostedEvents;
pub use lifecycle::HostedLifecycle;
pub use map::HostedMap;
pub use members::{HostedMembers, state_watch_id};
pub use messages::HostedMessages;
pub use requests::{HostedRequests, RequestLane};
pub use setup::NodeSetup;

/// Parses a topic, which is a key of at most [`MAX_KEY`](crate::MAX_KEY) bytes.
///
/// # Errors
/// [`KeyError`] says which rule the text breaks.
pub fn parse_topic(text: &str) -> Result<Key, KeyError> {
    Key::parse_short(text)
}
