//! Agents with mutual TLS: replication, rotation, diagnosis, and the absence of plaintext.

use std::assert_matches;
use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::time::Instant;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType, IsCa, KeyPair,
    SanType,
};
use serde_json::Value;
use tempfile::TempDir;

use crate::agent::{Agent, LIMIT, gossip, output};
use crate::http::{ask, readable};
use crate::schema::check;

type Ca = CertifiedIssuer<'static, KeyPair>;

fn ca(name: &str) -> Ca {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Ca::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn named(name: &str) -> CertificateParams {
    CertificateParams::new([name.to_owned()]).unwrap()
}

/// The TLS files of one agent.
struct Files(TempDir);

impl Files {
    fn new(trusted: &[&Ca], issuer: &Ca) -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        files.write(trusted, issuer);
        files
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_owned()
    }

    fn write(&self, trusted: &[&Ca], issuer: &Ca) {
        self.write_with(trusted, issuer, &named("gossip.test"));
    }

    fn write_with(&self, trusted: &[&Ca], issuer: &Ca, params: &CertificateParams) {
        let key = KeyPair::generate().unwrap();
        let bundle: String = trusted.iter().map(|ca| ca.pem()).collect();
        let cert = params.signed_by(&key, issuer).unwrap();
        fs::write(self.path("ca"), bundle).unwrap();
        fs::write(self.path("cert"), cert.pem()).unwrap();
        fs::write(self.path("key"), key.serialize_pem()).unwrap();
    }

    fn flags(&self) -> [String; 3] {
        ["ca", "cert", "key"].map(|name| format!("--tls-{name}={}", self.path(name)))
    }

    /// Writes a config file with a `[tls]` section.
    fn config(&self) -> String {
        let keys = ["ca", "cert", "key"].map(|name| format!("{name} = {:?}\n", self.path(name)));
        let text = format!("name = 'a'\n[tls]\nname = 'gossip.test'\n{}", keys.concat());
        fs::write(self.path("config"), text).unwrap();
        self.path("config")
    }

    fn start(&self, interval: &str, name: &str, more: &[&str]) -> Agent {
        let mut command = gossip(&[]);
        command.env("GOSSIP_TLS_NAME", "gossip.test");
        let flags = self.flags();
        let flags = flags.each_ref().map(String::as_str);
        Agent::spawn(command, interval, name, &[&flags, more].concat())
    }
}

fn printed(agent: &Agent, arguments: &[&str]) -> String {
    let output = agent.cli(arguments);
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// The first event of this kind, as the API reports it.
fn logged(agent: &Agent, kind: &str) -> Value {
    agent.json(&["events", "--kind", kind, "--since", "1h", "--count", "1"])
}

pub(crate) fn metric(agent: &Agent, name: &str) -> f64 {
    let all = agent.json(&["metrics"]);
    let named = all.as_array().unwrap().iter();
    let named = named.filter(|one| one["name"] == name);
    let values = named.map(|one| one["value"].as_f64().unwrap());
    values.reduce(|sum, one| sum + one).expect(name)
}

/// Writes until the reader has the value, which shows that the two are connected.
fn replicate(writer: &Agent, reader: &Agent, value: &str) {
    let put = writer.cli(&["put", &format!("k={value}")]);
    assert!(put.status.success());
    reader.wait_for("map_changed", |line| line["new"] == value);
}

#[test]
fn the_key_list_does_not_advise_encryption_under_tls() {
    let ca = ca("ca");
    let files = Files::new(&[&ca], &ca);
    let a = files.start("500ms", "a", &[]);
    assert!(printed(&a, &["keys", "list"]).contains("encrypts with TLS"));
}

#[test]
fn a_ca_rotation_marks_nobody_down() {
    let (old, new) = (ca("old"), ca("new"));
    let files = [(); 2].map(|()| Files::new(&[&old], &old));
    let a = files[0].start("500ms", "a", &[]);
    let b = files[1].start("500ms", "b", &["--seed", &a.address]);
    replicate(&a, &b, "before");
    let both = [&old, &new];
    let steps: [(&[&Ca], _); 3] = [(&both, &old), (&both, &new), (&[&new], &new)];
    for (step, (trusted, issuer)) in steps.into_iter().enumerate() {
        files[0].write(trusted, issuer);
        a.signal("-HUP");
        a.wait_for("tls_reloaded", |_| true);
        replicate(&a, &b, &format!("a{step}"));
        files[1].write(trusted, issuer);
        assert!(printed(&b, &["reload"]).contains("tls"));
        replicate(&b, &a, &format!("b{step}"));
    }
    for agent in [&a, &b] {
        assert_eq!(metric(agent, "gossip_tls_reloads_total"), 3.0);
        assert_eq!(metric(agent, "gossip_tls_failures_total"), 0.0);
        assert_eq!(metric(agent, "gossip_verdicts_total"), 0.0);
    }

    fs::write(files[0].path("key"), "").unwrap();
    assert!(printed(&a, &["reload"]).contains("holds no private key"));
    a.wait_for("tls_reload_failed", |_| true);
    for kind in ["tls_reloaded", "tls_reload_failed"] {
        check("event", &logged(&a, kind));
    }
    assert_eq!(metric(&a, "gossip_tls_reload_failing"), 1.0);
    let c = Files::new(&[&new], &new).start("500ms", "c", &["--seed", &a.address]);
    replicate(&c, &a, "after");
}

#[test]
fn without_a_tls_name_a_certificate_must_carry_the_advertised_address() {
    let authority = ca("ca");
    let files = Files::new(&[&authority], &authority);
    let flags = files.flags();
    let flags = flags.each_ref().map(String::as_str);
    files.write_with(&[&authority], &authority, &named("127.0.0.1"));
    let a = Agent::start("a", &flags);
    let b = Agent::start("b", &flags);

    files.write(&[&authority], &authority);
    let reloaded = printed(&a, &["reload"]);
    assert!(reloaded.contains("not for 127.0.0.1"), "{reloaded}");
    b.json(&["join", &a.address]);
    replicate(&b, &a, "the previous certificate is in use");

    let agent = [
        "agent",
        "--name=c",
        "--bind=127.0.0.1:0",
        "--advertise=127.0.0.2",
    ];
    let refused = output(&[&agent[..], &flags].concat());
    let error = String::from_utf8(refused.stderr).unwrap();
    assert!(error.contains("not for 127.0.0.2"), "{error}");
    assert_eq!(refused.status.code(), Some(2));
}

#[test]
fn valid_files_that_are_not_supported_are_refused_with_the_cause() {
    let authority = ca("ca");
    let files = Files::new(&[&authority], &authority);
    let refused = |cause: &str| {
        let checked = output(&["config", "check", &files.config()]);
        let error = String::from_utf8(checked.stderr).unwrap();
        assert!(error.contains(cause), "{cause}: {error}");
    };
    let write_pem = |file, label: &str, der: &[u8]| {
        let text = data_encoding::BASE64_MIME.encode(der);
        let pem = format!("-----BEGIN {label}-----\n{text}-----END {label}-----\n");
        fs::write(files.path(file), pem).unwrap();
    };

    // SEC1 with only the version, the private scalar and the curve.
    let p256 = b"\xa0\x0a\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
    let bare = [&b"\x30\x31\x02\x01\x01\x04\x20"[..], &[7; 32], p256].concat();
    write_pem("key", "EC PRIVATE KEY", &bare);
    refused("openssl ec -in");

    // rcgen cannot sign with SHA-512. The algorithm is refused before the signature is checked.
    let (mut params, key) = (named("gossip.test"), KeyPair::generate().unwrap());
    let mut der = params.signed_by(&key, &authority).unwrap().der().to_vec();
    let ecdsa_with_sha2 = b"\x2a\x86\x48\xce\x3d\x04\x03";
    let is_supported = |oid: &[u8]| oid.starts_with(ecdsa_with_sha2) && oid[7] != 4;
    while let Some(at) = der.windows(8).position(is_supported) {
        der[at + 7] = 4;
    }
    write_pem("cert", "CERTIFICATE", &der);
    fs::write(files.path("key"), key.serialize_pem()).unwrap();
    refused("ECDSA with SHA-512");

    let mut constrained = CertificateParams::default();
    constrained
        .distinguished_name
        .push(DnType::CommonName, "ca");
    constrained.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let permitted_uri = b"\x30\x0a\xa0\x08\x30\x06\x86\x04test".to_vec();
    constrained.custom_extensions = vec![CustomExtension::from_oid_content(
        &[2, 5, 29, 30],
        permitted_uri,
    )];
    let constrained = Ca::self_signed(constrained, key).unwrap();
    let uri = SanType::URI("spiffe://test/a".try_into().unwrap());
    params.subject_alt_names.push(uri);
    files.write_with(&[&constrained], &constrained, &params);
    refused("name constraint");

    let any_policy = b"\x30\x08\x30\x06\x06\x04\x55\x1d\x20\x00".to_vec();
    let mut policies = CustomExtension::from_oid_content(&[2, 5, 29, 32], any_policy);
    policies.set_criticality(true);
    params.custom_extensions.push(policies);
    files.write_with(&[&authority], &authority, &params);
    refused("not marked critical");
}

#[test]
fn both_agents_name_a_wrong_ca() {
    let (ours, theirs) = (ca("ours"), ca("theirs"));
    let files = Files::new(&[&ours], &ours);
    let (a, http) = readable("a", &["--dev", "--config", &files.config()]);
    let strangers = Files::new(&[&ours, &theirs], &theirs);
    let b = strangers.start("100ms", "b", &["--seed", &a.address]);
    for (agent, text) in [
        (&a, "from 127.0.0.1: the peer's certificate is not from a"),
        (&b, "the peer rejected this node's certificate as not from"),
    ] {
        agent.wait_for("tls_failed", |line| line["cause"] == "wrong_ca");
        for command in ["status", "doctor"] {
            let shown = printed(agent, &[command]);
            assert!(shown.contains(text), "{shown}");
            assert!(!shown.contains("anyone who can reach"), "{shown}");
        }
        let status = agent.json(&["status"]);
        check("status", &status);
        let members = agent.json(&["members"]);
        assert_eq!(members.as_array().unwrap().len(), 1);
        assert!(metric(agent, "gossip_tls_failures_total") > 0.0);
    }
    assert_eq!(b.json(&["status"])["silent_seeds"][0]["cause"], "tls");
    // rcgen's certificates expire on 1 January 4096.
    let expiry = metric(&a, "gossip_tls_certificate_expiry_timestamp_seconds");
    assert_eq!(expiry, 67_090_118_400.0);
    let (_, config) = ask(http, "GET /v1/config", "");
    check("config", &serde_json::from_str(&config).unwrap());
    assert!(!config.contains(&files.path("")), "{config}");
    check("event", &logged(&a, "tls_failed"));
}

#[test]
fn an_agent_with_tls_neither_sends_nor_accepts_plaintext() {
    // The mock seed listens on one port for both protocols.
    let bind = |_| {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        Some((UdpSocket::bind(tcp.local_addr().unwrap()).ok()?, tcp))
    };
    let (udp, tcp) = (0..100).find_map(bind).unwrap();
    let seed = tcp.local_addr().unwrap().to_string();
    let authority = ca("ca");
    let files = Files::new(&[&authority], &authority);
    let a = files.start("100ms", "a", &["--seed", &seed]);

    // The seed stays silent until the agent has run its diagnosis, including the port probe.
    a.wait_for("seed_silent", |_| true);
    tcp.set_nonblocking(true).unwrap();
    let mut handshakes = 0;
    for mut stream in tcp.incoming().map_while(Result::ok) {
        stream.set_nonblocking(false).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        let _ = stream.write_all(b"plaintext, please");
        let mut sent = Vec::new();
        let _ = stream.read_to_end(&mut sent);
        handshakes += usize::from(sent.starts_with(&[22, 3]));
        let mut rest = sent.as_slice();
        while let [20..=22, 3, _, high, low, body @ ..] = rest {
            rest = &body[usize::from(u16::from_be_bytes([*high, *low]))..];
        }
        assert_eq!(rest, b"", "not a TLS handshake or alert: {sent:?}");
    }
    assert!(handshakes > 0);

    let mut stream = TcpStream::connect(&a.address).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    stream.write_all(b"plaintext, please").unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    assert_matches!(answer[..], [21, 3, _, 0, 2, 2, _], "{answer:?}");
    a.wait_for("tls_failed", |line| {
        line["cause"] == "plaintext" && line["inbound"] == true
    });

    let peers = ["udp", "tcp", "auto"]
        .map(|kind| Agent::start(kind, &["--transport", kind, "--seed", &a.address]));
    for peer in &peers {
        peer.wait_for("not_ready", |line| line["readiness"] == "no_seed_answered");
    }
    let started = Instant::now();
    while !printed(&peers[1], &["status"]).contains("TLS") {
        assert!(started.elapsed() < LIMIT, "the peer does not name TLS");
    }
    assert_eq!(a.json(&["members"]).as_array().unwrap().len(), 1);
    udp.set_nonblocking(true).unwrap();
    assert_eq!(
        udp.recv(&mut [0]).unwrap_err().kind(),
        ErrorKind::WouldBlock
    );
}

#[test]
fn settings_that_would_allow_plaintext_are_usage_errors() {
    let authority = ca("ca");
    let files = Files::new(&[&authority], &authority);
    let flags = files.flags();
    let [ca, cert, key] = flags.each_ref().map(String::as_str);
    let refused = |arguments: &[&str], expected: &str| {
        let output = output(arguments);
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {error}");
        assert!(error.contains(expected), "{error}");
    };
    let agent = ["agent", "--name=a", "--bind=127.0.0.1:0"];
    for (flags, expected) in [
        (&[ca, cert][..], "add --tls-key"),
        (&["--tls-name=gossip.test"], "add --tls-ca"),
        (&[ca, cert, key, "--transport=udp"], "requires the tcp"),
        (&[ca, cert, key, "--transport=auto"], "requires the tcp"),
        (&[ca, cert, key, "--tls-name=other.test"], "wrong name"),
    ] {
        refused(&[&agent, flags].concat(), expected);
    }
    let check = ["config", "check", &files.config()];
    assert!(output(&check).status.success());
    fs::copy(files.path("cert"), files.path("key")).unwrap();
    refused(&check, "swapped");
}
