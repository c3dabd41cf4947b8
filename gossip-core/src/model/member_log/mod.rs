//! Member logs: one versioned, single-writer log per origin.
//!
//! A node publishes its address, status, attributes, votes and broadcasts as
//! [entries](entry::Entry) of its [log](log::Log). Only the origin writes its log and assigns
//! versions. All other nodes hold replicas.
//!
//! Two numbers describe a replica of a log:
//!
//! - the **frontier** (max version): the replica knows every version up to it. A known version that
//!   it does not hold was overwritten or collected;
//! - the **GC watermark** (`floor`): tombstones up to this version may have been collected.
//!
//! | Module | Contents |
//! |---|---|
//! | [`entry`] | A single write, and sequences of writes in wire format |
//! | [`log`] | The entries of one origin |
//! | [`attribute`] | The protocol's own keys and their encodings |
//! | [`broadcast`] | Application broadcasts as log entries |
//! | [`table_hash`] | The hash with which two replicas compare all logs at once |

pub(crate) mod attribute;
pub(crate) mod broadcast;
pub(crate) mod entry;
pub(crate) mod log;
pub(crate) mod table_hash;
