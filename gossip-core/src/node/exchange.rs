//! Routes exchange steps and pushes.
//!
//! The items of a datagram go to the components one by one. When a delta changes a member, the
//! affected components are notified in a fixed order.

use alloc::vec;
use core::net::SocketAddr;

use super::machine::Node;
use crate::base::identity::NodeId;
use crate::base::memory_budget::MemoryBudget;
use crate::context::{Answer, Effects, Env, Members, Outgoing, Planned, count};
use crate::model::member_log::attribute::{ADDRESS, Declared, VOTES, decode_address};
use crate::model::member_log::entry::Entries;
use crate::model::member_log::log::has_member_tombstone;
use crate::model::member_log::table_hash::Salt;
use crate::model::membership::change::MemberChange;
use crate::model::membership::{MemberState, Record};
use crate::protocol::anti_entropy::staging::Sent;
use crate::protocol::anti_entropy::step::{
    FIRST_EXCHANGE_STEP, LAST_EXCHANGE_STEP, Learned, MAX_REORDER_DELAY, recognise,
};
use crate::protocol::anti_entropy::{AntiEntropy, DeltaOutcome};
use crate::protocol::dissemination::{Arrived, note_served};
use crate::protocol::failure::own_votes::LogChange;
use crate::protocol::member_events::{Attributes, emit_attributes, emit_status};
#[cfg(feature = "map")]
use crate::protocol::shared_map::Peer;
use crate::protocol::trust::{Action, Source};
use crate::wire::datagram::Datagram;
use crate::wire::message::{Delta, ExchangeHead, Item, PushHead, Sender};

impl Node {
    /// Handles an exchange step.
    pub(super) fn on_exchange(
        &mut self,
        from: SocketAddr,
        datagram: &Datagram<'_>,
        head: ExchangeHead,
        room: &mut MemoryBudget,
    ) {
        let sender = datagram.sender;
        let source = Source {
            address: from,
            sender,
        };
        let echo = datagram.found.echo;
        let has_echoed = echo.and_then(|token| self.on_echo(source, token)).is_some();
        if head.leg == FIRST_EXCHANGE_STEP {
            self.trust.on_syn_received(&self.members.table, source);
            if echo.is_some() && !has_echoed && self.was_already_answered(from, sender) {
                return;
            }
        } else if head.leg == FIRST_EXCHANGE_STEP + 1 {
            self.trust.on_syn_answered(&self.members.table, source);
        }
        if let Some(wall) = datagram
            .found
            .clock
            .filter(|_| self.allows(from, sender, Action::ReportClock))
        {
            self.on_peer_clock(sender.id, wall);
        }
        // Only the receiver of a SYN can echo its token, whichever address it answers from.
        let is_answer = head.leg > FIRST_EXCHANGE_STEP
            && (has_echoed || self.allows(from, sender, Action::Respond));
        // An exchange that ends here causes no response, so it needs no validation.
        let is_listened_to = is_answer || self.ends_here(datagram, &head);
        if !is_listened_to && !self.allows(from, sender, Action::LargeResponse) {
            return self.challenge(from, sender);
        }
        #[cfg(feature = "map")]
        if head.leg == FIRST_EXCHANGE_STEP {
            let (map, items) = (datagram.found.map, datagram.items);
            if self.shared_map.agrees(map) {
                self.shared_map
                    .on_equal_summary(&self.env, &self.members, sender.id);
            } else {
                let peer = self.map_peer(from, sender);
                self.shared_map.on_summary(
                    &self.env,
                    &mut self.effects,
                    peer,
                    head.mode,
                    map,
                    items,
                );
            }
        }
        self.raise_prune_time(head.prune_time);
        if !datagram.found.filter && self.agrees(sender, &head) {
            count(&mut self.effects.metrics.exchanges_in_agreement);
            // A node with the same table as a member has learned it, whichever of them initiated.
            self.failure.on_learned(self.env.now);
            return self.local.on_learned(
                &self.env,
                &mut self.members,
                &self.clocks,
                &mut self.effects,
            );
        }
        if head.leg == LAST_EXCHANGE_STEP {
            self.push.repair.asking.on_answer(&self.env, sender.id);
        }
        if is_answer {
            self.push
                .note_acquaintance(&self.env, &self.members, sender.id);
        }
        let mut leg = AntiEntropy::begin_step(&self.members, from, sender, head);
        let is_skewed = datagram
            .found
            .clock
            .is_some_and(|told| self.is_skewed(told));
        leg.tell_clock_if(is_skewed);
        leg.echo = datagram.found.prove;
        if !self.allows(from, sender, Action::LargeResponse) {
            leg.challenge = Some(self.challenge_token(from, sender));
        }
        for item in datagram.items {
            match item {
                Item::Delta(delta) => {
                    let before = leg.before_delta(&self.members, &delta);
                    let taken = self.on_delta(&delta, leg.sent(), room);
                    leg.applied(&self.env, &self.members, &delta, before, taken);
                }
                // `Full` is valid only in a response.
                Item::Full(_) if head.leg > FIRST_EXCHANGE_STEP => {
                    self.effects.emit_refused(&self.env, sender.id, from);
                    self.push.on_refused(sender.id);
                }
                item => self.anti_entropy.on_item(
                    &self.env,
                    &self.members,
                    &mut self.effects,
                    &mut leg,
                    item,
                ),
            }
        }
        if leg.only_asks() {
            // If this peer missed a push, others may have too.
            self.push.repair.asking.note_missed(&self.env);
        }
        let loss = self.failure.measured_loss_share();
        match self.anti_entropy.conclude(
            &self.env,
            &self.members,
            &self.path_mtu,
            &mut self.effects,
            &mut leg,
            loss,
        ) {
            Learned::All => {
                // Votes are in their author's log, which this node may have rejected.
                if self.members.known(sender.id).0 == sender.generation {
                    self.failure.on_learned(self.env.now);
                }
                self.local.on_learned(
                    &self.env,
                    &mut self.members,
                    &self.clocks,
                    &mut self.effects,
                );
            }
            // Catch-up already requests the rest from other peers.
            Learned::AllSoon if self.anti_entropy.is_behind() => {}
            Learned::AllSoon => {
                let soon = self.env.now.saturating_add(MAX_REORDER_DELAY);
                self.local.ask_again_at(&mut self.effects, soon);
            }
            Learned::Part if leg.brings_news() => self.local.on_news(&self.env, &mut self.effects),
            Learned::Part => {}
        }
        leg.contacted = self.catch_up_address(source);
        if head.leg == FIRST_EXCHANGE_STEP {
            // The SYN may have introduced its sender.
            self.trust.on_syn_received(&self.members.table, source);
        }
        let has_caught_up =
            self.anti_entropy
                .answer(&self.env, &self.members, &mut self.effects, leg);
        if has_caught_up && self.members.table.is_large() {
            // During a mass join no two tables are equal, so waiting for that would delay the join.
            self.local.announce(
                &self.env,
                &mut self.members,
                &self.clocks,
                &mut self.effects,
            );
        }
        let votes = self.failure.votes();
        self.push
            .serve_early(&self.env, &self.members, &mut self.effects, votes);
    }

    /// Whether a step needs no response, because its sender is a member with the same table and
    /// map.
    pub(super) fn ends_here(&self, datagram: &Datagram<'_>, head: &ExchangeHead) -> bool {
        #[cfg(feature = "map")]
        if !self.shared_map.agrees(datagram.found.map) {
            return false;
        }
        !datagram.found.filter && self.agrees(datagram.sender, head)
    }

    /// Whether a step is a SYN from a live member with the same table.
    pub(super) fn agrees(&self, sender: Sender, head: &ExchangeHead) -> bool {
        head.leg == FIRST_EXCHANGE_STEP
            && head.hash == self.members.table.hash().to_le_bytes()
            && self.failure.is_live(&self.members, &self.effects, sender)
    }

    /// Whether a repeated SYN only answers a liveness probe, which its sender cannot tell from a
    /// challenge (V4a). A member that is up has already had the response to the original SYN.
    fn was_already_answered(&self, from: SocketAddr, sender: Sender) -> bool {
        let record = self.members.table.get(sender.id);
        record.is_some_and(|record| record.declared() == Declared::Up)
            && self.allows(from, sender, Action::Query)
    }

    /// Describes a sender for the shared map.
    #[cfg(feature = "map")]
    pub(super) fn map_peer(&self, from: SocketAddr, sender: Sender) -> Peer {
        Peer {
            origin: sender.into(),
            address: from,
            awaits_vector: self.outbox.holds_vector_for(from),
        }
    }

    /// Handles a push.
    pub(super) fn on_push(
        &mut self,
        from: SocketAddr,
        datagram: &Datagram<'_>,
        head: PushHead,
        room: &mut MemoryBudget,
    ) {
        let sender = datagram.sender;
        let mut arrived = Arrived::default();
        let may_tell_addresses = self.allows(from, sender, Action::IntroduceAddress);
        for item in datagram.items {
            let Item::Delta(delta) = item else { continue };
            let before = self.members.known(delta.origin);
            let taken = if may_tell_addresses || !has_new_address(&self.members, &delta) {
                self.on_delta(&delta, Sent::Alone, room)
            } else if delta.origin == sender.id {
                self.challenge(from, sender);
                continue;
            } else {
                DeltaOutcome::Lacks
            };
            if taken == DeltaOutcome::Lacks {
                let known = (delta.generation, delta.frontier);
                let repair = &mut self.push.repair;
                repair.note(
                    &self.env,
                    &self.members,
                    &mut self.effects,
                    delta.origin,
                    known,
                    sender.id,
                );
                arrived.serve_later(head, &delta);
            }
            let is_new = self.members.known(delta.origin) > before;
            if is_new && before.1 == 0 {
                self.anti_entropy
                    .on_newcomer(&self.env, &self.members, &mut self.effects);
            }
            if note_served(&self.env, &mut self.members, head.tree, &delta, is_new) {
                arrived.serve(&delta);
            }
        }
        let salt = Salt::of_sender(sender.id, sender.generation);
        let is_believed = self.allows(from, sender, Action::Respond);
        for item in datagram.items {
            if let Item::Summary(told) = item
                && is_believed
                && let Some((origin, generation)) = recognise(&self.members, salt, told)
            {
                let known = (generation, told.frontier);
                let repair = &mut self.push.repair;
                repair.note(
                    &self.env,
                    &self.members,
                    &mut self.effects,
                    origin,
                    known,
                    sender.id,
                );
            }
        }
        let votes = self.failure.votes();
        self.push
            .serve_early(&self.env, &self.members, &mut self.effects, votes);
        self.push.on_push(
            &self.env,
            &self.members,
            &mut self.effects,
            votes,
            head,
            arrived,
        );
        #[cfg(feature = "map")]
        {
            let peer = self.map_peer(from, sender);
            let votes = self.failure.votes();
            let items = datagram.items;
            self.shared_map.on_push(
                &self.env,
                &self.members,
                &mut self.effects,
                votes,
                peer,
                head,
                items,
                room,
            );
        }
    }

    /// Handles a delta from an exchange step or a push.
    fn on_delta(&mut self, delta: &Delta<'_>, sent: Sent, room: &mut MemoryBudget) -> DeltaOutcome {
        let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
        if !is_admitted(env, delta) {
            count(&mut effects.metrics.refused_members);
            #[cfg(feature = "std")]
            if env.admits(delta.origin) {
                self.note_excluded_advertised(addresses_in(delta));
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
        let is_burial = has_member_tombstone(Entries::new(delta.entries));
        if is_burial
            && !self
                .failure
                .accepts_removal(env, members, effects, delta.origin)
        {
            send_member_tombstone(effects, delta.origin);
            return DeltaOutcome::Done;
        }
        let is_pruned = known.1 == 0 && self.removal.is_pruned(env, delta);
        let (taken, change) = self
            .anti_entropy
            .accept(env, members, effects, delta, sent, is_pruned, room);
        if let Some(change) = change {
            self.on_change(&change);
        }
        taken
    }

    /// Notifies the components of a change to a member, and then emits the events.
    fn on_change(&mut self, change: &MemberChange) {
        let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
        let id = change.id;
        debug_assert_ne!(id, env.own_id);
        debug_assert!(members.table.get(id).is_some());
        effects.stale.verdicts |= change.is_new && self.failure.has_silence_reports();
        if let Some(address) = change.address_when_removed {
            self.removal.sought.note(id, address);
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
        let votes = change.old.get(VOTES).unwrap_or_default();
        let against_own =
            self.failure
                .on_votes(env, members, effects, id, log_change, votes, &change.votes);
        for vote in against_own {
            self.local.refute(env, members, effects, &vote);
        }
        if change.was != MemberState::Removed {
            self.failure.on_progress(members, effects, id);
        }
        #[cfg(feature = "queries")]
        self.queries.asking.review(env, members, effects, Some(id));
        let record = members.table.get(id);
        let told = record.map(|record| self.failure.reported_generation(record));
        let attributes = emit_status(env, members, effects, change, told.unwrap_or_default());
        self.failure.record_unreported(members, id);
        self.introduce(Some(id));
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
        self.local.broadcasts.tell(
            &self.env,
            &self.members,
            &self.clocks,
            &mut self.effects,
            id,
            &change.old,
        );
    }
}

/// Sends a member its tombstone. If it is alive, it refutes the removal (N11).
fn send_member_tombstone(effects: &mut Effects, id: NodeId) {
    let burial = Answer::unasked(id, LAST_EXCHANGE_STEP, vec![Planned::Burial(id)], 1);
    effects.send(Outgoing::Answer(burial));
}

/// All addresses in a delta.
fn addresses_in(delta: &Delta<'_>) -> impl Iterator<Item = SocketAddr> {
    let told = Entries::new(delta.entries).filter(|entry| entry.key == ADDRESS);
    told.filter_map(|entry| decode_address(entry.value?))
}

/// Whether a delta contains an address other than the member's known one.
fn has_new_address(members: &Members, delta: &Delta<'_>) -> bool {
    let known = members.table.get(delta.origin).and_then(Record::address);
    addresses_in(delta).any(|address| known != Some(address))
}

/// Whether the admission list allows a delta's member and its addresses.
fn is_admitted(env: &Env, delta: &Delta<'_>) -> bool {
    let admit = &env.config.admit;
    env.admits(delta.origin)
        && (admit.admits_all_addresses()
            || addresses_in(delta).all(|at| at == env.address || admit.admits_address(at)))
}
