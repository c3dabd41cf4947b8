//! The cluster's shared encryption keys and the enforcement level.

use core::fmt;

use chacha20poly1305::aead::{AeadInPlace, KeyInit};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use zeroize::Zeroize;

/// The maximum number of keys that a node holds. A rotation needs two.
pub const MAX_KEYS: usize = 8;

/// A 256-bit secret shared by the members of a cluster.
///
/// Generate it randomly; do not derive it from a password. It is zeroed on drop, and `Debug` does
/// not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretKey([u8; 32]);

impl SecretKey {
    /// Creates a key from its bytes.
    #[must_use]
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// A short identifier of the key. It is safe to publish, since it does not help to recover the
    /// key.
    #[must_use]
    pub fn fingerprint(&self) -> u32 {
        let cipher = XChaCha20Poly1305::new(self.bytes().into());
        // A datagram's nonce has 128 random bits, so it never equals this one.
        let nonce = XNonce::from([0xff; 24]);
        let tag = cipher.encrypt_in_place_detached(&nonce, b"fingerprint", &mut []);
        // Encryption fails only for oversized input.
        let [a, b, c, d, ..]: [u8; 16] = tag.unwrap_or_default().into();
        u32::from_be_bytes([a, b, c, d])
    }

    pub(crate) const fn bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl Drop for SecretKey {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey(…)")
    }
}

/// How strictly a node with keys enforces encryption. To move a cluster to or from encryption,
/// change the level one step at a time, on all nodes before the next step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum Encryption {
    /// Sends plaintext, and accepts both plaintext and encrypted datagrams.
    Accept,
    /// Sends encrypted datagrams, and accepts both.
    Prefer,
    /// Sends encrypted datagrams, and drops plaintext.
    #[default]
    Require,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fingerprints must be stable across versions.
    #[test]
    fn fingerprints_are_stable_and_distinct() {
        let fingerprint = |byte| SecretKey::new([byte; 32]).fingerprint();
        assert_eq!(fingerprint(1), 0x420e_cdd2);
        assert_ne!(fingerprint(1), fingerprint(2));
    }
}
