//! A property test of member lists, on real nodes in the simulator.
//!
//! Node 0 is a load balancer. A history changes the cluster one step at a time. After each step, a
//! model that knows only the steps says what the balancer's pools must contain.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::ops::Range;
use std::time::{Duration, Instant};

use conformance::testkit::Cluster;
use gossip_mio::gossip_core::{Admission, Command, MemberSnapshot, Status};
use gossip_net::MemberFilter;
use serde_json::json;

use super::judge::Judge;

const ROLES: [&str; 2] = ["web", "db"];
const SAMPLE_PERIOD: Duration = Duration::from_millis(250);
/// Longer than detection and the gap between two losses together.
const STEP_TIME: Duration = Duration::from_secs(40);
const REMOVE_AFTER: Duration = Duration::from_mins(10);
const STEPS: usize = 6;

type Set = BTreeSet<usize>;

#[derive(Clone, Debug)]
enum Step {
    Crash(Set),
    /// Cuts these members off from the balancer and the others.
    Cut(Set),
    Heal,
    Leave(usize),
    /// Gives a member another role, or drains it.
    SetRole(usize, Option<usize>),
    Start(usize),
    Forget(usize),
    RestartBalancer,
    MarkSynced,
    PassRemoveAfter,
}

/// `LIST_SEEDS=FIRST..END` selects other histories.
pub(super) fn seeds() -> Range<u64> {
    let range = env::var("LIST_SEEDS").unwrap_or_else(|_| "0..24".to_owned());
    let (first, end) = range.split_once("..").unwrap();
    first.parse().unwrap()..end.parse().unwrap()
}

/// SplitMix64.
pub(super) struct Dice(pub(super) u64);

impl Dice {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) >> 33).unwrap() % bound
    }

    pub(super) fn pick(&mut self, set: &Set) -> Option<usize> {
        set.iter().copied().nth(self.below(set.len().max(1)))
    }

    fn role(&mut self) -> Option<usize> {
        [Some(0), Some(0), Some(1), None]
            .into_iter()
            .nth(self.below(4))?
    }
}

/// What the operator knows.
#[derive(Debug, Default)]
struct Model {
    /// The members that run on the balancer's side, including itself.
    near: Set,
    /// The members that run behind the cut.
    far: Set,
    stopped: Set,
    /// The members of each role.
    roles: [Set; 2],
    /// The members that the balancer has lost as a minority, and the cluster's size before that.
    lost: Set,
    size: usize,
    is_minority: bool,
    /// Whether each pool has had a live member since the last of them was lost.
    has_survivor: [bool; 2],
    /// The same since the latest loss of any member, which is all that a restart keeps.
    has_saved_survivor: [bool; 2],
    has_removed: bool,
    /// The lost members that the member table has dropped.
    removed: Set,
}

impl Model {
    fn is_outnumbered(&self, absent: usize) -> bool {
        absent >= self.near.len() && self.size >= 2 * self.near.len()
    }

    fn lose(&mut self, members: &Set) {
        if !self.is_outnumbered(self.lost.len()) && 2 * members.len() >= self.near.len() {
            self.lost.clear();
            self.size = self.near.len();
        }
        self.near.retain(|it| !members.contains(it));
        if self.is_outnumbered(members.len() + (&self.lost - &self.removed).len()) {
            self.lost.extend(members);
            for (has_survivor, role) in self.has_survivor.iter_mut().zip(&self.roles) {
                *has_survivor &= members.is_disjoint(role);
            }
            self.has_saved_survivor = [false; 2];
            self.note_survivors(&self.near.clone());
        }
    }

    fn note_survivors(&mut self, members: &Set) {
        for (index, role) in self.roles.iter().enumerate() {
            self.has_survivor[index] |= !members.is_disjoint(role);
            self.has_saved_survivor[index] |= !members.is_disjoint(role);
        }
    }

    fn drop_lost(&mut self, members: &Set) {
        self.is_minority &= self.lost.is_disjoint(members);
        self.lost.retain(|it| !members.contains(it));
    }

    fn arrive(&mut self, members: &Set) {
        self.near.extend(members);
        self.removed.retain(|it| !members.contains(it));
        self.note_survivors(members);
        self.drop_lost(members);
    }

    fn settle(&mut self) {
        self.is_minority &= !self.lost.is_subset(&self.removed) && self.near.len() <= self.size;
        self.is_minority |= self.is_outnumbered(self.lost.len());
        if !self.is_minority {
            self.lost = &self.lost - &self.removed;
        }
    }

    fn pools(&self) -> impl Iterator<Item = Set> {
        (self.roles.iter().zip(self.has_survivor)).map(|(role, has_survivor)| {
            let lost = role & &self.lost;
            match self.is_minority && !has_survivor && role.is_disjoint(&self.near) {
                true if lost.is_subset(&self.removed) => lost,
                true => &lost - &self.removed,
                false => role & &self.near,
            }
        })
    }

    fn draw(&self, dice: &mut Dice) -> Option<Step> {
        let peers = &self.near - &Set::from([0]);
        let share = 1 + dice.below(4);
        let group: Set = (peers.iter().copied())
            .filter(|_| dice.below(4) < share)
            .collect();
        Some(match dice.below(14) {
            0..=1 if !group.is_empty() => Step::Crash(group),
            2..=4 if !group.is_empty() && self.far.is_empty() => Step::Cut(group),
            5 if !self.far.is_empty() => Step::Heal,
            6 => Step::Leave(dice.pick(&peers)?),
            7..=8 => Step::SetRole(dice.pick(&self.near)?, dice.role()),
            9 => Step::Start(dice.pick(&self.stopped)?),
            10 => Step::Forget(dice.pick(&self.lost)?),
            // Once the cluster has removed a member, it cannot say whether an operator did that.
            11 if !self.has_removed => Step::RestartBalancer,
            12 if dice.below(3) == 0 => Step::MarkSynced,
            13 if !self.has_removed => Step::PassRemoveAfter,
            _ => return None,
        })
    }
}

struct History {
    cluster: Cluster,
    model: Model,
    judge: Judge,
    started: Instant,
    /// What the balancer's rules have received last.
    pools: [Set; 2],
    /// Whether each pool is reported as failing open.
    alerts: [bool; 2],
    steps: Vec<Step>,
}

impl History {
    fn new(seed: u64, dice: &mut Dice) -> Self {
        let roles = Vec::from_iter((0..=dice.below(10)).map(|_| dice.role()));
        Self::with_roles(seed, &roles)
    }

    /// The backends have the numbers after those of the other members.
    fn with_backends(others: usize, backends: usize) -> Self {
        Self::with_roles(0, &[vec![None; others], vec![Some(0); backends]].concat())
    }

    fn with_roles(seed: u64, roles: &[Option<usize>]) -> Self {
        let members = roles.len();
        let cluster = Cluster::of(members)
            .seed(seed)
            .seeds(0..members)
            .config(|config| config.remove_after = REMOVE_AFTER)
            .form();
        let started = Instant::now();
        let mut history = Self {
            judge: Judge::new(started + cluster.now(), cluster.config()),
            model: Model {
                near: cluster.numbers().collect(),
                ..Model::default()
            },
            cluster,
            started,
            pools: Default::default(),
            alerts: [false; 2],
            steps: Vec::new(),
        };
        for (member, role) in roles.iter().enumerate() {
            history.set_role(member, *role);
        }
        history.pass(STEP_TIME / 4, |_| ());
        history
    }

    fn set_role(&mut self, member: usize, role: Option<usize>) {
        self.cluster.unset(member, "role");
        for (index, (members, name)) in self.model.roles.iter_mut().zip(ROLES).enumerate() {
            members.remove(&member);
            if role == Some(index) {
                members.insert(member);
                self.cluster.set(member, "role", name);
            }
        }
    }

    fn start(&mut self, member: usize) {
        self.cluster.start(member);
        let role = self.model.roles.iter().position(|it| it.contains(&member));
        self.set_role(member, role);
    }

    fn pass(&mut self, time: Duration, mut check: impl FnMut(&Self)) {
        let end = self.cluster.now() + time;
        while self.cluster.now() < end {
            self.cluster.pass(SAMPLE_PERIOD);
            self.sample();
            check(self);
        }
    }

    fn sample(&mut self) {
        let node = self.cluster.node(0);
        let mut facts = self.judge.sample(self.started + self.cluster.now(), node);
        facts.expects_peers = self.judge.is_searching() && self.cluster.numbers().count() > 1;
        self.judge.handle_facts(&facts);
        for ((pool, alert), role) in self.pools.iter_mut().zip(&mut self.alerts).zip(ROLES) {
            let up = MemberFilter::up().attribute("role", role);
            let live = node.members().filter(|it| up.matches(it));
            let live = live.map(|it| it.snapshot()).collect();
            let filter = move |it: &MemberSnapshot| it.attribute_str("role") == Some(role);
            if let Ok(list) = self.judge.members(&facts, &filter, live) {
                *pool = (list.members.iter())
                    .map(|it| self.cluster.number(it.id))
                    .collect();
                *alert = list.has_failed_open;
            }
        }
    }

    fn apply(&mut self, step: &Step) {
        match step {
            Step::Crash(members) => {
                members.iter().for_each(|it| self.cluster.crash(*it));
                self.model.stopped.extend(members);
                self.model.lose(members);
            }
            Step::Cut(members) => {
                self.cluster.cut_off(members.iter().copied());
                self.model.far.clone_from(members);
                self.model.lose(members);
            }
            Step::Heal => {
                self.cluster.heal();
                let far = std::mem::take(&mut self.model.far);
                self.model.arrive(&far);
            }
            Step::Leave(member) => {
                self.cluster.leave(*member);
                self.pass(STEP_TIME / 4, |_| ());
                self.cluster.crash(*member);
                self.model.near.remove(member);
                self.model.stopped.insert(*member);
            }
            Step::SetRole(member, role) => self.set_role(*member, *role),
            Step::Start(member) => {
                self.start(*member);
                self.model.stopped.remove(member);
                self.model.arrive(&Set::from([*member]));
            }
            Step::Forget(member) => {
                let id = self.cluster.id(*member);
                for agent in &self.model.near {
                    // It may have been removed already.
                    let _ = self.cluster.ask(*agent, Command::Forget { id });
                }
                self.judge.losses.forget(id);
                self.model.drop_lost(&Set::from([*member]));
            }
            Step::RestartBalancer => {
                let saved = serde_json::to_string(&self.judge.to_save().unwrap_or_default());
                self.cluster.crash(0);
                self.start(0);
                let now = self.started + self.cluster.now();
                self.judge = Judge::new(now, self.cluster.config());
                let saved = serde_json::from_str(&saved.unwrap()).unwrap();
                self.judge.restore(saved, false);
                self.model.has_survivor = self.model.has_saved_survivor;
                self.model.note_survivors(&self.model.near.clone());
                if !self.model.is_minority {
                    self.model.lost.clear();
                }
            }
            Step::MarkSynced => {
                self.cluster.command(0, Command::MarkSynced);
                self.judge.confirm();
                self.model.lost.clear();
            }
            Step::PassRemoveAfter => {
                self.model.has_removed = true;
                self.model.removed = self.model.lost.clone();
                let before = self.pools.clone();
                self.pass(REMOVE_AFTER, |it| {
                    assert_eq!(it.pools, before, "{:?}", it.steps)
                });
            }
        }
    }

    fn run(&mut self, step: Step) {
        let before = self.pools.clone();
        self.steps.push(step.clone());
        self.apply(&step);
        self.model.settle();
        let expected: Vec<Set> = self.model.pools().collect();
        let is_alone = self.model.near.len() == 1;
        // Balancers that are cut off together see their pools shrink before they are restored.
        let may_shrink = matches!(step, Step::Crash(_) | Step::Cut(_)) && !is_alone;
        self.pass(STEP_TIME, |it| {
            for ((pool, before), expected) in it.pools.iter().zip(&before).zip(&expected) {
                let stays = may_shrink || (before & expected).is_subset(pool);
                assert!(stays, "{before:?} shrank to {pool:?}: {:?}", it.steps);
            }
        });
        assert_eq!(self.pools.as_slice(), expected, "{:?}", self.steps);
        let is_down = |pool: &Set| !pool.is_empty() && pool.is_disjoint(&self.model.near);
        let alerts = self.pools.each_ref().map(is_down);
        assert_eq!(self.alerts, alerts, "{:?}", self.steps);
    }
}

#[test]
#[ignore = "long"]
fn a_pool_that_has_failed_open_drops_a_member_that_is_no_longer_admitted() {
    let mut histories = (0..).map(|seed| History::new(seed, &mut Dice(seed)));
    let mut history = histories.find(|it| it.model.near.len() >= 3).unwrap();
    let backends: Set = history.cluster.numbers().skip(1).collect();
    history.run(Step::SetRole(0, None));
    for member in &backends {
        history.run(Step::SetRole(*member, Some(0)));
    }
    history.run(Step::Crash(backends.clone()));
    assert_eq!(history.pools[0], backends);

    let (mut admit, excluded) = (Admission::everybody(), history.cluster.id(1));
    let members = history.cluster.node(0).members();
    for member in members.filter(|it| it.id() != excluded) {
        admit.allow_name(&member.name());
    }
    history.cluster.command(0, Command::set_admission(admit));
    history.pass(SAMPLE_PERIOD, |_| ());
    assert_eq!(history.pools[0], &backends - &Set::from([1]));
}

#[test]
fn a_pool_fails_open_with_the_members_of_every_loss() {
    let mut history = History::with_backends(2, 6);
    history.run(Step::Cut((3..8).collect()));
    history.run(Step::Crash([2].into()));
    assert_eq!(history.pools[0], (2..8).collect());
}

#[test]
#[ignore = "long"]
fn a_pool_fails_open_again_after_a_backend_has_returned_for_a_while() {
    for backends in [2, 3, 6] {
        let mut history = History::with_backends(2, backends);
        history.run(Step::Crash((2..2 + backends).collect()));
        history.run(Step::Start(2));
        history.run(Step::Crash([2].into()));
        assert_eq!(history.pools[0].len(), backends);
    }
}

#[test]
#[ignore = "long"]
fn removed_backends_are_listed_only_if_the_pool_has_no_other_lost_member() {
    let mut history = History::with_backends(2, 6);
    history.run(Step::Crash((4..8).collect()));
    history.run(Step::PassRemoveAfter);
    history.run(Step::Cut([2, 3].into()));
    assert_eq!(history.pools[0], [2, 3].into());
    history.apply(&Step::Heal);
    history.pass(STEP_TIME, |it| assert_eq!(it.pools[0], [2, 3].into()));

    let mut history = History::with_backends(2, 3);
    history.run(Step::Cut((2..5).collect()));
    history.run(Step::PassRemoveAfter);
    history.run(Step::Crash([1].into()));
    assert_eq!(history.pools[0], (2..5).collect());
}

#[test]
#[ignore = "long"]
fn a_restart_before_the_removal_brings_no_removed_backend_back() {
    let mut history = History::with_backends(2, 6);
    history.run(Step::Crash((4..8).collect()));
    history.pass(REMOVE_AFTER / 2, |_| ());
    history.run(Step::RestartBalancer);
    history.pass(REMOVE_AFTER / 2, |_| ());
    history.apply(&Step::Cut([2, 3].into()));
    history.pass(STEP_TIME, |_| ());
    assert_eq!(history.pools[0], [2, 3].into());
}

#[test]
#[ignore = "long"]
fn a_pool_of_removed_backends_does_not_shrink_while_they_return() {
    let mut history = History::with_backends(3, 4);
    history.run(Step::Cut((3..7).collect()));
    history.run(Step::PassRemoveAfter);
    history.run(Step::Crash([1].into()));
    history.cluster.heal();
    (4..7).for_each(|it| history.cluster.pause(it));
    while history.cluster.status(0, 3) != Some(Status::Up) {
        history.pass(SAMPLE_PERIOD, |it| {
            assert_eq!(it.pools[0], (3..7).collect())
        });
        assert!(history.cluster.now() < 2 * REMOVE_AFTER);
    }
}

#[test]
#[ignore = "long"]
fn a_pool_that_was_emptied_on_purpose_ignores_the_loss_of_other_members() {
    for (step, other) in [
        (Step::Leave(3), 2),
        (Step::SetRole(3, None), 2),
        (Step::SetRole(3, None), 3),
    ] {
        let mut history = History::with_backends(3, 6);
        history.run(Step::Crash((4..9).collect()));
        history.run(step);
        history.run(Step::Crash([other].into()));
        assert_eq!(history.pools[0], Set::new());
    }
}

#[test]
#[ignore = "long"]
fn a_backend_that_left_earlier_does_not_keep_a_pool_from_failing_open() {
    let mut history = History::with_backends(3, 7);
    history.run(Step::Cut((5..10).collect()));
    for step in [
        Step::Leave(3),
        Step::Crash([4].into()),
        Step::Crash([2].into()),
        Step::RestartBalancer,
    ] {
        history.run(step);
        assert!(history.pools[0].contains(&4));
    }
}

#[test]
#[ignore = "long"]
fn a_pool_stays_open_when_its_latest_loss_is_forgotten_or_returns_drained() {
    for steps in [
        vec![Step::Forget(4)],
        vec![Step::SetRole(4, None), Step::Start(4)],
    ] {
        let mut history = History::with_backends(3, 9);
        history.run(Step::Cut((5..12).collect()));
        history.run(Step::Leave(3));
        history.run(Step::Crash([4].into()));
        for step in steps {
            match step {
                // The member is stopped, so only the model can take its role.
                Step::SetRole(member, _) => history.model.roles[0].retain(|it| *it != member),
                step => history.run(step),
            }
        }
        assert_eq!(history.pools[0], (5..12).collect());
    }
}

#[test]
#[ignore = "long"]
fn a_minority_ends_once_more_members_are_up_than_before_it() {
    let mut history = History::with_backends(5, 2);
    (1..5).for_each(|it| history.run(Step::Leave(it)));
    history.run(Step::Crash([5, 6].into()));
    history.run(Step::Start(1));
    history.run(Step::Start(2));
    assert_eq!(history.pools[0], [5, 6].into());
    // A rolling restart of the larger cluster does not bring the minority back.
    for step in [Step::Start(3), Step::Leave(3)] {
        history.run(step);
        assert_eq!(history.pools[0], Set::new());
    }
}

#[test]
fn a_stall_does_not_bring_back_a_backend_that_has_just_crashed() {
    let mut history = History::with_backends(1, 3);
    history.cluster.crash(1);
    history.pass(Duration::from_secs(6), |_| ());
    history.cluster.cut_off([0]);
    history.pass(Duration::from_secs(7), |it| {
        assert_eq!(it.pools[0], [2, 3].into());
    });
}

#[test]
#[ignore = "long"]
fn a_visitor_never_empties_a_pool() {
    let mut history = History::with_backends(3, 2);
    history.run(Step::Leave(2));
    history.run(Step::Cut([3, 4].into()));
    for step in [
        Step::Start(2),
        Step::Leave(2),
        Step::Start(2),
        Step::Crash([2].into()),
    ] {
        history.run(step);
        assert_eq!(history.pools[0], [3, 4].into());
    }
}

#[test]
fn a_later_minority_does_not_list_backends_that_were_replaced() {
    let mut history = History::with_backends(1, 2);
    history.run(Step::Leave(2));
    history.run(Step::Crash([1].into()));
    history.run(Step::Start(2));
    history.run(Step::Cut([2].into()));
    assert_eq!(history.pools[0], [2].into());
}

#[test]
fn a_pool_drops_a_backend_for_good_once_a_live_member_has_its_address() {
    let mut history = History::with_backends(2, 4);
    let cluster = &history.cluster;
    let addresses = [2, 1].map(|it| cluster.node(0).member(cluster.id(it)).unwrap().address());
    history.run(Step::Crash((2..6).collect()));
    for address in addresses {
        history.cluster.command(1, Command::SetAddress { address });
        history.pass(STEP_TIME / 8, |_| ());
        assert_eq!(history.pools[0], (3..6).collect());
    }
}

#[test]
fn the_separate_losses_that_release_0_8_saved_are_merged() {
    let mut history = History::with_backends(2, 3);
    history.run(Step::Crash((2..5).collect()));
    let loss = |lost: &[usize], survivors: &[usize]| {
        let cluster = &history.cluster;
        let member = |it: &usize| cluster.node(0).member(cluster.id(*it)).unwrap().snapshot();
        let lost = lost
            .iter()
            .map(member)
            .map(|it| (it.id, json!({ "member": it })));
        let survivors = Vec::from_iter(survivors.iter().map(member));
        json!({ "lost": BTreeMap::from_iter(lost), "survivors": survivors, "is_minority": true })
    };
    let saved = json!({ "losses": [loss(&[2, 3], &[0, 1, 4]), loss(&[4], &[0, 1])] });
    history.judge.losses.clear();
    let saved = serde_json::from_str(&saved.to_string()).unwrap();
    history.judge.restore(saved, false);
    history.run(Step::Forget(2));
    assert_eq!(history.pools[0], [3, 4].into());
}

#[test]
#[ignore = "long"]
fn pools_follow_every_change_and_fail_open_only_if_a_loss_emptied_them() {
    let mut open_pools = 0;
    for seed in seeds() {
        println!("seed {seed}");
        let mut dice = Dice(seed);
        let mut history = History::new(seed, &mut dice);
        while history.steps.len() < STEPS {
            let Some(step) = history.model.draw(&mut dice) else {
                continue;
            };
            // A balancer that restarts alone withholds its lists, which other tests cover.
            if matches!(step, Step::RestartBalancer) && history.model.near.len() == 1 {
                continue;
            }
            history.run(step);
            open_pools += history.alerts.iter().filter(|it| **it).count();
        }
    }
    assert!(open_pools > 0, "no pool failed open");
}
