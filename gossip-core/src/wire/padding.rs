//! Padding, which gives the datagrams of a burst equal lengths (rule W11).
//!
//! It is a run of [`Message::Padding`](super::message::Message::Padding) bytes between the sender
//! and the message, because the end of a body delimits its last field.

/// The encoding of one byte of padding.
pub(super) const PADDING: u8 = 18;

/// Splits the padding off the bytes that follow the sender, and returns its length.
pub(super) fn strip(bytes: &[u8]) -> (usize, &[u8]) {
    let mut rest = bytes;
    // Whole words first, because padding is often hundreds of bytes long.
    while let Some((word, after)) = rest.split_first_chunk()
        && *word == [PADDING; 16]
    {
        rest = after;
    }
    while let [PADDING, after @ ..] = rest {
        rest = after;
    }
    (bytes.len().saturating_sub(rest.len()), rest)
}

/// Moves the message in the first `len` bytes of `buffer` to its end, and pads the start.
#[cfg(feature = "std")]
pub(crate) fn pad(buffer: &mut [u8], len: usize) -> Option<()> {
    let padding = buffer.len().checked_sub(len)?;
    buffer.copy_within(..len, padding);
    buffer.get_mut(..padding)?.fill(PADDING);
    Some(())
}
