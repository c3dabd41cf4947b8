//! What an agent reports about itself to other agents.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The answer to `Question::Health`. Older agents omit fields.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Health {
    /// Whether the library answered, which reports only a few fields.
    pub(crate) embedded: bool,
    pub(crate) address_unreachable: bool,
    pub(crate) map_lag_ms: u64,
    /// The hash of the member table.
    pub(crate) table: Option<String>,
    pub(crate) wall_ms: Option<i64>,
    pub(crate) version: Option<String>,
    pub(crate) transport: Option<String>,
    pub(crate) coordinates: Option<bool>,
    /// The settings that must match on all nodes, by config key.
    pub(crate) settings: Option<Value>,
    /// Whether the agent has a store.
    pub(crate) stores: Option<bool>,
    pub(crate) max_member_state: Option<u32>,
    /// The names of its health conditions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) conditions: Vec<String>,
}

impl Health {
    /// Parses an answer. A malformed one reports nothing.
    pub(crate) fn of(body: &Value) -> Self {
        Self::deserialize(body).unwrap_or_default()
    }
}
