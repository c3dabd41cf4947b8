//! The agent's files: the state directory, the roster and the key file.

pub(crate) mod keys;
pub(crate) mod roster;
pub(crate) mod saved_file;
pub(crate) mod store;
pub(crate) mod unused;
