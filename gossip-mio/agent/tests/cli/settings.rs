//! Config files, directories and variables as operators really write them.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use crate::agent::{Agent, gossip};

pub(crate) type Variables<'a> = &'a [(&'a str, &'a str)];

/// A temporary working directory.
pub(crate) struct Site(TempDir);

impl Site {
    pub(crate) fn new() -> Self {
        Self(tempdir().unwrap())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), contents).unwrap();
    }

    pub(crate) fn command(&self, arguments: &[&str], variables: Variables<'_>) -> Command {
        let mut command = gossip(arguments);
        command.current_dir(self.0.path());
        command.envs(variables.iter().copied());
        command
    }

    pub(crate) fn run(&self, line: &str, variables: Variables<'_>) -> Outcome {
        let arguments: Vec<_> = line.split(' ').collect();
        self.command(&arguments, variables).output().unwrap().into()
    }

    pub(crate) fn check(&self, text: &str, variables: Variables<'_>) -> Outcome {
        self.write("f.toml", text);
        self.run("config check f.toml", variables)
    }

    /// Asserts that the file passes with this warning, and fails under `--strict`.
    #[track_caller]
    pub(crate) fn warns(&self, text: &str, variables: Variables<'_>, warning: &str) {
        self.check(text, variables).is(0, warning);
        self.run("config check --strict f.toml", variables)
            .is(2, warning);
    }

    #[track_caller]
    fn is_clean(&self, text: &str, variables: Variables<'_>) {
        self.write("f.toml", text);
        let outcome = self.run("config check --strict f.toml", variables);
        assert_eq!((outcome.code, outcome.stderr.as_str()), (Some(0), ""));
    }

    pub(crate) fn agent(&self, arguments: &[&str], variables: Variables<'_>) -> Agent {
        Agent::spawn(self.command(&[], variables), "1s", "a", arguments)
    }
}

pub(crate) struct Outcome {
    code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl From<Output> for Outcome {
    fn from(output: Output) -> Self {
        Self {
            code: output.status.code(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

impl Outcome {
    #[track_caller]
    pub(crate) fn is(&self, code: i32, message: &str) -> &Self {
        assert_eq!(self.code, Some(code), "{}", self.stderr);
        assert!(self.stderr.contains(message), "{}", self.stderr);
        self
    }
}

/// An agent that is started without `--name`, and whose diagnostics a test can read.
pub(crate) struct Unnamed {
    child: Option<std::process::Child>,
    started: Value,
}

impl Unnamed {
    pub(crate) fn start(mut command: Command) -> Self {
        use std::io::{BufRead, BufReader};

        command.args(["agent", "--bind=127.0.0.1:0", "--interval=1s", "--json"]);
        let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut line = String::new();
        let mut stdout = BufReader::new(child.stdout.as_mut().unwrap());
        stdout.read_line(&mut line).unwrap();
        let Ok(started) = serde_json::from_str(&line) else {
            panic!("{:?}", child.wait_with_output());
        };
        let child = Some(child);
        Self { child, started }
    }

    /// Stops the agent gracefully, so that it flushes its log.
    pub(crate) fn stop(mut self) -> Outcome {
        let child = self.child.take().unwrap();
        let pid = child.id().to_string();
        assert!(Command::new("kill").arg(pid).status().unwrap().success());
        child.wait_with_output().unwrap().into()
    }
}

impl Drop for Unnamed {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

const REQUIRE: &str = "[encryption]\nlevel = 'require'\n";

#[test]
fn an_encryption_level_without_keys_is_reported_everywhere() {
    let site = Site::new();
    site.warns(REQUIRE, &[], "NOT ENCRYPTED");
    let log = Unnamed::start(site.command(&[], &[("GOSSIP_CONFIG", "f.toml")])).stop();
    assert!(log.stderr.contains("NOT ENCRYPTED"), "{}", log.stderr);

    let agent = site.agent(&["--config", "f.toml"], &[]);
    for command in ["status", "doctor"] {
        let shown = Outcome::from(agent.cli(&[command])).stdout;
        assert!(shown.contains("NOT ENCRYPTED"), "{command}: {shown}");
    }
    Outcome::from(agent.cli(&["reload"])).is(0, "NOT ENCRYPTED");
    // Removing the line is a valid reload, and clears the warning.
    site.write("f.toml", "");
    Outcome::from(agent.cli(&["reload"])).is(0, "");
    assert!(
        !agent
            .json(&["status"])
            .to_string()
            .contains("NOT ENCRYPTED")
    );

    site.write("keys", "0a".repeat(32));
    site.is_clean(REQUIRE, &[("GOSSIP_KEY_FILE", "keys")]);
}

#[test]
fn the_printed_defaults_pass_a_strict_check() {
    let site = Site::new();
    let printed = site.run("config print", &[]).stdout;
    assert!(!printed.contains("require"), "{printed}");
    site.is_clean(&printed, &[]);
}

#[test]
fn a_printed_file_pins_only_what_its_sources_set() {
    let site = Site::new();
    let given = "cluster = \"a\\n[log]\\nb = 1\"\n[protocol]\nfanout = 3\n[attributes]\nraw = { hex = '00ff' }";
    site.write("f.toml", given);
    let printed = site.run("config print f.toml", &[]).stdout;
    assert!(printed.contains("\n# redact = true\n"), "{printed}");
    let mut read: toml::Table = printed.parse().unwrap();
    read.retain(|_, value| value.as_table().is_none_or(|section| !section.is_empty()));
    assert_eq!(read, given.parse().unwrap());
}

#[test]
fn the_preset_tolerant_is_answered_with_what_to_write() {
    let site = Site::new();
    let remedy = "remove it, and set trust_refusals = true";
    site.check("preset = 'tolerant'", &[]).is(2, remedy);
    site.warns("", &[("GOSSIP_PRESET", "tolerant")], remedy);
}

#[test]
fn config_keys_work_as_variables() {
    let site = Site::new();
    site.write(
        "f.toml",
        "seeds = ['127.0.0.1:9']\n[attributes]\nrack = '7'\n",
    );
    let seed = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let seed = seed.local_addr().unwrap().to_string();
    let agent = site.agent(
        &["--config", "f.toml"],
        &[
            ("GOSSIP_SEEDS", &format!("\"{seed},\"\r")),
            ("GOSSIP_STATE_DIR", "state"),
            ("GOSSIP_ATTRIBUTES", "role=db, zone=x"),
            ("GOSSIP_PROTOCOL_MAX_MAP", "8MiB"),
            // The flag wins.
            ("GOSSIP_PROTOCOL_INTERVAL", "2s"),
        ],
    );
    let status = agent.json(&["status"]);
    assert_eq!(status["seeds"], json!([seed]));
    assert_eq!(status["map_limit_bytes"], 8 << 20);
    assert!(site.path("state/a.redb").exists());
    let attributes = &agent.json(&["member", "a"])["attributes"];
    for (key, value) in [("rack", "7"), ("role", "db"), ("zone", "x")] {
        assert_eq!(attributes[key], value);
    }
}

#[test]
fn a_variable_that_the_first_release_ignores_does_not_stop_the_agent() {
    let site = Site::new();
    let unusable = [
        ("GOSSIP_SEEDS", "127.0.0.1:0"),
        ("GOSSIP_PRESET", "fast"),
        ("GOSSIP_PROTOCOL_FANOUT", "0"),
        ("GOSSIP_HTTP_LISTEN", "everywhere"),
        ("GOSSIP_LOG_LEVEL", "loud"),
    ];
    let mut command = site.command(&[], &unusable);
    command
        .env("GOSSIP_NAME", "a")
        .env("GOSSIP_ATTRIBUTES", "role=db");
    let log = Unnamed::start(command).stop().stderr;
    for (name, _) in unusable {
        let is_reported = |line: &str| line.contains(name) && line.contains("is ignored");
        assert!(log.lines().any(is_reported), "{name}: {log}");
    }
    assert!(!log.contains("GOSSIP_ATTRIBUTES"), "{log}");
    // A unit file checks the config before it starts the agent with overriding flags.
    site.warns("", &[("GOSSIP_FANOUT", "many")], "GOSSIP_FANOUT");
}

#[test]
fn a_query_whose_filter_matches_nobody_gets_a_warning() {
    let site = Site::new();
    let agent = site.agent(&[], &[]);
    Outcome::from(agent.cli(&["query", "role", "--role", "w*"])).is(0, "no other member matches");
}

#[test]
fn unknown_variables_get_a_warning_unless_another_program_sets_them() {
    let site = Site::new();
    for (name, meant) in [
        ("GOSSIP_KEYFILE", "GOSSIP_KEY_FILE"),
        ("GOSSIP_MAX_MAP", "GOSSIP_PROTOCOL_MAX_MAP"),
        ("GOSSIP_cluster", "GOSSIP_CLUSTER"),
        ("GOSSIP_PORT", "GOSSIP_BIND"),
    ] {
        let warning = format!("{name} is ignored: did you mean {meant}?");
        site.warns("", &[(name, "7946")], &warning);
    }
    site.is_clean(
        "",
        &[
            ("GOSSIP_EVENT", "map_changed"),
            ("GOSSIP_KEY", "k"),
            ("GOSSIP_SEQ", "1"),
            ("GOSSIP_OMITTED", "value"),
            ("GOSSIP_SERVICE_HOST", "10.0.0.1"),
            ("GOSSIP_SERVICE_PORT_TCP_GOSSIP", "7946"),
            ("GOSSIP_PORT", "udp://10.0.0.1:7946"),
            ("GOSSIP_PORT_7946_UDP_PROTO", "udp"),
            ("GOSSIP_HTTP_PORT", "tcp://10.0.0.1:7980"),
            ("GOSSIP_HTTP_SERVICE_PORT", "7980"),
            ("GOSSIP_SEED_OFFSET", "7"),
            ("GOSSIP_UNSET", ""),
        ],
    );
}

#[test]
fn a_key_in_the_wrong_section_is_named() {
    let site = Site::new();
    let attribute = "line 3 of f.toml: cluster is under [attributes]";
    site.warns(
        "[attributes]\nrole = 'db'\ncluster = 'prod'",
        &[],
        attribute,
    );
    site.warns("[attributes]\nkey_file = 'k'", &[], "under [encryption]");
    site.is_clean("[attributes]\n\"cluster\" = 'prod'\ngroup = 'a'", &[]);
    site.warns("[attributes]\ninterval = '2s'", &[], "under [protocol]");
    site.check("[attributes]\nhttp.public = true", &[])
        .is(2, "its own section with [http]");
    site.is_clean("attributes = { cluster = 'prod' }", &[]);
    site.is_clean("datacenter = 'eu'\n[attributes]\ndatacenter = 'eu'", &[]);
    for text in [
        "[attributes]\nseeds = ['a']",
        "[attributes]\nexpect = 3",
        "[protocol]\ncluster = 'prod'",
        "[http]\nstate_dir = 's'",
        "[tls]\nname = 'node-1'",
        "[[on]]\nevent = 'ready'\nrun = ['true']\nbind = '127.0.0.1:1'",
    ] {
        site.check(text, &[]).is(2, "above the first [section]");
    }
}

#[test]
fn stray_characters_and_unexpanded_paths_are_named() {
    let site = Site::new();
    for (name, value, cause) in [
        (
            "GOSSIP_CLUSTER",
            "prod\r",
            "(from GOSSIP_CLUSTER) is used as written, but it contains a carriage return",
        ),
        ("GOSSIP_CLUSTER", "\"prod\"", "quotes are part"),
        ("GOSSIP_CLUSTER", "prod # live", "comment is part"),
        ("GOSSIP_NAME", "a ", "whitespace"),
        ("GOSSIP_DATACENTER", "\u{feff}eu", "invisible"),
        ("GOSSIP_DATACENTER", "e\u{ad}u", "invisible"),
        ("GOSSIP_SET", "zone=a,role=db\r", "carriage return"),
        ("GOSSIP_STATE", "~/gossip", "~ is not expanded"),
        ("GOSSIP_FANOUT", "3\r", "carriage return"),
    ] {
        site.warns("", &[(name, value)], cause);
    }
    site.warns("state_dir = '~/gossip'", &[], "~ is not expanded");
    site.warns("state_dir = '$HOME/gossip'", &[], "not expanded");
    site.warns("name = '${HOSTNAME}'", &[], "not expanded");
    site.warns("[admit]\nnames = ['a', ' b']", &[], "whitespace");
    site.is_clean(
        "cluster = \"Bob's 5$ shop\"\n[attributes]\npath = '~/x '",
        &[],
    );
    site.write("f.toml", "[encryption]\nkey_file = '~/keys'");
    for line in [
        "config check f.toml",
        "agent --bind=127.0.0.1:0 --config f.toml",
        "config check ~/f.toml",
        "agent --bind=127.0.0.1:0 --config-dir=~/d",
    ] {
        site.run(line, &[]).is(2, "~ is not expanded");
    }
}

#[test]
fn the_example_in_the_error_for_any_number_size_or_duration_is_valid() {
    let site = Site::new();
    let printed = site.run("config print", &[]).stdout;
    let defaults: toml::Table = printed.replace("# ", "").parse().unwrap();
    let sections = defaults
        .iter()
        .flat_map(|(key, value)| match value.as_table() {
            Some(table) => Vec::from_iter(table.iter().map(|(k, v)| (format!("{key}.{k}"), v))),
            None => vec![(key.clone(), value)],
        });
    let mut examples = Vec::new();
    for (key, value) in sections {
        let is_duration = value
            .as_str()
            .and_then(gossip_net::internal::config_file::parse_duration);
        let wrong = match value {
            toml::Value::Integer(_) | toml::Value::Float(_) => "'64M'",
            _ if is_duration.is_some() => "2000",
            _ => continue,
        };
        let outcome = site.check(&format!("{key} = {wrong}"), &[]);
        let error = &outcome.is(2, "line 1 of f.toml").is(2, "like ").stderr;
        examples.push(format!("{key} = {}", error.rsplit("like ").next().unwrap()));
    }
    assert!(examples.len() > 30, "{examples:?}");
    site.is_clean(&examples.concat(), &[]);

    for (line, advice) in [
        ("interval = 2s", "interval = \"2s\""),
        ("max_map = 64MiB # all keys", "max_map = \"64MiB\""),
    ] {
        site.check(&format!("[protocol]\n{line}"), &[])
            .is(2, advice);
        site.is_clean(&format!("[protocol]\n{advice}"), &[]);
    }
    let error = site.run("agent --interval 2000", &[]).stderr;
    let examples = error.trim().rsplit("like ").next().unwrap();
    for example in examples.replace(" or ", ", ").split(", ") {
        site.check(&format!("protocol.interval = '{example}'"), &[])
            .is(0, "");
    }
}

#[test]
fn a_capital_m_in_a_duration_gets_a_warning() {
    let site = Site::new();
    site.warns(
        "[protocol]\nforget_after = '2M'",
        &[],
        "line 2 of f.toml: M in",
    );
    site.warns(
        "",
        &[("GOSSIP_PROTOCOL_FORGET_AFTER", "2M")],
        "means months",
    );
    site.is_clean("[protocol]\nforget_after = '2months'\nmax_map = '8MB'", &[]);
    let agent = site.agent(&[], &[]);
    let put = |ttl| Outcome::from(agent.cli(&["put", "k=30M", "--ttl", ttl]));
    put("30M").is(0, "write \"30m\" for minutes");
    assert_eq!(put("30m").stderr, "");
}

#[test]
#[ignore = "long"]
fn oversized_configuration_is_refused_with_the_limit() {
    let site = Site::new();
    site.run("config check /dev/zero", &[]).is(2, "1 MiB");
    site.check(&"#\n".repeat(6 << 20), &[]).is(2, "1 MiB");
    for n in 0..5 {
        site.write(&format!("large/{n}.toml"), "#".repeat(1_000_000));
    }
    site.run("config check large", &[]).is(2, "4 MiB");
    for n in 0..256 {
        site.write(&format!("many/{n}.toml"), "");
    }
    site.run("config check many", &[]).is(0, "");
    site.write("many/last.toml", "");
    site.run("config check many", &[]).is(2, "256 files");
}

#[test]
fn a_config_file_reads_the_same_however_an_editor_saves_it() {
    let site = Site::new();
    let clean = "name = \"nœud\"\nseeds = [\"a:1\", \"b:1\"]\n[protocol]\nmax_map = \"8MiB\"\n";
    let print = |contents: &[u8]| {
        site.write("f.toml", contents);
        site.run("config print f.toml", &[])
    };
    let expected = print(clean.as_bytes()).stdout;
    assert!(expected.contains("nœud") && expected.contains("max_map = 8388608"));
    let marked = format!("\u{feff}{clean}");
    for variant in [
        marked.clone().into_bytes(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        clean.replace('\n', "\r\n").into_bytes(),
        clean.replace('\n', "\r").into_bytes(),
        clean.replace('\n', " \t\n\n").into_bytes(),
        clean.replace('\n', " # note\n\t").into_bytes(),
        clean.replace('"', "'").into_bytes(),
        clean.replace("8MiB", "8 mib").into_bytes(),
        clean.trim_end().into(),
    ] {
        assert_eq!(print(&variant).is(0, "").stdout, expected, "{variant:?}");
    }
    for (variant, cause) in [
        (&b"name = \"n\xe9\""[..], "UTF-8"),
        ("name = “a”".as_bytes(), "typographic quotes"),
        ("name =\u{a0}\"a\"".as_bytes(), "U+00A0"),
        (b"state_dir = \"C:\\gossip\"", "single quotes"),
        (b"state_dir = \"C:\\Users\"", "single quotes"),
        (b"name: a", "must be TOML"),
        (b"```toml\nname = 'a'\n```", "code fence"),
        (b"expect = '3'", "without quotes"),
        (b"expect = 1,000", "without separators"),
        (b"name = ''", "the name is empty"),
        (b"bridge = True", "true or false"),
    ] {
        print(variant).is(2, "line 1").is(2, cause);
    }
}

#[test]
fn the_host_name_is_the_default_node_name() {
    let site = Site::new();
    let host = Outcome::from(Command::new("uname").arg("-n").output().unwrap()).stdout;
    let socket = [("GOSSIP_SOCKET", "control.sock")];
    let first = Unnamed::start(site.command(&[], &socket));
    assert_eq!(first.started["name"], host.trim());
    let status = site.run("status --json", &socket).stdout;
    assert_eq!(
        serde_json::from_str::<Value>(&status).unwrap()["name"],
        host.trim()
    );
    site.run("agent --bind=127.0.0.1:0", &socket)
        .is(1, "its own --name");
}

#[test]
fn config_check_shows_the_pause_tolerance_in_seconds() {
    let site = Site::new();
    let variable = [("GOSSIP_PROTOCOL_ACCEPTABLE_PAUSE", "3.5")];
    for (text, variables, expected) in [
        ("", &[][..], "3.5 s (3.5 intervals of 1 s)"),
        ("preset = 'wan'", &[], "4.2 s (1.4 intervals of 3 s)"),
        ("preset = 'local'", &[], "0.5 s (5 intervals of 0.1 s)"),
        ("preset = 'wan'", &variable, "10.5 s (3.5 intervals of 3 s)"),
        (
            "preset = 'low_traffic'\nprotocol.acceptable_pause = 3.5",
            &[],
            "7 s (3.5 intervals of 2 s)",
        ),
    ] {
        let checked = site.check(text, variables);
        let expected = format!("acceptable_pause is {expected}\n");
        assert_eq!(checked.is(0, "").stdout, expected, "{text}");
    }
}

#[test]
fn a_directory_is_merged_in_lexical_order() {
    let site = Site::new();
    let handler = "[[on]]\nevent = 'ready'\nrun = ['/bin/sh']\n";
    let first = "cluster = 'one'\nseeds = ['a', 'b']\nattributes = { role = 'db', zone = 'x' }";
    site.write(
        "d/10-first.toml",
        format!("{first}\nprotocol.fanout = 4\n{handler}"),
    );
    let last = "cluster = 'two'\npreset = 'wan'\nseeds = ['b', 'c']\nattributes.zone = 'y'";
    site.write("d/9-last.toml", format!("{last}\n{handler}"));
    for skipped in [
        "a.toml~",
        "a.toml.bak",
        "#a.toml#",
        ".a.toml",
        "README",
        "sub.toml/a.toml",
    ] {
        site.write(&format!("d/{skipped}"), "not TOML");
    }
    symlink("nowhere", site.path("d/.#a.toml")).unwrap();
    // A file that is named twice is read once.
    let merged = site.run("config print d/10-first.toml d", &[]);
    assert!(merged.is(0, "").stdout.contains("\n# interval = \"3s\"\n"));
    let merged: Value = toml::from_str(&merged.stdout).unwrap();
    assert_eq!(merged["cluster"], "two");
    assert_eq!(merged["seeds"], json!(["a", "b", "c"]));
    assert_eq!(merged["attributes"], json!({ "role": "db", "zone": "y" }));
    assert_eq!(merged["on"].as_array().unwrap().len(), 2);
    assert_eq!(merged["protocol"]["fanout"], 4);
    site.run("config check --strict d", &[]).is(0, "");

    site.write("d/serf.json", "{}");
    site.run("config check d", &[])
        .is(0, "d/serf.json is ignored");
    for text in [
        "\nnmae = 'a'",
        "[protocol]\nfanout = 0",
        "[streams]\nmax_inbound = 0",
    ] {
        site.write("d/50-wrong.toml", text);
        for line in ["config check d", "agent --bind=127.0.0.1:0 --config-dir d"] {
            site.run(line, &[]).is(2, "line 2 of d/50-wrong.toml");
        }
    }
    fs::create_dir(site.path("empty")).unwrap();
    site.run("config check empty", &[]).is(0, "no *.toml files");
}

/// Lays out one version of a ConfigMap volume as the kubelet does.
fn publish(site: &Site, version: &str, files: &[(&str, &str)]) {
    for (name, text) in files {
        site.write(&format!("d/{version}/{name}"), text);
    }
    symlink(version, site.path("d/..data_tmp")).unwrap();
    fs::rename(site.path("d/..data_tmp"), site.path("d/..data")).unwrap();
    for (name, _) in files {
        let link = site.path(&format!("d/{name}"));
        if !link.is_symlink() {
            symlink(Path::new("..data").join(name), link).unwrap();
        }
    }
}

#[test]
fn a_reload_follows_added_and_removed_files_of_a_config_map() {
    let site = Site::new();
    publish(&site, "..1", &[("role.toml", "attributes.role = 'db'")]);
    let agent = site.agent(&[], &[("GOSSIP_CONFIG_DIR", "d")]);
    let attribute = |key: &str| agent.json(&["member", "a"])["attributes"][key].clone();
    assert_eq!(attribute("role"), "db");

    publish(&site, "..2", &[("zone.toml", "attributes.zone = 'x'")]);
    // Until the stale link is removed, the directory is incomplete.
    Outcome::from(agent.cli(&["reload"])).is(1, "d/role.toml");
    assert_eq!(
        (attribute("role"), attribute("zone")),
        (json!("db"), Value::Null)
    );
    fs::remove_file(site.path("d/role.toml")).unwrap();
    Outcome::from(agent.cli(&["reload"])).is(0, "");
    assert_eq!(
        (attribute("role"), attribute("zone")),
        (Value::Null, json!("x"))
    );
}

#[test]
fn the_status_counts_warnings_that_name_paths_without_showing_them() {
    let site = Site::new();
    let agent = site.agent(&["--state", "~secret"], &[]);
    let warnings = agent.json(&["status"])["warnings"].to_string();
    assert!(
        warnings.contains("handlers: 1;") && !warnings.contains("secret"),
        "{warnings}"
    );
}
