//! [`Script`]: the hosts and steps of a schedule, as plain data.

use serde::{Deserialize, Serialize};

/// A cluster and what happens to it. All times are in milliseconds.
///
/// A step that does not apply, such as a write on a stopped host, does nothing. Every subsequence of
/// the steps is therefore a valid script.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Script {
    pub(super) interval: u64,
    /// `remove_after` is a tenth of it, and the longest absence a quarter, as with the defaults.
    pub(super) gc_grace: u64,
    pub(super) hosts: Vec<HostSetup>,
    /// How many of the last hosts stay off until [`Step::StartStandby`].
    pub(super) spare: usize,
    pub(super) steps: Vec<Step>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HostSetup {
    /// The offset of its wall clock.
    pub(super) ahead: i64,
    pub(super) store: Store,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Store {
    None,
    Synced,
    /// A stop loses the latest batches, and sometimes all.
    Unsynced,
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Exit {
    Leave,
    Crash,
}

/// One action. The fields are a host, a key and a TTL, as far as it has them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    /// Adds the key's next power of two.
    Add(usize, String, Option<u64>),
    /// Puts the key's next power of two as a start value.
    PutNumber(usize, String, Option<u64>),
    /// Puts a last-write-wins text.
    PutText(usize, String, Option<u64>),
    Delete(usize, String),
    /// Deletes enough other keys to fill the map with tombstones.
    Flood(usize),
    Export(usize),
    /// Imports the latest export, once the node is synced.
    Import(usize),
    Pass(u64),
    /// Reads a key in the last millisecond before its next expiry, and in the first one after.
    AwaitExpiry(usize, String),
    Start(usize),
    /// Waits until a node is synced, if that happens soon.
    AwaitSync(usize),
    Stop(usize, Exit),
    /// Partitions these hosts from the others.
    Cut(Vec<usize>),
    Heal,
    /// Heals, starts the stopped hosts, and waits until the replicas of each cluster agree.
    Settle,
    /// Starts the spare hosts as a second cluster, which cannot reach the first.
    StartStandby,
    /// Crashes the hosts of the first cluster. They stay off until [`Step::Reunite`].
    LoseCluster,
    /// Joins the two clusters, and settles.
    Reunite,
}

impl Script {
    /// Removes steps as long as `fails` holds.
    pub(in crate::map) fn shrink(mut self, fails: impl Fn(&Self) -> bool) -> Self {
        let mut length = self.steps.len().div_ceil(2);
        while length > 0 {
            let mut end = self.steps.len();
            while end > 0 {
                let start = end.saturating_sub(length);
                let mut shorter = self.clone();
                shorter.steps.drain(start..end);
                if fails(&shorter) {
                    self = shorter;
                }
                end = start;
            }
            length /= 2;
        }
        self
    }
}
