//! The JSON fields of the last release still exist, with the same types.
//!
//! The tests in `tests/cli` hold the agent to `schema.json`. Comparing that file with the
//! schema of a release therefore also covers the events that no test here provokes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::release::last_release;

#[test]
fn the_schema_keeps_every_field_value_and_type() {
    let current = Path::new(env!("CARGO_MANIFEST_DIR")).join("schema.json");
    let current = Schema::read(&current).outline();
    let released = Schema::read(&last_release().file("schema.json")).outline();
    let lost: Vec<_> = released.facts.difference(&current.facts).collect();
    assert!(lost.is_empty(), "no longer in the schema: {lost:#?}");
    for (path, types) in &released.types {
        let now = current.types.get(path);
        let is_kept = now.is_some_and(|now| now.is_subset(types));
        assert!(is_kept, "{path} was {types:?} and is now {now:?}");
    }
}

/// A JSON Schema in the layout of `schema.json`.
pub(crate) struct Schema(Value);

/// What a consumer may rely on, by the path of a field.
#[derive(Default)]
struct Outline {
    /// These may only grow.
    facts: BTreeSet<String>,
    /// These may only shrink: a consumer does not expect a new type, not even `null`.
    types: BTreeMap<String, BTreeSet<String>>,
}

impl Schema {
    pub(crate) fn read(file: &Path) -> Self {
        Self(serde_json::from_slice(&fs::read(file).unwrap()).unwrap())
    }

    fn outline(&self) -> Outline {
        let mut outline = Outline::default();
        for (name, definition) in self.0["$defs"].as_object().unwrap() {
            self.walk(name, definition, &mut outline);
        }
        outline
    }

    fn walk(&self, path: &str, schema: &Value, outline: &mut Outline) {
        let list = |keyword: &str| match schema.get(keyword) {
            Some(Value::Array(items)) => items.iter().collect(),
            other => Vec::from_iter(other),
        };
        if let Some(reference) = schema["$ref"].as_str() {
            self.walk(path, self.0.pointer(&reference[1..]).unwrap(), outline);
        }
        for name in list("type") {
            let types = outline.types.entry(path.to_owned()).or_default();
            types.insert(name.as_str().unwrap().to_owned());
        }
        for value in list("enum") {
            outline.facts.insert(format!("{path} can be {value}"));
        }
        for name in list("required") {
            outline.facts.insert(format!("{path} always has {name}"));
        }
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            let path = format!("{path}.{name}");
            self.walk(&path, property, outline);
            outline.facts.insert(path);
        }
        for element in ["items", "additionalProperties"].into_iter().flat_map(list) {
            self.walk(&format!("{path}[]"), element, outline);
        }
        for branch in ["allOf", "anyOf", "oneOf"].into_iter().flat_map(list) {
            match event_kind(branch) {
                Some(kind) => self.walk(&format!("{path}({kind})"), branch, outline),
                None => self.walk(path, branch, outline),
            }
        }
    }

    /// Checks a response against a definition. Unknown fields and enum values are allowed.
    #[track_caller]
    pub(crate) fn check(&self, definition: &str, response: &Value) {
        assert_ne!(response, &json!([]), "an empty list shows no fields");
        self.validate(json!({ "$ref": format!("#/$defs/{definition}") }), response);
    }

    /// Checks the fields that are specific to the kind of an event, if the schema knows the kind.
    #[track_caller]
    pub(crate) fn check_event(&self, event: &Value) {
        let mut kinds = self.0["$defs"]["event"]["oneOf"].as_array().unwrap().iter();
        if let Some(kind) = kinds.find(|kind| event_kind(kind) == event["event"].as_str()) {
            self.validate(kind.clone(), event);
        }
    }

    #[track_caller]
    fn validate(&self, mut schema: Value, instance: &Value) {
        schema["$schema"] = self.0["$schema"].clone();
        schema["$defs"] = self.0["$defs"].clone();
        allow_additions(&mut schema);
        let mut compiler = boon::Compiler::new();
        compiler.add_resource("urn:gossip:schema", schema).unwrap();
        let mut schemas = boon::Schemas::new();
        let root = compiler.compile("urn:gossip:schema", &mut schemas).unwrap();
        if let Err(error) = schemas.validate(instance, root) {
            panic!("{error}\nin {instance:#}");
        }
    }
}

fn event_kind(branch: &Value) -> Option<&str> {
    branch["properties"]["event"]["const"].as_str()
}

fn allow_additions(schema: &mut Value) {
    match schema {
        Value::Object(keywords) => {
            keywords.retain(|keyword, value| keyword != "enum" && *value != false);
            keywords.values_mut().for_each(allow_additions);
        }
        Value::Array(items) => items.iter_mut().for_each(allow_additions),
        _ => {}
    }
}
