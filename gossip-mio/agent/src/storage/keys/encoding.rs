//! The text forms of a key: 64 hexadecimal digits, or base64 as `serf keygen` prints it.

use data_encoding::{BASE64, Encoding, HEXLOWER, HEXLOWER_PERMISSIVE};
use gossip_mio::gossip_core::SecretKey;
use zeroize::Zeroizing;

const KEY_BYTES: usize = 32;

/// The bytes of a key, which a [`SecretKey`] does not reveal.
pub(crate) struct KeyBytes(Zeroizing<[u8; KEY_BYTES]>);

impl KeyBytes {
    /// A random key from the operating system.
    pub(crate) fn generate() -> Result<Self, getrandom::Error> {
        let mut bytes = Zeroizing::new([0; KEY_BYTES]);
        getrandom::fill(bytes.as_mut_slice())?;
        Ok(Self(bytes))
    }

    /// Parses either form. The error never quotes the text.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let expected =
            "expected 64 hexadecimal digits, as `gossip keygen` prints, or 32 bytes in base64";
        // Hexadecimal digits are valid base64 too, but a base64 key ends in padding.
        let is_hex = text.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_hex && text.len() != 2 * KEY_BYTES {
            return Err(format!("{expected}, but found {} digits", text.len()));
        }
        let bytes = match is_hex {
            true => decode(&HEXLOWER_PERMISSIVE, text),
            false => decode(&BASE64, text),
        };
        let bytes = bytes.ok_or(expected)?;
        match bytes.as_slice().try_into() {
            Ok(key) => Ok(Self(Zeroizing::new(key))),
            Err(_) => Err(format!("{expected}, but found {} bytes", bytes.len())),
        }
    }

    pub(crate) fn secret(&self) -> SecretKey {
        SecretKey::new(*self.0)
    }

    /// The hexadecimal form, which every release reads.
    pub(crate) fn digits(&self) -> Zeroizing<String> {
        Zeroizing::new(HEXLOWER.encode(self.0.as_slice()))
    }
}

fn decode(encoding: &Encoding, text: &str) -> Option<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(vec![0; encoding.decode_len(text.len()).ok()?]);
    let length = encoding.decode_mut(text.as_bytes(), &mut bytes).ok()?;
    bytes.truncate(length);
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_32_bytes_in_hexadecimal_or_base64() {
        let digits = "fb".repeat(32);
        let base64 = format!("{}+/s=", "+/v7".repeat(10));
        for text in [&digits, &digits.to_uppercase(), &base64] {
            let key = KeyBytes::parse(text).unwrap();
            assert_eq!(key.secret(), SecretKey::new([0xfb; 32]));
            assert_eq!(*key.digits(), digits);
        }
        for (wrong, ending) in [
            (&digits[1..], "found 63 digits"),
            // As long as a base64 key, with or without its padding.
            (&digits[..44], "found 44 digits"),
            (&digits[..43], "found 43 digits"),
            ("", "found 0 digits"),
            ("+/v7+/v7+/v7+/v7+/v7+w==", "found 16 bytes"),
            (&"+1".repeat(32), "found 48 bytes"),
            (&base64[..43], "in base64"),
            (&"é".repeat(32), "in base64"),
        ] {
            let error = KeyBytes::parse(wrong).err().unwrap();
            assert!(error.ends_with(ending), "{wrong}: {error}");
        }
    }
}
