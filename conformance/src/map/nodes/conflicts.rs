//! Checks that nodes report the conflicts that exist, and no others.

use gossip_core::map::{MAX_CONFLICT_VERSIONS, Version};

use super::history::{Effect, History, Operation, Set};
use super::oracle::{View, is_ahead, readable_text};
use super::run::Run;
use super::{Checked, fail};
use crate::map::Flaw;

/// Whether two of these operations were made without knowledge of each other.
fn has_concurrent_pair(history: &History, among: Set) -> bool {
    let mut operations = history.iter(among);
    operations.any(|(one, it)| among & (one - 1) & !it.saw != 0)
}

/// Whether an increment follows the removal of a text among the parties. Increments carry no
/// history, so a node that gets the text before its removal holds both, as it would after a race.
fn has_overtaken_removal(history: &History, parties: Set) -> bool {
    let texts = history.select(parties, |it| matches!(it.effect, Effect::Text(_)));
    history.iter(parties).any(|(_, it)| {
        let is_increment = matches!(
            it.effect,
            Effect::Count {
                is_start_value: false,
                ..
            }
        );
        is_increment && history.removed_by(it.saw) & texts != 0
    })
}

impl Run<'_> {
    pub(super) fn on_conflict(&mut self, at: usize, name: &str, parties: &[Version]) -> Checked {
        let Some(history) = self.keys.get(name) else {
            return Ok(());
        };
        let is_by = |operation: &Operation, party: &Version| {
            (operation.written.process.id, operation.written.stamp) == (party.writer, party.stamp)
        };
        let named = history.select(history.all(), |it| {
            parties.iter().any(|party| is_by(it, party))
        });
        *self.processes[at]
            .reported
            .entry(name.to_owned())
            .or_default() |= named;
        let has_expired_party = history.iter(named).any(|(one, earlier)| {
            let mut others = history.iter(named & !one);
            others.any(|(_, later)| {
                later.written.stamp > earlier.written.stamp
                    && !is_ahead(earlier.expiry, later.clock)
            })
        });
        // A fold is a party that no operation has made, and a full list leaves parties out.
        let is_all_named = parties.len() < MAX_CONFLICT_VERSIONS
            && (parties.iter()).all(|party| history.iter(named).any(|(_, it)| is_by(it, party)));
        let is_race = has_concurrent_pair(history, named) || has_overtaken_removal(history, named);
        let reason = if has_expired_party {
            "one had expired before a later one was written"
        } else if is_all_named && !is_race {
            "each writer had seen the earlier ones"
        } else {
            return Ok(());
        };
        let detail = format!("n{at} reports a conflict on {name}, but {reason}: {parties:?}");
        fail(Flaw::Misreported, detail)
    }

    /// Checks that concurrent texts that have not expired have been reported.
    pub(super) fn check_reported_conflicts(
        &self,
        at: usize,
        name: &str,
        view: &View<'_>,
    ) -> Checked {
        let history = &self.keys[name];
        let clock = self.latest_clock();
        let texts = history.select(view.contenders(), |it| readable_text(it, clock).is_some());
        let reported = self.processes[at].reported.get(name).copied().unwrap_or(0);
        if texts.count_ones() < 2 || texts & !reported == 0 {
            return Ok(());
        }
        // A node that never receives a loser reports nothing (rule M15a).
        let held = history.held_by(self.cluster.node(at).map(), texts);
        if held & !reported == 0 || !has_concurrent_pair(history, held) {
            return Ok(());
        }
        let writes = self.describe_writes(at, name);
        let detail = format!("n{at} has not reported the conflict on {name}\n{writes}");
        fail(Flaw::Misreported, detail)
    }
}
