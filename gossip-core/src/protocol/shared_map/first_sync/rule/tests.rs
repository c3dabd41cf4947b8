//! An exhaustive model of readiness, which calls the real rule.
//!
//! Processes start, write, show and deliver their maps, crash for good, restart and leave in any
//! order. The data is one shared key and one entry of member state. The member table is shared, but
//! a crash is detected in a later step. Timeouts do not fire, because running processes reach each
//! other. One process may be degraded: it votes against all others, which cannot refute that.

use std::collections::{HashMap, VecDeque};
use std::string::String;
use std::vec::Vec;
use std::{format, println};

use super::*;
use crate::protocol::failure::votes::MIN_VOTERS;

type Rule = fn(Facts, &[Dependency]) -> Option<Wait>;

const KEY: u8 = 1;
const STATE: u8 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Status {
    #[default]
    Unborn,
    Syncing,
    Ready,
    /// Crashed, but still live in the member table.
    Crashed,
    Down,
    Left,
    Restarted,
}

/// Sets of processes are bit masks. A process with a smaller index is older.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Process {
    status: Status,
    data: u8,
    has_basis: bool,
    covered: u8,
    /// The processes that have shown member state that it lacked.
    shown: u8,
    /// The processes that it knows to have held the key.
    witnesses: u8,
    /// The holder that its log names.
    published: u8,
    /// The holders of the key at its start that have not crashed, or that it was handed over to.
    owed_by: u8,
    /// Whether the cluster was serving the key when it started.
    is_promised: bool,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Start,
    /// Starts a new process under the name of a stopped one, with these stored data.
    Restart(usize, u8),
    Write(usize, u8),
    Show(usize, usize),
    Deliver(usize, usize),
    Review(usize),
    Crash(usize),
    Detect(usize),
    /// Leaves after a hand-over to the second process. If both are the same, there is none.
    Leave(usize, usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Model<const N: usize> {
    processes: [Process; N],
    written: u8,
    votes: Votes,
}

/// The votes from which a process infers that a member is down, unless it has heard it (rule F34).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Votes {
    degraded: Option<usize>,
    min_voters: usize,
}

const HEALTHY: Votes = Votes {
    degraded: None,
    min_voters: MIN_VOTERS,
};

fn id(index: usize) -> NodeId {
    NodeId::from_u64(index.try_into().unwrap())
}

fn index(id: &NodeId) -> usize {
    id.as_u64().try_into().unwrap()
}

impl<const N: usize> Model<N> {
    fn running(self) -> impl Iterator<Item = usize> {
        (0..N).filter(move |p| matches!(self.processes[*p].status, Status::Syncing | Status::Ready))
    }

    fn with_status(self, status: Status) -> impl Iterator<Item = usize> {
        (0..N).filter(move |p| self.processes[*p].status == status)
    }

    fn has_key(self, p: usize) -> bool {
        self.processes[p].data & KEY != 0
    }

    fn steps(self) -> Vec<Step> {
        let mut steps = Vec::new();
        // Without a running member, a new process starts another cluster.
        if self.processes[N - 1].status == Status::Unborn && self.running().next().is_some() {
            steps.push(Step::Start);
            let stopped = [Status::Crashed, Status::Down, Status::Left];
            for p in stopped.into_iter().flat_map(|it| self.with_status(it)) {
                steps.extend([0, self.processes[p].data].map(|data| Step::Restart(p, data)));
            }
        }
        for p in self.running() {
            let unwritten = [KEY, STATE].into_iter().filter(|it| self.written & it == 0);
            steps.extend(unwritten.map(|data| Step::Write(p, data)));
            steps.extend([Step::Crash(p), Step::Leave(p, p)]);
            for q in self.running().filter(|q| *q != p) {
                steps.extend([Step::Show(p, q), Step::Deliver(p, q), Step::Leave(p, q)]);
            }
        }
        steps.extend(self.with_status(Status::Syncing).map(Step::Review));
        steps.extend(self.with_status(Status::Crashed).map(Step::Detect));
        steps
    }

    /// Whether the votes of other processes make `p` take `q` for dead.
    fn infers_death(self, p: usize, q: usize) -> bool {
        let votes = |v: &usize| {
            self.votes.degraded == Some(*v) || self.processes[q].status == Status::Crashed
        };
        let voters = self.running().filter(|v| ![p, q].contains(v)).filter(votes);
        let has_heard = (self.processes[p].covered | self.processes[p].shown) & 1 << q != 0;
        !has_heard && voters.count() >= self.votes.min_voters
    }

    fn wait(self, rule: Rule, p: usize, is_overdue: bool) -> Option<Wait> {
        let (own, mut dependencies) = (self.processes[p], Vec::new());
        for q in (0..N).filter(|q| *q != p) {
            let status = self.processes[q].status;
            let is_live = matches!(status, Status::Syncing | Status::Ready | Status::Crashed)
                && !self.infers_death(p, q);
            let is_uncovered = own.covered & 1 << q == 0;
            for (reason, applies) in [
                (
                    Reason::Older,
                    q < p && (is_live || status == Status::Down && is_uncovered),
                ),
                (Reason::Sampled, is_live && is_uncovered),
                (Reason::Ahead, own.shown & 1 << q != 0),
                (Reason::HeldKeys, own.witnesses & 1 << q != 0),
            ] {
                dependencies.extend(applies.then_some(Dependency {
                    id: id(q),
                    reason,
                    is_live,
                }));
            }
        }
        let has_basis = own.has_basis;
        rule(
            Facts {
                has_basis,
                is_overdue,
                ..Facts::default()
            },
            &dependencies,
        )
    }

    fn apply(&mut self, rule: Rule, step: Step) -> Result<(), &'static str> {
        match step {
            Step::Start => self.start(0),
            Step::Restart(p, data) => {
                self.processes[p] = Process {
                    status: Status::Restarted,
                    ..Process::default()
                };
                self.start(data);
            }
            Step::Write(p, data) => {
                self.processes[p].data |= data;
                self.written |= data;
            }
            Step::Show(p, q) => {
                if self.processes[p].data & STATE != 0 && self.processes[q].covered & 1 << p == 0 {
                    self.processes[q].shown |= 1 << p;
                }
            }
            Step::Deliver(p, q) => self.deliver(p, q),
            Step::Review(p) => match self.wait(rule, p, false) {
                None if self.processes[p].owed_by != 0 || self.processes[p].is_promised => {
                    return Err("a ready node hides the key");
                }
                None => self.processes[p].status = Status::Ready,
                Some(Wait::Absent(_)) if self.processes[p].published == 0 => {
                    let latest = self.processes[p].witnesses.checked_ilog2();
                    self.processes[p].published = latest.map_or(0, |q| 1 << q);
                }
                Some(_) => {}
            },
            Step::Crash(p) => self.stop(p, Status::Crashed, p),
            Step::Detect(p) => self.processes[p].status = Status::Down,
            Step::Leave(p, heir) => {
                if heir != p {
                    self.deliver(p, heir);
                }
                self.stop(p, Status::Left, heir);
            }
        }
        self.gossip();
        Ok(())
    }

    fn start(&mut self, data: u8) {
        let serving: Vec<_> = self
            .running()
            .filter(|p| self.processes[*p].has_basis)
            .collect();
        let p = self.with_status(Status::Unborn).next().unwrap();
        self.processes[p] = Process {
            status: Status::Syncing,
            data,
            owed_by: self
                .running()
                .filter(|p| self.has_key(*p))
                .map(|p| 1 << p)
                .sum(),
            is_promised: !serving.is_empty() && serving.iter().all(|p| self.has_key(*p)),
            ..Process::default()
        };
    }

    fn deliver(&mut self, from: usize, to: usize) {
        let (sender, receiver) = (self.processes[from], &mut self.processes[to]);
        receiver.data |= sender.data;
        receiver.has_basis |= sender.has_basis;
        receiver.covered |= 1 << from;
    }

    fn stop(&mut self, p: usize, status: Status, heir: usize) {
        self.processes[p].status = status;
        for other in &mut self.processes {
            if other.owed_by & 1 << p != 0 {
                other.owed_by = (other.owed_by | 1 << heir) & !(1 << p);
            }
            if status == Status::Left && other.covered & 1 << p == 0 {
                other.covered = 0;
            }
        }
    }

    /// Spreads the witnesses, and drops what no longer matters, so that equal states coincide.
    fn gossip(&mut self) {
        for p in self.running() {
            if self.has_key(p) || self.processes[p].has_basis {
                self.processes[p].published = u8::from(self.has_key(p)) << p;
            }
        }
        let published = self.processes.iter().fold(0, |all, it| all | it.published);
        for it in &mut self.processes {
            it.witnesses |= published;
            if it.status != Status::Syncing {
                (it.has_basis, it.covered) = (it.status == Status::Ready, 0);
            }
            if it.status != Status::Syncing || it.data & KEY != 0 {
                (it.witnesses, it.owed_by, it.is_promised) = (0, 0, false);
            }
            if it.status != Status::Syncing || it.data & STATE != 0 {
                it.shown = 0;
            }
        }
    }

    /// Runs without further faults until nothing changes. A process gets only what it asks for.
    fn settle(mut self, rule: Rule, is_overdue: bool) -> Self {
        for p in self.with_status(Status::Crashed) {
            self.processes[p].status = Status::Down;
        }
        loop {
            let before = self;
            for p in self.with_status(Status::Syncing) {
                match self.wait(rule, p, is_overdue) {
                    None => self.processes[p].status = Status::Ready,
                    Some(Wait::Peers(ids)) => ids.iter().for_each(|q| self.deliver(index(q), p)),
                    Some(_) => {
                        self.apply(rule, Step::Review(p)).unwrap();
                        self.running()
                            .filter(|q| *q != p)
                            .for_each(|q| self.deliver(q, p));
                    }
                }
                self.gossip();
            }
            if self == before {
                return self;
            }
        }
    }

    fn is_ready(self) -> bool {
        self.with_status(Status::Syncing).next().is_none()
    }

    /// Checks that every wait ends, except the one that may need an operator.
    fn check_liveness(self, rule: Rule) -> Result<(), &'static str> {
        let end = self.settle(rule, false);
        for p in end.with_status(Status::Syncing) {
            if end.with_status(Status::Ready).next().is_some() {
                return Err("a node waits beside a ready member");
            }
            if end.written & KEY == 0 || end.running().any(|q| end.has_key(q)) {
                return Err("a node waits although no key is missing");
            }
            if !matches!(end.wait(rule, p, false), Some(Wait::Absent(_))) {
                return Err("a waiting node does not name the cause");
            }
        }
        for p in end.with_status(Status::Syncing) {
            let mut marked = end;
            marked.processes[p].status = Status::Ready;
            marked.gossip();
            if !marked.settle(rule, false).is_ready() {
                return Err("one command does not end the wait for all");
            }
            if !end.settle(rule, true).is_ready() {
                return Err("the timeout does not end the wait");
            }
        }
        Ok(())
    }
}

/// Visits every state. Returns each kind of violation with a shortest schedule.
fn explore<const N: usize>(rule: Rule, votes: Votes) -> HashMap<&'static str, String> {
    let mut first = Model {
        processes: [Process::default(); N],
        written: 0,
        votes,
    };
    first.start(0);
    let mut parents = HashMap::from([(first, None::<(Model<N>, Step)>)]);
    let (mut queue, mut violations) = (VecDeque::from([first]), HashMap::new());
    while let Some(model) = queue.pop_front() {
        let mut found = Vec::from_iter(model.check_liveness(rule).err());
        for step in model.steps() {
            let mut next = model;
            found.extend(next.apply(rule, step).err());
            parents.entry(next).or_insert_with(|| {
                queue.push_back(next);
                Some((model, step))
            });
        }
        for violation in found {
            violations.entry(violation).or_insert_with(|| {
                let path = core::iter::successors(parents[&model], |(from, _)| parents[from]);
                path.fold(String::new(), |later, (_, step)| {
                    format!("{step:?} {later}")
                })
            });
        }
    }
    println!("{} states", parents.len());
    violations
}

#[test]
#[ignore = "long"]
fn three_processes_hide_no_key_and_wait_only_for_a_missing_one() {
    assert_eq!(explore::<3>(decide, HEALTHY), HashMap::new());
}

#[test]
#[ignore = "long"]
fn the_votes_of_a_degraded_process_hide_a_key_only_if_one_voter_suffices() {
    for (min_voters, hides) in [(MIN_VOTERS, false), (1, true)] {
        let degraded = Some(0);
        let violations = explore::<3>(
            decide,
            Votes {
                degraded,
                min_voters,
            },
        );
        let is_hidden = violations.contains_key("a ready node hides the key");
        assert_eq!(is_hidden, hides, "{violations:#?}");
    }
}

/// This rule waits for every write that was shown, and without a basis for every older member that
/// is down.
#[test]
#[ignore = "long"]
fn the_model_rejects_waiting_for_every_absent_member() {
    let rule: Rule = |facts, dependencies| {
        let is_basis = |it: &Dependency| it.reason == Reason::Older && !facts.has_basis;
        let is_shown = |it: &Dependency| matches!(it.reason, Reason::Ahead | Reason::HeldKeys);
        if dependencies.iter().any(|it| it.is_live && is_basis(it)) {
            return Some(Wait::Basis);
        }
        let absent = dependencies
            .iter()
            .filter(|it| !it.is_live && (is_basis(it) || is_shown(it)));
        match distinct(absent.map(|it| it.id)) {
            ids if ids.is_empty() => decide(facts, dependencies),
            ids => Some(Wait::Absent(ids)),
        }
    };
    let violations = explore::<3>(rule, HEALTHY);
    for expected in [
        "a node waits beside a ready member",
        "a node waits although no key is missing",
        "a waiting node does not name the cause",
    ] {
        assert!(
            violations.contains_key(expected),
            "{expected}: {violations:#?}"
        );
    }
}

#[test]
#[ignore = "long"]
fn the_model_rejects_never_waiting_for_an_absent_member() {
    let rule: Rule = |facts, dependencies| {
        decide(
            Facts {
                is_overdue: true,
                ..facts
            },
            dependencies,
        )
    };
    let violations = explore::<3>(rule, HEALTHY);
    assert!(
        violations.contains_key("a ready node hides the key"),
        "{violations:#?}"
    );
}

#[test]
fn a_timeout_ends_only_the_waits_for_members_that_may_have_nothing() {
    for (reason, without_basis, with_basis) in [
        (Reason::Older, true, false),
        (Reason::OlderWithUnknownMap, false, false),
        (Reason::Sampled, false, false),
        (Reason::Differs, true, false),
        (Reason::HeldKeys, true, false),
        (Reason::Ahead, true, true),
    ] {
        let waits = [false, true].map(|has_basis| {
            let facts = Facts {
                has_basis,
                awaits_table: true,
                has_timed_out: true,
                is_overdue: true,
            };
            decide(
                facts,
                &[Dependency {
                    id: id(1),
                    reason,
                    is_live: true,
                }],
            )
            .is_some()
        });
        assert_eq!(waits, [without_basis, with_basis], "{reason:?}");
    }
}
