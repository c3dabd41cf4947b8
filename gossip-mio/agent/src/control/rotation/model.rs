//! An exhaustive model of two coordinators that change the keys of two members.
//!
//! A request can be lost, or delivered at any later time and any number of times. A member can lose
//! its ticket at any time, as it does when it restarts or receives a repeated claim. A coordinator
//! starts its next step without waiting for confirmations, which covers interruptions.

use std::collections::HashSet;

use super::step::Step::{self, Add, Remove, Retain, Use};

type Programs<'a> = [&'a [Step<u8>]; 2];

/// A safeguard that the model omits, to show that it is needed.
#[derive(Clone, Copy, PartialEq)]
enum Omit {
    Nothing,
    Condition,
    Verification,
    Tickets,
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Member {
    keys: Vec<u8>,
    /// The coordinator and the step that the current ticket was issued to.
    ticket: Option<(usize, usize)>,
    /// A bit for each key that the member has dropped.
    dropped: u8,
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Coordinator {
    step: usize,
    claimed: [bool; 2],
    verified: [bool; 2],
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct State {
    members: [Member; 2],
    coordinators: [Coordinator; 2],
}

impl Member {
    fn apply(&mut self, step: Step<u8>) {
        let before = self.keys.clone();
        match step {
            Add(key) if !before.contains(&key) => self.keys.push(key),
            Use(key) => self.keys.sort_by_key(|held| *held != key),
            Remove(key) if before[0] != key => self.keys.retain(|held| *held != key),
            Retain(key) if before[0] == key => self.keys.truncate(1),
            _ => {}
        }
        for key in before.iter().filter(|key| !self.keys.contains(key)) {
            self.dropped |= 1 << key;
        }
        self.ticket = None;
    }
}

impl State {
    fn successors(&self, programs: Programs<'_>, omit: Omit) -> Vec<Self> {
        let mut all = Vec::new();
        let mut branch = |change: &dyn Fn(&mut Self)| {
            let mut next = self.clone();
            change(&mut next);
            all.push(next);
        };
        for (m, member) in self.members.iter().enumerate() {
            branch(&|next| next.members[m].ticket = None);
            for (c, coordinator) in self.coordinators.iter().enumerate() {
                // The requests of all earlier steps are still in the network.
                for (sent, step) in programs[c][..coordinator.step].iter().enumerate() {
                    if member.ticket == Some((c, sent)) || omit == Omit::Tickets {
                        branch(&|next| next.members[m].apply(*step));
                    }
                }
                let Some(step) = programs[c].get(coordinator.step) else {
                    continue;
                };
                let ticket = Some((c, coordinator.step));
                let is_safe = step.is_safe_for(&member.keys) || omit == Omit::Condition;
                if !coordinator.claimed[m] && is_safe {
                    branch(&|next| {
                        next.members[m].ticket = ticket;
                        next.coordinators[c].claimed[m] = true;
                    });
                }
                let is_current = member.ticket == ticket || omit == Omit::Verification;
                if coordinator.claimed == [true; 2] && is_current {
                    branch(&|next| {
                        let coordinator = &mut next.coordinators[c];
                        coordinator.verified[m] = true;
                        if coordinator.verified == [true; 2] {
                            *coordinator = Coordinator {
                                step: coordinator.step + 1,
                                ..Coordinator::default()
                            };
                        }
                    });
                }
            }
        }
        all
    }

    fn violation(&self) -> Option<&'static str> {
        let [a, b] = &self.members;
        if !a.keys.contains(&b.keys[0]) || !b.keys.contains(&a.keys[0]) {
            return Some("partition");
        }
        // Each key is added by one step at most.
        let is_restored = |one: &Member| one.keys.iter().any(|key| one.dropped >> key & 1 == 1);
        (is_restored(a) || is_restored(b)).then_some("restored key")
    }
}

/// All reachable states, starting with key 0 on both members, or the first violation.
fn explore(programs: Programs<'_>, omit: Omit) -> Result<HashSet<State>, &'static str> {
    let mut start = State::default();
    start.members.iter_mut().for_each(|one| one.keys.push(0));
    let (mut seen, mut queue) = (HashSet::new(), vec![start]);
    while let Some(state) = queue.pop() {
        if let Some(violation) = state.violation() {
            return Err(violation);
        }
        let successors = state.successors(programs, omit).into_iter();
        queue.extend(successors.filter(|next| seen.insert(next.clone())));
    }
    Ok(seen)
}

const ROTATION: &[Step<u8>] = &[Add(1), Use(1), Retain(1)];

#[test]
fn concurrent_changes_never_partition_the_cluster_or_restore_a_key() {
    let rivals: [&[Step<u8>]; 4] = [
        &[Add(2), Use(2), Retain(2)],
        &[Remove(1), Use(0)],
        &[Use(0), Retain(0)],
        &[Use(1), Remove(0)],
    ];
    for rival in rivals {
        let states = explore([ROTATION, rival], Omit::Nothing).unwrap();
        let is_rotated = |state: &State| state.members.iter().all(|one| one.keys == [1]);
        assert!(states.iter().any(is_rotated), "{rival:?}");
    }
}

#[test]
fn every_safeguard_is_needed() {
    let violation = |programs, omit| explore(programs, omit).err();
    let partition = Some("partition");
    assert_eq!(violation([ROTATION, &[]], Omit::Condition), partition);
    let rival = &[Remove(1)];
    assert_eq!(violation([ROTATION, rival], Omit::Verification), partition);
    let undone = [&[Add(1), Remove(1)][..], &[]];
    assert_eq!(violation(undone, Omit::Tickets), Some("restored key"));
    assert_eq!(violation(undone, Omit::Nothing), None);
}
