//! The routes that administer a cluster: keys, seeds, connectivity tests and removals.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::services::silence::SilenceCause;
use gossip_mio::gossip_core::Name;
use serde::{Deserialize, Serialize};

/// The response of `POST /v1/keys`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct KeyListing {
    /// The most widely used key comes first.
    pub(crate) keys: Vec<KeyHolders>,
    /// The live members that did not report their keys.
    pub(crate) unknown: Vec<String>,
    /// Those of `unknown` that do not support the query.
    pub(crate) unsupported: Vec<String>,
    /// Those of `unknown` to which this agent needs no route.
    pub(crate) behind_bridges: Vec<String>,
    /// Those of `unknown` that are still joining, and so are not queried.
    pub(crate) joining: Vec<String>,
    pub(crate) down: Vec<String>,
    pub(crate) left: Vec<String>,
    pub(crate) accept_changes: Vec<String>,
}

impl KeyListing {
    /// The entry for a key, if any member holds it.
    pub(crate) fn key(&self, fingerprint: &str) -> Option<&KeyHolders> {
        self.keys.iter().find(|key| key.fingerprint == fingerprint)
    }
}

/// The members that encrypt with a key, accept it, and lack it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct KeyHolders {
    pub(crate) fingerprint: String,
    pub(crate) used_by: Vec<String>,
    pub(crate) held_by: Vec<String>,
    pub(crate) missing: Vec<String>,
}

/// The body of `POST /v1/keys/add`. It has no `Debug`, because it holds a key.
#[derive(Serialize, Deserialize)]
pub(crate) struct NewKey {
    pub(crate) key: String,
}

/// The body of `POST /v1/keys/use` and `POST /v1/keys/remove`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct KeyChoice {
    pub(crate) fingerprint: String,
}

/// The fingerprints of one agent's keys, primary key first.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HeldKeys {
    pub(crate) keys: Vec<String>,
}

/// The body of `POST /v1/cluster_keys`. It has no `Debug`, because it may hold a key.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClusterKeyChange {
    pub(crate) change: KeyOperation,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fingerprint: Option<String>,
    #[serde(default)]
    pub(crate) ignore_down: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum KeyOperation {
    Add,
    Use,
    Remove,
    Retain,
}

/// The response of `POST /v1/cluster_keys`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClusterKeysChanged {
    pub(crate) fingerprint: String,
    pub(crate) members: Vec<String>,
    pub(crate) down: Vec<String>,
    pub(crate) left: Vec<String>,
}

/// The response of `GET /v1/rtt`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RttEstimate {
    pub(crate) from: String,
    pub(crate) to: String,
    pub(crate) estimated_rtt_ms: f64,
}

/// The body of `POST /v1/reach`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReachRequest {
    /// The number of pings per member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) count: Option<usize>,
    /// Limits the test to the RTTs of these members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) members: Option<Vec<String>>,
}

/// The response of `POST /v1/reach`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Reach {
    pub(crate) name: String,
    pub(crate) address: String,
    /// The number of other members that the agent tested.
    pub(crate) knows: usize,
    pub(crate) members: Vec<PingedMember>,
    pub(crate) pairs_tried: bool,
    /// Whether some pairs cannot be tested or need no route.
    pub(crate) pairs_exempt: bool,
    pub(crate) cut: Vec<BrokenPath>,
    pub(crate) narrow_paths: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PingedMember {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) status: String,
    pub(crate) asked: usize,
    pub(crate) answered: usize,
    pub(crate) rtt_ms: Option<RttStats>,
    /// The number of other members that it knows, if it reported.
    pub(crate) knows: Option<usize>,
    /// Why it answered no ping, unless that is a fault.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) silence: Option<SilenceCause>,
    /// Whether it is down, and so is the rest of its datacenter.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) datacenter_down: bool,
}

/// Measured round-trip times, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RttStats {
    pub(crate) min: f64,
    pub(crate) avg: f64,
    pub(crate) max: f64,
}

/// A path that carries no pings. An end has no name if the agent does not know that member.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BrokenPath {
    pub(crate) from: Option<String>,
    pub(crate) to: Option<String>,
    pub(crate) one_way: bool,
}

/// The body of `POST /v1/expel`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Expel {
    pub(crate) name: String,
}

/// The response of `POST /v1/forget` and `POST /v1/expel`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Forgotten {
    /// `None` for a member that only the roster listed.
    pub(crate) name: Option<Name>,
    /// The agents that did not confirm.
    pub(crate) kept_by: BTreeSet<String>,
    /// The members to which this agent has no route. The removal reaches them by gossip.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) behind_bridges: BTreeSet<String>,
}

/// The response of `POST /v1/forget_down`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AllForgotten {
    pub(crate) names: Vec<Name>,
    pub(crate) kept_by: BTreeSet<String>,
    /// The members to which this agent has no route. The removal reaches them by gossip.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) behind_bridges: BTreeSet<String>,
}

/// The body of `POST /v1/seeds`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NewSeeds {
    pub(crate) seeds: Vec<String>,
}

/// The response of `POST /v1/seeds`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Seeds {
    pub(crate) seeds: Vec<SocketAddr>,
    /// The number of other live members.
    pub(crate) peers: u64,
    pub(crate) outcomes: Vec<AddedSeed>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AddedSeed {
    pub(crate) seed: SocketAddr,
    #[serde(flatten)]
    pub(crate) silence: Option<Silence>,
    pub(crate) outcome: SeedOutcome,
    /// The member at this address, once it has been joined.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) member: Option<String>,
}

/// Why a seed does not answer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Silence {
    pub(crate) cause: String,
    pub(crate) reason: String,
    pub(crate) remedy: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SeedOutcome {
    Own,
    Joined,
    Pending,
    Silent,
    /// Only the CLI concludes this.
    Unconfirmed,
    /// The agent is of a later release.
    #[serde(other)]
    Unknown,
}
