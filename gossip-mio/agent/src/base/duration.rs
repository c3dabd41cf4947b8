//! Durations as text, such as `1day 2h`.
//!
//! Agents of different releases compare their settings in this form, so it must not change.

use std::time::Duration;

/// The singular, the plural and the length of each unit, longest first.
const UNITS: [(&str, &str, Duration); 9] = [
    // 365.25 days and 30.44 days, as in the parser.
    ("year", "years", Duration::from_hours(8766)),
    ("month", "months", Duration::from_secs(2_630_016)),
    ("day", "days", Duration::from_hours(24)),
    ("h", "h", Duration::from_hours(1)),
    ("m", "m", Duration::from_mins(1)),
    ("s", "s", Duration::from_secs(1)),
    ("ms", "ms", Duration::from_millis(1)),
    ("us", "us", Duration::from_micros(1)),
    ("ns", "ns", Duration::from_nanos(1)),
];

/// Formats a duration exactly.
pub(crate) fn format_duration(duration: Duration) -> String {
    if duration.is_zero() {
        return "0s".to_owned();
    }
    let mut rest = duration.as_nanos();
    let mut parts = Vec::new();
    for (singular, plural, length) in UNITS {
        match rest / length.as_nanos() {
            0 => {}
            1 => parts.push(format!("1{singular}")),
            count => parts.push(format!("{count}{plural}")),
        }
        rest %= length.as_nanos();
    }
    parts.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::parse;

    #[test]
    fn durations_are_written_as_released_agents_write_them() {
        for (given, written) in [
            ("0", "0s"),
            ("1500ms", "1s 500ms"),
            ("24h", "1day"),
            ("60d", "1month 29days 13h 26m 24s"),
            ("365d", "11months 30days 3h 50m 24s"),
            ("1y 2002ns", "1year 2us 2ns"),
        ] {
            assert_eq!(format_duration(parse::duration(given).unwrap()), written);
        }
    }
}
