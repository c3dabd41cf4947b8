//! The addresses of a node: which one it advertises, and how it follows their changes.

pub(crate) mod advertise;
pub(crate) mod interfaces;
pub(crate) mod mapping;
pub(crate) mod placement;
pub(crate) mod routes;
pub(crate) mod watch;
