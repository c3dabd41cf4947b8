//! A duration as seconds, to the microsecond: `#[serde(with = "seconds")]`.

use core::time::Duration;

use serde::de::{Deserialize, Deserializer, Error};
use serde::ser::Serializer;

pub(crate) fn serialize<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(time.as_secs_f64())
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Duration, D::Error> {
    read(f64::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// Converts seconds to a duration, rounded to microseconds: beyond a few weeks, an `f64` no longer
/// has nanosecond precision.
pub(crate) fn read(seconds: f64) -> Result<Duration, &'static str> {
    let time = Duration::try_from_secs_f64(seconds);
    let time = time.map_err(|_| "a duration in seconds must be finite and not negative")?;
    let micros = time.as_nanos().saturating_add(500).div_euclid(1000);
    let micros = u64::try_from(micros).map_err(|_| "a duration must be at most 584,000 years")?;
    Ok(Duration::from_micros(micros))
}
