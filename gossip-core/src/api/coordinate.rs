//! [`Coordinate`]: a member's position in the latency space, and its encoding.

use core::time::Duration;

/// The number of Euclidean dimensions.
pub(crate) const DIMENSIONS: usize = 8;

/// The maximum magnitude of each component, in microseconds.
pub(crate) const MAX_COMPONENT_MICROS: i32 = 10_000_000;

/// A network coordinate: a point in an eight-dimensional Euclidean space, plus a height that models
/// the member's access link (Dabek et al., *Vivaldi*, 2004).
///
/// The distance between two coordinates of one cluster estimates the round-trip time between their
/// members. A member has a coordinate only if it sets
/// [`Config::coordinates`](crate::Config::coordinates). Read it with
/// [`Member::coordinate`](crate::Member::coordinate).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(alias = "vivaldi")]
pub struct Coordinate {
    /// In microseconds, like `height`.
    position: [i32; DIMENSIONS],
    height: i32,
}

impl Coordinate {
    /// The length of [`Coordinate::to_bytes`].
    pub(crate) const ENCODED_LEN: usize = 4 * (DIMENSIONS + 1);

    /// Creates a coordinate from microseconds. `None` if a component is out of range.
    pub(crate) fn from_micros(position: [i32; DIMENSIONS], height: i32) -> Option<Self> {
        let range = -MAX_COMPONENT_MICROS..=MAX_COMPONENT_MICROS;
        let is_valid = position.iter().all(|component| range.contains(component))
            && (0..=MAX_COMPONENT_MICROS).contains(&height);
        is_valid.then_some(Self { position, height })
    }

    /// The position and the height, in microseconds.
    pub(crate) fn micros(&self) -> ([f64; DIMENSIONS], f64) {
        (self.position.map(f64::from), f64::from(self.height))
    }

    /// The estimated round-trip time between two different members with these coordinates: the
    /// Euclidean distance plus both heights.
    #[must_use]
    pub fn distance_to(&self, other: &Self) -> Duration {
        let planar = euclidean_distance(&self.micros().0, &other.micros().0);
        let micros = planar + (f64::from(self.height) + f64::from(other.height));
        Duration::try_from_secs_f64(micros / 1e6).unwrap_or(Duration::MAX)
    }

    /// The Euclidean components, in seconds.
    pub fn position(&self) -> impl ExactSizeIterator<Item = f64> + use<> {
        self.micros().0.into_iter().map(|micros| micros / 1e6)
    }

    /// The part of every round-trip time that is attributed to this member's access link.
    #[must_use]
    pub fn height(&self) -> Duration {
        Duration::from_micros(u64::from(self.height.unsigned_abs()))
    }

    /// The wire encoding: the position and then the height, as little-endian `i32` microseconds.
    #[must_use]
    pub(crate) fn to_bytes(self) -> [u8; Self::ENCODED_LEN] {
        let mut bytes = [0; Self::ENCODED_LEN];
        let components = self.position.iter().chain([&self.height]);
        for (chunk, component) in bytes.as_chunks_mut().0.iter_mut().zip(components) {
            *chunk = component.to_le_bytes();
        }
        bytes
    }

    /// Decodes [`Coordinate::to_bytes`], ignoring bytes that a later release may append. `None` if
    /// the input is too short, the height is negative, or a component exceeds 10 s.
    #[must_use]
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (position, rest) = bytes.as_chunks().0.split_first_chunk::<DIMENSIONS>()?;
        let height = i32::from_le_bytes(*rest.first()?);
        Self::from_micros(position.map(i32::from_le_bytes), height)
    }
}

/// The distance between two points. It uses `libm`, so it is the same on every platform.
pub(crate) fn euclidean_distance(one: &[f64; DIMENSIONS], other: &[f64; DIMENSIONS]) -> f64 {
    let squares = one.iter().zip(other).map(|(a, b)| (a - b) * (a - b));
    libm::sqrt(squares.sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_is_euclidean_plus_both_heights() {
        let one = Coordinate::from_micros([3000, 0, 0, 0, 0, 0, 0, 0], 100).unwrap();
        let other = Coordinate::from_micros([0, 0, 0, 0, 0, 0, 0, -4000], 20).unwrap();
        assert_eq!(one.distance_to(&other), Duration::from_micros(5120));
        assert_eq!(other.distance_to(&one), Duration::from_micros(5120));
        assert_eq!(one.height(), Duration::from_micros(100));
        assert_eq!(one.position().next(), Some(0.003));
    }

    #[test]
    fn coordinates_out_of_range_are_rejected() {
        let max = MAX_COMPONENT_MICROS;
        let valid = Coordinate::from_micros([max, -max, 1, 2, 3, 4, 5, 6], max).unwrap();
        let bytes = valid.to_bytes();
        assert_eq!(Coordinate::from_bytes(&bytes), Some(valid));
        let longer = [&bytes[..], b"later"].concat();
        assert_eq!(Coordinate::from_bytes(&longer), Some(valid));
        assert_eq!(Coordinate::from_bytes(&bytes[..35]), None);
        for at in 0..=DIMENSIONS {
            for bad in [
                max + 1,
                -max - 1,
                i32::MIN,
                f32::NAN.to_bits().cast_signed(),
            ] {
                let mut bytes = bytes;
                bytes[4 * at..][..4].copy_from_slice(&bad.to_le_bytes());
                assert_eq!(Coordinate::from_bytes(&bytes), None, "{bad} at {at}");
            }
        }
        assert_eq!(Coordinate::from_micros([0; DIMENSIONS], -1), None);
    }
}
