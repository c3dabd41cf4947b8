//! The encrypted frame: XChaCha20-Poly1305 under a key that all members share.
//!
//! The layout is `header (6) | addressee (8), random (16) | sealed: sequence (8), body | tag (16)`.
//! The header, which includes the cluster tag, is authenticated as associated data.
//!
//! **The addressee** is a hash of the receiver's id and generation ([`Addressee`]). It is the start
//! of the nonce, so it costs no extra bytes and is authenticated. A datagram sealed for one
//! incarnation of a node cannot be replayed to another node, or to a later incarnation.
//!
//! **Nonces** have 128 random bits, so nodes that share a key need no coordination. A cloned
//! virtual machine draws the same bits as its original, however, and nonce reuse would reveal both
//! bodies. A keyed hash of the body is therefore mixed in. Only the same body for the same receiver
//! can then repeat a nonce, and an eavesdropper learns only that it was repeated.
//!
//! **The sequence number** increases with every datagram that a node seals. A receiver drops
//! any number that may be a duplicate, and requires confirmation of numbers that are far ahead
//! ([`ReplayWindow`]).

use alloc::boxed::Box;
use alloc::vec::Vec;

use rand_chacha::ChaCha20Rng;
use rand_core::{Rng, SeedableRng};
use siphasher::sip::SipHasher24;
use siphasher::sip128::SipHasher13;

use super::cipher::{self, NONCE_BYTES, TAG_BYTES};
use super::frame::{FRAME_HEADER_BYTES, MAX_FRAME_OVERHEAD_BYTES};
use crate::api::config::secret::{Encryption, MAX_KEYS, SecretKey};
use crate::base::origin::Origin;
use crate::base::replay_window::NO_SEQUENCE;

const ADDRESSEE_BYTES: usize = 8;
const SEQUENCE_BYTES: usize = 8;
/// The length of a sealed frame before the body.
pub(crate) const SEALED_HEADER_BYTES: usize = FRAME_HEADER_BYTES + NONCE_BYTES + SEQUENCE_BYTES;
/// The length of a sealed frame after the body.
pub(crate) const SEALED_TRAILER_BYTES: usize = TAG_BYTES;

const _: () = assert!(SEALED_HEADER_BYTES + SEALED_TRAILER_BYTES == MAX_FRAME_OVERHEAD_BYTES);

/// The intended receiver of a sealed datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Addressee([u8; ADDRESSEE_BYTES]);

impl Addressee {
    /// Any receiver.
    pub(crate) const ANYBODY: Self = Self([0; ADDRESSEE_BYTES]);

    /// One incarnation of one node. The hash is not secret; it only has to differ between them.
    pub(crate) fn of(sender: Origin) -> Self {
        let (id, generation) = (sender.id.as_u64(), sender.generation.stamp().to_bits());
        let sender = (u128::from(id) << 64) | u128::from(generation);
        let hash = SipHasher24::new_with_keys(0, 2).hash(&sender.to_le_bytes());
        // Zero is reserved for `ANYBODY`.
        Self(hash.max(1).to_le_bytes())
    }
}

/// The authenticated metadata of a sealed datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seal {
    pub(crate) to: Addressee,
    pub(crate) sequence: u64,
    /// The length of the whole datagram.
    pub(crate) len: usize,
    /// The position in the keyring of the key that has decrypted it.
    pub(crate) key: u8,
}

/// A node's keys. The first one encrypts, and any of them decrypts.
///
/// Invariant: it holds at most [`MAX_KEYS`] keys, without duplicates.
pub(crate) struct Keyring {
    keys: Vec<SecretKey>,
    encryption: Encryption,
    nonces: Box<ChaCha20Rng>,
    /// The key of the hash that is mixed into nonces.
    mixing: [u8; 16],
    sequence: u64,
}

impl core::fmt::Debug for Keyring {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(
            f,
            "Keyring({} keys, {:?})",
            self.keys.len(),
            self.encryption
        )
    }
}

/// Why a keyring change failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyringError {
    /// The key is not installed.
    Unknown,
    /// The key is the primary key.
    InUse,
    /// The keyring is full.
    TooMany,
}

impl Keyring {
    /// The sequence number of the last sealed datagram.
    #[cfg(feature = "map")]
    pub(crate) const fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Uses up sequence numbers, as datagrams to other receivers would.
    #[cfg(test)]
    pub(crate) const fn skip_sequences(&mut self, count: u64) {
        self.sequence += count;
    }

    /// Creates a keyring from the first [`MAX_KEYS`] keys. All its randomness derives from the
    /// node's `seed`.
    pub(crate) fn new(keys: &[SecretKey], encryption: Encryption, seed: [u8; 32]) -> Self {
        // The node's other generator uses a different cipher, so this stream is independent.
        let mut nonces = ChaCha20Rng::from_seed(seed);
        nonces.set_stream(1);
        let mut mixing = [0; 16];
        nonces.fill_bytes(&mut mixing);
        let mut ring = Self {
            keys: Vec::new(),
            encryption,
            nonces: Box::new(nonces),
            mixing,
            sequence: 0,
        };
        for key in keys.iter().take(MAX_KEYS) {
            let added = ring.add(key.clone());
            debug_assert!(
                added.is_ok(),
                "no more keys are taken than there is room for"
            );
        }
        ring
    }

    /// The fingerprints of the keys, primary key first.
    #[cfg(any(feature = "queries", feature = "store"))]
    pub(crate) fn fingerprints(&self) -> impl Iterator<Item = u32> {
        self.keys.iter().map(SecretKey::fingerprint)
    }

    /// Whether outgoing datagrams are encrypted.
    pub(crate) fn seals(&self) -> bool {
        !self.keys.is_empty() && self.encryption >= Encryption::Prefer
    }

    /// Whether this node accepts plaintext.
    pub(crate) fn accepts_plaintext(&self) -> bool {
        self.keys.is_empty() || self.encryption < Encryption::Require
    }

    /// Whether there are no keys.
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(crate) const fn set_encryption(&mut self, encryption: Encryption) {
        self.encryption = encryption;
    }

    /// Installs a key. Does nothing if it is already installed.
    pub(crate) fn add(&mut self, key: SecretKey) -> Result<(), KeyringError> {
        if self.position(&key).is_some() {
            return Ok(());
        }
        if self.keys.len() >= MAX_KEYS {
            return Err(KeyringError::TooMany);
        }
        self.keys.push(key);
        Ok(())
    }

    /// Makes an installed key the one that encrypts.
    pub(crate) fn make_primary(&mut self, key: &SecretKey) -> Result<(), KeyringError> {
        let at = self.position(key).ok_or(KeyringError::Unknown)?;
        self.keys.swap(0, at);
        Ok(())
    }

    /// Removes a key other than the primary one.
    pub(crate) fn remove(&mut self, key: &SecretKey) -> Result<(), KeyringError> {
        match self.position(key) {
            None => Err(KeyringError::Unknown),
            Some(0) => Err(KeyringError::InUse),
            Some(at) => {
                self.keys.remove(at);
                Ok(())
            }
        }
    }

    fn position(&self, key: &SecretKey) -> Option<usize> {
        self.keys.iter().position(|held| held == key)
    }

    /// Encrypts in place a body of `len` bytes at offset [`SEALED_HEADER_BYTES`]. The header must
    /// already be written. Returns the frame's length, or `None` if there is no key or the buffer
    /// is too small.
    pub(crate) fn seal(
        &mut self,
        buffer: &mut [u8],
        len: usize,
        to: Addressee,
        is_liveness_proof: bool,
    ) -> Option<usize> {
        let key = self.keys.first()?;
        let (header, rest) = buffer.split_first_chunk_mut::<FRAME_HEADER_BYTES>()?;
        let (nonce, rest) = rest.split_first_chunk_mut::<NONCE_BYTES>()?;
        let (sealed, rest) = rest.split_at_mut_checked(SEQUENCE_BYTES.checked_add(len)?)?;
        let tag = rest.first_chunk_mut::<SEALED_TRAILER_BYTES>()?;
        let sequence = if is_liveness_proof {
            debug_assert!(self.sequence < u64::MAX, "a sequence number is used once");
            self.sequence = self.sequence.saturating_add(1);
            self.sequence
        } else {
            NO_SEQUENCE
        };
        *sealed.first_chunk_mut::<SEQUENCE_BYTES>()? = sequence.to_le_bytes();
        let (addressee, random) = nonce.split_first_chunk_mut::<ADDRESSEE_BYTES>()?;
        *addressee = to.0;
        self.nonces.fill_bytes(random);
        let mixed = SipHasher13::new_with_key(&self.mixing).hash(sealed);
        for (byte, mixed) in random.iter_mut().zip(mixed.as_bytes()) {
            *byte ^= mixed;
        }
        *tag = cipher::encrypt(key, nonce, header, sealed)?;
        SEALED_HEADER_BYTES
            .checked_add(len)?
            .checked_add(SEALED_TRAILER_BYTES)
    }

    /// Decrypts a frame into `opened`, and returns its metadata and body. `None` if no key
    /// authenticates it.
    pub(crate) fn open<'o>(
        &self,
        datagram: &[u8],
        opened: &'o mut Vec<u8>,
    ) -> Option<(Seal, &'o [u8])> {
        let (covered, tag) = datagram.split_last_chunk::<SEALED_TRAILER_BYTES>()?;
        let (header, rest) = covered.split_first_chunk::<FRAME_HEADER_BYTES>()?;
        let (nonce, sealed) = rest.split_first_chunk::<NONCE_BYTES>()?;
        let to = Addressee(*nonce.first_chunk()?);
        let key = self.keys.iter().position(|key| {
            opened.clear();
            opened.extend_from_slice(sealed);
            cipher::decrypt(key, nonce, header, opened, tag)
        })?;
        let key = u8::try_from(key).ok()?;
        let (sequence, body) = opened.split_first_chunk::<SEQUENCE_BYTES>()?;
        let sequence = u64::from_le_bytes(*sequence);
        let len = body.len().saturating_add(MAX_FRAME_OVERHEAD_BYTES);
        Some((
            Seal {
                to,
                sequence,
                len,
                key,
            },
            body,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TO: Addressee = Addressee([7; ADDRESSEE_BYTES]);

    fn key(n: u8) -> SecretKey {
        SecretKey::new([n; 32])
    }

    fn ring(keys: &[u8], seed: u8) -> Keyring {
        let keys: Vec<_> = keys.iter().map(|n| key(*n)).collect();
        Keyring::new(&keys, Encryption::Require, [seed; 32])
    }

    fn sealed(ring: &mut Keyring, body: &[u8]) -> Vec<u8> {
        let mut buffer = std::vec![0; 200];
        buffer[..FRAME_HEADER_BYTES].copy_from_slice(&[1, 1, 9, 9, 9, 9]);
        buffer[SEALED_HEADER_BYTES..SEALED_HEADER_BYTES + body.len()].copy_from_slice(body);
        let len = ring.seal(&mut buffer, body.len(), TO, true).unwrap();
        buffer.truncate(len);
        buffer
    }

    fn opens(ring: &Keyring, datagram: &[u8]) -> Option<Vec<u8>> {
        let mut opened = Vec::new();
        ring.open(datagram, &mut opened)
            .map(|(_, body)| body.to_vec())
    }

    #[test]
    fn an_encrypted_datagram_decrypts_only_with_the_same_key() {
        let datagram = sealed(&mut ring(&[1], 1), b"hello");
        assert_eq!(
            datagram.len(),
            SEALED_HEADER_BYTES + 5 + SEALED_TRAILER_BYTES
        );
        assert_eq!(opens(&ring(&[2, 1], 2), &datagram).unwrap(), b"hello");
        assert_eq!(opens(&ring(&[2, 3], 2), &datagram), None);
        assert_eq!(opens(&ring(&[], 2), &datagram), None);
    }

    #[test]
    fn every_bit_flip_and_every_truncation_is_refused_the_header_included() {
        let datagram = sealed(&mut ring(&[1], 1), b"hello");
        let ring = ring(&[1], 2);
        for bit in 0..datagram.len() * 8 {
            let mut flipped = datagram.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(opens(&ring, &flipped), None, "bit {bit}");
        }
        for len in 0..datagram.len() {
            assert_eq!(opens(&ring, &datagram[..len]), None, "length {len}");
        }
    }

    #[test]
    fn nonces_differ_even_between_clones_unless_the_bodies_are_the_same() {
        let (mut one, mut clone) = (ring(&[1], 1), ring(&[1], 1));
        let nonce = |datagram: &[u8]| {
            datagram[FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + NONCE_BYTES].to_vec()
        };
        let (a, b) = (sealed(&mut one, b"hello"), sealed(&mut clone, b"world"));
        assert_ne!(nonce(&a), nonce(&b));
        let (a, b) = (sealed(&mut one, b"same"), sealed(&mut clone, b"same"));
        assert_eq!(a, b);
        assert_ne!(nonce(&sealed(&mut one, b"same")), nonce(&b));
    }

    #[test]
    fn keys_are_added_used_and_removed() {
        let mut ring = ring(&[1], 1);
        assert_eq!(ring.remove(&key(1)), Err(KeyringError::InUse));
        assert_eq!(ring.make_primary(&key(2)), Err(KeyringError::Unknown));
        assert_eq!(ring.add(key(2)), Ok(()));
        assert_eq!(ring.make_primary(&key(2)), Ok(()));
        assert_eq!(ring.remove(&key(1)), Ok(()));
        assert_eq!(ring.remove(&key(1)), Err(KeyringError::Unknown));
        for n in 3..10 {
            assert_eq!(ring.add(key(n)), Ok(()));
        }
        assert_eq!(ring.add(key(10)), Err(KeyringError::TooMany));
        assert_eq!(ring.add(key(9)), Ok(()), "it is there already");
        assert_eq!(std::format!("{:?}", key(5)), "SecretKey(…)");
    }
}
