//! Exit codes and messages for help and for an agent that cannot start.

use std::net::UdpSocket;

use crate::agent::{gossip, output};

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
fn the_help_says_that_a_broadcast_skips_its_sender() {
    for arguments in [
        ["broadcast", "--help"],
        ["help", "routes"],
        ["help", "stdin"],
    ] {
        let help = String::from_utf8(output(&arguments).stdout).unwrap();
        assert!(help.contains("to all other members"), "{help}");
    }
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
