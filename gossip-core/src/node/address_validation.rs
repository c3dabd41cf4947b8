//! Which senders may be answered at length, and which must prove their address first (RFC 9000 §8).
//!
//! The source address of a datagram can be forged. A node that answered a short SYN with a whole table
//! would be a weapon against the node at the forged address. So a stranger is answered with a ping, which
//! is shorter than what it sent. Once it has echoed the token of the ping from its address, it is
//! answered like others. It echoes the token together with its SYN, so that this costs one round trip,
//! once.
//!
//! A member is no exception: its log may be forged, too. That it has echoed a token is remembered with it (the caller
//! does that). Nor is a node that this one has asked: its answers are listened to, and answered after the proof.
//!
//! The token is made from the address and a secret, as SYN cookies are (Bernstein 1996), so that nothing
//! is remembered of strangers that never echo.
//!
//! Invariant: both lists are bounded, and the proven addresses are distinct.

use alloc::collections::VecDeque;
use core::net::SocketAddr;
use core::time::Duration;

use siphasher::sip::SipHasher13;

use crate::membership::Table;
use crate::state::attribute::encode_address;
use crate::time::{Instant, nanos};
use crate::wire::message::Sender;

/// How long a token is valid, at least. It is valid for twice that at most.
const TOKEN_LASTS: Duration = Duration::from_secs(10);
/// The most addresses that this node remembers to have asked: more than it meets in a round.
const ASKED: usize = 32;
/// So many of the latest proofs are kept in any case.
const PROVEN_AT_REST: usize = 8;
/// How often a SYN is repeated. The answer to the first may be lost, or a token may run out.
const REPEATS: u8 = 2;

/// The addresses that need no proof, for now.
#[derive(Debug)]
pub(super) struct AddressValidation {
    secret: SipHasher13,
    /// Where strangers have echoed a token, and in which life the last one did so, the latest last.
    proven: VecDeque<(SocketAddr, Sender)>,
    /// The most of them that are remembered.
    capacity: usize,
    /// Where this node has sent a SYN, and how often it may repeat that, the latest last.
    asked: VecDeque<(SocketAddr, u8)>,
}

impl AddressValidation {
    /// `secret` must be unknown to the peers. `capacity` is how many strangers may be on their way in
    /// at a time.
    pub(super) fn new(secret: SipHasher13, capacity: usize) -> Self {
        debug_assert!(capacity > 0);
        Self {
            secret,
            proven: VecDeque::new(),
            capacity,
            asked: VecDeque::new(),
        }
    }

    /// Notes that this node has sent a SYN to an address.
    pub(super) fn note_asked(&mut self, address: SocketAddr) {
        let known = self.asked.iter_mut().find(|(asked, _)| *asked == address);
        if let Some((_, repeats)) = known {
            *repeats = REPEATS;
            return;
        }
        if self.asked.len() >= ASKED {
            self.asked.pop_front();
        }
        self.asked.push_back((address, REPEATS));
        debug_assert!(self.asked.len() <= ASKED);
    }

    /// Uses one repetition of the SYN to an address, if one is left. Tells whether there was one: then a ping
    /// from there may be a demand for proof, and this node should repeat its SYN.
    pub(super) fn use_repeat(&mut self, address: SocketAddr) -> bool {
        let mut asked = self.asked.iter_mut();
        let Some((_, left)) = asked.find(|(asked, left)| *asked == address && *left > 0) else {
            return false;
        };
        debug_assert!(*left <= REPEATS);
        *left = left.saturating_sub(1);
        true
    }

    /// Whether the node at an address has proved to be there.
    pub(super) fn has_proved(&self, address: SocketAddr) -> bool {
        self.proven.iter().any(|(proven, _)| *proven == address)
    }

    /// Whether this life was the last to prove that it is at an address.
    pub(super) fn was_proved_by(&self, address: SocketAddr, life: Sender) -> bool {
        self.proven.contains(&(address, life))
    }

    /// Whether a SYN went to an address lately.
    pub(super) fn was_asked(&self, address: SocketAddr) -> bool {
        self.asked.iter().any(|(asked, _)| *asked == address)
    }

    /// The node at an address has proved to be there.
    fn prove(&mut self, address: SocketAddr, life: Sender) {
        let mut proven = self.proven.iter_mut();
        if let Some((_, last)) = proven.find(|(proven, _)| *proven == address) {
            *last = life;
            return;
        }
        if self.proven.len() >= self.capacity {
            self.proven.pop_front();
        }
        self.proven.push_back((address, life));
        debug_assert!(self.proven.len() <= self.capacity);
    }

    /// Gives back the room of proofs that the table has, too. The latest stay: they hold for the next life at an address.
    pub(super) fn trim(&mut self, table: &Table) {
        let mut left = self.proven.len();
        self.proven.retain(|(address, life)| {
            left = left.saturating_sub(1);
            let record = table.get(life.id);
            left < PROVEN_AT_REST
                || !record
                    .is_some_and(|record| record.is_proven && record.address() == Some(*address))
        });
        self.proven.shrink_to_fit();
    }

    /// The token that a stranger at this address has to echo.
    pub(super) fn challenge(&self, now: Instant, address: SocketAddr) -> u32 {
        self.token(address, period(now))
    }

    /// A token came back from an address, or a number that looks like one. Tells whether this node has issued
    /// it. Others are ignored.
    pub(super) fn on_echo(
        &mut self,
        now: Instant,
        from: SocketAddr,
        life: Sender,
        token: u32,
    ) -> bool {
        let is_own = self.is_own_token(now, from, token);
        if is_own {
            self.prove(from, life);
        }
        is_own
    }

    /// Whether this node has issued a token for an address lately.
    pub(super) fn is_own_token(&self, now: Instant, from: SocketAddr, token: u32) -> bool {
        let this = period(now);
        let valid = [this, this.saturating_sub(1)];
        valid.iter().any(|p| self.token(from, *p) == token)
    }

    /// The token of an address in one period.
    fn token(&self, address: SocketAddr, period: u64) -> u32 {
        let mut bytes: heapless::Vec<u8, 26> = heapless::Vec::new();
        let fits = bytes.extend_from_slice(&encode_address(address)).is_ok()
            && bytes.extend_from_slice(&period.to_le_bytes()).is_ok();
        debug_assert!(fits, "18 and 8 bytes at most");
        let [a, b, c, d, ..] = self.secret.hash(&bytes).to_le_bytes();
        // An odd token marks a ping in turn (F4a), and a pong with the token 0 echoes nothing.
        (u32::from_le_bytes([a, b, c, d]) & !1).max(2)
    }
}

/// Time is divided into periods. A token is valid in its own period and in the next.
fn period(now: Instant) -> u64 {
    now.as_nanos().div_euclid(nanos(TOKEN_LASTS))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hlc::Stamp;
    use crate::identity::{Generation, NodeId};

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn life(generation: u64) -> Sender {
        Sender {
            id: NodeId::from_u64(1),
            generation: Generation::new(Stamp::from_bits(generation)),
        }
    }

    fn validation() -> AddressValidation {
        AddressValidation::new(SipHasher13::new_with_keys(1, 2), 32)
    }

    #[test]
    fn a_token_belongs_to_one_address_and_one_period() {
        let validation = validation();
        let token = validation.token(address(1), 5);
        assert_eq!(validation.token(address(1), 5), token);
        assert_ne!(validation.token(address(2), 5), token);
        assert_ne!(validation.token(address(1), 6), token);
        let other = AddressValidation::new(SipHasher13::new_with_keys(1, 3), 32);
        assert_ne!(other.token(address(1), 5), token);
    }

    #[test]
    fn a_challenge_is_never_mistaken_for_a_ping_in_turn() {
        let validation = validation();
        for port in 1..200 {
            let token = validation.challenge(Instant::ORIGIN, address(port));
            assert!(token.is_multiple_of(2) && token != 0, "{token:08x}");
        }
    }

    #[test]
    fn a_syn_is_repeated_at_most_twice_and_memory_is_bounded() {
        let mut validation = validation();
        assert!(!validation.use_repeat(address(1)));
        validation.note_asked(address(1));
        assert!(validation.use_repeat(address(1)) && validation.use_repeat(address(1)));
        assert!(!validation.use_repeat(address(1)));
        for port in 2..1000 {
            validation.note_asked(address(port));
            validation.prove(address(port.wrapping_add(5000)), life(1));
        }
        assert!(!validation.was_asked(address(1)));
        assert!(validation.was_asked(address(999)));
        assert!(validation.has_proved(address(5999)));
        validation.prove(address(5999), life(2));
        let by = [1, 2].map(|n| validation.was_proved_by(address(5999), life(n)));
        assert_eq!(by, [false, true], "it has restarted");
    }

    #[test]
    fn a_stranger_proves_its_address_by_an_echo_within_two_periods() {
        let stranger = address(7);
        let later = |lasts: u32| Instant::ORIGIN.saturating_add(TOKEN_LASTS.saturating_mul(lasts));
        let token = validation().challenge(Instant::ORIGIN, stranger);
        for (now, echo, is_proof) in [
            (Instant::ORIGIN, token, true),
            (later(1), token, true),
            (later(2), token, false),
            (Instant::ORIGIN, token ^ 1, false),
        ] {
            let mut validation = validation();
            validation.on_echo(now, stranger, life(1), echo);
            assert_eq!(validation.has_proved(stranger), is_proof);
            assert!(!validation.has_proved(address(8)));
        }
    }
}
