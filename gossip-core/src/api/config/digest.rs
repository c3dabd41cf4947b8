//! A digest of the settings that must match on all nodes.

use core::fmt;
use core::hash::Hasher;

use siphasher::sip::SipHasher24;

use super::{Config, DEFAULT_SAFE_DATAGRAM, Mode};
use crate::base::time::nanos;

/// A digest of settings that must match on all nodes; [`Config`] lists them. Members with different
/// digests are configured differently. The cluster name and the keys are not included, because
/// nodes that differ in those cannot communicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SettingsDigest(u32);

impl Default for SettingsDigest {
    /// The digest of the default settings.
    fn default() -> Self {
        Self::of(&Config::default())
    }
}

impl SettingsDigest {
    pub(crate) fn of(config: &Config) -> Self {
        let mode = match config.mode {
            Mode::Push => 0,
            Mode::Pull => 1,
            Mode::PushPull => 2,
        };
        // A lower `safe_datagram` shortens the vote list, and a node uses its own limit to decide
        // whether a peer's list is full.
        let fill = config.safe_datagram.min(DEFAULT_SAFE_DATAGRAM);
        let shortfall = config
            .max_datagram
            .min(DEFAULT_SAFE_DATAGRAM)
            .saturating_sub(fill);
        let numbers = [
            u64::from(config.bridges),
            nanos(config.interval),
            mode,
            u64::from(config.neighbours),
            nanos(config.remove_after),
            u64::from(config.max_map),
            u64::from(config.max_datagram) | u64::from(shortfall) << 16,
            u64::from(config.max_state),
        ];
        let mut bytes = [0; 64];
        for (chunk, number) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(numbers) {
            *chunk = number.to_le_bytes();
        }
        let [a, b, c, d, ..] = SipHasher24::new().hash(&bytes).to_le_bytes();
        Self(u32::from_le_bytes([a, b, c, d]))
    }

    /// The digest of `max_members` and `admit`. They are not part of [`Self::of`], whose value is
    /// a wire contract.
    pub(crate) fn of_membership(config: &Config) -> Self {
        let mut hasher = SipHasher24::new();
        hasher.write(&u64::from(config.max_members).to_le_bytes());
        config.admit.write_canonical(&mut hasher);
        let [a, b, c, d, ..] = hasher.finish().to_le_bytes();
        Self(u32::from_le_bytes([a, b, c, d]))
    }

    pub(crate) const fn to_bytes(self) -> [u8; 4] {
        self.0.to_le_bytes()
    }

    pub(crate) const fn from_bytes(bytes: [u8; 4]) -> Self {
        Self(u32::from_le_bytes(bytes))
    }
}

impl fmt::Display for SettingsDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::time::Duration;

    #[test]
    fn digest_covers_exactly_the_shared_settings() {
        let digest = |change: fn(&mut Config)| {
            let mut config = Config::lan();
            change(&mut config);
            SettingsDigest::of(&config)
        };
        let same = digest(|_| ());
        let changes: [fn(&mut Config); 9] = [
            |config| config.bridges = 2,
            |config| config.interval = Duration::from_secs(2),
            |config| config.mode = Mode::Pull,
            |config| config.neighbours = 4,
            |config| config.remove_after = Duration::from_mins(1),
            |config| config.max_map = 5000,
            |config| config.max_datagram = 600,
            |config| config.max_state = 300,
            |config| config.safe_datagram = 512,
        ];
        for change in changes {
            assert_ne!(digest(change), same);
        }
        assert_eq!(digest(|config| config.fanout = 5), same);
        assert_eq!(
            digest(|config| config.seeds = [([127, 0, 0, 1], 1).into()].into()),
            same
        );
    }
}
