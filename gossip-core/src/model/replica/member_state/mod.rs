//! Member state: keys that one member writes, and that end together.
//!
//! The owner publishes its state in a [section](super::section) of the map. The first write of a
//! section is its **anchor**, and all others follow in the same log, so a replica that holds an
//! entry has seen the anchor. Any replica ends a section by deleting the anchor. That one tombstone
//! replicates like any other, and each replica then frees the entries by itself.
//!
//! An anchor is never written again, so an ended section cannot come back. An owner that outlives
//! its section publishes a new one from its own copy of the state.

pub(super) mod own;
mod sections;
