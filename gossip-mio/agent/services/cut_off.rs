//! Whether this agent may be cut off, so that its view must not replace a consumer's copy.
//!
//! Readiness cannot decide that: a first seed is ready on its own, and a ready agent stays ready.

use std::fmt::{self, Display, Formatter};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{Member, Readiness, Status};
use gossip_mio::{Config, Handle};

use super::losses::Losses;
use super::seeds::receives_at;
use crate::output::map::is_synced;
use crate::output::report::print_diagnostic;
use crate::storage::roster::Roster;

/// The gossip intervals in which peers find an agent that has restarted or reconnected.
const CONTACT_INTERVALS: u32 = 3;

/// The longest that an agent without seeds delays an empty state, whatever its interval.
const MAX_START_DELAY: Duration = Duration::from_secs(3);

/// Why a state is withheld.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// The agent is joining, syncing or leaving.
    Unready,
    /// Peers may be about to make contact. This ends by itself.
    Settling,
    /// The agent expects other members, and has met none since it started.
    Unmet,
    /// At least half of the members went down together, or none has answered since some went down.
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
                "this agent has lost contact with its cluster, so it withholds member lists from rules or discovery"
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
struct Facts {
    now: Instant,
    readiness: Readiness,
    is_synced: bool,
    has_keys: bool,
    /// Whether the seeds or the previous run name other members.
    expects_peers: bool,
    /// Whether the node has the log of another member, which restarts the sync of a lone node.
    has_met_peer: bool,
    /// The live members that have not been reported as up. They may have died before this run.
    joining: u64,
    is_isolated: bool,
    live: u64,
    down: u64,
    unwitnessed_losses: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Starting,
    /// Ready without the members that it expects.
    Unmet,
    /// It has found its cluster, or is one.
    Established,
    /// Several members went down while none answered.
    Lost,
    /// The operator has declared the absent members gone.
    Confirmed,
    /// Members appear one by one, so the first lists after `Unmet` are partial.
    Meeting {
        until: Instant,
    },
    /// The same after `Lost`.
    Healing {
        until: Instant,
    },
}

/// The decisions, without I/O.
#[derive(Debug)]
struct Judge {
    phase: Phase,
    contact_time: Duration,
    start_ends: Instant,
    /// Whether the store provided the cluster's keys, which are about as recent as a consumer's copy.
    has_stored_map: bool,
    losses: Losses,
}

impl Judge {
    fn new(now: Instant, interval: Duration) -> Self {
        let contact_time = interval * CONTACT_INTERVALS;
        Self {
            phase: Phase::Starting,
            contact_time,
            start_ends: now + contact_time.min(MAX_START_DELAY),
            has_stored_map: false,
            losses: Losses::new(now, interval),
        }
    }

    const fn is_searching(&self) -> bool {
        matches!(self.phase, Phase::Starting | Phase::Unmet)
    }

    fn handle_facts(&mut self, facts: &Facts) {
        let up = facts.live.saturating_sub(facts.joining);
        self.losses.handle_counts(facts.now, up, facts.down);
        if self.phase == Phase::Confirmed {
            self.losses.clear();
        }
        let until = facts.now + self.contact_time;
        let has_found = facts.is_synced && facts.has_met_peer;
        let has_contact = facts.live > 1 && facts.unwitnessed_losses == 0;
        self.phase = match self.phase {
            Phase::Starting if has_found => Phase::Established,
            Phase::Unmet if has_found => Phase::Meeting { until },
            Phase::Starting | Phase::Unmet if facts.readiness.is_ready() => {
                match facts.expects_peers {
                    true if facts.live <= 1 => Phase::Unmet,
                    false if facts.now >= self.start_ends => Phase::Established,
                    _ => self.phase,
                }
            }
            Phase::Confirmed if has_contact => Phase::Established,
            Phase::Starting | Phase::Unmet | Phase::Confirmed => self.phase,
            _ if facts.unwitnessed_losses > 1 => Phase::Lost,
            Phase::Lost | Phase::Healing { .. } if facts.down == 0 => Phase::Established,
            Phase::Lost if has_contact => Phase::Healing { until },
            Phase::Meeting { until } | Phase::Healing { until } if facts.now >= until => {
                Phase::Established
            }
            phase => phase,
        };
    }

    /// Losing peers removes no key, so only the start matters. A local write does not end the
    /// doubt: a service that registers itself at boot would replace all others.
    fn map(&self, facts: &Facts) -> Option<Doubt> {
        match self.phase {
            _ if !facts.is_synced => Some(Doubt::Unready),
            _ if self.has_stored_map => None,
            Phase::Unmet => Some(Doubt::Unmet),
            // A node whose seeds never answered counts as synced once it leaves.
            Phase::Starting if !facts.readiness.is_ready() => Some(Doubt::Unready),
            Phase::Starting if facts.expects_peers || !facts.has_keys => Some(Doubt::Settling),
            _ => None,
        }
    }

    fn members(&self, facts: &Facts, listed: usize) -> Option<Doubt> {
        match self.phase {
            _ if !facts.readiness.has_joined() => Some(Doubt::Unready),
            Phase::Confirmed => None,
            Phase::Unmet => Some(Doubt::Unmet),
            // If the others have crashed, the survivor has to take over.
            Phase::Lost if facts.is_isolated && listed > 0 => None,
            Phase::Lost => Some(Doubt::Lost),
            Phase::Meeting { .. } | Phase::Healing { .. } => Some(Doubt::Settling),
            Phase::Starting if !facts.has_met_peer && (facts.expects_peers || listed == 0) => {
                Some(Doubt::Settling)
            }
            // Peers that have just been learned are not reported as up yet.
            _ if listed == 0 && facts.joining > 0 && facts.now < self.start_ends => {
                Some(Doubt::Settling)
            }
            // The remaining members either answer, or go down next.
            _ if facts.live > 1 && facts.unwitnessed_losses > 0 => Some(Doubt::Settling),
            // Load balancers can be cut off together.
            _ => (self.losses.is_minority() && listed == 0).then_some(Doubt::Lost),
        }
    }
}

#[derive(Debug)]
struct State {
    judge: Judge,
    missing_members: usize,
    /// The lasting doubt for which a consumer has been refused.
    notice: Option<Doubt>,
}

/// The test that mirrors, watches, rules and discovery share. It takes the node's lock.
#[derive(Debug)]
pub(crate) struct CutOff {
    handle: Handle,
    bootstraps: bool,
    state: Mutex<State>,
}

impl CutOff {
    pub(crate) fn new(handle: Handle, config: &Config) -> Self {
        Self {
            handle,
            bootstraps: config.node.bootstrap,
            state: Mutex::new(State {
                judge: Judge::new(Instant::now(), config.node.interval),
                missing_members: 0,
                notice: None,
            }),
        }
    }

    /// Takes the earlier runs into account. Call this before the agent accepts writes, which would
    /// pass for stored keys.
    pub(crate) fn restore(&self, roster: &Roster) {
        let has_keys = self.handle.read(|node| node.metrics().map_keys > 0);
        // The store of an agent that has never met a member holds only its own writes.
        self.state().judge.has_stored_map = has_keys && roster.had_peers();
        self.set_missing(roster.missing().len());
    }

    /// Why a watch of the map must not start yet. One that has started never pauses.
    pub(crate) fn withholds_map(&self) -> Option<Doubt> {
        self.decide(Judge::map)
    }

    /// Why a list of `listed` members, read just before, must not be published.
    pub(crate) fn withholds_members(&self, listed: usize) -> Option<Doubt> {
        self.decide(|judge, facts| judge.members(facts, listed))
    }

    /// Why the member state that the agent has must not be declared complete. A store does not
    /// help, because only the state of known members is visible.
    pub(crate) fn withholds_member_state(&self) -> Option<Doubt> {
        self.decide(|judge, facts| match judge.phase {
            _ if !facts.is_synced => Some(Doubt::Unready),
            _ if judge.is_searching() => judge.members(facts, 1),
            _ => None,
        })
    }

    /// Whether a new watch of the map would wait for a peer although the agent is ready.
    pub(crate) fn is_map_withheld(&self) -> bool {
        let (state, facts) = self.observe();
        state.judge.map(&facts) == Some(Doubt::Unmet)
    }

    /// Why a consumer is being refused, if that may need an operator.
    pub(crate) fn notice(&self) -> Option<Doubt> {
        self.observe().0.notice
    }

    /// Samples the node, so that the decisions do not depend on how often consumers ask.
    pub(crate) fn tick(&self) {
        drop(self.observe());
    }

    /// Sets the number of members of the previous run that have not returned.
    pub(crate) fn set_missing(&self, members: usize) {
        self.state().missing_members = members;
    }

    /// Trusts the agent's view until it has a peer again.
    pub(crate) fn confirm(&self) {
        self.state().judge.phase = Phase::Confirmed;
        self.tick();
    }

    fn decide(&self, test: impl FnOnce(&Judge, &Facts) -> Option<Doubt>) -> Option<Doubt> {
        let (mut state, facts) = self.observe();
        let doubt = test(&state.judge, &facts)?;
        let is_new = matches!(doubt, Doubt::Unmet | Doubt::Lost)
            && state.notice.replace(doubt) != Some(doubt);
        drop(state);
        if is_new {
            print_diagnostic("warning", &doubt.to_string());
        }
        Some(doubt)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn observe(&self) -> (MutexGuard<'_, State>, Facts) {
        let mut state = self.state();
        let is_searching = state.judge.is_searching();
        let has_log = |one: Member<'_>| {
            one.up_since().is_some() || matches!(one.status(), Status::Leaving | Status::Left)
        };
        let mut facts = self.handle.read(|node| {
            let metrics = node.metrics();
            let others = || node.members().filter(|one| one.id() != node.id());
            Facts {
                now: Instant::now(),
                readiness: node.readiness(),
                is_synced: is_synced(node),
                has_keys: metrics.map_keys > 0,
                expects_peers: state.missing_members > 0,
                has_met_peer: others().any(has_log),
                joining: others()
                    .map(|one| u64::from(one.status() == Status::Joining))
                    .sum(),
                is_isolated: node.is_isolated(),
                live: metrics.live,
                down: metrics.down,
                unwitnessed_losses: node.unwitnessed_losses(),
            }
        });
        // Seeds are read second, so that they include the names whose lookup made the node ready.
        facts.expects_peers |= is_searching && self.has_other_seeds();
        state.judge.handle_facts(&facts);
        if state.notice != state.judge.members(&facts, 0) {
            state.notice = None;
        }
        (state, facts)
    }

    /// Whether a node that has joined has seeds besides itself.
    fn has_other_seeds(&self) -> bool {
        let (seeds, own) = self.handle.read(|node| {
            let own = node.member(node.id()).map(|own| own.address());
            (node.seeds().to_vec(), own)
        });
        let local = self.handle.local_addr();
        // A lone node with one seed has joined only if that leads back to it, maybe through NAT.
        let may_differ = seeds.len() > 1 || self.bootstraps;
        let is_other = |seed| Some(seed) != own && !receives_at(local, seed);
        may_differ && seeds.into_iter().any(is_other) || !self.handle.faults().unresolved.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::Doubt::{Lost, Settling, Unmet, Unready};
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(1);
    const SERVED: [Option<Doubt>; 3] = [None; 3];

    struct Agent(Judge, Facts);

    impl Agent {
        fn first_seed(stored_keys: u64) -> Self {
            let facts = Facts {
                now: Instant::now(),
                readiness: Readiness::Ready,
                is_synced: true,
                has_keys: stored_keys > 0,
                expects_peers: true,
                has_met_peer: false,
                joining: 0,
                is_isolated: false,
                live: 1,
                down: 0,
                unwitnessed_losses: 0,
            };
            let mut judge = Judge::new(facts.now, INTERVAL);
            judge.has_stored_map = facts.has_keys;
            Self(judge, facts)
        }

        fn among(live: u64) -> Self {
            let mut agent = Self::first_seed(0);
            assert_eq!(agent.sees(live, 0, 0), SERVED);
            agent
        }

        /// The doubts about the map, a list of one member and an empty list.
        fn after(&mut self, change: impl FnOnce(&mut Facts)) -> [Option<Doubt>; 3] {
            let Self(judge, facts) = self;
            change(facts);
            judge.handle_facts(facts);
            [
                judge.map(facts),
                judge.members(facts, 1),
                judge.members(facts, 0),
            ]
        }

        fn sees(&mut self, live: u64, down: u64, unwitnessed: usize) -> [Option<Doubt>; 3] {
            self.after(|it| {
                (it.live, it.down, it.unwitnessed_losses) = (live, down, unwitnessed);
                (it.has_met_peer, it.is_isolated) = (live + down > 1, live == 1 && down > 0);
            })
        }

        fn waits(&mut self) -> [Option<Doubt>; 3] {
            self.after(|it| it.now += INTERVAL * CONTACT_INTERVALS)
        }
    }

    #[test]
    fn a_lone_first_seed_serves_only_a_stored_map() {
        assert_eq!(
            Agent::first_seed(1).waits(),
            [None, Some(Unmet), Some(Unmet)]
        );
        let mut agent = Agent::first_seed(0);
        assert_eq!(agent.waits(), [Some(Unmet); 3]);
        assert_eq!(agent.after(|it| it.has_keys = true), [Some(Unmet); 3]);
        assert_eq!(agent.sees(2, 0, 0), [None, Some(Settling), Some(Settling)]);
        assert_eq!(agent.waits(), SERVED);
    }

    #[test]
    fn an_agent_that_leaves_without_having_joined_serves_nothing() {
        let doubts = Agent::first_seed(0).after(|it| it.readiness = Readiness::Leaving);
        assert_eq!(doubts, [Some(Unready); 3]);
    }

    #[test]
    fn an_agent_without_seeds_delays_only_empty_states() {
        let mut agent = Agent::first_seed(0);
        let doubts = agent.after(|it| it.expects_peers = false);
        assert_eq!(doubts, [Some(Settling), None, Some(Settling)]);
        assert_eq!(agent.after(|it| it.has_keys = true)[0], None);
        assert_eq!(agent.waits(), SERVED);
        assert_eq!(agent.after(|it| it.expects_peers = true), SERVED);
    }

    #[test]
    fn survivors_and_minorities_are_served_all_but_an_empty_list() {
        assert_eq!(Agent::among(3).sees(1, 0, 0), SERVED);
        assert_eq!(Agent::among(5).sees(3, 2, 0), SERVED);
        assert_eq!(Agent::among(5).sees(2, 3, 0), [None, None, Some(Lost)]);
        assert_eq!(Agent::among(3).sees(1, 2, 2), [None, None, Some(Lost)]);
        assert_eq!(Agent::among(2).sees(1, 1, 1), [None, None, Some(Lost)]);
        assert_eq!(Agent::among(3).sees(1, 2, 1), [None, None, Some(Lost)]);
    }

    #[test]
    fn earlier_losses_do_not_withhold_an_empty_list() {
        let mut scaled_in = Agent::among(6);
        for down in 1..=4 {
            assert_eq!(scaled_in.sees(6 - down, down, 0), SERVED);
            scaled_in.after(|it| it.now += INTERVAL * 60);
        }
        let mut replaced = Agent::among(3);
        for down in 1..=4 {
            assert_eq!(replaced.sees(2, down, 0), SERVED);
            assert_eq!(replaced.sees(3, down, 0), SERVED);
        }
        let mut newcomer = Agent::among(2);
        newcomer.after(|it| (it.live, it.joining) = (7, 5));
        let doubts = newcomer.after(|it| (it.live, it.joining, it.down) = (2, 0, 5));
        assert_eq!(doubts, SERVED);
    }

    #[test]
    fn a_minority_withholds_an_empty_list_until_members_return_or_are_forgotten() {
        for (live, down) in [(4, 1), (2, 0)] {
            let mut agent = Agent::among(5);
            for down in 1..=3 {
                agent.waits();
                agent.sees(5 - down, down, 0);
            }
            assert_eq!(agent.after(|it| it.now += INTERVAL * 600)[2], Some(Lost));
            assert_eq!(agent.sees(live, down, 0), SERVED);
        }
    }

    #[test]
    fn no_partial_list_is_served_on_the_way_into_or_out_of_isolation() {
        let mut agent = Agent::among(5);
        for (live, unwitnessed, doubt) in [
            (4, 1, Settling),
            (2, 3, Lost),
            (1, 4, Lost),
            (1, 0, Lost),
            (2, 0, Settling),
        ] {
            assert_eq!(
                agent.sees(live, 5 - live, unwitnessed),
                [None, (live > 1).then_some(doubt), Some(doubt)]
            );
        }
        assert_eq!(agent.waits(), [None, None, Some(Lost)]);
    }

    #[test]
    fn a_confirmation_does_not_cover_the_next_isolation() {
        let mut agent = Agent::among(3);
        agent.0.phase = Phase::Confirmed;
        assert_eq!(agent.sees(1, 2, 2), SERVED);
        assert_eq!(agent.sees(2, 2, 0), SERVED);
        assert_eq!(agent.sees(3, 0, 0), SERVED);
        assert_eq!(agent.sees(1, 2, 2), [None, None, Some(Lost)]);
    }
}
