//! The choices that an agent demands at its start, and stores that turn up in another place.

use std::fs;
use std::net::UdpSocket;
use std::process::{Command, id};
use std::thread;
use std::time::Duration;

use gossip_mio::Store;

use crate::agent::Agent;
use crate::files::fingerprint;
use crate::harness::until;
use crate::map::run;
use crate::mistakes::finding;
use crate::settings::{Outcome, Site, Unnamed, Variables};

/// Withdraws what the harness permits. An empty variable counts as unset.
const DEFAULTS: Variables<'_> = &[
    ("GOSSIP_IN_MEMORY", ""),
    ("GOSSIP_ALLOW_PLAINTEXT", ""),
    ("GOSSIP_LOG_REDACT", ""),
    ("GOSSIP_CLUSTER", ""),
];

/// A documentation address, which no host has. An agent that got past a refusal fails to bind it.
const ELSEWHERE: &str = "192.0.2.1:7946";

/// A working directory with a key and TLS files.
fn site() -> Site {
    let site = Site::new();
    let tls =
        rcgen::generate_simple_self_signed(["127.0.0.1", "gossip.test"].map(String::from)).unwrap();
    site.write("keys", "5a".repeat(32));
    site.write("cert.pem", tls.cert.pem());
    site.write("key.pem", tls.signing_key.serialize_pem());
    site
}

/// Runs an agent that must exit. Code 1 means that it got as far as binding its address.
fn attempt(site: &Site, flags: &str, variables: Variables<'_>) -> Outcome {
    let line = format!("agent --name=a --bind={ELSEWHERE} {flags}");
    site.run(line.trim(), &[DEFAULTS, variables].concat())
}

#[test]
fn an_agent_needs_a_choice_between_disk_and_memory() {
    let site = site();
    attempt(&site, "--key-file=keys", &[]).is(2, "--state DIR to keep it, --in-memory");
    attempt(&site, "--key-file=keys --state=s", &[]).is(1, "not a local address");
    attempt(&site, "--key-file=keys --in-memory", &[]).is(1, "not a local address");
    site.warns("", DEFAULTS, "does not start without state_dir");
    site.write("f.toml", "in_memory = true");
    site.run("config check --strict f.toml", DEFAULTS).is(0, "");
}

#[test]
fn an_agent_off_loopback_needs_a_key_or_permission() {
    let site = site();
    for flags in ["--state=s", "--state=s --key-file=keys --encryption=prefer"] {
        attempt(&site, flags, &[]).is(2, "pass --allow-plaintext");
        assert!(!site.path("s").exists());
    }
    attempt(&site, "--in-memory --allow-plaintext", &[]).is(1, "not a local address");
    let file = "bind = '0.0.0.0:7946'\nin_memory = true\n";
    site.check(file, DEFAULTS).is(2, "pass --allow-plaintext");
    for remedy in ["allow_plaintext = true", "encryption.key_file = 'keys'"] {
        site.check(&format!("{file}{remedy}"), DEFAULTS).is(0, "");
    }
}

#[test]
fn a_tls_cluster_needs_a_name_but_can_state_an_empty_one() {
    let site = site();
    let tls = "tls = { ca = 'cert.pem', cert = 'cert.pem', key = 'key.pem' }";
    let file = format!("bind = '{ELSEWHERE}'\nin_memory = true\n{tls}\n");
    let refusal = "pass --cluster NAME or --tls-name NAME";
    site.check(&file, DEFAULTS).is(2, refusal);
    attempt(&site, "--config=f.toml --allow-plaintext", &[]).is(2, refusal);
    for flag in ["--cluster=", "--cluster=shop", "--tls-name=gossip.test"] {
        attempt(&site, &format!("--config=f.toml {flag}"), &[]).is(1, "not a local address");
    }
    let variable = [("GOSSIP_ALLOW_UNNAMED_CLUSTER", "true")];
    attempt(&site, "--config=f.toml", &variable).is(1, "not a local address");

    // Printing a file does not make the choice for its owner.
    let printed = site.run("config print f.toml", &[]).stdout;
    site.check(&printed, DEFAULTS).is(2, refusal);
    site.check(&format!("{file}cluster = ''"), DEFAULTS)
        .is(0, "");
}

#[test]
fn a_configured_key_and_store_win_over_the_permissions() {
    let site = site();
    let flags = ["--in-memory", "--allow-plaintext", "--dev"];
    let variables = [("GOSSIP_STATE_DIR", "s"), ("GOSSIP_KEY_FILE", "keys")];
    let agent = site.agent(&flags, &variables);
    assert_eq!(agent.json(&["status"])["encryption"], "require");
    assert!(site.path("s/a.redb").exists());

    let unusable = [("GOSSIP_STATE_DIR", "keys/s")];
    attempt(&site, "--in-memory --allow-plaintext", &unusable).is(1, "the state directory");
}

#[test]
fn a_trial_stays_on_loopback_and_logs_its_values() {
    let site = site();
    attempt(&site, "--dev --key-file=keys", &[]).is(2, "--dev is for loopback only");
    for setting in [
        "advertise = '192.0.2.1'\nallow_plaintext = true",
        "http = { listen = '0.0.0.0:7980', public = true }",
    ] {
        site.check(&format!("dev = true\n{setting}"), DEFAULTS)
            .is(2, "--dev is for loopback only");
    }
    site.write("f.toml", "log.redact = true");
    for (flags, logged) in [
        (&["--dev"][..], "v"),
        (&["--dev", "--config=f.toml"], "[redacted]"),
        (&["--in-memory"], "[redacted]"),
    ] {
        let agent = site.agent(flags, &DEFAULTS[..3]);
        run(&agent, "put k=v");
        assert_eq!(agent.wait_for("map_changed", |_| true)["new"], logged);
    }
}

#[test]
fn a_new_host_name_does_not_leave_a_store_behind() {
    let site = Site::new();
    let state = [("GOSSIP_STATE", "s")];
    let mut old = Agent::spawn(site.command(&[], &state), "100ms", "old host", &[]);
    run(&old, "put k=v");
    old.stop();
    let line = format!("agent --bind={ELSEWHERE}");
    site.run(&line, &state)
        .is(2, "pass --name 'old host' to keep the data");

    // The other remedy creates the store, which later starts find.
    let mut new = Agent::spawn(site.command(&[], &state), "100ms", &host_name(), &[]);
    until("the warning", || new.records().contains("old host.redb"));
    new.stop();
    Unnamed::start(site.command(&[], &state)).stop().is(0, "");
}

fn host_name() -> String {
    let printed = Outcome::from(Command::new("uname").arg("-n").output().unwrap()).stdout;
    printed.trim().to_owned()
}

#[test]
fn a_store_without_data_does_not_stop_an_agent_with_a_new_host_name() {
    let site = Site::new();
    let mut builder = start(&site, "builder", "s", "--bind=127.0.0.1:0 --set=role=web");
    builder.stop();
    assert!(site.path("s/builder.redb").exists());
    let checked = site.check("state_dir = 's'", &[]);
    assert!(!checked.stderr.contains("does not start"));
    let outcome = Unnamed::start(site.command(&[], &[("GOSSIP_STATE", "s")])).stop();
    assert!(!outcome.is(0, "").stderr.contains("builder.redb"));
}

#[test]
fn an_earlier_host_name_does_not_bring_an_outdated_store_back() {
    // An agent on another port is a neighbour, not a successor.
    for (port, is_refused) in [(7946, true), (7947, false)] {
        let site = Site::new();
        for (name, port) in [(host_name().as_str(), 7946), ("later", port)] {
            let mut agent = start(&site, name, "s", &format!("--bind={}", address(210, port)));
            run(&agent, "put k=v");
            agent.stop();
        }
        let state = [("GOSSIP_STATE", "s")];
        if is_refused {
            let remedy = "pass --name later to keep the newer data";
            site.run(&format!("agent --bind={ELSEWHERE}"), &state)
                .is(2, remedy);
            site.warns("state_dir = 's'", &[], remedy);
            start(&site, &host_name(), "s", "--bind=127.0.0.1:0").stop();
        }
        Unnamed::start(site.command(&[], &state)).stop().is(0, "");
    }
}

#[test]
fn an_agent_waits_for_a_reader_of_its_store() {
    let site = Site::new();
    start(&site, "a", "s", "--bind=127.0.0.1:0").stop();
    let reader = fs::File::open(site.path("s/a.redb")).unwrap();
    reader.lock_shared().unwrap();
    thread::scope(|scope| {
        scope.spawn(move || {
            // The duration of the read, which is longer than one retry.
            thread::sleep(Duration::from_millis(800));
            reader.unlock().unwrap();
        });
        start(&site, "a", "s", "--bind=127.0.0.1:0").stop();
    });
}

/// Leaves a store in `s` that ran with the key in `staging` and a member as its seed. Returns the
/// settings of another cluster for the same node.
fn staging_store(site: &Site, host: u8, command: &str) -> String {
    site.write("staging", "5a".repeat(32));
    site.write("production", "6b".repeat(32));
    let flags = "--bind=127.0.0.1:0 --key-file=staging";
    let seed = start(site, "seed", "seed", flags);
    let mut a = start(site, "a", "s", &format!("{flags} --seed={}", seed.address));
    run(&a, "wait --members=2 --synced --timeout=40s");
    run(&a, command);
    until("the roster", || site.path("s/a.members").exists());
    a.stop();
    let seed = address(host, 7946);
    format!("name = 'a'\nstate_dir = 's'\nseeds = ['{seed}']\nencryption.key_file = 'production'")
}

#[test]
fn a_store_of_another_cluster_is_refused_until_it_is_kept_or_discarded() {
    let site = Site::new();
    let file = staging_store(&site, 211, "put k=staging");
    let former = fingerprint(&"5a".repeat(32));
    let keep = format!("--former-key {former}");
    let records = Store::read(site.path("s/a.redb")).unwrap();
    let roster = fs::read(site.path("s/a.members")).unwrap();

    site.warns(&file, &[], &keep);
    let agent = "agent --config=f.toml --bind=127.0.0.1:0";
    let refused = site.run(agent, &[]);
    let errors = refused.is(2, "").stderr.lines();
    let errors: Vec<_> = errors.filter(|line| line.contains("s/a.redb")).collect();
    assert_eq!(errors.len(), 2, "{errors:?}");
    assert!(errors.iter().all(|line| line.starts_with("error: ")));
    assert!(errors[0].ends_with(&keep), "{errors:?}");
    assert!(
        errors[1].ends_with("gossip store reset s/a.redb --yes"),
        "{errors:?}"
    );
    site.run(agent, &[("GOSSIP_FORMER_KEY", "00000000")])
        .is(2, &keep);
    site.run(agent, &[("GOSSIP_FORMER_KEY", "staging")])
        .is(2, "invalid former_key");
    assert_eq!(Store::read(site.path("s/a.redb")).unwrap(), records);
    assert_eq!(fs::read(site.path("s/a.members")).unwrap(), roster);
    let checked = site.run("store check s/a.redb", &[]).stdout;
    assert!(
        checked.ends_with(&format!("cluster keys: {former}\n")),
        "{checked}"
    );
    assert!(
        site.run("store export s/a.redb", &[])
            .stdout
            .contains("staging")
    );

    for flags in [keep.as_str(), ""] {
        let mut a = start(
            &site,
            "a",
            "s",
            &format!("--config=f.toml --bind=127.0.0.1:0 {flags}"),
        );
        assert_eq!(a.json(&["ls"])[0]["value"], "staging");
        a.stop();
    }
    assert!(!site.check(&file, &[]).stderr.contains("does not start"));
}

#[test]
fn a_store_without_data_forgets_the_members_of_another_cluster() {
    let site = Site::new();
    site.write("f.toml", staging_store(&site, 212, "status"));
    let a = start(&site, "a", "s", "--config=f.toml --bind=127.0.0.1:0");
    assert!(!site.path("s/a.members").exists());
    // An empty map that was synced elsewhere is not this cluster's map.
    assert!(!a.cli(&["ls", "--timeout=100ms"]).status.success());
}

/// An address that is unique to this process, and stable across restarts.
fn address(host: u8, port: u16) -> String {
    let [low, high, ..] = id().to_le_bytes();
    format!("127.{}.{low}.{host}:{port}", high | 1)
}

fn start(site: &Site, name: &str, state: &str, flags: &str) -> Agent {
    let flags = format!("--interval=100ms --state={state} {flags}");
    let flags = Vec::from_iter(flags.split_whitespace());
    Agent::run(site.command(&[], &[]), name, &flags)
}

/// Leaves a store in `state` that lists one other member. Returns a socket at that member's address.
fn store_with_a_member(site: &Site, bind: &str, peer: &str) -> UdpSocket {
    let mut a = start(site, "a", "state", &format!("--bind={bind}"));
    let mut b = start(
        site,
        "b",
        "b",
        &format!("--bind={peer} --seed={}", a.address),
    );
    run(&a, "wait --members=2 --synced --timeout=40s");
    run(&a, "put k=v");
    until("the roster", || site.path("state/a.members").exists());
    a.stop();
    b.kill();
    let socket = UdpSocket::bind(peer).unwrap();
    socket.set_nonblocking(true).unwrap();
    socket
}

/// Starts `a` without seeds. Returns whether it calls the member before it is ready alone.
fn calls(site: &Site, state: &str, bind: &str, member: &UdpSocket) -> bool {
    let mut a = start(site, "a", state, &format!("--bind={bind}"));
    run(&a, "wait --ready --timeout=40s");
    assert_eq!(a.json(&["ls"])[0]["value"], "v");
    a.stop();
    let mut has_called = false;
    while member.recv(&mut [0; 2048]).is_ok() {
        has_called = true;
    }
    has_called
}

#[test]
fn a_copy_of_a_store_at_another_address_never_calls_its_members() {
    let site = Site::new();
    let original = address(201, 7946);
    let member = store_with_a_member(&site, &original, &address(202, 7946));
    let elsewhere = [address(203, 7946), address(201, 7947), address(201, 0)];
    for (number, bind) in elsewhere.iter().enumerate() {
        let copy = format!("copy{number}");
        for file in ["a.redb", "a.members"] {
            let contents = fs::read(site.path(&format!("state/{file}"))).unwrap();
            site.write(&format!("{copy}/{file}"), contents);
        }
        assert!(!calls(&site, &copy, bind, &member), "{bind}");
        assert!(!calls(&site, &copy, bind, &member), "{bind}, again");
    }
    assert!(calls(&site, "state", &original, &member));
}

#[test]
fn a_port_that_the_system_picks_again_is_no_move() {
    let site = Site::new();
    let bind = address(204, 0);
    let member = store_with_a_member(&site, &bind, &address(205, 7946));
    assert!(calls(&site, "state", &bind, &member));
}

#[test]
fn a_moved_agent_rejoins_through_a_seed_or_when_it_is_called() {
    let site = Site::new();
    let bind = |host| format!("--bind={}", address(host, 7946));
    let seed = |host| format!("--seed={}", address(host, 7946));
    let seeds = format!("{} {} {}", bind(206), seed(207), seed(208));
    let _b = start(&site, "b", "b", &seeds);
    for (flags, warns) in [
        (bind(207), false),
        (bind(208), true),
        (format!("{} {}", bind(209), seed(206)), false),
    ] {
        let mut a = start(&site, "a", "a", &flags);
        run(&a, "wait --members=2 --synced --timeout=40s");
        a.stop();
        assert_eq!(a.records().contains("may be a copy"), warns, "{flags}");
    }
}

#[test]
fn doctor_advises_a_name_for_a_tls_cluster() {
    let site = site();
    let files = [
        "--tls-ca=cert.pem",
        "--tls-cert=cert.pem",
        "--tls-key=key.pem",
    ];
    for (flag, verdict) in [("--cluster=", "warn"), ("--tls-name=gossip.test", "ok")] {
        let agent = site.agent(&[&files[..], &[flag]].concat(), &[("GOSSIP_CLUSTER", "")]);
        assert_eq!(finding(&agent, "cluster")["verdict"], verdict, "{flag}");
    }
}
