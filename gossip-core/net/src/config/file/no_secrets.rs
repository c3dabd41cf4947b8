//! Replaces `secrets` in a build that cannot encrypt, which refuses those settings.

use gossip_core::Config;
use serde::de::{Error, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize};

const UNSUPPORTED: &str = "this build cannot encrypt: enable the `encryption` feature";

/// This build has no encryption levels.
pub(super) type Level = ();

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Keys([(); 0]);

impl Keys {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<'de> Deserialize<'de> for Keys {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(D::Error::custom(UNSUPPORTED))
    }
}

pub(super) fn level<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Level>, D::Error> {
    match Option::<IgnoredAny>::deserialize(from)? {
        Some(_) => Err(D::Error::custom(UNSUPPORTED)),
        None => Ok(None),
    }
}

pub(super) const fn of(_: &Config) -> (Keys, Option<Level>) {
    (Keys([]), None)
}

pub(super) const fn check(_: &Keys, _: Option<Level>) -> Result<(), &'static str> {
    Ok(())
}
