//! The deduplication window of one session.

/// The number of consecutive message numbers that a window remembers. A sender never gets this far
/// ahead of its oldest unconfirmed message.
pub(super) const MESSAGE_WINDOW: u64 = 1024;

/// What a receiver has decided about a message number. It is final.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Delivered,
    Refused,
}

/// What a window knows about a message number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Seen {
    Never,
    Before(Decision),
    /// It is below the window, so it can be neither delivered, confirmed nor refused.
    Unknown,
}

/// The decisions on the [`MESSAGE_WINDOW`] numbers that end at the highest.
#[derive(Debug, Default)]
pub(super) struct Window {
    highest: u64,
    decided: Ring,
    /// Meaningful only for the numbers in `decided`.
    refused: Ring,
}

/// One bit per number, modulo [`MESSAGE_WINDOW`].
#[derive(Debug, Default)]
struct Ring([u64; 16]);

impl Window {
    pub(super) fn seen(&self, number: u64) -> Seen {
        match self.highest.checked_sub(number) {
            Some(MESSAGE_WINDOW..) => Seen::Unknown,
            Some(_) if self.decided.get(number) => Seen::Before(match self.refused.get(number) {
                true => Decision::Refused,
                false => Decision::Delivered,
            }),
            _ => Seen::Never,
        }
    }

    /// Records the decision on a number that was [`Seen::Never`].
    pub(super) fn record(&mut self, number: u64, decision: Decision) {
        if number.saturating_sub(self.highest) >= MESSAGE_WINDOW {
            self.decided = Ring::default();
        } else {
            for skipped in self.highest.saturating_add(1)..number {
                self.decided.set(skipped, false);
            }
        }
        self.highest = self.highest.max(number);
        self.decided.set(number, true);
        self.refused.set(number, decision == Decision::Refused);
    }
}

impl Ring {
    fn get(&self, number: u64) -> bool {
        let (word, mask) = locate(number);
        self.0.get(word).is_some_and(|bits| bits & mask != 0)
    }

    fn set(&mut self, number: u64, value: bool) {
        let (word, mask) = locate(number);
        if let Some(bits) = self.0.get_mut(word) {
            *bits = if value { *bits | mask } else { *bits & !mask };
        }
    }
}

/// The word and the mask of a number's bit.
fn locate(number: u64) -> (usize, u64) {
    let word = number.rem_euclid(MESSAGE_WINDOW).div_euclid(64);
    let bit = u32::try_from(number.rem_euclid(64)).unwrap_or(0);
    (usize::try_from(word).unwrap_or(0), 1_u64.rotate_left(bit))
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn the_duplicate_window_matches_a_set_of_all_delivered_numbers() {
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        for (start, reach) in [(0, 3), (0, 40), (7, 1100), (u64::MAX - 5000, 40)] {
            let (mut window, mut model) = (Window::default(), BTreeMap::new());
            for _ in 0..20_000 {
                let highest: u64 = model.keys().next_back().copied().unwrap_or(start);
                let number = match rng.next_u32() % 8 {
                    0 => highest.saturating_add(rng.next_u64() % reach),
                    _ => highest.saturating_sub(rng.next_u64() % 1100),
                };
                let expected = match model.keys().next_back() {
                    Some(last) if last.saturating_sub(number) >= MESSAGE_WINDOW => Seen::Unknown,
                    _ => model
                        .get(&number)
                        .copied()
                        .map_or(Seen::Never, Seen::Before),
                };
                assert_eq!(window.seen(number), expected, "{number} below {highest}");
                if expected == Seen::Never {
                    let decision = match rng.next_u32() % 2 {
                        0 => Decision::Delivered,
                        _ => Decision::Refused,
                    };
                    window.record(number, decision);
                    model.insert(number, decision);
                }
            }
        }
    }
}
