//! The `[protocol]` section. Its keys have the names of the fields of [`Config`].

use std::time::Duration;

use gossip_mio::gossip_core::{Config, Dissemination, Mode, PhiModel};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Protocol {
    #[serde(with = "time")]
    pub(crate) interval: Duration,
    pub(crate) fanout: u8,
    #[serde(with = "ModeText")]
    mode: Mode,
    #[serde(with = "DisseminationText")]
    dissemination: Dissemination,
    push_fanout: u8,
    push_trees: u8,
    bridges: u8,
    neighbours: u8,
    #[serde(with = "PhiModelText")]
    phi_model: PhiModel,
    phi_suspect: f64,
    phi_convict: f64,
    window: u8,
    min_deviation: f64,
    acceptable_pause: f64,
    #[serde(with = "time")]
    max_clock_skew: Duration,
    #[serde(with = "time")]
    pub(super) remove_after: Duration,
    #[serde(with = "time")]
    gc_grace: Duration,
    #[serde(with = "time")]
    forget_after: Duration,
    max_tombstones: u32,
    #[serde(with = "time")]
    broadcast_ttl: Duration,
    max_map: u32,
    max_state: u32,
    max_members: u32,
    max_datagram: u16,
    safe_datagram: u16,
    event_queue: u16,
    outbox: u16,
    coordinates: bool,
}

impl Default for Protocol {
    fn default() -> Self {
        Self::of(&Config::default())
    }
}

impl Protocol {
    pub(super) fn of(config: &Config) -> Self {
        Self {
            interval: config.interval,
            fanout: config.fanout,
            mode: config.mode,
            dissemination: config.dissemination,
            push_fanout: config.push_fanout,
            push_trees: config.push_trees,
            bridges: config.bridges,
            neighbours: config.neighbours,
            phi_model: config.phi_model,
            phi_suspect: config.phi_suspect,
            phi_convict: config.phi_convict,
            window: config.window,
            min_deviation: config.min_deviation,
            acceptable_pause: config.acceptable_pause,
            max_clock_skew: config.max_clock_skew,
            remove_after: config.remove_after,
            gc_grace: config.gc_grace,
            forget_after: config.forget_after,
            max_tombstones: config.max_tombstones,
            broadcast_ttl: config.broadcast_ttl,
            max_map: config.max_map,
            max_state: config.max_state,
            max_members: config.max_members,
            max_datagram: config.max_datagram,
            safe_datagram: config.safe_datagram,
            event_queue: config.event_queue,
            outbox: config.outbox,
            coordinates: config.coordinates,
        }
    }

    pub(super) fn apply(&self, config: &mut Config) {
        config.interval = self.interval;
        config.fanout = self.fanout;
        config.mode = self.mode;
        config.dissemination = self.dissemination;
        config.push_fanout = self.push_fanout;
        config.push_trees = self.push_trees;
        config.bridges = self.bridges;
        config.neighbours = self.neighbours;
        config.phi_model = self.phi_model;
        config.phi_suspect = self.phi_suspect;
        config.phi_convict = self.phi_convict;
        config.window = self.window;
        config.min_deviation = self.min_deviation;
        config.acceptable_pause = self.acceptable_pause;
        config.max_clock_skew = self.max_clock_skew;
        config.remove_after = self.remove_after;
        config.gc_grace = self.gc_grace;
        config.forget_after = self.forget_after;
        config.max_tombstones = self.max_tombstones;
        config.broadcast_ttl = self.broadcast_ttl;
        config.max_map = self.max_map;
        config.max_state = self.max_state;
        config.max_members = self.max_members;
        config.max_datagram = self.max_datagram;
        config.safe_datagram = self.safe_datagram;
        config.event_queue = self.event_queue;
        config.outbox = self.outbox;
        config.coordinates = self.coordinates;
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Mode", rename_all = "snake_case")]
enum ModeText {
    Push,
    Pull,
    PushPull,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Dissemination", rename_all = "snake_case")]
enum DisseminationText {
    Eager,
    Periodic,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "PhiModel", rename_all = "snake_case")]
enum PhiModelText {
    StudentT,
    Normal,
    Exponential,
}

/// Serialises a duration as text, such as `500ms`.
mod time {
    use std::time::Duration;

    use serde::de::{Deserialize, Deserializer, Error};
    use serde::ser::Serializer;

    use crate::base::parse;

    pub(super) fn serialize<S: Serializer>(time: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&humantime::format_duration(*time))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        parse::duration(&String::deserialize(from)?).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The `Config` fields that are set outside `[protocol]`, or cannot be set in the file.
    const NON_PROTOCOL_FIELDS: [&str; 11] = [
        "cluster",
        "datacenter",
        "bridge",
        "attributes",
        "seeds",
        "seeds_to_come",
        "bootstrap",
        "expect",
        "admit",
        "keys",
        "encryption",
    ];

    #[test]
    fn file_covers_every_config_field() {
        let shown = format!("{:#?}", Config::lan());
        let fields = shown.lines().filter_map(|line| {
            let field = line.strip_prefix("    ")?.split_once(':')?.0;
            (!field.starts_with(' ')).then_some(field)
        });
        let known = toml::Table::try_from(Protocol::default()).unwrap();
        let mut count = 0;
        for field in fields.filter(|field| !NON_PROTOCOL_FIELDS.contains(field)) {
            assert!(known.contains_key(field), "{field} is missing");
            count += 1;
        }
        assert_eq!(count, known.len());
    }

    #[test]
    fn settings_are_applied_to_the_config() {
        let mut config = Config::local();
        Protocol::of(&Config::wan()).apply(&mut config);
        assert_eq!(config, Config::wan());
    }
}
