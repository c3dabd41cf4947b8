//! Deltas: their wire format, their sender and receiver, and merging them.

pub(super) mod abridged;
pub(super) mod apply;
pub(super) mod chunk;
pub(super) mod codec;
pub(super) mod died;
pub(super) mod fragments;
mod live_set;
mod live_set_builder;
pub(super) mod merge;
pub(super) mod pull;
pub(super) mod receiver;
pub(super) mod sender;
mod session;
mod snapshot;
pub(super) mod step;
pub(super) mod sync_state;
pub(super) mod version_vector;
