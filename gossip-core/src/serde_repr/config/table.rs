//! Reads a table of settings one entry at a time, so that the format can locate an error.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, MapAccess, Visitor};
use serde::ser::{SerializeStruct, Serializer};

use super::form::{Form, Problem, unknown};
use super::raw::Raw;

/// The settings that a source has provided so far.
pub(super) trait Table {
    /// The accepted keys. They also select the entries that `#[serde(flatten)]` passes on.
    fn keys() -> &'static [&'static str];

    /// Reads the value of one of the keys.
    fn read<'de, D: Deserializer<'de>>(&mut self, key: &str, from: D) -> Result<(), D::Error>;
}

/// Adds the entries of a table to `table`.
pub(super) fn read_table<'de, T: Table, D: Deserializer<'de>>(
    table: &mut T,
    from: D,
) -> Result<(), D::Error> {
    from.deserialize_struct("Config", T::keys(), Entries(table))
}

/// Reads one value into `slot`. An error quotes `example` as a valid value.
pub(super) fn read_value<'de, F: Form<T>, T, D: Deserializer<'de>>(
    slot: &mut Option<T>,
    key: &str,
    example: Option<&T>,
    from: D,
) -> Result<(), D::Error> {
    let raw = Raw::deserialize(from)?;
    let value = match slot {
        Some(_) => Err(Problem::Other("it is set twice: remove one".into())),
        None => F::read(&raw),
    };
    *slot = Some(value.map_err(|problem| {
        let message = problem.describe(&raw, example.map(F::write));
        D::Error::custom(format!("invalid {key}: {message}"))
    })?);
    Ok(())
}

/// The entries of a table, in the order in which they are written.
pub(super) type Fields = Vec<(&'static str, Raw)>;

/// Writes the fields that have a value, because TOML has no null.
pub(super) fn write_table<S: Serializer>(mut fields: Fields, to: S) -> Result<S::Ok, S::Error> {
    fields.retain(|(_, value)| !matches!(value, Raw::Null));
    let mut table = to.serialize_struct("Config", fields.len())?;
    for (key, value) in &fields {
        table.serialize_field(key, value)?;
    }
    table.end()
}

struct Entries<'a, T>(&'a mut T);

impl<'de, T: Table> Visitor<'de> for Entries<'_, T> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a table of settings")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<(), A::Error> {
        while let Some(key) = from.next_key_seed(KnownKey(T::keys()))? {
            from.next_value_seed(Entry(&mut *self.0, key))?;
        }
        Ok(())
    }
}

struct KnownKey(&'static [&'static str]);

impl<'de> DeserializeSeed<'de> for KnownKey {
    type Value = &'static str;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<&'static str, D::Error> {
        let key = String::deserialize(from)?;
        let known = self.0.iter().copied().find(|known| *known == key);
        known.ok_or_else(|| D::Error::custom(unknown("field", &key, self.0)))
    }
}

struct Entry<'a, T>(&'a mut T, &'static str);

impl<'de, T: Table> DeserializeSeed<'de> for Entry<'_, T> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        self.0.read(self.1, from)
    }
}
