//! Clock skew detection: compares the local wall clock with those of peers (rules C2 to C5).

#[cfg(feature = "map")]
mod delay_check;
#[cfg(feature = "map")]
mod inquiry;
mod samples;
#[cfg(feature = "map")]
mod steady_offset;
#[cfg(feature = "map")]
mod ttl_time;
mod voters;

use alloc::vec::Vec;
use core::time::Duration;

#[cfg(feature = "map")]
use crate::api::command::CommandError;
use crate::api::event::{ClockDeviation, Event};
use crate::base::identity::{Generation, NodeId};
use crate::base::time::{Instant, UnixTime};
use crate::context::{Effects, Env, Members};
use crate::model::membership::MemberState;
#[cfg(feature = "map")]
use delay_check::DelayCheck;
#[cfg(feature = "map")]
use inquiry::Inquiry;
use samples::{OwnClock, PeerClocks};
#[cfg(feature = "map")]
use steady_offset::SteadyOffset;
use voters::Voters;

/// The intervals for which a doubtful sample still counts against the local clock (rule C2b). While
/// clocks disagree, every round renews samples, so a reachable peer replaces it in that time.
const DOUBTFUL_SAMPLE_INTERVALS: u32 = 10;

/// The estimate of how the local wall clock relates to the cluster's.
#[derive(Debug, Default)]
pub(crate) struct ClockSkew {
    samples: PeerClocks,
    voters: Voters,
    /// The live members that are silent while this node awaits a confirmation (rule C4).
    silent: Vec<NodeId>,
    /// The peer of the latest sample, if it has run for less time than this node.
    newcomer: Option<NodeId>,
    /// Until then, datagrams may have waited through a pause of this process.
    queued_until: Instant,
    #[cfg(feature = "map")]
    steady: SteadyOffset,
    #[cfg(feature = "map")]
    delay: DelayCheck,
    #[cfg(feature = "map")]
    inquiry: Inquiry,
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
        if env.now < self.queued_until {
            return;
        }
        // A member that is not live cannot replace a skewed sample, so drop it.
        let state = |id| members.table.state(id);
        let is_gone = |id| state(id).is_some_and(|state| state != MemberState::Live);
        if !members.table.are_all_live() {
            self.samples.forget(&is_gone);
        }
        self.forget_silent_once_recovered(env, effects);
        self.update_voters(env, members);
        let own = env.clock.wall(env.now);
        let by = Duration::from_millis(wall.as_millis().abs_diff(own.as_millis()));
        let is_clockless = voters::is_clockless(env, wall);
        if is_clockless || self.voters.excludes(members, peer) {
            self.samples.forget(&|id| id == peer);
        } else {
            self.samples.record(env.now, peer, wall);
            let uptime = |now: UnixTime, start: Generation| {
                now.as_millis()
                    .saturating_sub(start.stamp().time().as_millis())
            };
            self.newcomer =
                (uptime(wall, generation) < uptime(own, env.incarnation_start)).then_some(peer);
            if by <= samples::tolerance(env.config.max_clock_skew) {
                self.samples.confirm(peer);
            }
        }
        if voters::is_clockless(env, generation.stamp().time()) {
            // The sample decides whether this peer is a voter.
            self.update_voters(env, members);
        }
        #[cfg(feature = "map")]
        self.update_steady_offset(env, members, effects, (peer, wall));
        self.review_own_clock(env, members, effects);
        if by > env.config.max_clock_skew
            && (is_clockless
                || self.agrees_without(env, members, &[])
                || self.overruled_peer(env, members) == Some(peer))
        {
            let by = match wall > own {
                true => ClockDeviation::Ahead(by),
                false => ClockDeviation::Behind(by),
            };
            effects.emit_skew(env, members, peer, None, by);
        }
    }

    /// Ignores the samples of the next interval, which would show the pause as skew.
    pub(crate) fn on_pause(&mut self, env: &Env) {
        self.queued_until = env.in_intervals(1);
    }

    /// Applies changes of the membership, and the age of samples, while clocks disagree.
    pub(crate) fn on_round(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        self.forget_silent_once_recovered(env, effects);
        self.update_voters(env, members);
        self.review_own_clock(env, members, effects);
    }

    fn forget_silent_once_recovered(&mut self, env: &Env, effects: &Effects) {
        if !effects.hlc.ran_ahead(&env.clock, env.now) {
            self.silent.clear();
        }
    }

    fn update_voters(&mut self, env: &Env, members: &Members) {
        self.voters = Voters::of(env, members, &self.silent, |id| self.samples.has(id));
        self.samples.forget(&|id| self.voters.excludes(members, id));
    }

    /// The samples that may count against the local clock (rule C2b).
    fn evidence(&self, env: &Env, members: &Members) -> PeerClocks {
        let grace = (env.config.interval).saturating_mul(DOUBTFUL_SAMPLE_INTERVALS);
        let is_live = |id| members.table.is_live(id);
        (self.samples).current(env.now, env.clock.wall(env.now), grace, is_live)
    }

    /// The only peer, if it disagrees and is more likely to be wrong than this node: the local
    /// clock has been confirmed, or has been running for longer. An unset clock overrules no peer.
    fn overruled_peer(&self, env: &Env, members: &Members) -> Option<NodeId> {
        if !voters::has_clock(env) || self.voters.count(env, members) > 1 {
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
        evidence.forget(&|id| voters::lacks_map(members, id));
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
            self.samples.forget(&|id| id == member);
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
        if self.samples.record_step(env.now, env.own_id, before, wall) {
            #[cfg(feature = "map")]
            {
                self.steady = SteadyOffset::default();
                self.inquiry.on_step();
            }
        }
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

    /// How far the local clock has jumped forward since a peer last agreed with it.
    #[cfg(feature = "map")]
    pub(crate) fn unconfirmed_advance_ms(&self) -> u64 {
        u64::try_from(self.samples.stepped).unwrap_or(0)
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

    /// Whether the local clock differs from that of any sampled peer by more than a network delay.
    #[cfg(feature = "map")]
    pub(crate) fn has_differing_sample(&self, env: &Env) -> bool {
        let wall = env.clock.wall(env.now);
        self.samples.is_any_skewed(env.now, wall, Duration::ZERO)
    }

    /// The earliest and latest current time among the local clock and the known clocks of peers.
    pub(crate) fn range(&self, env: &Env) -> [UnixTime; 2] {
        self.samples.range(env.now, env.clock.wall(env.now))
    }

    /// How far the local wall clock is ahead of the peers that count against it (rule C2b).
    pub(crate) fn millis_ahead(&self, env: &Env, members: &Members) -> i64 {
        // An agreement confirms both clocks alike. If they then drift apart, each node would
        // overrule the other, and neither would report the offset.
        let overruled = self.overruled_peer(env, members);
        if overruled.is_some_and(|peer| !self.samples.is_steady(peer)) {
            return 0;
        }
        let peers = self.voters.count(env, members);
        self.evidence(env, members)
            .ahead(env.now, env.clock.wall(env.now), peers)
    }

    /// Whether the local wall clock agrees with most peers. `silent` members are excluded and their
    /// samples dropped, since they cannot report that their clocks were corrected.
    pub(crate) fn agrees(&mut self, env: &Env, members: &Members, silent: &[NodeId]) -> bool {
        self.samples.forget(&|id| silent.contains(&id));
        self.silent = silent.to_vec();
        self.update_voters(env, members);
        self.agrees_without(env, members, silent)
    }

    fn agrees_without(&self, env: &Env, members: &Members, silent: &[NodeId]) -> bool {
        let (now, max_skew) = (env.now, env.config.max_clock_skew);
        let peers = (self.voters).count_heard(env, members, silent, |id| self.samples.has(id));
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

#[cfg(test)]
#[cfg(feature = "map")]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;
    use crate::model::member_log::attribute::{CAPABILITIES, DATACENTER, Declared};
    use crate::protocol::testing::{Context, WALL, context, generation, log_of};

    const NO_MAP: &[u8] = &[0x20, 0, 1];
    const UPTIME: UnixTime = UnixTime::from_millis(5000);
    const LATE: UnixTime = UnixTime::from_millis(WALL.as_millis() - 3_600_000);

    fn write(it: &mut Context, id: NodeId, key: &[u8], value: &[u8]) {
        (it.members.table).change_log(id, |log| log.write(0, key, Some(value)));
    }

    fn sample(it: &mut Context, id: NodeId, wall: UnixTime) {
        let peer = (id, it.members.known(id).0);
        (it.clocks).on_peer_clock(&it.env, &it.members, &mut it.effects, peer, wall);
    }

    fn refuses_writes(it: &Context) -> bool {
        (it.clocks)
            .next_stamp_excess(&it.env, &it.members, &it.effects)
            .is_some()
    }

    fn set_clock(it: &mut Context, wall: UnixTime) {
        (it.clocks).set_wall_clock(&mut it.env, &it.members, &mut it.effects, wall);
    }

    fn learn_clockless(it: &mut Context, number: u16) -> NodeId {
        let id = NodeId::from_u64(number.into());
        let log = log_of(Generation::new(Stamp::at(UPTIME)), number, Declared::Up);
        it.members.table.apply(id, it.env.now, &log.delta_after(0));
        id
    }

    #[test]
    fn clockless_members_are_no_voters_until_they_adopt_the_time() {
        let mut it = context(|_| {});
        let clockless = [10, 11, 12, 13].map(|number| learn_clockless(&mut it, number));
        for number in 2..5 {
            let id = it.learn(number);
            sample(&mut it, id, LATE);
        }
        assert!(refuses_writes(&it));
        set_clock(&mut it, LATE);
        assert!(it.clocks.agrees(&it.env, &it.members, &[]));
        for id in clockless {
            sample(&mut it, id, WALL);
        }
        assert!(!it.clocks.agrees(&it.env, &it.members, &[]));
    }

    #[test]
    fn devices_confirm_a_corrected_clock_while_the_other_map_node_is_silent() {
        let mut it = context(|_| {});
        let silent = [it.learn(2)];
        let devices = [10, 11, 12].map(|number| it.learn(number));
        for id in devices {
            write(&mut it, id, CAPABILITIES, NO_MAP);
        }
        set_clock(&mut it, LATE);
        assert!(!it.clocks.agrees(&it.env, &it.members, &silent));
        for id in devices {
            sample(&mut it, id, LATE);
            it.clocks.on_round(&it.env, &it.members, &mut it.effects);
        }
        assert!(it.clocks.agrees(&it.env, &it.members, &silent));
        assert!(!it.clocks.agrees(&it.env, &it.members, &[]));
    }

    #[test]
    fn remote_map_nodes_are_voters_although_devices_are_the_bridges() {
        let mut it = context(|_| {});
        for number in 10..30 {
            let id = it.learn(number);
            write(&mut it, id, CAPABILITIES, NO_MAP);
            if number >= 20 {
                write(&mut it, id, DATACENTER, b"far");
            }
        }
        for number in 30..32 {
            let id = it.learn(number);
            write(&mut it, id, DATACENTER, b"far");
            sample(&mut it, id, LATE);
        }
        assert!(refuses_writes(&it));
    }

    #[test]
    fn members_without_a_map_neither_stop_nor_permit_writes() {
        for (gateways, devices, is_refused) in [
            (&[WALL, WALL][..], LATE, false),
            (&[], LATE, false),
            (&[LATE, LATE], WALL, true),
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
