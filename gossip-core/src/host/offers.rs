//! The attributes by which a node offers the topics that it serves.
//!
//! # Invariants
//!
//! - An offer exists while its topic has a [`Server`](super::Server). A store never restores one.
//! - Its weight is 0 until the node is ready, so that it owns no key with an incomplete map.

use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::state::State;
use crate::adapter::placement::OFFER_PREFIX;
use crate::adapter::write_error::WriteError;
use crate::api::command::Command;
use crate::base::key_value::{Key, Value};
use crate::base::time::Instant;
use crate::node::{Node, Readiness};

#[derive(Debug, Default)]
pub(super) struct Offers {
    by_attribute: BTreeMap<Key, Offer>,
    /// Whether an offer waits for the node to become ready.
    is_withheld: bool,
}

#[derive(Clone, Copy, Debug)]
struct Offer {
    servers: usize,
    weight: u8,
}

/// Removes the offers of an earlier process, before the node sends anything.
pub(super) fn remove_restored(node: &mut Node) {
    let attributes = node.member(node.id()).map(|own| own.attributes());
    let offers = attributes
        .into_iter()
        .flatten()
        .filter(|(key, _)| key.starts_with(OFFER_PREFIX));
    let keys: Vec<Key> = offers.filter_map(|(key, _)| Key::new(key).ok()).collect();
    for key in keys {
        // A new node accepts every removal.
        let _ = node.handle_command(Instant::ORIGIN, Command::Unset { key });
    }
}

impl State {
    /// Counts one more server for an offer. The first one advertises it.
    pub(super) fn add_offer(&mut self, attribute: &Key) -> Result<(), WriteError> {
        if let Some(offer) = self.offers.by_attribute.get_mut(attribute) {
            offer.servers = offer.servers.saturating_add(1);
            return Ok(());
        }
        let offer = Offer {
            servers: 1,
            weight: 1,
        };
        self.advertise(attribute, offer.weight)?;
        self.offers.by_attribute.insert(attribute.clone(), offer);
        Ok(())
    }

    pub(super) fn set_offer_weight(
        &mut self,
        attribute: &Key,
        weight: u8,
    ) -> Result<(), WriteError> {
        self.advertise(attribute, weight)?;
        if let Some(offer) = self.offers.by_attribute.get_mut(attribute) {
            offer.weight = weight;
        }
        Ok(())
    }

    /// Counts one server less. The last one withdraws the offer.
    pub(super) fn remove_offer(&mut self, attribute: &Key) {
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

    /// Gives the offers their weights once the node is ready.
    pub(super) fn release_offers(&mut self) {
        if !self.offers.is_withheld || self.node.readiness() != Readiness::Ready {
            return;
        }
        self.offers.is_withheld = false;
        for (attribute, offer) in self.offers.by_attribute.clone() {
            // The value keeps its length, so only a node that has stopped refuses it.
            let _ = self.advertise(&attribute, offer.weight);
        }
    }

    fn advertise(&mut self, attribute: &Key, weight: u8) -> Result<(), WriteError> {
        let mut text = weight.to_string();
        if self.node.readiness() != Readiness::Ready {
            self.offers.is_withheld = true;
            text = "0".repeat(text.len());
        }
        let (key, value) = (attribute.clone(), Value::new(text)?);
        Ok(self.command(Command::Set { key, value })?)
    }
}
