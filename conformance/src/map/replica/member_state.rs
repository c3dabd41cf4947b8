//! A replica's member state, and its entries in the ground truth.

use std::collections::BTreeSet;
use std::time::Duration;

use gossip_core::replica::{Map, OwnLog, OwnState, Section};
use gossip_core::{AtomicBatch, Generation, Instant, Policy, Value};

use super::{Operation, Replica};
use crate::map::Flaw;
use crate::map::truth::{Ledger, StateRevision, number, written};

/// The state that a replica owns, and the sections that it has seen.
#[derive(Clone, Debug, Default)]
pub(in crate::map) struct State {
    pub(in crate::map) own: OwnState,
    /// What the application has written.
    expected: StateRevision,
    open: BTreeSet<Section>,
    ended: BTreeSet<Section>,
}

/// The member generation of all sections. Replicas have no member table that could use it.
const GENERATION: Generation = Generation::ZERO;

fn instant(time: u64) -> Instant {
    Instant::ORIGIN.saturating_add(Duration::from_millis(time))
}

impl Replica {
    pub(in crate::map) fn update_state(
        &mut self,
        time: u64,
        operations: &[Operation],
        truth: &mut Ledger,
    ) {
        let mut batch = AtomicBatch::new();
        for Operation { key, value, ttl_ms } in operations {
            batch = if let Some(number) = *value {
                self.state
                    .expected
                    .insert(key.to_string(), (number, ttl_ms.is_some()));
                let value = Value::new(written(number)).expect("a valid value");
                let ttl = ttl_ms.map(Duration::from_millis);
                batch.put_with(key.clone(), value, Policy::LastWriteWins, ttl)
            } else {
                self.state.expected.remove(key.as_str());
                batch.delete(key.clone())
            };
        }
        self.reopen_if(OwnLog::Sound, time, truth);
        let (stamp, operations) = (self.stamp(time), batch.iter().collect::<Vec<_>>());
        (self.state.own).update(instant(time), &mut self.map, stamp, GENERATION, &operations);
        self.record_revision(truth);
    }

    pub(in crate::map) fn keep_state_published(&mut self, time: u64, truth: &mut Ledger) {
        if self.state.own.needs_section(&self.map, GENERATION) {
            self.reopen_if(OwnLog::Sound, time, truth);
            let stamp = self.stamp(time);
            (self.state.own).publish(instant(time), &mut self.map, stamp, GENERATION);
            self.record_revision(truth);
        }
    }

    fn record_revision(&mut self, truth: &mut Ledger) {
        let section = self.state.own.section().expect("the state is published");
        let dot = (self.id(), self.map.frontier(self.id()));
        let revisions = truth.sections.entry(section).or_default();
        revisions.push((dot, self.state.expected.clone()));
        self.note(truth);
    }

    pub(in crate::map) fn end_section(&mut self, time: u64, section: Section, truth: &mut Ledger) {
        self.reopen_if(OwnLog::Sound, time, truth);
        let stamp = self.stamp(time);
        self.map.end_section(stamp, section);
        self.note(truth);
    }

    /// Checks that no section has come back.
    pub(super) fn note_sections(&mut self, truth: &mut Ledger) {
        let open: BTreeSet<_> = self.map.sections().map(|(it, _)| it).collect();
        if !open.is_disjoint(&self.state.ended) {
            truth.flaw = truth.flaw.or(Some(Flaw::Resurrected));
        }
        self.state.ended.extend(self.state.open.difference(&open));
        self.state.open = open;
    }

    /// Checks what this replica, or one restored from its store, reads of each section.
    pub(super) fn check_sections(&self, map: &Map, truth: &Ledger) -> Option<Flaw> {
        // A node replaces this one before the input ends.
        let own = &self.state.own;
        let replaced = own
            .section()
            .filter(|_| own.needs_section(&self.map, GENERATION));
        let mut sections = map.sections().filter(|(it, _)| Some(*it) != replaced);
        sections.find_map(|(section, _)| {
            let mut revisions = truth.sections[&section].iter();
            let known = revisions.rfind(|((log, version), _)| *version <= map.frontier(*log));
            let Some((_, expected)) = known else {
                return Some(Flaw::Diverged);
            };
            let mut permanent = 0;
            for (key, reading) in map.section_entries(section, "") {
                match expected.get(key) {
                    Some((value, has_ttl)) if number(Some(reading.value)) == Some(*value) => {
                        permanent += usize::from(!has_ttl);
                    }
                    _ => return Some(Flaw::Resurrected),
                }
            }
            let required = expected.values().filter(|(_, has_ttl)| !has_ttl);
            (permanent < required.count()).then_some(Flaw::Lost)
        })
    }
}
