//! The part of a schedule in which a replica merges deltas while it sends one (rule M6a).
//!
//! Independent steps rarely produce this: a write must reach the receiver, and its death only the
//! sender, between two chunks of one delta.

use rand::RngExt;

use super::Replicas;

/// The maximum number of requests for one delta. Later steps may continue it.
const MAX_RELAY_REQUESTS: usize = 30;

impl Replicas {
    /// Sends a delta from `sender` window by window, while a third replica keeps writing.
    pub(super) fn relay_step(&mut self, sender: usize) {
        let (receiver, writer) = (self.pick(), self.pick());
        if receiver == sender || writer == sender || writer == receiver {
            return;
        }
        let delayed = std::mem::take(&mut self.flying);
        self.churn(writer);
        self.merge_from(sender, writer);
        self.replicas[receiver].drop_staged();
        let pull = self.replicas[receiver].pull(self.replicas[sender].id(), true, self.max_bytes);
        self.fly(receiver, sender, pull);
        for _ in 0..MAX_RELAY_REQUESTS {
            for at in [sender, receiver] {
                self.replicas[at].finish_work(self.time, &mut self.truth);
                for flight in std::mem::take(&mut self.flying) {
                    self.arrive(flight);
                }
            }
            if self.flying.is_empty() {
                break;
            }
            if self.rng.random_bool(0.3) {
                self.churn(writer);
                let pushes = self.replicas[writer].push(self.max_bytes);
                let requests = std::mem::take(&mut self.flying);
                self.fly(writer, receiver, pushes);
                for flight in std::mem::replace(&mut self.flying, requests) {
                    self.arrive(flight);
                }
                if self.rng.random_bool(0.5) {
                    let staged = std::mem::take(&mut self.replicas[receiver].staging);
                    self.merge_from(receiver, writer);
                    self.replicas[receiver].staging = staged;
                }
                self.churn(writer);
                self.merge_from(sender, writer);
            }
        }
        self.flying.extend(delayed);
    }

    /// Writes and deletes keys, and collects the tombstones.
    fn churn(&mut self, at: usize) {
        self.time += self.tick_ms;
        for key in self.draw_keys(2) {
            self.values += 1;
            let value = self.rng.random_bool(0.6).then_some(self.values);
            self.replicas[at].write(self.time, &key, value, &mut self.truth);
        }
        self.replicas[at].relieve(self.time, &mut self.truth);
    }

    fn merge_from(&mut self, to: usize, from: usize) {
        if let Ok([to, from]) = self.replicas.get_disjoint_mut([to, from]) {
            to.catch_up(self.time, from, self.missing, &mut self.truth);
        }
    }
}
