//! A circuit breaker (RFC 8084) for pushes that overload this node's own link (rule M10k).
//!
//! Pushes are not acknowledged, and a peer that receives none of them cannot ask for a pause. A
//! node that pushes much therefore pings random members. The pings wait in the same queue as its
//! heartbeats, so it learns of their loss before its monitors reach a verdict.
//!
//! A long path or another program's traffic delays pongs too. That delay persists while pushes are
//! withheld, so the node measures it then, and allows for it in later checks. It also allows for
//! the [inbound delay](super::inbound_delay), which a download can raise within one check.

use alloc::vec::Vec;
use core::time::Duration;

use crate::base::identity::NodeId;
use crate::base::rng::below;
use crate::base::time::{Instant, part};
use crate::context::{Effects, Env, Members, Outgoing, Timer};
use crate::model::membership::Audience;
use crate::protocol::dissemination::timing::any_other;
use crate::protocol::shared_map::push::pauses::LONG_PAUSE_INTERVALS;

use super::inbound_delay::InboundDelay;

/// The bytes of pushes within an interval that start a check.
const CHECKED_BYTES: usize = 8 * 1024;
/// The pings of a check. At 30 % random loss, all of them fail once in a million checks.
const PINGS: u32 = 21;

/// A series of pings with consecutive tokens.
#[derive(Clone, Copy, Debug)]
struct LinkCheck {
    token: u32,
    pings: u32,
    began: Instant,
    pinged_at: Instant,
    /// Whether pushes were withheld when it began.
    is_unloaded: bool,
}

/// The RTT of a ping, without the inbound delay.
#[derive(Clone, Copy, Debug)]
pub(super) enum RttSample {
    /// The ping left before the pushes.
    Unloaded(Duration),
    Loaded(Duration),
}

impl LinkCheck {
    /// The token of a ping. It stays even, as [`Effects::ping`] requires.
    const fn token_of(&self, ping: u32) -> u32 {
        self.token.wrapping_add(ping.wrapping_mul(2))
    }

    /// The number of the ping that a pong answers.
    fn ping_of(&self, token: u32) -> Option<u32> {
        (0..self.pings).find(|ping| self.token_of(*ping) == token)
    }

    /// The RTT of a ping that is answered now, or a lower bound if the timers were late.
    fn rtt(&self, env: &Env, ping: u32) -> Duration {
        if ping == 0 {
            return env.now - self.began;
        }
        let later = self.pings.saturating_sub(ping).saturating_sub(1);
        let gaps = part(env.link_intervals(1), 32).saturating_mul(later);
        (env.now - self.pinged_at).saturating_add(gaps)
    }
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct PushBreaker {
    /// The bytes pushed in the current period, and its end.
    period: (usize, Instant),
    check: Option<LinkCheck>,
    /// The last check that timed out. Its pong may still arrive.
    overdue: Option<LinkCheck>,
    /// The last check that was answered. Its further pongs give the RTTs of other members.
    answered: Option<LinkCheck>,
    /// The part of the RTT that pushes do not cause.
    base_rtt: Duration,
    inbound: InboundDelay,
    /// The token and the time of a ping that precedes the pushes.
    unloaded_ping: Option<(u32, Instant)>,
    next_check: Instant,
    /// Whether pushes are withheld. Only a pong ends this, because the queue of a
    /// stream transport can take any time to drain.
    pub(super) is_open: bool,
}

impl PushBreaker {
    pub(super) fn on_pushed(&mut self, env: &Env, effects: &mut Effects, len: usize) {
        if self.period.1 <= env.now {
            self.period = (0, env.now + env.link_intervals(1));
        }
        self.period.0 = self.period.0.saturating_add(len);
        if self.period.0 >= CHECKED_BYTES && effects.timers.get(Timer::PushCheck).is_none() {
            self.period.0 = 0;
            let at = self.next_check.max(env.next_instant());
            effects.timers.set(Timer::PushCheck, Some(at));
        }
    }

    pub(super) fn on_heartbeat(&mut self, env: &Env, peer: NodeId, counter: u64) {
        self.inbound.on_heartbeat(env, peer, counter);
    }

    pub(super) fn forget_inbound_delay(&mut self) {
        self.inbound = InboundDelay::default();
    }

    /// Sends a single ping ahead of the pushes, at most once per interval.
    pub(super) fn measure_unloaded(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        let is_overdue = |(_, at)| env.now - at >= env.link_intervals(1);
        if self.unloaded_ping.is_none_or(is_overdue)
            && let Some(to) = any_other(env, members, effects, Audience::All)
        {
            self.unloaded_ping = Some((effects.ping_with_token(to), env.now));
        }
    }

    pub(super) fn on_pong(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        token: u32,
    ) -> Option<RttSample> {
        if let Some((_, at)) = self.unloaded_ping.take_if(|(it, _)| *it == token) {
            return Some(RttSample::Unloaded(env.now - at));
        }
        let mut checks = [self.check, self.overdue, self.answered]
            .into_iter()
            .flatten();
        let rtt = checks.find_map(|it| Some(it.rtt(env, it.ping_of(token)?)))?;
        self.on_checked_pong(env, effects, token);
        Some(RttSample::Loaded(rtt.saturating_sub(self.inbound.latest())))
    }

    /// Ends the check that a pong answers first.
    fn on_checked_pong(&mut self, env: &Env, effects: &mut Effects, token: u32) {
        let is_answered = |check: &mut LinkCheck| check.ping_of(token).is_some();
        if let Some(check) = self.check.take_if(is_answered) {
            // The inbound delay forgets a queue that stays, so the base RTT takes it over.
            self.base_rtt = self.allowance().min(env.now - check.began);
            // This spaces the checks of a healthy link.
            self.next_check = check.began + part(env.link_intervals(1), 4);
            (self.is_open, self.overdue, self.answered) = (false, None, Some(check));
            effects.timers.set(Timer::PushCheck, None);
        } else if let Some(check) = self.overdue.take_if(is_answered) {
            if check.is_unloaded {
                (self.base_rtt, self.is_open) = (env.now - check.began, false);
            }
            // After a loaded check, the next one measures the path alone. After an unloaded one,
            // it corrects an RTT that still included the queue of earlier pushes.
            (self.check, self.answered) = (None, Some(check));
            effects
                .timers
                .set(Timer::PushCheck, Some(env.next_instant()));
        }
    }

    /// The delay of a pong that pushes do not explain.
    fn allowance(&self) -> Duration {
        self.base_rtt.max(self.inbound.latest())
    }

    /// When a check whose pings have all been sent has failed.
    fn deadline(&self, env: &Env, check: LinkCheck) -> Instant {
        let gap = part(env.link_intervals(1), 32);
        check.pinged_at + gap.saturating_add(self.allowance())
    }

    /// Sends the next ping, or opens the breaker after the last one.
    pub(super) fn on_due(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        if let Some(check) = self.check.filter(|it| it.pings == PINGS) {
            // The inbound delay may have grown since the last ping.
            let deadline = self.deadline(env, check);
            if env.now < deadline {
                return effects.timers.set(Timer::PushCheck, Some(deadline));
            }
        }
        let check = self.check.take();
        // Every other retry leaves the datacenter, in case the few local peers have crashed.
        let remote = check.filter(|it| !it.pings.is_multiple_of(2));
        let remote = remote.and_then(|_| any_remote(env, members, effects));
        let Some(to) = remote.or_else(|| any_other(env, members, effects, Audience::All)) else {
            self.is_open = false;
            return;
        };
        let mut check = match check {
            None => LinkCheck {
                token: effects.ping_with_token(to),
                pings: 0,
                began: env.now,
                pinged_at: env.now,
                is_unloaded: self.is_open,
            },
            Some(check) if check.pings < PINGS => {
                let token = check.token_of(check.pings);
                effects.send(Outgoing::Ping { to, token });
                check
            }
            Some(_) => {
                let pause = env.link_intervals(LONG_PAUSE_INTERVALS.into());
                (self.is_open, self.overdue) = (true, check);
                return effects.timers.set(Timer::PushCheck, Some(env.now + pause));
            }
        };
        check.pings = check.pings.saturating_add(1);
        check.pinged_at = env.now;
        let wait = match check.pings {
            // A healthy path answers the first ping before the second is due.
            1 => part(env.link_intervals(1), 4),
            _ => part(env.link_intervals(1), 32),
        };
        self.check = Some(check);
        (effects.timers).set(Timer::PushCheck, Some(env.now + wait));
    }
}

/// Selects a bridge of the map in another datacenter. Draws nothing if this node pushes to none.
fn any_remote(env: &Env, members: &Members, effects: &mut Effects) -> Option<NodeId> {
    let overlay = members.table.overlay(Audience::Map);
    let bridges = overlay.datacenters().bridges().live().iter().copied();
    let remote: Vec<_> = bridges
        .filter(|id| !members.table.share_datacenter(env.own_id, *id))
        .collect();
    if remote.is_empty() || !overlay.may_cross(env.own_id) {
        return None;
    }
    remote.get(below(&mut effects.rng, remote.len())).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::member_log::attribute::{CAPABILITIES, DATACENTER};
    use crate::protocol::testing::context;

    #[test]
    fn a_crashed_peer_withholds_no_push_while_a_device_or_another_site_answers() {
        for (key, value) in [(CAPABILITIES, &[0x20, 0, 1][..]), (DATACENTER, b"far")] {
            for is_link_up in [true, false] {
                let mut it = context(|_| {});
                let [_crashed, healthy] = [2, 3].map(|number| it.learn(number));
                (it.members.table).change_log(healthy, |log| log.write(0, key, Some(value)));
                let mut breaker = PushBreaker::default();
                for _ in 0..=PINGS {
                    it.env.now = it.env.in_intervals(1);
                    breaker.on_due(&it.env, &it.members, &mut it.effects);
                    let sent = it.effects.drain_messages().next();
                    if let Some(Outgoing::Ping { to, token }) = sent
                        && to == healthy
                        && is_link_up
                    {
                        breaker.on_pong(&it.env, &mut it.effects, token);
                    }
                }
                assert_eq!(breaker.is_open, !is_link_up, "{value:?}");
            }
        }
    }
}
