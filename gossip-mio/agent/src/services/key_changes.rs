//! A member's part in a cluster-wide key change, and the messages that it exchanges with the
//! coordinator in `control::rotation`.

use gossip_mio::Handle;
use gossip_mio::gossip_core::{Member, Node, Status};
use serde::{Deserialize, Serialize};

use crate::storage::keys::{Change, Consent, Keyring};

/// A member's keys, and its readiness to change them.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct KeyReport {
    /// The fingerprints, primary key first.
    pub(crate) keys: Vec<String>,
    pub(crate) consent: Consent,
    pub(crate) ticket: Option<u64>,
    /// The [`live_hash`] of the member's view.
    pub(crate) live: u64,
}

impl KeyReport {
    pub(crate) fn new(keyring: Option<&Keyring>, handle: &Handle) -> Self {
        Self {
            keys: keyring.map(Keyring::fingerprints).unwrap_or_default(),
            consent: keyring.map(Keyring::consent).unwrap_or_default(),
            ticket: keyring.and_then(Keyring::ticket),
            live: handle.read(live_hash),
        }
    }
}

/// A request to the members that issued these tickets.
#[derive(Serialize, Deserialize)]
pub(crate) struct ChangeRequest {
    pub(crate) tickets: Vec<u64>,
    pub(crate) change: Change,
}

/// The answer to a [`ChangeRequest`]. It is `Ok` once the change is on disk and in effect.
pub(crate) type ChangeResult = Result<(), String>;

/// Whether a key change needs this member's participation.
pub(crate) fn must_confirm(member: &Member<'_>) -> bool {
    matches!(
        member.status(),
        Status::Joining | Status::Up | Status::Suspect
    )
}

/// A hash of the set of members that must confirm. Ids are hashes themselves.
pub(crate) fn live_hash(node: &Node) -> u64 {
    let live = node.members().filter(must_confirm);
    live.fold(0, |hash, member| hash ^ member.id().as_u64())
}

/// What a change has done, for the log. It never contains a key.
pub(crate) fn describe(change: &Change) -> String {
    let key = change.fingerprint().unwrap_or_default();
    match change {
        Change::Add(_) => format!("installed key {key}"),
        Change::Use(_) => format!("switched to key {key}"),
        Change::Remove(_) => format!("removed key {key}"),
        Change::Retain(_) => format!("removed all keys except {key}"),
    }
}
