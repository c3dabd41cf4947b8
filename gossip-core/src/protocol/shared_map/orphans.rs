//! Decides when this node ends the state of a member that is gone (rule O6).
//!
//! Ending is always safe, because an owner that still runs publishes its state again. But all
//! readers lose it for a moment, so the weaker the evidence, the longer a node waits.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::limits::{max_map, used_bytes};
use super::reclaim::is_chosen;
use crate::base::identity::{Generation, NodeId};
use crate::base::time::Instant;
use crate::context::{Effects, Env, Members};
use crate::model::membership::MemberState;
use crate::model::replica::{Map, Section};

/// The rounds that a member has to refute its removal or its failure after a partition has healed.
const REFUTATION_ROUNDS: u32 = 10;

/// The state of absent members is evicted while less than `max_map` divided by this is free.
const HEADROOM_DIVISOR: usize = 8;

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
}

/// The sections whose owners are not live.
#[derive(Debug, Default)]
pub(super) struct Orphans {
    sections: BTreeMap<Section, Orphan>,
    /// The largest number of live members that this process has seen.
    peak_live: usize,
}

impl Orphans {
    /// Makes the sections of a member due that the application has declared gone for good. Returns
    /// whether there are any.
    pub(super) fn forget(&mut self, now: Instant, map: &Map, owner: NodeId) -> bool {
        let orphan = Orphan {
            absence: Absence::Final,
            since: now,
            due_rounds: 0,
        };
        let owned = || map.sections().filter(|(it, _)| it.owner == owner);
        self.sections.extend(owned().map(|(it, _)| (it, orphan)));
        owned().next().is_some()
    }

    /// Returns the sections that this node ends in this round. `own` is its current one.
    /// O(sections).
    pub(super) fn on_round(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &Map,
        own: Option<Section>,
    ) -> Vec<Section> {
        self.refresh(env, members, map, own);
        let live = members.table.live_len();
        self.peak_live = self.peak_live.max(live);
        let is_minority = live.saturating_mul(2) < self.peak_live;
        let evicted = self.evicted(env, map);
        let mut ending = Vec::new();
        for (section, orphan) in &mut self.sections {
            let is_overdue = env.now.saturating_since(orphan.since) >= env.config.remove_after;
            let delay = match orphan.absence {
                Absence::Final => Some(0),
                _ if evicted == Some(*section) => Some(0),
                Absence::Removed if !is_minority => Some(REFUTATION_ROUNDS),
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
        let before = core::mem::take(&mut self.sections);
        for (section, generation) in map.sections().filter(|(it, _)| Some(*it) != own) {
            if let Some(absence) = absence_of(env, members, section, generation) {
                let known = before
                    .get(&section)
                    .filter(|it| [absence, Absence::Final].contains(&it.absence));
                let new = Orphan {
                    absence,
                    since: env.now,
                    due_rounds: 0,
                };
                self.sections.insert(section, known.copied().unwrap_or(new));
            }
        }
    }

    /// The section that has to make way for live members, if the map is nearly full. Those that
    /// cannot be read go first.
    fn evicted(&self, env: &Env, map: &Map) -> Option<Section> {
        let free = max_map(env).saturating_sub(used_bytes(env, map));
        // A section that has just ended may free enough.
        if free >= max_map(env).div_euclid(HEADROOM_DIVISOR) || map.has_ended_entries() {
            return None;
        }
        let grace = env.intervals(REFUTATION_ROUNDS);
        (self.sections.iter())
            .filter(|(_, it)| env.now.saturating_since(it.since) >= grace)
            .min_by_key(|(_, it)| (it.absence == Absence::Down, it.since))
            .map(|(section, _)| *section)
    }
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
