//! The key routes: list the members' keys, and change this agent's. Responses contain only
//! fingerprints.

use std::collections::{BTreeMap, HashMap};

use gossip_mio::gossip_core::{Name, NodeId, Status, Targets};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::Control;
use super::router::object;
use crate::http::message::Request;
use crate::http::refusal::{Refusal, wrong};
use crate::output::json::timed;
use crate::services::peers::{PEER_QUERY_TIMEOUT, Question};
use crate::storage::keys::{Change, Consent};

/// The members that use or accept a key.
#[derive(Default)]
struct Holders<'a> {
    using: Vec<&'a Name>,
    holding: Vec<&'a Name>,
}

impl Control {
    /// Lists every key in the cluster, the most widely used first.
    ///
    /// Members are queried on demand. An attribute would avoid the query, but it would have to
    /// track each node's key file, and would go stale when a node loses its keys.
    pub(super) fn keys(&self) -> Result<Value, Refusal> {
        let replies = self
            .peers
            .ask(Question::Keys, Targets::All, PEER_QUERY_TIMEOUT);
        let replies = replies.map_err(|e| Refusal::new(503, e))?;
        let own = self.handle.read(|node| node.id());
        let bodies = replies.into_iter().map(|reply| (reply.from, reply.body));
        let bodies: HashMap<NodeId, Value> = bodies
            .chain([(own, self.peers.key_report(Question::Keys))])
            .collect();

        let members = self.snapshots(|_| true);
        let mut keys: BTreeMap<String, Holders<'_>> = BTreeMap::new();
        let (mut reporting, mut unknown, mut down) = (Vec::new(), Vec::new(), Vec::new());
        let mut accepting = Vec::new();
        for member in &members {
            let consent = bodies.get(&member.id).and_then(|body| body.get("consent"));
            if consent == Some(&json!(Consent::Given)) {
                accepting.push(&member.name);
            }
            let held = bodies.get(&member.id).and_then(|body| body.get("keys"));
            let Some(held) = held.and_then(Value::as_array) else {
                match member.status {
                    Status::Up | Status::Suspect => unknown.push(&member.name),
                    Status::Down => down.push(&member.name),
                    Status::Joining | Status::Leaving | Status::Left => {}
                }
                continue;
            };
            for (position, fingerprint) in held.iter().filter_map(Value::as_str).enumerate() {
                let key = keys.entry(fingerprint.to_owned()).or_default();
                key.holding.push(&member.name);
                if position == 0 {
                    key.using.push(&member.name);
                }
            }
            reporting.push(&member.name);
        }
        let mut keys: Vec<_> = keys.into_iter().collect();
        keys.sort_by_key(|(_, key)| std::cmp::Reverse((key.using.len(), key.holding.len())));
        let form = |(fingerprint, key): (String, Holders<'_>)| {
            let lacks = |name: &&&Name| !key.holding.contains(name);
            let missing: Vec<_> = reporting.iter().filter(lacks).collect();
            json!({
                "fingerprint": fingerprint,
                "used_by": key.using,
                "held_by": key.holding,
                "missing": missing,
            })
        };
        let keys: Vec<_> = keys.into_iter().map(form).collect();
        Ok(timed(
            json!({ "keys": keys, "unknown": unknown, "down": down, "left": self.left_members(), "accept_changes": accepting }),
        ))
    }

    /// Edits this agent's key file, and returns the resulting fingerprints.
    pub(super) fn change_keys(&self, change: &str, request: &Request) -> Result<Value, Refusal> {
        let mut form = object(&request.body)?;
        let mut field = |name: &str| match form.remove(name) {
            Some(Value::String(text)) => Ok(text),
            _ => Err(wrong(format!("{name} is missing: send it as a string"))),
        };
        let change = match change {
            "add" => Change::Add(Zeroizing::new(field("key")?)),
            "use" => Change::Use(field("fingerprint")?),
            "remove" => Change::Remove(field("fingerprint")?),
            _ => {
                let sentence = "unknown key operation: use add, use or remove";
                return Err(Refusal::new(404, sentence));
            }
        };
        let file = self.peers.key_file();
        let mut file = file.ok_or_else(|| {
            Refusal::new(
                409,
                "this agent has no key file: start it with gossip agent --key-file FILE",
            )
        })?;
        let changed = file.change(&change, &self.handle);
        drop(file);
        changed.map_err(|e| Refusal::new(409, e))?;
        Ok(timed(self.peers.keys()))
    }
}
