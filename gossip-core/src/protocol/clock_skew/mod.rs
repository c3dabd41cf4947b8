//! Clock skew detection: compares the local wall clock with those of peers (rules C2 to C5).

mod samples;
mod voters;

use core::time::Duration;

#[cfg(feature = "map")]
use crate::api::command::CommandError;
use crate::api::event::{ClockDeviation, Event};
use crate::base::identity::{Generation, NodeId};
use crate::base::time::UnixTime;
use crate::context::{Effects, Env, Members};
use crate::model::membership::MemberState;
use samples::{OwnClock, PeerClocks};
use voters::Voters;

/// The intervals for which a doubtful sample still counts against the local clock (rule C2b). While
/// clocks disagree, every round renews samples, so a reachable peer replaces it in that time.
const DOUBTFUL_SAMPLE_INTERVALS: u32 = 10;

/// The estimate of how the local wall clock relates to the cluster's.
#[derive(Debug, Default)]
pub(crate) struct ClockSkew {
    samples: PeerClocks,
    voters: Voters,
    /// The peer of the latest sample, if it has run for less time than this node.
    newcomer: Option<NodeId>,
}

impl ClockSkew {
    /// Records a sample of a peer's wall clock. Reports the peer if it is skewed, unless the local
    /// clock may be the wrong one (rule C5).
    pub(crate) fn on_peer_clock(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        (peer, generation): (NodeId, Generation),
        wall: UnixTime,
    ) {
        // A member that is not live cannot replace a skewed sample, so drop it.
        let state = |id| members.table.state(id);
        let is_gone = |id| state(id).is_some_and(|state| state != MemberState::Live);
        if !members.table.are_all_live() {
            self.samples.forget(is_gone);
        }
        self.update_voters(env, members);
        let own = env.clock.wall(env.now);
        let by = Duration::from_millis(wall.as_millis().abs_diff(own.as_millis()));
        let is_clockless = voters::is_clockless(env, wall);
        if is_clockless || self.voters.excludes(members, peer) {
            self.samples.forget(|id| id == peer);
        } else {
            self.samples.record(env.now, peer, wall);
            let uptime = |now: UnixTime, start: Generation| {
                now.as_millis()
                    .saturating_sub(start.stamp().time().as_millis())
            };
            self.newcomer =
                (uptime(wall, generation) < uptime(own, env.incarnation_start)).then_some(peer);
            if by <= samples::tolerance(env.config.max_clock_skew) {
                self.samples.confirm();
            }
        }
        self.review_own_clock(env, members, effects);
        if by > env.config.max_clock_skew
            && (is_clockless
                || self.agrees(env, members, &[])
                || self.overruled_peer(env, members) == Some(peer))
        {
            let by = match wall > own {
                true => ClockDeviation::Ahead(by),
                false => ClockDeviation::Behind(by),
            };
            effects.emit_skew(env, members, peer, None, by);
        }
    }

    /// Applies changes of the membership, and the age of samples, while clocks disagree.
    pub(crate) fn on_round(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        self.update_voters(env, members);
        self.review_own_clock(env, members, effects);
    }

    fn update_voters(&mut self, env: &Env, members: &Members) {
        self.voters = Voters::of(env, members);
        self.samples.forget(|id| self.voters.excludes(members, id));
    }

    /// The samples that may count against the local clock (rule C2b).
    fn evidence(&self, env: &Env, members: &Members) -> PeerClocks {
        let grace = (env.config.interval).saturating_mul(DOUBTFUL_SAMPLE_INTERVALS);
        let is_live = |id| members.table.is_live(id);
        (self.samples).current(env.now, env.clock.wall(env.now), grace, is_live)
    }

    /// The only peer, if it disagrees and is more likely to be wrong than this node: the local
    /// clock has been confirmed, or has been running for longer.
    fn overruled_peer(&self, env: &Env, members: &Members) -> Option<NodeId> {
        if self.voters.count(env, members) > 1 {
            return None;
        }
        let (wall, max_skew) = (env.clock.wall(env.now), env.config.max_clock_skew);
        let peer = (self.evidence(env, members)).lone_dissenter(env.now, wall, max_skew)?;
        (self.samples.was_confirmed() || self.newcomer == Some(peer)).then_some(peer)
    }

    /// How far the next stamp is ahead of the peers that may stop a write, in milliseconds. Returns
    /// 0 if it agrees with every sample.
    #[cfg(feature = "map")]
    fn next_stamp_ahead(&self, env: &Env, members: &Members, effects: &Effects) -> i64 {
        let (now, max_skew) = (env.now, env.config.max_clock_skew);
        let next = effects.hlc.next(&env.clock, now).time();
        if !self.samples.is_any_skewed(now, next, max_skew) {
            return 0;
        }
        let mut evidence = self.evidence(env, members);
        evidence.forget(|id| voters::lacks_map(members, id));
        match evidence.lone_dissenter(now, env.clock.wall(now), max_skew) {
            Some(_) => 0,
            None => evidence.ahead(now, next, self.voters.count(env, members)),
        }
    }

    /// Forgets the clock of a member that has left, if clocks disagree. No further sample may
    /// arrive to replace it.
    pub(crate) fn on_left(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        member: NodeId,
    ) {
        if self.has_skewed_sample(env) {
            self.samples.forget(|id| id == member);
            self.review_own_clock(env, members, effects);
        }
    }

    /// Sets the local wall clock.
    pub(crate) fn set_wall_clock(
        &mut self,
        env: &mut Env,
        members: &Members,
        effects: &mut Effects,
        wall: UnixTime,
    ) {
        let before = env.clock.wall(env.now);
        env.clock.set(env.now, wall);
        self.samples.record_step(env.now, env.own_id, before, wall);
        self.review_own_clock(env, members, effects);
    }

    /// Emits an event if the local clock has started or stopped deviating from those of peers.
    fn review_own_clock(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        let ahead = self.millis_ahead(env, members);
        match self.samples.review(ahead, env.config.max_clock_skew) {
            Some(OwnClock::Deviates(by)) => effects.emit(Event::OwnClockDeviates { by }),
            Some(OwnClock::Agrees) => effects.emit(Event::OwnClockAgrees),
            None => {}
        }
    }

    /// The current time by the median of the peers' clocks, as far as they are known. Doubtful
    /// samples count, so that a cut-off node whose clock has jumped expires nothing early.
    pub(crate) fn cluster_time(&self, env: &Env, members: &Members) -> UnixTime {
        let wall = env.clock.wall(env.now);
        let ahead = (self.samples).ahead(env.now, wall, self.voters.count(env, members));
        UnixTime::from_millis(
            wall.as_millis()
                .saturating_add_signed(ahead.saturating_neg()),
        )
    }

    /// The time by which reads decide expiry: the local wall clock, or the median of the peers'
    /// clocks if that is earlier.
    #[cfg(feature = "map")]
    pub(crate) fn expiry_time(&self, env: &Env, members: &Members) -> UnixTime {
        env.clock.wall(env.now).min(self.cluster_time(env, members))
    }

    /// Whether this node has a recent reading of a peer's clock.
    pub(crate) fn knows_peer_clock(&self, env: &Env) -> bool {
        self.samples.is_any_known(env.now, env.clock.wall(env.now))
    }

    /// Whether the local clock deviates from that of any sampled peer.
    pub(crate) fn has_skewed_sample(&self, env: &Env) -> bool {
        let wall = env.clock.wall(env.now);
        (self.samples).is_any_skewed(env.now, wall, env.config.max_clock_skew)
    }

    /// The earliest and latest current time among the local clock and the known clocks of peers.
    pub(crate) fn range(&self, env: &Env) -> [UnixTime; 2] {
        self.samples.range(env.now, env.clock.wall(env.now))
    }

    /// How far the local wall clock is ahead of the peers that count against it (rule C2b).
    pub(crate) fn millis_ahead(&self, env: &Env, members: &Members) -> i64 {
        if self.overruled_peer(env, members).is_some() {
            return 0;
        }
        let peers = self.voters.count(env, members);
        self.evidence(env, members)
            .ahead(env.now, env.clock.wall(env.now), peers)
    }

    /// Whether the local wall clock agrees with most peers. `silent` members are excluded and their
    /// samples dropped, since they cannot report that their clocks were corrected.
    pub(crate) fn agrees(&mut self, env: &Env, members: &Members, silent: &[NodeId]) -> bool {
        self.samples.forget(|id| silent.contains(&id));
        let (now, max_skew) = (env.now, env.config.max_clock_skew);
        let silent = silent
            .iter()
            .filter(|id| !self.voters.excludes(members, **id));
        let peers = self
            .voters
            .count(env, members)
            .saturating_sub(silent.count());
        self.samples
            .agree(now, env.clock.wall(now), peers, max_skew)
    }

    /// Checks that peers would read this node's next write for most of its TTL (rule C3a).
    ///
    /// # Errors
    /// [`CommandError::ClockBehind`].
    #[cfg(feature = "map")]
    pub(crate) fn check_ttl(
        &self,
        env: &Env,
        members: &Members,
        effects: &Effects,
        ttl: Duration,
    ) -> Result<(), CommandError> {
        let ahead = self.next_stamp_ahead(env, members, effects);
        match samples::lateness(ahead, env.config.max_clock_skew) {
            // Two members both decide expiry by the earlier of their clocks.
            Some(behind) if behind.saturating_mul(2) >= ttl && members.table.live_len() > 2 => {
                Err(CommandError::ClockBehind { behind })
            }
            _ => Ok(()),
        }
    }

    /// How far this node's next timestamp would be ahead of the peers' clocks, if it is so far that
    /// they would reject it (rule C3).
    #[cfg(feature = "map")]
    pub(crate) fn next_stamp_excess(
        &self,
        env: &Env,
        members: &Members,
        effects: &Effects,
    ) -> Option<Duration> {
        let ahead = self.next_stamp_ahead(env, members, effects);
        let is_refused = samples::is_refused(ahead, env.config.max_clock_skew);
        is_refused.then(|| Duration::from_millis(ahead.unsigned_abs()))
    }
}

#[cfg(all(test, feature = "map"))]
mod tests {
    use super::*;
    use crate::model::member_log::attribute::CAPABILITIES;
    use crate::protocol::testing::{WALL, context, generation};

    #[test]
    fn members_without_a_map_neither_stop_nor_permit_writes() {
        const NO_MAP: &[u8] = &[0x20];
        let late = UnixTime::from_millis(WALL.as_millis() - 3_600_000);
        for (gateways, devices, is_refused) in [
            (&[WALL, WALL][..], late, false),
            (&[], late, false),
            (&[late, late], WALL, true),
        ] {
            let mut it = context(|_| {});
            for (number, wall) in (2..).zip(gateways).chain((10..30).zip(&[devices; 20])) {
                let id = it.learn(number);
                if number >= 10 {
                    it.members
                        .table
                        .change_log(id, |log| log.write(0, CAPABILITIES, Some(NO_MAP)));
                }
                it.clocks.on_peer_clock(
                    &it.env,
                    &it.members,
                    &mut it.effects,
                    (id, generation()),
                    *wall,
                );
            }
            let excess = it
                .clocks
                .next_stamp_excess(&it.env, &it.members, &it.effects);
            assert_eq!(excess.is_some(), is_refused, "{gateways:?}");
            let time = it.clocks.expiry_time(&it.env, &it.members);
            assert_eq!(time, *gateways.first().unwrap_or(&devices));
        }
    }
}
