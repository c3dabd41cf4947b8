//! Damaged stores and their remedies, and the durability of the files that an agent writes.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::thread;
use std::time::Instant;

use serde_json::Value;

use crate::agent::{Agent, LIMIT, cluster, gossip, output};
use crate::control::{stderr, stdout};
use crate::harness::until;

const GOSSIP: &str = env!("CARGO_BIN_EXE_gossip");

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn start(name: &str, state: &Path, more: &[&str]) -> Agent {
    Agent::start(name, &[&["--state", text(state)], more].concat())
}

/// The command for an agent that is not expected to come up.
fn agent_a(state: &Path) -> Command {
    let mut agent = gossip(&["agent", "--name", "a", "--bind", "127.0.0.1:0"]);
    agent.args(["--state", text(state)]);
    agent
}

fn succeeds(output: &Output) -> String {
    assert_eq!(output.status.code(), Some(0), "{}", stderr(output));
    stdout(output)
}

fn put(agent: &Agent, key: &str, value: &str) {
    succeeds(&agent.cli(&["put", &format!("{key}={value}")]));
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// The store of agent `a` after two acknowledged writes and a SIGKILL.
fn killed_store(state: &Path) -> PathBuf {
    let agent = start("a", state, &[]);
    put(&agent, "first", "1");
    put(&agent, "second", "the last acknowledged value");
    drop(agent);
    state.join("a.redb")
}

#[test]
fn the_recommended_command_removes_any_store_that_blocks_a_start() {
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path().join("it's a $dir");
    let file = killed_store(&state);
    let sound = fs::read(&file).unwrap();
    let bin = Path::new(GOSSIP).parent().unwrap();
    for damaged in [
        [&[0; 4096], &sound[4096..]].concat(),
        vec![0; sound.len()],
        sound[..5].to_vec(),
        sound[..5000].to_vec(),
        b"overwritten by something else".to_vec(),
    ] {
        fs::write(&file, damaged).unwrap();
        let refused = agent_a(&state).output().unwrap();
        let message = stderr(&refused);
        assert_eq!(refused.status.code(), Some(1), "{message}");
        let remedy = &message[message.find("gossip store reset").expect(&message)..];
        let mut shell = Command::new("/bin/sh");
        succeeds(
            &shell
                .args(["-c", remedy])
                .env("PATH", bin)
                .output()
                .unwrap(),
        );
        put(&start("a", &state, &[]), "key", "value");
    }
}

#[test]
fn a_wrong_cluster_name_is_not_answered_with_advice_to_remove_the_store() {
    let folder = tempfile::tempdir().unwrap();
    killed_store(folder.path());
    let mut mistyped = agent_a(folder.path());
    let refused = mistyped.env("GOSSIP_CLUSTER", "typo").output().unwrap();
    let message = stderr(&refused);
    assert_eq!(refused.status.code(), Some(1), "{message}");
    assert!(
        message.contains("check the node and cluster names"),
        "{message}"
    );
    assert!(!message.contains("reset"), "{message}");
}

#[test]
fn an_agent_starts_after_it_was_killed_while_creating_its_store() {
    for _ in 0..5 {
        let folder = tempfile::tempdir().unwrap();
        let mut first = agent_a(folder.path());
        let mut first = first.stdout(Stdio::null()).spawn().unwrap();
        let (file, begun) = (folder.path().join("a.redb"), Instant::now());
        while !fs::metadata(&file).is_ok_and(|file| file.len() > 0) && begun.elapsed() < LIMIT {
            thread::yield_now();
        }
        first.kill().unwrap();
        first.wait().unwrap();
        put(&start("a", folder.path(), &[]), "key", "value");
    }
}

#[test]
#[ignore = "requires mount"]
fn an_agent_starts_once_the_disk_that_was_full_at_its_first_start_has_space() {
    for free_pages in [0, 1] {
        let folder = tempfile::tempdir().unwrap();
        let run = |program: &str, arguments: &[&str]| {
            let mut command = Command::new(program);
            let output = command.args(arguments).arg(folder.path()).output();
            output.is_ok_and(|output| output.status.success())
        };
        assert!(run("mount", &["-t", "tmpfs", "-o", "size=4m", "none"]));
        let filler = folder.path().join("filler");
        fs::write(&filler, vec![1; (4 << 20) - free_pages * 4096]).unwrap();
        let refused = stderr(&agent_a(folder.path()).output().unwrap());
        fs::remove_file(filler).unwrap();
        put(&start("a", folder.path(), &[]), "key", "value");
        assert!(run("umount", &[]));
        assert!(refused.contains("free some disk space"), "{refused}");
    }
}

#[test]
fn corruption_of_the_last_acknowledged_write_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let file = killed_store(folder.path());
    let mut bytes = fs::read(&file).unwrap();
    let value = b"the last acknowledged value";
    for at in 0..bytes.len() {
        if bytes[at..].starts_with(value) {
            bytes[at] ^= 1;
        }
    }
    fs::write(&file, &bytes).unwrap();
    for command in ["check", "dump"] {
        let refused = output(&["store", command, text(&file)]);
        assert_eq!(refused.status.code(), Some(1), "{}", stdout(&refused));
        assert!(stderr(&refused).contains("not a sound store"));
        assert!(fs::read(&file).unwrap() == bytes, "{command} wrote to it");
    }
}

#[test]
fn check_and_dump_leave_the_file_unchanged_and_need_no_write_permission() {
    let folder = tempfile::tempdir().unwrap();
    let file = killed_store(folder.path());
    fs::set_permissions(&file, fs::Permissions::from_mode(0o444)).unwrap();
    // Root can write regardless of the mode, but not without changing the modification time.
    let state = || {
        let modified = fs::metadata(&file).unwrap().modified().unwrap();
        (modified, fs::read(&file).unwrap(), files(folder.path()))
    };
    let before = state();
    assert!(succeeds(&output(&["store", "check", text(&file)])).contains(" 2 keys"));
    assert!(succeeds(&output(&["store", "dump", text(&file)])).contains("last acknowledged"));
    assert!(state() == before);
}

#[test]
fn dump_shows_everything_that_a_node_with_raised_limits_stored() {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("gossip.toml");
    let limits = "[protocol]\nmax_state = 100000\nmax_datagram = 8192\nsafe_datagram = 8192\n";
    fs::write(&config, limits).unwrap();
    let agent = start("a", folder.path(), &["--config", text(&config)]);
    for n in 0..16 {
        succeeds(&agent.cli(&["set", &format!("k{n}={}", "x".repeat(900))]));
    }
    drop(agent);
    let dump = output(&["store", "dump", text(&folder.path().join("a.redb"))]);
    let dump: Value = serde_json::from_str(&succeeds(&dump)).unwrap();
    assert_eq!(dump["attributes"].as_object().unwrap().len(), 16);
}

#[test]
fn a_long_name_has_a_store_and_a_roster_and_reset_removes_both() {
    let seed = Agent::start("seed", &[]);
    for name in ["n".repeat(248), "n".repeat(255), "語/".repeat(63)] {
        let folder = tempfile::tempdir().unwrap();
        let find = |extension: &str| {
            let mut files = files(folder.path()).into_iter();
            files.find(|file| file.extension().unwrap() == extension)
        };
        let agent = start(&name, folder.path(), &["--seed", &seed.address]);
        put(&agent, "key", "value");
        until("the roster", || find("members").is_some());
        drop(agent);
        let agent = start(&name, folder.path(), &[]);
        assert!(succeeds(&agent.cli(&["get", "key"])).contains("value"));
        drop(agent);
        let store = find("redb").unwrap();
        succeeds(&output(&["store", "reset", text(&store), "--yes"]));
        assert_eq!(files(folder.path()), Vec::<PathBuf>::new());
    }
}

#[test]
#[ignore = "requires strace"]
fn every_new_or_replaced_file_is_followed_by_a_sync_of_its_directory() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().canonicalize().unwrap();
    let path = |name: &str| text(&root.join(name)).to_owned();
    fs::create_dir(path("secrets")).unwrap();
    for (file, byte) in [("secrets/keys", "0a"), ("seed", "0a"), ("new", "0b")] {
        fs::write(path(file), byte.repeat(32)).unwrap();
        fs::set_permissions(path(file), fs::Permissions::from_mode(0o600)).unwrap();
    }
    let seed = Agent::start("seed", &["--key-file", &path("seed")]);
    let mut strace = Command::new("strace");
    // With -D the agent remains the child process, so that dropping it ends both.
    strace.args(["-D", "-f", "-y", "-e", "trace=%file,fsync", "-o"]);
    strace.args([&path("trace"), GOSSIP]);
    strace.env("GOSSIP_CLUSTER", cluster());
    let (state, keys) = (path("var/state"), path("secrets/keys"));
    let flags = ["--state", &state, "--key-file", &keys];
    let flags = [&flags[..], &["--seed", &seed.address]].concat();
    let agent = Agent::spawn(strace, "100ms", "a", &flags);
    succeeds(&agent.cli(&["keys", "add", "--key-file", &path("new")]));

    // Each pair is a system call with a path, and a sync that has to follow it.
    let roster = path("var/state/a.members");
    let draft = |file: &str| format!("{file}.gossip-draft");
    for (call, target, synced) in [
        ("mkdir", path("var"), text(&root).to_owned()),
        ("mkdir", state.clone(), path("var")),
        ("O_CREAT", path("var/state/a.redb"), state.clone()),
        ("O_CREAT", draft(&roster), draft(&roster)),
        ("rename", roster.clone(), state.clone()),
        ("O_CREAT", draft(&keys), draft(&keys)),
        ("rename", keys.clone(), path("secrets")),
    ] {
        until(&format!("fsync of {synced} after {call} {target}"), || {
            let trace = fs::read_to_string(path("trace")).unwrap();
            let is_call = |line: &str| line.contains(call) && line.contains(&format!("{target}\""));
            let mut later = trace.lines().skip_while(|line| !is_call(line));
            // A sync after a later rename is for another file.
            later.next();
            later
                .take_while(|line| !(line.contains("rename") && line.contains(&synced)))
                .any(|line| line.contains("fsync(") && line.contains(&format!("<{synced}>")))
        });
    }
}

#[test]
fn a_renamed_agent_and_doctor_name_the_store_that_no_agent_uses() {
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path().join("state");
    let _running = start("running", &state, &[]);
    let mut old = start("old", &state, &[]);
    put(&old, "key", "value");
    old.stop();
    let log = folder.path().join("log");
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"exec "$@" 2>"$0""#, text(&log), GOSSIP]);
    shell.env("GOSSIP_CLUSTER", cluster());
    let renamed = Agent::spawn(shell, "100ms", "new", &["--state", text(&state)]);
    until("the warning is logged", || {
        fs::read_to_string(&log)
            .unwrap()
            .contains("beside old.redb, which")
    });
    let doctor = || stdout(&renamed.cli(&["doctor"]));
    let report = doctor();
    assert!(
        report.contains("old.redb") && !report.contains("running.redb"),
        "{report}"
    );
    let _old = start("old", &state, &[]);
    until("the store counts as used", || {
        !doctor().contains("old.redb")
    });
}
