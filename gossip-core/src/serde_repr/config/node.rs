//! The fields of the core's [`Config`].

use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde::de::{Deserialize, Deserializer, Error};
use serde::ser::{Serialize, Serializer};

#[cfg(feature = "encryption")]
use super::form::Secrets;
use super::form::{Form, List, Plain, Size, Timeout, unknown};
use super::table::{Fields, Table, read_table, read_value, write_table};
use crate::api::config::preset::Preset;
use crate::api::config::{Admission, Config, Dissemination, Mode, PhiModel};
use crate::base::identity::Name;
use crate::base::key_value::{Key, Value};

/// Generates the code that handles each field from one list of `name: Type as Form`.
macro_rules! settings {
    (
        general { $($general:ident: $general_type:ty as $general_form:ty,)* }
        protocol { $($(#[cfg($when:meta)])? $field:ident: $type:ty as $form:ty,)* }
    ) => {
        /// The `protocol` table: overrides of the tuning fields of [`Config`].
        #[derive(Clone, Debug, Default)]
        #[non_exhaustive]
        pub struct ProtocolTable {
            $(
                #[doc = concat!("Overrides [`Config::", stringify!($field), "`].")]
                $(#[cfg($when)])?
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

            pub(super) fn fields(&self) -> Fields {
                let fields = [$(
                    $(#[cfg($when)])?
                    self.$field.map(|value| (stringify!($field), <$form>::write(&value))),
                )*];
                fields.into_iter().flatten().collect()
            }
        }

        impl Table for ProtocolTable {
            fn keys() -> &'static [&'static str] {
                &[$($(#[cfg($when)])? stringify!($field),)*]
            }

            fn read<'de, D: Deserializer<'de>>(&mut self, key: &str, from: D) -> Result<(), D::Error> {
                let defaults = Config::lan();
                match key {
                    $($(#[cfg($when)])? stringify!($field) => {
                        read_value::<$form, _, _>(&mut self.$field, key, Some(&defaults.$field), from)
                    })*
                    _ => Err(D::Error::custom(unknown("field", key, Self::keys()))),
                }
            }
        }

        /// The settings of a [`Config`] that a source has provided.
        #[derive(Default)]
        pub(super) struct NodeTable {
            preset: Option<Preset>,
            $($general: Option<$general_type>,)*
            #[cfg(feature = "encryption")]
            keys: Option<Vec<crate::SecretKey>>,
            #[cfg(feature = "encryption")]
            encryption: Option<crate::Encryption>,
            pub(super) protocol: ProtocolTable,
        }

        /// Includes the encryption keys in every build, so that `#[serde(flatten)]` cannot skip
        /// them silently.
        pub(super) const NODE_KEYS: &[&str] = &[
            "preset",
            $(stringify!($general),)*
            "keys",
            "encryption",
            $($(#[cfg($when)])? stringify!($field),)*
        ];

        impl Table for NodeTable {
            fn keys() -> &'static [&'static str] {
                NODE_KEYS
            }

            fn read<'de, D: Deserializer<'de>>(&mut self, key: &str, from: D) -> Result<(), D::Error> {
                match key {
                    "preset" => read_value::<Plain, _, _>(&mut self.preset, key, None, from),
                    $(stringify!($general) => {
                        read_value::<$general_form, _, _>(&mut self.$general, key, None, from)
                    })*
                    #[cfg(feature = "encryption")]
                    "keys" => read_value::<Secrets, _, _>(&mut self.keys, key, None, from),
                    #[cfg(feature = "encryption")]
                    "encryption" => read_value::<Plain, _, _>(&mut self.encryption, key, None, from),
                    #[cfg(not(feature = "encryption"))]
                    "keys" | "encryption" => Err(D::Error::custom(format_args!(
                        "{key} is set, but this build cannot encrypt: enable the `encryption` feature"
                    ))),
                    _ => self.protocol.read(key, from),
                }
            }
        }

        impl NodeTable {
            pub(super) fn into_config<E: Error>(self) -> Result<Config, E> {
                #[cfg(feature = "encryption")]
                if self.encryption == Some(crate::Encryption::Require) && self.keys.is_none() {
                    return Err(E::custom(
                        "encryption is required, but there are no keys: set `keys`, or omit `encryption`",
                    ));
                }
                let preset = self.preset.unwrap_or_default().config();
                // If a field is missing here, add it to the list in the call of `settings!`.
                let mut config = Config {
                    $($general: self.$general.unwrap_or(preset.$general),)*
                    $($(#[cfg($when)])? $field: preset.$field,)*
                    #[cfg(feature = "queries")]
                    answer_diagnostics: preset.answer_diagnostics,
                    #[cfg(feature = "encryption")]
                    keys: self.keys.unwrap_or(preset.keys),
                    #[cfg(feature = "encryption")]
                    encryption: self.encryption.unwrap_or(preset.encryption),
                };
                self.protocol.apply(&mut config);
                Ok(config)
            }
        }

        /// The fields that are not in the `protocol` table.
        pub(super) fn general_fields(config: &Config) -> Fields {
            let general = vec![$((stringify!($general), <$general_form>::write(&config.$general)),)*];
            general.into_iter().chain(encryption_fields(config)).collect()
        }
    };
}

settings! {
    general {
        cluster: String as Plain,
        datacenter: Option<Name> as Plain,
        bridge: bool as Plain,
        seeds: Vec<SocketAddr> as List,
        seeds_to_come: bool as Plain,
        bootstrap: bool as Plain,
        expect: u16 as Plain,
        attributes: Vec<(Key, Value)> as Plain,
        admit: Admission as Plain,
    }
    protocol {
        interval: Duration as Plain,
        fanout: u8 as Plain,
        mode: Mode as Plain,
        dissemination: Dissemination as Plain,
        push_fanout: u8 as Plain,
        push_trees: u8 as Plain,
        max_push_delay: Duration as Plain,
        #[cfg(feature = "compression")]
        compression: crate::Compression as Plain,
        bridges: u8 as Plain,
        neighbours: u8 as Plain,
        phi_model: PhiModel as Plain,
        phi_suspect: f64 as Plain,
        phi_convict: f64 as Plain,
        window: u8 as Plain,
        min_deviation: f64 as Plain,
        acceptable_pause: f64 as Plain,
        trust_refusals: bool as Plain,
        max_clock_skew: Duration as Plain,
        remove_after: Duration as Plain,
        gc_grace: Duration as Plain,
        forget_after: Duration as Plain,
        max_tombstones: u32 as Plain,
        broadcast_ttl: Duration as Plain,
        broadcast_buffer: u32 as Size,
        leave_timeout: Duration as Plain,
        sync_timeout: Option<Duration> as Timeout,
        max_map: u32 as Size,
        max_key: u32 as Size,
        max_value: u32 as Size,
        max_member_state: u32 as Size,
        max_state: u32 as Size,
        max_members: u32 as Plain,
        max_datagram: u16 as Size,
        safe_datagram: u16 as Size,
        large_datagrams: bool as Plain,
        event_queue: u16 as Plain,
        outbox: u16 as Plain,
        #[cfg(feature = "coordinates")]
        coordinates: bool as Plain,
    }
}

/// Omits the defaults, so that a build without encryption can read a plaintext configuration.
#[cfg(feature = "encryption")]
fn encryption_fields(config: &Config) -> Fields {
    let mode = ("encryption", Plain::write(&config.encryption));
    if !config.keys.is_empty() {
        vec![("keys", Secrets::write(&config.keys)), mode]
    } else if config.encryption == crate::Encryption::default() {
        Vec::new()
    } else {
        vec![mode]
    }
}

#[cfg(not(feature = "encryption"))]
fn encryption_fields(_: &Config) -> Fields {
    Vec::new()
}

#[cfg(feature = "std")]
impl NodeTable {
    /// Whether the source has set `cluster` to the empty name, rather than omitted it.
    pub(super) fn states_empty_cluster(&self) -> bool {
        self.cluster.as_deref() == Some("")
    }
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

impl Serialize for ProtocolTable {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        write_table(self.fields(), to)
    }
}

impl<'de> Deserialize<'de> for ProtocolTable {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut table = Self::default();
        read_table(&mut table, from)?;
        Ok(table)
    }
}

/// Writes every field, with a placeholder instead of each secret key.
impl Serialize for Config {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut fields = general_fields(self);
        fields.extend(ProtocolTable::of(self).fields());
        write_table(fields, to)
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
/// - Any value may be text, as in an environment variable: `"3"`, `"true"`,
///   `"10.0.0.1:7946,10.0.0.2:7946"`, `"role=db,zone=a"`.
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
        let mut table = NodeTable::default();
        read_table(&mut table, from)?;
        table.into_config()
    }
}
