//! The initial sync: decides when a node that has started holds its cluster's map.
//!
//! This group owns what the node has learned about its peers' maps. It moves no data itself, and
//! requests deltas through [`transfer`](super::transfer).
//!
//! 1. `routing` passes the map's messages and rounds to `progress`.
//! 2. `progress` gathers the facts: the members that matter (`peers`), what they have shown
//!    (`evidence`), and which members held keys (`witness`).
//! 3. `rule` turns those facts into a decision, on which `progress` acts.

pub(super) mod evidence;
pub(super) mod peers;
pub(super) mod progress;
pub(super) mod routing;
pub(super) mod rule;
pub(super) mod witness;
