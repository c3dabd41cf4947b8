//! Address validation by tokens (RFC 9000, section 8).
//!
//! A node that answered a short SYN with its whole table could be used to flood a spoofed source
//! address. It answers an unvalidated address with a ping instead, which is shorter than the
//! request. The peer repeats its SYN with the token of that ping, so validation costs one round
//! trip, once.
//!
//! As with SYN cookies (Bernstein 1996), a token is derived from the address and a secret, so a
//! flood of spoofed requests cannot prevent a peer from echoing it from that address.
//!
//! Invariant: all lists are bounded, and the validated addresses are distinct.

use alloc::collections::VecDeque;
use core::net::SocketAddr;
use core::time::Duration;

use siphasher::sip::SipHasher13;

use super::sources::Source;
use crate::base::bounded::Bounded;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::time::{Instant, nanos};
use crate::model::member_log::attribute::encode_address;

/// How often address validation tokens change. A token is valid in the period in which it is issued
/// and in the next.
const TOKEN_PERIOD: Duration = Duration::from_secs(10);
/// The maximum number of recently contacted addresses: more than a node contacts in one round.
const MAX_CONTACTED: usize = 32;
/// The maximum number of unanswered validation tokens that are remembered, so that they can be
/// echoed from another address.
const MAX_OPEN_CHALLENGES: usize = 16;
/// The maximum number of validated addresses per sender. A NAT that rebinds keeps adding new ones.
pub(super) const MAX_ADDRESSES_PER_SENDER: usize = 4;
/// How many of the latest validations are kept even if the member table has them too.
const MIN_VALIDATIONS_KEPT: usize = 8;
/// How often a SYN (the first message of an exchange) is resent to echo a peer's validation token.
/// A response may be lost, or a token may expire.
const MAX_SYN_REPEATS: u8 = 2;

/// Tokens, and the addresses that have echoed one.
#[derive(Debug)]
pub(super) struct AddressValidation {
    secret: SipHasher13,
    /// The validated addresses, oldest first, each with the sender that validated it last.
    validated: VecDeque<Source>,
    /// The maximum length of `validated`.
    capacity: usize,
    /// The destinations of recent SYNs, oldest first, each with its remaining repeats.
    contacted: Bounded<(SocketAddr, u8), MAX_CONTACTED>,
    /// The nodes and addresses to which a token was recently sent and not yet echoed, oldest first.
    challenged: Bounded<(NodeId, SocketAddr), MAX_OPEN_CHALLENGES>,
}

impl AddressValidation {
    pub(super) fn new(secret: SipHasher13, capacity: usize) -> Self {
        debug_assert!(capacity > 0);
        Self {
            secret,
            validated: VecDeque::new(),
            capacity,
            contacted: Bounded::default(),
            challenged: Bounded::default(),
        }
    }

    /// Records that a SYN was sent to `address`.
    pub(super) fn record_contacted(&mut self, address: SocketAddr) {
        self.record_responder(address);
        let known = self.contacted.iter_mut().find(|(to, _)| *to == address);
        if let Some((_, repeats)) = known {
            *repeats = MAX_SYN_REPEATS;
        }
    }

    /// Counts `address` as contacted, without allowing a repeated SYN to it.
    pub(super) fn record_responder(&mut self, address: SocketAddr) {
        if self.was_contacted(address) {
            return;
        }
        self.contacted.push((address, 0));
    }

    pub(super) fn was_contacted(&self, address: SocketAddr) -> bool {
        self.contacted.iter().any(|(to, _)| *to == address)
    }

    /// Uses up one repeat of the SYN to `address`. Returns whether one was left.
    pub(super) fn take_repeat(&mut self, address: SocketAddr) -> bool {
        let mut contacted = self.contacted.iter_mut();
        let Some((_, left)) = contacted.find(|(to, left)| *to == address && *left > 0) else {
            return false;
        };
        *left = left.saturating_sub(1);
        true
    }

    /// Records that a challenge was sent to `source`.
    pub(super) fn record_challenged(&mut self, source: Source) {
        let challenge = (source.sender.id, source.address);
        if self.challenged.contains(&challenge) {
            return;
        }
        self.challenged.push(challenge);
    }

    /// The addresses of the open challenges to the node `id`.
    pub(super) fn challenged(&self, id: NodeId) -> impl Iterator<Item = SocketAddr> {
        let open = self.challenged.iter().filter(move |(to, _)| *to == id);
        open.map(|(_, address)| *address)
    }

    pub(super) fn is_validated(&self, address: SocketAddr) -> bool {
        self.validated.iter().any(|known| known.address == address)
    }

    /// Whether the sender of `source` was the last to validate its address.
    pub(super) fn was_validated_by(&self, source: Source) -> bool {
        self.validated.contains(&source)
    }

    /// The addresses that `sender` was the last to validate, oldest first.
    pub(super) fn validated_by(&self, sender: Origin) -> impl Iterator<Item = SocketAddr> {
        let own = self.validated.iter().filter(move |it| it.sender == sender);
        own.map(|known| known.address)
    }

    /// Marks `source` as validated. Returns whether a challenge to it was open.
    pub(super) fn validate(&mut self, source: Source) -> bool {
        let open = self.challenged.len();
        self.challenged
            .retain(|challenge| *challenge != (source.sender.id, source.address));
        let mut validated = self.validated.iter_mut();
        if let Some(known) = validated.find(|known| known.address == source.address) {
            *known = source;
        } else {
            self.evict_for(source.sender);
            self.validated.push_back(source);
        }
        debug_assert!(self.validated.len() <= self.capacity);
        self.challenged.len() < open
    }

    /// Revokes the validations for which `is_obsolete` returns true.
    pub(super) fn forget(&mut self, is_obsolete: impl Fn(&Source) -> bool) {
        self.validated.retain(|source| !is_obsolete(source));
    }

    /// Frees a slot for another address of `sender`.
    fn evict_for(&mut self, sender: Origin) {
        if self.validated_by(sender).count() >= MAX_ADDRESSES_PER_SENDER {
            let oldest = self.validated.iter().position(|it| it.sender == sender);
            self.validated.remove(oldest.unwrap_or(0));
        } else if self.validated.len() >= self.capacity {
            self.validated.pop_front();
        }
    }

    /// Drops the validations that the member table has too. The latest ones stay, because they also
    /// cover the next process at the same address.
    pub(super) fn trim(&mut self, is_in_table: impl Fn(&Source) -> bool) {
        let mut newer = self.validated.len();
        self.validated.retain(|source| {
            newer = newer.saturating_sub(1);
            newer < MIN_VALIDATIONS_KEPT || !is_in_table(source)
        });
        self.validated.shrink_to_fit();
        self.challenged.shrink_to_fit();
    }

    /// The token that a receiver at `address` has to echo.
    pub(super) fn token(&self, now: Instant, address: SocketAddr) -> u32 {
        self.token_in(period(now), address)
    }

    /// Whether `token` is a valid token for `address`.
    pub(super) fn is_own_token(&self, now: Instant, address: SocketAddr, token: u32) -> bool {
        let current = period(now);
        let valid = [current, current.saturating_sub(1)];
        valid.iter().any(|p| self.token_in(*p, address) == token)
    }

    fn token_in(&self, period: u64, address: SocketAddr) -> u32 {
        let mut bytes: heapless::Vec<u8, 26> = heapless::Vec::new();
        let fits = bytes.extend_from_slice(&encode_address(address)).is_ok()
            && bytes.extend_from_slice(&period.to_le_bytes()).is_ok();
        debug_assert!(fits, "18 and 8 bytes at most");
        let [a, b, c, d, ..] = self.secret.hash(&bytes).to_le_bytes();
        // An odd token marks a reciprocal ping (rule F4a), and a pong with the token 0 echoes
        // nothing.
        (u32::from_le_bytes([a, b, c, d]) & !1).max(2)
    }
}

fn period(now: Instant) -> u64 {
    now.as_nanos().div_euclid(nanos(TOKEN_PERIOD))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;
    use crate::base::identity::Generation;
    use crate::protocol::testing::address;

    fn source(port: u16, generation: u64) -> Source {
        let sender = Origin {
            id: NodeId::from_u64(1),
            generation: Generation::new(Stamp::from_bits(generation)),
        };
        let address = address(port);
        Source { address, sender }
    }

    fn validation() -> AddressValidation {
        AddressValidation::new(SipHasher13::new_with_keys(1, 2), 32)
    }

    #[test]
    fn a_token_belongs_to_one_address_and_one_period() {
        let validation = validation();
        let token = validation.token_in(5, address(1));
        assert_eq!(validation.token_in(5, address(1)), token);
        assert_ne!(validation.token_in(5, address(2)), token);
        assert_ne!(validation.token_in(6, address(1)), token);
        let other = AddressValidation::new(SipHasher13::new_with_keys(1, 3), 32);
        assert_ne!(other.token_in(5, address(1)), token);
    }

    #[test]
    fn challenge_tokens_are_even_and_nonzero() {
        let validation = validation();
        for port in 1..200 {
            let token = validation.token(Instant::ORIGIN, address(port));
            assert!(token.is_multiple_of(2) && token != 0, "{token:08x}");
        }
    }

    #[test]
    fn a_syn_is_repeated_at_most_twice_and_memory_is_bounded() {
        let mut validation = validation();
        assert!(!validation.take_repeat(address(1)));
        validation.record_contacted(address(1));
        assert!(validation.take_repeat(address(1)) && validation.take_repeat(address(1)));
        assert!(!validation.take_repeat(address(1)));
        for port in 2..1000 {
            validation.record_contacted(address(port));
            validation.record_challenged(source(port, 1));
            validation.validate(source(port + 5000, port.into()));
        }
        assert!(!validation.was_contacted(address(1)));
        assert!(validation.was_contacted(address(999)));
        assert_eq!(validation.challenged.len(), MAX_OPEN_CHALLENGES);
        assert_eq!(validation.validated.len(), 32);
        validation.validate(source(5999, 2));
        let by = [999, 2].map(|n| validation.was_validated_by(source(5999, n)));
        assert_eq!(by, [false, true], "the peer has restarted");
    }

    #[test]
    fn a_rebinding_peer_evicts_only_its_own_addresses() {
        let mut validation = validation();
        validation.validate(source(1, 7));
        for port in 100..200 {
            validation.validate(source(port, 1));
        }
        assert!(validation.is_validated(address(1)));
        let own = validation.validated_by(source(0, 1).sender);
        assert!(own.eq((196..200).map(address)));
    }

    #[test]
    fn a_stranger_proves_its_address_by_an_echo_within_two_periods() {
        let validation = validation();
        let later = |periods| Instant::ORIGIN + TOKEN_PERIOD.saturating_mul(periods);
        let token = validation.token(Instant::ORIGIN, address(7));
        for (now, echo, is_proof) in [
            (Instant::ORIGIN, token, true),
            (later(1), token, true),
            (later(2), token, false),
            (Instant::ORIGIN, token ^ 1, false),
        ] {
            assert_eq!(validation.is_own_token(now, address(7), echo), is_proof);
            assert!(!validation.is_own_token(now, address(8), echo));
        }
    }
}
