//! Checks [`Census::side`] in every reachable state of a small cluster.
//!
//! Nodes join, crash, leave and restart in any order, and the network splits and heals. One node,
//! the *subject*, takes the census. The model compares its answer with the true sizes of the sides.
//!
//! It assumes that the subject notices each change on its side before the next one, and that no
//! node joins during a partition. A side that grows can always take itself for the majority.

use std::collections::HashSet;
use std::vec::Vec;

use super::{Census, Side};

const PEERS: usize = 6;

/// Takes the subject's census and the largest number of live members that it has seen.
type Rule = fn(Census, usize) -> Side;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Peer {
    /// It has not started, has left or was forgotten.
    Absent,
    Near,
    /// It runs beyond the partition.
    Far {
        is_met: bool,
    },
    Dead {
        is_met: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct World {
    /// Sorted, because peers are interchangeable.
    peers: [Peer; PEERS],
    peak: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Violation {
    /// The other side is at least as large, so it could claim the majority too.
    FalseMajority,
    /// The subject reaches most of the members, dead ones included, and does not say so.
    MissedMajority,
    /// The subject claims a loss although it reaches every member that it has met.
    FalseLoss,
    WrongIsolation,
}

impl World {
    fn count(&self, wanted: &[Peer]) -> usize {
        self.peers.iter().filter(|it| wanted.contains(it)).count()
    }

    fn far(&self) -> usize {
        self.count(&[true, false].map(|is_met| Peer::Far { is_met }))
    }

    /// The subject cannot tell the far from the dead.
    fn census(&self) -> Census {
        let missing = |is_met| self.count(&[Peer::Far { is_met }, Peer::Dead { is_met }]);
        Census {
            present: 1 + self.count(&[Peer::Near]),
            lost: missing(true),
            unmet: missing(false),
        }
    }

    fn successors(self) -> Vec<Self> {
        let peers = self.peers.map(|peer| match peer {
            Peer::Far { .. } => Peer::Far { is_met: false },
            Peer::Dead { .. } => Peer::Dead { is_met: false },
            Peer::Absent | Peer::Near => peer,
        });
        let restarted = Self { peers, peak: 0 };
        let peers = self.peers.map(|peer| match peer {
            Peer::Far { .. } => Peer::Near,
            _ => peer,
        });
        let healed = Self { peers, ..self };
        let mut all = Vec::from([restarted, healed]);
        for (index, peer) in self.peers.into_iter().enumerate() {
            let changes: &[Peer] = match peer {
                Peer::Near => &[
                    Peer::Absent,
                    Peer::Far { is_met: true },
                    Peer::Dead { is_met: true },
                ],
                Peer::Far { is_met } => &[Peer::Dead { is_met }],
                Peer::Absent | Peer::Dead { .. } if self.far() == 0 => &[Peer::Absent, Peer::Near],
                Peer::Absent | Peer::Dead { .. } => &[Peer::Absent],
            };
            for change in changes {
                let mut next = self;
                next.peers[index] = *change;
                all.push(next);
            }
        }
        for next in &mut all {
            next.peers.sort_unstable();
            next.peak = next.peak.max(next.census().present);
        }
        all
    }

    fn violation(&self, rule: Rule) -> Option<Violation> {
        let census = self.census();
        let (side, near) = (rule(census, self.peak), census.present);
        let members = 1 + PEERS - self.count(&[Peer::Absent]);
        if side == Side::Majority && self.far() >= near {
            Some(Violation::FalseMajority)
        } else if side != Side::Majority && 2 * near > members {
            Some(Violation::MissedMajority)
        } else if matches!(side, Side::Alone | Side::Minority) && census.lost == 0 {
            Some(Violation::FalseLoss)
        } else {
            let is_isolated = near == 1 && census.lost > 0;
            ((side == Side::Alone) != is_isolated).then_some(Violation::WrongIsolation)
        }
    }
}

fn violations(rule: Rule) -> Vec<(Violation, World)> {
    let first = World {
        peers: [Peer::Absent; PEERS],
        peak: 1,
    };
    let (mut seen, mut open) = (HashSet::from([first]), Vec::from([first]));
    let mut found = Vec::new();
    while let Some(world) = open.pop() {
        found.extend(world.violation(rule).map(|it| (it, world)));
        open.extend(world.successors().into_iter().filter(|it| seen.insert(*it)));
    }
    std::println!("{} states", seen.len());
    found
}

#[test]
fn only_the_larger_side_of_a_partition_is_a_majority() {
    assert_eq!(violations(|it, _| it.side()), []);
    assert_eq!(violations(|it, peak| it.without_replaced(peak).side()), []);
}

#[test]
fn the_model_rejects_other_ways_to_count() {
    let rejects = |expected, rule: Rule| violations(rule).iter().any(|(it, _)| *it == expected);
    let wins_ties: Rule = |it, _| {
        Census {
            present: it.present + 1,
            ..it
        }
        .side()
    };
    assert!(rejects(Violation::FalseMajority, wins_ties));
    assert!(rejects(Violation::WrongIsolation, wins_ties));
    let separately: Rule = |it, _| Census::new(it.present, it.lost.max(it.unmet)).side();
    assert!(rejects(Violation::FalseMajority, separately));
    let unmet_are_lost: Rule = |it, _| Census::new(it.present, it.lost + it.unmet).side();
    assert!(rejects(Violation::FalseLoss, unmet_are_lost));
    let leavers_are_lost: Rule = |it, peak| Census::new(it.present, peak - it.present).side();
    assert!(rejects(Violation::MissedMajority, leavers_are_lost));
}
