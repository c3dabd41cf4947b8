//! A property test of member lists in a cluster with several datacenters and earlier deaths.
//!
//! The backends are in remote sites. After each step, a model that knows only the steps says what
//! the balancer's pool must contain, and what it must never contain on the way there.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use conformance::testkit::{Cluster, SECOND};
use gossip_mio::gossip_core::{Command, MemberSnapshot, Status};
use gossip_net::MemberFilter;

use super::histories::{Dice, seeds};
use super::judge::{Judge, Saved};

const SAMPLE_PERIOD: Duration = Duration::from_millis(250);
/// Longer than detection, and than the recovery of a site.
const STEP_TIME: Duration = Duration::from_secs(30);
/// Longer than detection, but so short that the next verdict belongs to the same loss.
const CRASH_TIME: Duration = Duration::from_secs(12);
const STEPS: usize = 8;
/// The number of members of each site that are no backends. They come first.
const GATEWAYS: usize = 2;

type Set = BTreeSet<usize>;

#[derive(Clone, Copy, Debug)]
enum Step {
    Crash(usize),
    Leave(usize),
    Start(usize),
    /// Cuts the link of a site.
    Cut(usize),
    /// Cuts only the gateways of a site off, from its other members too.
    LoseGateways(usize),
    Heal,
    Forget(usize),
    MarkSynced,
    RestartWithStore,
    RestartWithoutStore,
}

struct History {
    cluster: Cluster,
    /// The members of each site. The balancer is in the first.
    sites: Vec<Vec<usize>>,
    has_firewall: bool,
    balancer: usize,
    judge: Judge,
    started: Instant,
    /// What the balancer's rule has received last.
    pool: Set,
    is_alerting: bool,
    steps: Vec<Step>,

    backends: Set,
    running: Set,
    /// The members of the site that is unreachable.
    far: Set,
    /// The backends that were up just before that site was lost.
    lost: Set,
    /// The earlier deaths there, if the balancer has started since and cannot recognise them.
    unknown: Set,
}

impl History {
    /// The balancer is a gateway if its position in the first site is below `GATEWAYS`.
    fn new(seed: u64, sizes: &[usize], has_firewall: bool, position: usize) -> Self {
        let mut sites = vec![Vec::new(); sizes.len()];
        let mut members = 0;
        for round in 0..*sizes.iter().max().unwrap() {
            for (site, _) in sites.iter_mut().zip(sizes).filter(|it| round < *it.1) {
                site.push(members);
                members += 1;
            }
        }
        let mut options = Cluster::of(members).seed(seed).datacenters(sizes);
        if has_firewall {
            options = options.gateways(0..GATEWAYS * sizes.len());
        } else {
            options = options.seeds(0..GATEWAYS * sizes.len());
        }
        let cluster = options.form();
        let started = Instant::now();
        let backends = sites[1..].iter().flat_map(|site| &site[GATEWAYS..]);
        let backends: Set = backends.copied().collect();
        let mut history = Self {
            judge: Judge::new(started + cluster.now(), cluster.config()),
            balancer: sites[0][position],
            cluster,
            sites,
            has_firewall,
            started,
            pool: Set::new(),
            is_alerting: false,
            steps: Vec::new(),
            running: backends.clone(),
            backends,
            far: Set::new(),
            lost: Set::new(),
            unknown: Set::new(),
        };
        history.pass(5 * SECOND, |_| ());
        history
    }

    fn draw(&self, dice: &mut Dice) -> Option<Step> {
        let site = 1 + dice.below(self.sites.len() - 1);
        let is_whole = self.far.is_empty();
        let stopped = &(&self.backends - &self.running) - &self.far;
        Some(match dice.below(16) {
            0..=4 => Step::Crash(dice.pick(&self.running)?),
            5 => Step::Leave(dice.pick(&(&self.running - &self.far))?),
            6 => Step::Start(dice.pick(&stopped)?),
            7..=9 if is_whole => Step::Cut(site),
            10 if is_whole && self.has_firewall => Step::LoseGateways(site),
            11..=12 if !is_whole => Step::Heal,
            13 => Step::RestartWithStore,
            14 => Step::RestartWithoutStore,
            _ => return None,
        })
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
        let node = self.cluster.node(self.balancer);
        let mut facts = self.judge.sample(self.started + self.cluster.now(), node);
        facts.expects_peers = self.judge.is_searching();
        self.judge.handle_facts(&facts);
        let ids = Vec::from_iter(self.backends.iter().map(|it| self.cluster.id(*it)));
        let filter = move |it: &MemberSnapshot| ids.contains(&it.id);
        let up = MemberFilter::up();
        let live = node.members().filter(|it| up.matches(it));
        let live = live.map(|it| it.snapshot()).filter(&filter).collect();
        if let Ok(list) = self.judge.members(&facts, &filter, live) {
            let members = list.members.iter();
            self.pool = members.map(|it| self.cluster.number(it.id)).collect();
            self.is_alerting = list.has_failed_open;
        }
    }

    fn lose(&mut self, site: usize) {
        self.far = self.sites[site].iter().copied().collect();
        self.lost = &self.running & &self.far;
    }

    fn restart(&mut self, saved: Saved) {
        self.cluster.crash(self.balancer);
        self.cluster.start(self.balancer);
        let now = self.started + self.cluster.now();
        self.judge = Judge::new(now, self.cluster.config());
        self.judge.restore(saved, false);
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Crash(member) => {
                self.cluster.crash(member);
                self.running.remove(&member);
            }
            Step::Leave(member) => {
                self.cluster.leave(member);
                self.pass(5 * SECOND, |_| ());
                self.cluster.crash(member);
                self.running.remove(&member);
            }
            Step::Start(member) => {
                self.cluster.start(member);
                self.running.insert(member);
            }
            Step::Cut(site) => {
                self.cluster.cut_off(self.sites[site].clone());
                self.lose(site);
            }
            Step::LoseGateways(site) => {
                self.cluster.isolate(self.sites[site][..GATEWAYS].to_vec());
                self.lose(site);
            }
            Step::Heal => {
                self.cluster.heal();
                self.far.clear();
                self.lost.clear();
                self.unknown.clear();
            }
            Step::Forget(member) => {
                // Only the member table learns of it, as when another agent gets the command.
                let id = self.cluster.id(member);
                self.cluster.command(self.balancer, Command::Forget { id });
                self.lost.remove(&member);
            }
            Step::MarkSynced => {
                self.judge.confirm();
                self.lost.clear();
            }
            Step::RestartWithStore => {
                let saved = serde_json::to_string(&self.judge.to_save().unwrap_or_default());
                self.restart(serde_json::from_str(&saved.unwrap()).unwrap());
            }
            Step::RestartWithoutStore => {
                self.restart(Saved::default());
                self.unknown = &self.far & &self.backends;
            }
        }
    }

    /// The backends that the pool must have, and those that it may have.
    fn expected(&self) -> (Set, Set) {
        let live = &self.running - &self.far;
        if live.is_empty() {
            (self.lost.clone(), &self.lost | &self.unknown)
        } else {
            (live.clone(), live)
        }
    }

    fn run(&mut self, step: Step) {
        let before = self.pool.clone();
        let candidates = &(&self.lost | &self.unknown) | &before;
        self.steps.push(step);
        self.apply(step);
        let (required, allowed) = self.expected();
        let candidates = &(&candidates | &allowed) | &(&self.lost | &self.unknown);
        // The verdicts of an outage come one by one, so the pool shrinks before it fails open.
        let may_empty = matches!(step, Step::Cut(_) | Step::LoseGateways(_));
        let working = &(&before & &required) & &self.running;
        let is_crash = matches!(step, Step::Crash(_));
        self.pass(if is_crash { CRASH_TIME } else { STEP_TIME }, |it| {
            let Self { pool, steps, .. } = it;
            assert!(pool.is_subset(&candidates), "{pool:?} has dead: {steps:?}");
            let works = may_empty || working.is_empty() || !pool.is_disjoint(&it.running);
            assert!(works, "{before:?} became {pool:?}: {steps:?}");
        });
        let Self { pool, steps, .. } = &*self;
        let is_right = required.is_subset(pool) && pool.is_subset(&allowed);
        assert!(is_right, "{pool:?} instead of {required:?}: {steps:?}");
        let is_down = !pool.is_empty() && pool.is_subset(&self.far);
        assert_eq!(self.is_alerting, is_down, "{steps:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_majority_keeps_a_remote_backend_through_the_heal_and_drops_a_dead_one() {
    for position in [0, GATEWAYS] {
        let mut history = History::new(0, &[5, 4], true, position);
        for step in [Step::Cut(1), Step::Crash(7)] {
            history.run(step);
            assert_eq!(history.pool, [5, 7].into());
        }
        assert_eq!(
            history.cluster.status(history.balancer, 5),
            Some(Status::Down)
        );
        history.run(Step::Heal);
        assert_eq!(history.pool, [5].into());
        // The site is reachable, so the verdict applies.
        history.run(Step::Crash(5));
        assert_eq!(history.pool, Set::new());
    }
}

#[test]
#[ignore = "long"]
fn an_operator_can_drop_the_members_of_an_unreachable_site() {
    let mut history = History::new(0, &[5, 4], true, GATEWAYS);
    history.run(Step::Cut(1));
    history.run(Step::Forget(7));
    assert_eq!(history.pool, [5].into());
    history.run(Step::MarkSynced);
    assert_eq!(history.pool, Set::new());

    // The confirmation does not cover the next outage.
    history.run(Step::Heal);
    history.pass(STEP_TIME, |_| ());
    history.run(Step::Cut(1));
    assert_eq!(history.pool, [5, 7].into());
}

#[test]
#[ignore = "long"]
fn an_outage_does_not_refill_a_pool_whose_backends_have_just_died() {
    for sizes in [[7, 4], [3, 4]] {
        let mut history = History::new(0, &sizes, true, GATEWAYS);
        for backend in history.backends.clone() {
            history.run(Step::Crash(backend));
        }
        history.run(Step::LoseGateways(1));
        history.run(Step::RestartWithStore);
        assert_eq!(history.pool, Set::new());
    }
}

#[test]
#[ignore = "long"]
fn a_store_from_an_earlier_outage_does_not_hide_newer_backends() {
    let mut history = History::new(0, &[5, 4], true, GATEWAYS);
    history.run(Step::Leave(7));
    history.run(Step::Cut(1));
    let saved = history.judge.to_save().unwrap();
    for step in [Step::Heal, Step::Start(7), Step::Leave(5), Step::Cut(1)] {
        history.run(step);
    }
    history.restart(saved);
    history.pass(STEP_TIME, |it| assert_eq!(it.pool, [7].into()));
}

#[test]
#[ignore = "long"]
fn a_new_agent_lists_no_dead_backend_of_a_reachable_site() {
    let mut history = History::new(0, &[4, 32], true, GATEWAYS);
    for backend in history.backends.clone().into_iter().skip(6) {
        history.apply(Step::Crash(backend));
        history.pass(2 * SECOND, |_| ());
    }
    history.pass(2 * STEP_TIME, |_| ());
    history.judge.confirm();
    history.pass(SECOND, |_| ());
    assert_eq!(history.pool, history.running);
    history.run(Step::RestartWithoutStore);
}

#[test]
#[ignore = "long"]
fn a_pool_keeps_the_backends_that_were_up_just_before_an_outage() {
    let mut outages_after_deaths = 0;
    for seed in seeds() {
        println!("seed {seed}");
        let mut dice = Dice(seed);
        // An outage leaves the balancer in a majority, in a minority, or beside another site.
        let sizes: &[usize] = [&[8, 6][..], &[3, 6], &[8, 5, 4]][dice.below(3)];
        let has_firewall = dice.below(3) > 0;
        let mut history = History::new(seed, sizes, has_firewall, GATEWAYS * dice.below(2));
        while history.steps.len() < STEPS {
            let Some(step) = history.draw(&mut dice) else {
                continue;
            };
            history.run(step);
            let has_deaths = history.lost != &history.far & &history.backends;
            outages_after_deaths += usize::from(history.is_alerting && has_deaths);
        }
    }
    assert!(outages_after_deaths > 0, "no outage followed a death");
}
