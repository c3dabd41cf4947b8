//! The transport settings, and what an agent reports about its transport.

use std::net::{TcpListener, UdpSocket};

use serde_json::{Value, json};

use crate::agent::{Agent, gossip, output};
use crate::config::File;
use crate::control::{stderr, stdout};
use crate::schema::check;
use crate::tls::metric;

fn finding(agent: &Agent, name: &str) -> Value {
    let findings = agent.json(&["doctor"]);
    check("doctor", &findings);
    let mut findings = findings.as_array().unwrap().iter();
    findings.find(|one| one["check"] == name).unwrap().clone()
}

/// The sum of a metric's samples.
#[test]
fn the_flag_overrides_the_variable_which_overrides_the_file() {
    let file = File::new("transport", "transport = 'tcp'");
    let config = ["--config", file.path()];
    for (variable, flags, expected) in [
        ("", vec![], "udp"),
        ("", config.to_vec(), "tcp"),
        ("auto", config.to_vec(), "auto"),
        ("auto", [config, ["--transport", "udp"]].concat(), "udp"),
    ] {
        let mut command = gossip(&[]);
        command.env("GOSSIP_TRANSPORT", variable);
        let status = Agent::spawn(command, "100ms", "a", &flags).json(&["status"]);
        check("status", &status);
        assert_eq!(status["transport"], expected);
        assert_eq!(status["connections"].is_null(), expected == "udp");
    }
}

#[test]
fn invalid_transport_settings_are_refused_with_a_remedy() {
    for (text, expected) in [
        ("transport = 'tpc'", "tcp"),
        ("receive_buffer = 'big'", "bytes"),
        ("max_outbound = 4", "put it under [streams]"),
        ("[streams]\nmax_outbond = 4", "did you mean max_outbound?"),
        ("[streams]\nmax_outbound = 0", "max_outbound must be"),
        (
            "transport = 'auto'\n[http]\nlisten = '127.0.0.1:7946'",
            "give --http another port",
        ),
    ] {
        let file = File::new("bad-transport", &format!("name = 'a'\n{text}"));
        let checked = output(&["config", "check", file.path()]);
        assert_eq!(checked.status.code(), Some(2), "{text}");
        assert!(stderr(&checked).contains(expected), "{text}: {checked:?}");
    }
}

#[test]
fn the_printed_configuration_has_the_effective_limits() {
    let text = "transport = 'auto'\nreceive_buffer = '1MiB'\n[streams]\nmax_outbound = 4";
    let file = File::new("limits", text);
    let printed = stdout(&output(&["config", "print", file.path()]));
    let printed: toml::Table = printed.replace("# ", "").parse().unwrap();
    assert_eq!(printed["transport"].as_str(), Some("auto"));
    assert_eq!(printed["receive_buffer"].as_integer(), Some(1 << 20));
    assert_eq!(printed["streams"]["max_outbound"].as_integer(), Some(4));
    assert!(printed["streams"]["max_inbound"].as_integer() > Some(4));
}

#[test]
fn a_reload_cannot_change_the_transport_but_may_spell_out_the_default() {
    let file = File::new("reload-transport", "");
    let a = Agent::start("a", &["--config", file.path()]);
    file.write("transport = 'udp'");
    assert!(a.cli(&["reload"]).status.success());
    file.write("transport = 'tcp'\n[streams]\nmax_inbound = 9");
    let refused = stderr(&a.cli(&["reload"]));
    for part in ["cannot change", "transport", "streams.max_inbound"] {
        assert!(refused.contains(part), "{refused}");
    }
}

#[test]
fn auto_reports_a_peer_that_has_only_tcp() {
    let seed = Agent::start("seed", &["--transport", "tcp"]);
    let b = Agent::start("b", &["--transport", "auto", "--seed", &seed.address]);
    b.wait_for("tcp_fallback", |line| line["address"] == seed.address);
    let since = ["--since", "1h", "--count", "1"];
    let event = b.json(&[&["events", "--kind", "tcp_fallback"], &since[..]].concat());
    check("event", &event);
    for agent in [&seed, &b] {
        let waited = agent.cli(&["wait", "--members", "2", "--timeout", "40s"]);
        assert!(waited.status.success(), "{waited:?}");
    }

    let status = b.json(&["status"]);
    check("status", &status);
    let expected = json!([{ "address": seed.address, "name": "seed" }]);
    assert_eq!(status["fallback"], expected);
    assert!(stdout(&b.cli(&["status"])).contains("on TCP      seed"));
    assert_eq!(finding(&b, "fallback")["value"], "on TCP: seed");
    assert_eq!(finding(&b, "transport")["value"], "auto on b; tcp on seed");
    for name in [
        "gossip_fallback_peers",
        "gossip_connections",
        "gossip_connections_opened_total",
    ] {
        assert!(metric(&b, name) >= 1.0, "{name}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_udp_node_recognises_a_seed_on_tcp() {
    let seed = Agent::start("seed", &["--transport", "tcp"]);
    let b = Agent::start("b", &["--seed", &seed.address]);
    let line = b.wait_for("seed_silent", |_| true);
    assert_eq!(line["cause"], "transport_mismatch");
    check("status", &b.json(&["status"]));
}

#[test]
fn a_tcp_node_names_the_transport_if_its_seed_uses_udp() {
    let seed = Agent::start("seed", &[]);
    let b = Agent::start("b", &["--transport", "tcp", "--seed", &seed.address]);
    let line = b.wait_for("seed_silent", |line| line["cause"] == "port_closed");
    let line = line.to_string();
    for part in ["TCP port is closed", "--transport tcp or auto"] {
        assert!(line.contains(part), "{line}");
    }
}

#[test]
fn a_tcp_node_sends_no_udp_to_a_silent_seed() {
    let bind_both = |_| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = UdpSocket::bind(listener.local_addr().unwrap()).ok()?;
        Some((listener, socket))
    };
    let (_listener, socket) = (0..100).find_map(bind_both).unwrap();
    let seed = socket.local_addr().unwrap().to_string();
    let a = Agent::start("a", &["--transport", "tcp", "--seed", &seed]);
    let line = a.wait_for("seed_silent", |_| true);
    assert!(line.to_string().contains("its port is open"), "{line}");
    socket.set_nonblocking(true).unwrap();
    assert!(socket.recv(&mut [0; 64]).is_err());
}

#[cfg(target_os = "linux")]
#[test]
fn an_overflow_of_a_capped_receive_buffer_is_counted_and_explained() {
    // This exceeds any usual `net.core.rmem_max`.
    let file = File::new("buffer", "receive_buffer = '1GiB'");
    let a = Agent::start("a", &["--config", file.path()]);
    assert_eq!(finding(&a, "buffer")["verdict"], "ok");
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let payload = [0; 8000];
    let size = metric(&a, "gossip_receive_buffer_bytes");
    a.signal("-STOP");
    let mut sent = 0.0;
    while sent < 2.0 * size + 1e6 {
        socket.send_to(&payload, &a.address).unwrap();
        sent += 8000.0;
    }
    a.signal("-CONT");
    assert!(metric(&a, "gossip_kernel_receive_drops_total") > 0.0);
    let remedy = finding(&a, "buffer")["remedy"].to_string();
    assert!(remedy.contains("net.core.rmem_max=1073741824"), "{remedy}");
}
