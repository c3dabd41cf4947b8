//! The `protocol` and `admit` tables, which set fields of the core's [`Config`].

use std::time::Duration;

use gossip_core::{
    AddressRange, Admission, Compression, Config, Dissemination, Mode, Name, PhiModel,
};
use serde::{Deserialize, Deserializer, Serialize};

use super::value::{
    duration, list, plain, some_choice, some_size, table_like, timeout, write_duration,
    write_timeout,
};

/// Declares each tuning field once, for its key and for the copies to and from [`Config`].
macro_rules! tuning_fields {
    ($($field:ident: $type:ty as $read:literal $(and $write:literal)?,)*) => {
        /// The `protocol` table: overrides of the tuning fields of [`Config`].
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        #[non_exhaustive]
        pub struct ProtocolTable {
            $(
                #[doc = concat!("Overrides [`Config::", stringify!($field), "`].")]
                #[serde(deserialize_with = $read $(, serialize_with = $write)?)]
                pub $field: Option<$type>,
            )*
        }

        impl ProtocolTable {
            /// The table with every value of `config`.
            #[must_use]
            pub const fn of(config: &Config) -> Self {
                Self { $($field: Some(config.$field),)* }
            }

            fn assign(&self, config: &mut Config) {
                $(config.$field = self.$field.unwrap_or(config.$field);)*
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
    compression: Compression as "some_choice",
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
