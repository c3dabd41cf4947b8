//! Calls, and the receivers of a topic's requests and messages.

pub(crate) mod calls;
mod fallback;
mod load;
pub(crate) mod messages;
pub(crate) mod server;
