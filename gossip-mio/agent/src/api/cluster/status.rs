//! The response of `/v1/status`. `schema.json` describes each field.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use gossip_mio::gossip_core::{Generation, Name, NodeId, Status as MemberStatus};
use serde::{Deserialize, Serialize};

use super::{StateOwner, Usage};
use crate::output::map::MAX_MAP_LAG;

/// A summary of the agent and its cluster.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) id: Option<NodeId>,
    pub(crate) standing: String,
    pub(crate) address: Option<SocketAddr>,
    pub(crate) generation: Option<Generation>,
    pub(crate) isolated: bool,
    pub(crate) readiness: Option<String>,
    pub(crate) ready: Option<bool>,
    pub(crate) map_synced: Option<bool>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) map_withheld: bool,
    pub(crate) missing_map_holders: Vec<String>,
    /// The size of the attributes.
    pub(crate) state_bytes: Option<usize>,
    pub(crate) map_bytes: u64,
    pub(crate) map_dead_bytes: u64,
    pub(crate) seeds: Vec<SocketAddr>,
    pub(crate) clock_ahead_ms: i64,
    pub(crate) outdated: Vec<Outdated>,
    #[serde(flatten)]
    pub(crate) lag: Lag,
    pub(crate) transport: String,
    pub(crate) fallback_peers: usize,
    pub(crate) fallback: Vec<FallbackPeer>,
    pub(crate) connections: Option<Connections>,
    pub(crate) silent_seeds: Vec<SeedProblem>,
    pub(crate) refused: Option<String>,
    pub(crate) address_unreachable: Option<Problem>,
    pub(crate) http: Option<SocketAddr>,
    pub(crate) uptime_s: u64,
    pub(crate) cluster: String,
    pub(crate) datacenter: Option<String>,
    pub(crate) bridges: BTreeMap<String, Vec<Name>>,
    pub(crate) encryption: Option<String>,
    pub(crate) tls: Option<Tls>,
    pub(crate) members: Counts,
    pub(crate) expected: u16,
    pub(crate) phi_suspect: Option<f64>,
    pub(crate) state_limit_bytes: u32,
    pub(crate) map_limit_bytes: u32,
    pub(crate) unreachable: Vec<Unreachable>,
    pub(crate) missing: Vec<Missing>,
    pub(crate) unsettled_s: u64,
    pub(crate) unresolved_seeds: Vec<SeedProblem>,
    pub(crate) send_errors: u64,
    pub(crate) store_failure: Option<String>,
    pub(crate) warnings: Vec<String>,
    pub(crate) member_state: Usage,
    pub(crate) member_state_owners: Vec<StateOwner>,
}

/// Member counts by status.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Counts {
    pub(crate) up: u64,
    pub(crate) suspect: u64,
    pub(crate) down: u64,
    pub(crate) joining: u64,
    pub(crate) leaving: u64,
    pub(crate) left: u64,
}

impl Counts {
    pub(crate) fn add(&mut self, status: MemberStatus) {
        match status {
            MemberStatus::Up => self.up += 1,
            MemberStatus::Suspect => self.suspect += 1,
            MemberStatus::Down => self.down += 1,
            MemberStatus::Joining => self.joining += 1,
            MemberStatus::Leaving => self.leaving += 1,
            MemberStatus::Left => self.left += 1,
        }
    }

    pub(crate) fn by_status(&self) -> [(MemberStatus, u64); 6] {
        [
            (MemberStatus::Up, self.up),
            (MemberStatus::Suspect, self.suspect),
            (MemberStatus::Down, self.down),
            (MemberStatus::Joining, self.joining),
            (MemberStatus::Leaving, self.leaving),
            (MemberStatus::Left, self.left),
        ]
    }
}

/// A member that lacks capabilities.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Outdated {
    pub(crate) id: NodeId,
    pub(crate) name: Name,
    pub(crate) lacks: Vec<String>,
}

/// A member that is down or suspect.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Unreachable {
    pub(crate) id: NodeId,
    pub(crate) name: Name,
    pub(crate) status: MemberStatus,
    pub(crate) since_ms: Option<u64>,
}

/// A member of the previous run that has not been seen again.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Missing {
    pub(crate) name: Name,
    pub(crate) address: SocketAddr,
}

/// A peer that is reached over TCP, because it does not answer over UDP.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FallbackPeer {
    pub(crate) address: SocketAddr,
    pub(crate) name: Option<Name>,
}

/// The numbers of open TCP connections.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Connections {
    pub(crate) outbound: u64,
    pub(crate) inbound: u64,
}

/// A seed that does not resolve or does not answer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SeedProblem {
    pub(crate) seed: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cause: Option<String>,
    pub(crate) reason: String,
    pub(crate) remedy: String,
}

/// A fault and its remedy.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Problem {
    pub(crate) reason: String,
    pub(crate) remedy: String,
}

/// The state of the certificate and of recent handshakes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Tls {
    pub(crate) expires_in_s: u64,
    pub(crate) reload_error: Option<String>,
    pub(crate) failures: Vec<TlsFailure>,
}

/// The failed connections with one peer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TlsFailure {
    pub(crate) peer: SocketAddr,
    pub(crate) inbound: bool,
    pub(crate) cause: String,
    pub(crate) reason: String,
    pub(crate) count: u64,
}

/// A transfer of map writes in progress.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Transfer {
    pub(crate) from: String,
    pub(crate) bytes: usize,
    pub(crate) elapsed_ms: u64,
}

/// The replication lag of the shared map.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Lag {
    pub(crate) map_lag_ms: u64,
    pub(crate) map_transfers: Vec<Transfer>,
    /// The name of the member at which the node waits for its turn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) map_awaited_source: Option<String>,
}

impl Lag {
    /// Describes a lag above [`MAX_MAP_LAG`] and the transfers in progress, such as "12 s behind,
    /// received 300 kB from a in 9 s".
    pub(crate) fn describe(&self) -> Option<String> {
        let lag = Duration::from_millis(self.map_lag_ms);
        let mut text = (lag > MAX_MAP_LAG).then(|| format!("{} s behind", lag.as_secs()))?;
        // No transfer makes progress during a wait.
        if let Some(wait) = self.describe_wait() {
            return Some(format!("{text}, {wait}"));
        }
        for transfer in &self.map_transfers {
            let from = &transfer.from;
            let (kilobytes, seconds) = (transfer.bytes / 1000, transfer.elapsed_ms / 1000);
            text += &format!(", received {kilobytes} kB from {from} in {seconds} s");
        }
        Some(text)
    }

    /// Describes the wait for a turn, however small the lag is.
    pub(crate) fn describe_wait(&self) -> Option<String> {
        let source = self.map_awaited_source.as_ref()?;
        Some(format!("waiting for its turn at {source}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_an_excessive_lag_is_described() {
        let describe = |json: &Value| Lag::deserialize(json).unwrap().describe();
        let transfers = json!([{ "from": "a", "bytes": 300_500, "elapsed_ms": 9200 }]);
        let lagging =
            |lag: u64| describe(&json!({ "map_lag_ms": lag, "map_transfers": transfers }));
        assert_eq!(lagging(5000), None);
        assert_eq!(
            lagging(12_000).unwrap(),
            "12 s behind, received 300 kB from a in 9 s"
        );
    }

    #[test]
    fn a_wait_is_described_instead_of_an_idle_transfer() {
        let lag = json!({
            "map_lag_ms": 12_000,
            "map_transfers": [{ "from": "a", "bytes": 0, "elapsed_ms": 0 }],
            "map_awaited_source": "a",
        });
        assert_eq!(
            Lag::deserialize(lag).unwrap().describe().unwrap(),
            "12 s behind, waiting for its turn at a"
        );
    }
}
