//! The cluster's shared encryption keys and the enforcement level.

use core::fmt;
use core::str::FromStr;

use chacha20poly1305::aead::{AeadInOut, KeyInit};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use subtle::ConstantTimeEq;
use zeroize::Zeroize;

use crate::base::convert::decode_hex;

/// The maximum number of keys that a node holds. A rotation needs two.
pub const MAX_KEYS: usize = 8;

/// A 256-bit secret shared by the members of a cluster.
///
/// Generate it randomly; do not derive it from a password. It is zeroed on drop and compared in
/// constant time. `Debug` does not show it, and it has no `Display`.
///
/// It parses from 64 hexadecimal digits, as in the agent's key file:
///
/// ```no_run
/// let key: gossip_core::SecretKey = std::env::var("CLUSTER_KEY")?.parse()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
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
        let tag = cipher.encrypt_inout_detached(&nonce, b"fingerprint", (&mut [][..]).into());
        // Encryption fails only for oversized input.
        let [a, b, c, d, ..]: [u8; 16] = tag.unwrap_or_default().into();
        u32::from_be_bytes([a, b, c, d])
    }

    pub(crate) const fn bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl PartialEq for SecretKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl Eq for SecretKey {}

impl From<[u8; 32]> for SecretKey {
    fn from(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }
}

impl TryFrom<&[u8]> for SecretKey {
    type Error = SecretKeyError;

    fn try_from(bytes: &[u8]) -> Result<Self, SecretKeyError> {
        let key = bytes.try_into().map(Self);
        key.map_err(|_| SecretKeyError::Length(bytes.len()))
    }
}

/// Parses 64 hexadecimal digits. Surrounding whitespace, such as a file's last newline, is ignored.
impl FromStr for SecretKey {
    type Err = SecretKeyError;

    fn from_str(text: &str) -> Result<Self, SecretKeyError> {
        let mut key = Self([0; 32]);
        decode_hex(text.trim(), &mut key.0).ok_or(SecretKeyError::NotHex)?;
        Ok(key)
    }
}

/// Why an input is not a [`SecretKey`]. It never contains any of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SecretKeyError {
    /// The text is not 64 hexadecimal digits.
    #[error("a secret key must be 64 hexadecimal digits: encode 32 random bytes")]
    NotHex,
    /// The slice has this length instead of 32.
    #[error("the secret key is {0} bytes long: use 32 random bytes")]
    Length(usize),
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

    #[test]
    fn a_secret_key_converts_from_exactly_32_bytes() {
        let key = SecretKey::from([0xab; 32]);
        assert_eq!(("aB".repeat(32) + "\n").parse(), Ok(key.clone()));
        assert_eq!(SecretKey::try_from(&[0xab; 32][..]), Ok(key.clone()));
        assert_ne!(("ab".repeat(31) + "aa").parse(), Ok(key.clone()));
        for text in ["ab".repeat(31), "ab".repeat(33), "ag".repeat(32)] {
            assert_eq!(text.parse::<SecretKey>(), Err(SecretKeyError::NotHex));
        }
        assert_eq!(
            SecretKey::try_from(&[0; 31][..]),
            Err(SecretKeyError::Length(31))
        );
        assert_eq!(std::format!("{key:?}"), "SecretKey(…)");
    }

    /// Fingerprints must be stable across versions.
    #[test]
    fn fingerprints_are_stable_and_distinct() {
        let fingerprint = |byte| SecretKey::new([byte; 32]).fingerprint();
        assert_eq!(fingerprint(1), 0x420e_cdd2);
        assert_ne!(fingerprint(1), fingerprint(2));
    }
}
