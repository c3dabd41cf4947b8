//! The config file: how an agent applies it, and the errors for invalid settings.

use std::fs;
use std::path::PathBuf;
#[cfg(unix)]
use std::time::Instant;

#[cfg(unix)]
use crate::agent::{Agent, LIMIT};
use crate::agent::{gossip, output};

/// A temporary file that is removed on drop.
pub(crate) struct File(PathBuf);

impl File {
    pub(crate) fn new(name: &str, text: &str) -> Self {
        let name = format!("gossip-{name}-{}", std::process::id());
        let file = Self(std::env::temp_dir().join(name));
        file.write(text);
        file
    }

    pub(crate) fn write(&self, text: &str) {
        fs::write(&self.0, text).unwrap();
    }

    pub(crate) fn path(&self) -> &str {
        self.0.to_str().unwrap()
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// Starts an agent without `GOSSIP_CLUSTER`, so that its config file sets the cluster name.
#[cfg(unix)]
fn without_a_cluster(more: &[&str]) -> Agent {
    let mut command = gossip(&[]);
    command.env_remove("GOSSIP_CLUSTER");
    Agent::spawn(command, "100ms", "a", more)
}

#[cfg(unix)]
#[test]
fn flags_override_the_config_file() {
    let file = File::new(
        "settings",
        "name = 'ignored'\ncluster = 'orders'\nexpect = 1\n[attributes]\nrole = 'db'\nzone = 'x'\n",
    );
    let a = without_a_cluster(&["--config", file.path(), "--set", "zone=y"]);
    let status = a.json(&["status"]);
    assert_eq!(
        (&status["name"], &status["cluster"]),
        (&"a".into(), &"orders".into())
    );
    assert_eq!(status["expected"], 1);
    let shown = a.json(&["member", "a"]);
    let attributes = &shown["attributes"];
    assert_eq!(
        (&attributes["role"], &attributes["zone"]),
        (&"db".into(), &"y".into())
    );
}

#[cfg(unix)]
#[test]
fn variables_override_the_file_and_flags_override_variables() {
    let file = File::new(
        "variables",
        "cluster = 'file'\nexpect = 1\n[attributes]\nrole = 'web'\n[http]\npublic = true\n",
    );
    let mut command = gossip(&[]);
    command
        .env("GOSSIP_CONFIG", file.path())
        .env("GOSSIP_CLUSTER", "variable")
        .env("GOSSIP_SET", "role=db, zone=x")
        .env("GOSSIP_SEED", "127.0.0.1:1, 127.0.0.1:2")
        .env("GOSSIP_HTTP_PUBLIC", "no")
        // Flags override these two, so their values are not even parsed.
        .env("GOSSIP_NAME", "ignored")
        .env("GOSSIP_INTERVAL", "soon")
        // An empty variable counts as unset.
        .env("GOSSIP_DATACENTER", "");
    let a = Agent::spawn(command, "100ms", "a", &[]);
    let status = a.json(&["status"]);
    assert_eq!(
        (&status["cluster"], &status["expected"]),
        (&"variable".into(), &1.into())
    );
    assert_eq!(status["seeds"].as_array().unwrap().len(), 2);
    let attributes = &a.json(&["member", "a"])["attributes"];
    assert_eq!(
        (&attributes["role"], &attributes["zone"]),
        (&"db".into(), &"x".into())
    );
}

#[test]
fn an_invalid_value_is_reported_with_its_variable() {
    for (variable, value, remedy) in [
        (
            "GOSSIP_KEY_FILE",
            "/nowhere",
            "cannot read the key file /nowhere",
        ),
        (
            "GOSSIP_FANOUT",
            "many",
            "GOSSIP_FANOUT \"many\": expected a whole number",
        ),
        (
            "GOSSIP_BRIDGE",
            "perhaps",
            "GOSSIP_BRIDGE \"perhaps\": expected true or false",
        ),
        ("GOSSIP_SET", "a=1,b", "GOSSIP_SET \"b\": missing '='"),
    ] {
        let mut command = gossip(&["agent", "--name", "a", "--bind=127.0.0.1:0"]);
        let output = command.env(variable, value).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{error}");
        assert!(error.contains(remedy), "{error}");
    }
}

#[test]
fn invalid_settings_are_refused_with_their_line_and_a_remedy() {
    let file = File::new("wrong", "");
    for (text, remedy) in [
        ("name = 'a'\n\n[protocol]\nfanuot = 3", "line 4 of"),
        (
            "name = 'a'\n\n[protocol]\nfanuot = 3",
            "did you mean fanout?",
        ),
        ("name = 'a'\n[protocol]\nfanout = 0", "use 1 to 16"),
        ("name = ", "line 1 of"),
        (
            "name = 'a'\nseeds = ['b:0']",
            "use a form like 10.0.0.1:7946",
        ),
        (
            "name = 'a'\n[encryption]\nkey_file = '/nowhere'",
            "cannot read the key file",
        ),
        ("name = 'a'\n[http]\nlisten = '0.0.0.0:1'", "use 127.0.0.1"),
    ] {
        file.write(text);
        for arguments in [&["config", "check"][..], &["agent", "--config"]] {
            let output = output(&[arguments, &[file.path()]].concat());
            let error = String::from_utf8(output.stderr).unwrap();
            assert_eq!(output.status.code(), Some(2), "{text}: {error}");
            assert!(error.contains(remedy), "{error}");
        }
    }
    file.write("name = 'a'\nseeds = ['b:1']");
    let right = output(&["config", "check", file.path()]);
    assert_eq!(right.status.code(), Some(0));
    let warning = String::from_utf8(right.stderr).unwrap();
    assert!(
        warning.contains("the number of seeds is 1; the recommended range is 3 to 5"),
        "{warning}"
    );
}

#[test]
fn the_printed_configuration_is_a_valid_config_file() {
    let file = File::new("print", "name = 'a'\npreset = 'wan'\n");
    let print = |file: &[&str]| {
        let output = output(&[&["config", "print"], file].concat());
        assert_eq!(output.status.code(), Some(0));
        String::from_utf8(output.stdout).unwrap()
    };
    let first = print(&[file.path()]);
    assert!(first.contains("interval = \"3s\""), "{first}");
    file.write(&first);
    assert_eq!(print(&[file.path()]), first);
    assert!(print(&[]).contains("interval = \"1s\""));
}

#[cfg(unix)]
#[test]
fn a_reload_applies_new_seeds_attributes_and_keys() {
    let [old, new] = ["0a", "0b"].map(|byte| byte.repeat(32));
    let (first, second) = (File::new("first", &old), File::new("second", &new));
    let keys = |file: &File| format!("[encryption]\nkey_file = '{}'\n", file.path());
    let own = format!("cluster = '{}'\n", crate::agent::cluster());
    let attributes = "[attributes]\nrole = 'db'\nzone = 'x'\n";
    let file = File::new("reload", &format!("{own}{attributes}{}", keys(&first)));
    let a = without_a_cluster(&["--config", file.path()]);
    let b = Agent::start("b", &["--key-file", second.path()]);
    assert!(succeeds(&a, &["reload"]).contains("no changes"));

    // Use a host name, so that the reload has to resolve it.
    let port = b.address.split(':').nth(1).unwrap();
    let seeds = format!("seeds = ['localhost:{port}']\n");
    let changed = format!("{seeds}[attributes]\nrole = 'web'\n{}", keys(&second));
    file.write(&format!("cluster = 'other'\n{changed}"));
    let refused = a.cli(&["reload"]);
    let error = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(1), "{error}");
    assert!(error.contains("cannot change cluster:"), "{error}");
    assert_eq!(a.json(&["member", "a"])["attributes"]["role"], "db");

    let changed = own + &changed;
    file.write(&changed);
    let done = succeeds(&a, &["reload"]);
    for field in [
        "seeds",
        "attributes.role",
        "attributes.zone",
        "encryption.key_file",
        "keys",
    ] {
        assert!(done.contains(field), "{done}");
    }
    let attributes = &a.json(&["member", "a"])["attributes"];
    assert_eq!(
        (&attributes["role"], attributes["zone"].is_null()),
        (&"web".into(), true)
    );
    b.wait_for("member_up", |line| line["name"] == "a");

    file.write(&changed.replace("web", "cache"));
    a.signal("-HUP");
    b.wait_for("attribute_changed", |line| line["value"] == "cache");
}

#[cfg(unix)]
#[test]
fn control_group_gives_a_group_access_to_the_socket() {
    use std::os::unix::fs::MetadataExt;

    let file = File::new("group", "");
    let own = fs::metadata(file.path()).unwrap().gid();
    file.write(&format!("[control]\ngroup = '{own}'\n"));
    let a = Agent::start("a", &["--config", file.path()]);
    let socket = fs::metadata(&a.socket).unwrap();
    assert_eq!((socket.mode() & 0o777, socket.gid()), (0o660, own));
    file.write("name = 'a'\n[control]\ngroup = 'nobody has this one'\n");
    let refused = output(&["config", "check", file.path()]);
    let error = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(2), "{error}");
    assert!(
        error.contains("unknown group nobody has this one"),
        "{error}"
    );
}

#[cfg(unix)]
#[test]
fn ready_members_sets_the_member_count_needed_for_readiness() {
    let file = File::new("ready", "[ready]\nmembers = 2\nnot_isolated = true\n");
    let a = Agent::start("a", &["--config", file.path()]);
    a.wait_for("joined", |_| true);
    let check = || {
        let output = a.cli(&["check", "--ready"]);
        let printed = String::from_utf8(output.stdout).unwrap();
        (output.status.code(), printed)
    };
    let (code, printed) = check();
    assert_eq!(code, Some(4), "{printed}");
    assert!(printed.contains("1 of 2 members up"), "{printed}");
    let _b = Agent::start("b", &["--seed", &a.address]);
    a.wait_for("member_up", |_| true);
    let (code, printed) = check();
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("a is not isolated"), "{printed}");
    file.write("[ready]\nmembers = 3\nnot_isolated = true\n");
    assert!(succeeds(&a, &["reload"]).contains("ready.members"));
    assert_eq!(check().0, Some(4));
}

#[cfg(unix)]
fn succeeds(agent: &Agent, arguments: &[&str]) -> String {
    let output = agent.cli(arguments);
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(0), "{error}");
    String::from_utf8(output.stdout).unwrap()
}

/// This is the protocol of systemd's `Type=notify`.
#[cfg(unix)]
#[test]
fn an_agent_notifies_its_service_manager() {
    let path = File::new("notify", "");
    fs::remove_file(path.path()).unwrap();
    let manager = std::os::unix::net::UnixDatagram::bind(path.path()).unwrap();
    manager.set_read_timeout(Some(LIMIT)).unwrap();
    let mut command = gossip(&[]);
    command.env("NOTIFY_SOCKET", path.path());
    command.env("WATCHDOG_USEC", "300000");
    let _a = Agent::spawn(command, "100ms", "a", &[]);
    let receive = || {
        let mut buffer = [0; 64];
        let length = manager.recv(&mut buffer).unwrap();
        String::from_utf8(buffer[..length].to_vec()).unwrap()
    };
    assert!(receive().starts_with("READY=1"));
    for expected in ["STATUS=ready; members: 1 live, 0 down", "WATCHDOG=1"] {
        let deadline = Instant::now() + LIMIT;
        while !receive().starts_with(expected) {
            assert!(Instant::now() < deadline, "no {expected} notification");
        }
    }
}

#[test]
fn completions_and_manual_pages_name_the_commands() {
    let script = output(&["completions", "bash"]);
    assert_eq!(script.status.code(), Some(0));
    assert!(
        String::from_utf8(script.stdout)
            .unwrap()
            .contains("--advertise")
    );
    let folder = std::env::temp_dir().join(format!("gossip-man-{}", std::process::id()));
    let written = output(&["man", folder.to_str().unwrap()]);
    let page = fs::read_to_string(folder.join("gossip-agent.1"));
    fs::remove_dir_all(&folder).unwrap();
    assert_eq!(written.status.code(), Some(0));
    assert!(page.unwrap().contains("advertise"));
}

#[cfg(unix)]
#[test]
fn whole_numbers_are_read_as_helm_renders_them() {
    let text =
        "[protocol]\nmax_map = 1.34217728e+08\nmax_members = 1e+06\n[http]\nmax_streams = 9.0";
    let file = File::new("helm", text);
    let mut command = gossip(&[]);
    command.env("GOSSIP_PROTOCOL_MAX_TOMBSTONES", "1e+03");
    command.env("GOSSIP_PROTOCOL_MAX_VALUE", "1.048575e+06");
    command.env("GOSSIP_HTTP_MAX_PERSISTENT", "1e+02");
    let a = Agent::spawn(command, "100ms", "a", &["--config", file.path()]);
    let response = crate::control::raw(&a, "GET /v1/config HTTP/1.1\r\n\r\n");
    for setting in [
        r#""max_map":134217728,"#,
        r#""max_members":1000000,"#,
        r#""max_streams":9,"#,
        r#""max_tombstones":1000,"#,
        r#""max_value":1048575,"#,
        r#""max_persistent":100"#,
    ] {
        assert!(response.contains(setting), "{setting} in {response}");
    }
}

#[test]
fn a_point_that_may_separate_thousands_is_refused() {
    for (setting, is_refused) in [
        ("protocol.max_members = 10.000", true),
        ("protocol = { max_value = 64.000 }", true),
        ("[http]\nmax_streams = 1.000", true),
        ("protocol.max_members = 10.0", false),
        ("protocol.max_members = 1.000e4", false),
        ("protocol.phi_convict = 12.000", false),
    ] {
        let file = File::new("thousands", &format!("name = 'a'\n{setting}"));
        let printed = gossip(&["config", "print", file.path()]).output().unwrap();
        let error = String::from_utf8_lossy(&printed.stderr);
        assert_eq!(printed.status.success(), !is_refused, "{setting}: {error}");
        assert_eq!(error.contains("thousands separator"), is_refused, "{error}");
    }
}

#[cfg(unix)]
#[test]
fn variables_and_flags_take_any_float_that_is_whole() {
    let mut command = gossip(&[]);
    command.env("GOSSIP_PROTOCOL_MAX_MAP", "1.34217728E8");
    command.env("GOSSIP_PROTOCOL_MAX_MEMBERS", "2000.0");
    let a = Agent::spawn(command, "100ms", "a", &["--http-max-streams=9.0"]);
    let response = crate::control::raw(&a, "GET /v1/config HTTP/1.1\r\n\r\n");
    for setting in [
        r#""max_map":134217728,"#,
        r#""max_members":2000,"#,
        r#""max_streams":9,"#,
    ] {
        assert!(response.contains(setting), "{setting} in {response}");
    }
}
