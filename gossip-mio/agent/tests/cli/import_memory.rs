//! Imports into an agent whose memory is capped.

use std::fs;
use std::process::Command;

use crate::agent::Agent;
use crate::config::File;
use crate::map::{post, ready, run};

/// A sixteenth of the default.
const MAX_MAP: usize = 4 << 20;

/// The stacks of two request threads, which count against the cap even if they are not touched.
const STACK_BYTES: usize = 4 << 20;

/// An agent whose allocations fail once it has grown by `budget` bytes.
fn capped(label: &str, budget: usize) -> Agent {
    let settings = File::new(label, &format!("[protocol]\nmax_map = {MAX_MAP}\n"));
    let agent = ready("a", &["--config", settings.path()]);
    run(&agent, "status");
    let pid = agent.child.id();
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let mut words = status.split_once("VmData:").unwrap().1.split_whitespace();
    let idle = words.next().unwrap().parse::<usize>().unwrap() * 1024;
    let cap = idle + STACK_BYTES + budget;
    let arguments = [format!("--pid={pid}"), format!("--data={cap}")];
    let capped = Command::new("prlimit").args(arguments).status().unwrap();
    assert!(capped.success());
    agent
}

fn records(count: usize, value: &str) -> String {
    let line = |n| format!("{{\"key\":\"{n:07}\",\"value\":\"{value}\"}}\n");
    (0..count).map(line).collect()
}

#[test]
#[ignore = "long"]
fn an_oversized_import_is_refused_within_twice_the_limit_of_the_map() {
    let a = capped("oversized", 2 * MAX_MAP);
    // Over HTTP, because `gossip import` refuses the input before the agent sees it.
    let (status, body) = post(&a, "/v1/import", &records(1_000_000, ""));
    assert!(
        status == 409 && body.to_string().contains("max_map"),
        "{body}"
    );
    assert_eq!(run(&a, "export"), "");
}

#[test]
#[ignore = "long"]
fn a_backup_is_restored_within_three_times_the_limit_of_the_map() {
    let a = capped("restored", 3 * MAX_MAP);
    let (_, body) = post(&a, "/v1/import", &records(44_000, &"x".repeat(40)));
    assert_eq!(body["written"], 44_000, "{body}");
}
