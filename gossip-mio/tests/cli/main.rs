//! End-to-end tests of the `gossip` binary: its exit codes and its output.
#![cfg(feature = "cli")]
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

#[cfg(target_os = "linux")]
mod addresses;
mod agent;
#[cfg(unix)]
mod backup;
#[cfg(unix)]
mod browser;
#[cfg(unix)]
mod cluster;
#[cfg(unix)]
mod commands;
#[cfg(unix)]
mod conditions;
mod config;
#[cfg(target_os = "linux")]
mod container;
#[cfg(unix)]
mod control;
#[cfg(unix)]
mod cut_off;
#[cfg(unix)]
mod diagnosis;
#[cfg(unix)]
mod discovery;
#[cfg(unix)]
mod event_stream;
#[cfg(unix)]
mod files;
#[cfg(unix)]
mod hand_over;
#[cfg(unix)]
mod handlers;
#[path = "../harness/mod.rs"]
mod harness;
#[cfg(unix)]
mod http;
#[cfg(target_os = "linux")]
mod import_memory;
#[cfg(unix)]
mod keep_alive;
#[cfg(target_os = "linux")]
mod load;
#[cfg(unix)]
mod logs;
#[cfg(unix)]
mod map;
#[cfg(target_os = "linux")]
mod map_watch;
#[cfg(unix)]
mod member_state;
#[cfg(unix)]
mod mirror_file;
#[cfg(target_os = "linux")]
mod mirrors;
#[cfg(unix)]
mod mistakes;
#[cfg(target_os = "linux")]
mod network;
#[cfg(unix)]
mod outcomes;
#[cfg(unix)]
mod page;
#[cfg(unix)]
mod pipes;
#[cfg(unix)]
mod playground;
mod portable;
#[cfg(unix)]
mod printed;
#[cfg(unix)]
mod query;
#[cfg(unix)]
mod readiness;
#[cfg(target_os = "linux")]
mod recipes;
#[cfg(target_os = "linux")]
mod recovery;
#[cfg(unix)]
mod redaction;
#[cfg(unix)]
mod rotation;
#[cfg(unix)]
mod schema;
#[cfg(unix)]
mod secrets;
#[cfg(unix)]
mod settings;
#[cfg(unix)]
mod sidecar;
#[cfg(target_os = "linux")]
mod slow_disk;
#[cfg(unix)]
mod state_use;
#[cfg(target_os = "linux")]
mod store;
#[cfg(target_os = "linux")]
mod systemd;
#[cfg(unix)]
mod tls;
#[cfg(unix)]
mod top;
#[cfg(unix)]
mod transfer;
#[cfg(unix)]
mod transports;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::UdpSocket;
use std::process::Stdio;
#[cfg(unix)]
use std::{
    process::Command,
    thread,
    time::{Duration, Instant},
};

use agent::{Agent, LIMIT, gossip, output};
#[cfg(unix)]
use gossip_mio::gossip_core::Event;
use serde_json::Value;

#[test]
fn an_invalid_command_line_gets_one_error_line_and_exit_code_2() {
    let long_key = format!("{}=v", "k".repeat(65));
    let long_value = format!("k={}", "v".repeat(1025));
    let many: Vec<String> = (0..20)
        .map(|i| format!("k{i}={}", "v".repeat(1000)))
        .collect();
    let mut too_much = vec!["--bind", "127.0.0.1:0"];
    too_much.extend(many.iter().flat_map(|set| ["--set", set]));
    let cases: [(&[&str], &str); 14] = [
        (&["--interval", "0s"], "interval is 0 s"),
        (&["--interval", "soon"], "500ms, 1s or 1m"),
        (&["--fanout", "0"], "fanout is 0"),
        (&["--bind", "localhost"], "like 127.0.0.1:7946"),
        (
            &["--bind", "127.0.0.1:0", "--advertise", "0.0.0.0:1"],
            "advertise",
        ),
        (&["--seed", "127.0.0.1:0"], "use a form like 10.0.0.1:7946"),
        (&["--set", "schema"], "use key=value"),
        (&["--set", &long_key], "shorten it to at most 64"),
        (&["--set", &long_value], "shorten it to at most 1024"),
        (&too_much, "smaller attributes, or raise max_state"),
        (&["--admit", "10.1.0.0/8"], "use 10.0.0.0/8"),
        (&["--frobnicate"], "see --help"),
        (&["--key-file", "/nowhere/keys"], "cannot read the key file"),
        (&["--encryption", "prefer"], "--key-file"),
    ];
    for (arguments, remedy) in cases {
        let output = gossip(&["agent", "--name", "a"])
            .args(arguments)
            .output()
            .unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {stderr}");
        let errors: Vec<_> = stderr
            .lines()
            .filter(|line| !line.contains(" WARN   warning: "))
            .collect();
        assert_eq!(errors.len(), 1, "{stderr}");
        assert!(errors[0].starts_with("error: "), "{stderr}");
        assert!(errors[0].contains(remedy), "{stderr}");
    }
}

#[test]
fn help_and_version_exit_successfully() {
    for arguments in [
        &["--help"][..],
        &["--version"],
        &["agent", "--help"],
        &["demo", "--help"],
        &["dissect", "--help"],
    ] {
        let output = output(arguments);
        assert_eq!(output.status.code(), Some(0), "{arguments:?}");
        assert!(!output.stdout.is_empty() && output.stderr.is_empty());
    }
}

#[test]
fn dissect_decodes_the_datagrams_of_an_agent() {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(LIMIT)).unwrap();
    let seed = socket.local_addr().unwrap().to_string();
    let agent = Agent::start("a", &["--seed", &seed]);
    let mut buffer = [0; 1400];
    let (length, _) = socket.recv_from(&mut buffer).unwrap();
    let digits: Vec<String> = (buffer[..length].iter().map(|byte| format!("{byte:02x}"))).collect();
    let dissected = output(&["dissect", &digits.concat()]);
    assert_eq!(dissected.status.code(), Some(0));
    let dissected = String::from_utf8(dissected.stdout).unwrap();
    assert!(
        dissected.starts_with("exchange, step 1 (SYN)"),
        "{dissected}"
    );
    let named = agent.cli(&["dissect", "--names", &digits.concat()]);
    let named = String::from_utf8(named.stdout).unwrap();
    assert_eq!(named, dissected.replace("96c20860cd93a249", "a"));
    assert_ne!(named, dissected);

    let mut piped = gossip(&["dissect"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = format!("{}\n\n{}\nno\n", digits.join(":"), digits[1..].concat());
    let mut input = piped.stdin.take().unwrap();
    input.write_all(lines.as_bytes()).unwrap();
    let last = [b"\xff\xfe\n", digits.concat().as_bytes()].concat();
    input.write_all(&last).unwrap();
    drop(input);
    let piped = piped.wait_with_output().unwrap();
    assert_eq!(piped.status.code(), Some(1));
    assert_eq!(
        String::from_utf8(piped.stdout).unwrap(),
        dissected.repeat(2)
    );
    let stderr = String::from_utf8(piped.stderr).unwrap();
    assert!(stderr.contains("line 3: protocol version 0"), "{stderr}");
    assert!(stderr.contains("line 4: not hexadecimal"), "{stderr}");
    assert!(stderr.contains("line 5: not valid UTF-8"), "{stderr}");

    // The format of `tcpdump -x`, with IP and UDP headers.
    let total = u16::try_from(20 + 8 + length).unwrap().to_be_bytes();
    let header = [&[0x45, 0][..], &total, &[0, 0, 0, 0, 64, 17], &[0; 18]].concat();
    let packet = [&header, &buffer[..length]].concat();
    let bytes = packet.iter().map(|byte| format!("{byte:02x}"));
    let bytes: Vec<_> = bytes.collect();
    let lines = bytes.chunks(16).enumerate();
    let lines = lines.map(|(n, line)| format!("\t0x{:04x}:  {}\n", 16 * n, line.join(" ")));
    let head = "01:35:00.1 IP 10.0.0.1.7946 > 10.0.0.2.7946: UDP\n";
    let captured = [head, &lines.collect::<String>()].concat().repeat(2);
    let mut piped = gossip(&["dissect"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = piped.stdin.take().unwrap();
    input.write_all(captured.as_bytes()).unwrap();
    drop(input);
    let piped = piped.wait_with_output().unwrap();
    assert_eq!(piped.status.code(), Some(0));
    let expected = format!("{head}{dissected}");
    assert_eq!(String::from_utf8(piped.stdout).unwrap(), expected.repeat(2));
}

#[test]
fn an_address_in_use_gives_exit_code_1() {
    let holder = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = holder.local_addr().unwrap().to_string();
    let output = output(&["agent", "--name", "a", "--bind", &address]);
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains(&format!("{address} is in use")), "{stderr}");
}

#[cfg(unix)]
#[test]
fn agents_join_share_attributes_and_leave_on_a_signal() {
    let a = Agent::start("a", &[]);
    let mut b = Agent::start("b", &["--seed", &a.address, "--set", "role=db"]);
    let up = a.wait_for("member_up", |line| line["name"] == "b");
    let event: Event =
        serde_json::from_value(up.clone()).expect("a line is an event's public form");
    assert!(matches!(event, Event::MemberUp { .. }));
    assert_eq!(up["address"], b.address.as_str());
    assert_eq!(up["cause"], "joined");
    let role = a.wait_for("attribute_changed", |line| line["key"] == "role");
    assert_eq!((&role["name"], &role["value"]), (&"b".into(), &"db".into()));

    b.signal("-TERM");
    let end = a.wait_for("member_left", |_| true);
    assert_eq!(end["name"], "b");
    assert_eq!(b.child.wait().unwrap().code(), Some(0));
    b.wait_for("leave_completed", |_| true);
}

/// Both sides must report the mismatch, instead of appearing to be healthy one-node clusters.
#[cfg(unix)]
#[test]
fn a_seed_in_another_cluster_is_reported_as_silent() {
    let a = Agent::start("a", &["--cluster", "one"]);
    let first = a.wait_for("joined", |_| true);
    assert_eq!(first["cause"], "no_seeds");
    let b = Agent::start("b", &["--cluster", "two", "--seed", &a.address]);
    let alone = b.wait_for("joined", |_| true);
    assert_eq!(alone["cause"], "no_answer");
    let silent = b.wait_for("seed_silent", |_| true);
    assert_eq!(silent["seed"], a.address.as_str());
    let refused = a.wait_for("datagrams_refused", |_| true);
    let reason = refused["reason"].as_str().unwrap();
    assert!(reason.contains("another cluster"), "{reason}");
}

#[test]
fn an_agent_refuses_and_reports_peers_that_it_does_not_admit() {
    let names = ["--admit-name", "a", "--admit-name", "b"];
    let a = Agent::start("a", &[&names[..], &["--admit", "127.0.0.0/8"]].concat());
    let c = Agent::start("c", &["--seed", &a.address]);
    let refused = a.wait_for("datagrams_refused", |_| true);
    let reason = refused["reason"].as_str().unwrap();
    assert!(reason.contains("--admit"), "{reason}");
    let alone = c.wait_for("joined", |_| true);
    assert_eq!(alone["cause"], "no_answer");
    let _b = Agent::start("b", &["--seed", &a.address]);
    a.wait_for("member_up", |line| line["name"] == "b");
}

#[cfg(unix)]
#[test]
fn a_killed_agent_is_reported_down_by_name() {
    let a = Agent::start("a", &[]);
    let b = Agent::start("b", &["--seed", &a.address]);
    a.wait_for("member_up", |line| line["name"] == "b");
    b.wait_for("member_up", |line| line["name"] == "a");
    b.signal("-KILL");
    let down = a.wait_for("member_down", |_| true);
    assert_eq!(down["name"], "b");
}

#[cfg(unix)]
#[test]
fn a_second_signal_ends_an_agent_at_once() {
    // Leaving takes a fraction of the interval, so a long interval leaves time for a second signal.
    let mut a = Agent::start_at("60s", "a", &[]);
    a.signal("-INT");
    // An immediate duplicate, such as `timeout` sends, does not count as the second signal.
    a.signal("-INT");
    let deadline = Instant::now() + LIMIT;
    let status = loop {
        thread::sleep(Duration::from_millis(100));
        a.signal("-TERM");
        match a.child.try_wait().unwrap() {
            Some(status) => break status,
            None => assert!(Instant::now() < deadline, "the agent keeps running"),
        }
    };
    assert_eq!(status.code(), Some(130));
}

/// Blocked output delays neither signal handling nor the reload of the key file.
#[cfg(unix)]
#[test]
fn an_agent_with_blocked_output_reloads_its_keys_and_exits_on_a_signal() {
    let folder = std::env::temp_dir().join(format!("gossip-mute-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let path = folder.join("keys").to_str().unwrap().to_owned();
    let write = |keys: [&str; 2]| {
        let draft = folder.join("draft");
        std::fs::write(&draft, keys.map(|key| key.repeat(32)).join("\n")).unwrap();
        std::fs::rename(&draft, &path).unwrap();
    };
    write(["0a", "0a"]);
    let other = folder.join("other");
    std::fs::write(&other, "0b".repeat(32)).unwrap();
    let a = Agent::start("a", &["--key-file", other.to_str().unwrap()]);
    let mut mute = gossip(&["agent", "--name", "mute", "--interval", "100ms", "--json"])
        .args(["--bind", "127.0.0.1:0", "--stdin", "--key-file", &path])
        .args(["--seed", &a.address])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut input = mute.stdin.take().unwrap();
    // More than a pipe holds.
    for n in 0..2000 {
        writeln!(input, "put key{n}={}", "v".repeat(100)).unwrap();
    }
    write(["0b", "0a"]);
    a.wait_for("member_up", |line| line["name"] == "mute");
    let pid = mute.id().to_string();
    assert!(Command::new("kill").arg(&pid).status().unwrap().success());
    a.wait_for("member_left", |line| line["name"] == "mute");
    assert_eq!(ended(&mut mute), Some(0));
    std::fs::remove_dir_all(&folder).unwrap();
}

/// Waits for an agent to exit, and returns its exit code.
#[cfg(unix)]
fn ended(agent: &mut std::process::Child) -> Option<i32> {
    let deadline = Instant::now() + LIMIT;
    loop {
        if let Some(status) = agent.try_wait().unwrap() {
            return status.code();
        }
        assert!(Instant::now() < deadline, "the agent keeps running");
        thread::sleep(Duration::from_millis(50));
    }
}

/// This happens in a terminal whose output is paused for scrolling.
#[cfg(unix)]
#[test]
#[ignore = "long"]
fn an_agent_with_blocked_output_exits_on_leave() {
    let folder = tempfile::tempdir().unwrap();
    let place = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (state, socket) = (place("state"), place("socket"));
    let a = Agent::start("a", &[]);
    let more = ["--json", "--stdin", "--seed", &a.address];
    let places = ["--state", &state, "--socket", &socket];
    let mut mute = spawn_with_text_output(&[more, places].concat());
    let mut input = mute.stdin.take().unwrap();
    // More than a pipe holds.
    for n in 0..2000 {
        writeln!(input, "put key{n}={}", "v".repeat(100)).unwrap();
    }
    a.wait_for("map_changed", |line| line["key"] == "key1999");
    let leave = ["leave", "--forget", "--timeout", "40s", "--socket", &socket];
    let left = output(&leave);
    assert_eq!(left.status.code(), Some(0), "{left:?}");
    assert_eq!(ended(&mut mute), Some(0));
    assert_eq!(std::fs::read_dir(&state).unwrap().count(), 0);
}

/// The cluster still needs the agent when its reader has exited or its log disk is full.
#[cfg(target_os = "linux")]
#[test]
fn an_agent_whose_output_fails_reports_it_once_and_keeps_running() {
    let a = Agent::start("a", &[]);
    let full = std::fs::File::create("/dev/full").unwrap();
    for (name, output) in [("unread", Stdio::piped()), ("full", full.into())] {
        let mut b = gossip(&["agent", "--name", name, "--interval", "100ms", "--stdin"])
            .args(["--bind", "127.0.0.1:0", "--seed", &a.address])
            .stdin(Stdio::piped())
            .stdout(output)
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        drop(b.stdout.take());
        let mut input = b.stdin.take().unwrap();
        writeln!(input, "put {name}=1").unwrap();
        let mut errors = BufReader::new(b.stderr.take().unwrap()).lines();
        let mut is_reported = || errors.any(|line| line.unwrap().contains("standard output"));
        assert!(is_reported(), "{name}");
        writeln!(input, "put {name}=2").unwrap();
        a.wait_for("map_changed", |line| {
            line["key"] == name && line["new"] == "2"
        });
        writeln!(input, "leave").unwrap();
        assert!(!is_reported(), "{name}: the failure is reported only once");
        assert_eq!(b.wait().unwrap().code(), Some(0));
    }
}

/// This is the case after logging out, for an agent started with `nohup`.
#[cfg(unix)]
#[test]
fn an_agent_keeps_ignoring_sighup_if_it_was_started_that_way() {
    let binary = env!("CARGO_BIN_EXE_gossip");
    let mut shell = Command::new("sh");
    shell.args(["-c", "trap '' HUP; exec \"$0\" \"$@\"", binary]);
    let mut a = Agent::spawn(shell, "100ms", "a", &["--stdin"]);
    a.signal("-HUP");
    a.send_line("put k=v");
    a.wait_for("map_changed", |line| line["new"] == "v");
    a.signal("-TERM");
    a.wait_for("leave_completed", |_| true);
}

#[test]
fn the_default_log_format_is_plain_columns() {
    let mut child = gossip(&["agent", "--name", "a", "--bind", "127.0.0.1:0"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().unwrap())
        .read_line(&mut line)
        .unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    let words: Vec<_> = line.split_whitespace().collect();
    assert_eq!(words[1..4], ["INFO", "started", "a"], "{line}");
    assert!(!line.contains('\x1b'), "no colour into a pipe: {line:?}");
}

#[test]
fn the_demo_completes_every_step_and_prints_a_summary() {
    let mut child = gossip(&["demo", "--nodes", "4", "--interval", "200ms", "--json"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut text = String::new();
    child
        .stdout
        .take()
        .unwrap()
        .read_to_string(&mut text)
        .unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0), "{text}");
    let lines: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let steps: Vec<_> = lines
        .iter()
        .filter(|line| line["event"] == "step")
        .map(|line| {
            (
                line["step"].as_str().unwrap(),
                line["result"].as_str().unwrap(),
            )
        })
        .collect();
    let names = ["meet", "schema", "listen", "kill", "restart", "leave"];
    assert_eq!(steps, names.map(|name| (name, "ok")));
    assert_eq!(lines.last().unwrap()["ok"], true);
    assert!(lines.iter().any(|line| line["event"] == "phi"));
}

#[test]
fn lines_of_standard_input_are_broadcast_and_printed_by_the_others() {
    let reader = Agent::start("reader", &["--watch", "schema"]);
    let agreed = reader.wait_for("agreement_reached", |line| line["key"] == "schema");
    assert!(agreed["value"].is_null());
    let mut writer = gossip(&[
        "agent",
        "--name",
        "writer",
        "--interval",
        "100ms",
        "--stdin",
    ])
    .args(["--bind", "127.0.0.1:0", "--seed", &reader.address])
    .stdin(Stdio::piped())
    .stdout(Stdio::null())
    .stderr(Stdio::null())
    .spawn()
    .unwrap();
    let mut lines = writer.stdin.take().unwrap();
    lines
        .write_all(b"broadcast deploy=v5\ndeploy=v0\nbroadcast deploy=v6\n")
        .unwrap();
    for (number, text) in [(1, "v5"), (2, "v6")] {
        let line = reader.wait_for("broadcast", |_| true);
        assert_eq!(line["name"], "writer");
        assert_eq!(
            (&line["topic"], &line["payload"]),
            (&"deploy".into(), &text.into())
        );
        assert_eq!(line["number"], number);
    }
    writer.kill().unwrap();
    writer.wait().unwrap();
}

#[test]
fn agents_write_and_read_the_shared_map() {
    let mut a = Agent::start("a", &["--stdin"]);
    let mut b = Agent::start("b", &["--stdin", "--seed", &a.address]);
    a.wait_for("member_up", |line| line["name"] == "b");
    b.wait_for("member_up", |line| line["name"] == "a");
    b.send_line("put colour=red");
    let line = a.wait_for("map_changed", |_| true);
    assert_eq!(
        (&line["name"], &line["key"]),
        (&"b".into(), &"colour".into())
    );
    assert_eq!((&line["old"], &line["new"]), (&Value::Null, &"red".into()));
    a.send_line("put colour=blue");
    let line = b.wait_for("map_changed", |line| line["name"] == "a");
    assert_eq!(
        (&line["old"], &line["new"]),
        (&"red".into(), &"blue".into())
    );
    b.send_line("get colour");
    let line = b.wait_for("value", |_| true);
    assert_eq!(
        (&line["name"], &line["value"]),
        (&"a".into(), &"blue".into())
    );
    b.send_line("delete colour");
    let line = a.wait_for("map_changed", |line| line["name"] == "b");
    assert_eq!((&line["old"], &line["new"]), (&"blue".into(), &Value::Null));
    a.send_line("watch x y\nget colour");
    let line = a.wait_for("value", |_| true);
    assert_eq!(
        (&line["value"], &line["siblings"]),
        (&Value::Null, &0.into())
    );
    b.send_line("put colour=green\nput xenon=noble");
    let line = a.wait_for("map_changed", |_| true);
    assert_eq!(line["key"], "xenon", "colours are not watched any more");
}

#[cfg(unix)]
#[test]
fn concurrent_writes_of_two_agents_are_kept_until_resolved() {
    let mut a = Agent::start("a", &["--stdin"]);
    a.send_line("keep k=1");
    a.wait_for("map_changed", |_| true);
    a.signal("-STOP");
    let mut b = Agent::start("b", &["--stdin", "--seed", &a.address]);
    b.send_line("keep k=2");
    b.wait_for("map_changed", |_| true);
    a.signal("-CONT");
    for agent in [&mut a, &mut b] {
        let line = agent.wait_for("map_conflict", |_| true);
        let standing = line["standing"].as_array().unwrap().iter();
        let standing: Vec<_> = standing.map(|one| (&one["name"], &one["value"])).collect();
        let both = [(&"b".into(), &"2".into()), (&"a".into(), &"1".into())];
        assert_eq!(standing, both, "the latest first");
        agent.send_line("get k");
        for value in ["2", "1"] {
            assert_eq!(agent.wait_for("value", |_| true)["value"], value);
        }
    }
    b.send_line("put k=refused\nresolve k=3");
    let line = a.wait_for("map_changed", |line| line["new"] != "2");
    assert_eq!((&line["name"], &line["new"]), (&"b".into(), &"3".into()));
}

/// Starts an agent with human-readable output, which can be read line by line.
#[cfg(unix)]
fn spawn_with_text_output(more: &[&str]) -> std::process::Child {
    let base = [
        "agent",
        "--name",
        "b",
        "--bind",
        "127.0.0.1:0",
        "--interval",
        "100ms",
    ];
    let mut command = gossip(&[&base[..], more].concat());
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    piped.stderr(Stdio::piped()).spawn().unwrap()
}

#[cfg(unix)]
#[test]
fn a_burst_of_conflicts_is_summarised_in_text_and_complete_in_json() {
    const KEYS: usize = 300;
    let keep = |value: u8| -> String {
        let lines = (0..KEYS).map(|key| format!("keep k{key}={value}\n"));
        lines.collect()
    };
    let last = format!("k{} = 2", KEYS - 1);
    let mut a = Agent::start("a", &["--stdin"]);
    a.send_line(keep(1).trim_end());
    a.wait_for("map_changed", |line| line["key"] == last[..4]);
    a.signal("-STOP");
    let mut b = spawn_with_text_output(&["--stdin", "--seed", &a.address]);
    b.stdin
        .as_ref()
        .unwrap()
        .write_all(keep(2).as_bytes())
        .unwrap();
    let mut lines = BufReader::new(b.stdout.take().unwrap()).lines();
    let lines = lines.by_ref().map(Result::unwrap);
    let mut lines = lines.skip_while(|line| !line.contains(&last));
    assert!(lines.next().is_some());
    a.signal("-CONT");
    let (mut reported, mut printed) = (0, 0);
    while reported < KEYS {
        let line = lines.next().unwrap();
        if line.contains("  conflict  ") {
            let (_, rest) = line.split_once(" b  ").unwrap();
            let more = rest
                .trim()
                .split_once(" more keys: list them with gossip events ");
            reported += more.map_or(1, |(count, _)| count.parse().unwrap());
            printed += 1;
        }
    }
    assert_eq!(reported, KEYS);
    assert!(printed < KEYS / 2, "{printed} lines");
    for _ in 0..KEYS {
        a.wait_for("map_conflict", |_| true);
    }
    b.kill().unwrap();
    b.wait().unwrap();
}

#[cfg(unix)]
#[test]
fn an_agent_prints_its_status_on_a_signal() {
    let mut b = spawn_with_text_output(&["--no-control"]);
    let mut lines = BufReader::new(b.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("joined")));
    let pid = b.id().to_string();
    let mut kill = Command::new("kill");
    assert!(kill.args(["-USR1", &pid]).status().unwrap().success());
    let mut status = BufReader::new(b.stderr.take().unwrap()).lines();
    for expected in ["agent       b, up, uptime ", "members     1 up"] {
        assert!(status.any(|line| line.unwrap().starts_with(expected)));
    }
    b.kill().unwrap();
    b.wait().unwrap();
}

#[test]
fn agents_share_keys_and_change_them_while_they_run() {
    let folder = std::env::temp_dir().join(format!("gossip-keys-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let file = |name: &str, keys: &[&str]| {
        let keys: Vec<String> = keys.iter().map(|key| key.repeat(32)).collect();
        let path = folder.join(name);
        // Replace the file atomically, because the agent may read it at any time.
        let draft = folder.join("draft");
        std::fs::write(&draft, keys.join("\n")).unwrap();
        std::fs::rename(&draft, &path).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let a = Agent::start("a", &["--key-file", &file("a", &["0a"])]);
    let b = Agent::start(
        "b",
        &["--seed", &a.address, "--key-file", &file("b", &["0b"])],
    );
    a.wait_for("encryption_mismatch", |line| line["address"] == b.address);
    // The agent with the wrong key gets the right one, and joins.
    file("b", &["0a", "0b"]);
    a.wait_for("member_up", |line| line["name"] == "b");
    b.wait_for("member_up", |line| line["name"] == "a");
    drop((a, b));
    std::fs::remove_dir_all(&folder).unwrap();
}
