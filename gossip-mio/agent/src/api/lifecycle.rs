//! Reloads, replication waits and leaves.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A duration as a JSON number, rounded to microseconds like those of the library.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "f64", into = "f64")]
pub(crate) struct Seconds(pub(crate) Duration);

impl TryFrom<f64> for Seconds {
    type Error = &'static str;

    fn try_from(seconds: f64) -> Result<Self, Self::Error> {
        let time = Duration::try_from_secs_f64(seconds).ok();
        let micros = time.and_then(|time| u64::try_from((time.as_nanos() + 500) / 1000).ok());
        let micros = micros.ok_or("a duration must be from 0 to 584,000 years")?;
        Ok(Self(Duration::from_micros(micros)))
    }
}

impl From<Seconds> for f64 {
    fn from(seconds: Seconds) -> Self {
        seconds.0.as_secs_f64()
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Reloaded {
    pub(crate) changed: Vec<String>,
    #[serde(default)]
    pub(crate) warnings: Vec<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WaitReplicated {
    pub(crate) peers: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) timeout_s: Option<Seconds>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Replication {
    pub(crate) replicated: bool,
    pub(crate) replicas: usize,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LeaveRequest {
    #[serde(default)]
    pub(crate) forget: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) wait_s: Option<Seconds>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Departure {
    #[serde(default)]
    pub(crate) hand_over: HandOverOutcome,
    /// Whether the store stays although the request asked for its removal.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) store_kept: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum HandOverOutcome {
    Pending,
    Complete,
    NoPeer,
    /// The agent is of another release.
    #[default]
    #[serde(other)]
    Unknown,
}
