//! Heartbeats, other evidence of liveness, and the suspicion that follows from their absence.

use core::net::SocketAddr;

use super::flaps;
use super::loss::{Loss, MAX_HEARING_INTERVALS};
use super::machine::{Failure, Sign};
use super::observation::{Beat, Due, Extent, LivenessChange, Observation, position};
use super::verdict::finds_silent;
use crate::api::event::{Event, SuspicionReason};
use crate::base::identity::{Generation, NodeId};
use crate::base::logging::log;
use crate::base::origin::Origin;
use crate::base::rng::below;
use crate::context::{Effects, Env, Members, Outgoing, Receiver, Timer, count};
use crate::model::membership::ownership::{ContactFields, Group};
use crate::model::membership::{Contact, MemberState, Record, Reported, Table};
use crate::wire::message::Hint;

/// A sample of the members that are listed as live: those that this node observes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Attendance {
    observed: u64,
    heard: u64,
}

impl Attendance {
    /// Estimates how many of `listed` live members still run. Verdicts take several intervals.
    pub(crate) fn estimate(self, listed: usize) -> u64 {
        let listed = u64::try_from(listed).unwrap_or(u64::MAX);
        let heard = listed.saturating_mul(self.heard);
        heard.checked_div(self.observed).unwrap_or(listed)
    }
}

/// A token that lets only this module set when a member was last heard, and whether it hears this
/// node.
pub(crate) struct ContactKey(());

impl Group for ContactFields {
    type Key = ContactKey;
}

/// The maximum number of pings in the burst to a suspected member. All are sent within half a
/// second.
const MAX_BURST_PINGS: u32 = 40;

/// Records that a member was heard, if the table has no contact with it yet.
pub(crate) fn record_first_contact(env: &Env, members: &mut Members, sender: Origin) {
    if let Some(record) = members.table.get_mut(sender.id)
        && record.log().generation() == sender.generation
        && record.heard().is_none()
    {
        record.record_contact(ContactKey(()), env.now, Contact::Sends);
    }
}

/// Returns the member and generation that match the abbreviated sender in a heartbeat (rule W2a).
///
/// If several match, only the source address can decide. A guess would let one member's heartbeats
/// keep another up after its crash.
pub(crate) fn heartbeat_sender(table: &Table, hint: Hint, from: SocketAddr) -> Option<Origin> {
    let matches = table
        .region(hint.region())
        .filter(|record| Hint::at(record.id(), record.log().generation()) == hint);
    let at_source = matches.clone().filter(|it| it.address() == Some(from));
    let record = only(matches).or_else(|| only(at_source))?;
    Some(Origin {
        id: record.id(),
        generation: record.log().generation(),
    })
}

/// The item of an iterator that has exactly one.
fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    let first = items.next()?;
    items.next().is_none().then_some(first)
}

impl Failure {
    /// Records a message as evidence of liveness (rule F4a).
    ///
    /// Sending does not prove that a member can receive. Only proof that it hears this node ends a
    /// silence or a probe, or revives a down member. Any other message from such a member triggers
    /// a reciprocal ping, except that a ping only gets its `Pong`, which the member confirms. One
    /// datagram never triggers two. For all other members, any message counts for
    /// [a while](Observation::hearing_time) after the last such proof.
    pub(crate) fn on_liveness(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        sender: Origin,
        sign: Sign,
    ) {
        self.up_reports.record_heard(env);
        self.stalls.record_sender(sender.id);
        if sign != Sign::ProofOfHearing && self.must_prove_hearing(members, sender) {
            match sign {
                Sign::Pong => effects.confirm_pong(sender.id),
                Sign::Data | Sign::Unsolicited => return effects.ping_reciprocally(sender.id),
                Sign::ProofOfHearing | Sign::ReciprocalPing | Sign::Ping => return,
            }
        }
        let hears = matches!(sign, Sign::ProofOfHearing | Sign::Pong);
        if hears {
            self.answered_at = Some(env.now);
            if self.is_behind_stall(env, sender.id) {
                self.discard_stalled_probes(members, effects);
            }
            self.on_any_heard(env, members, effects);
        }
        let (loss, is_congested) = (self.loss, self.is_congested());
        let observation = self.observation_mut(sender.id);
        let observed = observation.filter(|observed| observed.generation == sender.generation);
        if let Some(observation) = observed {
            flaps::on_heard(env, observation);
            let is_first = observation.heard().is_none();
            if sign == Sign::ReciprocalPing {
                observation.on_reciprocal_ping(env.now);
            }
            let change = if hears {
                observation.shows_hearing(env.now)
            } else {
                let max_time = env.intervals(MAX_HEARING_INTERVALS);
                let may_be_queued =
                    sign == Sign::Data && observation.has_heartbeat_since(env.now - max_time);
                let time = match is_congested || may_be_queued {
                    true => max_time,
                    false => observation.hearing_time(loss, env.config.interval),
                };
                observation.sends(env.now, env.now - time)
            };
            if !hears && !observation.is_sending() {
                self.on_any_heard(env, members, effects);
            }
            self.on_liveness_change(members, effects, sender.id, change);
            // Fast path for neighbours: skip the table lookup unless a member is down, probed or
            // unreported. The first contact must be recorded, because it proves that the member
            // exists (rule N12a).
            let is_awaited = !self.probing.probes.is_empty() || self.up_reports.are_due();
            if members.table.down_len() == 0 && !is_awaited && !is_first {
                return;
            }
        }
        self.up_reports.record_heard_locally(env, members, sender);
        let lately = env.intervals_ago(1);
        let Some(record) = members.table.get_mut(sender.id) else {
            return;
        };
        if record.log().generation() != sender.generation {
            return;
        }
        debug_assert!(record.heard() <= Some(env.now), "time went back");
        // `Contact::Hears` holds for an interval, whatever else the member sends.
        if hears {
            record.record_contact(ContactKey(()), env.now, Contact::Hears);
        } else if record.contact() != Contact::Hears || record.heard() <= Some(lately) {
            record.record_contact(ContactKey(()), env.now, Contact::Sends);
        }
        // This node now hears the member, so it stays down only if a majority is still against it.
        let down = record.state() == MemberState::Down;
        if self.probing.on_response(env, sender.id) || down {
            self.reconsider(effects, sender.id);
        }
    }

    /// Whether this generation of a member must prove that it hears this node before its other
    /// messages count: it is down, silent, or being probed without being observed.
    fn must_prove_hearing(&self, members: &Members, sender: Origin) -> bool {
        let is_calm = self.probing.probes.is_empty() && !self.is_anybody_silent();
        if members.table.down_len() == 0 && is_calm {
            return false;
        }
        let is_probing = || match self.observation(sender.id) {
            Some(observation) => {
                observation.is_silent() || self.probing.probes.is_silent(sender.id)
            }
            None => self.probing.probes.awaits(sender.id),
        };
        let record = members.table.get(sender.id);
        record.is_some_and(|record| {
            record.log().generation() == sender.generation
                && (record.state() == MemberState::Down || is_probing())
        })
    }

    /// Whether a message's sender is a live member under the generation that it states. In steady
    /// state it is a ring neighbour, which saves the table lookup.
    pub(crate) fn is_live(&self, members: &Members, effects: &Effects, sender: Origin) -> bool {
        let table = &members.table;
        let is_observed = |observed: &Observation| observed.generation == sender.generation;
        let is_steady = table.are_all_live() && !effects.stale.neighbours;
        if is_steady && self.observation(sender.id).is_some_and(is_observed) {
            debug_assert!(table.is_live_under(sender.id, sender.generation));
            return true;
        }
        table.is_live_under(sender.id, sender.generation)
    }

    /// Handles a heartbeat. The caller has already recorded it as evidence of liveness.
    pub(crate) fn on_heartbeat(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        sender: Origin,
        counter: u64,
    ) {
        let Ok(at) = position(&self.observations, sender.id) else {
            return;
        };
        let Some(observation) = self.observations.get_mut(at) else {
            return;
        };
        if observation.generation != sender.generation {
            return;
        }
        // Avoids a wakeup for a heartbeat that has already arrived.
        effects.stale.deadlines = true;
        match observation.heartbeat(env.now, counter, &self.detector) {
            Beat::Counted(expected) => self.loss.heartbeat(expected),
            Beat::Jumped => count(&mut effects.metrics.heartbeats_leapt),
            Beat::Repeated => {}
        }
    }

    /// Records a heartbeat that may be old, for example because another datagram has overtaken it.
    /// It is no evidence of liveness, but it was not lost either (rule F9).
    #[cfg(feature = "encryption")]
    pub(crate) fn on_unproven_heartbeat(&mut self, sender: Origin, counter: u64) {
        if let Some(observation) = self.observation_mut(sender.id)
            && observation.generation == sender.generation
        {
            observation.skip_heartbeat(counter);
        }
    }

    /// Ends the suspicion of a monitored member after a message from it. If this node had voted
    /// against it, also schedules a new decision on whether it is down.
    fn on_liveness_change(
        &mut self,
        members: &Members,
        effects: &mut Effects,
        id: NodeId,
        change: LivenessChange,
    ) {
        match change {
            LivenessChange::None => {}
            LivenessChange::Cleared => self.end_suspicion(members, effects, id),
            LivenessChange::Revived => {
                self.end_suspicion(members, effects, id);
                self.reconsider(effects, id);
                effects.stale.all_of_liveness();
            }
        }
    }

    /// Ends a suspicion, and emits the clearing event if the suspicion was reported.
    fn end_suspicion(&mut self, members: &Members, effects: &mut Effects, id: NodeId) {
        if self
            .observation_mut(id)
            .is_some_and(Observation::end_suspicion)
        {
            effects.emit_cleared(members, id);
        }
    }

    /// Sends this interval's heartbeats. The one to the neighbour `syn_peer` is a SYN (rule E18b).
    ///
    /// A heartbeat implies that this node hears the receiver, so a live member that is silent gets
    /// a reciprocal ping instead until it responds (rule F16). In a stall, every neighbour does.
    pub(crate) fn on_heartbeat_due(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        syn_peer: Option<NodeId>,
    ) {
        let next = effects.next_interval(env);
        effects.timers.set(Timer::Heartbeat, Some(next));
        self.beats = self.beats.saturating_add(1);
        self.congestion.expire(env);
        if self.is_congested() {
            // Only a prompt pong shows that the queues have drained.
            let at = below(&mut effects.rng, self.neighbours.len());
            if let Some(id) = self.neighbours.get(at) {
                self.congestion.ping(env, effects, *id);
            }
        }
        self.former_neighbours.retain(|(_, until)| *until > env.now);
        let is_stalled = self.stalls.is_stalled(env);
        let former = self.former_neighbours.iter().map(|(former, _)| former);
        for id in self.neighbours.iter().chain(former) {
            let observation = self.observation(*id);
            if !observation.is_some_and(Observation::is_silent) {
                let to = observation.map_or(Receiver::Member(*id), Observation::receiver);
                debug_assert_eq!(
                    members.locate(to),
                    members.locate(Receiver::Member(*id)),
                    "it has moved"
                );
                if is_stalled {
                    effects.ping_reciprocally(*id);
                } else if syn_peer == Some(*id) {
                    count(&mut effects.metrics.exchanges);
                    effects.send(Outgoing::SynWithBeat { to });
                } else {
                    effects.send(Outgoing::Heartbeat { to });
                }
            }
        }
        for observation in &self.observations {
            let id = observation.id;
            if observation.is_silent() && members.table.is_live(id) {
                effects.ping_reciprocally(id);
            }
        }
    }

    /// Selects the local neighbour for an idle node's next exchange, in rotation (rule E18b). An
    /// overdue neighbour comes first, since it may have restarted and know no members.
    pub(crate) fn idle_exchange_peer(&self, env: &Env, members: &Members) -> Option<NodeId> {
        let table = &members.table;
        let is_local =
            |id: &NodeId| table.datacenters().len() <= 1 || table.share_datacenter(*id, env.own_id);
        let overdue = self.observations.iter().filter(|o| o.is_overdue());
        let neighbours = self.neighbours.iter().copied();
        // The offset keeps nodes that start together from all selecting the same neighbour.
        let turn = self.beats.wrapping_add(env.own_id.as_u64());
        let turn = turn.checked_rem(u64::try_from(neighbours.len()).ok()?)?;
        let in_turn = neighbours.clone().skip(usize::try_from(turn).ok()?);
        let mut all = overdue.map(|o| o.id).chain(in_turn).chain(neighbours);
        all.find(is_local)
    }

    /// The number of live members that this node observes, and how many of them it hears in time.
    pub(crate) fn attendance(&self, members: &Members) -> Attendance {
        let mut attendance = Attendance::default();
        for observation in &self.observations {
            if members.table.is_live(observation.id) {
                count(&mut attendance.observed);
                if !observation.is_overdue() && !observation.is_silent() {
                    count(&mut attendance.heard);
                }
            }
        }
        attendance
    }

    /// Whether this node finds a member silent, by its observation or by a probe.
    pub(crate) fn finds_silent(&self, id: NodeId) -> bool {
        finds_silent(&self.observations, &self.probing.probes, id)
    }

    /// Pings all silent observed members when a partition appears to heal, so that the votes
    /// against them are withdrawn together.
    pub(crate) fn ping_silent(&self, effects: &mut Effects) {
        for observation in self.observations.iter().filter(|o| o.is_silent()) {
            effects.ping(observation.id);
        }
    }

    /// Pings, suspects or votes against each monitored member whose deadline has passed.
    pub(crate) fn on_observations_due(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
    ) {
        let missing = self.missing(env);
        effects.stale.deadlines = true;
        for at in 0..self.observations.len() {
            // Several steps may be due. Each step sets a later deadline.
            while self.step(env, members, effects, at, missing) != Due::Nothing {}
        }
        self.review_stall(env, members, effects);
    }

    /// Pings, suspects or votes against the monitored member at index `at`, if that is due.
    /// `missing` is the number of overdue heartbeats from all monitored members.
    fn step(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        at: usize,
        missing: u64,
    ) -> Due {
        let is_shared = (self.observations.get(at))
            .is_some_and(|it| it.is_overdue() && self.is_silence_shared(env, it));
        let Some(observation) = self.observations.get_mut(at) else {
            debug_assert!(false, "no observation is at this position");
            return Due::Nothing;
        };
        let is_due = |it: &Observation| it.deadline().is_some_and(|due| due <= env.now);
        if self.stalls.is_stalled(env) {
            observation.set_extent(Extent::Stall);
        } else if is_due(observation) {
            observation.set_extent(if is_shared {
                Extent::Shared
            } else {
                Extent::Lone
            });
        }
        if !is_due(observation) {
            return Due::Nothing;
        }
        let id = observation.id;
        // The member's own missing heartbeats do not count as loss, since they may never have been
        // sent.
        let own_missing = observation.missing(env.now, env.config.interval);
        debug_assert!(own_missing <= missing, "part of a sum");
        let of_others = missing.saturating_sub(own_missing);
        // A member that still sends may suffer from loss that has only just begun.
        let is_sending = observation.is_sending();
        let pings = match self.loss.and_missing(of_others).pings() {
            Some(pings) if !is_sending => pings.min(MAX_BURST_PINGS),
            _ => MAX_BURST_PINGS,
        };
        let is_down = members.table.is_down(id);
        let due = observation.take_step(env.now, pings, is_down);
        if let Some(rtt) = self.congestion.rtt() {
            observation.postpone_burst(env.now + rtt);
        }
        match due {
            Due::Nothing => {}
            Due::Ping => self.congestion.ping(env, effects, id),
            Due::Suspected => {
                // A burst of traffic can displace heartbeats. The pings decide within half a second.
                if !is_sending {
                    self.emit_suspected(env, members, effects, id);
                }
                self.congestion.ping(env, effects, id);
            }
            Due::Silent => {
                count(&mut effects.metrics.votes_cast);
                log!(debug, effects.logger, "member", "voted against a silent member",
                    member = %id, missed_heartbeats = own_missing, pings = pings);
                effects.stale.verdicts = true;
                effects.stale.own_votes = true;
            }
        }
        due
    }

    /// Emits `MemberSuspected` if the member was reported as up.
    fn emit_suspected(&mut self, env: &Env, members: &Members, effects: &mut Effects, id: NodeId) {
        let is_reported_up = |record: &Record| {
            record.state() == MemberState::Live
                && record.reported() == Reported::Up
                && !record.has_unreported_restart()
        };
        if !members.table.get(id).is_some_and(is_reported_up) {
            return;
        }
        let Some(phi) = self.phi(env.now, id) else {
            debug_assert!(false, "a member that is not observed is suspect");
            return;
        };
        count(&mut effects.metrics.suspicions);
        // Samples are whole microseconds, so phi may be a little below the threshold at the
        // deadline.
        let reason = if self.observation(id).is_some_and(Observation::is_refused) {
            SuspicionReason::Refused
        } else if phi > env.config.phi_suspect - 0.01 {
            SuspicionReason::Phi
        } else {
            SuspicionReason::LongestSilence
        };
        let votes = self.count_votes(env, members, id);
        let name = members.name_of(id);
        effects.emit(Event::MemberSuspected {
            id,
            name,
            phi,
            votes,
            reason,
        });
        if let Some(observation) = self.observation_mut(id) {
            observation.record_suspicion();
        }
    }

    /// Returns the current loss estimate (rule F32). Overdue heartbeats count as lost unless their
    /// sender is silent, so that:
    ///
    /// - sudden loss shows within two intervals;
    /// - a partition from half of the neighbours is not mistaken for loss.
    pub(crate) fn loss_now(&self, env: &Env) -> Loss {
        self.loss.and_missing(self.missing(env))
    }

    /// Returns the loss rate measured from received heartbeats. Unlike [`Failure::loss_now`], it
    /// ignores overdue ones.
    pub(crate) fn measured_loss_share(&self) -> f64 {
        self.loss.share()
    }

    /// Whether recent heartbeat counters show no gaps.
    pub(crate) const fn measures_no_loss(&self) -> bool {
        self.loss.is_none()
    }

    /// Counts the overdue heartbeats of all observed members.
    fn missing(&self, env: &Env) -> u64 {
        let observations = self.observations.iter();
        let missing = observations.map(|o| o.missing(env.now, env.config.interval));
        missing.fold(0, u64::saturating_add)
    }

    /// Treats a new entry in a member's log, which may have arrived through other nodes, as a sign
    /// that the member is alive.
    pub(crate) fn on_progress(&mut self, members: &Members, effects: &mut Effects, id: NodeId) {
        self.probing.probes.refuted(id);
        if let Some(observation) = self.observation_mut(id) {
            observation.locate(&members.table);
        }
        if members.table.is_down(id) {
            self.reconsider(effects, id);
        }
        // The member is alive, but this node may still not hear it. This node's vote is now void
        // but stays published, so that others know that it cannot vouch (rule F16).
        if self.observes_silence(id) {
            effects.ping(id);
        }
    }

    /// Discards the heartbeat statistics, probe and recovery count of a member that has restarted
    /// under a new generation.
    pub(crate) fn on_restart(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        id: NodeId,
        generation: Generation,
    ) {
        debug_assert_eq!(
            members.known(id).0,
            generation,
            "the table knows it already"
        );
        if let Ok(at) = position(&self.observations, id)
            && let Some(observation) = self.observations.get_mut(at)
        {
            observation.restarted(generation, &self.detector, env.now);
        }
        self.probing.probes.discard(id);
        flaps::on_restart(members, id);
        effects.stale.all_of_liveness();
    }

    /// Sets the timer for the earliest deadline of any monitored member.
    pub(crate) fn schedule_observations(&self, env: &Env, effects: &mut Effects) {
        let due = self.observations.iter().filter_map(Observation::deadline);
        let due = due
            .chain(self.next_stall_review(env))
            .min()
            .map(|due| due.max(env.next_instant()));
        effects.timers.set(Timer::Observation, due);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;
    use crate::model::member_log::log::Log;
    use crate::protocol::testing::{Context, address, context, generation};

    #[test]
    fn a_heartbeats_short_sender_id_resolves_to_the_matching_generation() {
        let mut context = context(|_| ());
        context.learn(1);
        // This id has the same prefix as the first, but the member started slightly later.
        let id = context.learn(2);
        let stamp = generation().stamp().to_bits();
        let [earlier, later] = [stamp, stamp + 1].map(|bits| Origin {
            id,
            generation: Generation::new(Stamp::from_bits(bits)),
        });
        let recognised = |context: &Context, sender: Origin| {
            let hint = Hint::at(sender.id, sender.generation);
            heartbeat_sender(&context.members.table, hint, address(9))
        };
        assert_eq!(recognised(&context, later), None);
        context
            .members
            .table
            .change_log(id, |log| *log = Log::new(later.generation));
        assert_eq!(recognised(&context, later), Some(later));
        assert_ne!(recognised(&context, earlier), Some(earlier));
    }

    #[test]
    fn members_with_the_same_hint_are_distinguished_by_address_or_not_at_all() {
        let mut context = context(|_| ());
        let [first, second] = [2, 3].map(|number| context.learn(number));
        let hint = Hint::at(first, generation());
        assert_eq!(hint, Hint::at(second, generation()));
        for (port, expected) in [(2, Some(first)), (3, Some(second)), (9, None)] {
            let sender = heartbeat_sender(&context.members.table, hint, address(port));
            assert_eq!(sender.map(|it| it.id), expected, "{port}");
        }
    }
}
