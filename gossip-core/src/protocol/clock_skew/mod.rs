//! Clock skew detection: compares the local wall clock with those of peers (rules C2 to C5).

mod samples;

use core::time::Duration;

#[cfg(feature = "map")]
use crate::api::command::CommandError;
use crate::api::event::{ClockDeviation, Event};
use crate::base::identity::NodeId;
use crate::base::time::UnixTime;
use crate::context::{Effects, Env, Members};
use crate::model::membership::MemberState;
use samples::{OwnClock, PeerClocks};

/// The estimate of how the local wall clock relates to the cluster's.
#[derive(Debug, Default)]
pub(crate) struct ClockSkew {
    samples: PeerClocks,
}

impl ClockSkew {
    /// Records a sample of a peer's wall clock. Reports the peer if it is skewed while the local
    /// clock agrees with the majority (rule C5).
    pub(crate) fn on_peer_clock(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        peer: NodeId,
        wall: UnixTime,
    ) {
        // A member that is not live cannot replace a skewed sample, so drop it.
        let state = |id| members.table.state(id);
        let is_gone = |id| state(id).is_some_and(|state| state != MemberState::Live);
        if !members.table.are_all_live() {
            self.samples.forget(is_gone);
        }
        self.samples.record(env.now, peer, wall);
        self.review_own_clock(env, members, effects);
        let own = env.clock.wall(env.now);
        let by = Duration::from_millis(wall.as_millis().abs_diff(own.as_millis()));
        if by > env.config.max_clock_skew && self.agrees(env, members, &[]) {
            let by = match wall > own {
                true => ClockDeviation::Ahead(by),
                false => ClockDeviation::Behind(by),
            };
            effects.emit_skew(env, members, peer, None, by);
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
        let (now, max_skew) = (env.now, env.config.max_clock_skew);
        let (wall, peers) = (env.clock.wall(now), members.exchange_peers(env));
        match self.samples.review(now, wall, peers, max_skew) {
            Some(OwnClock::Deviates(by)) => effects.emit(Event::OwnClockDeviates { by }),
            Some(OwnClock::Agrees) => effects.emit(Event::OwnClockAgrees),
            None => {}
        }
    }

    /// The current time by the median of the peers' clocks, as far as they are known.
    pub(crate) fn cluster_time(&self, env: &Env, members: &Members) -> UnixTime {
        let wall = env.clock.wall(env.now).as_millis();
        let ahead = self.millis_ahead(env, members);
        UnixTime::from_millis(wall.saturating_add_signed(ahead.saturating_neg()))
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

    /// How far the local wall clock is ahead of the peers' median.
    pub(crate) fn millis_ahead(&self, env: &Env, members: &Members) -> i64 {
        let peers = members.exchange_peers(env);
        self.samples.ahead(env.now, env.clock.wall(env.now), peers)
    }

    /// Whether the local wall clock agrees with most peers. `silent` members are excluded and their
    /// samples dropped, since they cannot report that their clocks were corrected.
    pub(crate) fn agrees(&mut self, env: &Env, members: &Members, silent: &[NodeId]) -> bool {
        self.samples.forget(|id| silent.contains(&id));
        let (now, max_skew) = (env.now, env.config.max_clock_skew);
        let peers = members.exchange_peers(env).saturating_sub(silent.len());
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
        let next = effects.hlc.next(&env.clock, env.now).time();
        let ahead = (self.samples).ahead(env.now, next, members.exchange_peers(env));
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
        let next = effects.hlc.next(&env.clock, env.now).time();
        let ahead = self
            .samples
            .ahead(env.now, next, members.exchange_peers(env));
        let is_refused = samples::is_refused(ahead, env.config.max_clock_skew);
        is_refused.then(|| Duration::from_millis(ahead.unsigned_abs()))
    }
}
