//! The `tcp` and `auto` transports, on a simulated network of UDP and TCP.

mod addressing;
mod fallback;
mod framing;
mod network;
mod pooling;
mod schedules;
mod world;
