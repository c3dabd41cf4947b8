//! What an agent reports about itself to other agents.

use gossip_mio::gossip_core::{Node, NodeId};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The answer to `Question::Health`. Embedded nodes omit most fields.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Health {
    /// Whether the library answered, which reports only a few fields.
    pub(crate) embedded: bool,
    pub(crate) address_unreachable: bool,
    pub(crate) map_lag_ms: u64,
    /// Omitted while there is nothing to report.
    #[serde(skip_serializing_if = "Transfers::is_idle")]
    pub(crate) transfers: Transfers,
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

/// A node's part in the transfers of the map, which shows whose link causes a lag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Transfers {
    /// The member at which the node waits, or else the sender of its largest delta in progress.
    pub(crate) source: Option<NodeId>,
    /// Whether the node waits for its turn at `source`.
    pub(crate) waits: bool,
    /// Whether the node's own deltas or pushes fill its uplink.
    pub(crate) uplink_full: bool,
}

impl Transfers {
    pub(crate) fn of(node: &Node) -> Self {
        let metrics = node.metrics();
        let awaited = node.map_awaited_source();
        let largest = node.map_transfers().max_by_key(|it| it.bytes);
        Self {
            source: awaited.or_else(|| largest.map(|it| it.from)),
            waits: awaited.is_some(),
            uplink_full: metrics.map_uplink_full > 0 || metrics.map_push_overload > 0,
        }
    }

    fn is_idle(&self) -> bool {
        *self == Self::default()
    }
}
