//! The systemd unit and the agent's side of systemd's interfaces, without booting systemd.

use std::collections::BTreeSet;
use std::fs;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::agent::{Agent, LIMIT, cluster, gossip};

const GOSSIP: &str = env!("CARGO_BIN_EXE_gossip");
const UNIT: &str = include_str!("../../../ops/gossip.service");

/// The values of a setting in the unit, in order.
fn settings(name: &str) -> impl Iterator<Item = &str> {
    let pairs = UNIT.lines().filter_map(|line| line.split_once('='));
    pairs.filter_map(move |(key, value)| (key == name).then_some(value))
}

/// Runs `systemd-analyze`, which must report no problem, and returns its output.
fn analyze(arguments: &[&str]) -> String {
    let output = Command::new("systemd-analyze").args(arguments).output();
    let output = output.expect("systemd-analyze is installed");
    let errors = String::from_utf8(output.stderr).unwrap();
    // An unknown setting is only a warning.
    let is_clean = output.status.success() && !errors.contains("gossip.service");
    assert!(is_clean, "{errors}");
    String::from_utf8(output.stdout).unwrap()
}

/// Expands a system call, or a group such as `@chown`.
fn system_calls(name: &str) -> Vec<String> {
    if !name.starts_with('@') {
        return vec![name.to_owned()];
    }
    let listing = analyze(&["syscall-filter", name]);
    let entries = listing.lines().skip(1).map(str::trim);
    let entries = entries.filter(|entry| !entry.is_empty() && !entry.starts_with('#'));
    entries.flat_map(system_calls).collect()
}

/// The first filter is an allow list. Later ones add to it or, with `~`, remove from it.
fn allowed_system_calls() -> BTreeSet<String> {
    let mut allowed = BTreeSet::new();
    for filter in settings("SystemCallFilter") {
        let names = filter.trim_start_matches('~').split(' ');
        for call in names.flat_map(system_calls) {
            if filter.starts_with('~') {
                allowed.remove(&call);
            } else {
                allowed.insert(call);
            }
        }
    }
    allowed
}

#[test]
#[ignore = "requires systemd-analyze"]
fn the_unit_is_valid_with_and_without_its_optional_settings() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("gossip.service");
    let unit = UNIT.replace("/usr/local/bin/gossip", GOSSIP);
    let full = unit.replace("\n#LoadCredential=", "\nLoadCredential=");
    let full = full.replace("\n#SupplementaryGroups=", "\nSupplementaryGroups=");
    assert!(full.contains("\nSupplementaryGroups=gossip-tls\n"));
    let full = full.replace("\n#Group=", "\nGroup=") + include_str!("../../../ops/handlers.conf");
    for unit in [unit, full] {
        fs::write(&path, unit).unwrap();
        analyze(&["verify", path.to_str().unwrap()]);
    }
}

#[test]
#[ignore = "requires systemd-analyze, strace"]
fn the_unit_allows_every_system_call_of_an_agent_with_a_control_group() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let group = fs::metadata(folder.path()).unwrap().gid();
    fs::write(path("config"), format!("[control]\ngroup = \"{group}\"\n")).unwrap();
    fs::write(path("keys"), "0a".repeat(32)).unwrap();
    let mut strace = Command::new("strace");
    // With -D the agent remains the child process, so that dropping it ends both.
    strace.args(["-D", "-f", "-o", &path("trace"), GOSSIP]);
    strace.env("GOSSIP_CLUSTER", cluster());
    strace.env("NOTIFY_SOCKET", path("notify"));
    let _manager = UnixDatagram::bind(path("notify")).unwrap();
    let (config, keys, state) = (path("config"), path("keys"), path("state"));
    let flags = ["--config", &config, "--key-file", &keys, "--state", &state];
    let flags = [&flags[..], &["--http", "127.0.0.1:0"]].concat();
    let mut agent = Agent::spawn(strace, "100ms", "a", &flags);
    for command in [&["put", "k=v"][..], &["reload"], &["leave"]] {
        assert!(agent.cli(command).status.success(), "{command:?}");
    }
    assert!(agent.child.wait().unwrap().success());

    let trace = fs::read_to_string(path("trace")).unwrap();
    let call = |line: &str| Some(line.split_whitespace().nth(1)?.split_once('(')?.0.into());
    let used: BTreeSet<String> = trace.lines().filter_map(call).collect();
    let changes_group = used.contains("chown") || used.contains("fchownat");
    assert!(changes_group, "{used:?}");
    let allowed = allowed_system_calls();
    let denied: Vec<_> = used.difference(&allowed).collect();
    assert!(denied.is_empty(), "the unit denies {denied:?}");
    assert!(!allowed.contains("setuid") && !allowed.contains("mount"));
}

#[test]
fn the_unit_runs_no_command_before_credentials_are_available() {
    assert_eq!(settings("ExecStartPre").count(), 0);
    assert_eq!(settings("ExecStart").count(), 1);
}

#[test]
fn a_credential_with_mode_0440_causes_no_warning() {
    let folder = tempfile::tempdir().unwrap();
    let (input, keys) = (folder.path().join("input"), folder.path().join("keys"));
    fs::write(&input, "leave\n").unwrap();
    fs::write(&keys, "0a".repeat(32)).unwrap();
    let elsewhere = folder.path().join("elsewhere");
    for (mode, credentials, warns) in [
        (0o440, folder.path(), false),
        (0o444, folder.path(), true),
        (0o440, &elsewhere, true),
        (0o440, "".as_ref(), true),
    ] {
        fs::set_permissions(&keys, fs::Permissions::from_mode(mode)).unwrap();
        let mut command = gossip(&["agent", "--name", "a", "--bind", "127.0.0.1:0"]);
        command
            .args(["--interval", "100ms", "--stdin", "--key-file"])
            .arg(&keys);
        command.stdin(fs::File::open(&input).unwrap());
        let output = command.env("CREDENTIALS_DIRECTORY", credentials).output();
        let output = output.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{text}");
        let case = format!("{mode:o} with {credentials:?}: {text}");
        assert_eq!(text.contains("chmod 600"), warns, "{case}");
    }
}

#[test]
fn an_abstract_notification_socket_gets_readiness_status_and_keepalives() {
    let name = format!("gossip {}", cluster());
    let address = SocketAddr::from_abstract_name(&name).unwrap();
    let manager = UnixDatagram::bind_addr(&address).unwrap();
    let mut command = gossip(&[]);
    command.env("NOTIFY_SOCKET", format!("@{name}"));
    command.env("WATCHDOG_USEC", "300000");
    command.env_remove("WATCHDOG_PID");
    let _agent = Agent::spawn(command, "100ms", "a", &[]);
    let deadline = Instant::now() + LIMIT;
    let receive = || {
        let left = deadline.saturating_duration_since(Instant::now());
        assert!(left > Duration::ZERO, "a notification is missing");
        manager.set_read_timeout(Some(left)).unwrap();
        let mut buffer = [0; 256];
        let length = manager.recv(&mut buffer).unwrap();
        String::from_utf8(buffer[..length].to_vec()).unwrap()
    };
    assert_eq!(receive(), "READY=1\n");
    while !receive().starts_with("STATUS=ready") {}
    while receive() != "WATCHDOG=1\n" {}
}

#[test]
fn an_agent_asks_for_ten_minutes_before_it_opens_its_store() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("notify");
    let manager = UnixDatagram::bind(&socket).unwrap();
    // The agent fails as it opens this store, so a notification can only have come before that.
    fs::write(folder.path().join("a.redb"), "no store").unwrap();
    let mut command = gossip(&["agent", "--name=a", "--bind=127.0.0.1:0", "--state"]);
    command.arg(folder.path()).env("NOTIFY_SOCKET", &socket);
    assert!(!command.output().unwrap().status.success());
    manager.set_nonblocking(true).unwrap();
    let mut buffer = [0; 256];
    let length = manager.recv(&mut buffer).unwrap();
    assert_eq!(&buffer[..length], b"EXTEND_TIMEOUT_USEC=600000000\n");
}

#[test]
fn stopping_the_unit_lets_the_agent_and_its_handlers_finish() {
    assert!(UNIT.lines().any(|line| line == "KillMode=mixed"));
    let timeout = UNIT
        .lines()
        .find_map(|line| line.strip_prefix("TimeoutStopSec="));
    let leave = gossip_core::Config::lan().leave_timeout;
    assert!(timeout.unwrap().parse::<u64>().unwrap() > leave.as_secs());
}
