//! The spellings of `where` and `with_attributes` that operators expect to work.

use std::fs;

use serde_json::{Value, json};

use crate::agent::Agent;
use crate::harness::eventually;
use crate::settings::Site;

/// What a rule's program has saved.
fn input(site: &Site, file: &str) -> Value {
    eventually(file, || {
        serde_json::from_slice(&fs::read(site.path(file)).ok()?).ok()
    })
}

fn rule(keys: &str, file: &str) -> String {
    format!("[[on]]\n{keys}\nrun = ['sh', '-c', 'cat > {file}']\n")
}

#[test]
fn an_address_is_selected_by_its_ip_its_range_or_a_glob() {
    let cases = [
        ("127.0.0.0/8", 1),
        ("127.0.0.1", 1),
        ("127.0.0.?", 1),
        ("127.0.0.1:*", 1),
        ("127.0.1.0/24", 0),
        ("127.0.0.10", 0),
        ("127.0.0.1:1", 0),
        ("fd00::/8", 0),
    ];
    let site = Site::new();
    let rules = cases.iter().enumerate().map(|(n, (pattern, _))| {
        let keys = format!("members = 'alive'\nwhere.address = '{pattern}'");
        rule(&keys, &format!("list-{n}"))
    });
    let event = rule("event = 'member_up'\nwhere.address = '127.0.0.0/8'", "up");
    site.write("f.toml", rules.collect::<String>() + &event);
    site.run("config check --strict f.toml", &[]).is(0, "");
    let a = site.agent(&["--config=f.toml"], &[]);
    for (n, (pattern, count)) in cases.into_iter().enumerate() {
        let list = input(&site, &format!("list-{n}"));
        assert_eq!(list.as_array().unwrap().len(), count, "{pattern}");
    }
    let _b = Agent::start_at("1s", "b", &["--seed", &a.address]);
    assert_eq!(input(&site, "up")["name"], "b");
}

#[test]
fn a_pattern_that_matches_no_address_gets_a_warning() {
    for (trigger, pattern, remedy) in [
        ("members = 'alive'", "10.9.0.1/24", "use 10.9.0.0/24"),
        ("members = 'alive'", "web-*", "like 10.0.0.0/8"),
        ("members = 'alive'", "10.9.0.", "selects no member"),
        ("members = 'alive'", "2001:0db8:*", "leading zeros"),
        ("event = 'member_up'", "db.example.com", "can never run"),
    ] {
        let keys = format!("{trigger}\nwhere.address = '{pattern}'");
        Site::new().warns(&rule(&keys, "unused"), &[], remedy);
    }
}

#[test]
fn with_attributes_accepts_the_spelling_of_where() {
    let site = Site::new();
    let keys = "members = 'alive'\nwith_attributes = ['attributes.port', 'a*s']";
    site.write("f.toml", rule(keys, "list"));
    let _a = site.agent(&["--config=f.toml", "--set=port=80", "--set=cpus=2"], &[]);
    assert_eq!(
        input(&site, "list")[0]["attributes"],
        json!({ "port": "80" })
    );
}
