//! Advertised addresses, seed names and address families. Each test has its own network, so it can
//! use the default port.

use std::fs;
use std::net::UdpSocket;
use std::thread;
use std::time::Instant;

use conformance::testkit::in_namespace;

use crate::agent::{Agent, LIMIT, gossip, output};

const ONE_INTERFACE: &str = "
    ip link add eth0 type veth peer name far0
    ip address add 192.0.2.1/24 dev eth0
    ip link set eth0 up
    ip link set far0 up";

fn start(name: &str, arguments: &str) -> Agent {
    let arguments = format!("--interval 100ms {arguments}");
    let arguments: Vec<_> = arguments.split(' ').collect();
    Agent::run(gossip(&[]), name, &arguments)
}

/// The exit code and error message of an agent that does not start.
fn refusal(arguments: &str) -> (Option<i32>, String) {
    let arguments = format!("agent --name a {arguments}");
    let output = output(&arguments.split(' ').collect::<Vec<_>>());
    let error = String::from_utf8(output.stderr).unwrap();
    (output.status.code(), error)
}

fn advertised(agent: &Agent) -> String {
    let status = agent.json(&["status"]);
    status["address"].as_str().unwrap().to_owned()
}

/// Waits until both are members, and a write has crossed in each direction.
fn assert_connected(a: &Agent, b: &Agent) {
    for (writer, reader, key) in [(a, b, "there"), (b, a, "back")] {
        writer.wait_for("member_up", |_| true);
        writer.json(&["put", &format!("{key}=1")]);
        let deadline = Instant::now() + LIMIT;
        while !reader.cli(&["get", key]).status.success() {
            assert!(Instant::now() < deadline, "{key} is missing");
        }
    }
}

#[test]
#[ignore = "requires namespaces"]
fn an_address_is_detected_or_taken_from_an_interface_or_a_name() {
    let test = "addresses::an_address_is_detected_or_taken_from_an_interface_or_a_name";
    in_namespace(test, ONE_INTERFACE, || {
        fs::write("/etc/hosts", "192.0.2.7 own.test\n").unwrap();
        for (arguments, expected) in [
            ("--bind 0.0.0.0:7000", "192.0.2.1:7000"),
            ("--bind [::]:7000", "192.0.2.1:7000"),
            ("--bind 0.0.0.0:7000 --advertise eth0", "192.0.2.1:7000"),
            ("--bind [::]:7000 --advertise eth0:1", "192.0.2.1:1"),
            ("--bind 0.0.0.0:7000 --advertise own.test", "192.0.2.7:7000"),
            ("--bind 0.0.0.0:7000 --advertise own.test:1", "192.0.2.7:1"),
            (
                "--bind 0.0.0.0:7000 --advertise 192.0.2.8",
                "192.0.2.8:7000",
            ),
        ] {
            assert_eq!(advertised(&start("a", arguments)), expected, "{arguments}");
        }
        let (code, error) = refusal("--bind 0.0.0.0:7000 --advertise eth9");
        assert!(error.contains("cannot advertise eth9"), "{error}");
        assert_eq!(code, Some(1));
    });
}

#[test]
#[ignore = "requires namespaces"]
fn an_ambiguous_address_is_refused_with_the_candidates() {
    let test = "addresses::an_ambiguous_address_is_refused_with_the_candidates";
    let setup = format!("{ONE_INTERFACE}\nip address add 198.51.100.1/24 dev far0");
    in_namespace(test, &setup, || {
        let (code, error) = refusal("--bind 0.0.0.0:7000");
        let candidates = "192.0.2.1 (eth0), 198.51.100.1 (far0)";
        assert!(error.contains(candidates), "{error}");
        assert_eq!(code, Some(2));
    });
}

#[test]
#[ignore = "requires namespaces"]
fn the_address_is_chosen_by_route_and_followed() {
    let test = "addresses::the_address_is_chosen_by_route_and_followed";
    let setup = format!("{ONE_INTERFACE}\nip address add 198.51.100.1/24 dev far0");
    in_namespace(test, &setup, || {
        let agent = start("a", "--bind 0.0.0.0:7000 --seed 192.0.2.9");
        assert_eq!(advertised(&agent), "192.0.2.1:7000");
        for change in [["del", "192.0.2.1/24"], ["add", "192.0.2.2/24"]] {
            let mut ip = std::process::Command::new("ip");
            ip.arg("address").args(change).args(["dev", "eth0"]);
            assert!(ip.status().unwrap().success());
        }
        let deadline = Instant::now() + LIMIT;
        while advertised(&agent) != "192.0.2.2:7000" {
            assert!(Instant::now() < deadline, "the old address stays");
        }
    });
}

#[test]
fn config_check_does_not_depend_on_the_network_of_this_host() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (line, code) in [
        ("", 0),
        ("advertise = 'eth9:1'", 0),
        ("advertise = 'eth9:x'", 2),
        ("advertise = '0.0.0.0'", 2),
    ] {
        fs::write(&file, format!("name = 'a'\nbind = '0.0.0.0:1'\n{line}")).unwrap();
        let checked = output(&["config", "check", file.path().to_str().unwrap()]);
        assert_eq!(checked.status.code(), Some(code), "{line}");
    }
}

#[test]
#[ignore = "requires namespaces"]
fn a_stale_seed_name_is_resolved_again() {
    in_namespace("addresses::a_stale_seed_name_is_resolved_again", "", || {
        fs::write("/etc/hosts", "127.0.0.9 peers.test\n").unwrap();
        let a = start("a", "--bind 127.0.0.1:7946");
        let stale = UdpSocket::bind("127.0.0.9:7946").unwrap();
        stale.set_read_timeout(Some(LIMIT)).unwrap();
        let b = start("b", "--bind 127.0.0.2:7946 --seed peers.test");
        stale.recv(&mut [0; 2048]).unwrap();
        fs::write("/etc/hosts", "127.0.0.1 peers.test\n").unwrap();
        assert_connected(&a, &b);
    });
}

/// Answers every SRV query with port 7001 of `one.test`, and every A query with 127.0.0.1.
fn serve_dns(socket: &UdpSocket) {
    let mut query = [0; 512];
    while let Ok((_, client)) = socket.recv_from(&mut query) {
        let end = 12 + query[12..].iter().position(|byte| *byte == 0).unwrap() + 5;
        let kind = query[end - 3];
        let data: &[u8] = match kind {
            33 => b"\0\0\0\0\x1b\x59\x03one\x04test\0",
            1 => &[127, 0, 0, 1],
            _ => &[],
        };
        let mut answer = query[..end].to_vec();
        let count = u8::from(!data.is_empty());
        answer[2..12].copy_from_slice(&[0x81, 0x80, 0, 1, 0, count, 0, 0, 0, 0]);
        if !data.is_empty() {
            let length = data.len().try_into().unwrap();
            answer.extend([0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 5, 0, length]);
            answer.extend(data);
        }
        socket.send_to(&answer, client).unwrap();
    }
}

#[test]
#[ignore = "requires namespaces"]
fn an_srv_name_is_a_seed_at_start_and_for_join() {
    let test = "addresses::an_srv_name_is_a_seed_at_start_and_for_join";
    in_namespace(test, "", || {
        let dns = UdpSocket::bind("127.0.0.1:53").unwrap();
        thread::spawn(move || serve_dns(&dns));
        let a = start("a", "--bind 127.0.0.1:7001");
        let b = start("b", "--bind 127.0.0.1:0 --seed _gossip._udp.peers.test");
        assert_connected(&a, &b);
        let c = start("c", "--bind 127.0.0.1:0");
        c.json(&["join", "_gossip._udp.peers.test"]);
        c.wait_for("member_up", |member| member["name"] == "a");
    });
}

/// Answers every query with this response code.
fn serve_dns_error(socket: &UdpSocket, code: u8) {
    let mut query = [0; 512];
    while let Ok((length, client)) = socket.recv_from(&mut query) {
        query[2..4].copy_from_slice(&[0x81, 0x80 | code]);
        socket.send_to(&query[..length], client).unwrap();
    }
}

#[test]
#[ignore = "requires namespaces"]
fn srv_lookups_choose_name_servers_as_the_system_resolver_does() {
    const GOOD: u8 = 1;
    const SERVFAIL: u8 = 2;
    const NXDOMAIN: u8 = 3;
    const REFUSED: u8 = 5;
    const SILENT: u8 = 9;
    let test = "addresses::srv_lookups_choose_name_servers_as_the_system_resolver_does";
    in_namespace(test, "", || {
        let bind = |server: u8| UdpSocket::bind(format!("127.0.0.{server}:53")).unwrap();
        let (good, _silent) = (bind(GOOD), bind(SILENT));
        thread::spawn(move || serve_dns(&good));
        for code in [SERVFAIL, NXDOMAIN, REFUSED] {
            let socket = bind(code);
            thread::spawn(move || serve_dns_error(&socket, code));
        }
        for (servers, resolves) in [
            (&[GOOD, NXDOMAIN, REFUSED][..], true),
            (&[NXDOMAIN, GOOD], false),
            (&[REFUSED, SERVFAIL, GOOD], true),
            (&[SILENT, GOOD], true),
            (&[REFUSED], false),
            (&[], true),
        ] {
            let lines = servers.iter().map(|n| format!("nameserver 127.0.0.{n}\n"));
            let text = lines.collect::<String>() + "options timeout:1";
            fs::write("/etc/resolv.conf", text).unwrap();
            // The target always resolves, so only the SRV query decides.
            fs::write("/etc/hosts", "127.0.0.1 one.test\n").unwrap();
            let found = gossip_net::resolve("_gossip._udp.my_cluster.test");
            assert_eq!(found.is_ok(), resolves, "{servers:?}: {found:?}");
        }
    });
}

#[test]
#[ignore = "requires namespaces"]
fn a_host_recognises_its_own_name_in_a_debian_hosts_file() {
    let test = "addresses::a_host_recognises_its_own_name_in_a_debian_hosts_file";
    in_namespace(test, ONE_INTERFACE, || {
        fs::write("/etc/hosts", "127.0.1.1 own\n").unwrap();
        for (bind, expected) in [
            ("192.0.2.1", "192.0.2.1:7946"),
            ("0.0.0.0", "192.0.2.1:7946"),
            ("127.0.1.1", "127.0.1.1:7946"),
        ] {
            let a = start(
                "a",
                &format!("--bind {bind}:7946 --advertise own --seed own"),
            );
            assert_eq!(advertised(&a), expected);
            let ready = a.cli(&["wait", "--ready", "--timeout", "40s"]);
            assert!(ready.status.success(), "{bind}: {ready:?}");
        }
    });
}

#[test]
#[ignore = "requires namespaces"]
fn the_ipv6_wildcard_is_dual_stack_whatever_the_system_default() {
    let test = "addresses::the_ipv6_wildcard_is_dual_stack_whatever_the_system_default";
    in_namespace(test, "echo 1 >/proc/sys/net/ipv6/bindv6only", || {
        let a = start("a", "--bind 127.0.0.1:7946");
        let b = start("b", "--bind [::]:0 --advertise 127.0.0.1 --seed 127.0.0.1");
        assert_connected(&a, &b);
        // With this default, the IPv6 port is free although the IPv4 port is taken.
        let c = start("c", "--bind [::]:7946 --advertise ::1");
        assert_eq!(advertised(&c), "[::1]:7946");
        let _other = UdpSocket::bind("127.0.0.1:7000").unwrap();
        let (code, error) = refusal("--bind [::]:7000 --advertise lo");
        assert!(error.contains("in use"), "{error}");
        assert_eq!(code, Some(1));
    });
}

#[test]
#[ignore = "requires namespaces"]
fn link_local_addresses_work() {
    // The first interface is a decoy with the seed's link-local address. A datagram that is sent
    // without a scope id goes there, and is lost.
    let setup = "
        for link in decoy eth; do
          ip link add ${link}0 type veth peer name ${link}1
          for end in 0 1; do ip link set $link$end addrgenmode none up; done
        done
        ip address add fe80::1/64 dev decoy0 nodad
        ip address add fe80::1/64 dev eth0 nodad
        ip address add fe80::2/64 dev eth1 nodad";
    in_namespace("addresses::link_local_addresses_work", setup, || {
        for (first, second) in [
            ("[fe80::1%eth0]:7946", "[fe80::2]:0 --seed fe80::1"),
            (
                "[fe80::1%eth0]:7946",
                "[::]:0 --advertise fe80::2 --seed fe80::1",
            ),
            (
                "[::]:7946 --advertise eth0",
                "[fe80::2]:0 --seed fe80::1%eth1",
            ),
        ] {
            let a = start("a", &format!("--bind {first}"));
            let b = start("b", &format!("--bind {second}"));
            assert_connected(&a, &b);
            assert_eq!(advertised(&a), "[fe80::1]:7946");
            assert_eq!(b.json(&["status"])["seeds"][0], "[fe80::1]:7946");
        }
    });
}
