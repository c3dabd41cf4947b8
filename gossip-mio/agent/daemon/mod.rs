//! `gossip agent`: the main loop, standard input and the service manager.

pub(crate) mod agent;
mod help;
pub(crate) mod lines;
#[cfg(unix)]
mod systemd;
