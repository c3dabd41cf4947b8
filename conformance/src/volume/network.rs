//! A network that loses, duplicates and reorders datagrams, in steps of a millisecond.

use std::collections::VecDeque;

use rand_chacha::ChaCha8Rng;

use super::host::Host;
use crate::sim::pick;

/// The maximum extra delay of a reordered datagram.
const MAX_REORDERING_MS: usize = 30;

/// The maximum delay of a duplicate. A query is recognised for ten intervals after its deadline
/// (rule Q4).
const MAX_DUPLICATE_DELAY_MS: usize = 8000;

#[derive(Clone, Debug)]
pub(super) struct Datagram {
    pub(super) from: Host,
    pub(super) to: Host,
    pub(super) payload: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct Network {
    rng: ChaCha8Rng,
    /// The datagrams that arrive in each of the coming milliseconds.
    in_flight: VecDeque<Vec<Datagram>>,
    /// The links that are down in both directions.
    pub(super) cut: Vec<(Host, Host)>,
    sent: u64,
    lost: u64,
    duplicated: u64,
    reordered: u64,
}

impl Network {
    pub(super) fn new(rng: ChaCha8Rng) -> Self {
        Self {
            rng,
            in_flight: vec![Vec::new(); MAX_DUPLICATE_DELAY_MS].into(),
            cut: Vec::new(),
            sent: 0,
            lost: 0,
            duplicated: 0,
            reordered: 0,
        }
    }

    /// Loses 1 % of the datagrams, duplicates 1 % and delays 2 %.
    pub(super) fn send(&mut self, datagram: Datagram) {
        self.sent += 1;
        let Datagram { from, to, .. } = datagram;
        if self.cut.contains(&(from, to)) || self.cut.contains(&(to, from)) {
            return;
        }
        match pick(&mut self.rng, 1000) {
            0..10 => self.lost += 1,
            10..19 => self.duplicate(datagram, MAX_REORDERING_MS),
            19 => self.duplicate(datagram, MAX_DUPLICATE_DELAY_MS),
            20..40 => {
                self.reordered += 1;
                let delay = 1 + pick(&mut self.rng, MAX_REORDERING_MS);
                self.enqueue(datagram, delay);
            }
            _ => self.enqueue(datagram, 0),
        }
    }

    fn duplicate(&mut self, datagram: Datagram, max_delay: usize) {
        self.duplicated += 1;
        let delay = pick(&mut self.rng, max_delay);
        self.enqueue(datagram.clone(), 0);
        self.enqueue(datagram, delay);
    }

    fn enqueue(&mut self, datagram: Datagram, delay: usize) {
        if let Some(slot) = self.in_flight.get_mut(delay) {
            slot.push(datagram);
        }
    }

    /// Advances by a millisecond, and returns the datagrams that arrive.
    pub(super) fn advance(&mut self) -> Vec<Datagram> {
        let arrived = self.in_flight.pop_front().unwrap_or_default();
        self.in_flight.push_back(Vec::new());
        arrived
    }

    pub(super) const fn counts(&self) -> [(&'static str, u64); 4] {
        [
            ("datagrams", self.sent),
            ("datagrams_lost", self.lost),
            ("datagrams_duplicated", self.duplicated),
            ("datagrams_reordered", self.reordered),
        ]
    }
}
