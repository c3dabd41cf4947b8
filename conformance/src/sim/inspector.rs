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
    Clocks, Documents, HeldWrite, History, MapView, Maps, Teller, View, Violation, Words, step,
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

/// Violations beyond this many say nothing new.
const MOST_FINDINGS: usize = 100;

/// A node whose table hash stands still is looked at again this often.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// A map of more writes is not looked at after each step, but only so often: a look takes a while.
const LARGE_MAP: usize = 24;
const LOOK_AT_LARGE: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Inspector {
    scrutiny: Scrutiny,
    history: History,
    maps: Maps,
    pub(crate) documents: Documents,
    words: Words,
    looked: Vec<Looked>,
    /// Whom the latest word of each node calls suspect or down.
    spoken_against: BTreeMap<NodeId, BTreeMap<NodeId, Word>>,
    findings: Vec<Finding>,
    /// The hosts whose wall clocks are off by more than half of `max_clock_skew`.
    wrong_clocks: BTreeSet<HostId>,
    is_majority_of_clocks_wrong: bool,
}

/// What a node last reported about a member that it doubts: suspected or down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word {
    /// The member is suspected.
    Suspect,
    /// The member is down.
    Down,
}

/// When a node was looked at, and what its table hash was; where its map stood.
#[derive(Clone, Copy, Debug, Default)]
struct Looked {
    again: Time,
    table_hash: Option<u128>,
    map: Option<(u64, usize)>,
    map_again: Time,
}

impl Inspector {
    pub(crate) fn set_scrutiny(&mut self, scrutiny: Scrutiny) {
        self.scrutiny = scrutiny;
    }

    pub(crate) fn findings(&self) -> &[Finding] {
        &self.findings
    }

    pub(crate) fn report(&mut self, at: Time, host: HostId, violation: Violation) {
        if self.findings.len() < MOST_FINDINGS {
            self.findings.push(Finding {
                at,
                host,
                violation,
            });
        }
    }

    /// A process has ended; its next life begins from nothing, but for the map that a synced disk has kept.
    pub(crate) fn forget(&mut self, now: Time, host: &Host) {
        self.history.forget_shown(host.node_id());
        self.spoken_against.remove(&host.node_id());
        let durability = host.disk.as_ref().map(Disk::durability);
        if durability != Some(Durability::Synced) {
            self.maps.end(host.node_id());
        }
        if durability.is_some() {
            self.maps.interrupt(host.node_id());
        }
        self.words.end(host.node_id(), now.since(Time::START));
        if let Some(looked) = self.looked.get_mut(host.id().position()) {
            *looked = Looked::default();
        }
    }

    /// What was written to the shared map, where that is watched.
    pub(crate) const fn maps(&self) -> &Maps {
        &self.maps
    }

    /// What a node holds of a key before it writes it, where that is watched.
    pub(crate) fn before_write(&self, node: &Node, key: &Key) -> Option<Vec<HeldWrite>> {
        (self.scrutiny == Scrutiny::Views).then(|| HeldWrite::of(node, key))
    }

    /// A node has accepted a write to the shared map.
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

    /// The wall clock of one of `hosts` hosts has been set.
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

    /// Whether a node's map is full, its clock is ahead, and at least half of all are wrong (rule M4a).
    fn may_erase_early(&self, host: &Host, node: &Node) -> bool {
        let is_ahead = host.wall.ahead_ms > 0 && self.wrong_clocks.contains(&host.id());
        // The step that exceeded the limit has already freed a sixty-fourth, rounded up to a write.
        let max_map = position(host.config().max_map);
        let is_full = node.map().bytes().saturating_add(MAX_VALUE) >= max_map - max_map / 32;
        is_ahead && self.is_majority_of_clocks_wrong && is_full
    }

    fn sync_clocks(&mut self, now: Time, host: &Host) {
        self.maps.set_clocks(Clocks {
            now: WallClock::default().read(now),
            max_skew: host.config().max_clock_skew,
            is_majority_right: !self.is_majority_of_clocks_wrong,
        });
    }

    /// The network loses most of what is sent.
    pub(crate) const fn note_loss(&mut self, now: Time) {
        self.words.note_loss(now.since(Time::START));
    }

    /// A node has told something.
    pub(crate) fn told(&mut self, now: Time, host: &Host, event: &Event) {
        self.note_word(host.node_id(), event);
        if self.scrutiny != Scrutiny::Views {
            return;
        }
        if let Some(node) = host.node() {
            let teller = Teller {
                id: host.node_id(),
                standing: node.standing(),
                taken: Teller::taken(&node.metrics()),
                interval: host.config().interval,
            };
            let violation = self.words.told(&teller, event, now.since(Time::START));
            if let Some(violation) = violation {
                self.report(now, host.id(), violation);
            }
        }
        if let Some(violation) = self.maps.told(host.node_id(), event) {
            self.report(now, host.id(), violation);
        }
    }

    fn note_word(&mut self, by: NodeId, event: &Event) {
        let spoken_against = self.spoken_against.entry(by).or_default();
        match event {
            Event::MemberSuspected { id, .. } => {
                spoken_against.insert(*id, Word::Suspect);
            }
            Event::MemberDown { id, .. } => {
                spoken_against.insert(*id, Word::Down);
            }
            Event::SuspicionCleared { id, .. }
            | Event::MemberUp { id, .. }
            | Event::MemberLeft { id, .. }
            | Event::MemberRemoved { id, .. } => {
                spoken_against.remove(id);
            }
            // Some of what was told did not arrive.
            Event::Lagged => spoken_against.clear(),
            _ => {}
        }
    }

    /// Those that a node suspects or holds down by what it has told.
    pub(crate) fn spoken_against(&self, by: NodeId) -> impl Iterator<Item = (NodeId, Word)> + '_ {
        let spoken_against = self.spoken_against.get(&by).into_iter().flatten();
        spoken_against.map(|(id, word)| (*id, *word))
    }

    /// Those that a node suspects by what it has told.
    pub(crate) fn suspected_by(&self, by: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        let suspected = (self.spoken_against(by)).filter(|(_, word)| *word == Word::Suspect);
        suspected.map(|(id, _)| id)
    }

    /// Whether a member is down by what a node has told.
    pub(crate) fn tells_down(&self, by: NodeId, about: NodeId) -> bool {
        let spoken_against = self.spoken_against.get(&by);
        spoken_against.and_then(|against| against.get(&about)) == Some(&Word::Down)
    }

    /// A node has come to rest after an input.
    pub(crate) fn look(&mut self, now: Time, host: &Host) {
        let Some(node) = host.node() else { return };
        if let Some(violation) = self.documents.check(node) {
            self.report(now, host.id(), violation);
        }
        self.sync_clocks(now, host);
        if self.may_erase_early(host, node) {
            self.maps.allow_early_erasure();
        }
        let position = host.id().position();
        if self.looked.len() <= position {
            self.looked
                .resize(position.saturating_add(1), Looked::default());
        }
        let Some(looked) = self.looked.get_mut(position) else {
            return;
        };
        let now_shown = match self.scrutiny {
            Scrutiny::Steps => Looked::default(),
            Scrutiny::Views => Looked {
                table_hash: Some(node.table_hash()),
                map: Some((node.map().latest_position(), node.map().writes())),
                ..Looked::default()
            },
        };
        let again = now >= looked.again;
        let table = again || looked.table_hash != now_shown.table_hash;
        let is_large = node.map().writes() > LARGE_MAP;
        let map = match is_large {
            true => now >= looked.map_again,
            false => again || looked.map != now_shown.map,
        };
        if is_large && self.scrutiny == Scrutiny::Views {
            // Others may know of it before the next look.
            let own = node.map().own();
            self.maps.note_own(own, node.map().frontier(own));
        }
        *looked = Looked {
            again: if table {
                now + LOOK_AGAIN
            } else {
                looked.again
            },
            map_again: if map {
                now + LOOK_AT_LARGE
            } else {
                looked.map_again
            },
            ..now_shown
        };
        let mut found: Vec<Violation> = Vec::new();
        if table {
            found.extend(host.limits.held(&node.metrics()));
        }
        if table && self.scrutiny == Scrutiny::Views {
            let view = View::of(node);
            found.extend(step::gauge(&view));
            let wall = host.wall.read(now);
            let latest = wall.saturating_add(host.config().max_clock_skew);
            let latest = Generation::new(Stamp::at(latest));
            found.extend(self.history.observe(&view, latest));
            self.words.observe(&view, now.since(Time::START));
        }
        if map && self.scrutiny == Scrutiny::Views {
            found.extend(self.maps.observe(&MapView::of(node)));
        }
        for violation in found {
            self.report(now, host.id(), violation);
        }
    }
}
