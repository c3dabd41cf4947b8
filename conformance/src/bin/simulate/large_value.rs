//! The flags of `large-value`.

use std::time::Duration;

use clap::Args;
use conformance::scenario::LargeValue;

use super::parse;

#[derive(Debug, Args)]
pub(crate) struct LargeValueArgs {
    /// Bytes per large value
    #[arg(long, default_value_t = 1 << 20, value_parser = clap::value_parser!(u32).range(1..=1 << 20))]
    value: u32,
    /// Number of large values
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    values: u32,
    /// Time between two large values
    #[arg(long, default_value = "20ms", value_parser = parse::duration)]
    every: Duration,
    /// Number of nodes that write large values
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    writers: u32,
    /// Small writes per second across the other nodes
    #[arg(long, default_value_t = 100.0, value_parser = parse::rate)]
    rate: f64,
    /// Outgoing bandwidth of each node, in bytes per second
    #[arg(long, default_value_t = 12_500_000, value_parser = clap::value_parser!(u64).range(1000..))]
    link: u64,
    /// Number of nodes that crash just before the first large value
    #[arg(long, default_value_t = 0)]
    kill: u32,
}

impl LargeValueArgs {
    pub(crate) const fn scenario(&self, warm_up: Duration, limit: Duration) -> LargeValue {
        LargeValue {
            warm_up,
            value: self.value,
            values: self.values,
            every: self.every,
            writers: self.writers,
            rate: self.rate,
            link: self.link,
            kill: self.kill,
            limit,
        }
    }
}
