//! Parses request bodies, and finds their unknown fields. Neither builds a JSON tree.
//!
//! Unknown fields are reported instead of refused. The exception is a TTL: ignoring it would make a
//! value permanent.

use std::collections::BTreeSet;
use std::fmt::{self, Formatter};
use std::marker::PhantomData;

use gossip_mio::gossip_core::{Command, MAX_MAP_VALUE};
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_path_to_error::{Path, Track};

use crate::api::writes::OperationKind;
use crate::base::entry::{WriteError, looks_like_ttl};
use crate::http::message::Request;
use crate::http::refusal::{Refusal, wrong};
use crate::http::routes::{self, ROUTES};

/// The maximum number of reported fields, and the maximum length of each name.
const MAX_REPORTED_FIELDS: usize = 16;
const MAX_NAME_CHARS: usize = 64;

/// The maximum length of a JSON error, which may quote its input.
const MAX_ERROR_CHARS: usize = 300;

/// The length of the largest value in hexadecimal.
const MAX_STRING_BYTES: usize = 2 * MAX_MAP_VALUE;

/// The fields of an operation in a batch.
const PUT_FIELDS: &[&str] = &["operation", "key", "value", "policy", "lifetime_s", "ttl_s"];
const DELETE_FIELDS: &[&str] = &["operation", "key"];

impl From<WriteError> for Refusal {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Invalid(sentence) => Self::new(400, sentence),
            WriteError::TooLarge(sentence) => Self::new(413, sentence),
        }
    }
}

/// Parses a body that is a JSON object. An empty body has no fields.
pub(super) fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Refusal> {
    deserialize(body, PhantomData)
}

/// Parses the body of a write.
pub(super) fn command<'a, T>(body: &'a [u8]) -> Result<Command, Refusal>
where
    T: Deserialize<'a> + TryInto<Command, Error = WriteError>,
{
    Ok(parse::<T>(body)?.try_into()?)
}

fn deserialize<'a, S: DeserializeSeed<'a>>(body: &'a [u8], seed: S) -> Result<S::Value, Refusal> {
    let mut json = serde_json::Deserializer::from_slice(match body.trim_ascii_start() {
        [] => b"{}",
        [b'{', ..] => body,
        _ => return Err(wrong("the body is not a JSON object")),
    });
    let mut track = Track::new();
    seed.deserialize(serde_path_to_error::Deserializer::new(
        &mut json, &mut track,
    ))
    .and_then(|value| json.end().map(|()| value))
    .map_err(|error| refusal_for(&error, &track.path()))
}

fn refusal_for(error: &serde_json::Error, path: &Path) -> Refusal {
    if !error.is_data() {
        return wrong(format!("the body is not a JSON object, {error}"));
    }
    let problem = match path.iter().next() {
        Some(_) => format!("cannot read the field {path}, {error}"),
        None => error.to_string(),
    };
    let problem: String = problem.chars().take(MAX_ERROR_CHARS).collect();
    let remedy = "gossip help routes lists the fields of each route";
    Refusal::with_remedy(400, problem, remedy)
}

/// Whether a string exceeds [`MAX_STRING_BYTES`], with each escape counted as one byte. serde would
/// copy such a string into an error message, at up to six times its size.
fn has_oversized_string(body: &[u8]) -> bool {
    let (mut rest, mut length) = (body, None);
    while length.unwrap_or(0) + rest.len() > MAX_STRING_BYTES {
        (rest, length) = match (rest, length) {
            (_, Some(length)) if length > MAX_STRING_BYTES => return true,
            ([b'"', rest @ ..], _) => (rest, length.xor(Some(0))),
            ([b'\\', b'u', _, _, _, _, rest @ ..] | [b'\\', _, rest @ ..] | [_, rest @ ..], _) => {
                (rest, length.map(|length| length + 1))
            }
            ([], _) => break,
        };
    }
    false
}

/// The fields that a `POST` to `/v1/{route}` reads.
fn known_fields(route: &str) -> Option<Vec<&'static str>> {
    let mut posts = ROUTES.iter().filter(|one| one.method == "POST");
    let found = posts.find(|one| one.path.strip_prefix("/v1/") == Some(route))?;
    let names = found.input.iter().map(|name| name.trim_matches(['[', ']']));
    let undocumented = match route {
        "put" | "add" => Some("ttl_s"),
        // The serde form of a query has an id, which the agent replaces.
        "query" => Some("id"),
        _ => None,
    };
    Some(names.chain(undocumented).chain(["command"]).collect())
}

fn misplaced_ttl(name: &str) -> Refusal {
    let remedy = "only put and add take a TTL, as the field ttl_s next to the key";
    Refusal::with_remedy(400, format!("{name} would have no effect"), remedy)
}

/// Checks a request before it is applied, and returns the fields that will have no effect.
pub(super) fn check(request: &Request) -> Result<BTreeSet<String>, Refusal> {
    let route = match request.path.split_first() {
        Some((version, rest)) if version == "v1" && request.method == "POST" => rest.join("/"),
        _ => return Ok(BTreeSet::new()),
    };
    let Some(known) = known_fields(&route).filter(|_| !route.starts_with("raw/")) else {
        return Ok(BTreeSet::new());
    };
    let is_storing = routes::posted(request).is_some_and(|route| route.is_storing);
    let mut parameters = request.parameters.iter().map(|(name, _)| name);
    if let Some(name) = parameters.find(|name| is_storing && looks_like_ttl(name)) {
        return Err(misplaced_ttl(&format!("the parameter {name}")));
    }
    if has_oversized_string(&request.body) {
        let remedy = format!("shorten each value to at most {MAX_MAP_VALUE} bytes");
        return Err(Refusal::with_remedy(413, "a string is too large", remedy));
    }
    let mut survey = Survey::default();
    let fields = Fields {
        survey: &mut survey,
        known: &known,
    };
    let surveyed = deserialize(&request.body, fields);
    // Other routes report a malformed body themselves, or do not read it.
    if is_storing {
        surveyed?;
        if let Some(name) = survey.misplaced_ttl {
            return Err(misplaced_ttl(&format!("the field {name}")));
        }
    }
    Ok(survey.ignored)
}

/// The findings of a pass over a body. It copies no values, because they can be encryption keys.
///
/// `serde_ignored` cannot replace it, because an unknown TTL is accepted if it is null.
#[derive(Default)]
struct Survey {
    ignored: BTreeSet<String>,
    misplaced_ttl: Option<String>,
}

impl Survey {
    fn ignore(&mut self, name: &str) {
        if self.ignored.len() < MAX_REPORTED_FIELDS {
            self.ignored.insert(shortened(name));
        }
    }
}

fn shortened(name: &str) -> String {
    name.chars().take(MAX_NAME_CHARS).collect()
}

/// Surveys a body or an operation.
struct Fields<'a> {
    survey: &'a mut Survey,
    known: &'a [&'static str],
}

impl<'de> DeserializeSeed<'de> for Fields<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Fields<'_> {
    type Value = ();

    fn expecting(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("an object with the fields operation and key")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let mut kind = None;
        let mut present = BTreeSet::new();
        let mut has_ttl = false;
        let mut unknown_ttl = None;
        while let Some(name) = fields.next_key::<String>()? {
            match self.known.iter().copied().find(|known| *known == name) {
                Some("operations") => fields.next_value_seed(Operations(self.survey))?,
                Some("operation") => kind = Some(fields.next_value::<OperationKind>()?),
                Some(known) => {
                    let is_set = fields.next_value::<Option<IgnoredAny>>()?.is_some();
                    has_ttl |= is_set && looks_like_ttl(known);
                    present.insert(known);
                }
                None => {
                    let is_set = fields.next_value::<Option<IgnoredAny>>()?.is_some();
                    if is_set && looks_like_ttl(&name) {
                        unknown_ttl = Some(shortened(&name));
                    }
                    self.survey.ignore(&name);
                }
            }
        }
        if kind == Some(OperationKind::Delete) {
            for name in present.iter().filter(|name| !DELETE_FIELDS.contains(name)) {
                self.survey.ignore(name);
            }
        } else if unknown_ttl.is_some() && !has_ttl {
            self.survey.misplaced_ttl = unknown_ttl;
        }
        Ok(())
    }

    /// Checks the length of `["delete", key]`, or of `["put", key, value, policy, ttl]`.
    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        let max_arguments = match elements.next_element()? {
            Some(OperationKind::Put) => 4,
            Some(OperationKind::Delete) => 1,
            None => return Err(Error::missing_field("operation")),
        };
        for _ in 0..=max_arguments {
            if elements.next_element::<IgnoredAny>()?.is_none() {
                return Ok(());
            }
        }
        Err(Error::custom("the operation has too many elements"))
    }
}

/// Surveys the operations of a batch.
struct Operations<'a>(&'a mut Survey);

impl<'de> DeserializeSeed<'de> for Operations<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for Operations<'_> {
    type Value = ();

    fn expecting(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("a list of operations")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        loop {
            let operation = Fields {
                survey: self.0,
                known: PUT_FIELDS,
            };
            if list.next_element_seed(operation)?.is_none() {
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use gossip_mio::gossip_core::MAX_BATCH_OPERATIONS;
    use serde_json::json;

    use super::*;
    use crate::api::writes::Batch;

    /// The command and the ignored fields of a batch.
    fn batch(operations: &str) -> Result<(Command, BTreeSet<String>), Refusal> {
        let body = format!(r#" {{"operations":[{operations}]}} "#);
        let request = Request::new("POST", "/v1/batch", body.into());
        let ignored = check(&request)?;
        Ok((parse::<Batch>(&request.body)?.operations?.into(), ignored))
    }

    #[test]
    fn operations_mean_the_same_as_in_the_serde_form_of_a_command() {
        for operations in [
            r#"["put","k","v"], ["delete","l"]"#,
            r#"["put","k",{"hex":"00"},"merge",30]"#,
            r#"{"k\u0065y":"k","value":"\",","operation":"put","lifetime_s":2}"#,
        ] {
            let form = format!(r#"{{"command":"batch","operations":[{operations}]}}"#);
            let expected: Command = serde_json::from_str(&form).unwrap();
            assert_eq!(batch(operations).unwrap(), (expected, BTreeSet::new()));
        }
    }

    #[test]
    fn a_delete_reports_the_fields_of_a_put() {
        let delete = r#"{"value":"","operation":"delete","key":"k","ttl_s":1,"x":0}"#;
        assert_eq!(
            json!(batch(delete).unwrap().1),
            json!(["ttl_s", "value", "x"])
        );
    }

    #[test]
    fn an_error_names_its_field() {
        let refusal = batch(r#"["delete","k"],{"operation":"put","policy":"x"}"#).unwrap_err();
        let error = refusal.value()["error"].to_string();
        assert!(error.contains("operations[1].policy"), "{error}");
    }

    #[test]
    fn a_batch_beyond_the_limit_is_too_large() {
        let many = vec![r#"["delete","k"]"#; MAX_BATCH_OPERATIONS + 2].join(",");
        assert_eq!(batch(&many).unwrap_err().status, 413);
    }

    #[test]
    fn malformed_operations_and_lost_ttls_are_refused() {
        for operation in [
            "[]",
            r#"["put","k"]"#,
            r#"{"operation":"delete","key":"k","key":"l"}"#,
            r#"["delete","k","v"]"#,
            r#"["put","k","v","merge","30"]"#,
            r#"["put","k","v","merge",null,30]"#,
            r#"{"operation":"put","key":"k","value":"","ttl_s":1,"ttl_s":null}"#,
            r#"{"operation":"put","key":"k","value":"","ttl_s":1,"ttl_s":"1"}"#,
            r#"{"operation":"delete","key":"k","value":"","ttl":1,"operation":"put"}"#,
        ] {
            let result = batch(operation);
            assert_eq!(result.err().map(|it| it.status), Some(400), "{operation}");
        }
    }

    #[test]
    fn an_escape_counts_as_one_byte_of_a_string() {
        let body = |more| {
            format!(
                r#"["a\\","\"\u0000{}"]"#,
                "x".repeat(MAX_STRING_BYTES - 2 + more)
            )
        };
        assert!(!has_oversized_string(body(0).as_bytes()));
        assert!(has_oversized_string(body(1).as_bytes()));
    }
}
