//! Event and query handlers: programs that the agent runs.

use std::fs;
use std::io::Write;
use std::process::Stdio;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::agent::{Agent, LIMIT, gossip, output};
use crate::config::File;
use crate::harness::{GOSSIP, until};

/// Waits until a handler has finished writing this file, and returns its contents.
fn written(file: &File) -> String {
    let deadline = Instant::now() + LIMIT;
    loop {
        match fs::read_to_string(file.path()) {
            Ok(text) if text.ends_with("end\n") => return text,
            _ => assert!(Instant::now() < deadline, "no program has run"),
        }
        thread::sleep(Duration::from_millis(10));
    }
}

/// A rule whose handler writes its input and environment to a file.
fn writes(event: &str, filter: &str, file: &File) -> String {
    let script = r#"{ cat; echo "$GOSSIP_EVENT of $GOSSIP_KEY, $0"; env | grep -c ^GOSSIP_CLUSTER; echo end; }"#;
    format!(
        "[[on]]\nevent = '{event}'\nwhere = {{ {filter} }}\nrun = ['sh', '-c', '{script} > {}', '$HOME;x']\n",
        file.path()
    )
}

#[test]
fn a_handler_does_not_inherit_the_variables_of_the_service_manager() {
    let [result, socket] = ["manager-result", "manager-socket"].map(|name| File::new(name, ""));
    let script = "{ echo ${NOTIFY_SOCKET-a} ${WATCHDOG_USEC-b} ${WATCHDOG_PID-c}; echo end; }";
    let rule = format!(
        "[[on]]\nevent = 'map_changed'\nrun = ['sh', '-c', '{script} > {}']\n",
        result.path()
    );
    let settings = File::new("manager", &rule);
    let mut command = gossip(&[]);
    command.env("NOTIFY_SOCKET", socket.path());
    command.env("WATCHDOG_USEC", "30000000");
    command.env("WATCHDOG_PID", "1");
    let agent = Agent::spawn(command, "100ms", "a", &["--config", settings.path()]);
    agent.json(&["put", "key=value"]);
    assert_eq!(written(&result), "a b c\nend\n");
}

#[test]
fn a_configured_handler_runs_for_matching_events() {
    let [first, second] = ["first", "second"].map(|name| File::new(name, ""));
    let settings = File::new("on", &writes("map_changed", "key = 'deploy/*'", &first));
    let mut a = Agent::start("a", &["--config", settings.path(), "--stdin"]);
    a.send_line("put other=1\nput deploy/web=2");
    let printed = written(&first);
    let mut lines = printed.lines();
    let event: Value = serde_json::from_str(lines.next().unwrap()).unwrap();
    assert_eq!(
        (&event["event"], &event["new"]),
        (&"map_changed".into(), &"2".into())
    );
    // The arguments were not expanded by a shell.
    assert_eq!(lines.next(), Some("map_changed of deploy/web, $HOME;x"));
    assert_eq!(lines.next(), Some("0"));

    settings.write(&writes("map_changed", "", &second));
    let done = a.cli(&["reload"]);
    let done = String::from_utf8(done.stdout).unwrap();
    assert_eq!(done, "reloaded on\n");
    a.send_line("put other=2");
    assert!(written(&second).contains("map_changed of other"));
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[test]
fn the_agent_selects_one_heap_and_keeps_its_name_and_its_handlers_environment() {
    let folder = tempfile::tempdir().unwrap();
    let link = folder.path().join("linked");
    std::os::unix::fs::symlink(GOSSIP, &link).unwrap();
    for (chosen, inherited) in [(None, ""), (Some("3"), "MALLOC_ARENA_MAX=3\n")] {
        let file = File::new("heap", "");
        let script = format!(
            "{{ env | grep -e ^MALLOC_ARENA -e ^_GOSSIP; echo end; }} > {}",
            file.path()
        );
        let rule = format!("[[on]]\nevent = 'map_changed'\nrun = ['sh', '-c', '{script}']\n");
        let settings = File::new("heap-rule", &rule);
        let mut command = std::process::Command::new(&link);
        command.env("GOSSIP_CLUSTER", crate::agent::cluster());
        command.env_remove("MALLOC_ARENA_MAX");
        command.envs(chosen.map(|heaps| ("MALLOC_ARENA_MAX", heaps)));
        let flags = ["--config", settings.path(), "--stdin"];
        let mut a = Agent::spawn(command, "100ms", "a", &flags);
        a.send_line("put k=v");
        assert_eq!(written(&file), format!("{inherited}end\n"));

        let read = |name| fs::read(format!("/proc/{}/{name}", a.child.id())).unwrap();
        let expected = format!("MALLOC_ARENA_MAX={}", chosen.unwrap_or("1"));
        let variables = read("environ");
        assert!((variables.split(|byte| *byte == 0)).any(|it| it == expected.as_bytes()));
        assert_eq!(read("comm"), b"linked\n");
    }
}

#[test]
fn a_handler_gets_a_large_value_on_standard_input_only() {
    let result = File::new("large-result", "");
    let script = r#"{ wc -c; echo "${GOSSIP_NEW-unset} $GOSSIP_OMITTED"; echo end; }"#;
    let rule = format!(
        "[[on]]\nevent = 'map_changed'\nrun = ['sh', '-c', '{script} > {}']",
        result.path()
    );
    let settings = File::new("large", &rule);
    let a = Agent::start("a", &["--config", settings.path()]);
    a.wait_for("ready", |_| true);
    let put = a.piped(&["put", "k", "--file", "-"], &[b'x'; 300_000]);
    assert!(put.status.success());
    let result = written(&result);
    let lines: Vec<_> = result.lines().collect();
    assert!(lines[0].trim().parse::<usize>().unwrap() > 300_000);
    assert_eq!(lines[1], "unset new");
}

/// A rule that runs a shell script.
fn rule(keys: &str, script: &str) -> String {
    format!("[[on]]\n{keys}\nrun = ['sh', '-c', '{script}']\n")
}

/// A shell command that waits until a file is not empty, or is gone because its test has ended.
fn wait_for_gate(gate: &File) -> String {
    let path = gate.path();
    format!("while [ -e {path} ] && [ ! -s {path} ]; do sleep 0.05; done")
}

/// Waits until `gossip_handlers_total` has reached a value for a result.
fn wait_for_count(agent: &Agent, result: &str, expected: f64) {
    let deadline = Instant::now() + LIMIT;
    loop {
        let metrics = agent.json(&["metrics"]);
        let found = metrics.as_array().unwrap().iter().find(|one| {
            one["name"] == "gossip_handlers_total" && one["labels"]["result"] == result
        });
        if found.unwrap()["value"].as_f64().unwrap() >= expected {
            return;
        }
        assert!(Instant::now() < deadline, "{result}: {found:?}");
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_blocked_rule_keeps_its_order_across_a_reload_and_delays_no_other() {
    let [gate, slow, fast] = ["order-gate", "order-slow", "order-fast"].map(|n| File::new(n, ""));
    let copy = |file: &File| format!("echo $GOSSIP_NEW >> {}", file.path());
    let wait = format!("[ $GOSSIP_NEW = 1 ] && {}", wait_for_gate(&gate));
    let slow_rule = |keys: &str| rule(keys, &format!("{wait}; {}", copy(&slow)));
    let fast_rule = rule("event = 'map_changed'", &copy(&fast));
    let first = slow_rule("event = 'map_changed'\ntimeout = '1m'") + &fast_rule;
    let settings = File::new("order", &first);
    let mut a = Agent::start("a", &["--config", settings.path(), "--stdin"]);
    a.send_line("put k=1\nput k=2\nput k=3");
    a.wait_for("map_changed", |line| line["new"] == "3");
    settings.write(&(fast_rule + &slow_rule("event = 'map_changed'\nwhere.key = 'k'")));
    assert!(a.cli(&["reload"]).status.success());
    a.send_line("put k=end");
    assert_eq!(written(&fast), "1\n2\n3\nend\n");
    assert_eq!(fs::read_to_string(slow.path()).unwrap(), "");
    gate.write("open");
    assert_eq!(written(&slow), "1\n2\n3\nend\n");
}

#[test]
fn a_rule_that_falls_behind_ends_with_the_latest_value_of_every_key() {
    let [gate, result] = ["behind-gate", "behind-result"].map(|name| File::new(name, ""));
    let (wait, path) = (wait_for_gate(&gate), result.path());
    let script = format!("{wait}; echo $GOSSIP_KEY=$GOSSIP_NEW >> {path}");
    let keys = "event = 'map_changed'\ntimeout = '1m'";
    let settings = File::new("behind", &rule(keys, &script));
    let mut a = Agent::start("a", &["--config", settings.path(), "--stdin"]);
    a.send_line("put quiet=old\nput quiet=new");
    for value in 0..270 {
        a.send_line(&format!("put busy={value}"));
    }
    a.send_line("put busy=end");
    wait_for_count(&a, "skipped", 16.0);
    gate.write("open");
    let result = written(&result);
    let values = |key: &'static str| result.lines().filter_map(move |l| l.strip_prefix(key));
    assert_eq!(values("quiet=").next_back(), Some("new"));
    assert!(values("busy=").is_sorted_by_key(|value| value.parse().unwrap_or(u32::MAX)));
}

#[test]
fn handlers_that_hang_flood_or_fail_do_not_block_the_agent() {
    let keys = "event = 'map_changed'\ntimeout = '200ms'";
    let missing = "[[on]]\nevent = 'started'\nrun = ['/nowhere']";
    let settings = File::new(
        "hang",
        &(rule(keys, "sleep 60") + &rule(keys, "yes") + missing),
    );
    let mut a = Agent::start("a", &["--config", settings.path(), "--stdin"]);
    a.send_line("put k=1\nput k=2");
    wait_for_count(&a, "killed", 4.0);
    wait_for_count(&a, "failed", 1.0);
    assert_eq!(a.json(&["check", "--ready"])["verdict"], "WARN");
}

#[test]
fn handlers_run_while_nobody_reads_the_agents_output() {
    let result = File::new("unread-result", "");
    // Each rule logs more than a pipe holds.
    let flood = "head -c 300000 /dev/zero | tr \"\\0\" x";
    let script = format!(
        "{flood}; {flood} >&2; echo $GOSSIP_NEW >> {}",
        result.path()
    );
    let settings = File::new("unread", &rule("event = 'map_changed'", &script));
    let mut agent = gossip(&["agent", "--name", "a", "--bind", "127.0.0.1:0", "--stdin"])
        .args(["--config", settings.path()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    writeln!(agent.stdin.as_mut().unwrap(), "put k=1\nput k=end").unwrap();
    let result = std::panic::catch_unwind(|| written(&result));
    agent.kill().unwrap();
    agent.wait().unwrap();
    assert_eq!(result.unwrap(), "1\nend\n");
}

#[test]
fn a_value_with_nul_reaches_the_handler_exactly() {
    let result = File::new("nul-result", "");
    let script =
        r#"{ cat; echo "${GOSSIP_NEW-unset} $GOSSIP_OMITTED $GOSSIP_NEW_HEX"; echo end; }"#;
    let script = format!("{script} > {}", result.path());
    let settings = File::new("nul", &rule("event = 'map_changed'", &script));
    let a = Agent::start("a", &["--config", settings.path()]);
    a.wait_for("ready", |_| true);
    let put = a.piped(&["put", "k", "--file", "-"], b"a\0b");
    assert!(put.status.success());
    let result = written(&result);
    let lines: Vec<_> = result.lines().collect();
    let event: Value = serde_json::from_str(lines[0]).unwrap();
    assert_eq!(event["new"], "a\0b");
    assert_eq!(lines[1], "unset new 610062");
}

#[test]
fn rules_that_can_never_run_are_warnings_and_fail_a_strict_check() {
    let rules = "name = 'a'\n[[on]]\nevent = 'member_down'\nwhere.key = 'k'\nrun = ['/no/such']";
    let settings = File::new("never", rules);
    let checked = output(&["config", "check", settings.path()]);
    assert_eq!(checked.status.code(), Some(0));
    let warnings = String::from_utf8(checked.stderr).unwrap();
    assert!(warnings.contains("has no field key"), "{warnings}");
    assert!(warnings.contains("/no/such was not found"), "{warnings}");
    let strict = output(&["config", "check", "--strict", settings.path()]);
    assert_eq!(strict.status.code(), Some(2));
}

/// Starts an agent to send queries, and one that answers with these rules.
fn query_pair(settings: &File) -> (Agent, Agent) {
    let a = Agent::start("a", &[]);
    let config = ["--config", settings.path(), "--set", "role=db"];
    let b = Agent::start("b", &[&config[..], &["--seed", &a.address]].concat());
    a.wait_for("member_up", |line| line["name"] == "b");
    b.wait_for("ready", |_| true);
    (a, b)
}

/// The `answer` event of a query to one member.
fn answer(agent: &Agent, topic: &str, payload: &str) -> Value {
    let asked = agent.cli(&["query", topic, payload, "--json", "--timeout", "30s"]);
    let lines = String::from_utf8(asked.stdout).unwrap();
    let event: Value = serde_json::from_str(lines.lines().next().unwrap()).unwrap();
    assert_eq!(event["event"], "answer", "{lines}");
    event
}

#[test]
fn a_query_handler_answers_with_its_output_or_with_an_error() {
    let observed = File::new("query-observed", "");
    let observe = format!("echo ignored; echo $GOSSIP_TOPIC >> {}", observed.path());
    let rules = [
        rule(
            "query = 'echo/*'",
            r#"echo "$GOSSIP_NAME $GOSSIP_TOPIC $(cat)""#,
        ),
        rule("query = 'fail'", "echo partial; exit 3"),
        rule("query = 'hang'\ntimeout = '100ms'", "sleep 60"),
        rule("query = 'flood'", "yes"),
        rule("query = '*/*'", &observe),
        rule("event = 'query'", &observe),
    ];
    let settings = File::new("query", &rules.concat());
    let (a, _b) = query_pair(&settings);
    // These send queries between the agents.
    a.cli(&["reach"]);
    a.cli(&["doctor"]);

    let echoed = answer(&a, "echo/x", "$(id) <b>");
    assert_eq!(echoed["payload"], "a echo/x $(id) <b>\n");
    assert_eq!(echoed.get("error"), None);
    assert_eq!(answer(&a, "role", "")["payload"], "db");
    for (topic, error) in [
        ("fail", "failed"),
        ("hang", "timeout"),
        ("flood", "too_large"),
    ] {
        assert_eq!(answer(&a, topic, "")["error"], error);
    }
    assert_eq!(answer(&a, "end", "")["error"], "unhandled");
    assert_eq!(written(&observed), "echo/x\nrole\nfail\nhang\nflood\nend\n");

    let echoed = a.cli(&["query", "echo/x", "\x1b[2J", "--need", "all"]);
    assert_eq!(echoed.status.code(), Some(0));
    let table = String::from_utf8(echoed.stdout).unwrap();
    assert!(
        table.contains("[2J\n") && !table.contains('\x1b'),
        "{table}"
    );
    let failed = a.cli(&["query", "fail", "--need", "all"]);
    assert_eq!(failed.status.code(), Some(4));
    let table = String::from_utf8(failed.stdout).unwrap();
    assert!(table.contains("exit status: 3"), "{table}");
    assert!(table.contains("0 answered, 1 failed"), "{table}");
}

#[test]
#[ignore = "long"]
fn a_query_rule_at_its_concurrency_limit_answers_busy() {
    let gate = File::new("busy-gate", "");
    let rules = rule("query = 'slow'\ntimeout = '1m'", &wait_for_gate(&gate));
    let settings = File::new("busy", &rules);
    let (a, b) = query_pair(&settings);
    thread::scope(|scope| {
        for _ in 0..16 {
            let mut query = gossip(&["query", "slow", "--need", "all", "--timeout", "40s"]);
            query.env("GOSSIP_SOCKET", &a.socket);
            scope.spawn(move || assert!(query.output().unwrap().status.success()));
            b.wait_for("query", |_| true);
        }
        assert_eq!(answer(&a, "slow", "")["error"], "busy");
        assert_eq!(answer(&a, "role", "")["payload"], "db");
        gate.write("open");
    });
    assert_eq!(answer(&a, "slow", "").get("error"), None);
}

#[test]
fn an_answer_that_exceeds_the_datagram_limit_is_an_error() {
    let protocol = "protocol.max_datagram = 512\n".to_owned();
    let rules = protocol + &rule("query = 'large'", "head -c 600 /dev/zero");
    let settings = File::new("datagram", &rules);
    let a = Agent::start("a", &["--config", settings.path()]);
    let b = Agent::start("b", &["--config", settings.path(), "--seed", &a.address]);
    a.wait_for("member_up", |line| line["name"] == "b");
    b.wait_for("ready", |_| true);
    assert_eq!(answer(&a, "large", "")["error"], "too_large");
}

#[test]
fn a_handler_that_outlives_its_agent_can_still_write() {
    let [gate, result] = ["outlive-gate", "outlive-result"].map(|name| File::new(name, ""));
    let (wait, path) = (wait_for_gate(&gate), result.path());
    let script = format!("echo end > {path}; {wait}; echo late && echo the end > {path}");
    let settings = File::new(
        "outlive",
        &rule("event = 'started'\ntimeout = '1m'", &script),
    );
    let mut a = Agent::start("a", &["--config", settings.path()]);
    written(&result);
    result.write("");
    a.signal("-TERM");
    a.child.wait().unwrap();
    gate.write("open");
    assert_eq!(written(&result), "the end\n");
}

#[test]
fn one_rule_follows_a_member_in_order_with_its_address_and_attributes() {
    let [gate, log] = ["follow-gate", "follow-log"].map(|name| File::new(name, ""));
    let keys = "event = ['member_up', 'attribute_changed', 'member_down', 'member_removed']
        where = { 'attributes.role' = 'web' }\ntimeout = '10m'";
    let script = format!(
        "{}; exec >> {}; cat; [ $GOSSIP_EVENT != member_removed ] || echo end",
        wait_for_gate(&gate),
        log.path()
    );
    let settings = File::new("follow", &rule(keys, &script));
    let a = Agent::start("a", &["--config", settings.path()]);
    let b = Agent::start("b", &["--seed", &a.address, "--set", "role=web"]);
    a.wait_for("attribute_changed", |line| line["name"] == "b");
    b.signal("-KILL");
    a.wait_for("member_down", |_| true);
    assert!(a.cli(&["forget", "b"]).status.success());
    gate.write("open");
    let mut kinds = Vec::new();
    for line in written(&log).lines().filter(|line| *line != "end") {
        let event: Value = serde_json::from_str(line).unwrap();
        crate::schema::check("event", &event);
        assert_eq!(event["address"], b.address);
        kinds.push(event["event"].clone());
    }
    assert_eq!(kinds[..2], ["member_up", "attribute_changed"]);
    assert_eq!(kinds[kinds.len() - 2..], ["member_down", "member_removed"]);
}

/// The events on which a rule without `members` must list a pool again.
pub(crate) const SIX_EVENTS: &str =
    "event = ['member_up', 'member_down', 'member_left', 'attribute_changed', 'ready', 'lagged']";
pub(crate) const LIST_POOL: &str = "members --status alive --role web --json";

#[test]
fn a_rule_that_watch_map_silences_is_reported() {
    let rules = ["a*", "audit/x*", "config/*"].map(|key| {
        let program = if key == "config/*" { "false" } else { "true" };
        format!("[[on]]\nevent = 'map_changed'\nwhere.key = '{key}'\nrun = ['{program}']\n")
    });
    let settings = File::new("silenced", &rules.concat());
    let a = Agent::start("a", &["--config", settings.path(), "--watch-map", "audit/"]);
    let warning = "handler false for map_changed can never run, because --watch-map";
    until("the warning", || a.records().contains(warning));
    assert!(!a.records().contains("handler true"));
}

#[test]
fn a_members_rule_runs_only_for_what_it_has_asked_for() {
    let log = File::new("members-log", "");
    let rule = |key: &str| {
        let keys = format!("members = 'alive'\nwhere.name = 'a'\nwith_attributes = ['{key}']");
        rule(&keys, &format!("cat >> {}", log.path()))
    };
    let settings = File::new("members", &rule("p*"));
    let a = Agent::start("a", &["--config", settings.path()]);
    let mut expected = String::new();
    let mut expect = |attributes: Value| {
        let list = json!([{ "name": "a", "address": a.address, "datacenter": null, "attributes": attributes }]);
        expected = format!("{expected}{list}\n");
        until(&expected, || {
            fs::read_to_string(log.path()).unwrap() == expected
        });
    };
    expect(json!({}));
    for pair in ["load=1", "port=80"] {
        assert!(a.cli(&["set", pair]).status.success());
    }
    expect(json!({ "port": "80" }));
    settings.write(&rule("load"));
    assert!(a.cli(&["reload"]).status.success());
    expect(json!({ "load": "1" }));
}

#[test]
fn a_pool_on_six_events_follows_roles_and_recovers_after_a_restart() {
    let pool = File::new("pool", "[]");
    let script = format!(
        "\"{GOSSIP}\" {LIST_POOL} > {0}.new && mv {0}.new {0}",
        pool.path()
    );
    let settings = File::new("pool-rule", &rule(SIX_EVENTS, &script));
    let wait_for_size = |expected| {
        let deadline = Instant::now() + LIMIT;
        let read = || serde_json::from_slice::<Vec<Value>>(&fs::read(pool.path()).unwrap());
        while read().unwrap().len() != expected {
            assert!(Instant::now() < deadline, "{:?}", read());
            thread::sleep(Duration::from_millis(10));
        }
    };
    let a = Agent::start("a", &["--config", settings.path()]);
    let b = Agent::start("b", &["--seed", &a.address, "--set", "role=web"]);
    wait_for_size(1);
    for (role, size) in [("role=db", 0), ("role=web", 1)] {
        assert!(b.cli(&["set", role]).status.success());
        wait_for_size(size);
    }
    for (command, size) in [(["set", "role=web"], 2), (["unset", "role"], 1)] {
        assert!(a.cli(&command).status.success());
        wait_for_size(size);
    }
    let rule = fs::read_to_string(settings.path()).unwrap();
    settings.write(&format!("attributes.role = 'web'\n{rule}"));
    assert!(a.cli(&["reload"]).status.success());
    wait_for_size(2);
    settings.write(&rule);
    drop((a, b));
    let _restarted = Agent::start("a", &["--config", settings.path()]);
    wait_for_size(0);
}
