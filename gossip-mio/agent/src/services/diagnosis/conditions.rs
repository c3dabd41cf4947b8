//! The health conditions of an agent: one list for `check`, `doctor`, the metrics and the alerts.
//!
//! A condition describes the present, so it ends with its cause. Finding them never waits for the
//! disk or the network.

use std::sync::{Arc, Weak};
use std::time::Duration;

use gossip_mio::gossip_core::{Capability, Config, Name, Node, NodeId, Status};
use gossip_net::internal::Storage;

use super::{Diagnosis, lock};
use crate::output::map::MAX_MAP_LAG;
use crate::output::table::span;
use crate::services::handlers::{FailingRule, Handlers};

/// The clock offset that counts as wrong, unless `max_clock_skew` is lower.
const MAX_CLOCK_OFFSET: Duration = Duration::from_secs(10);

/// Network delay can add this much to a measured clock offset.
const CLOCK_OFFSET_ERROR: Duration = Duration::from_secs(2);

/// A fault of a running agent. Its texts are public, so they name no address, peer or rule.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Condition {
    /// The name in probes, metrics and answers to other agents.
    pub(crate) name: &'static str,
    /// The check of `gossip doctor` that it fails.
    pub(crate) check: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) remedy: &'static str,
}

impl Condition {
    pub(crate) const STORE: Self = Self {
        name: "store",
        check: "store",
        summary: "the store cannot be written",
        remedy: "free space on the disk, or repair it; writes get 503 until then",
    };
    pub(crate) const STORE_STALLED: Self = Self {
        name: "store_stalled",
        check: "store",
        summary: "the disk does not complete writes",
        remedy: "check the disk and its load; writes get 503 until it catches up",
    };
    const MAP_FULL: Self = Self {
        name: "map_full",
        check: "map",
        summary: "the map exceeds 80% of max_map",
        remedy: "delete keys, or raise max_map on every node; writes beyond it are refused",
    };
    pub(crate) const MAP_OVERFLOW: Self = Self {
        name: "map_overflow",
        check: "map",
        summary: "keys of other members do not fit the map",
        remedy: "delete keys, or raise max_map on every node",
    };
    const ATTRIBUTES_FULL: Self = Self {
        name: "attributes_full",
        check: "state",
        summary: "the attributes exceed 80% of max_state",
        remedy: "delete attributes, or raise max_state on every node",
    };
    const MEMBER_STATE_FULL: Self = Self {
        name: "member_state_full",
        check: "member state",
        summary: "the member state exceeds 80% of max_member_state",
        remedy: "delete keys on that member, or restart it with a larger max_member_state",
    };
    const OUTDATED_MEMBER: Self = Self {
        name: "outdated_member",
        check: "capabilities",
        summary: "a member runs a release that is too old",
        remedy: "upgrade the member that gossip status names, or run gossip forget if it is gone",
    };
    pub(crate) const CLOCK: Self = Self {
        name: "clock",
        check: "clocks",
        summary: "the clock differs from those of the peers",
        remedy: "correct the clock and run NTP",
    };
    pub(crate) const HANDLERS: Self = Self {
        name: "handlers",
        check: "handlers",
        summary: "a handler is failing",
        remedy: "see that agent's log, and correct the program or its rule",
    };
    pub(crate) const CUT_OFF: Self = Self {
        name: "cut_off",
        check: "cut off",
        summary: "mirrors, pools or discovery keep old state for lack of peers",
        remedy: "check the network and the other members, or run gossip mark-synced if they are gone",
    };
    pub(crate) const MAP_LAG: Self = Self {
        name: "map_lag",
        check: "lag",
        summary: "replication is behind",
        remedy: "follow the transfer with gossip status on that member",
    };
    pub(crate) const ADDRESS: Self = Self {
        name: "address",
        check: "address",
        summary: "peers cannot reach the advertised address",
        remedy: "correct --advertise, or forward its port",
    };
    pub(crate) const ADDRESS_LOST: Self = Self {
        name: "address_lost",
        check: "network",
        summary: "the host has lost the network that leads to the peers",
        remedy: "restore that network; to use another one, correct --advertise if it is set, then restart the agent",
    };
    pub(crate) const SETTINGS: Self = Self {
        name: "settings",
        check: "settings",
        summary: "settings differ between members",
        remedy: "run gossip doctor on that member to compare them",
    };

    pub(crate) const ALL: &[Self] = &[
        Self::STORE,
        Self::STORE_STALLED,
        Self::MAP_FULL,
        Self::MAP_OVERFLOW,
        Self::ATTRIBUTES_FULL,
        Self::MEMBER_STATE_FULL,
        Self::OUTDATED_MEMBER,
        Self::CLOCK,
        Self::HANDLERS,
        Self::CUT_OFF,
        Self::MAP_LAG,
        Self::ADDRESS,
        Self::ADDRESS_LOST,
        Self::SETTINGS,
    ];
}

/// The settings against which a node's state is judged.
#[derive(Debug)]
pub(super) struct Limits {
    map: u32,
    attributes: u32,
    member_state: u32,
    clock_offset: Duration,
}

impl Limits {
    pub(super) fn of(config: &Config) -> Self {
        Self {
            map: config.max_map,
            attributes: config.max_state,
            member_state: config.max_member_state,
            clock_offset: MAX_CLOCK_OFFSET.min(config.max_clock_skew + CLOCK_OFFSET_ERROR),
        }
    }

    /// The conditions that the node's state decides, and whether each holds.
    fn judge(&self, node: &Node) -> [(Condition, bool); 7] {
        let (metrics, own) = (node.metrics(), node.member(node.id()));
        let (attributes, state) =
            own.map_or((0, 0), |own| (own.state_bytes(), own.member_state_bytes()));
        let offset = Duration::from_millis(metrics.clock_ahead_ms.unsigned_abs());
        [
            (
                Condition::MAP_FULL,
                is_nearly_full(metrics.map_bytes, self.map),
            ),
            (Condition::MAP_OVERFLOW, metrics.map_overflow_peers > 0),
            (
                Condition::ATTRIBUTES_FULL,
                is_nearly_full(attributes, self.attributes),
            ),
            (
                Condition::MEMBER_STATE_FULL,
                is_nearly_full(state, self.member_state),
            ),
            (Condition::CLOCK, offset > self.clock_offset),
            (Condition::MAP_LAG, node.map_lag() > MAX_MAP_LAG),
            (Condition::SETTINGS, !mismatched_members(node).is_empty()),
        ]
    }
}

/// A write is refused before the limit is reached, by as much as its own size.
fn is_nearly_full(bytes: impl TryInto<u64>, limit: u32) -> bool {
    bytes.try_into().unwrap_or(u64::MAX) > u64::from(limit) * 4 / 5
}

/// The members that are up and whose settings differ from this node's.
pub(crate) fn mismatched_members(node: &Node) -> Vec<(NodeId, Name)> {
    // Probes are frequent, so skip the scan in the common case.
    if node.metrics().settings_differed == 0 {
        return Vec::new();
    }
    let live = node.members().filter(|one| one.status() == Status::Up);
    let others = live.filter(|one| one.settings_differ());
    others.map(|one| (one.id(), one.name())).collect()
}

/// Whether a member that has not left runs a release that is too old.
fn has_outdated_member(node: &Node) -> bool {
    node.members_without(Capability::Protocol).next().is_some()
}

/// The evidence for the conditions that the node does not track itself.
#[derive(Debug, Default)]
pub(super) struct Observations {
    handlers: Weak<Handlers>,
    /// The latest batch at the time when a wait for the disk last timed out.
    late_batch: Option<(Weak<dyn Storage>, u64)>,
}

impl Diagnosis {
    /// Includes the failures of these handlers.
    pub(crate) fn observe_handlers(&self, handlers: &Arc<Handlers>) {
        lock(&self.observations).handlers = Arc::downgrade(handlers);
    }

    /// Records that a wait for the disk timed out. A stalled disk reports no error of its own.
    pub(crate) fn on_late_flush(&self) {
        let flush = gossip_net::Handle::from(self.handle.clone())
            .host()
            .begin_flush();
        let late = flush.map(|(store, batch)| (Arc::downgrade(&store), batch));
        lock(&self.observations).late_batch = late;
    }

    /// The conditions that hold now.
    pub(crate) fn conditions(&self) -> Vec<Condition> {
        let faults = self.handle.faults();
        let has_failed = faults.store.is_some();
        let observed = [
            (Condition::STORE, has_failed),
            (
                Condition::STORE_STALLED,
                !has_failed && self.is_store_late(),
            ),
            (
                Condition::OUTDATED_MEMBER,
                self.handle.read(has_outdated_member),
            ),
            (Condition::HANDLERS, !self.failing_rules().is_empty()),
            (Condition::CUT_OFF, self.cut_off.notice().is_some()),
            (Condition::ADDRESS, self.unreachable().is_some()),
            (Condition::ADDRESS_LOST, faults.lost_address.is_some()),
        ];
        let judged = self.handle.read(|node| self.limits.judge(node));
        let all = observed.into_iter().chain(judged);
        all.filter_map(|(one, holds)| holds.then_some(one))
            .collect()
    }

    /// The cause of a condition, if more is known than its summary.
    pub(crate) fn cause_of(&self, condition: &Condition) -> Option<String> {
        let describe = |one: &FailingRule| {
            let age = span(one.since.elapsed().as_secs());
            format!("{} {}, for {age}", one.rule, one.error)
        };
        match *condition {
            Condition::STORE => self.handle.faults().store,
            Condition::ADDRESS => Some(self.unreachable()?.advertised.to_string()),
            Condition::ADDRESS_LOST => Some(self.handle.faults().lost_address?.to_string()),
            Condition::HANDLERS => {
                Some(Vec::from_iter(self.failing_rules().iter().map(describe)).join("; "))
            }
            _ => None,
        }
    }

    /// A condition of this agent's address, with that address and the remedy.
    pub(crate) fn describe_address(&self, condition: &Condition) -> Option<String> {
        if ![Condition::ADDRESS, Condition::ADDRESS_LOST].contains(condition) {
            return None;
        }
        let (summary, remedy) = (condition.summary, condition.remedy);
        Some(format!(
            "{summary} ({}): {remedy}",
            self.cause_of(condition)?
        ))
    }

    fn failing_rules(&self) -> Vec<FailingRule> {
        let handlers = lock(&self.observations).handlers.upgrade();
        handlers.map(|all| all.failing()).unwrap_or_default()
    }

    fn is_store_late(&self) -> bool {
        let late = lock(&self.observations).late_batch.clone();
        late.and_then(|(store, batch)| Some((store.upgrade()?, batch)))
            .is_some_and(|(store, batch)| store.wait(batch, Duration::ZERO).is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_condition_has_a_row_in_the_manual_an_alert_and_a_probe_name() {
        let read = |path| {
            std::fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
        };
        let (page, alerts) = (
            read("../../docs/operations/monitoring.md"),
            read("../ops/alerts.yml"),
        );
        let probe = crate::output::schema::definitions()["probe"].to_string();
        for Condition { name, .. } in Condition::ALL {
            let row = page
                .lines()
                .find(|it| it.starts_with(&format!("| `{name}` |")));
            let alert = row.expect(name).rsplit('|').nth(1).unwrap().trim();
            let mut rules = alerts.split("- alert: ");
            let rule = rules
                .find(|it| it.lines().next() == Some(alert))
                .expect(name);
            let selector = format!("condition=\"{name}\"");
            assert_eq!(
                rule.contains("gossip_condition"),
                rule.contains(&selector),
                "{name}"
            );
            assert!(probe.contains(&format!("\"{name}\"")), "{name}");
        }
    }
}
