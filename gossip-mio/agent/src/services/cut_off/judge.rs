//! Decides, without I/O, what an agent may publish to mirrors, rules and discovery.
//!
//! An agent that is ready alone withholds its view while it expects members that it has not met.
//! From then on it always publishes, and [`Losses`] keeps a partition from emptying a list.

use std::fmt::{self, Display, Formatter};
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{Config, Member, MemberSnapshot, Node, Readiness, Status};
use serde::{Deserialize, Serialize};

use super::losses::{Filter, Losses, LostSet};

/// The gossip intervals in which peers find an agent that has restarted or reconnected.
const CONTACT_INTERVALS: u32 = 3;

/// The longest that an agent without seeds delays an empty state, whatever its interval. With
/// `bootstrap`, it is ready before its peers can have found it.
const MAX_START_DELAY: Duration = Duration::from_secs(3);

/// Why the agent does not publish its plain view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// The agent is joining, syncing or leaving.
    Unready,
    /// Peers may be about to make contact. This ends by itself.
    Settling,
    /// The agent expects other members, and has met none since it started.
    Unmet,
    /// A loss left the agent in a minority or took a datacenter, and a list has failed open.
    Lost,
}

impl Doubt {
    pub(crate) const fn reason(self) -> &'static str {
        match self {
            Self::Unready => "this agent is not part of a cluster",
            Self::Settling => "this agent is still learning the member list",
            Self::Unmet => {
                "this agent has not found its cluster since it started, so it withholds state from watches, rules or discovery"
            }
            Self::Lost => {
                "this agent has lost at least half of the members or a datacenter, so a pool or discovery keeps members that are down"
            }
        }
    }

    pub(crate) const fn remedy(self) -> &'static str {
        match self {
            Self::Unready => "gossip status shows why",
            Self::Settling => "retry in a few seconds",
            Self::Unmet | Self::Lost => {
                "check the network and the other members, or run gossip mark-synced if they are gone"
            }
        }
    }
}

impl Display for Doubt {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.reason(), self.remedy())
    }
}

/// The node at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    now: Instant,
    readiness: Readiness,
    is_synced: bool,
    pub(super) has_cluster_map: bool,
    has_keys: bool,
    /// Whether the seeds or the previous run name other members.
    pub(super) expects_peers: bool,
    /// Whether the node has the log of another member, which restarts the sync of a lone node.
    has_met_peer: bool,
    /// Whether a live member has not been reported as up. It may have died before this run.
    has_joining_peer: bool,
    has_live_peer: bool,
    /// Whether members went down, and none has answered since.
    is_unanswered: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Starting,
    /// Ready without the members that it expects.
    Unmet,
    /// Members appear one by one, so the first lists after `Unmet` are partial.
    Meeting {
        until: Instant,
    },
    /// It has found its cluster, or is one.
    Established,
}

/// What an agent with a store passes on to its next run.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Saved {
    is_confirmed: bool,
    losses: Vec<LostSet>,
}

#[derive(Debug)]
pub(super) struct Judge {
    phase: Phase,
    started: Instant,
    contact_time: Duration,
    /// The time after the start in which members find the agent, even if they pause.
    return_time: Duration,
    /// Whether the store provided the cluster's keys, which are about as recent as a consumer's copy.
    has_stored_map: bool,
    /// Whether the operator has declared the absent members gone, and none has appeared since.
    is_confirmed: bool,
    pub(super) losses: Losses,
}

impl Judge {
    pub(super) fn new(now: Instant, config: &Config) -> Self {
        let interval = config.interval;
        let contact_time = interval * CONTACT_INTERVALS;
        Self {
            phase: Phase::Starting,
            started: now,
            contact_time,
            return_time: contact_time + interval.mul_f64(config.acceptable_pause),
            has_stored_map: false,
            is_confirmed: false,
            losses: Losses::new(interval),
        }
    }

    pub(super) fn restore(&mut self, saved: Saved, has_stored_map: bool) {
        self.has_stored_map = has_stored_map;
        self.is_confirmed = saved.is_confirmed;
        self.losses.restore(saved.losses);
    }

    /// `None` if the next run needs nothing from this one.
    pub(super) fn to_save(&self) -> Option<Saved> {
        let losses = Vec::from_iter(self.losses.to_save());
        (self.is_confirmed || !losses.is_empty()).then_some(Saved {
            is_confirmed: self.is_confirmed,
            losses,
        })
    }

    /// Accepts the agent's view until it meets a member.
    pub(super) fn confirm(&mut self) {
        self.phase = Phase::Established;
        self.is_confirmed = true;
        self.losses.clear();
    }

    pub(super) const fn is_searching(&self) -> bool {
        matches!(self.phase, Phase::Starting | Phase::Unmet)
    }

    pub(super) fn is_unmet(&self) -> bool {
        self.phase == Phase::Unmet
    }

    /// Reads the node. The caller completes the facts, and passes them to [`Judge::handle_facts`].
    pub(super) fn sample(&mut self, now: Instant, node: &Node) -> Facts {
        self.losses.observe(now, node);
        let has_log = |one: Member<'_>| {
            one.up_since().is_some() || matches!(one.status(), Status::Leaving | Status::Left)
        };
        let others = || node.members().filter(|one| one.id() != node.id());
        let metrics = node.metrics();
        Facts {
            now,
            readiness: node.readiness(),
            is_synced: node.is_map_synced(),
            has_cluster_map: node.has_cluster_map(),
            has_keys: metrics.map_keys > 0,
            expects_peers: false,
            has_met_peer: others().any(has_log),
            has_joining_peer: others().any(|one| one.status() == Status::Joining),
            has_live_peer: metrics.live > 1,
            is_unanswered: node.unwitnessed_losses() > 0,
        }
    }

    /// Returns whether the confirmation of an earlier run has just taken effect.
    pub(super) fn handle_facts(&mut self, facts: &Facts) -> bool {
        if facts.has_live_peer && !facts.is_unanswered {
            self.is_confirmed = false;
        }
        if self.is_confirmed {
            self.losses.clear();
        }
        // The cluster may have returned while this agent was stopped, so its seeds get a chance.
        let is_due = facts.now >= self.started + self.contact_time;
        if self.is_confirmed && self.is_searching() && is_due {
            self.confirm();
            return true;
        }
        self.phase = self.next_phase(facts);
        // A peer that has restarted too does not know the lost members, but the roster does.
        if self.phase == Phase::Established && !facts.expects_peers {
            self.losses.on_table_learned();
        }
        false
    }

    fn next_phase(&self, facts: &Facts) -> Phase {
        let has_found = facts.is_synced && facts.has_met_peer;
        let is_ready = facts.readiness.is_ready();
        let is_alone = !facts.has_live_peer && !self.is_confirmed;
        match self.phase {
            Phase::Starting if has_found => Phase::Established,
            Phase::Unmet if has_found => Phase::Meeting {
                until: facts.now + self.contact_time,
            },
            Phase::Starting | Phase::Unmet if is_ready => match facts.expects_peers {
                true if is_alone => Phase::Unmet,
                false if !self.has_just_started(facts) => Phase::Established,
                _ => self.phase,
            },
            Phase::Meeting { until } if facts.now >= until => Phase::Established,
            phase => phase,
        }
    }

    fn has_just_started(&self, facts: &Facts) -> bool {
        facts.now < self.started + self.contact_time.min(MAX_START_DELAY)
    }

    /// Losing peers removes no key, so only the start matters. A local write does not end the
    /// doubt: a service that registers itself at boot would replace all others.
    pub(super) fn map(&self, facts: &Facts) -> Option<Doubt> {
        match self.phase {
            _ if self.has_stored_map && facts.has_cluster_map => None,
            _ if !facts.is_synced => Some(Doubt::Unready),
            Phase::Unmet => Some(Doubt::Unmet),
            Phase::Starting if facts.expects_peers || !facts.has_keys => Some(Doubt::Settling),
            _ => None,
        }
    }

    /// A store does not help here, because only the state of known members is visible.
    pub(super) fn member_state(&self, facts: &Facts) -> Option<Doubt> {
        if !facts.is_synced {
            return Some(Doubt::Unready);
        }
        self.table(facts).filter(|_| self.is_searching())
    }

    /// Why the member table may lack members that exist.
    fn table(&self, facts: &Facts) -> Option<Doubt> {
        match self.phase {
            _ if !facts.readiness.has_joined() => Some(Doubt::Unready),
            Phase::Unmet => Some(Doubt::Unmet),
            Phase::Meeting { .. } => Some(Doubt::Settling),
            Phase::Starting if facts.expects_peers && !facts.has_met_peer => Some(Doubt::Settling),
            Phase::Starting | Phase::Established => None,
        }
    }

    /// Whether a list would keep members that are down if it had none that is up.
    pub(super) fn would_fail_open(&self, filter: &Filter) -> bool {
        !self.losses.kept(filter, &[]).is_empty()
    }

    /// Completes a list of the live members that match a filter, and sorts it by name.
    pub(super) fn members(
        &self,
        facts: &Facts,
        filter: &Filter,
        mut members: Vec<MemberSnapshot>,
    ) -> Result<List, Doubt> {
        if let Some(doubt) = self.table(facts) {
            return Err(doubt);
        }
        let live: Vec<_> = members.iter().map(MemberSnapshot::id).collect();
        let kept = self.losses.kept(filter, &live);
        let has_failed_open = live.is_empty() && !kept.is_empty();
        members.extend(kept.into_iter().cloned());
        members.extend(self.losses.undecided().filter(|it| filter(it)).cloned());
        // The sort is stable, so the live copy of a member that has returned comes first.
        members.sort_by(|a, b| a.name.cmp(&b.name));
        members.dedup_by_key(|it| it.id);

        let may_meet_peer = self.phase == Phase::Starting && !facts.has_met_peer;
        // Peers that have just been learned are not reported as up yet.
        let may_come_up = facts.has_joining_peer && self.has_just_started(facts);
        // A store lets an agent join peers that have restarted too, and know no other member yet.
        let may_return = (facts.expects_peers || facts.has_joining_peer)
            && !self.is_confirmed
            && facts.now < self.started + self.return_time;
        let may_fill = may_meet_peer || may_come_up || may_return;
        if members.is_empty() && (may_fill || self.losses.awaits(filter)) {
            return Err(Doubt::Settling);
        }
        Ok(List {
            members,
            has_failed_open,
        })
    }
}

/// The members to publish.
#[derive(Debug)]
pub(super) struct List {
    pub(super) members: Vec<MemberSnapshot>,
    /// Whether all of them are down.
    pub(super) has_failed_open: bool,
}

#[cfg(test)]
mod tests {
    use super::Doubt::{Settling, Unmet, Unready};
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(1);
    const SERVED: [Option<Doubt>; 3] = [None; 3];

    struct Agent(Judge, Facts);

    impl Agent {
        fn bootstrapped(stored_keys: u64) -> Self {
            let facts = Facts {
                now: Instant::now(),
                readiness: Readiness::Ready,
                is_synced: true,
                has_cluster_map: true,
                has_keys: stored_keys > 0,
                expects_peers: true,
                has_met_peer: false,
                has_joining_peer: false,
                has_live_peer: false,
                is_unanswered: false,
            };
            let mut judge = Judge::new(facts.now, &Config::lan());
            judge.has_stored_map = facts.has_keys;
            Self(judge, facts)
        }

        fn restarted(&self) -> Self {
            let mut agent = Self::bootstrapped(0);
            agent.0.restore(self.0.to_save().unwrap_or_default(), false);
            agent
        }

        /// The doubts about the map, a list with members and an empty list.
        fn after(&mut self, change: impl FnOnce(&mut Facts)) -> [Option<Doubt>; 3] {
            let Self(judge, facts) = self;
            change(facts);
            judge.handle_facts(facts);
            let empty = judge.members(facts, &|_| true, Vec::new());
            [judge.map(facts), judge.table(facts), empty.err()]
        }

        fn meets_peer(&mut self) -> [Option<Doubt>; 3] {
            self.after(|it| (it.has_met_peer, it.has_live_peer) = (true, true))
        }

        fn waits(&mut self) -> [Option<Doubt>; 3] {
            self.after(|it| it.now += INTERVAL * CONTACT_INTERVALS)
        }
    }

    #[test]
    fn a_lone_bootstrap_node_serves_only_a_stored_map() {
        assert_eq!(
            Agent::bootstrapped(1).waits(),
            [None, Some(Unmet), Some(Unmet)]
        );
        let mut agent = Agent::bootstrapped(0);
        assert_eq!(agent.waits(), [Some(Unmet); 3]);
        assert_eq!(agent.after(|it| it.has_keys = true), [Some(Unmet); 3]);
        assert_eq!(agent.meets_peer(), [None, Some(Settling), Some(Settling)]);
        assert_eq!(agent.waits(), [None, None, Some(Settling)]);
        assert_eq!(agent.waits(), SERVED);
    }

    #[test]
    fn an_empty_list_waits_for_the_members_that_a_restarted_peer_does_not_know() {
        let mut agent = Agent::bootstrapped(1);
        assert_eq!(agent.meets_peer(), [None, None, Some(Settling)]);
        assert_eq!(agent.waits(), [None, None, Some(Settling)]);
        assert_eq!(agent.after(|it| it.expects_peers = false), SERVED);
    }

    #[test]
    fn an_unready_agent_serves_a_stored_map_and_no_members() {
        let doubts = Agent::bootstrapped(1).after(|it| {
            it.readiness = Readiness::NoSeedAnswered;
            it.is_synced = false;
        });
        assert_eq!(doubts, [None, Some(Unready), Some(Unready)]);
    }

    #[test]
    fn an_agent_that_leaves_without_having_joined_serves_nothing() {
        let doubts = Agent::bootstrapped(0).after(|it| {
            it.readiness = Readiness::Leaving;
            it.is_synced = false;
            it.has_cluster_map = false;
        });
        assert_eq!(doubts, [Some(Unready); 3]);
    }

    #[test]
    fn an_agent_without_seeds_delays_only_empty_states() {
        let mut agent = Agent::bootstrapped(0);
        let doubts = agent.after(|it| it.expects_peers = false);
        assert_eq!(doubts, [Some(Settling), None, Some(Settling)]);
        assert_eq!(agent.after(|it| it.has_keys = true)[0], None);
        assert_eq!(agent.waits(), SERVED);
        agent.waits();
        agent.waits();
        assert_eq!(agent.after(|it| it.expects_peers = true), SERVED);
    }

    #[test]
    fn a_confirmation_outlasts_restarts_until_the_agent_meets_a_member() {
        let mut agent = Agent::bootstrapped(0);
        agent.0.confirm();
        let mut agent = agent.restarted().restarted();
        assert_eq!(agent.after(|_| ()), [Some(Settling); 3]);
        assert_eq!(agent.waits(), SERVED);
        assert_eq!(agent.restarted().waits(), SERVED);
        agent.waits();
        agent.waits();
        assert_eq!(agent.meets_peer(), SERVED);
        assert_eq!(agent.restarted().waits(), [Some(Unmet); 3]);
    }
}
