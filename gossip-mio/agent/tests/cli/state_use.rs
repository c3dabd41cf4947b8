//! The tools show each owner's member state against its limit.

use std::time::Instant;

use serde_json::json;

use crate::agent::{Agent, LIMIT};
use crate::config::File;
use crate::http::{metric, readable};
use crate::map::{ready, run};
use crate::schema::check;

/// Starts an agent that uses 1,900 bytes of member state, with a limit of its own.
pub(crate) fn owner(name: &str, limit: u32, seed: &Agent) -> Agent {
    let settings = format!("[protocol]\nmax_member_state = {limit}\n");
    let settings = File::new(&format!("state-use-{}-{limit}", seed.address), &settings);
    let owner = ready(
        name,
        &["--config", settings.path(), "--seed", &seed.address],
    );
    run(&owner, &format!("state put k={}", "x".repeat(1851)));
    owner
}

/// Repeats a command until it prints the text.
fn prints(agent: &Agent, command: &str, text: &str) {
    let deadline = Instant::now() + LIMIT;
    loop {
        let printed = run(agent, command);
        if printed.contains(text) {
            return;
        }
        assert!(Instant::now() < deadline, "no {text} in {printed}");
    }
}

#[test]
fn each_owner_is_shown_against_its_own_limit() {
    let (a, address) = readable("a", &[]);
    let b = owner("b", 2000, &a);
    run(&a, &format!("state put k={}", "x".repeat(2951)));
    for (command, text) in [
        ("status", "member state 2.9 KiB of 8 MiB on this agent"),
        ("status", " 1.9 kB of 2.0 kB on b"),
        ("members", " 1.9 kB of 2.0 kB"),
        ("member b", "member state 1.9 kB of 2.0 kB"),
        ("doctor", "warn  member state 1.9 kB of 2.0 kB on b ("),
        ("doctor", "ok    attributes "),
        ("doctor --json", r#""check":"state""#),
    ] {
        prints(&a, command, text);
    }
    let status = a.json(&["status"]);
    check("status", &status);
    assert_eq!(status["member_state_owners"][0]["name"], "b");
    let usage = json!({ "bytes": 1900, "limit_bytes": 2000 });
    assert_eq!(b.json(&["status"])["member_state"], usage);
    assert_eq!(a.json(&["member", "b"])["member_state"], usage);
    assert_eq!(metric(address, "gossip_own_member_state_bytes"), 3000.0);
    let limit = metric(address, "gossip_own_member_state_limit_bytes");
    assert_eq!(limit, 8_388_608.0);
}

#[test]
fn a_restarted_owner_is_shown_with_its_new_limit_until_its_state_is_gone() {
    let a = ready("a", &[]);
    let b = owner("b", 2000, &a);
    prints(&a, "status", "1.9 kB of 2.0 kB on b");
    run(&b, "leave");
    drop(b);
    let b = owner("b", 4000, &a);
    prints(&a, "status", "1.9 kB of 4.0 kB on b");
    run(&b, "state delete k");
    prints(&a, "status --json", r#""member_state_owners":[]"#);
}
