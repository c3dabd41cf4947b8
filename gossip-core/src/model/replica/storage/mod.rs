//! How writes and logs are held in memory. Nothing here knows about conflicts or replication.

pub(super) mod activity;
pub(super) mod apply_order;
mod collected_stamps;
mod heads;
pub(super) mod journal;
pub(super) mod key_index;
pub(super) mod logs;
mod marks;
pub(super) mod paged;
pub(super) mod section_index;
pub(super) mod slab;
pub(super) mod write_bytes;
pub(super) mod write_table;
