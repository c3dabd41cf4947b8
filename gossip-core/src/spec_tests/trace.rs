//! Traces how a value is encoded: the name, encoding, bytes and value of each part.
//!
//! A [`Tracer`] is a serde serializer that receives the same fields in the same order as postcard,
//! and records them. The specification's tables are checked against this record.

use std::format;
use std::string::{String, ToString};
use std::vec::Vec;

use serde::de::value::Error;
use serde::ser::{
    Serialize, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleVariant, Serializer,
};
use serde_json::{Map, Value};

use super::nested::{describe, nested};

/// A part of an encoded value.
#[derive(Clone, Debug, Default)]
pub(super) struct Part {
    /// The field name, or empty if it has none.
    pub(super) name: String,
    /// The name of its encoding in the specification.
    pub(super) encoding: String,
    pub(super) bytes: Vec<u8>,
    pub(super) value: Value,
    /// The nested parts, if any.
    pub(super) parts: Vec<Self>,
    /// The index and name of its enum variant.
    pub(super) variant: Option<(u32, &'static str)>,
}

impl Part {
    pub(super) fn named(mut self, name: &str) -> Self {
        self.name = name.to_string();
        self
    }

    pub(super) fn with_value(mut self, value: Value) -> Self {
        self.value = value;
        self
    }

    /// A part that consists of named parts.
    pub(super) fn of(encoding: &str, parts: Vec<Self>) -> Self {
        let mut value = Map::new();
        for part in &parts {
            // Flatten a variant's fields next to its `kind`, unless they have a `kind` too.
            match (&*part.name, &part.value) {
                ("", Value::Object(fields)) if !fields.contains_key("kind") => {
                    value.extend(fields.clone());
                }
                ("", Value::Null) => {}
                ("", other) => drop(value.insert("value".to_string(), other.clone())),
                (name, other) => drop(value.insert(name.to_string(), other.clone())),
            }
        }
        Self {
            encoding: encoding.to_string(),
            bytes: bytes_of(&parts),
            value: Value::Object(value),
            parts,
            ..Self::default()
        }
    }

    /// A sequence of parts of the same type.
    pub(super) fn list(encoding: &str, parts: Vec<Self>) -> Self {
        Self {
            encoding: encoding.to_string(),
            bytes: bytes_of(&parts),
            value: parts.iter().map(|part| part.value.clone()).collect(),
            parts,
            ..Self::default()
        }
    }

    /// Uninterpreted bytes.
    pub(super) fn raw(encoding: &str, bytes: &[u8]) -> Self {
        leaf(encoding, bytes.to_vec(), hex(bytes).into())
    }
}

fn bytes_of(parts: &[Part]) -> Vec<u8> {
    parts.iter().flat_map(|part| part.bytes.clone()).collect()
}

fn leaf(encoding: &str, bytes: Vec<u8>, value: Value) -> Part {
    Part {
        encoding: encoding.to_string(),
        bytes,
        value,
        ..Part::default()
    }
}

/// Traces the encoding of a value.
pub(super) fn trace(value: &(impl Serialize + ?Sized)) -> Part {
    let part = value.serialize(Tracer).unwrap();
    let mut written = Vec::new();
    crate::base::codec::append(&mut written, &AsIs(value));
    assert_eq!(part.bytes, written, "the tracer writes as postcard does");
    part
}

struct AsIs<'a, T: ?Sized>(&'a T);

impl<T: Serialize + ?Sized> Serialize for AsIs<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Encodes a `varint` as the specification defines it, independently of postcard.
pub(super) fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    loop {
        let low = u8::try_from(number & 0x7f).unwrap();
        number >>= 7;
        if number == 0 {
            bytes.push(low);
            return bytes;
        }
        bytes.push(low | 0x80);
    }
}

/// Prefixes bytes with their length.
pub(super) fn with_length(bytes: &[u8]) -> Vec<u8> {
    let length = u64::try_from(bytes.len()).unwrap();
    [varint(length), bytes.to_vec()].concat()
}

/// See the [module](self).
struct Tracer;

/// A compound value that is being serialised.
struct Unfinished {
    encoding: String,
    variant: Option<(u32, &'static str)>,
    parts: Vec<Part>,
}

impl Unfinished {
    fn new(encoding: &str) -> Self {
        Self {
            encoding: word(encoding).to_string(),
            variant: None,
            parts: Vec::new(),
        }
    }

    fn variant(name: &str, index: u32, variant: &'static str) -> Self {
        let number = varint(index.into());
        Self {
            encoding: word(name).to_string(),
            variant: Some((index, variant)),
            parts: [leaf("kind", number, variant.into()).named("kind")].into(),
        }
    }

    fn push(&mut self, name: &str, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        let part = value.serialize(Tracer)?.named(name);
        self.parts.push(nested(&self.encoding, &self.parts, part));
        Ok(())
    }

    fn finish(mut self) -> Part {
        if self.encoding == "Entry" {
            self.parts.push(meaning(&self.parts));
        }
        Part {
            variant: self.variant,
            ..Part::of(&self.encoding, self.parts)
        }
    }
}

/// The name of a type in the specification.
fn word(name: &str) -> &str {
    match name {
        "Ask" => "MapAsk",
        "Body" => "Broadcast",
        "ModeTag" => "Mode",
        "PolicyTag" => "Policy",
        "PublishedVote" => "Vote",
        name => name,
    }
}

/// The name of an enum in the specification, where `Wanted` is a struct of the map.
fn enum_word(name: &str) -> &str {
    match name {
        "Wanted" => "WantedResponses",
        name => word(name),
    }
}

/// A zero-length part that explains the entry with these fields.
fn meaning(fields: &[Part]) -> Part {
    let content = |part: &Part| part.value.as_str().map(unhex);
    let [_, _, key, value] = fields else {
        panic!("an entry has four fields");
    };
    let key = content(key).unwrap();
    leaf("", Vec::new(), describe(&key, content(value).as_deref())).named("says")
}

impl Serializer for Tracer {
    type Ok = Part;
    type Error = Error;
    type SerializeSeq = Unfinished;
    type SerializeTuple = Unfinished;
    type SerializeTupleStruct = serde::ser::Impossible<Part, Error>;
    type SerializeTupleVariant = Unfinished;
    type SerializeMap = serde::ser::Impossible<Part, Error>;
    type SerializeStruct = Unfinished;
    type SerializeStructVariant = Unfinished;

    fn serialize_bool(self, value: bool) -> Result<Part, Error> {
        Ok(leaf("bool", [u8::from(value)].into(), value.into()))
    }

    fn serialize_u8(self, value: u8) -> Result<Part, Error> {
        Ok(leaf("byte", [value].into(), value.into()))
    }

    fn serialize_u16(self, value: u16) -> Result<Part, Error> {
        Ok(leaf("varint 16", varint(value.into()), value.into()))
    }

    fn serialize_u32(self, value: u32) -> Result<Part, Error> {
        Ok(leaf("varint 32", varint(value.into()), value.into()))
    }

    fn serialize_u64(self, value: u64) -> Result<Part, Error> {
        Ok(leaf("varint 64", varint(value), value.into()))
    }

    fn serialize_str(self, value: &str) -> Result<Part, Error> {
        Ok(leaf("text", with_length(value.as_bytes()), value.into()))
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<Part, Error> {
        Ok(leaf("bytes", with_length(value), hex(value).into()))
    }

    fn serialize_none(self) -> Result<Part, Error> {
        Ok(leaf("optional", [0].into(), Value::Null))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Part, Error> {
        let part = value.serialize(self)?;
        Ok(Part {
            encoding: format!("optional {}", part.encoding),
            bytes: [&[1], &*part.bytes].concat(),
            value: part.value,
            ..Part::default()
        })
    }

    fn serialize_unit_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
    ) -> Result<Part, Error> {
        let number = varint(index.into());
        Ok(Part {
            variant: Some((index, variant)),
            ..leaf(enum_word(name), number, variant.into())
        })
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<Part, Error> {
        let part = value.serialize(self)?;
        if name == "GenerationTag" {
            return Ok(part);
        }
        // The only other newtype. Its bytes are not a number.
        assert_eq!(name, "Ticket");
        Ok(leaf("6 bytes", part.bytes.clone(), hex(&part.bytes).into()))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<Part, Error> {
        let mut unfinished = Unfinished::variant(name, index, variant);
        unfinished.push("", value)?;
        Ok(unfinished.finish())
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Unfinished, Error> {
        Ok(Unfinished::new("bytes"))
    }

    fn serialize_tuple(self, len: usize) -> Result<Unfinished, Error> {
        Ok(Unfinished::new(&format!("fixed {len}")))
    }

    fn serialize_tuple_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Unfinished, Error> {
        Ok(Unfinished::variant(name, index, variant))
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Unfinished, Error> {
        Ok(Unfinished::new(name))
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Unfinished, Error> {
        Ok(Unfinished::variant(name, index, variant))
    }

    // The protocol uses none of these types. To add one, give it a name in the specification here.

    fn serialize_i8(self, _: i8) -> Result<Part, Error> {
        unimplemented!()
    }

    fn serialize_i16(self, _: i16) -> Result<Part, Error> {
        unimplemented!()
    }

    fn serialize_i32(self, _: i32) -> Result<Part, Error> {
        unimplemented!()
    }

    fn serialize_i64(self, _: i64) -> Result<Part, Error> {
        unimplemented!()
    }

    fn serialize_f32(self, _: f32) -> Result<Part, Error> {
        unimplemented!()
    }

    fn serialize_f64(self, _: f64) -> Result<Part, Error> {
        unimplemented!()
    }

    fn serialize_char(self, _: char) -> Result<Part, Error> {
        unimplemented!()
    }

    fn serialize_unit(self) -> Result<Part, Error> {
        unimplemented!()
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<Part, Error> {
        unimplemented!()
    }

    fn serialize_tuple_struct(
        self,
        _: &'static str,
        _: usize,
    ) -> Result<Self::SerializeTupleStruct, Error> {
        unimplemented!()
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self::SerializeMap, Error> {
        unimplemented!()
    }
}

impl SerializeSeq for Unfinished {
    type Ok = Part;
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.push("", value)
    }

    fn end(self) -> Result<Part, Error> {
        assert!(self.parts.iter().all(|part| part.encoding == "byte"));
        Tracer.serialize_bytes(&bytes_of(&self.parts))
    }
}

impl SerializeTuple for Unfinished {
    type Ok = Part;
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.push("", value)
    }

    /// A tuple of bytes is a little-endian number, and is rendered most significant digit first.
    fn end(self) -> Result<Part, Error> {
        if !self.parts.iter().all(|part| part.encoding == "byte") {
            return Ok(Part::list("pair", self.parts));
        }
        let bytes = bytes_of(&self.parts);
        let number: Vec<u8> = bytes.iter().rev().copied().collect();
        Ok(leaf(&self.encoding, bytes, hex(&number).into()))
    }
}

/// The specification's names for unnamed fields.
fn name_of(variant: Option<(u32, &str)>, index: usize) -> &'static str {
    match (variant, index) {
        (Some((_, "Frontier")), 1) => "origin",
        (Some((_, "Frontier")), 2) => "frontier",
        (Some((_, "Complete")), 1) => "after",
        (Some((_, "Complete")), 2) => "upto",
        other => panic!("{other:?} has no name"),
    }
}

impl SerializeTupleVariant for Unfinished {
    type Ok = Part;
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.push(name_of(self.variant, self.parts.len()), value)
    }

    fn end(self) -> Result<Part, Error> {
        Ok(self.finish())
    }
}

impl SerializeStruct for Unfinished {
    type Ok = Part;
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        self.push(name, value)
    }

    fn end(self) -> Result<Part, Error> {
        Ok(self.finish())
    }
}

impl SerializeStructVariant for Unfinished {
    type Ok = Part;
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        self.push(name, value)
    }

    fn end(self) -> Result<Part, Error> {
        Ok(self.finish())
    }
}

pub(super) fn unhex(digits: &str) -> Vec<u8> {
    let pairs = (0..digits.len()).step_by(2).map(|at| &digits[at..at + 2]);
    pairs
        .map(|pair| u8::from_str_radix(pair, 16).unwrap())
        .collect()
}
