//! The secret keys and the encryption level. No message quotes the input.

use gossip_core::{Config, Encryption, SecretKey};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::value::read;

/// The text that is written in place of a secret key. It is not a valid key, so the output cannot
/// be read back as a configuration without encryption.
const REDACTED_KEY: &str = "<redacted>";

const KEYS_FORM: &str = "a list in brackets of keys of 64 hexadecimal digits, as `openssl rand -hex 32` prints; for no encryption, omit the setting";

pub(super) type Level = Encryption;

#[derive(Clone, Debug, Default)]
pub(super) struct Keys(pub(super) Vec<SecretKey>);

impl Keys {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Serialize for Keys {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.0.iter().map(|_| REDACTED_KEY))
    }
}

impl<'de> Deserialize<'de> for Keys {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        // An empty list usually comes from a secret that was not provided.
        let texts = read(from, KEYS_FORM, |texts: Vec<String>| {
            (!texts.is_empty()).then_some(texts)
        })?;
        if texts.iter().any(|text| text == REDACTED_KEY) {
            return Err(D::Error::custom(
                "the keys were redacted when this configuration was written: put them back",
            ));
        }
        let keys: Result<_, _> = texts.iter().map(|text| text.parse()).collect();
        keys.map(Self)
            .map_err(|_| D::Error::custom(format_args!("expected {KEYS_FORM}")))
    }
}

pub(super) fn level<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Level>, D::Error> {
    read(from, "\"accept\", \"prefer\" or \"require\"", Some)
}

/// Omits the default level unless there are keys, so that the result passes [`check`].
pub(super) fn of(config: &Config) -> (Keys, Option<Level>) {
    let has_level = !config.keys.is_empty() || config.encryption != Encryption::default();
    let level = has_level.then_some(config.encryption);
    (Keys(config.keys.clone()), level)
}

pub(super) fn check(keys: &Keys, level: Option<Level>) -> Result<(), &'static str> {
    if level == Some(Encryption::Require) && keys.is_empty() {
        return Err(
            "encryption is required, but there are no keys: set `keys`, or omit `encryption`",
        );
    }
    Ok(())
}
