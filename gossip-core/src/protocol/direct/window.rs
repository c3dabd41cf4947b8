//! The deduplication window of one session.

/// The number of consecutive message numbers that a window remembers. A sender never gets this far
/// ahead of its oldest unconfirmed message.
pub(super) const MESSAGE_WINDOW: u64 = 1024;

/// What a window knows about a message number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Seen {
    Never,
    Before,
    /// It is below the window, so it can be neither delivered nor confirmed.
    Unknown,
}

/// The delivered numbers among the [`MESSAGE_WINDOW`] that end at the highest, as a ring of bits.
#[derive(Debug, Default)]
pub(super) struct Window {
    highest: u64,
    bits: [u64; 16],
}

impl Window {
    pub(super) fn seen(&self, number: u64) -> Seen {
        let (word, mask) = locate(number);
        match self.highest.checked_sub(number) {
            Some(MESSAGE_WINDOW..) => Seen::Unknown,
            Some(_) if self.bits.get(word).is_some_and(|bits| bits & mask != 0) => Seen::Before,
            _ => Seen::Never,
        }
    }

    /// Records the delivery of a number that was [`Seen::Never`].
    pub(super) fn record(&mut self, number: u64) {
        if number.saturating_sub(self.highest) >= MESSAGE_WINDOW {
            self.bits = Default::default();
        } else {
            for skipped in self.highest.saturating_add(1)..number {
                let (word, mask) = locate(skipped);
                if let Some(bits) = self.bits.get_mut(word) {
                    *bits &= !mask;
                }
            }
        }
        self.highest = self.highest.max(number);
        let (word, mask) = locate(number);
        if let Some(bits) = self.bits.get_mut(word) {
            *bits |= mask;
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
    use alloc::collections::BTreeSet;

    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn the_window_agrees_with_a_set_of_all_delivered_numbers() {
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        for (start, reach) in [(0, 3), (0, 40), (7, 1100), (u64::MAX - 5000, 40)] {
            let (mut window, mut model) = (Window::default(), BTreeSet::new());
            for _ in 0..20_000 {
                let highest: u64 = model.last().copied().unwrap_or(start);
                let number = match rng.next_u32() % 8 {
                    0 => highest.saturating_add(rng.next_u64() % reach),
                    _ => highest.saturating_sub(rng.next_u64() % 1100),
                };
                let expected = match model.last() {
                    Some(last) if last.saturating_sub(number) >= MESSAGE_WINDOW => Seen::Unknown,
                    _ if model.contains(&number) => Seen::Before,
                    _ => Seen::Never,
                };
                assert_eq!(window.seen(number), expected, "{number} below {highest}");
                if expected == Seen::Never {
                    window.record(number);
                    model.insert(number);
                }
            }
        }
    }
}
