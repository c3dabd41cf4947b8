//! The part of a schedule that concerns member state.
//!
//! Any replica may end any section at any time, even one whose owner is running. A replica must
//! read a section exactly as its owner had it at the version that the replica knows, and never again
//! once it has seen it end. In the end, all replicas read the state of every running owner, and hold
//! nothing else.

use std::time::Duration;

use gossip_core::Key;
use gossip_core::replica::Section;
use rand::RngExt;

use super::{Flaw, Replicas};

impl Replicas {
    pub(super) fn random_state_step(&mut self, at: usize) {
        let (kind, count) = (self.rng.random_range(0..10), self.rng.random_range(1..=3));
        let (keys, choice) = (self.draw_keys(count), self.rng.random_range(0..60));
        self.state_step(at, kind, keys, choice);
        if self.rng.random_bool(0.5) {
            self.push(at);
        }
    }

    /// Has a replica update its state, end a section or collect garbage. `kind` is below 10.
    pub(super) fn state_step(&mut self, at: usize, kind: usize, keys: Vec<Key>, choice: usize) {
        let time = self.time;
        match kind {
            0..5 => {
                let operations: Vec<_> =
                    keys.into_iter().map(|it| self.draw_operation(it)).collect();
                self.replicas[at].update_state(time, &operations, &mut self.truth);
            }
            5..7 => {
                let sections: Vec<_> = self.replicas[at].map.sections().collect();
                if let Some(index) = choice.checked_rem(sections.len()) {
                    self.replicas[at].end_section(time, sections[index].0, &mut self.truth);
                }
            }
            _ => {
                let grace = choice
                    .is_multiple_of(2)
                    .then(|| Duration::from_millis(self.grace));
                self.replicas[at].map.collect_state(grace);
                self.replicas[at].note(&mut self.truth);
            }
        }
    }

    /// Does what every node does at the end of an input.
    pub(super) fn keep_states_published(&mut self) {
        for replica in &mut self.replicas {
            replica.keep_state_published(self.time, &mut self.truth);
        }
    }

    /// After the faults, has one replica end the sections without an owner, and checks that exactly
    /// the others remain.
    pub(super) fn check_final_states(&mut self) -> Option<Flaw> {
        if self.truth.sections.is_empty() {
            return None;
        }
        let (at, owned) = (self.pick(), self.owned_sections());
        for (section, _) in self.replicas[at].map.sections().collect::<Vec<_>>() {
            if !owned.contains(&section) {
                self.replicas[at].end_section(self.time, section, &mut self.truth);
            }
        }
        if !self.settle() {
            return Some(Flaw::Restless);
        }
        let owned = self.owned_sections();
        for replica in &mut self.replicas {
            replica.finish_work(self.time, &mut self.truth);
            while replica.map.collect_state(None) > 0 {}
            replica.note(&mut self.truth);
            let mut held = replica
                .map
                .held()
                .filter_map(|(_, it)| Section::split(it.key));
            if held.any(|(section, _)| !owned.contains(&section)) {
                return Some(Flaw::Resurrected);
            }
            if replica.map.sections().count() != owned.len() {
                return Some(Flaw::Lost);
            }
        }
        None
    }

    fn owned_sections(&self) -> Vec<Section> {
        let replicas = self.replicas.iter();
        replicas.filter_map(|it| it.state.own.section()).collect()
    }
}
