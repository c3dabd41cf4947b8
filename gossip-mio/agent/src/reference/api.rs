//! `http-api.md`, `events.md` and `metrics.md`, from the routes, the schema and a running node.

use std::collections::BTreeMap;
use std::sync::Arc;

use clap::{Args, Command, FromArgMatches};
use serde_json::Value;

use super::{check, codes, markdown, table};
use crate::control::Control;
use crate::control::router::Answer;
use crate::http::message::Request;
use crate::http::routes::ROUTES;
use crate::output::schema;
use crate::services::peers::Peers;
use crate::services::reload::Reload;
use crate::settings::Flags;

/// The name of the definition that a schema refers to.
fn reference(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.strip_prefix("#/$defs/")
}

fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
}

/// A short name for the type that a schema describes.
fn type_of(schema: &Value, definitions: &Value) -> String {
    match reference(schema) {
        Some("count") => return "integer".to_owned(),
        Some(name @ ("id" | "stamp" | "value" | "time")) => return name.to_owned(),
        Some(name) => return type_of(&definitions[name], definitions),
        None => {}
    }
    if let Some(choices) = schema["anyOf"].as_array() {
        let choices = choices.iter().map(|choice| type_of(choice, definitions));
        return choices.collect::<Vec<_>>().join(" or ");
    }
    if schema["enum"].is_array() {
        return codes(strings(&schema["enum"]));
    }
    let named = |name| match (name, schema["properties"].as_object()) {
        ("array", _) => format!("list of {}", type_of(&schema["items"], definitions)),
        ("object", Some(fields)) => format!("{{{}}}", codes(fields.keys())),
        (name, _) => str::to_owned(name),
    };
    let names = strings(&schema["type"]).chain(schema["type"].as_str());
    names.map(named).collect::<Vec<_>>().join(" or ")
}

/// The section about one response: its description and its fields.
fn response(name: &str, definitions: &Value) -> String {
    let definition = &definitions[name];
    let description = definition["description"].as_str();
    let description = description.unwrap_or_else(|| panic!("describe {name} in schema.json"));
    let mut object = definition.get("items").unwrap_or(definition);
    if object.get("properties").is_none() {
        object = &definitions[reference(object).unwrap()];
    }
    let fields = object["properties"].as_object().unwrap().iter();
    let rows = fields
        .filter(|(field, _)| *field != "time")
        .map(|(field, schema)| {
            let description = markdown(schema["description"].as_str().unwrap_or_default());
            [
                format!("`{field}`"),
                type_of(schema, definitions),
                description,
            ]
        });
    let fields = table(["Field", "Type", "Description"], &rows.collect::<Vec<_>>());
    format!("### {name}\n\n{}\n\n{fields}\n", markdown(description))
}

#[test]
fn the_http_api_page_is_up_to_date() {
    let link = |name| match name {
        "event" => "[events](events.md)".to_owned(),
        "config" => "[configuration](configuration.md)".to_owned(),
        name => format!("[{name}](#{name})"),
    };
    let routes = |method: &str, input| {
        let routes = ROUTES.iter().filter(|route| route.method == method);
        let rows = routes.map(|route| {
            let response = route.response.map(link).unwrap_or_default();
            [
                format!("`{}`", route.path),
                codes(route.input),
                route.summary.to_owned(),
                response,
            ]
        });
        table(
            ["Path", input, "Description", "Response"],
            &rows.collect::<Vec<_>>(),
        )
    };
    let mut names = Vec::new();
    for name in ROUTES.iter().filter_map(|route| route.response).chain([
        "state_marker",
        "stream_warning",
        "error",
    ]) {
        if !names.contains(&name) && !["event", "config"].contains(&name) {
            names.push(name);
        }
    }
    let definitions = schema::definitions();
    let responses = names.iter().map(|name| response(name, &definitions));
    let parts = [
        ("get", routes("GET", "Parameters")),
        ("post", routes("POST", "Body")),
        ("responses", responses.collect()),
    ];
    check("http-api", &parts);
}

#[test]
fn the_events_page_is_up_to_date() {
    let field = |(name, schema): &(String, Value)| match schema["enum"].is_array() {
        true => format!(
            "`{name}` ({})",
            strings(&schema["enum"]).collect::<Vec<_>>().join(", ")
        ),
        false => format!("`{name}`"),
    };
    let rows = schema::events().into_iter().map(|event| {
        let fields: Vec<_> = event.fields.iter().map(field).collect();
        [
            format!("`{}`", event.name),
            markdown(&event.description),
            fields.join(", "),
        ]
    });
    let events = table(["Event", "Meaning", "Fields"], &rows.collect::<Vec<_>>());
    check("events", &[("events", events)]);
}

/// What an agent returns for `GET /v1/metrics`.
fn samples() -> Vec<Value> {
    let arguments = ["agent", "--name", "a", "--bind", "127.0.0.1:0"];
    let matches = Flags::augment_args(Command::new("agent")).get_matches_from(arguments);
    let flags = Flags::from_arg_matches(&matches).unwrap();
    let settings = flags.settings().unwrap();
    let (config, _) = settings.config().unwrap();
    let (handle, _) = gossip_mio::spawn(config.clone()).unwrap();
    let peers = Arc::new(Peers::new(handle.clone(), None, None));
    let reload = Arc::new(Reload::new(
        flags,
        settings,
        handle.clone(),
        None,
        None,
        None,
    ));
    let diagnosis = Arc::new(crate::services::diagnosis::Diagnosis::new(
        handle.clone(),
        &config,
    ));
    let control = Control::new(handle, peers, Arc::default(), diagnosis, config).reloading(reload);
    match control.answer(&Request::new("GET", "/v1/metrics", Vec::new())) {
        Answer::Json(samples) => serde_json::from_slice(&samples).unwrap(),
        other => panic!("not a list of metrics: {other:?}"),
    }
}

#[test]
fn the_metrics_page_is_up_to_date() {
    let samples = samples();
    let mut families = BTreeMap::<_, Vec<_>>::new();
    for sample in &samples {
        let name = sample["name"].as_str().unwrap();
        let family = match sample["kind"] == "histogram" {
            true => name.rsplit_once('_').unwrap().0,
            false => name,
        };
        families.entry(family).or_default().push(sample);
    }
    let library: Vec<_> = gossip_core::Metrics::default().samples().collect();
    let (mut node, mut agent) = (Vec::new(), Vec::new());
    for (name, samples) in families {
        let mut labels = BTreeMap::<_, Vec<_>>::new();
        for (label, value) in samples
            .iter()
            .flat_map(|one| one["labels"].as_object().unwrap())
        {
            let (values, value) = (labels.entry(label).or_default(), value.as_str().unwrap());
            if !values.contains(&value) {
                values.push(value);
            }
        }
        labels.retain(|label, _| *label != "le");
        // A label with one value describes this particular node, such as its version.
        let labels = labels.iter().map(|(label, values)| match values.len() {
            1 => format!("`{label}`"),
            _ => format!("`{label}` ({})", values.join(", ")),
        });
        let labels = labels.collect::<Vec<_>>().join(", ");
        let text = |field: &str| markdown(samples[0][field].as_str().unwrap());
        let row = [format!("`{name}`"), text("kind"), labels, text("help")];
        match library.iter().any(|sample| sample.name == name) {
            true => node.push(row),
            false => agent.push(row),
        }
    }
    let titles = ["Metric", "Type", "Labels", "Description"];
    check(
        "metrics",
        &[
            ("node", table(titles, &node)),
            ("agent", table(titles, &agent)),
        ],
    );
}
