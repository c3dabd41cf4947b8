//! The status page while the agent or the network has a fault.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use serde_json::{Value, json};

use crate::agent::{Agent, cluster};
use crate::browser::Browser;
use crate::harness::{GOSSIP, until};
use crate::http::readable;
use crate::map::run;
use crate::page::{click, enter, is_visible, open, shows};

/// A TCP relay that can drop all traffic without closing a connection.
struct Relay {
    address: SocketAddr,
    is_down: Arc<AtomicBool>,
    clients: Arc<Mutex<Vec<TcpStream>>>,
}

impl Relay {
    fn start(target: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Self {
            address: listener.local_addr().unwrap(),
            is_down: Arc::default(),
            clients: Arc::default(),
        };
        let is_down = Arc::clone(&relay.is_down);
        let clients = Arc::downgrade(&relay.clients);
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let Some(clients) = clients.upgrade() else {
                    return;
                };
                let server = TcpStream::connect(target).unwrap();
                clients.lock().unwrap().push(client.try_clone().unwrap());
                forward(&client, &server, Arc::clone(&is_down));
                forward(&server, &client, Arc::clone(&is_down));
            }
        });
        relay
    }

    fn drop_traffic(&self) {
        self.is_down.store(true, Ordering::SeqCst);
    }

    /// Ends the connections that have lost data, and forwards new ones.
    fn restore(&self) {
        let mut clients = self.clients.lock().unwrap();
        for client in clients.drain(..) {
            let _ = client.shutdown(Shutdown::Both);
        }
        self.is_down.store(false, Ordering::SeqCst);
    }
}

fn forward(from: &TcpStream, to: &TcpStream, is_down: Arc<AtomicBool>) {
    let mut from = from.try_clone().unwrap();
    let mut to = to.try_clone().unwrap();
    thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if !is_down.load(Ordering::SeqCst) && to.write_all(&buffer[..length]).is_err() {
                break;
            }
        }
        if !is_down.load(Ordering::SeqCst) {
            let _ = to.shutdown(Shutdown::Both);
        }
    });
}

/// Waits until the banners are exactly the checks that fail in `gossip check`.
fn expect_banners(browser: &mut Browser, agent: &Agent) {
    until("each failed check has a banner", || {
        let probe: Value = serde_json::from_slice(&agent.cli(&["check", "--json"]).stdout).unwrap();
        let checks = probe["checks"].as_array().unwrap().iter();
        let failed = checks.filter(|one| one["verdict"] != "OK");
        let names: Vec<_> = failed.map(|one| one["check"].as_str().unwrap()).collect();
        let banners = "[...at('checks').children].map(one => one.dataset.check).join()";
        browser.evaluate(banners) == names.join(",")
    });
}

#[test]
#[ignore = "requires chromium"]
fn the_page_has_a_banner_while_the_store_cannot_be_written() {
    let folder = tempfile::tempdir().unwrap();
    // A write beyond the file size limit fails, like one to a full disk.
    let mut command = Command::new("sh");
    command.args(["-c", "trap '' XFSZ; ulimit -f 8192; exec \"$0\" \"$@\""]);
    command.arg(GOSSIP).env("GOSSIP_CLUSTER", cluster());
    command.env("GOSSIP_IN_MEMORY", "false");
    let state = folder.path().to_str().unwrap();
    let flags = ["--http", "127.0.0.1:0", "--state", state];
    let a = Agent::spawn(command, "100ms", "a", &flags);
    let status = a.json(&["status"]);
    let browser = &mut open(status["http"].as_str().unwrap().parse().unwrap());
    browser.wait_for("document.title === 'a · gossip'");
    let value = "v".repeat(100_000);
    let refused = (0..200).find(|n| !a.cli(&["put", &format!("k{n}={value}")]).status.success());
    assert!(refused.is_some());
    shows(browser, "checks", "WARN the store cannot be written");
    shows(browser, "counts", "WARN");
    browser.wait_for("document.title === 'WARN, a · gossip'");
    expect_banners(browser, &a);
}

#[test]
#[ignore = "requires chromium"]
fn the_banners_follow_the_checks_of_an_agent_that_is_not_ready() {
    let config = tempfile::NamedTempFile::new().unwrap();
    let settings = "ready.members = 2\nprotocol.max_map = 65536";
    fs::write(&config, settings).unwrap();
    let (a, address) = readable("a", &["--config", config.path().to_str().unwrap()]);
    a.wait_for_event("ready", |_| true);
    run(&a, &format!("put k={}", "v".repeat(56_000)));
    let browser = &mut Browser::open(&format!("http://{address}/"));
    shows(browser, "checks", "CRIT 1 of 2 members up");
    shows(browser, "checks", "80% of max_map: delete keys");
    let is_repeated = browser.evaluate("at('advice').textContent.includes('80% of max_map')");
    assert_eq!(is_repeated, false);
    expect_banners(browser, &a);

    run(&a, "delete k");
    let flags = ["--seed", &a.address, "--config"];
    let _b = Agent::start(
        "b",
        &[&flags[..], &[config.path().to_str().unwrap()]].concat(),
    );
    browser.wait_for("!at('checks').textContent && document.title === 'a · gossip'");
}

#[test]
#[ignore = "requires chromium"]
fn the_event_list_resumes_after_the_network_drops_its_traffic() {
    let (a, address) = readable("a", &["--dev"]);
    let relay = Relay::start(address);
    let browser = &mut open(relay.address);
    run(&a, "put before=1");
    shows(browser, "events", "before");

    relay.drop_traffic();
    run(&a, "put during=1");
    shows(browser, "events-trouble", "No response from the agent");
    shows(browser, "counts", "Stale");
    assert_eq!(browser.evaluate("document.title"), "Stale, a · gossip");
    assert_eq!(browser.evaluate("at('summary').textContent"), "");

    relay.restore();
    run(&a, "put later=1");
    shows(browser, "events", "later");
    let keys = "at('events').textContent.match(/before|during|later|gap/g).join()";
    assert_eq!(browser.evaluate(keys), "later,during,before");
    assert_eq!(is_visible(browser, "events-trouble"), false);
    browser.wait_for("document.title === 'a · gossip'");
}

#[test]
#[ignore = "requires chromium"]
fn a_hidden_tab_and_an_open_dialog_say_when_they_are_stale() {
    let (a, address) = readable("a", &["--dev"]);
    let browser = &mut open(address);
    for (is_hidden, title) in [(false, "a"), (true, "Stale, a"), (false, "a")] {
        browser.wait_for("typeof follow === 'function'");
        browser.evaluate(&format!(
            "Object.defineProperty(document, 'hidden', {{ value: {is_hidden}, configurable: true }});
             document.dispatchEvent(new Event('visibilitychange'))"
        ));
        browser.wait_for(&format!("document.title === '{title} · gossip'"));
    }
    click(browser, "#members button");
    shows(browser, "about", "Statusup");
    drop(a);
    shows(browser, "about", "StatusStale");
}

#[test]
#[ignore = "requires chromium"]
fn a_refused_event_stream_is_not_shown_as_empty() {
    let (_a, address) = readable("a", &["--dev", "--http-max-streams=0"]);
    let browser = &mut open(address);
    shows(browser, "events-trouble", "too many event streams");
    let placeholder = browser.evaluate("getComputedStyle(at('events'), '::after').content");
    assert_eq!(placeholder, "none");
}

#[test]
#[ignore = "requires chromium"]
fn ages_use_the_clock_of_the_agent() {
    let (_a, address) = readable("a", &["--dev"]);
    let browser = &mut open(address);
    shows(browser, "members", "s ago");
    let ahead = "{ const real = Date.now; Date.now = () => real() + 5 * 3600e3 }";
    browser.evaluate(ahead);
    let seen = browser.evaluate("state.answered");
    browser.wait_for(&format!("state.answered > {seen}"));
    let seen = browser.evaluate("state.answered");
    browser.wait_for(&format!("state.answered > {seen}"));
    let members = browser.evaluate("at('members').textContent");
    assert!(members.as_str().unwrap().contains("s ago"), "{members}");
}

#[test]
#[ignore = "requires chromium"]
fn the_page_asks_again_after_an_oversized_or_revoked_token() {
    let token = tempfile::NamedTempFile::new().unwrap();
    fs::write(&token, "secret\n").unwrap();
    let (_a, address) = readable("a", &["--http-token-file", token.path().to_str().unwrap()]);
    let browser = &mut open(address);
    // The shorter one exceeds the agent's limit only together with the other headers.
    for length in [8100, 100_000] {
        shows(browser, "ask", "Enter the token");
        browser.evaluate("say('error', '')");
        enter(browser, "token", &"x".repeat(length));
        click(browser, "#ask button");
        shows(browser, "error", "Invalid token.");
        browser.evaluate("window.isOld = true");
        browser.order("Page.reload", json!({}));
        browser.wait_for("!window.isOld");
    }
    shows(browser, "ask", "Enter the token");
    enter(browser, "token", "secret");
    click(browser, "#ask button");
    browser.wait_for("document.title === 'a · gossip'");

    fs::write(&token, "another\n").unwrap();
    shows(browser, "ask", "Enter the token");
    assert_eq!(browser.evaluate("document.title"), "gossip");
    assert_eq!(browser.evaluate("at('name').textContent"), "gossip");
}
