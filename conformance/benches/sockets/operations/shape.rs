//! Keys and values, whose shapes are drawn from the seed.

use std::fmt;
use std::iter::repeat_with;

use fastrand::Rng;

/// The prefix of all generated keys.
pub(crate) const PREFIX: &str = "data/";

#[derive(Clone, Copy)]
enum Style {
    Sequential,
    Random,
    LongPrefix,
    NonAscii,
}

pub(crate) struct Shape {
    seed: u64,
    style: Style,
    /// Consecutive writes to a key take different values, so that each is a change.
    values: Vec<String>,
}

impl Shape {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let style = match random.u8(..4) {
            0 => Style::Sequential,
            1 => Style::Random,
            2 => Style::LongPrefix,
            _ => Style::NonAscii,
        };
        let longest = random.usize(32..=200);
        // A prime, so that the cycle of values differs from any cycle of keys.
        let values = (0..251).map(|_| {
            let length = random.usize(longest / 2..=longest);
            repeat_with(|| random.alphanumeric()).take(length).collect()
        });
        let values = values.collect();
        Self {
            seed,
            style,
            values,
        }
    }

    /// Distinct keys, in the order in which an application would create them.
    pub(crate) fn keys(&self, count: usize) -> Vec<String> {
        let mut random = Rng::with_seed(self.seed);
        let keys = (0..count).map(|number| match self.style {
            Style::Sequential => format!("{PREFIX}{number:08}"),
            Style::Random => format!("{PREFIX}{:032x}", random.u128(..)),
            Style::LongPrefix => {
                format!(
                    "{PREFIX}region/eu-west/tenant/default/sessions/{:016x}",
                    random.u64(..)
                )
            }
            Style::NonAscii => format!("{PREFIX}ключ/鍵/{:016x}", random.u64(..)),
        });
        keys.collect()
    }

    /// Up to 10,000 of the keys, in a scattered order.
    pub(crate) fn sample(&self, keys: &[String]) -> Vec<String> {
        let mut random = Rng::with_seed(self.seed);
        let mut sample: Vec<_> = keys.iter().collect();
        random.shuffle(&mut sample);
        sample.into_iter().take(10_000).cloned().collect()
    }

    pub(crate) fn value(&self, number: usize) -> &str {
        nth(&self.values, number)
    }

    pub(crate) fn bytes(&self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        Rng::with_seed(self.seed).fill(&mut bytes);
        bytes
    }

    pub(crate) fn text(&self, length: usize) -> String {
        let mut random = Rng::with_seed(self.seed);
        repeat_with(|| random.alphanumeric()).take(length).collect()
    }
}

/// Cycles through a list that is not empty.
pub(crate) fn nth(list: &[String], number: usize) -> &str {
    list.get(number % list.len()).map_or("", String::as_str)
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = match self.style {
            Style::Sequential => "sequential keys",
            Style::Random => "random keys",
            Style::LongPrefix => "keys with a long prefix",
            Style::NonAscii => "non-ASCII keys",
        };
        let longest = self.values.iter().map(String::len).max().unwrap_or(0);
        write!(f, "{keys}, and values of up to {longest} bytes")
    }
}
