//! Decides when this node ends the state of a member that is gone (rules O6 and O6a).
//!
//! Ending is always safe, because an owner that still runs publishes its state again. But all
//! readers lose it for a moment, so the weaker the evidence, the longer a node waits.

use alloc::collections::{BTreeMap, BinaryHeap};
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::collection::is_chosen;
use crate::base::identity::{Generation, NodeId};
use crate::base::time::Instant;
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::Fate;
use crate::model::membership::loss::{Census, Side};
use crate::model::membership::member::Reported;
use crate::model::membership::{MemberState, Record, Table};
use crate::model::replica::{Map, Section};
use crate::protocol::shared_map::limits::{max_map, used_bytes};

/// The rounds that a member has to refute its removal or its failure after a partition has healed.
const REFUTATION_ROUNDS: u32 = 10;

/// Why a section has no live owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Absence {
    /// The owner has left, has restarted, has replaced the section or was forgotten.
    Final,
    Removed,
    Down,
    /// The member table does not have this generation of the owner.
    Unknown,
}

#[derive(Clone, Copy, Debug)]
struct Orphan {
    absence: Absence,
    /// When the absence became of this kind.
    since: Instant,
    /// For how many consecutive rounds the section has been due to end.
    due_rounds: u32,
    /// Whether the owner was already absent when this process learned of it.
    is_unseen: bool,
}

/// Everything that decides which sections have no live owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Revision {
    members: u32,
    sections: u32,
    own: Option<Section>,
}

/// The number of members that were removed within `remove_after`.
#[derive(Clone, Copy, Debug)]
struct Removals {
    count: usize,
    /// The revision of the member table in which they were counted.
    members: u32,
    /// When the first of them stops counting.
    until: Option<Instant>,
}

impl Removals {
    /// O(members).
    fn count(env: &Env, table: &Table) -> Self {
        let expiries = (table.iter())
            .filter(|it| it.state() == MemberState::Removed)
            .filter(|it| it.log().fate().is_some_and(|fate| fate != Fate::Left))
            .map(|it| it.since() + env.config.remove_after)
            .filter(|expiry| env.now < *expiry);
        Self {
            count: expiries.clone().count(),
            members: table.revision(),
            until: expiries.min(),
        }
    }

    fn is_current(&self, now: Instant, table: &Table) -> bool {
        self.members == table.revision() && self.until.is_none_or(|until| now < until)
    }
}

/// The sections whose owners are not live.
#[derive(Debug, Default)]
pub(crate) struct Orphans {
    sections: BTreeMap<Section, Orphan>,
    /// What `sections` reflects, if that is known.
    revision: Option<Revision>,
    removals: Option<Removals>,
    /// The largest number of live members that this process has seen.
    peak_live: usize,
    /// For how many consecutive rounds the live members have been a majority.
    majority_rounds: u32,
}

impl Orphans {
    /// Makes the sections of a member due that the application has declared gone for good. Returns
    /// whether there are any.
    pub(crate) fn forget(&mut self, now: Instant, map: &Map, owner: NodeId) -> bool {
        let orphan = Orphan {
            absence: Absence::Final,
            since: now,
            due_rounds: 0,
            is_unseen: false,
        };
        let owned = || map.sections().filter(|(it, _)| it.owner == owner);
        self.revision = None;
        self.sections.extend(owned().map(|(it, _)| (it, orphan)));
        owned().next().is_some()
    }

    /// Returns the sections that this node ends in this round. `own` is its current one.
    /// O(sections without a live owner), unless the members or the sections have changed.
    pub(crate) fn on_round(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &Map,
        own: Option<Section>,
    ) -> Vec<Section> {
        self.refresh(env, members, map, own);
        self.peak_live = self.peak_live.max(members.table.live_len());
        if self.sections.is_empty() {
            self.majority_rounds = 0;
            return Vec::new();
        }
        let census = self.census(env, members);
        let side = census.side();
        // After a removal, only a side that the others outnumber keeps waiting. The survivor of a
        // pair would otherwise hold dead state twice as long.
        let others = Census::new(census.lost.saturating_add(census.unmet), census.present);
        let is_outnumbered = others.side() == Side::Majority;
        self.majority_rounds = match side {
            Side::Majority => self.majority_rounds.saturating_add(1),
            Side::Alone | Side::Minority | Side::Unknown => 0,
        };
        let evicted = self.evicted(env, map, self.excess_bytes(env, map));
        let mut ending = Vec::new();
        for (section, orphan) in &mut self.sections {
            let is_overdue = env.now - orphan.since >= env.config.remove_after;
            let delay = match orphan.absence {
                Absence::Final => Some(0),
                _ if evicted.contains(section) => Some(0),
                Absence::Removed if !is_outnumbered => Some(REFUTATION_ROUNDS),
                Absence::Removed
                    if side == Side::Unknown && !was_just_removed(env, members, *section) =>
                {
                    Some(REFUTATION_ROUNDS)
                }
                Absence::Removed | Absence::Unknown => is_overdue.then_some(REFUTATION_ROUNDS),
                Absence::Down => None,
            };
            let rounds = delay.and_then(|delay| orphan.due_rounds.checked_sub(delay));
            orphan.due_rounds = delay.map_or(0, |_| orphan.due_rounds.saturating_add(1));
            if rounds.is_some_and(|rounds| is_chosen(members, effects, rounds)) {
                ending.push(*section);
            }
        }
        ending
    }

    fn refresh(&mut self, env: &Env, members: &Members, map: &Map, own: Option<Section>) {
        let revision = map.sections_revision().map(|sections| Revision {
            members: members.table.revision(),
            sections,
            own,
        });
        if revision.is_some() && revision == self.revision {
            return;
        }
        self.revision = revision;
        let before = core::mem::take(&mut self.sections);
        for (section, generation) in map.sections().filter(|(it, _)| Some(*it) != own) {
            if let Some(absence) = absence_of(env, members, section, generation) {
                let known = before
                    .get(&section)
                    .filter(|it| [absence, Absence::Final].contains(&it.absence));
                let record = members.table.get(section.owner);
                let new = Orphan {
                    absence,
                    // A removal resets what was reported.
                    is_unseen: before.get(&section).is_none_or(|it| it.is_unseen)
                        && record.is_none_or(|it| it.reported() == Reported::Never),
                    since: env.now,
                    due_rounds: 0,
                };
                self.sections.insert(section, known.copied().unwrap_or(new));
            }
        }
    }

    /// Counts the members that are down or were removed within `remove_after`.
    fn census(&mut self, env: &Env, members: &Members) -> Census {
        let table = &members.table;
        let current = self.removals.filter(|it| it.is_current(env.now, table));
        let removals = current.unwrap_or_else(|| Removals::count(env, table));
        self.removals = Some(removals);
        // These are not part of the peak: a node that starts while cut off never sees them live.
        let unmet = self.sections.values().filter(|it| match it.absence {
            Absence::Final => false,
            Absence::Removed | Absence::Down => it.is_unseen,
            Absence::Unknown => true,
        });
        let census = Census {
            present: table.live_len(),
            lost: table.down_len().saturating_add(removals.count),
            unmet: unmet.count(),
        };
        census.without_replaced(self.peak_live)
    }

    /// The bytes of absent members' state that have to make way (rule O6a).
    fn excess_bytes(&self, env: &Env, map: &Map) -> usize {
        let used = used_bytes(env, map).saturating_sub(map.ended_bytes());
        let excess = used.saturating_sub(max_map(env));
        if excess == 0 || self.majority_rounds >= REFUTATION_ROUNDS {
            return excess;
        }
        // The owners may be running, so only the state that takes space from local writes goes.
        // That is what exceeds the exemption in `committed_bytes`.
        let absent = self.sections.keys().map(|it| map.section_bytes(*it));
        let live = absent.fold(used, usize::saturating_sub);
        let charged = min_committed_bytes(env, map).saturating_sub(map.ended_bytes());
        charged.saturating_sub(live).min(excess)
    }

    /// The sections that have to end to free `excess` bytes. Those that cannot be read go first.
    fn evicted(&self, env: &Env, map: &Map, mut excess: usize) -> Vec<Section> {
        if excess == 0 {
            return Vec::new();
        }
        let grace = env.intervals(REFUTATION_ROUNDS);
        let is_due = |it: &Orphan| it.absence == Absence::Final || env.now - it.since >= grace;
        let mut due: BinaryHeap<_> = (self.sections.iter())
            .filter(|(_, it)| is_due(it))
            .map(|(section, it)| Reverse((it.absence == Absence::Down, it.since, *section)))
            .collect();
        let mut evicted = Vec::new();
        while excess > 0
            && let Some(Reverse((.., section))) = due.pop()
        {
            excess = excess.saturating_sub(map.section_bytes(section));
            evicted.push(section);
        }
        evicted
    }
}

/// The [used bytes](used_bytes) without the state of absent members, which makes way for a local
/// write (rule O6a). `own` is this node's current section. O(sections).
pub(crate) fn committed_bytes(
    env: &Env,
    members: &Members,
    map: &Map,
    own: Option<Section>,
) -> usize {
    let absent = map.sections().filter(|&(section, generation)| {
        Some(section) != own && absence_of(env, members, section, generation).is_some()
    });
    let absent = absent.map(|(section, _)| map.section_bytes(section));
    let exempt = absent.fold(map.ended_bytes(), usize::saturating_add);
    let committed = used_bytes(env, map).saturating_sub(exempt);
    committed.max(min_committed_bytes(env, map))
}

/// At most `max_map` is exempt, so the values stay within twice that until an eviction frees them.
fn min_committed_bytes(env: &Env, map: &Map) -> usize {
    let values = map.bytes().saturating_sub(map.dead_bytes());
    values.saturating_sub(max_map(env))
}

/// Whether a section's owner was removed less than `remove_after` ago. This uses the wall clock,
/// because no process may live that long.
fn was_just_removed(env: &Env, members: &Members, section: Section) -> bool {
    let removed = (members.table.get(section.owner)).and_then(Record::removed_at);
    let now = env.clock.wall(env.now).as_millis().div_euclid(1000);
    removed.is_some_and(|at| now.saturating_sub(at) < env.config.remove_after.as_secs())
}

/// `None` if the owner is live. `section` is not this node's current one.
fn absence_of(
    env: &Env,
    members: &Members,
    section: Section,
    generation: Generation,
) -> Option<Absence> {
    if section.owner == env.own_id {
        return Some(Absence::Final);
    }
    let record = members.table.get(section.owner);
    let Some(record) = record.filter(|it| it.log().generation() >= generation) else {
        return Some(Absence::Unknown);
    };
    match record.state() {
        _ if record.log().generation() > generation => Some(Absence::Final),
        MemberState::Left => Some(Absence::Final),
        MemberState::Removed => Some(Absence::Removed),
        MemberState::Down => Some(Absence::Down),
        MemberState::Live => None,
    }
}
