//! The setting that controls compression.

/// When a node takes part in the compression of writes to the map and to member state.
///
/// Encryption does not hide lengths, and a compressed length depends on the content. An attacker who
/// can choose some values and observe traffic can use that to guess other values. Only
/// [`On`](Self::On) therefore compresses what the library encrypts.
///
/// A batch is compressed only if its writer, its sender and its receiver all take part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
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
