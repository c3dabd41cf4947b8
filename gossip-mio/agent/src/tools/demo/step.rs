//! The steps of the demo: their order, texts and time limits.

/// The attribute that the demo changes, and its old and new values.
pub(super) const SCHEMA_ATTRIBUTE: &str = "schema";
pub(super) const OLD_SCHEMA: &str = "v4";
pub(super) const NEW_SCHEMA: &str = "v5";

/// The number of heartbeats to wait for, so that the failure detectors have interval samples.
pub(super) const WARM_UP_HEARTBEATS: u64 = 6;

/// The node that is killed and restarted, and the node that leaves.
pub(super) const CRASHING_NODE: &str = "node-4";
pub(super) const LEAVING_NODE: &str = "node-3";

/// The key that both sides of the partition write with last-write-wins, and the one with siblings.
pub(super) const CONTESTED_KEY: &str = "X";
pub(super) const SIBLING_KEY: &str = "Y";

/// What the first two nodes write during the partition, and what the others write after them.
pub(super) const EARLIER_VALUE: &str = "10";
pub(super) const LATER_VALUE: &str = "20";

/// The node that misses a delete.
pub(super) const STALE_NODE: &str = "node-2";

/// A step of the demo.
#[derive(Clone, Copy)]
pub(super) enum DemoStep {
    Meet,
    Schema,
    Listen,
    Kill,
    Restart,
    Split,
    Heal,
    Delete,
    Return,
    Leave,
    Survive,
}

impl DemoStep {
    /// All steps in order. The last one runs only with `--store`.
    pub(super) const ALL: [Self; 11] = [
        Self::Meet,
        Self::Schema,
        Self::Listen,
        Self::Kill,
        Self::Restart,
        Self::Split,
        Self::Heal,
        Self::Delete,
        Self::Return,
        Self::Leave,
        Self::Survive,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Meet => "meet",
            Self::Schema => "schema",
            Self::Listen => "listen",
            Self::Kill => "kill",
            Self::Restart => "restart",
            Self::Split => "split",
            Self::Heal => "heal",
            Self::Delete => "delete",
            Self::Return => "return",
            Self::Leave => "leave",
            Self::Survive => "survive",
        }
    }

    /// The sentence that opens the step.
    pub(super) fn lesson(self) -> &'static str {
        match self {
            Self::Meet => "A node that knows one seed address learns of every member.",
            Self::Schema => "A change on one node spreads to all, without a coordinator.",
            Self::Listen => "Each node learns how regularly its neighbours' heartbeats arrive.",
            Self::Kill => {
                "Suspicion (phi) grows with silence, until the observers vote a node down."
            }
            Self::Restart => "A restarted node is the same member, with a higher generation.",
            Self::Split => "In a split brain, each side marks the other down and keeps writing.",
            Self::Heal => "The sides merge: the last write wins, unless a key keeps siblings.",
            Self::Delete => "A node that is cut off misses a delete, and keeps the old value.",
            Self::Return => "The delete's tombstone prevents the old value's resurrection.",
            Self::Leave => "A node that announces its departure does not count as failed.",
            Self::Survive => "With stores, the data survives a crash of the whole cluster.",
        }
    }

    /// The step's goal, for the summary.
    pub(super) fn asked(self, nodes: usize) -> String {
        match self {
            Self::Meet => format!("{nodes} nodes join through three seeds"),
            Self::Schema => {
                format!("node-1 changes schema from {OLD_SCHEMA} to {NEW_SCHEMA}, all agree")
            }
            Self::Listen => {
                format!("every node receives {WARM_UP_HEARTBEATS} heartbeats per neighbour")
            }
            Self::Kill => format!("{CRASHING_NODE} is killed, all others mark it down"),
            Self::Restart => format!("{CRASHING_NODE} restarts with a new generation"),
            Self::Split => format!(
                "2 nodes write {CONTESTED_KEY}={EARLIER_VALUE}, {} write {CONTESTED_KEY}={LATER_VALUE}",
                nodes.saturating_sub(2)
            ),
            Self::Heal => {
                format!("all read {CONTESTED_KEY}={LATER_VALUE}, and both values of {SIBLING_KEY}")
            }
            Self::Delete => format!("{CONTESTED_KEY} is deleted while {STALE_NODE} is cut off"),
            Self::Return => format!("{STALE_NODE} returns, and no node has {CONTESTED_KEY}"),
            Self::Leave => format!("{LEAVING_NODE} leaves, no node marks it down"),
            Self::Survive => "all are killed and restart from disk, without seeds".to_owned(),
        }
    }

    /// The step's time limit, in intervals.
    pub(super) fn limit(self) -> u32 {
        match self {
            Self::Schema | Self::Leave => 4,
            Self::Meet | Self::Restart | Self::Survive => 6,
            Self::Listen | Self::Kill => 9,
            // A verdict can take twelve intervals, and longer on a member that has flapped.
            Self::Split | Self::Heal | Self::Delete | Self::Return => 30,
        }
    }
}
