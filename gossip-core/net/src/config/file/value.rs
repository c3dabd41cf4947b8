//! The forms of values, for `#[serde(with)]` and `#[serde(deserialize_with)]`.
//!
//! An error says what to write. Unlike serde's own, it does not quote the input, which may be a
//! misplaced secret.

use std::fmt;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::time::Duration;

use gossip_core::Name;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{DeserializeOwned, Error, IntoDeserializer, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::units::{format_duration, parse_duration, parse_size};
use super::whole::Whole;

/// Reads a table of settings. An error starts with its key, which most formats would not name.
pub(super) fn with_key<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    from: D,
) -> Result<T, D::Error> {
    serde_path_to_error::deserialize(from).map_err(|error| {
        if error.path().iter().next().is_none() {
            return error.into_inner();
        }
        let message = error.to_string();
        D::Error::custom(message.lines().next().unwrap_or_default())
    })
}

/// Reads a `T` and converts it. If either fails, the error is that `form` was expected.
pub(super) fn read<'de, T: Deserialize<'de>, U, D: Deserializer<'de>>(
    from: D,
    form: &str,
    convert: impl FnOnce(T) -> Option<U>,
) -> Result<U, D::Error> {
    let value = T::deserialize(from).ok().and_then(convert);
    value.ok_or_else(|| D::Error::custom(format_args!("expected {form}")))
}

/// A type that needs no unit.
pub trait Plain: DeserializeOwned {
    /// What a valid value looks like.
    const FORM: &str;

    /// Reads a value. `None` if it is invalid.
    fn read<'de, D: Deserializer<'de>>(from: D) -> Option<Self> {
        Self::deserialize(from).ok()
    }
}

fn integer<'de, T: TryFrom<u64>, D: Deserializer<'de>>(from: D) -> Option<T> {
    let Whole(number) = Whole::deserialize(from).ok()?;
    T::try_from(number).ok()
}

impl Plain for bool {
    const FORM: &str = "true or false, without quotes";
}

impl Plain for u8 {
    const FORM: &str = "a whole number from 0 to 255 without quotes";

    fn read<'de, D: Deserializer<'de>>(from: D) -> Option<Self> {
        integer(from)
    }
}

impl Plain for u16 {
    const FORM: &str = "a whole number from 0 to 65535 without quotes";

    fn read<'de, D: Deserializer<'de>>(from: D) -> Option<Self> {
        integer(from)
    }
}

impl Plain for u32 {
    const FORM: &str = "a whole number from 0 to 4294967295 without quotes";

    fn read<'de, D: Deserializer<'de>>(from: D) -> Option<Self> {
        integer(from)
    }
}

impl Plain for usize {
    const FORM: &str = "a whole number without quotes or a sign";

    fn read<'de, D: Deserializer<'de>>(from: D) -> Option<Self> {
        integer(from)
    }
}

impl Plain for f64 {
    const FORM: &str = "a number without quotes";
}

/// A number is not text, because its spelling is lost: `1.10` arrives as 1.1, and `007` as 7.
impl Plain for String {
    const FORM: &str = "a string: put the value in quotes";
}

impl Plain for SocketAddr {
    const FORM: &str = "IP:PORT, like \"127.0.0.1:7946\"";
}

impl Plain for Vec<String> {
    const FORM: &str = "a list of strings: put it in brackets, like [\"a\", \"b\"]";
}

impl<T: Plain> Plain for Option<T> {
    const FORM: &str = T::FORM;

    fn read<'de, D: Deserializer<'de>>(from: D) -> Option<Self> {
        let given = Option::<Present<T>>::deserialize(from).ok()?;
        Some(given.map(|Present(value)| value))
    }
}

/// The value inside an `Option`.
struct Present<T>(T);

impl<'de, T: Plain> Deserialize<'de> for Present<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        plain(from).map(Self)
    }
}

/// Reads a [`Plain`] value.
///
/// # Errors
/// If the value has another type, or is out of the range of this one.
pub fn plain<'de, T: Plain, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    T::read(from).ok_or_else(|| D::Error::custom(format_args!("expected {}", T::FORM)))
}

/// Reads an enum by the name of its variant. The error lists the names, also for a boolean or a
/// number.
///
/// # Errors
/// If the value names no variant.
pub fn choice<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    let name = String::deserialize(from).unwrap_or_else(|_| "(not a string)".into());
    T::deserialize(name.into_deserializer())
}

pub(super) fn some_choice<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    choice(from).map(Some)
}

pub(super) fn name<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Name>, D::Error> {
    let text: Option<String> = plain(from)?;
    let name = text.as_deref().map(Name::new).transpose();
    name.map_err(D::Error::custom)
}

/// A duration or a size, before it is parsed.
#[derive(Deserialize)]
#[serde(untagged)]
enum Quantity {
    Bare(Whole),
    Text(String),
}

impl Quantity {
    fn text(self) -> String {
        match self {
            Self::Bare(Whole(number)) => number.to_string(),
            Self::Text(text) => text.trim().into(),
        }
    }
}

/// Reads a `Duration` or an `Option<Duration>`.
pub(super) fn duration<'de, T: From<Duration>, D: Deserializer<'de>>(
    from: D,
) -> Result<T, D::Error> {
    let form = "a duration with a unit (ms, s, m, h or d) in quotes";
    read(from, form, |given: Quantity| {
        parse_duration(&given.text()).map(T::from)
    })
}

pub(super) fn write_duration<T: Copy + Into<Option<Duration>>, S: Serializer>(
    duration: &T,
    to: S,
) -> Result<S::Ok, S::Error> {
    (*duration).into().map(format_duration).serialize(to)
}

/// Reads a duration, or `never` as `None`.
pub(super) fn timeout<'de, T: From<Option<Duration>>, D: Deserializer<'de>>(
    from: D,
) -> Result<T, D::Error> {
    let form = "a duration with a unit (ms, s, m, h or d) in quotes, or \"never\"";
    let timeout = read(from, form, |given: Quantity| {
        let text = given.text();
        if text.eq_ignore_ascii_case("never") {
            return Some(None);
        }
        parse_duration(&text).map(Some)
    });
    timeout.map(T::from)
}

pub(super) fn write_timeout<T: Copy + Into<Option<Option<Duration>>>, S: Serializer>(
    timeout: &T,
    to: S,
) -> Result<S::Ok, S::Error> {
    let text = (*timeout)
        .into()
        .map(|timeout| timeout.map_or_else(|| "never".into(), format_duration));
    text.serialize(to)
}

/// Reads a number of bytes, with or without a unit.
pub(super) fn size<'de, T: TryFrom<u32>, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    let form =
        "a whole number of bytes, or one with a unit (kB, KiB, MB, MiB, GB or GiB) in quotes";
    let bytes = match read(from, form, |given: Quantity| parse_size(&given.text()))? {
        // The limit of `max_map` is documented as 4 GiB, which is one more than its type holds.
        0x1_0000_0000 => Some(u32::MAX),
        bytes => u32::try_from(bytes).ok(),
    };
    let bytes = bytes.and_then(|bytes| T::try_from(bytes).ok());
    bytes.ok_or_else(|| D::Error::custom("expected a smaller size"))
}

pub(super) fn some_size<'de, T: TryFrom<u32>, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    size(from).map(Some)
}

/// An optional path.
pub mod path {
    use std::borrow::Borrow;
    use std::path::{Path, PathBuf};

    use serde::{Deserializer, Serialize, Serializer};

    /// Writes a path for display and comparison. Serde's own form fails unless it is UTF-8.
    ///
    /// # Errors
    /// Those of the serialiser.
    pub fn serialize<S: Serializer>(
        path: impl Borrow<Option<PathBuf>>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        let path = path.borrow().as_deref();
        path.map(Path::to_string_lossy).serialize(to)
    }

    /// Reads a path.
    ///
    /// # Errors
    /// If the value is not a string.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<PathBuf>, D::Error> {
        let text: Option<String> = super::plain(from)?;
        Ok(text.map(PathBuf::from))
    }
}

/// Reads a list whose items have their own errors.
///
/// # Errors
/// If the value is not a list, or an item is invalid.
pub fn list<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    from.deserialize_any(Collection(Shape::List, PhantomData))
}

/// Reads a table. A derived struct alone would also accept a list, and take `[]` for its defaults.
///
/// # Errors
/// If the value is not a table, or an entry is invalid.
pub fn table<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    table_like(from, "key = \"value\"")
}

/// Like [`table`], with an entry that its error shows.
pub(super) fn table_like<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    from: D,
    example: &'static str,
) -> Result<T, D::Error> {
    from.deserialize_any(Collection(Shape::Table { example }, PhantomData))
}

#[derive(Clone, Copy)]
enum Shape {
    List,
    Table { example: &'static str },
}

impl Shape {
    fn form(self) -> String {
        match self {
            Self::List => "a list: put it in brackets, like [\"a\", \"b\"]".into(),
            Self::Table { example } => format!("a [section], or a table like {{ {example} }}"),
        }
    }

    fn refusal<E: Error>(self) -> E {
        E::custom(format_args!("expected {}", self.form()))
    }
}

struct Collection<T>(Shape, PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Collection<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.form())
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<T, E> {
        Err(self.0.refusal())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<T, A::Error> {
        match self.0 {
            Shape::List => T::deserialize(SeqAccessDeserializer::new(items)),
            Shape::Table { .. } => Err(self.0.refusal()),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<T, A::Error> {
        match self.0 {
            Shape::List => Err(self.0.refusal()),
            Shape::Table { .. } => T::deserialize(MapAccessDeserializer::new(entries)),
        }
    }
}
