//! The plaintext frame: `version (1) | flags (1) | cluster tag (4) | body | CRC-32C (4)`, with
//! little-endian numbers.
//!
//! - The checksum (CRC-32C, with the polynomial of RFC 3720) covers everything before it. It
//!   detects corruption, not tampering.
//! - The cluster tag separates clusters that reach each other by accident. It is not secret.
//! - If the [`SEALED_FLAG`] flag is set, a nonce, a ciphertext and an authentication tag replace
//!   the body and the checksum.

#[cfg(feature = "std")]
use crc32c::crc32c;
use siphasher::sip::SipHasher24;

/// The protocol version. A node drops datagrams of any other version.
pub(crate) const PROTOCOL_VERSION: u8 = 2;
/// The flag of a frame whose body is encrypted.
pub(crate) const SEALED_FLAG: u8 = 1;
/// The overhead of the largest kind of frame, in bytes. Every entry must fit in a datagram with
/// this overhead, or it could not be forwarded once the cluster enables encryption.
pub(crate) const MAX_FRAME_OVERHEAD_BYTES: usize = 6 + 24 + 8 + 16;
/// The length of a plaintext frame before the body.
pub(crate) const FRAME_HEADER_BYTES: usize = 6;
/// The length of a plaintext frame after the body.
pub(crate) const FRAME_TRAILER_BYTES: usize = 4;

/// CRC-32C from a 1 KiB table, for embedded targets. With `std`, the `crc32c` crate detects and uses
/// the processor's instructions.
#[cfg(any(test, not(feature = "std")))]
fn bytewise_crc32c(bytes: &[u8]) -> u32 {
    const CRC: crc::Crc<u32> = crc::Crc::<u32>::new(&crc::CRC_32_ISCSI);
    CRC.checksum(bytes)
}
#[cfg(not(feature = "std"))]
use bytewise_crc32c as crc32c;

/// A four-byte hash of the cluster name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClusterTag([u8; 4]);

impl ClusterTag {
    /// The tag of the cluster with this name.
    pub(crate) fn of(cluster: &str) -> Self {
        let [a, b, c, d, ..] = SipHasher24::new_with_keys(0, 1)
            .hash(cluster.as_bytes())
            .to_le_bytes();
        Self([a, b, c, d])
    }

    /// The tag in a datagram's header.
    pub(crate) fn from_datagram(datagram: &[u8]) -> Option<Self> {
        let [_, _, tag @ ..] = datagram.first_chunk::<FRAME_HEADER_BYTES>()?;
        Some(Self(*tag))
    }

    /// The header of a frame with these flags.
    pub(super) const fn header(self, flags: u8) -> [u8; FRAME_HEADER_BYTES] {
        let [a, b, c, d] = self.0;
        [PROTOCOL_VERSION, flags, a, b, c, d]
    }
}

/// Why a frame was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    Length,
    /// It has this unsupported version.
    Version(u8),
    Flags,
    Cluster,
    Checksum,
    /// It is encrypted, and none of this node's keys decrypts it.
    #[cfg(feature = "encryption")]
    Key,
    /// It is plaintext, but this node requires encryption.
    #[cfg(feature = "encryption")]
    Plaintext,
}

/// Checks length, version and cluster. Returns the flags.
pub(super) fn check_header(tag: ClusterTag, max: usize, datagram: &[u8]) -> Result<u8, Refused> {
    if datagram.len() > max || datagram.len() < FRAME_HEADER_BYTES + FRAME_TRAILER_BYTES {
        return Err(Refused::Length);
    }
    let [version, flags, cluster @ ..] = datagram
        .first_chunk::<FRAME_HEADER_BYTES>()
        .ok_or(Refused::Length)?;
    // Check the cluster first: another cluster's version is irrelevant.
    if *cluster != tag.0 {
        return Err(Refused::Cluster);
    }
    if *version != PROTOCOL_VERSION {
        return Err(Refused::Version(*version));
    }
    Ok(*flags)
}

/// Validates a plaintext frame and returns its body.
pub(crate) fn open(tag: ClusterTag, max: usize, datagram: &[u8]) -> Result<&[u8], Refused> {
    let flags = check_header(tag, max, datagram)?;
    let (covered, checksum) = datagram
        .split_last_chunk::<FRAME_TRAILER_BYTES>()
        .ok_or(Refused::Length)?;
    let body = covered.get(FRAME_HEADER_BYTES..).ok_or(Refused::Length)?;
    if crc32c(covered) != u32::from_le_bytes(*checksum) {
        return Err(Refused::Checksum);
    }
    if flags != 0 {
        return Err(Refused::Flags);
    }
    Ok(body)
}

/// Writes the notice that refuses an outdated node: the shortest frame, with the next version. Every
/// release reports that as a version mismatch, and none responds. `None` if the buffer is too small.
pub(crate) fn write_refusal(tag: ClusterTag, buffer: &mut [u8]) -> Option<&[u8]> {
    let [a, b, c, d] = tag.0;
    let frame = buffer.first_chunk_mut()?;
    *frame = [PROTOCOL_VERSION + 1, 0, a, b, c, d, 0, 0, 0, 0];
    Some(frame)
}

/// The part of `buffer` that is available for the body.
pub(crate) fn body(buffer: &mut [u8]) -> &mut [u8] {
    let end = buffer.len().saturating_sub(FRAME_TRAILER_BYTES);
    buffer.get_mut(FRAME_HEADER_BYTES..end).unwrap_or_default()
}

/// Frames a body of `len` bytes that was written to [`body`]. `None` if the buffer is too small.
pub(crate) fn seal(tag: ClusterTag, buffer: &mut [u8], len: usize) -> Option<&[u8]> {
    let covered = FRAME_HEADER_BYTES.checked_add(len)?;
    let total = covered.checked_add(FRAME_TRAILER_BYTES)?;
    *buffer.first_chunk_mut::<FRAME_HEADER_BYTES>()? = tag.header(0);
    let checksum = crc32c(buffer.get(..covered)?);
    buffer
        .get_mut(covered..total)?
        .copy_from_slice(&checksum.to_le_bytes());
    buffer.get(..total)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::vec::Vec;

    fn sealed(body_bytes: &[u8]) -> Vec<u8> {
        let mut buffer = [0; 64];
        body(&mut buffer)[..body_bytes.len()].copy_from_slice(body_bytes);
        seal(ClusterTag::of("c"), &mut buffer, body_bytes.len())
            .unwrap()
            .to_vec()
    }

    #[test]
    fn the_checksum_equals_the_bytewise_one_at_every_length_and_alignment() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        let bytes = (0..65_535_u32).map(|n| n.wrapping_mul(2_654_435_761).to_be_bytes()[0]);
        let bytes: Vec<u8> = bytes.collect();
        for end in (8..1500).chain([9000, 30_000, bytes.len()]) {
            for start in 0..8 {
                let part = &bytes[start..end];
                assert_eq!(crc32c(part), bytewise_crc32c(part), "{start}..{end}");
            }
        }
    }

    #[test]
    fn a_framed_body_round_trips() {
        let frame = sealed(b"hello");
        assert_eq!(frame.len(), FRAME_HEADER_BYTES + 5 + FRAME_TRAILER_BYTES);
        assert_eq!(open(ClusterTag::of("c"), 64, &frame), Ok(&b"hello"[..]));
    }

    #[test]
    fn each_rejection_has_its_own_error() {
        let tag = ClusterTag::of("c");
        let frame = sealed(b"hello");
        assert_eq!(open(tag, 14, &frame), Err(Refused::Length));
        assert_eq!(open(tag, 64, &frame[..9]), Err(Refused::Length));
        assert_eq!(open(tag, 64, &[]), Err(Refused::Length));
        assert_eq!(open(ClusterTag::of("d"), 64, &frame), Err(Refused::Cluster));
        let mut other = frame.clone();
        other[0] = 1;
        assert_eq!(open(tag, 64, &other), Err(Refused::Version(1)));
    }

    #[test]
    fn every_bit_flip_and_every_truncation_is_refused() {
        let tag = ClusterTag::of("c");
        let frame = sealed(b"hello");
        for bit in 0..frame.len() * 8 {
            let mut flipped = frame.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(open(tag, 64, &flipped).is_err(), "bit {bit}");
        }
        for len in 0..frame.len() {
            assert!(open(tag, 64, &frame[..len]).is_err(), "length {len}");
        }
    }

    #[test]
    fn a_short_buffer_does_not_panic() {
        assert_eq!(body(&mut [0; 3]).len(), 0);
        assert_eq!(seal(ClusterTag::of("c"), &mut [0; 3], 0), None);
        assert_eq!(seal(ClusterTag::of("c"), &mut [0; 12], usize::MAX), None);
    }
}
