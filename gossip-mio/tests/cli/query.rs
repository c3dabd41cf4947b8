//! The filters that select the targets of `gossip query`.

use serde_json::Value;

use crate::map::{assert_fails, ready, run};

#[test]
fn a_target_passes_every_filter_and_globs_are_opt_in() {
    let a = ready("a", &["--set=role=db1", "--set=zone=x"]);
    let member = |name, role, zone| {
        let member = ready(name, &["--seed", &a.address, "--set", role, "--set", zone]);
        a.wait_for("attribute_changed", |line| line["name"] == name);
        member
    };
    let _b = member("b", "role=db1", "zone=x");
    let _c = member("c", "role=db*", "zone=x");
    let d = member("d", "role=db1", "zone=y");
    let answered = |filters: &str| {
        let line = format!("query role --json --need all --timeout 40s {filters}");
        let mut names: Vec<_> = (run(&a, &line).lines())
            .map(|line| serde_json::from_str::<Value>(line).unwrap())
            .filter(|event| event["event"] == "answer")
            .map(|event| event["name"].as_str().unwrap().to_owned())
            .collect();
        names.sort();
        names.concat()
    };
    for (filters, expected) in [
        ("--where role=db*", "c"),
        ("--where role=db* --where zone=x", "c"),
        ("--role db1 --where zone=x", "b"),
        ("--glob --role db*", "bcd"),
        ("--glob --where role=db? --where zone=x", "bc"),
    ] {
        assert_eq!(answered(filters), expected, "{filters}");
    }
    let unmatched = a.cli(&["query", "role", "--glob", "--where=rack=*", "--need=all"]);
    assert_fails(&unmatched, 4, "no other member matches");
    assert_fails(&a.cli(&["query", "role", "--role=d*"]), 0, "--glob");

    drop(d);
    a.wait_for("member_down", |line| line["name"] == "d");
    assert_eq!(answered("--glob --role db*"), "bc");
}
