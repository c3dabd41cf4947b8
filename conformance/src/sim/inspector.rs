//! Checks invariants after each step.

use core::fmt;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::disk::{Disk, Durability};
use super::host::{Host, WallClock};
use super::hosts::HostId;
use super::time::Time;
use gossip_core::{Event, Generation, Key, MAX_VALUE, Node, NodeId, Stamp};

use crate::invariant::{
    Clocks, Counters, Documents, Emitter, EventChecker, HeldWrite, History, MapView, Maps,
    MemberStates, View, Violation, step,
};
use crate::num::position;

/// Which invariants are checked after each step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scrutiny {
    /// Only sizes, deadlines and that outputs are finite. This is nearly free.
    #[default]
    Steps,
    /// Also a node's whole view, whenever it changes. Suitable for small clusters.
    Views,
}

/// A violation, with its host and time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// When it was detected.
    pub at: Time,
    /// The host of the offending node.
    pub host: HostId,
    /// The violation.
    pub violation: Violation,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} s: {} {}", self.at, self.host, self.violation)
    }
}

/// The maximum number of violations that are recorded. Later ones are usually consequences.
const MAX_FINDINGS: usize = 100;

/// The period at which a node is checked while its table hash is unchanged.
const RECHECK_PERIOD: Duration = Duration::from_secs(1);

/// A map with more writes than this is checked periodically instead of after each change, because a
/// snapshot is expensive.
const LARGE_MAP: usize = 24;
const LARGE_MAP_CHECK_PERIOD: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Inspector {
    scrutiny: Scrutiny,
    history: History,
    maps: Maps,
    pub(crate) counters: Counters,
    pub(crate) documents: Documents,
    pub(crate) member_states: MemberStates,
    pub(crate) events: EventChecker,
    checked: Vec<CheckState>,
    /// For each node, the members that it last reported as suspected or down.
    doubts: BTreeMap<NodeId, BTreeMap<NodeId, Doubt>>,
    findings: Vec<Finding>,
    /// The hosts whose wall clocks are off by more than half of `max_clock_skew`.
    wrong_clocks: BTreeSet<HostId>,
    is_majority_of_clocks_wrong: bool,
    /// The largest number of members that each node has listed since it may last have lost its store.
    peak_members: BTreeMap<HostId, usize>,
}

/// What a node last reported about a member that it doubts: suspected or down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The member is suspected.
    Suspect,
    /// The member is down.
    Down,
}

/// When a node's table and map are due for a check, and their state at the previous step.
#[derive(Clone, Copy, Debug, Default)]
struct CheckState {
    table_due: Time,
    table_hash: Option<u128>,
    map: Option<(u64, usize)>,
    map_due: Time,
}

impl Inspector {
    pub(crate) fn set_scrutiny(&mut self, scrutiny: Scrutiny) {
        self.scrutiny = scrutiny;
    }

    pub(crate) fn findings(&self) -> &[Finding] {
        &self.findings
    }

    pub(crate) fn report(&mut self, at: Time, host: HostId, violation: Violation) {
        if self.findings.len() < MAX_FINDINGS {
            self.findings.push(Finding {
                at,
                host,
                violation,
            });
        }
    }

    /// Records the end of a process. Its successor starts without state, except for the map on a
    /// synced disk.
    pub(crate) fn forget(&mut self, now: Time, host: &Host) {
        self.history.forget_shown(host.node_id());
        self.doubts.remove(&host.node_id());
        self.member_states.end(host.node_id());
        let durability = host.disk.as_ref().map(Disk::durability);
        if durability != Some(Durability::Synced) {
            self.maps.end(host.node_id());
            self.peak_members.remove(&host.id());
        }
        if durability.is_some() {
            self.maps.interrupt(host.node_id());
        }
        self.events.end(host.node_id(), now.since(Time::START));
        if let Some(checked) = self.checked.get_mut(host.id().position()) {
            *checked = CheckState::default();
        }
    }

    pub(crate) fn checks_views(&self) -> bool {
        self.scrutiny == Scrutiny::Views
    }

    /// The history of the shared map. It is empty unless views are checked.
    pub(crate) const fn maps(&self) -> &Maps {
        &self.maps
    }

    /// The writes that a node holds for a key that it is about to write, if views are checked.
    pub(crate) fn before_write(&self, node: &Node, key: &Key) -> Option<Vec<HeldWrite>> {
        (self.scrutiny == Scrutiny::Views).then(|| HeldWrite::of(node, key))
    }

    /// Records an accepted write to the shared map.
    pub(crate) fn wrote(&mut self, now: Time, host: &Host, key: &Key, before: &[HeldWrite]) {
        if let Some(node) = host.node() {
            self.sync_clocks(now, host);
            let after = HeldWrite::of(node, key);
            self.maps.wrote(key, before, &after);
            if after.is_empty() {
                // A full map may collect a tombstone in the call that writes it.
                let own = node.map().own();
                let dot = (own, node.map().frontier(own));
                self.maps.note_replaced(before.iter(), dot);
            }
        }
    }

    /// Records that a host's wall clock was set. `hosts` is the size of the cluster.
    pub(crate) fn clock_set(&mut self, now: Time, host: &Host, hosts: usize) {
        let error = Duration::from_millis(host.wall.ahead_ms.unsigned_abs());
        if error > host.config().max_clock_skew / 2 {
            self.wrong_clocks.insert(host.id());
        } else {
            self.wrong_clocks.remove(&host.id());
        }
        self.is_majority_of_clocks_wrong = self.wrong_clocks.len() * 2 >= hosts;
        self.sync_clocks(now, host);
    }

    /// Whether a node's map is full, its clock is ahead, and the wrong clocks are at least half
    /// of all, or a majority of the members that it has known (rule M4a).
    fn may_erase_early(&self, host: &Host, node: &Node) -> bool {
        let is_ahead = host.wall.ahead_ms > 0 && self.wrong_clocks.contains(&host.id());
        // The step that exceeded the limit has already freed a sixty-fourth, rounded up to a write.
        let max_map = position(host.config().max_map);
        let is_full = node.map().bytes().saturating_add(MAX_VALUE) >= max_map - max_map / 32;
        let is_outnumbered = || {
            let is_alone = node
                .map()
                .frontiers()
                .all(|log| log.origin.id == host.node_id());
            let known = self.peak_members.get(&host.id()).copied();
            self.wrong_clocks.len() * 2 > known.unwrap_or(0).max(if is_alone { 1 } else { 2 })
        };
        is_ahead && is_full && (self.is_majority_of_clocks_wrong || is_outnumbered())
    }

    fn sync_clocks(&mut self, now: Time, host: &Host) {
        self.maps.set_clocks(Clocks {
            now: WallClock::default().read(now),
            max_skew: host.config().max_clock_skew,
            is_majority_right: !self.is_majority_of_clocks_wrong,
        });
    }

    /// Records that the network is dropping most datagrams.
    pub(crate) const fn note_loss(&mut self, now: Time) {
        self.events.note_loss(now.since(Time::START));
    }

    /// Checks an event that a node has emitted.
    pub(crate) fn check_event(&mut self, now: Time, host: &Host, event: &Event) {
        self.record_status(host.node_id(), event);
        if self.scrutiny != Scrutiny::Views {
            return;
        }
        if let Some(node) = host.node() {
            if matches!(event, Event::MemberUp { .. } | Event::Lagged) {
                let peak = self.peak_members.entry(host.id()).or_default();
                *peak = node.members().count().max(*peak);
            }
            let emitter = Emitter {
                id: host.node_id(),
                standing: node.standing(),
                taken: Emitter::taken(&node.metrics()),
                interval: host.config().interval,
            };
            let elapsed = now.since(Time::START);
            self.events.time_event(&emitter, event, elapsed);
            let violation = self.events.check_event(&emitter, event, elapsed);
            if let Some(violation) = violation {
                self.report(now, host.id(), violation);
            }
        }
        if let Some(violation) = self.maps.check_event(host.node_id(), event) {
            self.report(now, host.id(), violation);
        }
    }

    fn record_status(&mut self, by: NodeId, event: &Event) {
        let doubts = self.doubts.entry(by).or_default();
        match event {
            Event::MemberSuspected { id, .. } => {
                doubts.insert(*id, Doubt::Suspect);
            }
            Event::MemberDown { id, .. } => {
                doubts.insert(*id, Doubt::Down);
            }
            Event::SuspicionCleared { id, .. }
            | Event::MemberUp { id, .. }
            | Event::MemberLeft { id, .. }
            | Event::MemberRemoved { id, .. } => {
                doubts.remove(id);
            }
            // Events were lost, so the recorded statuses may be outdated.
            Event::Lagged => doubts.clear(),
            _ => {}
        }
    }

    /// The members that a node last reported as suspected or down.
    pub(crate) fn doubts(&self, by: NodeId) -> impl Iterator<Item = (NodeId, Doubt)> + '_ {
        let doubts = self.doubts.get(&by).into_iter().flatten();
        doubts.map(|(id, word)| (*id, *word))
    }

    /// The members that a node last reported as suspected.
    pub(crate) fn suspected_by(&self, by: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        let suspected = (self.doubts(by)).filter(|(_, word)| *word == Doubt::Suspect);
        suspected.map(|(id, _)| id)
    }

    /// Whether a node last reported a member as down.
    #[cfg(feature = "tools")]
    pub(crate) fn has_reported_down(&self, by: NodeId, about: NodeId) -> bool {
        let doubts = self.doubts.get(&by);
        doubts.and_then(|doubts| doubts.get(&about)) == Some(&Doubt::Down)
    }

    /// Checks a node's state after its outputs have been drained.
    pub(crate) fn check_state(&mut self, now: Time, host: &Host) {
        let Some(node) = host.node() else { return };
        if let Some(violation) = (self.documents.check(node)).or_else(|| self.counters.check(node))
        {
            self.report(now, host.id(), violation);
        }
        self.sync_clocks(now, host);
        if self.may_erase_early(host, node) {
            self.maps.allow_early_erasure();
        }
        let position = host.id().position();
        if self.checked.len() <= position {
            self.checked
                .resize(position.saturating_add(1), CheckState::default());
        }
        let Some(checked) = self.checked.get_mut(position) else {
            return;
        };
        let current = match self.scrutiny {
            Scrutiny::Steps => CheckState::default(),
            Scrutiny::Views => CheckState {
                table_hash: Some(node.table_hash()),
                map: Some((node.map().latest_position(), node.map().writes())),
                ..CheckState::default()
            },
        };
        let is_due = now >= checked.table_due;
        let table = is_due || checked.table_hash != current.table_hash;
        let is_large = node.map().writes() > LARGE_MAP;
        let map = match is_large {
            true => now >= checked.map_due,
            false => is_due || checked.map != current.map,
        };
        if is_large && self.scrutiny == Scrutiny::Views {
            // Peers may learn of this version before the map's next check.
            let own = node.map().own();
            self.maps.note_own(own, node.map().frontier(own));
        }
        *checked = CheckState {
            table_due: if table {
                now + RECHECK_PERIOD
            } else {
                checked.table_due
            },
            map_due: if map {
                now + LARGE_MAP_CHECK_PERIOD
            } else {
                checked.map_due
            },
            ..current
        };
        let mut found: Vec<Violation> = Vec::new();
        if table {
            found.extend(host.limits.held(&node.metrics()));
        }
        if table && self.scrutiny == Scrutiny::Views {
            let view = View::of(node);
            found.extend(step::gauge(&view));
            // A resumed node may handle datagrams before it reads its host's clock again.
            let wall = node.wall_clock();
            let latest = wall.saturating_add(host.config().max_clock_skew);
            let latest = Generation::new(Stamp::at(latest));
            found.extend(self.history.observe(&view, latest));
            self.events.observe(&view, now.since(Time::START));
        }
        if map && self.scrutiny == Scrutiny::Views {
            for (origin, write) in node.map().held() {
                if write.is_fold() {
                    self.maps
                        .note_fold(node.id(), origin, node.map().frontier(origin));
                }
            }
            found.extend(self.maps.observe(&MapView::of(node)));
        }
        for violation in found {
            self.report(now, host.id(), violation);
        }
    }
}
