//! XChaCha20-Poly1305, in two implementations that produce the same bytes.
//!
//! The portable one builds for every target. The `fast-encryption` feature selects the assembly of
//! `ring` on the targets that have it.

pub(super) const NONCE_BYTES: usize = 24;
pub(super) const TAG_BYTES: usize = 16;

type Nonce = [u8; NONCE_BYTES];
type Tag = [u8; TAG_BYTES];

#[cfg(not(all(
    feature = "fast-encryption",
    any(target_arch = "x86_64", target_arch = "aarch64")
)))]
pub(super) use portable::{decrypt, encrypt};
#[cfg(all(
    feature = "fast-encryption",
    any(target_arch = "x86_64", target_arch = "aarch64")
))]
pub(super) use vectorised::{decrypt, encrypt};

#[cfg_attr(
    feature = "fast-encryption",
    allow(dead_code, reason = "other targets and the tests use it")
)]
mod portable {
    use chacha20poly1305::XChaCha20Poly1305;
    use chacha20poly1305::aead::{AeadInOut, KeyInit};

    use super::{Nonce, Tag};
    use crate::api::config::secret::SecretKey;

    /// Encrypts `text` in place, and authenticates it together with `header`.
    pub(crate) fn encrypt(
        key: &SecretKey,
        nonce: &Nonce,
        header: &[u8],
        text: &mut [u8],
    ) -> Option<Tag> {
        let cipher = XChaCha20Poly1305::new(key.bytes().into());
        let tag = cipher.encrypt_inout_detached(nonce.into(), header, text.into());
        tag.ok().map(Into::into)
    }

    /// Decrypts `text` in place. Returns whether it is authentic; if not, `text` is unspecified.
    pub(crate) fn decrypt(
        key: &SecretKey,
        nonce: &Nonce,
        header: &[u8],
        text: &mut [u8],
        tag: &Tag,
    ) -> bool {
        let cipher = XChaCha20Poly1305::new(key.bytes().into());
        let result = cipher.decrypt_inout_detached(nonce.into(), header, text.into(), tag.into());
        result.is_ok()
    }
}

#[cfg(all(
    feature = "fast-encryption",
    any(target_arch = "x86_64", target_arch = "aarch64")
))]
mod vectorised {
    use chacha20::{R20, hchacha};
    use ring::aead::{self, Aad, CHACHA20_POLY1305, LessSafeKey, UnboundKey};

    use super::{Nonce, Tag};
    use crate::api::config::secret::SecretKey;

    /// Reduces the extended nonce to the key and nonce of RFC 8439. `ring` does not zero its key,
    /// but that key protects only one datagram.
    fn derive(key: &SecretKey, nonce: &Nonce) -> Option<(LessSafeKey, aead::Nonce)> {
        let [prefix @ .., a, b, c, d, e, f, g, h] = *nonce;
        let subkey = hchacha::<R20>(key.bytes().into(), &prefix.into());
        let subkey = UnboundKey::new(&CHACHA20_POLY1305, &subkey).ok()?;
        let nonce = aead::Nonce::assume_unique_for_key([0, 0, 0, 0, a, b, c, d, e, f, g, h]);
        Some((LessSafeKey::new(subkey), nonce))
    }

    pub(crate) fn encrypt(
        key: &SecretKey,
        nonce: &Nonce,
        header: &[u8],
        text: &mut [u8],
    ) -> Option<Tag> {
        let (key, nonce) = derive(key, nonce)?;
        let tag = key.seal_in_place_separate_tag(nonce, Aad::from(header), text);
        tag.ok()?.as_ref().try_into().ok()
    }

    pub(crate) fn decrypt(
        key: &SecretKey,
        nonce: &Nonce,
        header: &[u8],
        text: &mut [u8],
        tag: &Tag,
    ) -> bool {
        derive(key, nonce).is_some_and(|(key, nonce)| {
            let (header, tag) = (Aad::from(header), aead::Tag::from(*tag));
            (key.open_in_place_separate_tag(nonce, header, tag, text, 0..)).is_ok()
        })
    }

    #[cfg(test)]
    mod tests {
        use rand_chacha::ChaCha8Rng;
        use rand_core::{Rng, SeedableRng};

        use super::super::portable;
        use super::*;

        #[test]
        #[ignore = "long"]
        fn both_implementations_agree_at_every_length() {
            let mut rng = ChaCha8Rng::seed_from_u64(1);
            for len in (0..=1400).chain([9000, 65_000]) {
                let (mut key, mut nonce, mut plain) = ([0; 32], [0; 24], std::vec![0; len]);
                for bytes in [&mut key[..], &mut nonce, &mut plain] {
                    rng.fill_bytes(bytes);
                }
                let key = SecretKey::new(key);
                let (mut fast, mut slow) = (plain.clone(), plain.clone());
                let tag = encrypt(&key, &nonce, b"header", &mut fast).unwrap();
                let expected = portable::encrypt(&key, &nonce, b"header", &mut slow);
                assert_eq!((&fast, Some(tag)), (&slow, expected), "{len} bytes");
                assert!(!decrypt(&key, &nonce, b"other", &mut fast.clone(), &tag));
                assert!(!portable::decrypt(
                    &key,
                    &nonce,
                    b"other",
                    &mut slow.clone(),
                    &tag
                ));
                assert!(decrypt(&key, &nonce, b"header", &mut fast, &tag));
                assert!(portable::decrypt(&key, &nonce, b"header", &mut slow, &tag));
                assert_eq!((&fast, &slow), (&plain, &plain));
            }
        }
    }
}
