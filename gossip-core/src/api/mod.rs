//! Layer 2: the data that an application exchanges with a node.

pub(crate) mod batch;
pub(crate) mod command;
pub(crate) mod config;
#[cfg(feature = "coordinates")]
pub(crate) mod coordinate;
pub(crate) mod event;
#[cfg(feature = "map")]
pub(crate) mod forecast;
pub(crate) mod hand_over;
pub(crate) mod message;
pub(crate) mod metrics;
pub(crate) mod seed;
#[cfg(feature = "store")]
pub(crate) mod store;
#[cfg(feature = "map")]
pub(crate) mod transfer;
