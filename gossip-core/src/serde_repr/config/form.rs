//! How each type of setting is read and written.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;
use core::fmt::Display;
use core::net::SocketAddr;
use core::time::Duration;

use serde::de::{Deserialize, Deserializer, Error};
use serde::ser::{Serialize, Serializer};

use super::raw::Raw;
use super::units::{format_duration, parse_duration, parse_size};
use crate::api::config::preset::Preset;
use crate::api::config::{AddressRange, Admission, Dissemination, Mode, PhiModel};
use crate::base::identity::Name;
use crate::base::key_value::{Key, Value};
use crate::serde_repr::{Hex, from_hex};

/// The reason why a value is refused.
pub(super) enum Problem {
    /// It has the wrong form. Holds a description of the right one.
    Expected(&'static str),
    /// A complete message.
    Other(String),
}

impl Problem {
    fn other(message: impl Display) -> Self {
        Self::Other(message.to_string())
    }

    /// The message about `raw`, with a valid value if there is one.
    pub(super) fn describe(self, raw: &Raw, example: Option<Raw>) -> String {
        match (self, example) {
            (Self::Expected(form), Some(example)) => {
                format!("found {raw}, expected {form}, like {example}")
            }
            (Self::Expected(form), None) => format!("found {raw}, expected {form}"),
            (Self::Other(message), _) => message,
        }
    }
}

/// A representation of `T` in a configuration.
pub(super) trait Form<T> {
    fn read(raw: &Raw) -> Result<T, Problem>;
    fn write(value: &T) -> Raw;
}

/// The usual representation of a type.
pub(super) struct Plain;

/// A number of bytes. It may be read with a unit, and is written as an integer.
pub(super) struct Size;

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Form<$type> for Plain {
            fn read(raw: &Raw) -> Result<$type, Problem> {
                let number = raw.scalar().and_then(|text| text.parse::<i128>().ok());
                let number = number.ok_or(Problem::Expected("a whole number"))?;
                number.try_into().map_err(|_| Problem::Expected("a number in the valid range"))
            }

            fn write(value: &$type) -> Raw {
                Raw::Integer((*value).into())
            }
        }
    )*};
}

integers!(u8, u16, u32);

impl<T: Copy + Into<i128> + TryFrom<u128>> Form<T> for Size {
    fn read(raw: &Raw) -> Result<T, Problem> {
        let form = "a whole number of bytes, with or without a unit (kB, KiB, MB, MiB, GB or GiB)";
        let bytes = raw.scalar().and_then(|text| parse_size(&text));
        let bytes = match bytes.ok_or(Problem::Expected(form))? {
            // The limit of `max_map` is documented as 4 GiB, which is one more than its type holds.
            0x1_0000_0000 => u32::MAX.into(),
            bytes => bytes,
        };
        T::try_from(bytes).map_err(|_| Problem::Expected("a smaller size"))
    }

    fn write(value: &T) -> Raw {
        Raw::Integer((*value).into())
    }
}

impl Form<f64> for Plain {
    fn read(raw: &Raw) -> Result<f64, Problem> {
        let number = raw.scalar().and_then(|text| text.parse().ok());
        number.ok_or(Problem::Expected("a number"))
    }

    fn write(value: &f64) -> Raw {
        Raw::Float(*value)
    }
}

impl Form<bool> for Plain {
    fn read(raw: &Raw) -> Result<bool, Problem> {
        let text = raw.scalar().unwrap_or_default();
        match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => Ok(true),
            "false" | "no" | "off" | "0" => Ok(false),
            _ => Err(Problem::Expected("a boolean (true or false)")),
        }
    }

    fn write(value: &bool) -> Raw {
        Raw::Bool(*value)
    }
}

impl Form<Duration> for Plain {
    fn read(raw: &Raw) -> Result<Duration, Problem> {
        let duration = raw.scalar().and_then(|text| parse_duration(&text));
        duration.ok_or(Problem::Expected(
            "a duration with a unit (ms, s, m, h or d)",
        ))
    }

    fn write(value: &Duration) -> Raw {
        Raw::Text(format_duration(*value))
    }
}

/// A duration, or `never`.
pub(super) struct Timeout;

impl Form<Option<Duration>> for Timeout {
    fn read(raw: &Raw) -> Result<Option<Duration>, Problem> {
        let text = raw.scalar().unwrap_or_default();
        if text.eq_ignore_ascii_case("never") {
            return Ok(None);
        }
        let form = "a duration with a unit (ms, s, m, h or d), or never";
        parse_duration(&text)
            .map(Some)
            .ok_or(Problem::Expected(form))
    }

    fn write(value: &Option<Duration>) -> Raw {
        value
            .as_ref()
            .map_or_else(|| Raw::text("never"), Plain::write)
    }
}

/// Numbers are refused, because their text is lost: `1.10` arrives as 1.1, and `007` as 7.
impl Form<String> for Plain {
    fn read(raw: &Raw) -> Result<String, Problem> {
        match raw {
            Raw::Text(text) => Ok(text.clone()),
            _ => Err(Problem::Expected("text in quotes")),
        }
    }

    fn write(value: &String) -> Raw {
        Raw::text(value)
    }
}

impl Form<Name> for Plain {
    fn read(raw: &Raw) -> Result<Name, Problem> {
        let text: String = Self::read(raw)?;
        Name::new(&text).map_err(Problem::other)
    }

    fn write(value: &Name) -> Raw {
        Raw::text(value.as_str())
    }
}

impl Form<SocketAddr> for Plain {
    fn read(raw: &Raw) -> Result<SocketAddr, Problem> {
        let address = raw.scalar().and_then(|text| text.parse().ok());
        address.ok_or(Problem::Expected(
            "IP:PORT, like \"127.0.0.1:7946\" or \"[::1]:7946\"",
        ))
    }

    fn write(value: &SocketAddr) -> Raw {
        Raw::text(value)
    }
}

impl Form<AddressRange> for Plain {
    fn read(raw: &Raw) -> Result<AddressRange, Problem> {
        let text: String = Self::read(raw)?;
        text.parse().map_err(Problem::other)
    }

    fn write(value: &AddressRange) -> Raw {
        Raw::text(value)
    }
}

impl<T> Form<Option<T>> for Plain
where
    Self: Form<T>,
{
    fn read(raw: &Raw) -> Result<Option<T>, Problem> {
        let value = (!raw.is_blank()).then(|| <Self as Form<T>>::read(raw));
        value.transpose()
    }

    fn write(value: &Option<T>) -> Raw {
        value.as_ref().map_or(Raw::Null, <Self as Form<T>>::write)
    }
}

/// A list, or text with commas between the items.
pub(super) struct List;

impl<T> Form<Vec<T>> for List
where
    Plain: Form<T>,
{
    fn read(raw: &Raw) -> Result<Vec<T>, Problem> {
        let read = |item: &Raw| {
            Plain::read(item).map_err(|problem| Problem::Other(problem.describe(item, None)))
        };
        match raw {
            _ if raw.is_blank() => Ok(Vec::new()),
            Raw::List(items) => items.iter().map(read).collect(),
            Raw::Text(text) => {
                let items = text.split(',').map(|item| Raw::text(item.trim()));
                items.map(|item| read(&item)).collect()
            }
            _ => Err(Problem::Expected("a list in brackets")),
        }
    }

    fn write(items: &Vec<T>) -> Raw {
        Raw::List(items.iter().map(Plain::write).collect())
    }
}

/// The entries of a table, or of text like `role=db,zone=a`.
fn entries<T>(
    raw: &Raw,
    form: &'static str,
    mut read: impl FnMut(&str, &Raw) -> Result<T, Problem>,
) -> Result<Vec<T>, Problem> {
    let mut read = |key: &str, value: &Raw| {
        read(key, value).map_err(|problem| {
            let message = problem.describe(value, None);
            Problem::Other(format!("{}: {message}", Raw::text(key)))
        })
    };
    match raw {
        _ if raw.is_blank() => Ok(Vec::new()),
        Raw::Table(table) => table.iter().map(|(key, value)| read(key, value)).collect(),
        Raw::Text(text) => text
            .split(',')
            .map(|entry| {
                let (key, value) = entry.split_once('=').ok_or(Problem::Expected(form))?;
                read(key.trim(), &Raw::text(value.trim()))
            })
            .collect(),
        _ => Err(Problem::Expected(form)),
    }
}

impl Form<Value> for Plain {
    fn read(raw: &Raw) -> Result<Value, Problem> {
        let bytes = match raw {
            Raw::Text(text) => Some(text.clone().into_bytes()),
            Raw::Table(table) => match table.as_slice() {
                [(key, Raw::Text(digits))] if key == "hex" => from_hex(digits),
                _ => None,
            },
            _ => None,
        };
        let form = "text in quotes, or bytes like { hex = \"00ff\" }";
        Value::new(bytes.ok_or(Problem::Expected(form))?).map_err(Problem::other)
    }

    fn write(value: &Value) -> Raw {
        match core::str::from_utf8(value.as_bytes()) {
            Ok(text) => Raw::text(text),
            Err(_) => Raw::Table(vec![("hex".into(), Raw::text(Hex(value.as_bytes())))]),
        }
    }
}

/// Attributes are ordered by key, because most formats do not keep the order of a table.
impl Form<Vec<(Key, Value)>> for Plain {
    fn read(raw: &Raw) -> Result<Vec<(Key, Value)>, Problem> {
        let form = "a table, or text like \"role=db,zone=a\"";
        let mut attributes = entries(raw, form, |key, value| {
            let value: Value = Self::read(value)?;
            Ok((Key::new(key).map_err(Problem::other)?, value))
        })?;
        attributes.sort_by(|a, b| a.0.as_str().cmp(b.0.as_str()));
        Ok(attributes)
    }

    fn write(attributes: &Vec<(Key, Value)>) -> Raw {
        let mut table = BTreeMap::new();
        for (key, value) in attributes {
            table.insert(String::from(key.as_str()), Self::write(value));
        }
        Raw::Table(table.into_iter().collect())
    }
}

impl Form<Admission> for Plain {
    fn read(raw: &Raw) -> Result<Admission, Problem> {
        let mut admit = Admission::everybody();
        let form = "a table like { ranges = [\"10.0.0.0/8\"], names = [\"node-1\"] }";
        // Blank text usually comes from an unset variable, and would admit everyone.
        if raw.is_blank() {
            return Err(Problem::Expected(form));
        }
        entries(raw, form, |key, value| {
            match key {
                _ if value.is_blank() => return Err(Problem::Expected("a list in brackets")),
                "ranges" => {
                    let ranges: Vec<AddressRange> = List::read(value)?;
                    ranges.iter().for_each(|range| admit.allow_range(*range));
                }
                "names" => {
                    let names: Vec<Name> = List::read(value)?;
                    names.iter().for_each(|name| admit.allow_name(name));
                }
                _ => return Err(Problem::Other(unknown("field", key, &["ranges", "names"]))),
            }
            Ok(())
        })?;
        Ok(admit)
    }

    fn write(admit: &Admission) -> Raw {
        let ranges = admit.ranges().iter().map(Raw::text);
        let mut names: Vec<_> = admit.names().map(Name::as_str).collect();
        names.sort_unstable();
        let names = names.into_iter().map(Raw::text);
        Raw::Table(vec![
            ("ranges".into(), Raw::List(ranges.collect())),
            ("names".into(), Raw::List(names.collect())),
        ])
    }
}

/// The text that is written in place of a secret key. It is not a valid key, so the output cannot
/// be read back as a configuration without encryption.
#[cfg(feature = "encryption")]
const REDACTED_KEY: &str = "<redacted>";

/// Secret keys. No message quotes the input.
#[cfg(feature = "encryption")]
pub(super) struct Secrets;

#[cfg(feature = "encryption")]
impl Form<Vec<crate::SecretKey>> for Secrets {
    fn read(raw: &Raw) -> Result<Vec<crate::SecretKey>, Problem> {
        let malformed = || {
            Problem::other(
                "expected keys of 64 hexadecimal digits, as `openssl rand -hex 32` prints; for no encryption, omit the setting",
            )
        };
        let keys: Vec<String> = List::read(raw).map_err(|_| malformed())?;
        // Blank input is refused: it usually comes from a secret that was not provided.
        if keys.is_empty() {
            return Err(malformed());
        }
        let read = |text: &String| {
            if text == REDACTED_KEY {
                return Err(Problem::other(
                    "the keys were redacted when this configuration was written: put them back",
                ));
            }
            text.trim().parse().map_err(|_| malformed())
        };
        keys.iter().map(read).collect()
    }

    fn write(keys: &Vec<crate::SecretKey>) -> Raw {
        Raw::List(keys.iter().map(|_| Raw::text(REDACTED_KEY)).collect())
    }
}

macro_rules! choices {
    ($type:ty: $($variant:ident = $name:literal),*) => {
        impl Form<$type> for Plain {
            fn read(raw: &Raw) -> Result<$type, Problem> {
                match raw.scalar().unwrap_or_else(|| raw.to_string()).as_str() {
                    $($name => Ok(<$type>::$variant),)*
                    other => Err(Problem::Other(unknown("variant", other, &[$($name),*]))),
                }
            }

            fn write(value: &$type) -> Raw {
                type Choice = $type;
                Raw::text(match value {
                    $(Choice::$variant => $name,)*
                })
            }
        }
    };
}

choices!(Preset: Lan = "lan", Wan = "wan", Local = "local", LowTraffic = "low_traffic");
choices!(Mode: Push = "push", Pull = "pull", PushPull = "push_pull");
choices!(Dissemination: Eager = "eager", Periodic = "periodic");
choices!(PhiModel: StudentT = "student_t", Normal = "normal", Exponential = "exponential");
#[cfg(feature = "compression")]
choices!(crate::Compression: Auto = "auto", Plaintext = "plaintext", On = "on", Off = "off");
#[cfg(feature = "encryption")]
choices!(crate::Encryption: Accept = "accept", Prefer = "prefer", Require = "require");

macro_rules! serde_by_form {
    ($($type:ty),*) => {$(
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                Plain::write(self).serialize(to)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let raw = Raw::deserialize(from)?;
                Plain::read(&raw).map_err(|problem| D::Error::custom(problem.describe(&raw, None)))
            }
        }
    )*};
}

serde_by_form!(
    Preset,
    Mode,
    Dissemination,
    PhiModel,
    AddressRange,
    Admission
);
#[cfg(feature = "compression")]
serde_by_form!(crate::Compression);

/// The message for an unknown field or variant, in serde's wording, with the likely correction.
pub(super) fn unknown(kind: &str, wrong: &str, known: &[&str]) -> String {
    const MAX_TYPOS: usize = 2;
    const MAX_UNKNOWN_CHARS: usize = 40;
    let wrong: String = wrong.chars().take(MAX_UNKNOWN_CHARS).collect();
    let lower = wrong.to_ascii_lowercase();
    let ranked = known.iter().map(|name| (edit_distance(&lower, name), name));
    // A known name with a suffix, such as `interval_ms`, also counts.
    let similar = ranked.filter(|(typos, name)| {
        (*typos <= MAX_TYPOS && *typos < lower.len()) || lower.starts_with(**name)
    });
    let wrong = wrong.escape_debug();
    match similar.min() {
        Some((_, name)) => format!("unknown {kind} `{wrong}`, did you mean `{name}`?"),
        None => {
            let known = known.join("`, `");
            format!("unknown {kind} `{wrong}`, expected one of `{known}`")
        }
    }
}

/// The Levenshtein distance in bytes.
fn edit_distance(a: &str, b: &str) -> usize {
    let mut row: Vec<usize> = (1..=b.len()).collect();
    let mut left = b.len();
    for (index, a) in a.bytes().enumerate() {
        let mut diagonal = index;
        left = index.saturating_add(1);
        for (above, b) in row.iter_mut().zip(b.bytes()) {
            let replaced = diagonal.saturating_add((a != b).into());
            left = replaced.min(left.min(*above).saturating_add(1));
            diagonal = core::mem::replace(above, left);
        }
    }
    left
}
