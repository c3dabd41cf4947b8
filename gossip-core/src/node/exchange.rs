//! Routes legs and pushes.
//!
//! The items of a datagram are handed to the machines one by one. When a delta changes what is known of a
//! member, all machines that this concerns are told in a fixed order.

use alloc::vec;
use core::net::SocketAddr;

use super::Node;
use crate::context::{Answer, Context, Outgoing, Planned, Receiver, count};
use crate::dissemination::{Arrived, note_served};
use crate::failure::own_votes::LogChange;
use crate::identity::NodeId;
use crate::membership::{Condition, Record};
#[cfg(feature = "map")]
use crate::shared_map::Peer;
use crate::state::attribute::{ADDRESS, Declared, VOTES, decode_address};
use crate::state::entry::Entries;
use crate::state::log::say_buried;
use crate::state::room::Room;
use crate::state::table_hash::Salt;
use crate::sync::apply::{Attributes, MemberChange, tell_attributes, tell_status};
use crate::sync::leg::{FIRST_LEG, LAST_LEG, Learned, OVERTAKING, recognise};
use crate::sync::staging::Sent;
use crate::sync::{Sync, Taken};
use crate::wire::datagram::Datagram;
use crate::wire::message::{Delta, ExchangeHead, Item, PushHead, Sender};

impl Node {
    /// A leg has come in.
    pub(super) fn on_exchange(
        &mut self,
        from: SocketAddr,
        datagram: &Datagram<'_>,
        head: ExchangeHead,
        room: &mut Room,
    ) {
        let sender = datagram.sender;
        if let Some(token) = datagram.found.echo {
            let was_challenged = self.on_echo(from, sender, token);
            let begins = head.leg == FIRST_LEG;
            if begins && !was_challenged && self.is_known_to_be_up(from, sender) {
                return;
            }
        }
        if let Some(wall) = datagram
            .found
            .clock
            .filter(|_| self.has_a_clock(from, sender))
        {
            self.on_peer_clock(sender.id, wall);
        }
        // An exchange that ends here is not answered, so the sender need not prove its address. And whoever answers this
        // node is listened to.
        let is_answer = head.leg > FIRST_LEG && self.is_where_it_says(from, sender);
        let is_listened_to = is_answer || self.ends_here(datagram, &head);
        if !is_listened_to && !self.has_proved(from, sender) {
            return self.challenge(from, sender);
        }
        #[cfg(feature = "map")]
        if head.leg == FIRST_LEG {
            let (map, items) = (datagram.found.map, datagram.items);
            if !self.shared_map.agrees(map) {
                let peer = self.map_peer(from, sender);
                self.shared_map
                    .on_summary(&mut self.context, peer, head.mode, map, items);
            }
        }
        self.raise_prune_time(head.prune_time);
        if !datagram.found.filter && self.agrees(sender, &head) {
            count(&mut self.context.metrics.exchanges_in_agreement);
            // A node that agrees with a member knows the table, whichever of them began.
            self.failure.on_learned(self.context.now);
            return self.local.on_learned(&mut self.context);
        }
        if head.leg == LAST_LEG {
            self.push.repair.asking.on_answer(&self.context, sender.id);
        }
        if is_answer {
            self.push.note_acquaintance(&self.context, sender.id);
        }
        let mut leg = Sync::begin_leg(&self.context, from, sender, head);
        let is_skewed = datagram
            .found
            .clock
            .is_some_and(|told| self.is_skewed(told));
        leg.tell_clock_if(is_skewed);
        leg.echo = datagram.found.prove;
        if !self.has_proved(from, sender) {
            self.context.withdraw_pings(sender.id);
            leg.challenge = Some(self.addresses.challenge(self.context.now, from));
        }
        for item in datagram.items {
            match item {
                Item::Delta(delta) => {
                    let before = leg.before_delta(&self.context, &delta);
                    let taken = self.on_delta(&delta, leg.sent(), room);
                    leg.applied(&self.context, &delta, before, taken);
                }
                // Only an answer says so: whoever says more has asked for it.
                Item::Full(_) if head.leg > FIRST_LEG => {
                    self.context.tell_refused(sender.id, from);
                    self.push.on_refused(sender.id);
                }
                item => self.sync.on_item(&mut self.context, &mut leg, item),
            }
        }
        if leg.only_asks() {
            // The peer misses something, so others may, too.
            self.push.repair.asking.note_missed(&self.context);
        }
        let loss = self.failure.measured_loss_share();
        match self.sync.conclude(&mut self.context, &mut leg, loss) {
            Learned::All => {
                // Votes stand in the log of who casts them, which this node may have refused.
                if self.context.known(sender.id).0 == sender.generation {
                    self.failure.on_learned(self.context.now);
                }
                self.local.on_learned(&mut self.context);
            }
            // Who catches up asks others for the rest already.
            Learned::AllSoon if self.sync.is_behind() => {}
            Learned::AllSoon => {
                let soon = self.context.now.saturating_add(OVERTAKING);
                self.local.ask_again_at(&mut self.context, soon);
            }
            Learned::Part if leg.brings_news() => self.local.on_news(&mut self.context),
            Learned::Part => {}
        }
        let has_caught_up = self.sync.answer(&mut self.context, leg);
        if has_caught_up && self.context.table.is_large() {
            // Where many join at once, no two tables are the same. A node that waited for that would join last.
            self.local.announce(&mut self.context);
        }
        let votes = self.failure.votes();
        self.push.serve_early(&mut self.context, votes);
    }

    /// Whether a leg is not answered, because its sender is a member and holds the same table and map.
    pub(super) fn ends_here(&self, datagram: &Datagram<'_>, head: &ExchangeHead) -> bool {
        #[cfg(feature = "map")]
        if !self.shared_map.agrees(datagram.found.map) {
            return false;
        }
        !datagram.found.filter && self.agrees(datagram.sender, head)
    }

    /// Whether a leg is the SYN of a member that holds the same table.
    pub(super) fn agrees(&self, sender: Sender, head: &ExchangeHead) -> bool {
        head.leg == FIRST_LEG
            && head.hash == self.context.table.hash().to_le_bytes()
            && self.failure.is_live(&self.context, sender)
    }

    /// Somebody echoes a token. Tells whether it is one of this node's. Then what is sent there reaches the sender, and
    /// no victim whose address the sender has forged.
    pub(super) fn on_echo(&mut self, from: SocketAddr, sender: Sender, token: u32) -> bool {
        let now = self.context.now;
        let is_own = self.addresses.on_echo(now, from, sender, token);
        if is_own
            && let Some(record) = self.context.table.get_mut(sender.id)
            && is_home(record, from, sender)
        {
            record.is_proven = true;
        }
        #[cfg(feature = "queries")]
        if is_own {
            self.release_answers(from, sender);
        }
        is_own
    }

    /// Asks a sender to prove that it is where its datagram comes from. The answer also shows whether it hears this node,
    /// so no other ping goes there.
    pub(super) fn challenge(&mut self, from: SocketAddr, sender: Sender) {
        #[cfg(feature = "encryption")]
        let to = Receiver::Repeater(from, sender);
        #[cfg(not(feature = "encryption"))]
        let to = Receiver::Peer(from, sender);
        self.challenge_at(from, sender.id, to);
    }

    /// The same, where the receiver may be somebody else.
    pub(super) fn challenge_at(&mut self, from: SocketAddr, id: NodeId, to: Receiver) {
        count(&mut self.context.metrics.challenges);
        self.context.withdraw_pings(id);
        let token = self.addresses.challenge(self.context.now, from);
        self.context.send(Outgoing::Challenge { to, token });
    }

    /// Whether the sender has echoed a token of this node from this address. Only then is it answered with more bytes than
    /// it has sent: a log may be forged, and so may the address of a datagram.
    pub(super) fn has_proved(&self, from: SocketAddr, sender: Sender) -> bool {
        let record = self.context.table.get(sender.id);
        let is_proven =
            record.is_some_and(|record| record.is_proven && is_home(record, from, sender));
        // Who is at an address now need not be who was there in an earlier life: somebody may repeat what that one has said.
        let is_over = record.is_some_and(|record| record.log.generation() > sender.generation);
        let has_proved = || match is_over {
            true => self.addresses.was_proved_by(from, sender),
            false => self.addresses.has_proved(from),
        };
        is_proven || has_proved()
    }

    /// Whether a sender may tell of members at addresses that this node does not know: it is a member, in the life and at
    /// the address of its log, or has proved where it is. Anybody else may have forged the address from which it speaks,
    /// to have the cluster send to a victim.
    fn may_tell_addresses(&self, from: SocketAddr, sender: Sender) -> bool {
        self.is_at_home(from, sender) || self.addresses.has_proved(from)
    }

    /// Whether the sender is a member, in the life and at the address of its log.
    pub(super) fn is_at_home(&self, from: SocketAddr, sender: Sender) -> bool {
        let record = self.context.table.get(sender.id);
        record.is_some_and(|record| is_home(record, from, sender))
    }

    /// Whether the sender is believed to be at this address: it is a member and its log says so, or it has proved that, or
    /// this node has asked there.
    fn is_where_it_says(&self, from: SocketAddr, sender: Sender) -> bool {
        let record = self.context.table.get(sender.id);
        let is_member = record.is_some_and(|record| record.address() == Some(from));
        is_member || self.addresses.has_proved(from) || self.addresses.was_asked(from)
    }

    /// Whether this node believes what a sender tells of its clock: a live member at the address of its log. A node that
    /// knows no other live member believes whom it has asked: its own clock may be why it knows none.
    fn has_a_clock(&self, from: SocketAddr, sender: Sender) -> bool {
        let table = &self.context.table;
        if table.live_len() <= 1 {
            return self.addresses.was_asked(from);
        }
        let record = table.get(sender.id);
        record.is_some_and(|record| {
            record.condition == Condition::Live && record.address() == Some(from)
        })
    }

    /// Whether a sender that says its SYN again, with a token that is no challenge of this node, was answered before. The
    /// ping has asked whether a member lives, and the member cannot tell that from a demand for proof.
    fn is_known_to_be_up(&self, from: SocketAddr, sender: Sender) -> bool {
        let record = self.context.table.get(sender.id);
        record.is_some_and(|record| {
            is_home(record, from, sender)
                && record.condition != Condition::Removed
                && record.declared() == Declared::Up
        })
    }

    /// What the shared map has to know of a sender.
    #[cfg(feature = "map")]
    pub(super) fn map_peer(&self, from: SocketAddr, sender: Sender) -> Peer {
        Peer {
            origin: sender.into(),
            address: from,
            is_where_it_says: self.is_where_it_says(from, sender),
            awaits_vector: self.outbox.holds_vector_for(from),
        }
    }

    /// News has come down a tree.
    pub(super) fn on_push(
        &mut self,
        from: SocketAddr,
        datagram: &Datagram<'_>,
        head: PushHead,
        room: &mut Room,
    ) {
        let sender = datagram.sender;
        let mut arrived = Arrived::default();
        let may_tell_addresses = self.may_tell_addresses(from, sender);
        for item in datagram.items {
            let Item::Delta(delta) = item else { continue };
            let before = self.context.known(delta.origin);
            let taken = if may_tell_addresses || !tells_new_address(&self.context, &delta) {
                self.on_delta(&delta, Sent::Alone, room)
            } else if delta.origin == sender.id {
                self.challenge(from, sender);
                continue;
            } else {
                Taken::Lacks
            };
            if taken == Taken::Lacks {
                let known = (delta.generation, delta.frontier);
                let repair = &mut self.push.repair;
                repair.note(&mut self.context, delta.origin, known, sender.id);
                arrived.serve_later(head, &delta);
            }
            let is_new = self.context.known(delta.origin) > before;
            if is_new && before.1 == 0 {
                self.sync.on_newcomer(&mut self.context);
            }
            if note_served(&mut self.context, head.tree, &delta, is_new) {
                arrived.serve(&delta);
            }
        }
        let salt = Salt::of_sender(sender.id, sender.generation);
        let is_believed = self.is_where_it_says(from, sender);
        for item in datagram.items {
            if let Item::Summary(told) = item
                && is_believed
                && let Some((origin, generation)) = recognise(&self.context, salt, told)
            {
                let known = (generation, told.frontier);
                let repair = &mut self.push.repair;
                repair.note(&mut self.context, origin, known, sender.id);
            }
        }
        let votes = self.failure.votes();
        self.push.serve_early(&mut self.context, votes);
        self.push.on_push(&mut self.context, votes, head, arrived);
        #[cfg(feature = "map")]
        {
            let peer = self.map_peer(from, sender);
            let votes = self.failure.votes();
            let items = datagram.items;
            self.shared_map
                .on_push(&mut self.context, votes, peer, head, items, room);
        }
    }

    /// A delta has come in, in a leg or in a push.
    fn on_delta(&mut self, delta: &Delta<'_>, sent: Sent, room: &mut Room) -> Taken {
        let context = &mut self.context;
        if !is_admitted(context, delta) {
            count(&mut context.metrics.refused_members);
            return Taken::Done;
        }
        let known = context.known(delta.origin);
        if delta.origin == context.own {
            self.local.on_own_delta(context, delta);
            return Taken::Done;
        }
        if (delta.generation, delta.frontier) <= known {
            return Taken::Done;
        }
        let is_burial = say_buried(Entries::new(delta.entries));
        if is_burial && !self.failure.believes_removal(context, delta.origin) {
            tell_of_removal(context, delta.origin);
            return Taken::Done;
        }
        let is_pruned = known.1 == 0 && self.removal.is_pruned(context, delta);
        let (taken, change) = self.sync.accept(context, delta, sent, is_pruned, room);
        if let Some(change) = change {
            self.on_change(&change);
        }
        taken
    }

    /// What is known of a member has changed: tells the machines, then the application.
    fn on_change(&mut self, change: &MemberChange) {
        let context = &mut self.context;
        let id = change.id;
        debug_assert_ne!(id, context.own);
        debug_assert!(context.table.get(id).is_some());
        context.stale.verdicts |= change.is_new && self.failure.has_silence_reports();
        if let Some(address) = change.address_when_removed {
            self.removal.sought.note(id, address);
        }
        if change.restarted {
            let (generation, _) = context.known(id);
            self.failure.on_restart(context, id, generation);
            let before = change.old.generation();
            self.failure.note_return(context, id, before);
        }
        // A member that restarted or was removed has not changed its mind about its votes.
        let log_change = if change.restarted || change.is_removed {
            LogChange::Replaced
        } else {
            LogChange::Continued
        };
        let votes = change.old.get(VOTES).unwrap_or_default();
        let against_own = self
            .failure
            .on_votes(context, id, log_change, votes, &change.votes);
        for vote in against_own {
            self.local.refute(context, &vote);
        }
        if change.was != Condition::Removed {
            self.failure.on_progress(context, id);
        }
        #[cfg(feature = "queries")]
        self.queries.asking.review(context, Some(id));
        let record = context.table.get(id);
        let told = record.map(|record| self.failure.told_generation(record));
        let attributes = tell_status(context, change, told.unwrap_or_default());
        self.failure.note_untold(context, id);
        self.introduce(Some(id));
        if attributes == Attributes::Told {
            tell_attributes(&mut self.context, id, &change.old);
        }
        if !change.is_removed {
            self.local
                .compare_settings(&mut self.context, id, &change.old);
        }
        self.local
            .broadcasts
            .tell(&mut self.context, id, &change.old);
    }
}

/// Whether the log of a sender is of the life in which it speaks, and names the address from which it does.
fn is_home(record: &Record, from: SocketAddr, sender: Sender) -> bool {
    record.log.generation() == sender.generation && record.address() == Some(from)
}

/// Tells a member that others have removed it. If it lives, it writes more.
fn tell_of_removal(context: &mut Context, id: NodeId) {
    let burial = Answer::unasked(id, LAST_LEG, vec![Planned::Burial(id)], 1);
    context.send(Outgoing::Answer(burial));
}

/// All addresses that a delta tells.
fn addresses_in(delta: &Delta<'_>) -> impl Iterator<Item = SocketAddr> {
    let told = Entries::new(delta.entries).filter(|entry| entry.key == ADDRESS);
    told.filter_map(|entry| decode_address(entry.value?))
}

/// Whether a delta tells of a member at an address at which this node does not know it.
fn tells_new_address(context: &Context, delta: &Delta<'_>) -> bool {
    let known = context.table.get(delta.origin).and_then(Record::address);
    addresses_in(delta).any(|address| known != Some(address))
}

/// Whether a delta tells of a member that is admitted, at an address that is.
fn is_admitted(context: &Context, delta: &Delta<'_>) -> bool {
    let admit = &context.config.admit;
    context.admits(delta.origin)
        && (admit.is_everywhere()
            || addresses_in(delta).all(|at| at == context.address || admit.admits_address(at)))
}
