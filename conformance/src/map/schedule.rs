//! [`Schedule`]: what determines one run, and how it is drawn, saved and shrunk.

use std::collections::BTreeSet;
use std::fmt;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use super::{Flaw, MAX_STEPS, Missing, Replicas, Script, nodes};
use crate::sim::Fingerprint;

/// One run of the replicas. It is displayed as the line of JSON that a regression file holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// The seed of the steps, each of which is drawn when the previous one has run.
    pub seed: u64,
    /// What the replicas do, and which oracle checks them.
    pub workload: Workload,
    /// The optional behaviour of the replicas.
    pub features: BTreeSet<Feature>,
    /// The size above which a causal context lists only the directly replaced writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_context: Option<usize>,
    /// The number of steps after which a shrunk schedule of writes ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_steps: Option<u32>,
    /// The hosts and steps of a schedule of nodes, instead of those that its seed draws.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub script: Option<Script>,
}

/// What the replicas of a schedule do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Workload {
    /// They write and delete keys.
    #[default]
    Writes,
    /// They also add to a counter, fold it and delete it.
    Folds,
    /// One is reverted to snapshots, and killed while it rewrites a forgotten log. They have
    /// counters and folds too.
    Reverts,
    /// They are whole nodes, on which counters, TTLs, imports, restarts and early collection meet.
    /// It has no [`Feature`]s, and no rule can be disabled.
    Nodes,
}

/// An optional behaviour of the replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Feature {
    /// They cache recent write batches, and request missing ones from each other.
    Repair,
    /// They collect tombstones early, as a node with a full map does.
    EarlyGc,
    /// They restart from stores, which may have lost their latest batches.
    Stores,
    /// Values have TTLs and clocks run ahead. Tombstones that hide values are superseded without
    /// waiting for their grace period.
    Expiry,
    /// Long operations run in steps of a few writes, interleaved with other actions: merging
    /// deltas, listing the versions that are still current, and moving logs.
    SmallSteps,
    /// They write atomic batches, long keys and values of up to 6 kB.
    Batches,
    /// They free the values that have lost a conflict, and stop early tombstone collection at a
    /// random size.
    Reclaim,
    /// They write, end and free member state.
    MemberState,
    /// A replica often merges deltas while it sends one.
    Relay,
    /// They take checkpoints and end deltas at them.
    Checkpoints,
}

/// The features that the oracles of counters presume.
const COUNTER_FEATURES: [Feature; 5] = [
    Feature::Repair,
    Feature::EarlyGc,
    Feature::Stores,
    Feature::Expiry,
    Feature::SmallSteps,
];

/// The features that only the oracle of writes can check.
const WRITE_FEATURES: [Feature; 4] = [
    Feature::Batches,
    Feature::Reclaim,
    Feature::MemberState,
    Feature::Relay,
];

impl Schedule {
    /// Draws a schedule. Every seed draws from all workloads and features.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        Self::draw_with(seed, None)
    }

    /// Draws a schedule of `workload`, or of any.
    #[must_use]
    pub fn draw_with(seed: u64, workload: Option<Workload>) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        // The steps use stream 0.
        rng.set_stream(1);
        let drawn = match rng.random_range(0..12) {
            0 => Workload::Folds,
            1 => Workload::Reverts,
            2 => Workload::Nodes,
            _ => Workload::Writes,
        };
        let workload = workload.unwrap_or(drawn);
        if workload == Workload::Nodes {
            return Self {
                seed,
                workload,
                ..Self::default()
            };
        }
        let mut features = BTreeSet::from(COUNTER_FEATURES);
        if workload == Workload::Writes {
            // Features take steps from each other, so some bugs show only with few of them.
            let share = [0.2, 0.5, 0.8, 1.0][rng.random_range(0..4)];
            features.extend(WRITE_FEATURES);
            features.retain(|_| rng.random_bool(share));
        }
        if rng.random_bool(0.3) {
            features.insert(Feature::Checkpoints);
        }
        let max_context = [Some(0), Some(2), None][rng.random_range(0..3)];
        Self {
            seed,
            workload,
            max_context: max_context.filter(|_| features.contains(&Feature::Repair)),
            features,
            max_steps: None,
            script: None,
        }
    }

    /// Reads one schedule from each line.
    ///
    /// # Errors
    /// If a line is not a schedule.
    pub fn parse_lines(text: &str) -> serde_json::Result<Vec<Self>> {
        serde_json::Deserializer::from_str(text)
            .into_iter()
            .collect()
    }

    /// Runs the schedule with the rule `missing` disabled. Returns the failure, if any.
    #[must_use]
    pub fn play(&self, missing: Missing) -> Option<Flaw> {
        if self.workload == Workload::Nodes {
            return self.trace(missing).0;
        }
        Replicas::new(self, missing).play()
    }

    /// What a failing schedule of nodes does, and which check it fails.
    #[must_use]
    pub fn account(&self) -> Option<String> {
        let (failure, _) = nodes::play(self.seed, &self.script()?);
        failure.map(|it| it.detail)
    }

    /// The script of a schedule of nodes.
    fn script(&self) -> Option<Script> {
        let is_scripted = self.workload == Workload::Nodes;
        is_scripted.then(|| (self.script.clone()).unwrap_or_else(|| Script::draw(self.seed)))
    }

    /// Runs the schedule and hashes everything that the replicas send, including a final full sync
    /// from each of them to a new replica.
    #[must_use]
    pub fn trace(&self, missing: Missing) -> (Option<Flaw>, Fingerprint) {
        if let Some(script) = self.script() {
            if missing != Missing::Nothing {
                return (None, Fingerprint::default());
            }
            let (failure, trace) = nodes::play(self.seed, &script);
            return (failure.map(|it| it.flaw), trace);
        }
        let mut world = Replicas::new(self, missing);
        let failure = world.play();
        (failure, world.trace())
    }

    /// The shortest prefix of a schedule of writes that still shows `flaw`, or a schedule of nodes
    /// without the steps that it does not need. Other workloads are returned whole.
    #[must_use]
    pub(crate) fn shrink(&self, missing: Missing, flaw: Flaw) -> Self {
        if let Some(script) = self.script() {
            let fails = |script: &Script| {
                let (failure, _) = nodes::play(self.seed, script);
                failure.is_some_and(|it| it.flaw == flaw)
            };
            return Self {
                script: Some(script.shrink(fails)),
                ..self.clone()
            };
        }
        if self.workload != Workload::Writes {
            return self.clone();
        }
        let mut prefixes = (0..MAX_STEPS).map(|steps| Self {
            max_steps: Some(steps),
            ..self.clone()
        });
        let shortest = prefixes.find(|it| it.play(missing) == Some(flaw));
        shortest.unwrap_or_else(|| self.clone())
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}
