//! The values of settings and their formatting.

use core::fmt::{self, Display, Formatter};
use core::time::Duration;

/// The value of a field of [`Config`](super::Config).
// Not a string, so that a program that never displays it does not link the formatting code.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
#[non_exhaustive]
pub enum Setting {
    /// A whole number.
    Whole(u64),
    /// A floating-point number.
    Decimal(f64),
    /// A duration.
    Seconds(Duration),
}

impl Setting {
    /// Whether the value is in `low..=high`. False for NaN.
    pub(super) fn lies_within(self, low: Self, high: Self) -> bool {
        self >= low && self <= high
    }
}

impl Display for Setting {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Whole(number) => Display::fmt(number, f),
            Self::Decimal(number) => Display::fmt(&Decimal(*number), f),
            Self::Seconds(time) => write!(f, "{} s", Decimal(time.as_secs_f64())),
        }
    }
}

/// Formats a number with up to six decimals. The float formatting of `core` would take a tenth of a
/// microcontroller's flash.
struct Decimal(f64);

impl Display for Decimal {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        const DECIMAL_PLACES: usize = 6;
        let sign = if self.0 < 0.0 { "-" } else { "" };
        // A duration serves as a fixed-point number.
        let Ok(magnitude) = Duration::try_from_secs_f64(libm::fabs(self.0)) else {
            return f.write_str("not a representable number");
        };
        write!(f, "{sign}{}", magnitude.as_secs())?;
        let (mut fraction, mut width) = (magnitude.subsec_micros(), DECIMAL_PLACES);
        while fraction.is_multiple_of(10) && width > 0 {
            fraction = fraction.div_euclid(10);
            width = width.saturating_sub(1);
        }
        match width {
            0 => Ok(()),
            _ => write!(f, ".{fraction:0width$}"),
        }
    }
}

/// A setting is outside its valid range.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{field} is {value}, which is out of range: use {allowed}")]
pub struct ConfigError {
    /// The field of [`Config`](super::Config).
    pub field: &'static str,
    /// The configured value.
    pub value: Setting,
    /// The valid range.
    pub allowed: &'static str,
}

/// A setting is valid but outside its recommended range.
#[derive(Clone, Debug, PartialEq)]
pub struct ConfigWarning {
    /// The field of [`Config`](super::Config).
    pub field: &'static str,
    /// The configured value.
    pub value: Setting,
    /// The recommended range.
    pub recommended: &'static str,
}

impl Display for ConfigWarning {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.field == "seeds" {
            f.write_str("the number of ")?;
        }
        write!(
            f,
            "{} is {}; the recommended range is {}",
            self.field, self.value, self.recommended
        )
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn a_decimal_is_shown_to_six_decimals() {
        for (number, shown) in [
            (0.0, "0"),
            (0.25, "0.25"),
            (-1.05, "-1.05"),
            (17.0, "17"),
            (0.000_001, "0.000001"),
            (f64::NAN, "not a representable number"),
            (f64::INFINITY, "not a representable number"),
        ] {
            assert_eq!(Decimal(number).to_string(), shown);
        }
    }
}
