//! Routes exchange steps and pushes.
//!
//! The items of a datagram go to the components one by one. When a delta changes a member, the
//! affected components are notified in a fixed order.

use super::challenge::StepTrust;
use super::machine::Node;
use crate::protocol::anti_entropy::step::needs_correction;

use crate::base::memory_budget::MemoryBudget;
use crate::base::origin::Origin;
use crate::context::count;
use crate::model::member_log::attribute::{VOTES, decode_votes};
use crate::model::member_log::entry::Entries;
use crate::model::member_log::log::has_member_tombstone;
use crate::model::membership::MemberState;
use crate::model::membership::change::MemberChange;
use crate::protocol::anti_entropy::accept::IncomingDelta;
use crate::protocol::anti_entropy::apply_refused_leave;
use crate::protocol::anti_entropy::exchange::{JoinProgress, send_member_tombstone};
use crate::protocol::anti_entropy::staging::Sent;
use crate::protocol::anti_entropy::step::ExchangeStep;
use crate::protocol::anti_entropy::{AntiEntropy, DeltaOutcome};
use crate::protocol::dissemination::Arrived;
use crate::protocol::dissemination::datagrams::PushedDelta;
use crate::protocol::failure::own_votes::{LogChange, VoteLists};
use crate::protocol::member_events::{Attributes, emit_attributes, emit_removed, emit_status};
#[cfg(feature = "std")]
use crate::protocol::trust::admission::addresses_in;
use crate::protocol::trust::admission::{has_new_address, is_admitted};
use crate::protocol::trust::{Action, Source};
use crate::wire::datagram::{Datagram, Found};
use crate::wire::message::{Delta, ExchangeHead, Item, PushHead};

impl Node {
    /// Handles an exchange step.
    pub(super) fn on_exchange(
        &mut self,
        source: Source,
        datagram: &Datagram<'_>,
        head: ExchangeHead,
        budget: &mut MemoryBudget,
    ) {
        let trust = self.admit_step(source, datagram, &head);
        if trust == StepTrust::Ignored {
            return;
        }
        self.local
            .arrivals
            .record(&self.env, &self.members, source.sender);
        if head.is_syn() {
            // An echo shows that the SYN was sent after any pause.
            let backlog = &mut self.anti_entropy.backlog;
            if datagram.found.echo.is_none() && !backlog.admit_syn(&self.env, source.address) {
                return;
            }
            self.on_map_message(source, datagram, budget);
        }
        self.raise_prune_time(head.prune_time);
        if self.agrees(source.sender, &head, &datagram.found) {
            count(&mut self.effects.metrics.exchanges_in_agreement);
            let own = self.members.known(self.env.own_id);
            (self.local.broadcasts).on_peer_position(&self.members, source.sender, own);
            #[cfg(feature = "map")]
            if !self.shared_map.suspects_fork() {
                self.shared_map.on_matching_syn(&self.members, datagram);
            }
            // A node with the same table as a member has learned it, whichever of them initiated.
            self.on_join_progress(JoinProgress::CompleteWithVotes);
            let clock = datagram.found.clock;
            if !clock.is_some_and(|it| needs_correction(&self.env, it)) {
                return;
            }
        }
        let peer = source.sender.id;
        if head.is_last() {
            self.push.repair.timing.on_answer(&self.env, peer);
        }
        if trust == StepTrust::Response {
            self.push.record_announcer(&self.env, &self.members, peer);
        }
        let challenge = self.token_if_unvalidated(source);
        let (env, members, found) = (&self.env, &self.members, &datagram.found);
        let mut step = AntiEntropy::begin_step(env, members, source, head, found, challenge);
        for item in datagram.items {
            let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
            if let Item::Summary(summary) = item
                && let Some(known) = step.own_log_position(env, &summary)
            {
                (self.local.broadcasts).on_peer_position(members, source.sender, known);
            }
            match item {
                Item::Delta(delta) => {
                    let before = step.before_delta(members, &delta);
                    let outcome = self.on_delta(&delta, step.sent(), budget);
                    step.applied(&self.env, &self.members, &delta, before, outcome);
                }
                // `Full` is valid only in a response.
                Item::Full(_) if head.is_response() => {
                    effects.emit_refused(env, peer, source.address);
                    self.push.on_refused(peer);
                }
                item => self
                    .anti_entropy
                    .on_item(env, members, effects, &mut step, item),
            }
        }
        // The step may have brought its sender's log.
        if !self.refuse_outdated(source.address, source.sender) {
            self.finish_step(source, &head, step);
        }
    }

    /// Reports the outcome of a step to the components, and responds to it.
    fn finish_step(&mut self, source: Source, head: &ExchangeHead, mut step: ExchangeStep) {
        let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
        if step.is_repair_request() {
            // If this peer missed a push, others may have too.
            self.push.repair.timing.record_miss(env);
        }
        let loss = self.failure.measured_loss_share();
        let progress =
            self.anti_entropy
                .conclude(env, members, &self.path_mtu, effects, &mut step, loss);
        self.on_join_progress(progress);
        let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
        let anti_entropy = &mut self.anti_entropy;
        let contacted = anti_entropy.contacted_address(members, &self.trust, source);
        if head.is_syn() {
            // The SYN may have introduced its sender.
            self.trust.on_syn_received(&members.table, source);
        }
        if anti_entropy.answer(env, members, effects, step, contacted) {
            self.local.on_caught_up(env, members, &self.clocks, effects);
        }
        let votes = self.failure.votes();
        self.push.forward_early(env, members, effects, votes);
    }

    fn on_join_progress(&mut self, progress: JoinProgress) {
        let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
        match progress {
            JoinProgress::CompleteWithVotes => {
                self.failure.on_learned(env.now);
                self.local.on_learned(env, members, &self.clocks, effects);
            }
            JoinProgress::Complete => self.local.on_learned(env, members, &self.clocks, effects),
            JoinProgress::RetryAt(at) => self.local.retry_seed_at(effects, at),
            JoinProgress::Advanced => self.local.on_join_progress(env, effects),
            JoinProgress::Unchanged => {}
        }
    }

    /// Whether an exchange step needs no response, because its sender is a member with the same
    /// member table and shared map.
    pub(super) fn needs_no_answer(&self, datagram: &Datagram<'_>, head: &ExchangeHead) -> bool {
        self.map_agrees(datagram) && self.agrees(datagram.sender, head, &datagram.found)
    }

    /// Whether an exchange step is a SYN from a live member with the same member table, and
    /// requests nothing.
    pub(super) fn agrees(&self, sender: Origin, head: &ExchangeHead, found: &Found) -> bool {
        AntiEntropy::is_matching_syn(&self.members, head, found)
            && self.failure.is_live(&self.members, &self.effects, sender)
    }

    /// Handles a push.
    pub(super) fn on_push(
        &mut self,
        source: Source,
        datagram: &Datagram<'_>,
        head: PushHead,
        budget: &mut MemoryBudget,
    ) {
        let (from, sender) = (source.address, source.sender);
        let mut arrived = Arrived::default();
        let may_introduce_addresses = self.allows(from, sender, Action::IntroduceAddress);
        for item in datagram.items {
            let Item::Delta(delta) = item else { continue };
            let before = self.members.known(delta.origin);
            let outcome = if may_introduce_addresses || !has_new_address(&self.members, &delta) {
                self.on_delta(&delta, Sent::Alone, budget)
            } else if delta.origin == sender.id {
                self.challenge(from, sender);
                continue;
            } else {
                DeltaOutcome::Lacks
            };
            let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
            let pushed = PushedDelta {
                sender: sender.id,
                head,
                delta: &delta,
                before,
                outcome,
            };
            self.push
                .on_delta(env, members, effects, &pushed, &mut arrived);
            self.anti_entropy
                .on_pushed_delta(env, members, effects, delta.origin, before);
        }
        let is_trusted = self.allows(from, sender, Action::Respond);
        let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
        if is_trusted {
            self.push
                .on_summaries(env, members, effects, sender, datagram.items);
        }
        let votes = self.failure.votes();
        self.push.forward_early(env, members, effects, votes);
        self.push
            .on_push(env, members, effects, votes, head, arrived);
        self.on_map_message(source, datagram, budget);
    }

    /// Handles a delta from an exchange step or a push.
    fn on_delta(
        &mut self,
        delta: &Delta<'_>,
        sent: Sent,
        budget: &mut MemoryBudget,
    ) -> DeltaOutcome {
        let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
        if !is_admitted(env, delta) {
            count(&mut effects.metrics.refused_members);
            #[cfg(feature = "std")]
            if env.admits(delta.origin) {
                self.record_excluded_advertised(addresses_in(delta));
            }
            return DeltaOutcome::Done;
        }
        let known = members.known(delta.origin);
        if delta.origin == env.own_id {
            self.local.on_own_delta(env, members, effects, delta);
            return DeltaOutcome::Done;
        }
        if (delta.generation, delta.frontier) <= known {
            return DeltaOutcome::Done;
        }
        let is_tombstone = has_member_tombstone(Entries::new(delta.entries));
        if is_tombstone
            && !self
                .failure
                .accepts_removal(env, members, effects, delta.origin)
        {
            send_member_tombstone(effects, delta.origin, delta.generation);
            return DeltaOutcome::Done;
        }
        let is_pruned = known.1 == 0 && self.removal.is_pruned(env, delta);
        let incoming = IncomingDelta {
            delta,
            sent,
            is_pruned,
        };
        let (outcome, change) = self
            .anti_entropy
            .accept(env, members, effects, incoming, budget);
        if let Some(change) = change.or_else(|| apply_refused_leave(env, members, effects, delta)) {
            self.on_change(&change);
        } else if members.oversized().binary_search(&delta.origin).is_ok() {
            // The author would take the lack of a refutation for a crash (rule F22).
            let list = Entries::new(delta.entries).find(|entry| entry.key == VOTES);
            let mut votes = decode_votes(list.and_then(|it| it.value).unwrap_or_default());
            if let Some(vote) = votes.find(|it| it.subject == env.own_id) {
                self.local.refute(env, members, effects, &vote);
            }
        }
        outcome
    }

    /// Notifies the components of a change to a member, and then emits the events.
    fn on_change(&mut self, change: &MemberChange) {
        let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
        let id = change.id;
        debug_assert_ne!(id, env.own_id);
        debug_assert!(members.table.get(id).is_some());
        effects.stale.verdicts |= change.is_new && self.failure.has_silence_reports();
        #[cfg(feature = "map")]
        self.shared_map.on_member_change(members, change);
        #[cfg(feature = "broadcast-channel")]
        if change.is_removed {
            self.channel.on_removed(env, effects, id);
        }
        if members.table.state(id) == Some(MemberState::Left) {
            self.clocks.on_left(env, members, effects, id);
        }
        if let Some(name) = change.removed_name.clone() {
            emit_removed(members, effects, id, name);
        }
        if let Some(address) = change.address_when_removed {
            self.removal.removed_addresses.record(id, address);
        }
        if change.restarted {
            let (generation, _) = members.known(id);
            self.failure
                .on_restart(env, members, effects, id, generation);
            let before = change.old.generation();
            self.failure.record_restart(members, id, before);
            if let Some(record) = members.table.get(id) {
                self.trust.on_restart(record);
            }
        }
        // A member that restarted or was removed has not withdrawn its votes.
        let log_change = if change.restarted || change.is_removed {
            LogChange::Replaced
        } else {
            LogChange::Continued
        };
        let lists = VoteLists {
            old: change.old.get(VOTES).unwrap_or_default(),
            new: &change.votes,
        };
        let against_own = self
            .failure
            .on_votes(env, members, effects, id, log_change, lists);
        for vote in against_own {
            if self.local.refute(env, members, effects, &vote)
                && !self.failure.is_lone_voter(env, members, id)
            {
                self.local.emit_reported_down(env, members, effects);
            }
        }
        if self.failure.has_missed_vote(env, members, id, &change.old) {
            self.local.emit_reported_down(env, members, effects);
        }
        if change.was != MemberState::Removed {
            self.failure.cancel_refusal(env, id);
            self.failure.on_progress(members, effects, id);
        }
        self.local.on_member_changed(env, members, effects, id);
        #[cfg(feature = "queries")]
        self.queries
            .requester
            .review(env, members, effects, Some(id));
        #[cfg(feature = "map")]
        self.shared_map.on_member_changed(members, id);
        #[cfg(feature = "messages")]
        self.direct.sender.review_one(members, effects, id);
        let record = members.table.get(id);
        let reported = record.map(|record| self.failure.reported_generation(record));
        let attributes = emit_status(env, members, effects, change, reported.unwrap_or_default());
        self.failure.record_unreported(members, id);
        self.report_up(Some(id));
        if attributes == Attributes::Reported {
            emit_attributes(&self.members, &mut self.effects, id, &change.old);
        }
        if !change.is_removed {
            self.local.compare_settings(
                &self.env,
                &mut self.members,
                &mut self.effects,
                id,
                &change.old,
            );
        }
        self.deliver_broadcasts(change);
    }
}
