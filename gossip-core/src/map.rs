//! What the shared map tells of its values.
//!
//! Any node writes any key, on both sides of any partition. [`Command::Put`](crate::Command::Put) and
//! [`Delete`](crate::Command::Delete) write; `Node::get`, `siblings` and `entries` read;
//! [`Event::MapChanged`](crate::Event::MapChanged) tells of changes.
//!
//! - A write replaces every value of its key that its writer knew.
//! - Writes of one key are *concurrent* if their writers did not know of each other's. Then the writes'
//!   [`Policy`](crate::Policy) says what is read: the latest, or all of them as *siblings* until
//!   [`Command::Resolve`](crate::Command::Resolve) replaces them. [`Event::Conflict`](crate::Event::Conflict) tells of it.
//! - Nodes that have taken in the same writes read the same.
//! - What is deleted stays deleted, also where a node was away for long.
//! - A value with a lifetime is dropped by each node when its time is over.
//!
//! `docs/protocol/map.md` in the repository specifies the rules.

pub use crate::shared_map::replica::{MAX_CONFLICT_VERSIONS, Origin, Reading, Version};
