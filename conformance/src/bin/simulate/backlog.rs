//! The flags of `backlog`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use conformance::scenario::{Backlog, BacklogCause};

#[derive(Debug, Args)]
pub(crate) struct BacklogArgs {
    /// Why the other nodes lack the data
    #[arg(long, value_enum, default_value_t = Cause::Import)]
    cause: Cause,
    /// Number of keys
    #[arg(long, default_value_t = 4000, value_parser = clap::value_parser!(u32).range(1..))]
    keys: u32,
    /// Bytes per value
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=1 << 20))]
    value: u32,
    /// Bandwidth of the holder in each direction, in bytes per second
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1000..))]
    link: u64,
    /// The same for every other node [default: --link]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1000..))]
    peer_link: Option<u64>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Cause {
    /// The holder writes all keys at once
    Import,
    /// It writes them while it is cut off for 20 intervals
    Outage,
    /// The others start after it has written them
    Newcomers,
}

impl BacklogArgs {
    pub(crate) fn scenario(&self, warm_up: Duration, limit: Duration) -> Backlog {
        let mut backlog = Backlog::default();
        backlog.warm_up = warm_up;
        backlog.cause = match self.cause {
            Cause::Import => BacklogCause::Import,
            Cause::Outage => BacklogCause::Outage,
            Cause::Newcomers => BacklogCause::Newcomers,
        };
        backlog.keys = self.keys;
        backlog.value = self.value;
        backlog.link = self.link;
        backlog.peer_link = self.peer_link.unwrap_or(self.link);
        backlog.limit = limit;
        backlog
    }
}
