//! API clients must not delay the agent's node, however many there are and whatever they send.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::agent::{Agent, LIMIT};
use crate::http::{metric, readable_at};

/// The number of concurrent clients.
const CLIENTS: usize = 32;

/// The maximum memory growth under load, in KiB. Concurrent request threads leave some memory
/// behind.
const GROWTH: u64 = 8 * 1024;

const INTERVAL: &str = "500ms";

/// Half the interval, in seconds. Peers occasionally suspect a node that lags more than this.
const LATE: &str = "0.25";

#[test]
#[ignore = "long"]
fn the_event_loop_keeps_up_under_api_load() {
    ask_and_attack(320);
}

/// `cargo test -p gossip-agent --test cli -- --ignored --nocapture ten_thousand`
/// prints the measurements.
#[test]
#[ignore = "minutes: cargo test -p gossip-agent --test cli ten_thousand -- --ignored"]
fn the_event_loop_keeps_up_under_ten_thousand_requests() {
    ask_and_attack(10_000);
}

/// Sends requests to the control socket while other clients abuse the TCP listener.
fn ask_and_attack(requests: usize) {
    let (a, address) = readable_at(INTERVAL, "a", &[]);
    let b = Agent::start_at(INTERVAL, "b", &["--seed", &a.address]);
    b.wait_for("member_up", |line| line["name"] == "a");
    for key in 0..200 {
        let body = format!("{{\"key\": \"{key}\", \"value\": \"{key:0100}\"}}");
        let length = body.len();
        let put = format!("POST /v1/put HTTP/1.1\r\nContent-Length: {length}\r\n\r\n{body}");
        let put = answer(&a.socket, &put).unwrap();
        assert!(put.starts_with("HTTP/1.1 200"), "{put}");
    }
    // Warm up, because later threads reuse the memory that the first ones allocate.
    ask(&a.socket, 5 * CLIENTS);
    let turns = || {
        let on_time = format!("gossip_loop_lag_seconds_bucket{{le=\"{LATE}\"}}");
        let all = metric(address, "gossip_loop_lag_seconds_count");
        (all, all - metric(address, &on_time))
    };
    let (memory, before, begun) = (resident(&a), turns(), Instant::now());
    let ends = AtomicBool::new(false);
    thread::scope(|scope| {
        let attacks = [dribble, flood, claim].into_iter().cycle();
        // Leave two connections free for reading the metrics.
        for attack in attacks.take(CLIENTS - 2) {
            let ends = &ends;
            scope.spawn(move || {
                while !ends.load(Ordering::Relaxed) {
                    attack(address, ends);
                }
            });
        }
        let socket = &a.socket;
        let asked = scope.spawn(move || ask(socket, requests)).join();
        // Stop the other clients even if the requests have failed.
        ends.store(true, Ordering::Relaxed);
        asked.unwrap();
    });
    let (took, after) = (begun.elapsed(), turns());
    let grown = resident(&a).saturating_sub(memory);
    let (all, late) = (after.0 - before.0, after.1 - before.1);
    println!("{requests} requests in {took:.1?}: {late} of {all} turns late, {grown} KiB more");
    // Allow one extra late iteration, which in a short run is more than 1 %.
    assert!(late <= 1.0 + all / 100.0, "{late} of {all} turns were late");
    assert!(grown < GROWTH, "{grown} KiB more");
}

/// Sends the most expensive requests, over `CLIENTS` connections.
fn ask(socket: &Path, requests: usize) {
    thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| {
                let targets = ["status", "members", "metrics", "map", "agreement/role"];
                for target in targets.iter().cycle().take(requests.div_ceil(CLIENTS)) {
                    let request = format!("GET /v1/{target} HTTP/1.1\r\n\r\n");
                    let answer = answer(socket, &request).unwrap();
                    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
                }
            });
        }
    });
}

fn answer(socket: &Path, request: &str) -> io::Result<String> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

/// Sends a byte each second.
fn dribble(address: SocketAddr, ends: &AtomicBool) {
    let mut stream = TcpStream::connect(address).unwrap();
    for byte in b"GET /v1/status HTTP/1.1\r\n\r\n" {
        if ends.load(Ordering::Relaxed) || stream.write_all(&[*byte]).is_err() {
            return;
        }
        thread::sleep(Duration::from_secs(1));
    }
    panic!("the slow request was never cut off");
}

/// Sends an endless header section.
fn flood(address: SocketAddr, _: &AtomicBool) {
    let mut stream = TcpStream::connect(address).unwrap();
    let mut sent = stream.write_all(b"GET / HTTP/1.1\r\n");
    while sent.is_ok() {
        sent = stream.write_all(&b"X-Header: text\r\n".repeat(256));
    }
}

/// Declares a body of one gigabyte, and sends it.
fn claim(address: SocketAddr, _: &AtomicBool) {
    let mut stream = TcpStream::connect(address).unwrap();
    let mut sent = stream.write_all(b"GET / HTTP/1.1\r\nContent-Length: 1073741824\r\n\r\n");
    while sent.is_ok() {
        sent = stream.write_all(&[b'x'; 4096]);
    }
}

/// The agent's resident memory, in KiB.
fn resident(agent: &Agent) -> u64 {
    let status = format!("/proc/{}/status", agent.child.id());
    let status = fs::read_to_string(status).unwrap();
    let mut lines = status
        .lines()
        .filter_map(|line| line.strip_prefix("VmRSS:"));
    let size = lines.next().unwrap().trim().strip_suffix(" kB").unwrap();
    size.parse().unwrap()
}
