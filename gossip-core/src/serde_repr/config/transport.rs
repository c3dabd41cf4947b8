//! The transport settings of the adapters' `Config`.

use alloc::format;
use alloc::string::String;
use alloc::vec;
use core::time::Duration;

use serde::de::{Deserialize, Deserializer, Error};
use serde::ser::{Serialize, Serializer};

use super::form::{Form, Plain, Problem, Size};
use super::raw::Raw;
use super::table::{Table, read_table, read_value};
use crate::adapter::{StreamLimits, TlsFiles, TransportKind};

impl Form<TransportKind> for Plain {
    fn read(raw: &Raw) -> Result<TransportKind, Problem> {
        let kind = raw.scalar().and_then(|text| text.parse().ok());
        kind.ok_or(Problem::Expected("\"udp\", \"tcp\" or \"auto\""))
    }

    fn write(value: &TransportKind) -> Raw {
        Raw::text(value)
    }
}

impl Form<usize> for Plain {
    fn read(raw: &Raw) -> Result<usize, Problem> {
        let number: u32 = Self::read(raw)?;
        Ok(number.try_into().unwrap_or(usize::MAX))
    }

    fn write(value: &usize) -> Raw {
        Raw::Integer(u32::try_from(*value).unwrap_or(u32::MAX).into())
    }
}

/// A [`Size`] that is held in a `usize`.
pub(super) struct Bytes;

impl Form<usize> for Bytes {
    fn read(raw: &Raw) -> Result<usize, Problem> {
        let bytes: u32 = Size::read(raw)?;
        Ok(bytes.try_into().unwrap_or(usize::MAX))
    }

    fn write(value: &usize) -> Raw {
        Plain::write(value)
    }
}

/// Defines the `streams` table from the fields of [`StreamLimits`] and their forms.
macro_rules! streams_table {
    ($($field:ident: $type:ty as $form:ty,)*) => {
        #[derive(Default)]
        pub(super) struct StreamsTable {
            $($field: Option<$type>,)*
        }

        impl Table for StreamsTable {
            fn keys() -> &'static [&'static str] {
                &[$(stringify!($field)),*]
            }

            fn read<'de, D: Deserializer<'de>>(
                &mut self,
                key: &str,
                from: D,
            ) -> Result<(), D::Error> {
                let defaults = StreamLimits::default();
                $(if key == stringify!($field) {
                    let example = Some(&defaults.$field);
                    return read_value::<$form, _, _>(&mut self.$field, key, example, from);
                })*
                Err(D::Error::unknown_field(key, Self::keys()))
            }
        }

        impl StreamsTable {
            pub(super) fn write(limits: &StreamLimits) -> Raw {
                Raw::Table(vec![$((stringify!($field).into(), <$form>::write(&limits.$field))),*])
            }

            pub(super) fn into_limits(self) -> StreamLimits {
                let defaults = StreamLimits::default();
                StreamLimits { $($field: self.$field.unwrap_or(defaults.$field),)* }
            }
        }
    };
}

streams_table! {
    max_outbound: usize as Plain,
    max_inbound: usize as Plain,
    connect_timeout: Duration as Plain,
    handshake_timeout: Duration as Plain,
    idle_timeout: Duration as Plain,
    stall_timeout: Duration as Plain,
    max_queue_bytes: usize as Bytes,
    max_total_queue_bytes: usize as Bytes,
}

/// Writes every field, in the form of the `streams` table of the adapters' `Config`.
impl Serialize for StreamLimits {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        StreamsTable::write(self).serialize(to)
    }
}

/// Reads the `streams` table of the adapters' `Config`. Missing fields keep their defaults.
impl<'de> Deserialize<'de> for StreamLimits {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut table = StreamsTable::default();
        read_table(&mut table, from)?;
        Ok(table.into_limits())
    }
}

/// Reads a number of bytes, with or without a unit.
///
/// # Errors
/// If the value is not a size of at most 4 GiB.
pub fn deserialize_size<'de, D: Deserializer<'de>>(from: D) -> Result<usize, D::Error> {
    let raw = Raw::deserialize(from)?;
    Bytes::read(&raw).map_err(|problem| D::Error::custom(problem.describe(&raw, None)))
}

#[derive(Default)]
pub(super) struct TlsTable {
    ca: Option<String>,
    cert: Option<String>,
    key: Option<String>,
    name: Option<String>,
    check_every: Option<Duration>,
}

impl Table for TlsTable {
    fn keys() -> &'static [&'static str] {
        &["ca", "cert", "key", "name", "check_every"]
    }

    fn read<'de, D: Deserializer<'de>>(&mut self, key: &str, from: D) -> Result<(), D::Error> {
        let slot = match key {
            "ca" => &mut self.ca,
            "cert" => &mut self.cert,
            "key" => &mut self.key,
            "name" => &mut self.name,
            _ => return read_value::<Plain, _, _>(&mut self.check_every, key, None, from),
        };
        read_value::<Plain, _, _>(slot, key, None, from)
    }
}

impl TlsTable {
    pub(super) fn write(files: &TlsFiles) -> Raw {
        let mut table = vec![
            ("ca".into(), Raw::text(files.ca.display())),
            ("cert".into(), Raw::text(files.cert.display())),
            ("key".into(), Raw::text(files.key.display())),
            ("check_every".into(), Plain::write(&files.check_every)),
        ];
        table.extend(
            files
                .name
                .iter()
                .map(|name| ("name".into(), Raw::text(name))),
        );
        Raw::Table(table)
    }

    pub(super) fn into_files<E: Error>(self) -> Result<TlsFiles, E> {
        let required = |path: Option<String>, key| {
            let message = || format!("missing field `{key}` in `tls`: give the path of a PEM file");
            path.ok_or_else(|| E::custom(message()))
        };
        let (ca, cert) = (required(self.ca, "ca")?, required(self.cert, "cert")?);
        let mut files = TlsFiles::new(ca, cert, required(self.key, "key")?);
        files.name = self.name;
        files.check_every = self.check_every.unwrap_or(files.check_every);
        Ok(files)
    }
}
