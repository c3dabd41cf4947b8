//! Checks the leave rule in every reachable state of a small cluster.
//!
//! Nodes start, write, replicate, crash, restart and leave in any order, and one may be cut off.
//! One node, the *subject*, follows the rule. It learns of each change in a step of its own, so its
//! view is stale. The others may finish their leaves at any time, which covers every view that they
//! could have. One write stands for all, and member state is no input of the rule.
//!
//! The model assumes that:
//!
//! - a node that has begun to leave confirms nothing (rule M25), so one that confirms the write
//!   takes over the duty to pass it on;
//! - connected nodes hear of each other within an interval, and so before any timeout;
//! - `Left` arrives together with the members that its sender knows of (rule N5);
//! - a node marks down all members that it cannot reach in one step.

use std::collections::{HashSet, VecDeque};
use std::vec::Vec;

use super::{Census, LeaveFacts, LeaveWait, LossAge, LossFacts, leave_wait};

const SUBJECT: usize = 0;

type Rule = fn(LeaveFacts) -> Option<LeaveWait>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Unstarted,
    /// Synced, and staying.
    Running,
    Leaving,
    Left,
    Crashed,
}

/// One node's record of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Seen {
    /// Unknown, or gone before the latest loss.
    Absent,
    Arriving,
    Staying,
    /// Staying, and has confirmed the write.
    Confirmed,
    Leaving,
    Left,
    Down,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Process<const N: usize> {
    phase: Phase,
    has_write: bool,
    view: [Seen; N],
    loss: Option<LossAge>,
    /// Whether it has seen another member leaving during its own leave.
    has_company: bool,
    /// Whether its leave has lasted an interval.
    is_settled: bool,
    /// The peers that its leave must not overlook. The rule does not see this.
    owes: [bool; N],
}

impl<const N: usize> Process<N> {
    const fn new(phase: Phase) -> Self {
        Self {
            phase,
            has_write: false,
            view: [Seen::Absent; N],
            loss: None,
            has_company: false,
            is_settled: false,
            owes: [false; N],
        }
    }

    const fn is_alive(&self) -> bool {
        matches!(self.phase, Phase::Running | Phase::Leaving)
    }

    fn count(&self, wanted: &[Seen]) -> usize {
        self.view.iter().filter(|it| wanted.contains(it)).count()
    }

    fn facts(&self) -> LeaveFacts {
        let lost = self.count(&[Seen::Down]);
        LeaveFacts {
            has_staying: self.view.contains(&Seen::Staying),
            has_arriving: self.view.contains(&Seen::Arriving),
            seeks_cluster: false,
            may_lack_members: self.has_company && !self.is_settled,
            loss: self.loss.filter(|_| lost > 0).map(|age| LossFacts {
                age,
                census: Census::new(
                    1 + self.count(&[Seen::Staying, Seen::Leaving, Seen::Left]),
                    lost,
                ),
                has_copy: false,
            }),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct World<const N: usize> {
    nodes: [Process<N>; N],
    is_written: bool,
    cut_off: Option<u8>,
    /// How many more crashes, restarts and partitions may happen.
    faults: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Violation {
    /// A leave succeeds, and no node is left to bring its write to a synced peer that stays.
    Dishonest,
    /// A leave waits although all other nodes are leaving, have left or are long dead.
    Stuck,
}

impl<const N: usize> World<N> {
    fn peers(node: usize) -> impl Iterator<Item = usize> {
        (0..N).filter(move |peer| *peer != node)
    }

    fn is_cut_off(&self, node: usize) -> bool {
        self.cut_off.map(usize::from) == Some(node)
    }

    fn connects(&self, node: usize, peer: usize) -> bool {
        !self.is_cut_off(node) && !self.is_cut_off(peer)
    }

    fn learn(&mut self, node: usize, peer: usize) {
        if node != SUBJECT || !self.connects(node, peer) {
            return;
        }
        let (phase, own) = (self.nodes[peer].phase, &mut self.nodes[node]);
        let before = own.view[peer];
        own.view[peer] = match (phase, before) {
            (Phase::Running, Seen::Confirmed)
            | (Phase::Left, Seen::Absent)
            | (Phase::Unstarted | Phase::Crashed, _) => before,
            (Phase::Running, _) => Seen::Staying,
            (Phase::Leaving, _) => Seen::Leaving,
            (Phase::Left, _) => Seen::Left,
        };
        if own.view[peer] != before && phase != Phase::Running {
            own.has_company = own.phase == Phase::Leaving;
            if phase == Phase::Left {
                self.discover(node);
            }
        }
    }

    /// Makes a node learn of the live nodes that it can reach.
    fn discover(&mut self, node: usize) {
        for peer in Self::peers(node) {
            if self.nodes[peer].is_alive() {
                self.learn(node, peer);
            }
        }
    }

    fn detect_failures(&mut self, node: usize) {
        self.discover(node);
        for peer in Self::peers(node) {
            if self.connects(node, peer) && self.nodes[peer].phase != Phase::Crashed {
                continue;
            }
            let own = &mut self.nodes[node];
            match own.view[peer] {
                Seen::Arriving | Seen::Leaving => own.view[peer] = Seen::Absent,
                Seen::Staying | Seen::Confirmed => {
                    for seen in &mut own.view {
                        if *seen == Seen::Left
                            || (*seen == Seen::Down && own.loss == Some(LossAge::Old))
                        {
                            *seen = Seen::Absent;
                        }
                    }
                    own.view[peer] = Seen::Down;
                    own.loss = Some(match own.phase {
                        Phase::Leaving => LossAge::DuringLeave,
                        _ => LossAge::Recent,
                    });
                }
                Seen::Absent | Seen::Left | Seen::Down => {}
            }
        }
    }

    /// Starts a node, which syncs from `seed` before any table lists it.
    fn start(&mut self, node: usize, seed: usize) {
        let mut own = Process::new(Phase::Running);
        own.has_write = self.nodes[seed].has_write;
        self.nodes[SUBJECT].owes[node] = false;
        self.nodes[node] = own;
        self.learn(node, seed);
        if seed == SUBJECT {
            self.nodes[seed].view[node] = Seen::Arriving;
        }
    }

    fn leave(&mut self, node: usize) {
        let own = self.nodes[node];
        self.nodes[node].phase = Phase::Leaving;
        self.nodes[node].has_company = own.view.contains(&Seen::Leaving);
        for peer in Self::peers(node) {
            self.nodes[node].owes[peer] = node == SUBJECT
                && own.has_write
                && self.nodes[peer].phase == Phase::Running
                && (self.connects(node, peer) || self.is_owed_across_partition(node, peer));
        }
    }

    /// A partition looks like a crash, so only some of the peers behind one can be protected.
    fn is_owed_across_partition(&self, node: usize, peer: usize) -> bool {
        let own = &self.nodes[node];
        match own.view[peer] {
            Seen::Staying => true,
            Seen::Down => {
                self.is_cut_off(node)
                    && own.count(&[Seen::Leaving, Seen::Left]) == 0
                    && (own.loss != Some(LossAge::Old) || own.count(&[Seen::Down]) > 1)
            }
            _ => false,
        }
    }

    fn cut(&mut self, node: usize) {
        self.cut_off = u8::try_from(node).ok();
        for peer in Self::peers(SUBJECT) {
            let is_known = matches!(
                self.nodes[SUBJECT].view[peer],
                Seen::Staying | Seen::Confirmed
            );
            self.nodes[SUBJECT].owes[peer] &= is_known || self.connects(SUBJECT, peer);
        }
    }

    fn succeeds(&self, node: usize, rule: Rule) -> bool {
        let own = &self.nodes[node];
        !own.has_write || own.view.contains(&Seen::Confirmed) || rule(own.facts()).is_none()
    }

    fn successors(&self, rule: Rule) -> Vec<Self> {
        let mut all = Vec::new();
        let mut step = |is_enabled: bool, faults: u8, change: &dyn Fn(&mut Self)| {
            if is_enabled && faults <= self.faults {
                let mut next = *self;
                next.faults -= faults;
                change(&mut next);
                all.extend((next != *self).then_some(next));
            }
        };
        for (node, own) in self
            .nodes
            .iter()
            .enumerate()
            .filter(|(_, it)| it.is_alive())
        {
            let (runs, leaves) = (own.phase == Phase::Running, own.phase == Phase::Leaving);
            let end = |it: &mut Self, phase| it.nodes[node] = Process::new(phase);
            step(runs && !self.is_written, 0, &|it| {
                (it.is_written, it.nodes[node].has_write) = (true, true)
            });
            step(runs, 0, &|it| it.leave(node));
            step(
                leaves && (node != SUBJECT || self.succeeds(node, rule)),
                0,
                &|it| end(it, Phase::Left),
            );
            step(true, 1, &|it| end(it, Phase::Crashed));
            step(self.cut_off.is_none(), 1, &|it| it.cut(node));
            step(true, 0, &|it| it.detect_failures(node));
            step(runs && own.loss.is_some(), 0, &|it| {
                it.nodes[node].loss = Some(LossAge::Old)
            });
            step(leaves && node == SUBJECT, 0, &|it| {
                it.discover(node);
                it.nodes[node].is_settled = true;
            });
            for peer in Self::peers(node).filter(|peer| self.connects(node, *peer)) {
                let other = &self.nodes[peer];
                let is_restart = other.phase != Phase::Unstarted;
                step(!other.is_alive(), is_restart.into(), &|it| {
                    it.start(peer, node)
                });
                step(true, 0, &|it| it.learn(node, peer));
                let takes = own.has_write && other.phase == Phase::Running;
                step(takes, 0, &|it| it.nodes[peer].has_write = true);
                let confirms = takes && other.has_write && own.view[peer] == Seen::Staying;
                step(leaves && confirms, 0, &|it| {
                    it.nodes[node].view[peer] = Seen::Confirmed
                });
            }
        }
        all
    }

    fn violation(&self, node: usize, rule: Rule) -> Option<Violation> {
        let own = &self.nodes[node];
        if own.phase != Phase::Leaving {
            return None;
        }
        let in_phase = |phase| Self::peers(node).filter(move |it| self.nodes[*it].phase == phase);
        let holds = |phase| in_phase(phase).any(|peer| self.nodes[peer].has_write);
        if self.succeeds(node, rule) {
            let is_delegated = own.view.contains(&Seen::Confirmed);
            let is_owed = in_phase(Phase::Running).any(|peer| own.owes[peer]);
            return (is_owed && !holds(Phase::Running) && !is_delegated)
                .then_some(Violation::Dishonest);
        }
        let mut informed = *self;
        Self::peers(node).for_each(|peer| informed.learn(node, peer));
        informed.detect_failures(node);
        let is_final = informed == *self && own.is_settled && self.cut_off.is_none();
        let all_stop =
            in_phase(Phase::Running).count() == 0 && own.loss.is_none_or(|age| age == LossAge::Old);
        // The sole survivor of several crashes sees exactly what a node that is cut off sees.
        let is_sole_survivor = in_phase(Phase::Crashed).count() > 1
            && in_phase(Phase::Leaving).count() == 0
            && !own.view.contains(&Seen::Left);
        (is_final && all_stop && !is_sole_survivor).then_some(Violation::Stuck)
    }
}

/// Searches breadth first, and returns the first state with a violation of these kinds.
fn search<const N: usize>(
    rule: Rule,
    faults: u8,
    kinds: &[Violation],
) -> Option<(Violation, World<N>)> {
    let first = [SUBJECT, SUBJECT + 1].map(|founder| {
        let mut nodes = [Process::new(Phase::Unstarted); N];
        nodes[founder].phase = Phase::Running;
        World {
            nodes,
            is_written: false,
            cut_off: None,
            faults,
        }
    });
    let (mut seen, mut queue) = (HashSet::from(first), VecDeque::from(first));
    while let Some(world) = queue.pop_front() {
        if let Some(found) = world
            .violation(SUBJECT, rule)
            .filter(|it| kinds.contains(it))
        {
            return Some((found, world));
        }
        queue.extend(
            world
                .successors(rule)
                .into_iter()
                .filter(|it| seen.insert(*it)),
        );
    }
    std::println!("{N} nodes, {faults} faults: {} states", seen.len());
    None
}

const BOTH: &[Violation] = &[Violation::Dishonest, Violation::Stuck];

#[test]
#[ignore = "long"]
fn every_leave_among_three_nodes_is_honest_and_prompt() {
    assert_eq!(search::<3>(leave_wait, 1, BOTH), None);
}

#[test]
#[ignore = "long"]
fn every_leave_among_three_nodes_with_several_faults_is_honest_and_prompt() {
    assert_eq!(search::<3>(leave_wait, 3, BOTH), None);
}

#[test]
#[ignore = "takes minutes: cargo test -p gossip-core --lib among_four_nodes -- --ignored"]
fn every_leave_among_four_nodes_is_honest_and_prompt() {
    assert_eq!(search::<4>(leave_wait, 1, BOTH), None);
}

#[test]
fn the_model_rejects_the_leave_rule_of_release_0_4_in_both_directions() {
    let rule: Rule = |facts| {
        let awaits_down = facts.loss.is_some_and(|loss| !loss.has_copy);
        (facts.has_staying || facts.seeks_cluster || awaits_down).then_some(LeaveWait::Confirmation)
    };
    for kind in BOTH {
        assert!(search::<3>(rule, 1, &[*kind]).is_some(), "{kind:?}");
    }
}

#[test]
fn a_leave_is_dishonest_without_any_one_of_its_waits() {
    let rules: [Rule; 4] = [
        |facts| {
            leave_wait(LeaveFacts {
                has_staying: false,
                ..facts
            })
        },
        |facts| {
            leave_wait(LeaveFacts {
                has_arriving: false,
                ..facts
            })
        },
        |facts| {
            leave_wait(LeaveFacts {
                may_lack_members: false,
                ..facts
            })
        },
        |facts| {
            leave_wait(LeaveFacts {
                loss: None,
                ..facts
            })
        },
    ];
    for (number, rule) in rules.into_iter().enumerate() {
        assert!(
            search::<3>(rule, 1, &[Violation::Dishonest]).is_some(),
            "rule {number}"
        );
    }
}
