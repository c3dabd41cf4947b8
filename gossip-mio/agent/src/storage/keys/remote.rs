//! The guard on key changes that other members request.
//!
//! A change needs the ticket that this agent issued last. The ticket is random and kept only in
//! memory. Using it, any other key change and a restart each invalidate it, so a delayed or
//! replayed request has no effect.

use gossip_mio::Handle;
use gossip_mio::gossip_core::Encryption;
use serde::{Deserialize, Serialize};

use super::{Change, KeyFile, Keyring};

/// Whether an agent accepts key changes from other members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Consent {
    Given,
    #[default]
    Withheld,
    /// The agent accepts plaintext, so an outsider could forge a request.
    Unprotected,
    /// The key file cannot be loaded, and may differ from the keys in use.
    InvalidFile,
}

impl Consent {
    pub(crate) const fn new(is_enabled: bool, level: Encryption) -> Self {
        match (is_enabled, level) {
            (false, _) => Self::Withheld,
            (true, Encryption::Require) => Self::Given,
            (true, _) => Self::Unprotected,
        }
    }
}

impl KeyFile {
    pub(crate) fn with_consent(self, consent: Consent) -> Self {
        self.keyring().consent = consent;
        self
    }

    /// Applies a change to the file and the node, if the current ticket is among `tickets`.
    pub(crate) fn change_with_ticket(
        &self,
        tickets: &[u64],
        change: &Change,
        handle: &Handle,
    ) -> Result<(), String> {
        let path = self.path();
        // An edit of the file since the last reload invalidates the ticket too.
        self.reload(&path, handle);
        let mut keyring = self.keyring();
        if !keyring.honours(tickets) {
            return keyring.confirm(change);
        }
        keyring.begin_change();
        drop(keyring);
        self.complete_change(&path, change, handle)
    }
}

impl Keyring {
    pub(crate) const fn consent(&self) -> Consent {
        match (self.consent, &self.complaint) {
            (Consent::Given, Some(_)) => Consent::InvalidFile,
            (consent, _) => consent,
        }
    }

    /// The ticket that the next change needs.
    pub(crate) const fn ticket(&self) -> Option<u64> {
        self.ticket
    }

    /// Replaces the ticket. There is none without consent, or during a change, when a coordinator
    /// would judge its step by outdated keys.
    pub(crate) fn issue_ticket(&mut self) {
        let ticket = getrandom::u64().ok();
        self.ticket = ticket.filter(|_| self.consent() == Consent::Given && !self.is_changing);
    }

    /// Whether the current ticket is among `tickets`.
    pub(crate) fn honours(&self, tickets: &[u64]) -> bool {
        self.ticket.is_some_and(|own| tickets.contains(&own))
    }

    /// Invalidates the ticket, and issues none until the change is complete.
    pub(super) const fn begin_change(&mut self) {
        (self.ticket, self.is_changing) = (None, true);
    }

    /// The result of a change without the current ticket. It succeeds only if it is already in
    /// effect, which happens when several agents on a host share one key file.
    pub(crate) fn confirm(&self, change: &Change) -> Result<(), String> {
        let (key, held) = (change.fingerprint()?, self.fingerprints());
        let is_in_effect = match change {
            Change::Add(_) => held.contains(&key),
            Change::Use(_) => held.first() == Some(&key),
            Change::Remove(_) => !held.contains(&key),
            Change::Retain(_) => held == [key],
        };
        match is_in_effect && self.consent() == Consent::Given {
            true => Ok(()),
            false => Err("another key change or a restart intervened".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_ticket_is_valid_while_a_change_waits_for_the_disk() {
        let mut keyring = Keyring {
            consent: Consent::Given,
            ..Keyring::default()
        };
        keyring.issue_ticket();
        let earlier = keyring.ticket().unwrap();
        keyring.begin_change();
        assert!(!keyring.honours(&[earlier]));
        keyring.issue_ticket();
        assert_eq!(keyring.ticket(), None);
    }
}
