//! The subcommands, flags, environment variables and config keys of the last release still exist.

use std::collections::BTreeSet;
use std::fs;
use std::net::{TcpStream, UdpSocket};
use std::path::Path;

use serde_json::{Value, json};

use crate::agent::{Agent, command, exchange};
use crate::release::{current_agent, last_release, lines, released_agent};

#[test]
fn subcommands_and_flags_still_parse() {
    check_commands(&current_agent());
}

#[test]
fn environment_variables_still_take_effect() {
    check_variables(&current_agent());
}

#[test]
fn config_keys_are_still_read() {
    check_config(&current_agent());
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn the_recorded_options_match_the_released_agent_and_are_complete() {
    let program = released_agent();
    check_commands(&program);
    check_variables(&program);
    check_config(&program);

    let dir = tempfile::tempdir().unwrap();
    let output = |args: &[&str]| stdout(&program, dir.path(), args);
    let listed = |file| lines(&last_release().file(file));

    // Unlike the help, the completion script has a generated layout.
    let commands = listed("commands.txt");
    let flags = flags_in_fish_completions(&output(&["completions", "fish"]));
    assert!(!flags.is_empty());
    for (subcommand, flag) in flags {
        let is_listed = commands.iter().any(|line| {
            let rest = format!("{line} ");
            let rest = rest.strip_prefix(&format!("{subcommand} "));
            rest.is_some_and(|rest| rest.split([' ', '=']).any(|word| word == flag))
        });
        assert!(is_listed, "commands.txt lacks `{subcommand} {flag}`");
    }

    let variables = listed("variables.txt").join("\n");
    let help = output(&["agent", "--help"]);
    for rest in help.split("[env: ").skip(1) {
        let (name, _) = rest.split_once('=').unwrap();
        assert!(
            variables.contains(&format!("{name}=")),
            "variables.txt lacks {name}"
        );
    }

    let file = &last_release().file("config.toml");
    let printed = output(&["config", "print", file.to_str().unwrap()]);
    // A key that the file lacks is printed as a comment.
    let defaults: Vec<_> = printed.lines().filter(|it| it.starts_with('#')).collect();
    assert!(defaults.is_empty(), "config.toml lacks {defaults:#?}");
    assert_eq!(
        settings(&printed),
        settings(&fs::read_to_string(file).unwrap())
    );
}

#[track_caller]
fn stdout(program: &Path, dir: &Path, args: &[&str]) -> String {
    let output = command(program, dir).args(args).output().unwrap();
    assert!(
        output.status.success(),
        "gossip {}: {output:?}",
        args.join(" ")
    );
    String::from_utf8(output.stdout).unwrap()
}

/// Pairs such as `("gossip keys add", "--key-file")`.
fn flags_in_fish_completions(script: &str) -> Vec<(String, String)> {
    let mut flags = Vec::new();
    for line in script.lines() {
        let Some((condition, rest)) = line
            .strip_prefix("complete -c gossip -n \"")
            .and_then(|rest| rest.split_once('"'))
        else {
            continue;
        };
        let mut subcommand = vec!["gossip"];
        for clause in condition.split("; and ") {
            let name = clause.strip_prefix("__fish_gossip_using_subcommand ");
            subcommand.extend(name.or(clause.strip_prefix("__fish_seen_subcommand_from ")));
        }
        let options: Vec<_> = rest.split(" -d '").next().unwrap().split(' ').collect();
        for pair in options.windows(2) {
            let flag = match pair {
                ["-s", short] => format!("-{short}"),
                ["-l", long] => format!("--{long}"),
                _ => continue,
            };
            if flag != "-h" && flag != "--help" {
                flags.push((subcommand.join(" "), flag));
            }
        }
    }
    flags
}

/// A trailing `--help` makes the program parse the arguments before it and execute nothing.
fn check_commands(program: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let parses = |line: &str| {
        let mut command = command(program, dir.path());
        let output = command
            .args(line.split(' ').skip(1))
            .arg("--help")
            .output()
            .unwrap();
        match output.status.success() {
            true => Ok(()),
            false => Err(format!(
                "{line}: {}",
                String::from_utf8_lossy(&output.stderr)
            )),
        }
    };
    // The method only works while `--help` does not hide an error before it.
    for wrong in [
        "gossip nonsense",
        "gossip status --nonsense",
        "gossip agent --fanout x",
    ] {
        assert!(parses(wrong).is_err(), "{wrong}");
    }
    let lines = lines(&last_release().file("commands.txt"));
    let errors: Vec<_> = lines.iter().filter_map(|line| parses(line).err()).collect();
    assert!(errors.is_empty(), "{}", errors.concat());
}

fn check_variables(program: &Path) {
    let silent_seed = UdpSocket::bind("127.0.0.1:0").unwrap();
    let seed = silent_seed.local_addr().unwrap().to_string();
    let lines = lines(&last_release().file("variables.txt"))
        .into_iter()
        .map(|line| line.replace("{seed}", &seed));
    let lines: Vec<_> = lines.collect();
    let groups: Vec<_> = lines.split(|line| line == "---").collect();
    for group in &groups {
        check_group_of_variables(program, groups[0], group);
    }
}

/// Splits a line of `variables.txt` into the variable, the pointer and the expected value.
fn row(line: &str) -> ((&str, &str), &str, Value) {
    let columns: Vec<_> = line.split_whitespace().collect();
    let expected = serde_json::from_str(columns[2]).unwrap();
    (columns[0].split_once('=').unwrap(), columns[1], expected)
}

/// Starts an agent with the variables of `checked` on top of those of `base`.
fn check_group_of_variables(program: &Path, base: &[String], checked: &[String]) {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let tls = rcgen::generate_simple_self_signed(["gossip.test".to_owned()]).unwrap();
    fs::create_dir(dir.join("conf.d")).unwrap();
    for (file, text) in [
        ("agent.toml", "[ready]\nmembers = 7\n"),
        ("conf.d/a.toml", "[ready]\nnot_isolated = true\n"),
        ("keys", &"5a".repeat(32)),
        ("token", &"t".repeat(32)),
        ("cert.pem", &tls.cert.pem()),
        ("key.pem", &tls.signing_key.serialize_pem()),
    ] {
        fs::write(dir.join(file), text).unwrap();
    }
    let variables = base.iter().chain(checked).map(|line| row(line).0);
    let start = |no_control: &str| {
        let mut agent = command(program, dir);
        agent.arg("agent").envs(variables.clone());
        agent.env("GOSSIP_NO_CONTROL", no_control);
        Agent::launch(agent, dir.join("control.sock"))
    };

    let without_control = start("true");
    let has_socket_when_disabled = without_control.control.0.exists();
    drop(without_control);
    let agent = start("false");
    let status = agent.control.get("/v1/status");
    let http = TcpStream::connect(status["http"].as_str().unwrap()).unwrap();
    let observed = json!({
        "config": agent.control.get("/v1/config"),
        "status": status,
        "has_socket": agent.control.0.exists(),
        "has_socket_when_disabled": has_socket_when_disabled,
        "has_state": dir.join("state").exists(),
        "status_without_token": exchange(http, "GET /v1/status", "", "").unwrap().0,
    });
    for ((name, _), pointer, expected) in checked.iter().map(|line| row(line)) {
        assert_eq!(
            observed.pointer(pointer),
            Some(&expected),
            "{name}: {pointer}"
        );
    }
}

/// Each setting of a config file as `section.key = value`.
fn settings(text: &str) -> BTreeSet<String> {
    fn flatten(path: &str, value: &toml::Value, into: &mut BTreeSet<String>) {
        match value {
            toml::Value::Table(table) => {
                for (key, value) in table {
                    flatten(&format!("{path}.{key}"), value, into);
                }
            }
            toml::Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    flatten(&format!("{path}[{index}]"), item, into);
                }
            }
            value => drop(into.insert(format!("{} = {value}", &path[1..]))),
        }
    }
    let mut settings = BTreeSet::new();
    flatten(
        "",
        &toml::Value::Table(text.parse().unwrap()),
        &mut settings,
    );
    settings
}

fn check_config(program: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let file = last_release().file("config.toml");
    let args = ["config", "print", file.to_str().unwrap()];
    let printed = settings(&stdout(program, dir.path(), &args));
    let given = settings(&fs::read_to_string(&file).unwrap());
    let ignored: Vec<_> = given.difference(&printed).collect();
    assert!(ignored.is_empty(), "no longer read: {ignored:#?}");
}
