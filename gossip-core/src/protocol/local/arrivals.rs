//! The processes that this node has heard before its table shows them as live (rules N3c, N5b).
//!
//! One response can make a joining node synced, a round trip or more before its log arrives here.

use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::{Env, Members};
use crate::model::membership::MemberState;

/// The maximum number of arrivals that are remembered. One is enough to make a node wait.
const MAX_ARRIVALS: usize = 4;

/// Intervals of silence after which an arrival counts as dead, about as long as for a member.
const ARRIVAL_TIMEOUT_INTERVALS: u32 = 5;

/// The latest arrivals and their deadlines, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Arrivals(heapless::Vec<(Origin, Instant), MAX_ARRIVALS>);

impl Arrivals {
    /// Records that a process has been heard.
    pub(crate) fn record(&mut self, env: &Env, members: &Members, sender: Origin) {
        (self.0)
            .retain(|(it, until)| *it != sender && env.now < *until && is_unlisted(members, *it));
        if is_unlisted(members, sender) {
            if self.0.is_full() {
                self.0.remove(0);
            }
            let _ = (self.0).push((sender, env.in_intervals(ARRIVAL_TIMEOUT_INTERVALS)));
        }
    }

    /// Whether the log of any of them is still expected.
    pub(super) fn is_pending(&self, env: &Env, members: &Members) -> bool {
        (self.0.iter()).any(|(it, until)| env.now < *until && is_unlisted(members, *it))
    }
}

/// Whether the table shows a process neither as live nor as ended.
fn is_unlisted(members: &Members, process: Origin) -> bool {
    members.table.get(process.id).is_none_or(|record| {
        let known = record.log().generation();
        known < process.generation
            || (known == process.generation && record.state() == MemberState::Down)
    })
}
