//! The status page, mostly in headless Chromium.

use std::fs;
use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::agent::Agent;
use crate::browser::Browser;
use crate::harness::until;
use crate::http::{ask, readable};
use crate::map::{ready, run};
use crate::schema;

/// Opens the page once the agent is ready, because the browser logs a failed probe as an error.
pub(crate) fn open(address: SocketAddr) -> Browser {
    until("the agent is ready", || {
        let (head, _) = ask(address, "GET /readyz", "");
        head.starts_with("HTTP/1.1 200")
    });
    Browser::open(&format!("http://{address}/"))
}

/// Waits until an element is visible and contains the text.
pub(crate) fn shows(browser: &mut Browser, id: &str, text: &str) {
    let (element, text) = (format!("document.getElementById('{id}')"), json!(text));
    browser.wait_for(&format!(
        "{element}.checkVisibility() && {element}.textContent.includes({text})"
    ));
}

pub(crate) fn is_visible(browser: &mut Browser, id: &str) -> Value {
    browser.evaluate(&format!(
        "document.getElementById('{id}').checkVisibility()"
    ))
}

pub(crate) fn click(browser: &mut Browser, selector: &str) {
    browser.evaluate(&format!("document.querySelector('{selector}').click()"));
}

pub(crate) fn enter(browser: &mut Browser, id: &str, text: &str) {
    let (element, text) = (format!("document.getElementById('{id}')"), json!(text));
    browser.evaluate(&format!(
        "{element}.value = {text}; {element}.dispatchEvent(new Event('input'))"
    ));
}

#[test]
fn the_page_allows_only_scripts_with_a_fresh_nonce() {
    let (_a, address) = readable("a", &["--dev"]);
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
    assert!(!again.contains(nonce), "the nonce is predictable");
}

#[test]
#[ignore = "requires chromium"]
fn the_page_follows_a_killed_member_and_a_restarted_agent() {
    let (a, address) = readable("a", &["--dev"]);
    let seed = ["--seed", &a.address];
    let (_b, c) = (Agent::start("b", &seed), Agent::start("c", &seed));
    let browser = &mut open(address);
    browser.wait_for("document.querySelectorAll('#ring .dot.up').length === 3");
    browser.wait_for("document.querySelectorAll('#neighbours tr').length === 2");
    shows(browser, "events", "member up c");
    a.cli(&["put", "colour=blue"]);
    shows(browser, "map", "colourblue");
    c.signal("-KILL");
    let red = "(() => { const dot = document.querySelector('#ring .dot.down'); \
               return dot?.textContent === 'c: down' && getComputedStyle(dot).fill === 'rgb(195, 22, 44)' })()";
    let took = browser.wait_for(red);
    assert!(took.as_secs() < 5, "{took:?}");
    browser.wait_for("document.getElementById('members').textContent.startsWith('cdown')");
    browser.wait_for("document.getElementById('votes').textContent.startsWith('ca')");
    assert!(browser.console().is_empty(), "{:?}", browser.console());

    drop(a);
    shows(browser, "error", "No response from the agent");
    shows(browser, "error", "The data below is from");
    let _again = Agent::start("again", &["--dev", "--http", &address.to_string()]);
    shows(browser, "name", "again");
    shows(browser, "events", "started again");
    shows(
        browser,
        "events",
        "gap  this position is from another agent",
    );
    assert_eq!(is_visible(browser, "error"), false);
}

#[test]
#[ignore = "requires chromium"]
fn the_page_shows_markup_as_text() {
    let (name, key, value) = ("<i>n</i>", "<u>k</u>", "<img src=x onerror=alert(1)>");
    let pair = format!("{key}={value}");
    let (a, address) = readable(name, &["--dev", "--set", &pair, "--datacenter", "<s>d</s>"]);
    let _b = Agent::start("<b>\u{202e}", &["--seed", &a.address, "--set", &pair]);
    assert!(a.cli(&["put", &pair]).status.success());
    let browser = &mut open(address);
    for (id, text) in [
        ("name", name),
        ("members", name),
        ("members", &pair),
        ("members", "<s>d</s>"),
        ("neighbours", "<b>\\u{202e}"),
        ("ring", name),
        ("map", &format!("{key}{value}{name}")),
        ("events", value),
    ] {
        shows(browser, id, text);
    }
    enter(browser, "find", name);
    shows(browser, "members-range", "1 of 2");
    click(browser, "#members button");
    shows(browser, "member-name", name);
    shows(browser, "attributes", &format!("{key}{value}"));
    let injected = browser.evaluate("document.querySelectorAll('i, u, s, b, img').length");
    assert_eq!(injected, 0);
    assert!(browser.console().is_empty(), "{:?}", browser.console());
}

#[test]
fn a_page_of_the_map_has_at_most_the_requested_keys() {
    let (a, address) = readable("a", &["--dev"]);
    for pair in ["a=1", "b=2", "c=3"] {
        assert!(a.cli(&["put", pair]).status.success());
    }
    let (_, body) = ask(address, "GET /v1/map?after=a&limit=1", "");
    let entries: Vec<Value> = serde_json::from_str(&body).unwrap();
    assert_eq!((entries.len(), &entries[0]["key"]), (1, &json!("b")));
    for limit in ["0", "1001", "all", ""] {
        let (_, body) = ask(address, &format!("GET /v1/map?limit={limit}"), "");
        let entries: Vec<Value> = serde_json::from_str(&body).unwrap();
        assert_eq!(entries.len(), 3, "{body}");
    }
}

#[test]
#[ignore = "requires chromium"]
fn the_page_lists_members_first_and_pages_through_the_map() {
    let (mut a, address) = readable("a", &["--dev", "--stdin"]);
    let browser = &mut open(address);
    shows(browser, "map-range", "The map is empty.");
    // These characters have a meaning in a query string.
    (0..45).for_each(|n| a.send_line(&format!("put k+&#{n:02}=v")));
    a.wait_for("map_changed", |line| line["key"] == "k+&#44");
    let lists = |browser: &mut Browser, first: &str, rows: usize| {
        browser.wait_for(&format!(
            "at('map').rows.length === {rows} && at('map').textContent.startsWith('k+&#{first}')"
        ));
    };
    lists(browser, "00", 20);
    browser.wait_for("!at('map-next').disabled");
    for (button, first, rows) in [
        ("next", "20", 20),
        ("next", "40", 5),
        ("previous", "20", 20),
    ] {
        click(browser, &format!("#map-{button}"));
        lists(browser, first, rows);
        assert_eq!(browser.evaluate("at('map-next').disabled"), rows < 20);
    }
    for (width, height) in [(390, 844), (1400, 900), (2560, 1440)] {
        let size =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        browser.order("Emulation.setDeviceMetricsOverride", size);
        browser.wait_for(&format!("innerWidth === {width}"));
        for layout in [
            "at('members').getBoundingClientRect().bottom < innerHeight / 2",
            "document.documentElement.scrollWidth <= innerWidth",
            "at('ring').getBoundingClientRect().right > innerWidth * 0.85",
        ] {
            assert_eq!(browser.evaluate(layout), true, "{layout} at {width} px");
        }
    }
    enter(browser, "prefix", "k+&#3");
    lists(browser, "30", 10);
    enter(browser, "prefix", "x");
    shows(browser, "map-range", "No key has this prefix.");
}

#[test]
#[ignore = "requires chromium"]
fn the_page_shows_no_status_until_it_has_data() {
    let (_a, address) = readable("a", &["--dev"]);
    let browser = &mut Browser::open("about:blank");
    // The request for the members stays pending until the test rejects it.
    let source = "const real = fetch; window.fetch = (path, options) => \
                  path === './v1/members' && !window.released \
                  ? new Promise((_, reject) => { window.reject = reject }) : real(path, options)";
    browser.order("Page.enable", json!({}));
    let script = json!({ "source": source });
    browser.order("Page.addScriptToEvaluateOnNewDocument", script);
    browser.order(
        "Page.navigate",
        json!({ "url": format!("http://{address}/") }),
    );
    browser.wait_for("'reject' in window");
    let text = browser.evaluate("document.body.innerText");
    let words: Vec<_> = text.as_str().unwrap().split_whitespace().collect();
    assert_eq!(words, ["gossip", "Loading", "the", "cluster…"]);

    browser.evaluate("reject(new TypeError()); delete window.reject");
    shows(browser, "error", "No response from the agent.");
    assert_eq!(is_visible(browser, "loading"), false);
    assert_eq!(is_visible(browser, "cluster"), false);

    browser.wait_for("'reject' in window");
    browser.evaluate("window.released = true; reject(new TypeError())");
    shows(browser, "members-range", "1 of 1");
    assert_eq!(is_visible(browser, "error"), false);
}

#[test]
#[ignore = "requires chromium"]
fn the_page_shows_no_data_without_the_token() {
    let token = tempfile::NamedTempFile::new().unwrap();
    fs::write(&token, "secret\n").unwrap();
    let (a, address) = readable("a", &["--http-token-file", token.path().to_str().unwrap()]);
    assert!(a.cli(&["put", "colour=magenta"]).status.success());
    let browser = &mut open(address);
    shows(browser, "ask", "Enter the token");
    enter(browser, "token", "wrong ✓");
    click(browser, "#ask button");
    shows(browser, "error", "Invalid token.");
    assert_eq!(is_visible(browser, "cluster"), false);
    let leaks = browser.evaluate("document.body.textContent.includes('magenta')");
    assert_eq!(leaks, false);
    enter(browser, "token", "secret");
    click(browser, "#ask button");
    shows(browser, "map", "magenta");
    assert_eq!(is_visible(browser, "ask"), false);
    assert_eq!(is_visible(browser, "error"), false);
}

#[test]
#[ignore = "requires chromium"]
fn the_page_of_an_agent_without_a_token_follows_the_members_and_says_what_it_lacks() {
    let (a, address) = readable("a", &[]);
    assert!(a.cli(&["put", "colour=magenta"]).status.success());
    let browser = &mut open(address);
    shows(browser, "map-range", "With a token");
    shows(browser, "events-locked", "--http-token-file");
    let _b = Agent::start("b", &["--seed", &a.address]);
    shows(browser, "members-range", "2 of 2");
    assert_eq!(is_visible(browser, "error"), false);
    let leaks = browser.evaluate("document.body.textContent.includes('magenta')");
    assert_eq!(leaks, false);
}

#[test]
#[ignore = "requires chromium"]
fn the_page_shows_the_version_the_encryption_ttls_and_binary_values() {
    let (a, address) = readable("a", &["--dev"]);
    a.json(&["put", "lease=v", "--ttl", "210m"]);
    let record = br#"{"key":"raw","value":{"hex":"ff00"}}"#;
    assert!(a.piped(&["import", "-"], record).status.success());
    let browser = &mut open(address);
    let summary = format!(
        "Version {} · Not encrypted",
        a.json(&["status"])["version"].as_str().unwrap()
    );
    shows(browser, "summary", &summary);
    shows(browser, "ttls", "TTL");
    shows(browser, "map", "leasev3h");
    shows(browser, "map", "raw(binary) ff00");
}

#[test]
#[ignore = "requires chromium"]
fn the_page_sends_its_requests_under_its_own_path_prefix() {
    let (_a, address) = readable("a", &["--dev"]);
    let browser = &mut open(address);
    shows(browser, "members", "this");
    browser.evaluate("history.pushState(null, '', '/proxy/')");
    browser.wait_for("performance.getEntries().some(one => one.name.endsWith('/proxy/v1/status'))");
}

#[test]
#[ignore = "requires chromium"]
fn the_page_shows_member_state_against_its_limit() {
    let (a, address) = readable("a", &["--dev"]);
    let b = crate::state_use::owner("<i>b</i>", 2000, &a);
    let browser = &mut open(address);
    shows(browser, "usage", "<i>b</i>1.9 kB of 2.0 kB");
    shows(browser, "advice", "Member state is nearly full on <i>b</i>");
    let share = browser.evaluate("document.querySelector('#usage meter').value");
    assert_eq!(share, 0.95);
    click(browser, "#usage button");
    shows(browser, "about", "Member state1.9 kB of 2.0 kB");
    assert!(b.cli(&["state", "delete", "k"]).status.success());
    shows(browser, "about", "Member statenone");
    browser.wait_for("at('owners').hidden && !at('advice').textContent.includes('full')");
    assert!(browser.console().is_empty(), "{:?}", browser.console());
}

#[test]
#[ignore = "requires chromium"]
fn the_page_marks_a_key_with_siblings() {
    let (a, address) = readable("a", &["--dev"]);
    let browser = &mut open(address);
    let b = ready("b", &[]);
    for (agent, value) in [(&a, "old"), (&b, "new")] {
        run(agent, &format!("keep owner {value}"));
        run(agent, "add hits 1");
    }
    run(&a, &format!("join {} --timeout 40s", b.address));
    shows(browser, "map", "ownernewLatest of 2 siblings");
    // The subtotals of a counter are not siblings.
    shows(browser, "map", "hits2");
    let marks = browser.evaluate("at('map').querySelectorAll('.status').length");
    assert_eq!(marks, 1);
    let (_, body) = ask(address, "GET /v1/map?preview", "");
    schema::check("map", &serde_json::from_str(&body).unwrap());
}

#[test]
#[ignore = "requires chromium"]
fn a_right_to_left_key_stands_before_its_value() {
    let (a, address) = readable("a", &["--dev", "--set", "מפתח=4217"]);
    let browser = &mut open(address);
    let size = json!({ "width": 1280, "height": 800, "deviceScaleFactor": 1, "mobile": false });
    browser.order("Emulation.setDeviceMetricsOverride", size);
    run(&a, "put מפתח=4217");
    let left_edge = "(id, text) => {
        const nodes = document.createNodeIterator(at(id), NodeFilter.SHOW_TEXT);
        let node;
        do node = nodes.nextNode(); while (!node.data.includes(text));
        const range = new Range();
        range.setStart(node, node.data.indexOf(text));
        range.setEnd(node, range.startOffset + text.length);
        return range.getBoundingClientRect().left;
    }";
    for id in ["members", "events"] {
        shows(browser, id, "4217");
        let order = format!("(left => left('{id}', 'מפתח') < left('{id}', '4217'))({left_edge})");
        assert_eq!(browser.evaluate(&order), true, "{id}");
    }
}

#[test]
#[ignore = "requires chromium"]
fn a_phone_shows_a_whole_value() {
    let (a, address) = readable("a", &["--dev"]);
    let browser = &mut open(address);
    let size = json!({ "width": 390, "height": 844, "deviceScaleFactor": 1, "mobile": true });
    browser.order("Emulation.setDeviceMetricsOverride", size);
    run(&a, &format!("put k={} --ttl 1h", "v".repeat(300)));
    shows(browser, "map", "vvv");
    browser.evaluate("window.value = at('map').querySelector('.clipped')");
    for layout in [
        "value.clientWidth > 300",
        "value.scrollHeight === value.clientHeight",
        "document.documentElement.scrollWidth <= 390",
        "at('members').querySelector('button').offsetWidth >= 44",
    ] {
        assert_eq!(browser.evaluate(layout), true, "{layout}");
    }
}

#[test]
#[ignore = "requires chromium"]
fn the_focus_follows_a_member_whose_row_moves() {
    let (z, address) = readable("z", &["--dev"]);
    let browser = &mut open(address);
    shows(browser, "members-range", "1 of 1");
    browser.evaluate("at('members').querySelector('button').focus()");
    let _b = Agent::start("b", &["--seed", &z.address]);
    browser.wait_for("at('members').textContent.startsWith('b')");
    assert_eq!(browser.evaluate("document.activeElement.textContent"), "z");
}
