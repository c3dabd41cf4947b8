//! Parses request bodies, and finds their unknown fields. Neither builds a JSON tree.
//!
//! Releases accept unknown fields, so they are reported instead of refused. The exception is a TTL:
//! ignoring it would make a value permanent.
//!
//! Release 0.4.0 never looks at a field without effect, such as one that is repeated later. The
//! typed bodies would refuse some of those, so [`check`] erases them.

mod edit;

use std::collections::BTreeSet;
use std::time::Duration;

use gossip_mio::gossip_core::{MAX_BATCH_OPERATIONS, MAX_MAP_VALUE};
use serde::Deserialize;
use serde::de::IgnoredAny;

use self::edit::{Cursor, keep_last, scalar, unwrap_unit_variant};
use crate::api::writes::{BATCH_TOO_LARGE, OperationKind, batch_too_large};
use crate::base::entry::{EXPECTED_VALUE, VALUE_TOO_LARGE, looks_like_ttl};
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

/// The fields that a put has in addition to its key.
const PUT_FIELDS: [&str; 4] = ["value", "policy", "lifetime_s", "ttl_s"];

/// The fields of a binary value, and of the targets of a query.
const NESTED_FIELDS: [&str; 6] = ["hex", "base64", "members", "showing", "key", "value"];

/// Parses a body that is a JSON object. An empty body has no fields.
pub(super) fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Refusal> {
    serde_json::from_slice(object(body)?).map_err(|error| refusal_for(&error))
}

fn object(body: &[u8]) -> Result<&[u8], Refusal> {
    match body.trim_ascii_start() {
        [] => Ok(b"{}"),
        [b'{', ..] => Ok(body),
        _ => Err(wrong("the body is not a JSON object")),
    }
}

fn refusal_for(error: &serde_json::Error) -> Refusal {
    if !error.is_data() {
        return wrong(format!("the body is not a JSON object, {error}"));
    }
    let text = error.to_string();
    let problem = text
        .rsplit_once(" at line ")
        .map_or(&*text, |parts| parts.0);
    if problem.ends_with(EXPECTED_VALUE) || problem.contains("untagged enum") {
        return wrong("a value is not a string: put it in quotes, or use an object with hex");
    }
    let problem: String = problem.chars().take(MAX_ERROR_CHARS).collect();
    if problem.starts_with(VALUE_TOO_LARGE) || problem.starts_with(BATCH_TOO_LARGE) {
        return Refusal::new(413, problem);
    }
    // Unlike serde's errors, the agent's own come with a remedy.
    if problem.starts_with("the ") {
        return wrong(problem);
    }
    let remedy = "gossip help routes lists the fields of each route";
    Refusal::with_remedy(400, problem.replace(": ", ", "), remedy)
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
        "put" => Some("ttl_s"),
        // The serde form of a query has an id, which the agent replaces.
        "query" => Some("id"),
        _ => None,
    };
    Some(names.chain(undocumented).chain(["command"]).collect())
}

fn misplaced_ttl(name: &str) -> Refusal {
    let remedy = "only a put can expire, with the field ttl_s next to its key and value";
    Refusal::with_remedy(400, format!("{name} would have no effect"), remedy)
}

/// Checks a request before it is applied, and returns the fields that will have no effect. It
/// also prepares the body for [`parse`].
pub(super) fn check(request: &mut Request) -> Result<BTreeSet<String>, Refusal> {
    let route = match request.path.split_first() {
        Some((version, rest)) if version == "v1" && request.method == "POST" => rest.join("/"),
        _ => return Ok(BTreeSet::new()),
    };
    let Some(known) = known_fields(&route).filter(|_| !route.starts_with("raw/")) else {
        return Ok(BTreeSet::new());
    };
    let mut survey = Survey {
        is_storing: routes::posted(request).is_some_and(|route| route.is_storing),
        ..Survey::default()
    };
    let mut parameters = request.parameters.iter().map(|(name, _)| name);
    if let Some(name) = parameters.find(|name| survey.is_storing && looks_like_ttl(name)) {
        return Err(misplaced_ttl(&format!("the parameter {name}")));
    }
    // Other routes report a malformed body themselves, or do not read it.
    match parse::<IgnoredAny>(&request.body) {
        Err(refusal) if survey.is_storing => return Err(refusal),
        // A change of the cluster's keys refuses unknown and repeated fields.
        Ok(_) if route != "cluster_keys" => {
            let start = request.body.len() - request.body.trim_ascii_start().len();
            survey.object(request.body.split_at_mut(start).1, &known)?;
        }
        _ => {}
    }
    if has_oversized_string(&request.body) {
        let remedy = format!("shorten each value to at most {MAX_MAP_VALUE} bytes");
        return Err(Refusal::with_remedy(413, "a string is too large", remedy));
    }
    Ok(survey.ignored)
}

/// The findings of a pass over a body. It copies no values, because they can be encryption keys.
#[derive(Default)]
struct Survey {
    is_storing: bool,
    ignored: BTreeSet<String>,
}

impl Survey {
    fn ignore(&mut self, name: &str) {
        if self.ignored.len() < MAX_REPORTED_FIELDS {
            self.ignored.insert(name.to_owned());
        }
    }

    /// Surveys a body or an operation, given its known fields.
    fn object(&mut self, json: &mut [u8], known: &[&'static str]) -> Result<(), Refusal> {
        let (mut requested_ttl, mut has_ttl) = (None, false);
        let fields = keep_last(json, known, |name, field, json| {
            let shortened = || name.chars().take(MAX_NAME_CHARS).collect::<String>();
            if self.is_storing && looks_like_ttl(name) && field.value(json) != b"null" {
                requested_ttl = Some(shortened());
            }
            if !known.contains(&name) {
                self.ignore(&shortened());
                // Only these bodies can hold an oversized string. Other routes may refuse the field.
                if self.is_storing {
                    field.erase(json);
                }
            }
        });
        let kind = fields
            .get("operation")
            .and_then(|it| scalar(it.value(json)));
        let is_delete = kind == Some(OperationKind::Delete);
        for (name, field) in fields {
            let value = field.value(json);
            match name {
                _ if is_delete && PUT_FIELDS.contains(&name) => {
                    self.ignore(name);
                    field.erase(json);
                }
                "operations" if value.starts_with(b"[") => self.operations(value)?,
                "value" | "payload" => prune(value, 0),
                "policy" => unwrap_unit_variant(value),
                "changes" => prune(value, 2),
                "targets" => {
                    prune(value, 2);
                    unwrap_unit_variant(value);
                }
                // serde's own error would not name the field.
                _ if name.ends_with("_s") && value != b"null" => {
                    if scalar(value).is_none_or(|it| Duration::try_from_secs_f64(it).is_err()) {
                        return Err(wrong(format!(
                            "{name} must be a number of seconds, at least 0: send one like 30, without quotes"
                        )));
                    }
                    has_ttl |= looks_like_ttl(name);
                }
                _ => {}
            }
        }
        match requested_ttl.filter(|_| !has_ttl && !is_delete) {
            Some(name) if known.contains(&name.as_str()) => Err(wrong(format!(
                "the field {name} is repeated as null: send it once"
            ))),
            Some(name) => Err(misplaced_ttl(&format!("the field {name}"))),
            None => Ok(()),
        }
    }

    /// Surveys the operations of a batch.
    fn operations(&mut self, list: &mut [u8]) -> Result<(), Refusal> {
        let known = [&["operation", "key"][..], &PUT_FIELDS].concat();
        let mut cursor = Cursor::new();
        for _ in 0..=MAX_BATCH_OPERATIONS {
            match cursor.next_element(list) {
                None => return Ok(()),
                Some(json @ [b'{', ..]) => self.object(json, &known)?,
                Some(json @ [b'[', ..]) => array_operation(json)?,
                Some(_) => return Err(malformed_operation()),
            }
        }
        Err(refusal_for(&batch_too_large()))
    }
}

fn malformed_operation() -> Refusal {
    wrong("an operation is malformed: send an object with the fields operation and key")
}

/// Surveys `["delete", key]`, or `["put", key, value]` with an optional policy and TTL.
fn array_operation(json: &mut [u8]) -> Result<(), Refusal> {
    let mut cursor = Cursor::new();
    let max_arguments = match cursor.next_element(json).and_then(|kind| scalar(kind)) {
        Some(OperationKind::Put) => 4,
        Some(OperationKind::Delete) => 1,
        None => return Err(malformed_operation()),
    };
    for index in 0..=max_arguments {
        match (index, cursor.next_element(json)) {
            (_, None) => return Ok(()),
            (1, Some(value)) => prune(value, 0),
            (2, Some(policy)) => unwrap_unit_variant(policy),
            _ => {}
        }
    }
    Err(malformed_operation())
}

/// Erases the overridden [`NESTED_FIELDS`] of a value, and of `depth` levels below it.
fn prune(json: &mut [u8], depth: u8) {
    if json.starts_with(b"{") {
        let fields = keep_last(json, &NESTED_FIELDS, |_, _, _| {});
        let has_hex = fields
            .get("hex")
            .is_some_and(|it| it.value(json) != b"null");
        for (name, field) in fields {
            if name == "base64" && has_hex {
                field.erase(json);
            } else if depth > 0 {
                prune(field.value(json), depth - 1);
            }
        }
    } else if json.starts_with(b"[") && depth > 0 {
        let mut cursor = Cursor::new();
        while let Some(element) = cursor.next_element(json) {
            prune(element, depth - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use gossip_mio::gossip_core::{Command, Targets};
    use serde::de::DeserializeOwned;
    use serde_json::Value;

    use super::*;
    use crate::api::lifecycle::{LeaveRequest, WaitReplicated};
    use crate::api::writes::{Batch, Query, SetMany};

    fn read<T: DeserializeOwned>(route: &str, body: &str) -> Result<T, Refusal> {
        let mut request = Request::new("POST", &format!("/v1/{route}"), body.into());
        check(&mut request)?;
        parse(&request.body)
    }

    /// Parses a command as release 0.4.0 does.
    fn released(route: &str, body: &str) -> Command {
        let mut tree: Value = body.parse().unwrap();
        tree["command"] = route.into();
        serde_json::from_value(tree).unwrap()
    }

    #[test]
    fn operations_keep_their_released_meaning() {
        let long = "x".repeat(MAX_STRING_BYTES + 1);
        for operation in [
            r#"["put","k","v"], ["delete","l"]"#,
            r#"[0,"k",{"hex":1,"hex":"00"},{"merge":{}},30], [1,"l"]"#,
            r#"{"operation":"delete","key":[],"k\u0065y":"k","value":"\",","operation":"put"}"#,
            r#"{"operation":0,"key":"k","value":"","lifetime_s":"1","lifetime_s":2}"#,
            r#"{"operation":"put","key":"k","value":"","policy":{"merge":null}}"#,
            r#"{"operation":"put","key":"k","value":{"hex":"00","base64":false}}"#,
            r#"{ "value" : 1 , "operation":"delete", "key":"k", "policy":0 , "ttl_s":"" }"#,
            &format!(r#"{{"operation":"delete","key":"k","note":"{long}"}}"#),
        ] {
            let body = format!(r#" {{"operations":[0],"operations":[{operation}]}} "#);
            let Batch { operations } = read("batch", &body).unwrap();
            assert_eq!(Command::from(operations), released("batch", &body));
        }
    }

    #[test]
    fn other_bodies_keep_their_released_meaning() {
        let body = r#"{"changes":[["k",{"hex":"?","hex":"00"}]]}"#;
        let changes: SetMany = read("set_many", body).unwrap();
        assert_eq!(Command::from(changes), released("set_many", body));
        let targets = |json: &str| {
            let body = format!(r#"{{"topic":"t","targets":{json}}}"#);
            read::<Query>("query", &body).unwrap().targets
        };
        assert_eq!(targets(r#"{"all":{}}"#), Targets::All);
        assert_eq!(
            targets(r#"{"showing":{"key":"a","key":"b","value":{"hex":"","hex":"76"}}}"#),
            targets(r#"{"showing":{"key":"b","value":"v"}}"#)
        );
        let body = r#"{"forget":true,"forget":false,"wait_s":1e18}"#;
        assert!(!read::<LeaveRequest>("leave", body).unwrap().forget);
        assert!(read::<WaitReplicated>("wait_replicated", r#"{"peers":1,"x":1}"#).is_err());
    }

    #[test]
    fn malformed_operations_and_lost_ttls_are_refused() {
        for operation in [
            "[]",
            r#"["put","k"]"#,
            r#"["delete","k","v"]"#,
            r#"["put","k","v","merge","30"]"#,
            r#"["put","k","v","merge",null,30]"#,
            r#"{"operation":"put","key":"k","value":"","ttl_s":1,"ttl_s":null}"#,
            r#"{"operation":"put","key":"k","value":"","ttl_s":1,"ttl_s":"1"}"#,
            r#"{"operation":"delete","key":"k","value":"","ttl":1,"operation":"put"}"#,
        ] {
            let result = read::<Batch>("batch", &format!(r#"{{"operations":[{operation}]}}"#));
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
