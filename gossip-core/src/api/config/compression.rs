//! The setting that controls compression.

/// When a node takes part in the compression of writes to the map and to member state.
///
/// Encryption does not hide lengths, and a compressed length depends on the content. An attacker who
/// can choose some values and observe traffic can use that to guess other values. Only
/// [`On`](Self::On) therefore compresses what the library encrypts.
///
/// A batch is compressed only if its writer, its sender and its receiver all take part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Compression {
    /// [`Plaintext`](Self::Plaintext) on an adapter's built-in transports. [`Off`](Self::Off) on a
    /// custom transport or in your own event loop, which may encrypt without the node's knowledge.
    #[default]
    Auto,
    /// If the node starts without keys and TLS. It stops compressing when it is given a key.
    Plaintext,
    /// Always, even with keys or TLS.
    On,
    /// Never.
    Off,
}

impl super::Config {
    /// Whether a node that starts with these settings takes part in compression (rule W12a).
    pub(crate) const fn allows_compression(&self) -> bool {
        match self.compression {
            // At any encryption level, because the level can rise at run time.
            #[cfg(feature = "encryption")]
            Compression::Plaintext if !self.keys.is_empty() => false,
            Compression::Plaintext | Compression::On => true,
            Compression::Auto | Compression::Off => false,
        }
    }
}
