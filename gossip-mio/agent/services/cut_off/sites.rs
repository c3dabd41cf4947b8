//! The members of unreachable datacenters, which stay in a list that would otherwise be empty.
//!
//! A WAN outage leaves the larger site in a majority, so [`losses`](super::losses) does not cover
//! it. The member table keeps every member of an unreachable datacenter (rule D9), so nothing needs
//! to be saved, and leaves and `forget` apply by themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{Member, MemberSnapshot, Node, NodeId, Status};

use super::losses::{Filter, RETURN_INTERVALS, has_failed, is_up};

/// How long an empty list waits for its members after the first member of their datacenter has
/// returned, in gossip intervals. A member without a route may need twelve (rule D11).
const RECOVERY_INTERVALS: u32 = 15;

/// Another datacenter in which no member is up, or whose first member has just returned.
#[derive(Debug, Default)]
struct LostSite {
    /// Those that are down or joining, and those that have returned since.
    members: BTreeMap<NodeId, MemberSnapshot>,
    returned_at: Option<Instant>,
    /// Whether the operator has declared its members gone.
    is_accepted: bool,
}

#[derive(Debug)]
pub(super) struct LostSites {
    return_time: Duration,
    recovery_time: Duration,
    sites: BTreeMap<String, LostSite>,
}

fn site_of<'a>(member: &'a Member<'_>) -> &'a str {
    member.datacenter().unwrap_or_default()
}

impl LostSites {
    pub(super) fn new(interval: Duration) -> Self {
        // Sampling does not shrink with the interval.
        let interval = interval.max(Duration::from_secs(1));
        Self {
            return_time: interval * RETURN_INTERVALS,
            recovery_time: interval * RECOVERY_INTERVALS,
            sites: BTreeMap::new(),
        }
    }

    /// Samples the member table. O(members).
    pub(super) fn observe(&mut self, now: Instant, node: &Node) {
        if self.sites.is_empty() && !node.members().any(|it| has_failed(&it)) {
            return;
        }
        let members = Vec::from_iter(node.members());
        let present = (members.iter()).filter(|it| is_up(it) || it.id() == node.id());
        let reachable = BTreeSet::from_iter(present.clone().map(site_of));
        let taken = BTreeSet::from_iter(present.map(Member::address));
        let failed = BTreeSet::from_iter(members.iter().filter(|it| has_failed(it)).map(site_of));
        for name in failed.difference(&reachable) {
            let site = self.sites.entry((*name).to_owned()).or_default();
            site.returned_at = None;
        }
        self.sites.retain(|name, site| {
            if !reachable.contains(name.as_str()) {
                return true;
            }
            let returned_at = *site.returned_at.get_or_insert(now);
            !site.is_accepted && now < returned_at + self.recovery_time
        });
        for (name, site) in &mut self.sites {
            let mut known = mem::take(&mut site.members);
            for member in members.iter().filter(|it| site_of(it) == name) {
                let known = known.remove(&member.id());
                let is_absent = has_failed(member) || member.status() == Status::Joining;
                let is_lost = is_absent && !taken.contains(&member.address());
                let is_kept = match known {
                    Some(_) => is_lost || is_up(member),
                    None => is_lost && site.returned_at.is_none(),
                };
                if !is_kept {
                    continue;
                }
                // The attributes of a member that is restarting may still be incomplete.
                let is_current = |it: &MemberSnapshot| {
                    member.status() == Status::Joining
                        || (it.generation, it.frontier) == (member.generation(), member.frontier())
                };
                let snapshot = known
                    .filter(is_current)
                    .unwrap_or_else(|| member.snapshot());
                site.members.insert(member.id(), snapshot);
            }
        }
        self.sites.retain(|_, site| !site.members.is_empty());
    }

    /// The members to add to a list. `live` are those of its members that are up.
    pub(super) fn kept(
        &self,
        now: Instant,
        filter: &Filter,
        live: &[NodeId],
    ) -> Vec<MemberSnapshot> {
        // The first backend that returns should not get the load of all.
        let is_returning = |id: &NodeId| {
            self.sites.values().any(|site| {
                let is_early = site
                    .returned_at
                    .is_none_or(|at| now < at + self.return_time);
                is_early && site.members.contains_key(id)
            })
        };
        if !live.iter().all(is_returning) {
            return Vec::new();
        }
        let sites = self.sites.values().filter(|site| !site.is_accepted);
        let members = sites.flat_map(|site| site.members.values());
        members.filter(|it| filter(it)).cloned().collect()
    }

    /// Accepts the loss of each datacenter until one of its members returns.
    pub(super) fn accept(&mut self) {
        for site in self.sites.values_mut() {
            site.is_accepted = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use conformance::testkit::{Cluster, SECOND};
    use gossip_mio::gossip_core::Command;

    use super::super::judge::Judge;
    use super::*;

    /// The smaller site. Its gateways come first.
    const REMOTE: [usize; 4] = [1, 3, 5, 7];
    const BACKENDS: [usize; 2] = [5, 7];

    /// The pool of `BACKENDS` on one node of the larger site.
    struct Pool {
        cluster: Cluster,
        viewer: usize,
        judge: Judge,
        started: Instant,
    }

    impl Pool {
        /// Returns a pool during an outage of the link between the sites.
        fn in_outage(viewer: usize) -> Self {
            let cluster = Cluster::of(9).datacenters(&[5, 4]).gateways(0..4).form();
            let started = Instant::now();
            let judge = Judge::new(started, cluster.config().interval);
            let mut pool = Self {
                cluster,
                viewer,
                judge,
                started,
            };
            assert_eq!(pool.after(5), BACKENDS);
            pool.cluster.cut_off(REMOTE);
            assert_eq!(pool.after(30), BACKENDS);
            assert_eq!(pool.cluster.status(viewer, 5), Some(Status::Down));
            pool
        }

        /// Lets a tenth of a second pass, and returns the list.
        fn step(&mut self) -> Vec<usize> {
            self.cluster.pass(SECOND / 10);
            let node = self.cluster.node(self.viewer);
            let facts = self.judge.sample(self.started + self.cluster.now(), node);
            self.judge.handle_facts(&facts);
            let ids = BACKENDS.map(|it| self.cluster.id(it));
            let filter = move |it: &MemberSnapshot| ids.contains(&it.id);
            let live = node.members().filter(is_up).map(|it| it.snapshot());
            let live = live.filter(filter).collect();
            let list = self.judge.members(&facts, &filter, live).unwrap();
            let mut numbers =
                Vec::from_iter(list.members.iter().map(|it| self.cluster.number(it.id)));
            numbers.sort_unstable();
            numbers
        }

        fn after(&mut self, seconds: u32) -> Vec<usize> {
            for _ in 0..10 * seconds {
                self.step();
            }
            self.step()
        }
    }

    #[test]
    fn a_majority_keeps_a_remote_backend_through_the_heal_and_drops_a_dead_one() {
        // A gateway, and a member behind it.
        for viewer in [0, 4] {
            let mut pool = Pool::in_outage(viewer);
            pool.cluster.crash(7);
            pool.cluster.heal();
            for _ in 0..400 {
                assert!(pool.step().contains(&5), "on {viewer}");
            }
            assert_eq!(pool.step(), [5]);
            // The site is reachable, so the verdict applies.
            pool.cluster.crash(5);
            assert!(pool.after(30).is_empty());
        }
    }

    #[test]
    fn an_operator_can_drop_the_members_of_an_unreachable_site() {
        let mut pool = Pool::in_outage(4);
        let id = pool.cluster.id(7);
        pool.cluster.command(4, Command::Forget { id });
        assert_eq!(pool.after(1), [5]);
        pool.judge.confirm();
        assert!(pool.after(30).is_empty());

        // The confirmation does not cover the next outage.
        pool.cluster.heal();
        assert_eq!(pool.after(60), BACKENDS);
        pool.cluster.cut_off(REMOTE);
        assert_eq!(pool.after(30), BACKENDS);
    }
}
