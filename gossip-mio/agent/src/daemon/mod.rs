//! `gossip agent`: startup, the main loop, signals, standard input and the service manager.

pub(crate) mod agent;
mod change_rate;
mod event_log;
mod event_loop;
pub(crate) mod help;
pub(crate) mod lines;
mod profiles;
mod shutdown;
mod signals;
mod systemd;
mod threads;
