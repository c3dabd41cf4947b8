//! The `[ready]` section of the config file.

use gossip_net::internal::config_file::value::plain;
use serde::{Deserialize, Serialize};

/// Additional readiness conditions: the `[ready]` section of the config file. By default, other
/// members do not affect readiness.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Ready {
    /// The minimum number of members up, including this agent.
    #[serde(deserialize_with = "plain")]
    pub(crate) members: u16,
    /// Whether the agent is not ready while all other members are unreachable.
    #[serde(deserialize_with = "plain")]
    pub(crate) not_isolated: bool,
}
