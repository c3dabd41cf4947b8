//! The checks of replicated data: its size, and whether it survives a restart.

use gossip_mio::gossip_core::{MemberSnapshot, Metrics, Status};

use super::{Control, Finding, names};
use crate::api::cluster::{DoctorCheck, StateOwner, Usage};
use crate::services::health::Health;
use crate::services::peers::Reply;
use crate::storage::unused;

impl Control {
    pub(super) fn check_persistence(
        &self,
        metrics: &Metrics,
        members: &[MemberSnapshot],
        replies: &[Reply],
    ) -> Finding {
        let unused = self.peers.unused_stores();
        if !unused.is_empty() {
            let files = names(&unused.iter().map(String::as_str).collect::<Vec<_>>());
            let value = format!("unused beside this agent's store: {files}");
            return Finding::new("persistence", false, value)
                .advised("no unused store", unused::REMEDY);
        }
        let others = members
            .iter()
            .filter(|one| one.status != Status::Left && one.name != self.config.name.as_str());
        let others = others.map(|one| {
            let reply = replies.iter().find(|reply| reply.from == one.id);
            (
                one.name.as_str(),
                reply.and_then(|reply| Health::of(&reply.body).stores),
            )
        });
        // A store does not preserve member state.
        let has_data = metrics.map_bytes + metrics.map_dead_bytes > metrics.map_member_state_bytes;
        let keys = if has_data { metrics.map_keys } else { 0 };
        let is_stored_here = self.peers.roster().is_some();
        persistence(keys, is_stored_here, &others.collect::<Vec<_>>())
    }
}

/// Checks that a map with keys is stored. `others` says whether each other member has a store, if
/// it reported that: embedded nodes and members that are down do not.
fn persistence(keys: u64, is_stored_here: bool, others: &[(&str, Option<bool>)]) -> Finding {
    let with = |answer: Option<bool>| {
        let those = others.iter().filter(|(_, stores)| *stores == answer);
        names(&those.map(|(name, _)| *name).collect::<Vec<_>>())
    };
    let (storing, unknown) = (with(Some(true)), with(None));
    let lost = "the map is lost if all members stop at once: restart the agents one by one with --state DIR";
    let (value, remedy) = if is_stored_here {
        ("this agent stores the map".to_owned(), None)
    } else if keys == 0 {
        ("no --state, and the map is empty".to_owned(), None)
    } else if !storing.is_empty() {
        (
            format!("this agent has no --state; the map is stored on {storing}"),
            Some(
                "a write here is lost if this agent stops before passing it on: restart it with --state DIR",
            ),
        )
    } else if !unknown.is_empty() {
        let value = format!("no member is known to store the map; not reported by {unknown}");
        (value, Some(lost))
    } else {
        (
            "the map has data, and no member stores it".to_owned(),
            Some(lost),
        )
    };
    Finding::new("persistence", remedy.is_none(), value)
        .advised("--state if the map is used", remedy.unwrap_or_default())
}

pub(super) fn check_attributes(members: &[MemberSnapshot], limit: u32) -> Finding {
    let largest = members.iter().map(|one| (one.state_bytes, &one.name)).max();
    let (size, name) = largest.map_or((0, String::new()), |(size, name)| (size, name.to_string()));
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let is_fine = size <= 10_000.min(limit / 5 * 4);
    Finding::new(
        DoctorCheck::ATTRIBUTES,
        is_fine,
        format!("largest is {size} bytes, on {name}"),
    )
    .advised(
        "under 10 KB per member",
        "store large values elsewhere and keep only references in attributes",
    )
}

/// Checks each owner against its own limit. `owners` has the fullest first.
pub(super) fn check_member_state(owners: &[StateOwner]) -> Finding {
    let describe = |one: &StateOwner| format!("{} on {}", one.usage, one.name);
    let list = |wanted: fn(&&StateOwner) -> bool| {
        let all: Vec<_> = owners.iter().filter(wanted).map(describe).collect();
        (!all.is_empty()).then(|| names(&all.iter().map(String::as_str).collect::<Vec<_>>()))
    };
    let full = list(|one| one.usage.is_nearly_full());
    let is_fine = full.is_none();
    let fullest = owners.first().filter(|one| one.usage.limit_bytes.is_some());
    let known = full.or_else(|| Some(format!("fullest is {}", describe(fullest?))));
    let unknown = list(|one| one.usage.limit_bytes.is_none());
    let unknown = unknown.map(|list| format!("limit not reported for {list}"));
    let value = match owners {
        [] => "none".to_owned(),
        _ => Vec::from_iter(known.into_iter().chain(unknown)).join("; "),
    };
    Finding::new("member state", is_fine, value).advised(
        "within 80% of max_member_state",
        "delete keys on that member, or restart it with a larger max_member_state",
    )
}

/// Checks that the shared map is within `max_map` and that no peer's writes are refused for lack of
/// space. Both are needed, because only nodes that talk to a holder of the excess keys refuse them.
pub(super) fn map_capacity(metrics: &Metrics, limit: u32) -> Finding {
    let (bytes, overflows) = (metrics.map_bytes, metrics.map_overflow_peers > 0);
    let (losers, dead) = (metrics.map_loser_bytes, metrics.map_dead_bytes);
    let size = |bytes| Usage::new(bytes, None);
    let mut value = Usage::new(bytes, Some(limit)).to_string();
    if losers > 0 {
        value += &format!(
            ", of which {} are values that lost a conflict",
            size(losers)
        );
    }
    if dead > 0 {
        value += &format!(", plus {} in tombstones and expired values", size(dead));
    }
    if overflows {
        value += ", and keys of other members do not fit";
    }
    let remedy = match !overflows && bytes.saturating_sub(losers) <= limit.into() {
        true => "wait a few rounds: values that lost a conflict are freed automatically",
        false => {
            "delete keys, or raise max_map on every node; the nodes then converge by themselves"
        }
    };
    Finding::new("map", !overflows && bytes <= limit.into(), value)
        .advised("within 80% of max_map", remedy)
}

#[cfg(test)]
mod tests {
    use gossip_mio::gossip_core::{Name, NodeId};

    use super::*;
    use crate::api::cluster::Usage;

    #[test]
    fn member_state_is_judged_only_against_a_reported_limit() {
        for (bytes, limit, is_fine, value) in [
            (80, Some(100), true, "fullest is 80 B of 100 B on a"),
            (81, Some(100), false, "81 B of 100 B on a"),
            (9_000_000, None, true, "limit not reported for 9.0 MB on a"),
        ] {
            let name = Name::new("a").unwrap();
            let (id, usage) = (NodeId::of(&name), Usage::new(bytes, limit));
            let finding = check_member_state(&[StateOwner { id, name, usage }]);
            assert_eq!((finding.is_fine, finding.value.as_str()), (is_fine, value));
        }
    }

    #[test]
    fn the_map_check_fails_beyond_the_limit_and_while_keys_are_refused() {
        for (bytes, peers, is_fine) in [(100, 0, true), (101, 0, false), (10, 1, false)] {
            let mut metrics = Metrics::default();
            (metrics.map_bytes, metrics.map_overflow_peers) = (bytes, peers);
            assert_eq!(map_capacity(&metrics, 100).is_fine, is_fine);
        }
    }

    #[test]
    fn the_map_check_names_the_bytes_that_no_read_returns() {
        let mut metrics = Metrics::default();
        (metrics.map_bytes, metrics.map_loser_bytes) = (120, 90);
        metrics.map_dead_bytes = 7;
        assert_eq!(
            map_capacity(&metrics, 100).value,
            "120 B of 100 B, of which 90 B are values that lost a conflict, plus 7 B in tombstones and expired values"
        );
    }

    #[test]
    fn a_member_that_does_not_report_a_store_is_not_assumed_to_lack_one() {
        let finding = persistence(1, false, &[("b", Some(false)), ("old", None)]);
        assert!(!finding.is_fine);
        assert!(
            finding.value.ends_with("not reported by old"),
            "{finding:?}"
        );
    }
}
