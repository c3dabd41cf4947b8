//! The trust rule: which sender may cause what.
//!
//! Without keys, the source address of a datagram and the contents of a log can both be forged.
//! A node therefore sends a large response only to an address that is *validated*: a token sent
//! there has been echoed (see [`validation`]).
//!
//! The source address of a member often differs from the one it advertises, because of NAT or
//! because the host has several interfaces. A member's *own addresses* are the advertised one and
//! the last few that it has validated itself. No rule distinguishes between them.
//!
//! | [`Action`] | Allowed if the source address is |
//! |---|---|
//! | `LargeResponse` | validated |
//! | `Respond` | validated, or contacted recently, or an own address of a member |
//! | `IntroduceAddress` | validated, or an own address of a member in its current generation |
//! | `ReportClock` | an own address of a live member; if there is none, contacted recently |
//! | `ConfirmClock` | the same; if no member is live, also validated with a known sender |
//! | `RequestMap`, `RequestBroadcasts` | validated, and an own address of a member |
//! | `Query` | an own address of a member in its current generation |
//!
//! Everything else, such as heartbeats, pings and pushes, is accepted from any address, because it
//! causes no response larger than the datagram itself.
//!
//! The answers can change while a datagram is processed, so callers ask each time.

pub(crate) mod admission;
mod sources;
mod validation;

use core::net::SocketAddr;

use siphasher::sip::SipHasher13;
use smallvec::SmallVec;

use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::model::membership::ownership::{Group, ValidationFields};
use crate::model::membership::{MemberState, Record, Table};
#[cfg(feature = "map")]
use crate::wire::message::Message;
pub(crate) use sources::Source;
use sources::{ObservedSources, is_current};
use validation::{AddressValidation, MAX_ADDRESSES_PER_SENDER};

/// The permission to write whether a member's address is validated.
pub(crate) struct ValidationKey(());

impl Group for ValidationFields {
    type Key = ValidationKey;
}

/// What a datagram asks of its receiver. The [module](self) lists who may cause each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Send more bytes to the source address than came from it.
    LargeResponse,
    /// Accept a response: a later exchange step, a chunk of the shared map, or the log versions
    /// that a push advertises.
    Respond,
    /// Accept a log that names an address this node does not know.
    IntroduceAddress,
    /// Accept a reading of the sender's wall clock.
    ReportClock,
    /// Accept such a reading that agrees with the local clock.
    ConfirmClock,
    /// Serve a map delta or recent write batches.
    #[cfg(feature = "map")]
    RequestMap,
    /// Serve retained broadcasts.
    #[cfg(feature = "broadcast-channel")]
    RequestBroadcasts,
    /// Deliver a query to the application.
    Query,
}

#[cfg(feature = "map")]
impl Action {
    /// What a message asks of the shared map. `None` if it is accepted from any address, or, as for
    /// a SYN, has been checked before it reaches the map.
    pub(crate) const fn of_map_message(message: &Message) -> Option<Self> {
        match message {
            Message::MapPull | Message::MapWant => Some(Self::RequestMap),
            Message::MapChunk => Some(Self::Respond),
            Message::Push(head) if head.tree == crate::wire::message::OFFER_TREE => {
                Some(Self::Respond)
            }
            _ => None,
        }
    }
}

/// The result of validating an address: a peer has echoed the token that was sent there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Proof {
    /// The address that the token was sent to. The echo may have come from another one.
    pub(crate) address: SocketAddr,
    /// Whether the address was not validated before.
    pub(crate) is_new: bool,
    /// Whether the echo answers a challenge that was still open.
    pub(crate) was_awaited: bool,
    /// Whether the sender's source address keeps changing, so that its next datagram will probably
    /// be challenged again.
    pub(crate) is_unstable: bool,
}

/// The evidence that this node has about addresses.
#[derive(Debug)]
pub(crate) struct Trust {
    validation: AddressValidation,
    sources: ObservedSources,
}

impl Trust {
    /// `secret` must be unknown to peers. `capacity` bounds the validated addresses that are kept
    /// outside the member table.
    pub(crate) fn new(secret: SipHasher13, capacity: usize) -> Self {
        Self {
            validation: AddressValidation::new(secret, capacity),
            sources: ObservedSources::default(),
        }
    }

    /// Whether `source` may cause `action`.
    pub(crate) fn allows(&self, table: &Table, source: Source, action: Action) -> bool {
        let Source { address, sender } = source;
        let record = table.get(sender.id);
        let validated = || self.is_validated(record, source);
        let contacted = || self.validation.was_contacted(address);
        let member = || record.filter(|record| self.is_own_address(record, source));
        let current = || member().is_some_and(|record| is_current(record, sender));
        match action {
            Action::LargeResponse => validated(),
            Action::Respond => {
                member().is_some() || self.validation.is_validated(address) || contacted()
            }
            Action::IntroduceAddress => current() || self.validation.is_validated(address),
            // A wrong local clock may be the reason why this node knows no live member.
            Action::ReportClock if table.live_len() <= 1 => contacted(),
            Action::ReportClock => member().is_some_and(|it| it.state() == MemberState::Live),
            // A member with a future generation stays down until the local clock is confirmed (rule
            // C4), and its SYNs may come through a NAT.
            Action::ConfirmClock => {
                self.allows(table, source, Action::ReportClock)
                    || table.live_len() <= 1 && record.is_some() && validated()
            }
            #[cfg(feature = "map")]
            Action::RequestMap => member().is_some() && validated(),
            #[cfg(feature = "broadcast-channel")]
            Action::RequestBroadcasts => validated() && member().is_some(),
            Action::Query => current(),
        }
    }

    /// Whether the sender of `source` has yet to validate that address, so that challenging it
    /// could get it more rights.
    pub(crate) fn lacks_proof(&self, table: &Table, source: Source) -> bool {
        let record = table.get(source.sender.id);
        !record.is_some_and(|record| is_validated_in_table(record, source))
            && !self.validation.was_validated_by(source)
    }

    fn is_validated(&self, record: Option<&Record>, source: Source) -> bool {
        if record.is_some_and(|record| is_validated_in_table(record, source)) {
            return true;
        }
        // A datagram of an earlier generation may be a replay, and another process may have
        // validated the address since.
        let is_superseded =
            record.is_some_and(|it| it.log().generation() > source.sender.generation);
        match is_superseded {
            true => self.validation.was_validated_by(source),
            false => self.validation.is_validated(source.address),
        }
    }

    fn is_own_address(&self, record: &Record, source: Source) -> bool {
        record.address().is_some_and(|advertised| {
            advertised == source.address || self.validation.was_validated_by(source)
        })
    }

    /// The addresses at which this node may have contacted the sender of a datagram, beginning with
    /// the source address. This matches a response to its request, and grants nothing.
    pub(crate) fn addresses_of(&self, table: &Table, source: Source) -> SmallVec<SocketAddr, 4> {
        let mut addresses = SmallVec::inline([source.address]);
        let record = table.get(source.sender.id);
        let record = record.filter(|record| is_current(record, source.sender));
        let advertised = record.and_then(Record::address);
        let others = advertised
            .into_iter()
            .chain(self.validation.validated_by(source.sender));
        SmallVec::extend(&mut addresses, others.filter(|it| *it != source.address));
        addresses
    }

    /// The token for a challenge to `source`.
    pub(crate) fn challenge(&mut self, now: Instant, source: Source) -> u32 {
        self.validation.record_challenged(source);
        self.token(now, source.address)
    }

    /// The token that validates `address`.
    pub(crate) fn token(&self, now: Instant, address: SocketAddr) -> u32 {
        self.validation.token(now, address)
    }

    /// The token to include in a SYN, unless its destination is already validated.
    pub(crate) fn token_for_syn(
        &self,
        now: Instant,
        table: &Table,
        address: SocketAddr,
        receiver: Option<Origin>,
    ) -> Option<u32> {
        let is_validated = match receiver {
            Some(sender) => self.allows(table, Source { address, sender }, Action::LargeResponse),
            None => self.validation.is_validated(address),
        };
        (!is_validated).then(|| self.token(now, address))
    }

    /// The address that `token` was recently issued for, among those of the sender of an echo.
    ///
    /// Only a receiver at that address can know the token, so the source of the echo is irrelevant.
    pub(crate) fn echoed_address(
        &self,
        now: Instant,
        table: &Table,
        source: Source,
        token: u32,
    ) -> Option<SocketAddr> {
        let advertised = table.get(source.sender.id).and_then(Record::address);
        let challenged = self.validation.challenged(source.sender.id);
        let mut candidates = [source.address]
            .into_iter()
            .chain(advertised.filter(|advertised| *advertised != source.address))
            .chain(challenged);
        candidates.find(|address| self.validation.is_own_token(now, *address, token))
    }

    /// Validates the address that `token` was issued for. Any other number is ignored.
    pub(crate) fn on_echo(
        &mut self,
        now: Instant,
        table: &mut Table,
        source: Source,
        token: u32,
    ) -> Option<Proof> {
        let address = self.echoed_address(now, table, source, token)?;
        let proved = Source { address, ..source };
        let is_new = !self.allows(table, proved, Action::LargeResponse);
        let was_awaited = self.validation.validate(proved);
        if let Some(record) = table.get_mut(source.sender.id)
            && is_advertised(record, proved)
        {
            record.validate_address(ValidationKey(()));
        }
        let own = self.validation.validated_by(source.sender).count();
        Some(Proof {
            address,
            is_unstable: address != source.address && own >= MAX_ADDRESSES_PER_SENDER,
            is_new,
            was_awaited,
        })
    }

    /// Records that a SYN was sent to `address`.
    pub(crate) fn on_syn_sent(&mut self, address: SocketAddr) {
        self.validation.record_contacted(address);
    }

    /// Counts the source of a validated response to a SYN as contacted, while this node knows no
    /// other live member. The SYN may have gone to another address of the same host.
    pub(crate) fn on_syn_answered(&mut self, table: &Table, source: Source) {
        if table.live_len() <= 1 && self.validation.was_validated_by(source) {
            self.validation.record_responder(source.address);
        }
    }

    /// The address to which to resend a recent SYN, because a ping from `source` may be the
    /// validation challenge to it. Uses up one of the SYN's retries.
    pub(crate) fn take_repeat(&mut self, table: &Table, source: Source) -> Option<SocketAddr> {
        // Anyone can send a ping in a member's name, so an unvalidated one counts only for itself.
        let may_match_others = self.validation.was_validated_by(source);
        let addresses = self.addresses_of(table, source).into_iter();
        addresses
            .filter(|address| may_match_others || *address == source.address)
            .find(|address| self.validation.take_repeat(*address))
    }

    /// Records where a member's SYN came from, for diagnostics.
    pub(crate) fn on_syn_received(&mut self, table: &Table, source: Source) {
        let record = table.get(source.sender.id);
        let record = record.filter(|record| is_current(record, source.sender));
        if let Some(advertised) = record.and_then(Record::address) {
            self.sources.observe(table, source, advertised);
        }
    }

    /// The source address of a member's latest SYN, if that is not its advertised address.
    pub(crate) fn source_address(&self, table: &Table, id: NodeId) -> Option<SocketAddr> {
        self.sources.get(table.get(id)?)
    }

    /// The [source address](Self::source_address) of a member, if the member has validated it.
    #[cfg(feature = "queries")]
    pub(crate) fn validated_source(&self, table: &Table, id: NodeId) -> Option<Source> {
        let address = self.source_address(table, id)?;
        let generation = table.get(id)?.log().generation();
        let sender = Origin { id, generation };
        Some(Source { address, sender }).filter(|it| self.validation.was_validated_by(*it))
    }

    /// Forgets the other addresses of a member's earlier generations, so that their datagrams
    /// cannot be replayed from there. The advertised address still covers the new process.
    pub(crate) fn on_restart(&mut self, record: &Record) {
        self.validation.forget(|source| {
            source.sender.id == record.id()
                && source.sender.generation < record.log().generation()
                && record.address() != Some(source.address)
        });
    }

    /// Frees the memory that a burst of joins has taken.
    pub(crate) fn trim(&mut self, table: &Table) {
        self.validation.trim(|source| {
            let record = table.get(source.sender.id);
            record.is_some_and(|it| it.is_proven() && it.address() == Some(source.address))
        });
        self.sources.trim(table);
    }
}

/// Whether a member's log has the generation and the address of `source`.
fn is_advertised(record: &Record, source: Source) -> bool {
    is_current(record, source.sender) && record.address() == Some(source.address)
}

fn is_validated_in_table(record: &Record, source: Source) -> bool {
    record.is_proven() && is_advertised(record, source)
}

#[cfg(test)]
mod tests;
