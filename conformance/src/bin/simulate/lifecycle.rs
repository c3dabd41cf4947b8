//! The flags of `lifecycle`.

use std::time::Duration;

use clap::Args;
use conformance::scenario::Lifecycle;

use super::parse;

#[derive(Debug, Args)]
pub(crate) struct LifecycleArgs {
    /// Maximum number of nodes to replace
    #[arg(long, default_value_t = 100)]
    replace: u32,
    /// Time between two replacements
    #[arg(long, default_value = "200ms", value_parser = parse::duration)]
    every: Duration,
}

impl LifecycleArgs {
    pub(crate) const fn scenario(&self, warm_up: Duration, limit: Duration) -> Lifecycle {
        Lifecycle::new(warm_up, self.replace, self.every, limit)
    }
}
