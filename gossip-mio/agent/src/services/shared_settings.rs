//! The settings that must match on all nodes. The protocol carries only their digest, so agents
//! exchange the values to name a difference.

use gossip_mio::Handle;
use gossip_mio::gossip_core::{Admission, Config, Name, NodeId};
use serde_json::{Value, json};

use crate::base::duration::format_duration;

/// The values by config key.
pub(crate) fn of(config: &Config) -> Value {
    json!({
        "interval": format_duration(config.interval),
        "mode": config.mode,
        "bridges": config.bridges,
        "neighbours": config.neighbours,
        "remove_after": format_duration(config.remove_after),
        "max_map": config.max_map,
        "max_state": config.max_state,
        "max_members": config.max_members,
        "max_datagram": config.max_datagram,
        // It has to match only below its default.
        "safe_datagram": config.safe_datagram.min(Config::lan().safe_datagram),
        "admit": admission_digest(&config.admit),
    })
}

/// Updates the values from [`of`] with the one that a reload can change.
pub(crate) fn current(mut values: Value, handle: &Handle) -> Value {
    if let Some(admit) = values.get_mut("admit") {
        *admit = handle
            .read(|node| admission_digest(node.admission()))
            .into();
    }
    values
}

/// Stands in for the admission list, which may not fit an answer. It chains the hash behind node
/// ids, which is the same in every build.
fn admission_digest(admit: &Admission) -> Option<String> {
    let names = admit.names().map(|name| NodeId::of(name).to_string());
    let ranges = admit.ranges().iter().map(ToString::to_string);
    names.chain(ranges).try_fold(String::new(), |digest, item| {
        Some(NodeId::of(&Name::new(&format!("{digest}{item}")).ok()?).to_string())
    })
}

/// Describes each setting for which another agent reports a different value.
pub(crate) fn differences(ours: &Value, theirs: &Value) -> Vec<String> {
    let text = crate::settings::rule::field_text;
    let ours = ours.as_object().into_iter().flatten();
    let described = ours.filter_map(|(key, here)| {
        let there = theirs.get(key).filter(|there| *there != here)?;
        Some(match key.as_str() {
            "admit" => key.clone(),
            _ => format!("{key} is {}, here {}", text(there), text(here)),
        })
    });
    described.collect()
}
