//! The agent's responses match `schema.json`, which API clients rely on.

use std::fs;

use serde_json::Value;

use crate::agent::Agent;
use crate::http::{ask, readable};

/// Validates a response against a definition in the schema.
pub(crate) fn check(definition: &str, answer: &Value) {
    let mut schema: Value = serde_json::from_str(include_str!("../../schema.json")).unwrap();
    schema["$ref"] = format!("#/$defs/{definition}").into();
    let mut compiler = boon::Compiler::new();
    compiler.add_resource("urn:gossip:schema", schema).unwrap();
    let mut schemas = boon::Schemas::new();
    let root = compiler.compile("urn:gossip:schema", &mut schemas).unwrap();
    if let Err(error) = schemas.validate(answer, root) {
        panic!("{definition}: {error}\n{answer:#}");
    }
    assert!(answer.as_array().is_none_or(|list| !list.is_empty()));
}

#[test]
fn every_response_matches_the_schema() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let rule = "[[on]]\nevent = \"isolated\"\nwhere = { name = \"x*\" }\nrun = [\"true\"]\n";
    let (rule, keys) = (file("rule.toml", rule), file("keys", &"0a".repeat(32)));
    let keys = ["--key-file", keys.as_str()];
    let more = [
        "--config",
        &rule,
        "--datacenter",
        "dc-1",
        "--set",
        "role=db",
    ];
    let (a, address) = readable("a", &[&keys[..], &more, &["--dev"]].concat());
    let seed = ["--seed", a.address.as_str()];
    let start = |name: &str| {
        let agent = Agent::start(name, &[&keys[..], &seed].concat());
        a.wait_for("member_up", |line| line["name"] == name);
        agent
    };
    let (b, c) = (start("b"), start("c"));
    assert!(b.cli(&["put", "k=v"]).status.success());
    a.wait_for("map_changed", |_| true);
    let (_, config) = ask(address, "GET /v1/config", "");
    let (_, agreement) = ask(address, "GET /v1/agreement/role", "");
    c.signal("-KILL");
    a.wait_for("member_down", |_| true);

    check("config", &serde_json::from_str(&config).unwrap());
    check("agreement", &serde_json::from_str(&agreement).unwrap());
    for (definition, arguments) in [
        ("status", &["status"][..]),
        ("members", &["members"]),
        ("member", &["member", "c"]),
        ("neighbours", &["neighbours"]),
        ("map", &["ls"]),
        ("map", &["get", "k"]),
        ("metrics", &["metrics"]),
        ("keys", &["keys", "list"]),
        ("doctor", &["doctor"]),
        ("probe", &["check"]),
        ("probe", &["check", "--live"]),
    ] {
        check(definition, &a.json(arguments));
    }
    // This fails, because c is down.
    let reach = a.cli(&["reach", "--json"]);
    assert_eq!(reach.status.code(), Some(4));
    check("reach", &serde_json::from_slice(&reach.stdout).unwrap());
    for target in [
        "/livez",
        "/readyz",
        "/readyz?verbose&max_down=0&unsettled=1h",
    ] {
        let (_, probe) = ask(address, &format!("GET {target}"), "");
        check("probe", &serde_json::from_str(&probe).unwrap());
    }
    let events = a.cli(&["events", "--since", "1h", "--count", "5", "--json"]);
    for line in String::from_utf8(events.stdout).unwrap().lines() {
        check("event", &serde_json::from_str(line).unwrap());
    }
    let (_, refused) = ask(address, "GET /v1/members/nobody", "");
    check("error", &serde_json::from_str(&refused).unwrap());
    // The status of an agent without peers has additional fields.
    let alone = Agent::start("alone", &["--seed", "127.0.0.1:1"]);
    alone.wait_for("seed_silent", |_| true);
    check("status", &alone.json(&["status"]));
}
