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
    /// Keys of member state per node, at most 100. Unless 0, also measure idle CPU time
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=100))]
    state_keys: u32,
}

impl LifecycleArgs {
    pub(crate) const fn scenario(&self, warm_up: Duration, limit: Duration) -> Lifecycle {
        let mut lifecycle = Lifecycle::new(warm_up, self.replace, self.every, limit);
        lifecycle.state_keys = self.state_keys;
        lifecycle
    }
}
