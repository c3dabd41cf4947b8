//! Backups, restores and the memory of an import.

use std::net::UdpSocket;

use crate::agent::output;
use crate::config::File;
use crate::control::raw;
use crate::map::{assert_fails, post, ready, run, succeeded};
use crate::schema::check;

#[test]
fn the_export_of_a_stopped_store_restores_deleted_keys() {
    let state = tempfile::tempdir().unwrap();
    let store = state.path().join("a.redb");
    let store = store.to_str().unwrap();
    let a = ready("a", &["--state", state.path().to_str().unwrap()]);
    let b = ready("b", &["--seed", &a.address]);
    let long_key = "k".repeat(512);
    succeeded(&a.piped(&["put", &long_key, "--file", "-"], &[0xff; 2000]));
    for line in [
        "put lease x --ttl 1h",
        "put gone x",
        "delete gone",
        "add cfg/hits 3",
        "keep cfg/owner a",
    ] {
        run(&a, line);
    }
    b.wait_for("map_changed", |line| line["key"] == "cfg/owner");
    let mistaken = a.cli(&["export", "backup.jsonl"]);
    assert!(String::from_utf8_lossy(&mistaken.stderr).contains("gossip export > FILE"));
    let live = run(&a, "export");
    let in_use = output(&["store", "export", store]);
    assert_eq!(in_use.status.code(), Some(1));
    assert_fails(
        &b.piped(&["import", "-"], &in_use.stdout),
        2,
        "export again",
    );
    drop(a);
    assert_eq!(succeeded(&output(&["store", "export", store])), live);
    assert_fails(&b.cli(&["import", store]), 2, "gossip store export");

    assert_eq!(run(&b, "delete --prefix cfg/"), "deleted 2 keys\n");
    let backup = succeeded(&output(&["store", "export", store, "cfg/"]));
    succeeded(&b.piped(&["import", "-"], backup.as_bytes()));
    // The restored counter consists of other increments, so only its receipts differ.
    let without_receipts = |export: &str| -> Vec<serde_json::Value> {
        let lines = export.lines().map(|line| {
            let mut line: serde_json::Value = serde_json::from_str(line).unwrap();
            line.as_object_mut().unwrap().remove("receipts");
            line
        });
        lines.collect()
    };
    let restored = run(&b, "export --allow-unsynced");
    assert_eq!(without_receipts(&restored), without_receipts(&live));
}

#[test]
fn a_dry_run_checks_against_the_map_and_writes_nothing() {
    let a = ready("a", &[]);
    run(&a, "put same v");
    let before = run(&a, "export");
    let input = before.clone() + r#"{"key":"new","value":"v"}"#;
    let dry_run = |input: &str| a.piped(&["import", "--dry-run", "-"], input.as_bytes());
    assert_eq!(
        succeeded(&dry_run(&input)),
        "would import 1 key, 1 unchanged\n"
    );
    check("import", &post(&a, "/v1/import/check", &input).1);
    assert_fails(
        &dry_run(r#"{"key":"same","counter":1}"#),
        1,
        "not a counter",
    );
    assert_eq!(run(&a, "export"), before);
}

#[test]
fn a_ready_agent_that_reaches_no_seed_does_not_export() {
    let seed = UdpSocket::bind("127.0.0.1:0").unwrap();
    let a = ready("a", &[]);
    let join = a.cli(&[
        "join",
        &seed.local_addr().unwrap().to_string(),
        "--timeout",
        "1ms",
    ]);
    assert_fails(&join, 0, "use --wait");
    assert_fails(&a.cli(&["export", "--timeout=1s"]), 4, "no seed answers");
    assert!(raw(&a, "GET /v1/export HTTP/1.1\r\n\r\n").starts_with("HTTP/1.1 503"));
    assert_fails(&a.cli(&["export", "--allow-unsynced"]), 0, "may lack keys");
}

#[test]
fn client_and_agent_stop_reading_at_the_limit_of_the_map() {
    let settings = File::new("backup-limit", "[protocol]\nmax_map = 100000\n");
    let a = ready("a", &["--config", settings.path()]);
    let line = |n| format!("{{\"key\":\"{n:07}\",\"value\":\"\"}}\n");
    let input = (0..6000).map(line).collect::<String>() + "never parsed";
    let reason = "line 5626, the import is larger";
    assert_fails(&a.piped(&["import", "-"], input.as_bytes()), 1, reason);
    let (status, body) = post(&a, "/v1/import", &input);
    assert!(status == 409 && body.to_string().contains(reason), "{body}");
}

#[test]
fn other_formats_are_refused_with_their_conversion() {
    let a = ready("a", &[]);
    for (input, remedy) in [
        (r#"[{"key":"k","value":"v"}]"#, "jq -c '.[]'"),
        ("[\n\t{\n", "consul kv export"),
        ("[\n    {\n", "(.key // .Key)"),
        (r#"[{"LockIndex":0,"Key":"k","Value":null}]"#, "key: .Key"),
        ("{\r\n  \"key\": \"k\"\r\n}", "pretty-printed"),
        (r#"{"header":{},"kvs":[]}"#, "etcdctl"),
        (r#"{"key":"n","counter":"5"}"#, "without quotes"),
    ] {
        assert_fails(&a.piped(&["import", "-"], input.as_bytes()), 2, remedy);
    }
}

#[test]
fn an_export_that_was_cut_between_lines_needs_a_flag() {
    let a = ready("a", &[]);
    run(&a, "put a=1 b=2 c=3");
    let cut: String = run(&a, "export").split_inclusive('\n').take(2).collect();
    run(&a, "delete --all");
    assert_fails(
        &a.piped(&["import", "-"], cut.as_bytes()),
        2,
        "--allow-incomplete",
    );
    assert_eq!(post(&a, "/v1/import", &cut).0, 400);
    assert_eq!(run(&a, "export"), "");
    assert_eq!(
        post(&a, "/v1/import/check?allow_incomplete", &cut).1["written"],
        2
    );
    let forced = a.piped(&["import", "--allow-incomplete", "-"], cut.as_bytes());
    assert_eq!(succeeded(&forced), "imported 2 keys\n");
}

#[test]
fn an_export_without_its_first_line_gets_a_warning() {
    let a = ready("a", &[]);
    run(&a, "put a=1 b=2 c=3");
    for lost in [0, 1] {
        let rest: String = run(&a, "export").split_inclusive('\n').skip(lost).collect();
        let done = a.piped(&["import", "-"], rest.as_bytes());
        assert!(done.status.success());
        assert_eq!(
            String::from_utf8_lossy(&done.stderr)
                .matches("lacks its first line")
                .count(),
            lost
        );
    }
}
