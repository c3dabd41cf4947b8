//! Selects and formats `tracing` records: the agent's diagnostics and the libraries' own.

use std::fmt::{Debug, Write};

use tracing::field::{Field, Visit};
use tracing::{Event, Metadata};

use super::level::Level;
use crate::output::printable::plain;

/// The target of the agent's diagnostics, which is not shown.
pub(super) const DIAGNOSTIC: &str = "gossip";

/// The target of the store's records.
const STORE: &str = "gossip::store";

/// The messages of the library records for which the agent logs an event or an error of its own.
const REPORTED_AS_EVENTS: &[&str] = &[
    "a member has different settings",
    "a member's clock exceeds max_clock_skew",
    "a message failed",
    "a newer node claims this name",
    "a peer's map does not fit; raise max_map",
    "all other members are unreachable",
    "an older node has this name; stopping",
    "an overloaded member refused a query",
    "cannot resolve a seed; retrying",
    "cleared a suspicion",
    "commit failed; writes are not durable",
    "commits succeed again",
    "discarded stored attributes that do not fit",
    "dropped a pruned map value",
    "joined",
    "kept the previous TLS files",
    "left the cluster",
    "lowered a path MTU",
    "marked a member down",
    "member is up",
    "member lacks a feature in use; upgrade it",
    "member left",
    "member recovered",
    "missed broadcasts",
    "no longer isolated",
    "no seed answered; running alone and retrying",
    "rejected a member; raise max_members",
    "rejected by a member with a full table",
    "reloaded the TLS files",
    "removed a member",
    "restored a path MTU",
    "suspected a member",
    "synced the map",
    "the local clock differs from its peers",
    "the local clock is in sync",
    "the map cannot sync without an unavailable member",
    "the store was not closed cleanly",
    "UDP has recovered",
    "UDP is failing, falling back to TCP",
];

/// Whether the records of a call site are logged at `level`. Most of the libraries' need at least
/// `debug`. Those of other crates never are, because nothing keeps secrets out of them.
pub(super) fn is_enabled(metadata: &Metadata<'_>, level: Level) -> bool {
    let own = Level::from_tracing(*metadata.level());
    let module = metadata.module_path().unwrap_or_default();
    let needed = match module.split("::").next() {
        Some("gossip") => own,
        // No event reports that the advertised address has changed or is lost.
        _ if module == "gossip_net::address_watch" => own,
        // No event reports a disk error that the store works around.
        _ if metadata.target() == STORE && own <= Level::Warn => own,
        Some(name) if name.starts_with("gossip_") => own.max(Level::Debug),
        _ => return false,
    };
    metadata.is_event() && needed <= level
}

/// Formats a record as one line, unless the agent reports the same fact as an event.
pub(super) fn format(event: &Event<'_>) -> Option<String> {
    let mut fields = Fields::default();
    event.record(&mut fields);
    if fields.is_duplicate {
        return None;
    }
    let Fields { message, rest, .. } = fields;
    let text = match event.metadata().target() {
        DIAGNOSTIC => format!("{message}{rest}"),
        target => format!("{target}: {message}{rest}"),
    };
    let prefix = Level::from_tracing(*event.metadata().level()).prefix();
    Some(format!("{prefix}  {}", plain(&text)))
}

#[derive(Default)]
struct Fields {
    message: String,
    rest: String,
    is_duplicate: bool,
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        // The summary of rate-limited records has their message in `record`.
        self.is_duplicate |= field.name() == "record" && REPORTED_AS_EVENTS.contains(&value);
        // The libraries have already escaped quotes in remote text.
        self.record_debug(field, &format_args!("\"{value}\""));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "message" if self.message.is_empty() => {
                self.message = format!("{value:?}");
                self.is_duplicate |= REPORTED_AS_EVENTS.contains(&self.message.as_str());
            }
            // An agent has only one node.
            "node" => {}
            name => {
                let _ = write!(self.rest, " {name}={value:?}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    fn sources(path: &Path) -> String {
        match fs::read_dir(path) {
            Ok(entries) => entries.map(|e| sources(&e.unwrap().path())).collect(),
            Err(_) => fs::read_to_string(path).unwrap_or_default(),
        }
    }

    #[test]
    fn every_hidden_message_exists_in_the_libraries() {
        let core = Path::new(env!("CARGO_MANIFEST_DIR")).join("../gossip-core");
        let folders = ["src", "net/src", "store/src"];
        let text = folders.map(|folder| sources(&core.join(folder))).concat();
        for message in REPORTED_AS_EVENTS {
            assert!(text.contains(&format!("\"{message}\"")), "{message}");
        }
    }
}
