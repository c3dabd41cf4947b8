//! `gossip dissect` and `gossip demo`.

use std::io::{Read, Write};
use std::net::UdpSocket;
use std::process::Stdio;

use serde_json::Value;

use crate::agent::{Agent, LIMIT, gossip, output};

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
    let names = [
        "meet", "schema", "listen", "kill", "restart", "split", "heal", "delete", "return", "leave",
    ];
    assert_eq!(steps, names.map(|name| (name, "ok")));
    assert_eq!(lines.last().unwrap()["ok"], true);
    assert!(lines.iter().any(|line| line["event"] == "phi"));
    let has_conflict =
        |key| (lines.iter()).any(|it| it["event"] == "map_conflict" && it["key"] == key);
    assert!(has_conflict("X") && has_conflict("Y"), "{text}");
}

#[test]
#[ignore = "long"]
fn the_demo_prints_phi_only_once_it_has_risen() {
    let demo = output(&["demo", "--nodes", "4", "--interval", "200ms"]);
    let text = String::from_utf8(demo.stdout).unwrap();
    let lines: Vec<_> = text.lines().filter(|it| it.contains("phi of")).collect();
    assert!(!lines.is_empty(), "{text}");
    for line in lines {
        assert!(
            line.split_once("phi of").unwrap().1.matches(" 0.0").count() < 3,
            "{text}"
        );
    }
}
