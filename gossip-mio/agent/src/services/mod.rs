//! The components that run beside the node, shared by the main loop and the API.

pub(crate) mod answers;
pub(crate) mod cut_off;
pub(crate) mod diagnosis;
pub(crate) mod fallback;
pub(crate) mod handlers;
pub(crate) mod health;
pub(crate) mod journal;
pub(crate) mod key_changes;
pub(crate) mod peers;
mod propagation;
pub(crate) mod question;
pub(crate) mod reload;
pub(crate) mod seeds;
pub(crate) mod shared_settings;
mod shorten;
pub(crate) mod silence;
pub(crate) mod since;
pub(crate) mod tls;
