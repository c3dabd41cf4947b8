//! The key routes: list the members' keys, and change this agent's. Responses contain only
//! fingerprints.

use std::collections::{BTreeMap, HashMap};

use gossip_mio::gossip_core::{NodeId, Status, Targets};
use serde::Deserialize;
use serde_json::Value;
use zeroize::Zeroizing;

use super::{Control, fields};
use crate::api::Timed;
use crate::api::admin::{HeldKeys, KeyChoice, KeyHolders, KeyListing, NewKey};
use crate::http::message::Request;
use crate::http::refusal::{Refusal, wrong};
use crate::services::key_changes::KeyReport;
use crate::services::peers::{PEER_QUERY_TIMEOUT, Question};
use crate::services::silence::SilenceCause;
use crate::storage::keys::{Change, Consent};

impl Control {
    /// Lists every key in the cluster, the most widely used first.
    ///
    /// Members are queried on demand. An attribute would avoid the query, but it would have to
    /// track each node's key file, and would go stale when a node loses its keys.
    pub(super) fn keys(&self) -> Result<Timed<KeyListing>, Refusal> {
        let replies = self
            .peers
            .ask(Question::Keys, Targets::All, PEER_QUERY_TIMEOUT);
        let replies = replies.map_err(|e| Refusal::new(503, e))?;
        let own = self.handle.read(|node| node.id());
        let bodies = replies.into_iter().map(|reply| (reply.from, reply.body));
        let bodies: HashMap<NodeId, Value> = bodies
            .chain([(own, self.peers.key_report(Question::Keys))])
            .collect();

        let mut listing = KeyListing::default();
        let mut keys: BTreeMap<String, KeyHolders> = BTreeMap::new();
        let mut reporting = Vec::new();
        for member in self.snapshots(|_| true) {
            let name = member.name.to_string();
            let body = bodies.get(&member.id).unwrap_or(&Value::Null);
            if KeyReport::deserialize(body).is_ok_and(|report| report.consent == Consent::Given) {
                listing.accept_changes.push(name.clone());
            }
            // Embedded nodes report only their keys.
            let Ok(held) = HeldKeys::deserialize(body) else {
                match self.peers.silence(member.id) {
                    Some(SilenceCause::Unsupported) => listing.unsupported.push(name.clone()),
                    Some(SilenceCause::BehindBridges) => listing.behind_bridges.push(name.clone()),
                    None => {}
                }
                match member.status {
                    Status::Up | Status::Suspect => listing.unknown.push(name),
                    Status::Joining => {
                        listing.joining.push(name.clone());
                        listing.unknown.push(name);
                    }
                    Status::Down => listing.down.push(name),
                    Status::Leaving | Status::Left => {}
                }
                continue;
            };
            for (position, fingerprint) in held.keys.into_iter().enumerate() {
                let key = keys.entry(fingerprint).or_default();
                key.held_by.push(name.clone());
                if position == 0 {
                    key.used_by.push(name.clone());
                }
            }
            reporting.push(name);
        }
        for (fingerprint, key) in keys {
            let missing = reporting.iter().filter(|name| !key.held_by.contains(name));
            let missing = missing.cloned().collect();
            listing.keys.push(KeyHolders {
                fingerprint,
                missing,
                ..key
            });
        }
        listing
            .keys
            .sort_by_key(|key| std::cmp::Reverse((key.used_by.len(), key.held_by.len())));
        listing.left = self
            .left_members()
            .iter()
            .map(ToString::to_string)
            .collect();
        Ok(Timed::now(listing))
    }

    /// Edits this agent's key file, and returns the resulting fingerprints.
    pub(super) fn change_keys(
        &self,
        change: &str,
        request: &Request,
    ) -> Result<Timed<HeldKeys>, Refusal> {
        // The parser's message could quote a key.
        let missing = |name| {
            wrong(format!(
                "{name} is missing: send it as a string in a JSON object"
            ))
        };
        let new = || fields::parse::<NewKey>(&request.body).map_err(|_| missing("key"));
        let chosen =
            || fields::parse::<KeyChoice>(&request.body).map_err(|_| missing("fingerprint"));
        let change = match change {
            "add" => Change::Add(Zeroizing::new(new()?.key)),
            "use" => Change::Use(chosen()?.fingerprint),
            "remove" => Change::Remove(chosen()?.fingerprint),
            _ => {
                let sentence = "unknown key operation: use add, use or remove";
                return Err(Refusal::new(404, sentence));
            }
        };
        let file = self.peers.key_file();
        let file = file.ok_or_else(|| {
            Refusal::new(
                409,
                "this agent has no key file: start it with gossip agent --key-file FILE",
            )
        })?;
        let changed = file.change(&change, &self.handle);
        changed.map_err(|e| Refusal::new(409, e))?;
        let keys = file.keyring().fingerprints();
        Ok(Timed::now(HeldKeys { keys }))
    }
}
