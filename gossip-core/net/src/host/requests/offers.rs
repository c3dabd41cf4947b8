//! The attributes by which a node offers the topics that it serves.
//!
//! # Invariants
//!
//! - An offer exists while its topic has a [`Server`](crate::Server). A store never restores one.
//! - Its weight is 0 while the node is not ready, so that it owns no key with an incomplete map.

use std::collections::BTreeMap;

use gossip_core::hosting::{HostedRequests, OFFER_PREFIX};
use gossip_core::{Command, CommandError, Instant, Key, Node, Readiness, Value};

use crate::api::write_error::WriteError;
use crate::host::state::State;

#[derive(Debug, Default)]
pub(crate) struct Offers {
    by_attribute: BTreeMap<Key, Offer>,
    /// Whether the offers are advertised with their weights.
    is_released: bool,
}

#[derive(Clone, Copy, Debug)]
struct Offer {
    /// Zero if only the weight has been set.
    servers: usize,
    weight: u8,
}

const UNSERVED: Offer = Offer {
    servers: 0,
    weight: 1,
};

/// Withdraws the offers of an earlier process, before the node sends anything.
pub(crate) fn withdraw_restored(node: &mut Node) {
    let attributes = node.member(node.id()).map(|own| own.attributes());
    let offers = attributes
        .into_iter()
        .flatten()
        .filter(|(key, _)| key.starts_with(OFFER_PREFIX));
    let keys: Vec<Key> = offers.filter_map(|(key, _)| Key::new(key).ok()).collect();
    for key in keys {
        if let Some(Ok(topic)) = key.as_str().strip_prefix(OFFER_PREFIX).map(Key::new) {
            node.withdraw_topic(Instant::ORIGIN, topic);
        }
        // A new node accepts every removal.
        let _ = node.handle_command(Instant::ORIGIN, Command::Unset { key });
    }
}

/// Refuses a command of the application that changes an offer.
pub(crate) fn check_command(command: &Command) -> Result<(), CommandError> {
    let is_offer = |key: &Key| key.as_str().starts_with(OFFER_PREFIX);
    let changes_offer = match command {
        Command::Set { key, .. } | Command::Unset { key } => is_offer(key),
        Command::SetMany { changes } => changes.iter().any(|(key, _)| is_offer(key)),
        _ => false,
    };
    if changes_offer {
        return Err(CommandError::ReservedAttribute);
    }
    Ok(())
}

impl State {
    /// Counts one more server for an offer, and advertises it.
    pub(crate) fn add_offer(&mut self, attribute: &Key) -> Result<(), WriteError> {
        let offer = self.offers.by_attribute.get(attribute);
        let mut offer = offer.copied().unwrap_or(UNSERVED);
        offer.servers = offer.servers.saturating_add(1);
        self.release_offers();
        self.advertise(attribute, offer.weight)?;
        self.offers.by_attribute.insert(attribute.clone(), offer);
        Ok(())
    }

    /// Sets the weight of an offer, or of the one that the first server will make.
    pub(crate) fn set_offer_weight(
        &mut self,
        attribute: &Key,
        weight: u8,
    ) -> Result<(), WriteError> {
        if !self.is_running() {
            return Err(CommandError::Stopped.into());
        }
        let offer = self.offers.by_attribute.get(attribute);
        let mut offer = offer.copied().unwrap_or(UNSERVED);
        if offer.servers > 0 {
            self.advertise(attribute, weight)?;
        }
        offer.weight = weight;
        self.offers.by_attribute.insert(attribute.clone(), offer);
        Ok(())
    }

    /// Counts one server less. The last one withdraws the offer.
    pub(crate) fn remove_offer(&mut self, attribute: &Key) {
        let Some(offer) = self.offers.by_attribute.get_mut(attribute) else {
            return;
        };
        offer.servers = offer.servers.saturating_sub(1);
        if offer.servers == 0 {
            self.offers.by_attribute.remove(attribute);
            let key = attribute.clone();
            // Only a node that is leaving or has stopped refuses this, and it is in no ring.
            let _ = self.command(Command::Unset { key });
        }
    }

    /// Follows the node's readiness, in each turn of the event loop.
    pub(crate) fn review_offers(&mut self) {
        if !self.offers.by_attribute.is_empty() {
            self.release_offers();
        }
    }

    /// Gives the offers their weights if the node has become ready, or takes them away.
    fn release_offers(&mut self) {
        let is_ready = self.node.readiness() == Readiness::Ready;
        if self.offers.is_released == is_ready {
            return;
        }
        self.offers.is_released = is_ready;
        for (attribute, offer) in self.offers.by_attribute.clone() {
            if offer.servers > 0 {
                // The value keeps its length, so only a node that is leaving or has stopped refuses it.
                let _ = self.advertise(&attribute, offer.weight);
            }
        }
    }

    fn advertise(&mut self, attribute: &Key, weight: u8) -> Result<(), WriteError> {
        let mut text = weight.to_string();
        if !self.offers.is_released {
            text = "0".repeat(text.len());
        }
        let (key, value) = (attribute.clone(), Value::new(text)?);
        Ok(self.command(Command::Set { key, value })?)
    }
}
