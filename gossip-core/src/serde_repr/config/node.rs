//! The fields of the core's [`Config`].

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::secrets::{self, Keys, Level};
use super::value::{
    choice, duration, list, name, plain, some_choice, some_size, table, table_like, timeout,
    with_key, write_duration, write_timeout,
};
use crate::api::config::preset::Preset;
use crate::api::config::{AddressRange, Admission, Config, Dissemination, Mode, PhiModel};
use crate::base::identity::Name;
use crate::base::key_value::{Key, Value};

/// Declares the tuning fields once, for the `protocol` table and for the flat form of [`Config`].
/// `#[serde(flatten)]` would hide their keys from error messages.
macro_rules! tuning_fields {
    ($($(#[cfg($when:meta)])? $field:ident: $type:ty as $read:literal $(and $write:literal)?,)*) => {
        /// The `protocol` table: overrides of the tuning fields of [`Config`].
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        #[non_exhaustive]
        pub struct ProtocolTable {
            $(
                #[doc = concat!("Overrides [`Config::", stringify!($field), "`].")]
                $(#[cfg($when)])?
                #[serde(deserialize_with = $read $(, serialize_with = $write)?)]
                pub $field: Option<$type>,
            )*
        }

        impl ProtocolTable {
            /// The table with every value of `config`.
            #[must_use]
            pub const fn of(config: &Config) -> Self {
                Self { $($(#[cfg($when)])? $field: Some(config.$field),)* }
            }

            fn assign(&self, config: &mut Config) {
                $($(#[cfg($when)])? {
                    config.$field = self.$field.unwrap_or(config.$field);
                })*
            }
        }

        /// The form of [`Config`], whose keys are its field names.
        #[derive(Default, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields, expecting = "a table of settings")]
        struct Fields {
            #[serde(deserialize_with = "choice", skip_serializing)]
            preset: Preset,
            #[serde(deserialize_with = "plain")]
            cluster: String,
            #[serde(deserialize_with = "name")]
            datacenter: Option<Name>,
            #[serde(deserialize_with = "plain")]
            bridge: bool,
            #[serde(deserialize_with = "plain")]
            seeds: Vec<SocketAddr>,
            #[serde(deserialize_with = "plain")]
            seeds_to_come: bool,
            #[serde(deserialize_with = "plain")]
            bootstrap: bool,
            #[serde(deserialize_with = "plain")]
            expect: u16,
            #[serde(deserialize_with = "table")]
            attributes: BTreeMap<Key, Value>,
            admit: Admission,
            #[serde(skip_serializing_if = "Keys::is_empty")]
            keys: Keys,
            #[serde(deserialize_with = "secrets::level", skip_serializing_if = "Option::is_none")]
            encryption: Option<Level>,
            $(
                $(#[cfg($when)])?
                #[serde(deserialize_with = $read $(, serialize_with = $write)?)]
                $field: Option<$type>,
            )*
        }

        impl Fields {
            fn of(config: &Config) -> Self {
                let (keys, encryption) = secrets::of(config);
                Self {
                    preset: Preset::default(),
                    cluster: config.cluster.clone(),
                    datacenter: config.datacenter.clone(),
                    bridge: config.bridge,
                    seeds: config.seeds.clone(),
                    seeds_to_come: config.seeds_to_come,
                    bootstrap: config.bootstrap,
                    expect: config.expect,
                    attributes: config.attributes.iter().cloned().collect(),
                    admit: config.admit.clone(),
                    keys,
                    encryption,
                    $($(#[cfg($when)])? $field: Some(config.$field),)*
                }
            }

            fn into_config(self) -> Config {
                let preset = self.preset.config();
                // If a field is missing here, add it to the call of `tuning_fields!`.
                let mut config = Config {
                    cluster: self.cluster,
                    datacenter: self.datacenter,
                    bridge: self.bridge,
                    seeds: self.seeds,
                    seeds_to_come: self.seeds_to_come,
                    bootstrap: self.bootstrap,
                    expect: self.expect,
                    attributes: self.attributes.into_iter().collect(),
                    admit: self.admit,
                    $($(#[cfg($when)])? $field: preset.$field,)*
                    #[cfg(feature = "queries")]
                    answer_diagnostics: preset.answer_diagnostics,
                    #[cfg(feature = "store")]
                    former_key: None,
                    #[cfg(feature = "encryption")]
                    keys: self.keys.0,
                    #[cfg(feature = "encryption")]
                    encryption: self.encryption.unwrap_or_default(),
                };
                let protocol = ProtocolTable { $($(#[cfg($when)])? $field: self.$field,)* };
                protocol.apply(&mut config);
                config
            }
        }
    };
}

tuning_fields! {
    interval: Duration as "duration" and "write_duration",
    fanout: u8 as "plain",
    mode: Mode as "some_choice",
    dissemination: Dissemination as "some_choice",
    push_fanout: u8 as "plain",
    push_trees: u8 as "plain",
    max_push_delay: Duration as "duration" and "write_duration",
    #[cfg(feature = "compression")]
    compression: crate::Compression as "some_choice",
    bridges: u8 as "plain",
    neighbours: u8 as "plain",
    phi_model: PhiModel as "some_choice",
    phi_suspect: f64 as "plain",
    phi_convict: f64 as "plain",
    window: u8 as "plain",
    min_deviation: f64 as "plain",
    acceptable_pause: f64 as "plain",
    trust_refusals: bool as "plain",
    max_clock_skew: Duration as "duration" and "write_duration",
    remove_after: Duration as "duration" and "write_duration",
    gc_grace: Duration as "duration" and "write_duration",
    forget_after: Duration as "duration" and "write_duration",
    max_tombstones: u32 as "plain",
    broadcast_ttl: Duration as "duration" and "write_duration",
    broadcast_buffer: u32 as "some_size",
    leave_timeout: Duration as "duration" and "write_duration",
    sync_timeout: Option<Duration> as "timeout" and "write_timeout",
    max_map: u32 as "some_size",
    max_key: u32 as "some_size",
    max_value: u32 as "some_size",
    max_member_state: u32 as "some_size",
    max_state: u32 as "some_size",
    max_members: u32 as "plain",
    max_datagram: u16 as "some_size",
    safe_datagram: u16 as "some_size",
    large_datagrams: bool as "plain",
    event_queue: u16 as "plain",
    outbox: u16 as "plain",
    #[cfg(feature = "coordinates")]
    coordinates: bool as "plain",
}

impl ProtocolTable {
    /// Overrides the fields of `config`. A field that is not set moves as far as the field that
    /// bounds it requires.
    pub fn apply(&self, config: &mut Config) {
        self.assign(config);
        if self.phi_suspect.is_none() {
            config.phi_suspect = config.phi_suspect.min(config.phi_convict);
        }
        if self.large_datagrams.is_none() && self.max_datagram.or(self.safe_datagram).is_some() {
            config.large_datagrams = false;
        }
        if self.forget_after.is_none() {
            config.forget_after = config.forget_after.max(config.gc_grace);
        }
    }
}

/// The `admit` table. Unlike [`Admission`], it keeps the order of its lists.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct AdmitTable {
    /// The admitted address ranges, or none to admit every address.
    #[serde(deserialize_with = "list")]
    pub ranges: Vec<AddressRange>,
    /// The admitted names, or none to admit every name.
    #[serde(deserialize_with = "list")]
    pub names: Vec<Name>,
}

impl AdmitTable {
    pub(super) fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        table_like(from, "ranges = [\"10.0.0.0/8\"], names = [\"node-1\"]")
    }

    pub(super) fn of(admit: &Admission) -> Self {
        let mut names: Vec<Name> = admit.names().cloned().collect();
        names.sort_unstable_by(|a, b| a.as_str().cmp(b.as_str()));
        Self {
            ranges: admit.ranges().to_vec(),
            names,
        }
    }

    pub(super) fn admission(&self) -> Admission {
        let mut admit = Admission::everybody();
        for range in &self.ranges {
            admit.allow_range(*range);
        }
        for name in &self.names {
            admit.allow_name(name);
        }
        admit
    }
}

impl Serialize for Admission {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        AdmitTable::of(self).serialize(to)
    }
}

impl<'de> Deserialize<'de> for Admission {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        AdmitTable::read(from).map(|table| table.admission())
    }
}

impl Serialize for AddressRange {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for AddressRange {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text: String = plain(from)?;
        text.parse().map_err(D::Error::custom)
    }
}

/// Writes every field, with a placeholder instead of each secret key.
impl Serialize for Config {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Fields::of(self).serialize(to)
    }
}

/// Reads a table whose keys are the field names, from a self-describing format.
///
/// ```
/// # use core::time::Duration;
/// let config: gossip_core::Config = serde_json::from_str(
///     r#"{ "preset": "wan", "cluster": "orders", "interval": "2s", "max_map": "16MiB" }"#,
/// )?;
/// assert_eq!(config.interval, Duration::from_secs(2));
/// assert_eq!((config.max_map, config.fanout), (16 << 20, 4));
/// # Ok::<(), serde_json::Error>(())
/// ```
///
/// - A missing field has the value of `preset`: `lan` (the default), `wan`, `local` or
///   `low_traffic`. A missing `phi_suspect` is at most `phi_convict`, and a missing
///   `forget_after` at least `gc_grace`.
/// - Durations need a unit: `"500ms"`, `"1m 30s"`, `"10d"`. Sizes may have one: `1400`, `"10 kB"`,
///   `"64MiB"`.
/// - Other numbers and booleans have no quotes.
/// - `attributes` is a table, and is read in key order. `admit` is a table with the lists `ranges`
///   and `names`.
/// - `keys` is a list of keys of 64 hexadecimal digits. They are serialised as `"<redacted>"`,
///   which is refused when read, so a round trip cannot turn encryption off.
/// - Blank `keys` or `admit`, and `encryption = "require"` without keys, are refused, because they
///   usually come from a variable that was not set.
/// - Unknown fields are refused, except under `#[serde(flatten)]`, which leaves them to the outer
///   type. Ranges are checked when the node is created.
impl<'de> Deserialize<'de> for Config {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let fields: Fields = with_key(from)?;
        secrets::check(&fields.keys, fields.encryption).map_err(D::Error::custom)?;
        Ok(fields.into_config())
    }
}
