//! Security settings fail closed, replaced tokens stop working, and state is private.

use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use crate::agent::{Agent, LIMIT, cluster};
use crate::harness::until;
use crate::http::{ask, readable};
use crate::settings::{Outcome, Site, Unnamed};

/// The diagnostics of an agent that exits with a usage error, or `None` if it starts.
fn refusal(mut command: Command) -> Option<String> {
    command.args([
        "agent",
        "--name=a",
        "--bind=127.0.0.1:0",
        "--http=127.0.0.1:0",
    ]);
    let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    if child.stdout.as_mut().unwrap().read(&mut [0]).unwrap() > 0 {
        child.kill().unwrap();
        child.wait().unwrap();
        return None;
    }
    let outcome = Outcome::from(child.wait_with_output().unwrap());
    Some(outcome.is(2, "error: ").stderr.clone())
}

fn chmod(site: &Site, name: &str, mode: u32) {
    fs::set_permissions(site.path(name), fs::Permissions::from_mode(mode)).unwrap();
}

#[test]
fn an_unusable_security_variable_stops_the_agent() {
    let site = Site::new();
    site.write("empty", "");
    let mut cases: Vec<(&str, &[u8])> = vec![
        ("TRANSPORT", b"tls"),
        ("TRANSPORT", b"\xff"),
        ("ENCRYPTION_LEVEL", b"require"),
        ("ENCRYPTION_LEVEL", b"always"),
        ("ACCEPT_KEY_CHANGES", b"never"),
        ("ADMIT_RANGES", b"10.0.0.0/33"),
        ("CONFIG_DIR", b"missing"),
        ("TLS_NAME", b"\xff"),
        ("KEYFILE", b"keys"),
        ("TLS_CA_FILE", b"ca.pem"),
        ("HTTP_TOKEN", b"secret"),
    ];
    for name in "KEY_FILE ENCRYPTION_KEY_FILE TLS_CA TLS_CERT TLS_KEY HTTP_TOKEN_FILE".split(' ') {
        let values: [&[u8]; 4] = [b"\"\"\r", b"\xff", b"missing", b"empty"];
        cases.extend(values.map(|value| (name, value)));
    }
    for name in ["ADMIT", "ADMIT_RANGES", "ADMIT_NAME", "ADMIT_NAMES"] {
        let values: [&[u8]; 3] = [b" ", b",", b"\xff"];
        cases.extend(values.map(|value| (name, value)));
    }
    let started = cases.into_iter().filter_map(|(name, value)| {
        let mut command = site.command(&[], &[]);
        command.env(format!("GOSSIP_{name}"), OsStr::from_bytes(value));
        refusal(command)
            .is_none()
            .then(|| format!("{name}={}", value.escape_ascii()))
    });
    assert_eq!(started.collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn an_unusable_security_variable_does_not_fall_back_to_the_file() {
    let site = Site::new();
    site.write("f.toml", "[admit]\nranges = ['0.0.0.0/0']");
    for value in ["127.0.0.0/33", ","] {
        let variables = [("GOSSIP_CONFIG", "f.toml"), ("GOSSIP_ADMIT_RANGES", value)];
        let error = refusal(site.command(&[], &variables)).expect(value);
        assert!(error.contains("GOSSIP_ADMIT_RANGES"), "{error}");
    }
}

/// The forms that a secret takes when it fails to mount or to render.
fn empty_sources(site: &Site) -> [(&'static str, &'static str); 3] {
    site.write("blank.toml", "\n");
    site.write("rendered/secret.toml", "");
    fs::create_dir(site.path("mount")).unwrap();
    [
        ("GOSSIP_CONFIG", "blank.toml"),
        ("GOSSIP_CONFIG_DIR", "rendered"),
        ("GOSSIP_CONFIG_DIR", "mount"),
    ]
}

#[test]
fn an_empty_config_source_stops_an_agent_that_expects_encryption() {
    let site = Site::new();
    site.write("keys", "0a".repeat(32));
    site.write("main/f.toml", "encryption.level = 'require'");
    for source in empty_sources(&site) {
        let main = match source.0 {
            "GOSSIP_CONFIG" => ("GOSSIP_CONFIG_DIR", "main"),
            _ => ("GOSSIP_CONFIG", "main/f.toml"),
        };
        for level in [("GOSSIP_ENCRYPTION_LEVEL", "require"), main] {
            let error = refusal(site.command(&[], &[source, level])).expect(source.1);
            assert!(error.contains("would not be encrypted"), "{error}");
        }
        let keyed = [source, main, ("GOSSIP_KEY_FILE", "keys")];
        assert_eq!(refusal(site.command(&[], &keyed)), None);
        site.run(&format!("config check main {}", source.1), &[])
            .is(2, "would not be encrypted");
    }
}

#[test]
fn an_unencrypted_agent_warns_about_an_empty_config_source() {
    let site = Site::new();
    let log = |source| Unnamed::start(site.command(&[], &[source])).stop().stderr;
    for source in empty_sources(&site) {
        let log = log(source);
        assert!(
            log.contains(&format!("NOT ENCRYPTED, and {}", source.1)),
            "{log}"
        );
    }
    site.write("f.toml", "# The defaults.");
    for path in ["f.toml", "/dev/null"] {
        assert!(!log(("GOSSIP_CONFIG", path)).contains("NOT ENCRYPTED"));
    }
}

#[test]
fn an_empty_security_variable_counts_as_unset() {
    let names = [
        "GOSSIP_KEY_FILE",
        "GOSSIP_TLS_CA",
        "GOSSIP_ADMIT",
        "GOSSIP_HTTP_TOKEN_FILE",
    ];
    let site = Site::new();
    assert_eq!(
        refusal(site.command(&[], &names.map(|name| (name, "")))),
        None
    );
}

#[test]
fn a_protected_agent_starts_despite_empty_or_overridden_variables() {
    let site = Site::new();
    site.write("keys", "0a".repeat(32));
    let variables = [
        ("GOSSIP_ENCRYPTION_KEY_FILE", "keys"),
        ("GOSSIP_KEY_FILE", ""),
        ("GOSSIP_TLS_CA", ""),
        ("GOSSIP_HTTP_TOKEN_FILE", ""),
        ("GOSSIP_ADMIT_RANGES", "everyone"),
        ("GOSSIP_PROTOCOL_FANOUT", "0"),
    ];
    let agent = site.agent(&["--admit", "127.0.0.0/8"], &variables);
    assert_eq!(agent.json(&["status"])["encryption"], "require");
}

#[cfg(target_os = "linux")]
#[test]
fn a_path_that_is_not_utf8_does_not_hide_changes_from_a_reload() {
    let site = Site::new();
    site.write("f.toml", "");
    let mut command = site.command(&[], &[("GOSSIP_CONFIG", "f.toml")]);
    command.env("GOSSIP_STATE", OsStr::from_bytes(b"caf\xe9"));
    let agent = Agent::spawn(command, "1s", "a", &[]);
    site.write("f.toml", "datacenter = 'eu'");
    Outcome::from(agent.cli(&["reload"])).is(1, "cannot change datacenter");
}

#[test]
fn a_reload_keeps_piped_settings_and_applies_the_files_beside_them() {
    let site = Site::new();
    let pipe = site.path("pipe");
    assert!(
        Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );
    std::thread::spawn(move || fs::write(pipe, "[attributes]\nrole = 'web'").unwrap());
    fs::create_dir(site.path("d")).unwrap();
    let agent = site.agent(
        &[],
        &[("GOSSIP_CONFIG", "pipe"), ("GOSSIP_CONFIG_DIR", "d")],
    );
    site.write("d/zone.toml", "[attributes]\nzone = 'north'");
    Outcome::from(agent.cli(&["reload"])).is(0, "");
    let attributes = &agent.control.member("a")["attributes"];
    assert_eq!([&attributes["role"], &attributes["zone"]], ["web", "north"]);
}

#[test]
fn a_reload_changes_the_admission_list_unless_the_new_one_is_invalid() {
    let site = Site::new();
    site.write("f.toml", "[admit]\nnames = ['a']");
    let a = site.agent(&[], &[("GOSSIP_CONFIG", "f.toml")]);
    let reload = |text: &str| {
        site.write("f.toml", text);
        Outcome::from(a.cli(&["reload"]))
    };
    let both = ["--seed", &a.address, "--admit-name=a", "--admit-name=b"];
    let _b = Agent::spawn(site.command(&[], &[]), "1s", "b", &both);
    a.wait_for("datagrams_refused", |_| true);

    reload("[admit]\nnames = ['a', 'b']").is(0, "");
    a.wait_for("member_up", |line| line["name"] == "b");

    reload("[admit]\nnames = ['a']\nranges = ['10.0.0.0/33']").is(1, "prefix length");
    reload("").is(1, "any node could join");
    for typo in [
        "ranges = ['127.8.0.0/24']",
        "ranges = ['127.0.0.0']",
        "names = ['*']",
        "names = ['a,b']",
        "names = ['a', 'b']\nranges = ['127.8.0.0/24']",
    ] {
        reload(&format!("[admit]\n{typo}")).is(1, "excludes this agent and every live member");
    }
    reload("[admit]\nnames = ['*']").is(1, "list every member");
    reload("[admit]\nnames = ['b']").is(0, "");
    let is_b_listed = || {
        Outcome::from(a.cli(&["members", "--json"]))
            .stdout
            .contains("\"b\"")
    };
    assert!(is_b_listed());

    reload("[admit]\nnames = ['a']").is(0, "");
    let down = a.wait_for("member_down", |line| line["name"] == "b");
    assert_eq!(down["reason"], "excluded");
    a.wait_for("member_removed", |line| line["name"] == "b");
    assert!(!is_b_listed());

    reload("[admit]\nnames = []").is(0, "");
    until("b is admitted again", is_b_listed);
}

fn accepts(address: SocketAddr, token: &str) -> bool {
    let header = format!("Authorization: Bearer {token}\r\n");
    ask(address, "GET /v1/members", &header).0.contains(" 200 ")
}

#[test]
fn a_replaced_token_stops_working_and_its_streams_end() {
    let site = Site::new();
    site.write("token", "old");
    site.write(
        "f.toml",
        format!("http.token_file = '{}'", site.path("token").display()),
    );
    let (agent, address) = readable("a", &["--config", site.path("f.toml").to_str().unwrap()]);
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    let request = b"GET /v1/events HTTP/1.1\r\nAuthorization: Bearer old\r\n\r\n";
    stream.write_all(request).unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().contains(" 200 "));

    site.write("token", "new");
    agent.json(&["reload"]);
    assert!(!accepts(address, "old") && accepts(address, "new"));
    agent.json(&["put", "password=hunter2"]);
    assert!(!lines.any(|line| line.contains("hunter2")));

    site.write("token", "");
    Outcome::from(agent.cli(&["reload"])).is(1, "is empty");
    assert!(!accepts(address, "new") && !accepts(address, ""));
    // The file is also watched.
    site.write("token", "newer");
    until("the new token is accepted", || accepts(address, "newer"));
}

#[test]
fn new_state_is_private_whatever_the_umask() {
    let site = Site::new();
    let mut shell = Command::new("sh");
    shell.args([
        "-c",
        "umask 0; exec \"$0\" \"$@\"",
        env!("CARGO_BIN_EXE_gossip"),
    ]);
    shell.env("GOSSIP_CLUSTER", cluster());
    let state = site.path("var/state");
    let a = Agent::spawn(shell, "100ms", "a", &["--state", state.to_str().unwrap()]);
    let _b = Agent::start("b", &["--seed", &a.address]);
    until("the roster is saved", || state.join("a.members").exists());
    let mode = |name| fs::metadata(state.join(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!(
        [".", "a.redb", "a.members"].map(mode),
        [0o700, 0o600, 0o600]
    );
}

#[test]
fn secrets_that_other_users_can_access_get_a_warning() {
    let site = Site::new();
    site.write("token", "secret");
    site.write("state/a.redb", "");
    chmod(&site, "state", 0o755);
    let variables = [
        ("GOSSIP_NAME", "a"),
        ("GOSSIP_STATE", "state"),
        ("GOSSIP_HTTP", "127.0.0.1:0"),
        ("GOSSIP_HTTP_TOKEN_FILE", "token"),
    ];
    for (mode, warns) in [(0o600, false), (0o644, true), (0o666, true)] {
        let files = ["token", "state/a.redb"];
        for file in files {
            chmod(&site, file, mode);
        }
        let log = Unnamed::start(site.command(&[], &variables)).stop().stderr;
        for file in files {
            assert_eq!(log.contains(&format!("chmod 600 {file}")), warns, "{log}");
        }
    }
    let log = refusal(site.command(&[], &[("GOSSIP_TLS_KEY", "token")])).unwrap();
    assert!(log.contains("the TLS key is writable by other"), "{log}");
}

#[test]
fn a_token_or_key_in_the_wrong_form_is_explained() {
    let site = Site::new();
    let http = "[http]\nlisten = '127.0.0.1:0'\ntoken_file = 'token'";
    for (token, problem) in [
        ("\"abc\"", "quotes"),
        ("Bearer abc", "Bearer"),
        ("TOKEN=abc", "NAME="),
    ] {
        site.write("token", token);
        site.warns(http, &[], problem);
    }
    site.write("token", "QUJDRA==");
    assert_eq!(site.check(http, &[]).stderr, "");
    site.write("keys", [0xa5; 32]);
    site.check("encryption.key_file = 'keys'", &[])
        .is(2, "raw bytes");
}
