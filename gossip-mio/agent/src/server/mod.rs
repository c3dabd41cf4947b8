//! Serves the API on the control socket, and read-only over TCP.
//!
//! [`socket`] locates the control socket, and [`tcp`] authorises TCP clients. [`listener`] accepts
//! connections and runs [`exchange`] on each, which reads requests with [`crate::http`] and passes
//! them to [`crate::control`]. [`page`] is the status page.

mod exchange;
pub(crate) mod listener;
mod page;
mod parts;
pub(crate) mod socket;
pub(crate) mod tcp;
