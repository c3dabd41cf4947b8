//! Tickets: the tokens that match answers to requests (rule Q2).
//!
//! | Bytes | Contents |
//! |---|---|
//! | 0 | The *tick*: the 256th of a second in which the query began |
//! | 1 | [`EPOCH_FLAG`] and the *epoch*: that second, modulo 128 |
//! | 2 to 5 | The request's number, encrypted with a key of this process |
//!
//! Encryption is a permutation, so a process repeats no ticket within 2³² requests. The time sets
//! the tickets of two processes apart, and lets a busy target merge its records (rule Q4a).

use core::hash::Hasher;

use siphasher::sip::SipHasher13;

use crate::base::query_id::Ticket;
use crate::base::time::Instant;
use crate::context::Env;

/// The bit of a ticket's second byte that marks the other seven as an epoch.
pub(super) const EPOCH_FLAG: u8 = 0x80;

/// The time after which ticks and epochs repeat.
pub(super) const TICKET_PERIOD_MS: u64 = 128_000;

/// The rounds of the Feistel network. Four suffice only for blocks much wider than 32 bits.
const ROUNDS: u8 = 8;

/// The tick and the epoch of a query's tickets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TicketTime([u8; 2]);

/// Numbers this process's requests, and converts between numbers and tickets.
#[derive(Debug)]
pub(super) struct Tickets {
    key: SipHasher13,
    /// The number of the latest request.
    latest: u64,
    /// The wall clock minus the monotonic clock at the first query, in milliseconds.
    clock_offset: Option<u64>,
}

/// When a ticket's query began, in milliseconds of its requester's clock within the period.
pub(super) fn time_of(ticket: Ticket) -> u64 {
    let Ticket([tick, epoch, ..]) = ticket;
    let ticks = u16::from_le_bytes([tick, epoch & !EPOCH_FLAG]);
    u64::from(ticks).saturating_mul(1000) / 256
}

impl Tickets {
    /// `key` must be unknown to peers.
    pub(super) const fn new(key: SipHasher13) -> Self {
        Self {
            key,
            latest: 0,
            clock_offset: None,
        }
    }

    /// Reserves consecutive numbers for a query's targets, and returns the first.
    pub(super) fn reserve(&mut self, targets: usize) -> u64 {
        let first = self.latest.saturating_add(1);
        let count = u64::try_from(targets.max(1)).unwrap_or(u64::MAX);
        self.latest = self.latest.saturating_add(count);
        first
    }

    /// The current time. It starts from the wall clock, so that a restart does not repeat recent
    /// times, and ignores later steps of that clock for the same reason.
    pub(super) fn time(&mut self, env: &Env) -> TicketTime {
        let elapsed = crate::base::time::millis(env.now - Instant::ORIGIN);
        let wall = env.clock.wall(env.now).as_millis();
        let offset = self.clock_offset.get_or_insert(wall.wrapping_sub(elapsed));
        let ticks = (offset.wrapping_add(elapsed) % TICKET_PERIOD_MS).saturating_mul(256) / 1000;
        let [tick, epoch, ..] = ticks.to_le_bytes();
        TicketTime([tick, EPOCH_FLAG | epoch])
    }

    /// The ticket of a request.
    pub(super) fn ticket(&self, time: TicketTime, number: u64) -> Ticket {
        let [a, b, c, d, ..] = number.to_le_bytes();
        let [a, b, c, d] = self.permute([a, b, c, d], 0..ROUNDS);
        let TicketTime([tick, epoch]) = time;
        Ticket([tick, epoch, a, b, c, d])
    }

    /// The time and the latest number that yield this ticket.
    pub(super) fn open(&self, ticket: Ticket) -> (TicketTime, u64) {
        let Ticket([tick, epoch, secret @ ..]) = ticket;
        let low_bits = u32::from_le_bytes(self.permute(secret, (0..ROUNDS).rev()));
        let age = self.latest.wrapping_sub(low_bits.into()) & u64::from(u32::MAX);
        (TicketTime([tick, epoch]), self.latest.wrapping_sub(age))
    }

    /// A Feistel network. The same rounds in reverse order undo it.
    fn permute(&self, block: [u8; 4], rounds: impl Iterator<Item = u8>) -> [u8; 4] {
        let [a, b, c, d] = rounds.fold(block, |[a, b, c, d], round| {
            let mut hasher = self.key;
            hasher.write(&[round, c, d]);
            let [x, y, ..] = hasher.finish().to_le_bytes();
            [c, d, a ^ x, b ^ y]
        });
        [c, d, a, b]
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;
    use crate::protocol::testing::{at, context};

    fn tickets(key: u64) -> Tickets {
        Tickets::new(SipHasher13::new_with_keys(key, 0))
    }

    /// A ticket that yields its number again cannot be that of another number.
    #[test]
    fn each_ticket_yields_its_own_number_also_beyond_32_bits() {
        let mut tickets = tickets(1);
        let time = tickets.time(&context(|_| ()).env);
        for start in [0, (1 << 32) - 500, 7 << 32] {
            tickets.latest = start;
            let first = tickets.reserve(1000);
            for number in first..first + 1000 {
                assert_eq!(tickets.open(tickets.ticket(time, number)), (time, number));
            }
        }
    }

    #[test]
    fn consecutive_tickets_have_no_pattern() {
        let time = TicketTime([0, EPOCH_FLAG]);
        let secret = |key, number| {
            let Ticket([_, _, secret @ ..]) = tickets(key).ticket(time, number);
            u32::from_le_bytes(secret)
        };
        let steps: BTreeSet<u32> = (0..1000)
            .map(|number| secret(1, number + 1).wrapping_sub(secret(1, number)))
            .collect();
        assert_eq!(steps.len(), 1000);
        assert!((0..1000).all(|number| secret(1, number) != secret(2, number)));
    }

    #[test]
    fn a_restart_repeats_no_ticket_even_with_the_same_key() {
        let mut env = context(|_| ()).env;
        let mut seen = BTreeSet::new();
        for start in (0..120_000).step_by(4) {
            env.now = at(start);
            let mut tickets = tickets(1);
            let time = tickets.time(&env);
            assert!(seen.insert(tickets.ticket(time, 1)), "at {start} ms");
        }
    }
}
