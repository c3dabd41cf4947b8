//! The page of an agent in a real browser, Chromium without a window. Where there is none, the test says so.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use crate::agent::Agent;
use crate::browser::Browser;
use crate::http::{ask, readable};

fn open(address: SocketAddr) -> Option<Browser> {
    Browser::open(&format!("http://{address}/"))
}

#[test]
fn a_browser_is_given_a_page_that_runs_no_script_of_others() {
    let (_a, address) = readable("a", &[]);
    let (head, page) = ask(address, "GET /", "");
    let policy = head
        .lines()
        .find_map(|line| line.strip_prefix("Content-Security-Policy: "));
    let policy = policy.unwrap();
    assert!(
        policy.starts_with("default-src 'none'; script-src 'nonce-"),
        "{policy}"
    );
    let nonce = policy
        .split('\'')
        .nth(3)
        .unwrap()
        .strip_prefix("nonce-")
        .unwrap();
    assert_eq!(page.matches(&format!(" nonce=\"{nonce}\">")).count(), 2);
    let (again, _) = ask(address, "GET /", "");
    assert!(!again.contains(nonce), "it can be known before");
}

#[test]
fn a_page_shows_members_and_turns_a_killed_one_red() {
    let (a, address) = readable("a", &[]);
    let seed = ["--seed", &a.address];
    // A name is text, whatever it holds.
    let evil = "<img src=x onerror=alert(1)>";
    let _b = Agent::start(
        "b",
        &[&seed[..], &["--set", &format!("role={evil}")]].concat(),
    );
    let c = Agent::start("c", &seed);
    let Some(mut browser) = open(address) else {
        println!("skipped: there is no Chromium here to look at the page");
        return;
    };
    browser.wait_for("document.querySelectorAll('#ring .dot.up').length === 3");
    browser.wait_for("document.querySelectorAll('#neighbours tr').length === 2");
    browser.wait_for("document.getElementById('members').textContent.includes('<img src=x')");
    browser.wait_for("document.getElementById('events').textContent.includes('member up c')");
    a.asked(&["put", "colour=blue"]);
    browser.wait_for("document.getElementById('map').textContent.includes('colourblue')");
    c.signal("-KILL");
    let red = "(() => { const dot = document.querySelector('#ring .dot.down'); \
               return dot?.textContent === 'c: down' && getComputedStyle(dot).fill === 'rgb(195, 22, 44)' })()";
    let took = browser.wait_for(red);
    assert!(took < Duration::from_secs(5), "{took:?}");
    browser.wait_for("document.getElementById('votes').textContent.startsWith('ca')");
    assert!(browser.console().is_empty(), "{:?}", browser.console());

    drop(a);
    let silent =
        "document.getElementById('trouble').textContent.startsWith('No response from the agent')";
    browser.wait_for(silent);
    let _again = Agent::start("again", &["--http", &address.to_string()]);
    browser.wait_for("document.getElementById('name').textContent === 'again'");
    browser.wait_for("document.getElementById('events').textContent.includes('started again')");
}

#[test]
fn a_page_asks_its_reader_for_the_token() {
    let path = std::env::temp_dir().join(format!("gossip-page-token-{}", std::process::id()));
    fs::write(&path, "secret\n").unwrap();
    let (_a, address) = readable("a", &["--http-token-file", path.to_str().unwrap()]);
    fs::remove_file(&path).unwrap();
    let Some(mut browser) = open(address) else {
        println!("skipped: there is no Chromium here to look at the page");
        return;
    };
    browser.wait_for("!document.getElementById('ask').hidden");
    browser.wait_for("document.getElementById('cluster').hidden");
    for (token, says) in [("wrong", "Invalid token."), ("secret", "")] {
        let give = format!(
            "document.getElementById('token').value = '{token}'; document.querySelector('#ask button').click()"
        );
        browser.evaluate(&give);
        browser.wait_for(&format!(
            "document.getElementById('trouble').textContent === '{says}'"
        ));
    }
    browser.wait_for("document.querySelectorAll('#ring .dot.up').length === 1");
    browser.wait_for("document.getElementById('ask').hidden");
}
