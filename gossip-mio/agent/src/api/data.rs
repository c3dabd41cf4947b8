//! The shared map and member state.

use gossip_mio::StateOwner;
use gossip_mio::gossip_core::{Name, NodeId, Policy, Stamp, Value};
use serde::{Deserialize, Serialize};

use super::ErrorBody;

/// One value of a map key.
#[derive(Serialize, Deserialize)]
pub(crate) struct MapEntry {
    pub(crate) key: String,
    pub(crate) value: Option<Value>,
    #[serde(default)]
    pub(crate) counter: bool,
    pub(crate) stamp: Option<Stamp>,
    pub(crate) written_ms: Option<u64>,
    pub(crate) writer: Option<NodeId>,
    pub(crate) name: Option<Name>,
    /// The size of the whole value, of which `value` may be a preview.
    #[serde(default)]
    pub(crate) bytes: usize,
    #[serde(default)]
    pub(crate) truncated: bool,
    /// In a list of keys, the number of the key's values if it has several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) siblings: Option<usize>,
    #[serde(default)]
    pub(crate) policy: Policy,
    pub(crate) expires_ms: Option<u64>,
    pub(crate) ttl_s: Option<f64>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct DeletePrefix {
    pub(crate) prefix: String,
    /// Confirms an empty prefix.
    pub(crate) all: Option<bool>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Deletion {
    pub(crate) deleted: usize,
    pub(crate) map_synced: bool,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct ImportResult {
    pub(crate) written: usize,
    pub(crate) unchanged: usize,
    pub(crate) expired: usize,
    /// Always 0, except from releases before 0.13.0.
    pub(crate) siblings_skipped: usize,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ImportProgress {
    pub(crate) done: usize,
    pub(crate) total: usize,
}

/// A line of the response to an import.
#[derive(Deserialize)]
#[serde(untagged)]
pub(crate) enum ImportLine {
    Failed(ErrorBody),
    Progress(ImportProgress),
    Done(ImportResult),
}

/// One member's state. The agent serialises the entries from a compact copy.
#[derive(Serialize, Deserialize)]
pub(crate) struct OwnerState<Entries = Vec<StateEntry>> {
    pub(crate) owner: StateOwner,
    pub(crate) entries: Entries,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StateEntry<K = String> {
    pub(crate) key: K,
    pub(crate) value: Value,
    pub(crate) ttl_s: Option<f64>,
}

/// A line of a watch of the shared map.
#[derive(Serialize, Deserialize)]
pub(crate) struct MapLine<Entry = ChangedEntry> {
    pub(crate) change: ChangeKind,
    pub(crate) entries: Vec<Entry>,
    /// Whether the client's copy is now a state that the map had at one instant.
    pub(crate) complete: bool,
}

/// A line of a watch of member state. The marker has neither an owner nor entries.
#[derive(Serialize, Deserialize)]
pub(crate) struct WatchLine<Entries = Vec<ChangedEntry>> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) owner: Option<StateOwner>,
    pub(crate) change: ChangeKind,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) entries: Option<Entries>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ChangeKind {
    Snapshot,
    Ended,
    /// The marker that follows the first snapshots.
    Synced,
    #[serde(other)]
    Changes,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ChangedEntry<K = String, V = Value> {
    pub(crate) key: K,
    /// `None` if the key was deleted or has expired.
    pub(crate) value: Option<V>,
}
