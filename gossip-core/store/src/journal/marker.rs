//! The record in the tree that says whether the journal is in use (rule K8).
//!
//! It takes the place of the node's `Format` record, and begins with format 4. A node that is given
//! the tree alone therefore refuses it instead of dropping the frames.

use super::frame::Epoch;

/// The key of the `Format` record.
pub(super) const KEY: &[u8] = &[0];

const JOURNAL_FORMAT: u8 = 4;

/// The marker for an epoch, which wraps the node's record if there is one.
pub(super) fn wrap(epoch: Epoch, record: Option<&[u8]>) -> Vec<u8> {
    [&[JOURNAL_FORMAT], &epoch.0[..], record.unwrap_or_default()].concat()
}

/// Splits a stored value into the epoch, if it is a marker, and the node's record.
pub(super) fn unwrap(stored: Option<&[u8]>) -> (Option<Epoch>, Option<&[u8]>) {
    let marker = stored.and_then(|it| it.strip_prefix(&[JOURNAL_FORMAT])?.split_first_chunk());
    match marker {
        Some((epoch, [])) => (Some(Epoch(*epoch)), None),
        Some((epoch, record)) => (Some(Epoch(*epoch)), Some(record)),
        None => (None, stored),
    }
}
