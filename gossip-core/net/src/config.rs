//! The settings for starting a node, and their file form.

pub(crate) mod advertise;
#[cfg(feature = "serde")]
pub mod file;
pub(crate) mod settings;
pub(crate) mod stream_limits;
pub(crate) mod tls;
