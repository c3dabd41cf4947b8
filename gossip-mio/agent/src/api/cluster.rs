//! The responses that describe the agent and its cluster.
//!
//! The CLI also reads those of the last and the next release. Missing fields therefore have defaults, and
//! a value from a set that may grow, such as a capability, is a string.

mod member;
mod status;

use gossip_mio::gossip_core::{Key, Name, NodeId, Standing, Value};
use serde::{Deserialize, Serialize, Serializer};

pub(crate) use self::member::{AttributeWrite, Member, MemberDetails, Named, StateOwner, Usage};
pub(crate) use self::status::{
    Connections, Counts, FallbackPeer, Lag, Missing, Outdated, Problem, SeedProblem, Status, Tls,
    TlsFailure, Transfer, Unreachable,
};

/// The name that an enum variant without fields has in JSON.
pub(crate) fn variant_name(variant: impl Serialize) -> String {
    let name = serde_json::to_value(variant).and_then(String::deserialize);
    name.unwrap_or_default()
}

/// The response of `/v1/agreement/KEY`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Agreement {
    pub(crate) key: Key,
    pub(crate) agreed: bool,
    pub(crate) standing: Standing,
    pub(crate) shown: Vec<ValueGroup>,
}

/// The members that have the same value of an attribute.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ValueGroup {
    pub(crate) value: Option<Value>,
    pub(crate) members: Vec<NodeId>,
    pub(crate) names: Vec<Option<Name>>,
}

/// The severity of a probe's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Verdict {
    Ok,
    Warn,
    Crit,
}

/// The response of `/livez` and `/readyz`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(crate) verdict: Verdict,
    pub(crate) text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) checks: Option<Vec<ProbeCheck>>,
}

/// One check of a verbose probe.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProbeCheck {
    pub(crate) check: String,
    pub(crate) verdict: Verdict,
    pub(crate) text: String,
}

/// An element of the response of `/v1/doctor`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DoctorCheck {
    pub(crate) check: String,
    pub(crate) verdict: String,
    pub(crate) value: String,
    pub(crate) advised: String,
    pub(crate) remedy: Option<String>,
}

impl DoctorCheck {
    /// The name of the check of the attributes' size, which scripts may select.
    pub(crate) const ATTRIBUTES: &str = "state";

    /// The name of the check of the `fanout` setting.
    pub(crate) const FANOUT: &str = "fan-out";
}

/// An element of the response of `/v1/metrics`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Sample {
    pub(crate) name: String,
    /// Strings, in the order of the Prometheus output.
    pub(crate) labels: serde_json::Map<String, serde_json::Value>,
    /// Null in JSON if it is not finite.
    pub(crate) value: Option<f64>,
    pub(crate) kind: String,
    pub(crate) help: String,
}

/// The fields that the kinds of events have in common.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Event {
    pub(crate) time: String,
    pub(crate) event: String,
    pub(crate) key: Option<String>,
    pub(crate) name: Option<String>,
    pub(crate) text: String,
}

/// A line of the response of `/v1/query`.
#[derive(Debug, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(crate) enum QueryEvent {
    Answer(QueryAnswer),
    QueryDone(QueryDone),
    #[serde(other)]
    Other,
}

/// A member's answer, or the error of its handler.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct QueryAnswer {
    pub(crate) name: String,
    pub(crate) payload: Option<Value>,
    pub(crate) error: Option<String>,
    pub(crate) reason: String,
}

/// The members that did not answer a query.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct QueryDone {
    pub(crate) missing: Vec<NodeId>,
    pub(crate) missing_names: Vec<String>,
}

/// An element of the response of `/v1/discovery`.
#[derive(Debug, Serialize)]
pub(crate) struct TargetGroup {
    pub(crate) targets: Vec<String>,
    #[serde(serialize_with = "as_object")]
    pub(crate) labels: Vec<(String, String)>,
}

fn as_object<S: Serializer>(pairs: &[(String, String)], to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(pairs.iter().map(|(name, value)| (name, value)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_of_another_version_is_read() {
        let json = r#"{"name":"a","new":[1],"readiness":"new"}"#;
        let status: Status = serde_json::from_str(json).unwrap();
        assert_eq!(status.name, "a");
    }
}
