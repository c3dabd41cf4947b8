//! Detects an initial sync that waits for a member with an unreachable address.
//!
//! A seed answers a join from any address, but requests for the map go to the one that it
//! advertises. If that is wrong, both nodes look up, and the sync never starts.

use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{Node, Readiness, Status};

/// A node requests the map in every round, so packet loss does not explain this many idle ones.
const IDLE_INTERVALS: u32 = 8;

/// The maximum number of members that are named.
const MAX_NAMED: usize = 3;

#[derive(Debug, Default)]
pub(super) struct StalledSync {
    idle_since: Option<Instant>,
}

impl StalledSync {
    pub(super) fn update(&mut self, now: Instant, node: &Node) {
        self.idle_since = is_idle(node).then(|| self.idle_since.unwrap_or(now));
    }

    /// The likely cause of a stall, with its remedy.
    pub(super) fn describe(&self, node: &Node, interval: Duration) -> Option<String> {
        if self.idle_since?.elapsed() < interval * IDLE_INTERVALS || !is_idle(node) {
            return None;
        }
        let live = node.members();
        let live = live.filter(|one| matches!(one.status(), Status::Up | Status::Suspect));
        let suspects = live.filter_map(|one| {
            let (name, advertised) = (one.name(), one.address());
            let source = node.source_address(one.id())?;
            Some(format!(
                "{name} advertises {advertised} but sends from {source}"
            ))
        });
        let suspects = Vec::from_iter(suspects.take(MAX_NAMED));
        (!suspects.is_empty()).then(|| {
            format!(
                "the sync has stalled, probably on an unreachable address: {}; correct --advertise \
                 there, or forward its port",
                suspects.join(", ")
            )
        })
    }
}

/// Whether the node waits for the map, receives none, and knows no other reason for that.
fn is_idle(node: &Node) -> bool {
    node.readiness() == Readiness::Syncing
        && node.map_transfers().next().is_none()
        && node.map_awaited_source().is_none()
        && node.missing_map_holders().is_empty()
}
