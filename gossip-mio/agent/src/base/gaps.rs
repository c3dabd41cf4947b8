//! The events that stand in for lost events.

use super::parse::AGENT_EVENTS;

/// Whether `event` reports that events of `kind` may have been lost.
pub(crate) fn replaces(event: &str, kind: &str) -> bool {
    match event {
        // The agent's own events do not pass through the node's queue.
        "lagged" => !AGENT_EVENTS.contains(&kind),
        "map_lagged" => matches!(kind, "map_changed" | "map_conflict" | "map_dropped"),
        "map_dropped_summary" => kind == "map_dropped",
        "broadcasts_missed" => kind == "broadcast",
        _ => false,
    }
}

/// Whether `event` stands in for lost events of any kind.
pub(crate) fn is_marker(event: &str) -> bool {
    matches!(
        event,
        "lagged" | "map_lagged" | "map_dropped_summary" | "broadcasts_missed"
    )
}

/// Whether reading the members or the map again makes up for a lost event of this kind.
pub(crate) fn reports_state(kind: &str) -> bool {
    matches!(
        kind,
        "map_changed"
            | "attribute_changed"
            | "agreement_reached"
            | "agreement_lost"
            | "member_up"
            | "member_moved"
            | "member_suspected"
            | "suspicion_cleared"
            | "member_down"
            | "member_left"
            | "member_removed"
            | "isolated"
            | "rejoined"
    )
}
