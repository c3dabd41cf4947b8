//! Whole numbers, which a template may have written as floats.
//!
//! Helm holds every number as a float, and renders 134217728 as `1.34217728e+08`.

use std::fmt;

use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};

/// Above 2^53, a float no longer has the digits that were written.
const MAX_EXACT_FLOAT: f64 = 9_007_199_254_740_992.0;

fn from_float(number: f64) -> Option<u64> {
    // A float is displayed without an exponent, and a whole one without a point.
    (number <= MAX_EXACT_FLOAT).then(|| number.to_string().parse().ok())?
}

/// Whether the point in a number may be a thousands separator, as in `64.000`.
///
/// A deserialiser passes that on as 64.0, which a template may write for 64. Only a caller that has
/// the text can refuse it.
#[must_use]
pub fn may_group_thousands(text: &str) -> bool {
    text.split_once('.').is_some_and(|(whole, decimals)| {
        whole.trim_start_matches(['+', '-']).len() <= 3
            && decimals.len() == 3
            && decimals.bytes().all(|byte| byte.is_ascii_digit())
    })
}

/// Parses digits, or a float that is a whole number, such as `1.5e+06` or `64.0`. `64.000` is
/// refused, because its point is probably a thousands separator.
#[must_use]
pub fn parse_whole<T: TryFrom<u64>>(text: &str) -> Option<T> {
    if may_group_thousands(text) {
        return None;
    }
    let number = match text.parse() {
        Ok(integer) => integer,
        Err(_) => from_float(text.parse().ok()?)?,
    };
    T::try_from(number).ok()
}

/// An integer that is not negative, or a float that equals one.
pub(super) struct Whole(pub(super) u64);

impl<'de> Deserialize<'de> for Whole {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        // A text format reads either kind when it is asked for a float, and one without types, such
        // as environment variables, needs that hint. A binary format would refuse an integer.
        match from.is_human_readable() {
            true => from.deserialize_f64(WholeVisitor),
            false => from.deserialize_any(WholeVisitor),
        }
    }
}

struct WholeVisitor;

impl Visitor<'_> for WholeVisitor {
    type Value = Whole;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a whole number")
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Whole, E> {
        Ok(Whole(number))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Whole, E> {
        u64::try_from(number).map(Whole).map_err(E::custom)
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Whole, E> {
        let whole = from_float(number).map(Whole);
        whole.ok_or_else(|| E::invalid_value(Unexpected::Float(number), &self))
    }
}
