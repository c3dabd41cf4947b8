//! The check of the map's replication lag, and of whose link causes it.

use std::collections::BTreeSet;

use gossip_mio::gossip_core::{MemberSnapshot, NodeId};

use super::{Control, Finding, names};
use crate::api::cluster::Lag;
use crate::control::status::lag;
use crate::output::map::MAX_MAP_LAG;
use crate::services::health::{Health, Transfers};
use crate::services::peers::Reply;

/// What one member reports about its replication.
struct Report {
    id: NodeId,
    lag: Lag,
    transfers: Transfers,
}

impl Control {
    /// Checks the map's replication lag here, and on the members that report theirs.
    pub(super) fn check_lag(&self, members: &[MemberSnapshot], replies: &[Reply]) -> Finding {
        let name_of = |id: NodeId| {
            let member = members.iter().find(|one| one.id == id);
            member.map_or_else(|| id.to_string(), |one| one.name.to_string())
        };
        let own = self.handle.read(|node| Report {
            id: node.id(),
            lag: lag(node),
            transfers: Transfers::of(node),
        });
        let own_id = own.id;
        let others = replies.iter().filter(|reply| reply.from != own_id);
        let mut reports = vec![own];
        reports.extend(others.map(|it| Report::new(it.from, &Health::of(&it.body), name_of)));
        check(&reports, name_of)
    }
}

impl Report {
    fn new(id: NodeId, health: &Health, name_of: impl Fn(NodeId) -> String) -> Self {
        let transfers = health.transfers;
        let awaited = if transfers.waits {
            transfers.source
        } else {
            None
        };
        let lag = Lag {
            map_lag_ms: health.map_lag_ms,
            map_awaited_source: awaited.map(name_of),
            ..Lag::default()
        };
        Self { id, lag, transfers }
    }
}

fn check(reports: &[Report], name_of: impl Fn(NodeId) -> String) -> Finding {
    const ADVISED: &str = "no member behind";
    let behind = reports.iter().filter_map(|it| {
        let text = format!("{} is {}", name_of(it.id), it.lag.describe()?);
        Some((text, it.transfers))
    });
    let (texts, behind): (Vec<_>, Vec<_>) = behind.unzip();
    // A full link is normal during an import, so it is a fault only if a member lags.
    if behind.is_empty() {
        let value = format!("none reported above {} s", MAX_MAP_LAG.as_secs());
        return Finding::new("lag", true, value).advised(ADVISED, "");
    }
    let join = |texts: &[String]| names(&texts.iter().map(String::as_str).collect::<Vec<_>>());
    let list =
        |ids: &BTreeSet<NodeId>| join(&ids.iter().map(|id| name_of(*id)).collect::<Vec<_>>());

    let full = reports.iter().filter(|it| it.transfers.uplink_full);
    let full: BTreeSet<_> = full.map(|it| it.id).collect();
    let mut value = join(&texts);
    if !full.is_empty() {
        value = format!("full uplink on {}; {value}", list(&full));
    }

    // A source may be embedded or older, or its answer may be lost on its full link.
    let awaited = behind.iter().filter(|it| it.waits);
    let mut busy = full;
    busy.extend(awaited.filter_map(|it| it.source));
    let has_busy_source = |it: &Transfers| it.source.is_some_and(|id| busy.contains(&id));
    let remedy = if busy.is_empty() {
        "follow the transfer with gossip status on that member; if the lag keeps growing, lower the write rate, or give it or its source more bandwidth".to_owned()
    } else {
        let others = if behind.iter().all(has_busy_source) {
            ""
        } else {
            "; for a member that fetches elsewhere, follow the transfer with gossip status there"
        };
        format!(
            "wait for the transfers; if the lag keeps growing, lower the write rate, or give {} a faster uplink{others}",
            list(&busy)
        )
    };
    Finding::new("lag", false, value).advised(ADVISED, remedy)
}

#[cfg(test)]
mod tests {
    use gossip_mio::gossip_core::Name;
    use serde_json::{Value, json};

    use super::*;

    const NAMES: [&str; 3] = ["a", "b", "c"];

    fn id(name: &str) -> NodeId {
        NodeId::of(&Name::new(name).unwrap())
    }

    /// The finding for the health answers of a, b and c.
    fn finding(answers: &[Value]) -> Finding {
        let name_of = |wanted| {
            NAMES
                .into_iter()
                .find(|it| id(it) == wanted)
                .unwrap()
                .to_owned()
        };
        let reports = NAMES.into_iter().zip(answers);
        let reports = reports.map(|(name, body)| Report::new(id(name), &Health::of(body), name_of));
        check(&reports.collect::<Vec<_>>(), name_of)
    }

    fn full() -> Value {
        json!({ "transfers": { "uplink_full": true } })
    }

    fn fetching(source: &str) -> Value {
        json!({ "map_lag_ms": 9000, "transfers": { "source": id(source) } })
    }

    fn waiting(source: &str) -> Value {
        json!({ "map_lag_ms": 9000, "transfers": { "source": id(source), "waits": true } })
    }

    #[test]
    fn a_source_with_a_full_uplink_is_named_instead_of_its_receivers() {
        let found = finding(&[full(), fetching("a"), waiting("a")]);
        assert!(!found.is_fine);
        assert_eq!(
            found.value,
            "full uplink on a; b is 9 s behind, c is 9 s behind, waiting for its turn at a"
        );
        assert!(
            found.remedy.ends_with("give a a faster uplink"),
            "{found:?}"
        );
    }

    #[test]
    fn a_source_that_reports_nothing_is_named_by_the_members_that_wait_for_it() {
        let found = finding(&[json!({}), fetching("a"), waiting("a")]);
        assert!(!found.value.contains("full"), "{found:?}");
        assert!(
            found.remedy.ends_with("give a a faster uplink"),
            "{found:?}"
        );
    }

    #[test]
    fn a_full_uplink_explains_only_the_lag_of_its_receivers() {
        assert!(finding(&[full(), json!({})]).is_fine);
        let older = json!({ "map_lag_ms": 9000 });
        for lagging in [fetching("c"), older] {
            let found = finding(&[full(), lagging.clone()]);
            assert!(found.remedy.contains("fetches elsewhere"), "{found:?}");
            let found = finding(&[json!({}), lagging]);
            assert_eq!(found.value, "b is 9 s behind");
            assert!(found.remedy.starts_with("follow the transfer"), "{found:?}");
        }
    }
}
