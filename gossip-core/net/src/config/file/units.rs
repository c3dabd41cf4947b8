//! Durations and sizes as text, such as `500ms` and `64MiB`.
//!
//! Durations follow the syntax of the `humantime` crate, which cannot be used without `std`.

use std::time::Duration;

use super::whole::parse_whole;

const SECOND_NANOS: u128 = 1_000_000_000;
const MINUTE_NANOS: u128 = 60 * SECOND_NANOS;
const HOUR_NANOS: u128 = 60 * MINUTE_NANOS;
const DAY_NANOS: u128 = 24 * HOUR_NANOS;

/// Parses a sum of numbers with units, such as `500ms`, `1.5h` or `1m 30s`.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let (mut rest, mut nanos) = (text, 0_u128);
    loop {
        let (number, tail) = split_before(rest, char::is_alphabetic);
        let (unit, tail) = split_before(tail, |c| !c.is_alphabetic());
        let number: String = number.split_whitespace().collect();
        nanos = nanos.checked_add(scale(&number, time_unit(unit)?)?)?;
        rest = tail.trim_start();
        if rest.is_empty() {
            let seconds = nanos.div_euclid(SECOND_NANOS).try_into().ok()?;
            let fraction = nanos.rem_euclid(SECOND_NANOS).try_into().ok()?;
            return Some(Duration::new(seconds, fraction));
        }
    }
}

fn time_unit(unit: &str) -> Option<u128> {
    Some(match unit {
        "ns" | "nsec" | "nanos" => 1,
        "us" | "µs" | "usec" => 1_000,
        "ms" | "msec" | "millis" => 1_000_000,
        "s" | "sec" | "secs" | "second" | "seconds" => SECOND_NANOS,
        "m" | "min" | "mins" | "minute" | "minutes" => MINUTE_NANOS,
        "h" | "hr" | "hrs" | "hour" | "hours" => HOUR_NANOS,
        "d" | "day" | "days" => DAY_NANOS,
        "w" | "wk" | "wks" | "week" | "weeks" => const { 7 * DAY_NANOS },
        // 30.44 days and 365.25 days.
        "M" | "month" | "months" => const { 2_630_016 * SECOND_NANOS },
        "y" | "yr" | "yrs" | "year" | "years" => const { 31_557_600 * SECOND_NANOS },
        _ => return None,
    })
}

/// Formats a duration exactly, such as `2days 3h`.
pub(super) fn format_duration(duration: Duration) -> String {
    let mut rest = duration.as_nanos();
    let mut parts = Vec::new();
    for (unit, nanos) in [
        ("day", DAY_NANOS),
        ("h", HOUR_NANOS),
        ("m", MINUTE_NANOS),
        ("s", SECOND_NANOS),
        ("ms", 1_000_000),
        ("us", 1_000),
        ("ns", 1),
    ] {
        match (rest.div_euclid(nanos), unit) {
            (0, _) => {}
            (count @ 2.., "day") => parts.push(format!("{count}days")),
            (count, _) => parts.push(format!("{count}{unit}")),
        }
        rest = rest.rem_euclid(nanos);
    }
    match parts.is_empty() {
        true => "0s".into(),
        false => parts.join(" "),
    }
}

/// Parses a number of bytes, such as `1400`, `10 kB` or `64MiB`. `64M` is refused, because programs
/// disagree on whether it is decimal or binary.
pub(super) fn parse_size(text: &str) -> Option<u128> {
    if let Some(bytes) = parse_whole(text.trim()) {
        return Some(bytes);
    }
    let (number, unit) = split_before(text.trim(), char::is_alphabetic);
    let bytes = match unit.to_ascii_lowercase().as_str() {
        // The point in `64.000` is probably a thousands separator.
        "" | "b" | "byte" | "bytes" => return number.trim_end().parse().ok(),
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "ki" | "kib" => 1 << 10,
        "mi" | "mib" => 1 << 20,
        "gi" | "gib" => 1 << 30,
        _ => return None,
    };
    scale(number.trim_end(), bytes)
}

fn split_before(text: &str, starts_rest: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(starts_rest).unwrap_or(text.len()))
}

/// Multiplies a decimal number by `unit`. `None` unless the product is a whole number.
fn scale(number: &str, unit: u128) -> Option<u128> {
    let digits = |text: &str| match text.bytes().all(|byte| byte.is_ascii_digit()) {
        true => text.parse::<u128>().ok(),
        false => None,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    let fraction = digits(fraction)?.checked_mul(unit)?;
    let whole = digits(whole)?.checked_mul(unit)?;
    whole
        .checked_add(fraction.checked_div(divisor)?)
        .filter(|_| fraction.is_multiple_of(divisor))
}
