//! Agents that persist their state and are killed.
//!
//! ```sh
//! GOSSIP_ROUNDS=300 cargo test -p gossip-agent --test cli killed_at_once -- --ignored
//! ```

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, id};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::agent::{Agent, LIMIT, cluster, gossip, output};
use crate::control::{stderr, stdout};
use crate::harness::{eventually, until};

const AGENTS: usize = 5;

/// The number of keys per writer. It is small, so that keys are repeatedly written and deleted.
const KEYS: usize = 20;

/// Longer than a write takes to reach the other agents, and then their stores: a second each.
const QUIET: Duration = Duration::from_millis(2500);

/// A loopback address that is unique to this process and stable across agent restarts. Linux routes
/// all of 127.0.0.0/8 locally.
fn address(number: usize) -> String {
    let [low, high, ..] = id().to_le_bytes();
    format!("127.{}.{low}.{}:7946", high | 1, number + 1)
}

fn start(folder: &Path, number: usize, seed: Option<usize>) -> Agent {
    let (bind, seed) = (address(number), seed.map(address));
    let mut more = vec!["--bind", &bind, "--state", folder.to_str().unwrap()];
    more.extend(seed.iter().flat_map(|seed| ["--seed", seed.as_str()]));
    Agent::run(gossip(&[]), &format!("n{number}"), &more)
}

/// Sends a request, and returns the status and the JSON body, or `None` if the agent was killed.
fn ask(socket: &Path, method: &str, target: &str, body: &Value) -> Option<(u16, Value)> {
    let mut stream = UnixStream::connect(socket).ok()?;
    stream.set_read_timeout(Some(LIMIT)).ok()?;
    let body = body.to_string();
    let length = body.len();
    let head = format!(
        "{method} {target} HTTP/1.1\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n"
    );
    stream.write_all((head + &body).as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some((status, serde_json::from_str(body).ok()?))
}

/// All keys of an agent's map.
fn read(agent: &Agent) -> BTreeMap<String, String> {
    let map = agent.json(&["ls"]);
    let text = |entry: &Value, field: &str| entry[field].as_str().unwrap().to_owned();
    let entries = map.as_array().unwrap().iter();
    entries
        .map(|entry| (text(entry, "key"), text(entry, "value")))
        .collect()
}

/// The values that each key may have: the last acknowledged one, or one that was in flight when the
/// agents were killed.
type Expected = BTreeMap<String, Vec<Option<String>>>;

/// Writes and deletes this writer's keys until `stops` is set or its agent is killed.
fn write(
    socket: PathBuf,
    writer: usize,
    round: usize,
    stops: &AtomicBool,
    expected: &mut Expected,
) {
    for n in 0.. {
        if stops.load(Ordering::Relaxed) {
            return;
        }
        let key = format!("{writer}/{}", (n * 7 + round) % KEYS);
        let value = (n % 3 != 0).then(|| format!("{round}.{n}"));
        let allowed = expected.entry(key.clone()).or_insert_with(|| vec![None]);
        allowed.push(value.clone());
        let answer = match &value {
            Some(value) => ask(
                &socket,
                "POST",
                "/v1/put",
                &json!({"key": key, "value": value}),
            ),
            None => ask(&socket, "POST", "/v1/delete", &json!({"key": key})),
        };
        let Some((status, response)) = answer else {
            return;
        };
        if matches!(status, 404 | 503) && value.is_none() {
            // An agent without a stored map has not synced, or does not know the key yet.
            allowed.pop();
            continue;
        }
        assert_eq!(status, 200, "{response}");
        *allowed = vec![value];
    }
}

/// Forces a commit. An acknowledged write is on disk, together with everything that the agent knew
/// before it.
fn flush(agent: &Agent, round: usize) {
    let form = json!({"key": "round", "value": round.to_string()});
    let response = ask(&agent.socket, "POST", "/v1/set", &form);
    assert_eq!(response.unwrap().0, 200);
}

/// Stops the writers on drop, even if the test has failed.
struct End<'a>(&'a AtomicBool);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "long"]
fn agents_killed_at_once_keep_every_stored_write_and_resurrect_no_key() {
    let rounds = env::var("GOSSIP_ROUNDS").map_or(3, |rounds| rounds.parse().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let mut expected = [const { Expected::new() }; AGENTS];
    let (mut slowest, mut writes) = (Duration::ZERO, 0);
    for round in 0..rounds {
        // Vary the start order. Only the first round has a seed.
        let order = (0..AGENTS).map(|n| (n * (round % 4 + 1) + round) % AGENTS);
        let stops = AtomicBool::new(false);
        let mut agents = BTreeMap::new();
        let loses_a_store = round % 4 == 3;
        thread::scope(|scope| {
            let _end = End(&stops);
            let mut writers = expected.each_mut().map(Some);
            let mut began = Instant::now();
            for number in order {
                let seed = (round == 0).then_some(0);
                let agent = start(folder.path(), number, seed);
                began = Instant::now();
                // Some agents take writes before the others have restarted.
                let (socket, stops) = (agent.socket.clone(), &stops);
                if let Some(expected) = writers[number].take() {
                    scope.spawn(move || write(socket, number, round, stops, expected));
                }
                agents.insert(number, agent);
            }
            let whole = |agent: &Agent| {
                let status = agent.json(&["status"]);
                status["members"]["up"] == AGENTS
            };
            while !agents.values().all(whole) {
                assert!(
                    began.elapsed() < LIMIT,
                    "round {round}: the agents did not reconnect"
                );
            }
            slowest = slowest.max(began.elapsed());
            agents.values().for_each(|agent| flush(agent, round));
            thread::sleep(Duration::from_millis(
                u64::try_from(round * 37 % 400).unwrap(),
            ));
            if loses_a_store {
                stops.store(true, Ordering::Relaxed);
                thread::sleep(QUIET);
            }
            for agent in agents.values() {
                agent.signal("-KILL");
            }
        });
        drop(agents);
        if loses_a_store {
            fs::remove_file(folder.path().join(format!("n{}.redb", round % AGENTS))).unwrap();
        }
        // There are no writers now, so reads show what was persisted.
        let agents: Vec<Agent> = (0..AGENTS).map(|n| start(folder.path(), n, None)).collect();
        let began = Instant::now();
        let maps = loop {
            let maps: Vec<_> = agents.iter().map(read).collect();
            let wrong = expected.iter().flatten().find(|(key, allowed)| {
                maps.iter()
                    .any(|map| !allowed.contains(&map.get(*key).cloned()))
            });
            let apart = maps.iter().any(|map| *map != maps[0]);
            if wrong.is_none() && !apart {
                break maps;
            }
            assert!(
                began.elapsed() < LIMIT,
                "round {round}: {wrong:?}, and the maps differ: {apart}"
            );
        };
        slowest = slowest.max(began.elapsed());
        for (key, allowed) in expected.iter_mut().flatten() {
            writes += 1;
            *allowed = vec![maps[0].get(key).cloned()];
        }
        for agent in &agents {
            agent.signal("-KILL");
        }
    }
    println!(
        "{rounds} rounds, {writes} keys checked; converged at most {slowest:.1?} after the \
         last start"
    );
}

/// No peer can report it, because all of them have restarted too.
#[test]
fn a_member_missing_after_a_full_outage_is_listed_until_it_is_forgotten() {
    let folder = tempfile::tempdir().unwrap();
    let all: Vec<_> = [(12, None), (13, Some(12)), (14, Some(12))]
        .map(|(number, seed)| start(folder.path(), number, seed))
        .into();
    let done = |agent: &Agent, arguments: &[&str]| {
        let output = agent.cli(arguments);
        assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
        stdout(&output)
    };
    for agent in &all {
        done(agent, &["wait", "--members", "3", "--timeout", "40s"]);
    }
    let begun = Instant::now();
    let knows_both = |number: usize| {
        let file = folder.path().join(format!("n{number}.members"));
        fs::read_to_string(file).is_ok_and(|text| text.matches("name").count() == 2)
    };
    while ![12, 13, 14].into_iter().all(knows_both) {
        assert!(
            begun.elapsed() < LIMIT,
            "the member rosters were not written"
        );
        thread::sleep(Duration::from_millis(50));
    }
    drop(all);

    let a = start(folder.path(), 12, None);
    let b = start(folder.path(), 13, None);
    done(&a, &["wait", "--members", "2", "--timeout", "40s"]);
    let missing = |agent: &Agent| {
        let status = agent.json(&["status"]);
        let missing = status["missing"].as_array().unwrap().iter();
        let names = missing.map(|one| one["name"].as_str().unwrap().to_owned());
        names.collect::<Vec<_>>()
    };
    let until = |agent: &Agent, names: &[&str]| {
        let begun = Instant::now();
        while missing(agent) != names {
            assert!(begun.elapsed() < LIMIT, "{:?}", missing(agent));
            thread::sleep(Duration::from_millis(50));
        }
    };
    until(&a, &["n14"]);
    until(&b, &["n14"]);
    let status = done(&a, &["status"]);
    let expected = "missing     n14: not seen since this agent started";
    assert!(status.contains(expected), "{status}");
    let check = done(&a, &["check"]);
    assert!(
        check.starts_with("WARN") && check.ends_with("; missing: n14\n"),
        "{check}"
    );
    assert_eq!(a.cli(&["check", "--max-down=0"]).status.code(), Some(4));

    done(&a, &["forget", "n14"]);
    assert_eq!((missing(&a), missing(&b)), (vec![], vec![]));
    assert_eq!(a.cli(&["forget", "n14"]).status.code(), Some(1));
}

#[test]
fn store_commands_work_only_while_the_agent_is_stopped() {
    let folder = tempfile::tempdir().unwrap();
    let agent = start(folder.path(), 10, None);
    let put = ask(
        &agent.socket,
        "POST",
        "/v1/put",
        &json!({"key": "a/b", "value": "c"}),
    );
    assert_eq!(put.unwrap().0, 200);
    let file = folder.path().join("n10.redb");
    let file = file.to_str().unwrap();
    let busy = output(&["store", "check", file]);
    assert_eq!(busy.status.code(), Some(1));
    assert!(
        stderr(&busy).contains("open in another process"),
        "{}",
        stderr(&busy)
    );
    drop(agent);
    let sound = stdout(&output(&["store", "check", file]));
    assert!(
        sound.contains("node n10 of cluster") && sound.contains(" 1 key of"),
        "{sound}"
    );
    let dump: Value = serde_json::from_str(&stdout(&output(&["store", "dump", file]))).unwrap();
    assert_eq!(dump["map"]["a/b"], "c");
    assert_eq!(output(&["store", "reset", file]).status.code(), Some(2));
    assert_eq!(
        output(&["store", "reset", file, "--yes"]).status.code(),
        Some(0)
    );
    assert!(!Path::new(file).exists());
}

#[test]
fn store_check_says_whether_the_journal_is_open() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("n18.redb");
    let check = ["store", "check", file.to_str().unwrap()];
    for is_killed in [true, false] {
        let mut agent = start(folder.path(), 18, None);
        agent.json(&["put", "key=value"]);
        if is_killed {
            agent.kill();
        } else {
            agent.stop();
        }
        let checked = output(&check);
        let text = stdout(&checked);
        assert!(checked.status.success() && text.starts_with("sound: "));
        let is_open = text.contains("journal: open");
        assert_eq!(is_open, is_killed, "{text}");

        let text = stdout(&output(&[&check[..], &["--json"]].concat()));
        let expected = json!({
            "name": "n18",
            "cluster": cluster(),
            "attributes": 0,
            "keys": 1,
            "key_fingerprints": [],
            "open_journal": is_killed,
        });
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), expected);
    }
}

/// Stops an agent that must fail, and returns its standard error.
fn stop_with_failure(mut agent: Agent) -> String {
    agent.signal("-TERM");
    let status = eventually("the agent exits", || agent.child.try_wait().unwrap());
    assert_eq!(status.code(), Some(1));
    until("the error", || agent.records().contains("store check"));
    agent.records()
}

/// Replaces a file with a loop of links, which needs no broken disk. Returns its new path.
fn make_inaccessible(file: &Path) -> PathBuf {
    let moved = file.with_file_name("moved");
    fs::rename(file, &moved).unwrap();
    std::os::unix::fs::symlink(file, file).unwrap();
    moved
}

#[test]
fn a_removed_store_fails_the_agent_and_the_leave_with_the_loss() {
    let folder = tempfile::tempdir().unwrap();
    let mut agent = start(folder.path(), 21, None);
    agent.json(&["put", "key=stored"]);
    fs::remove_file(folder.path().join("n21.redb")).unwrap();
    let left = agent.cli(&["leave"]);
    assert_eq!(left.status.code(), Some(1));
    let status = eventually("the agent exits", || agent.child.try_wait().unwrap());
    assert_eq!(status.code(), Some(1));
    until("the error", || agent.records().contains("store check"));
    for errors in [String::from_utf8(left.stderr).unwrap(), agent.records()] {
        assert!(errors.contains("its writes are lost"), "{errors}");
        assert!(!errors.contains("keeps every"), "{errors}");
    }
}

#[test]
fn a_failed_last_commit_fails_the_agent() {
    let folder = tempfile::tempdir().unwrap();
    let agent = start(folder.path(), 19, None);
    agent.json(&["put", "key=stored"]);
    make_inaccessible(&folder.path().join("n19.redb"));
    assert!(!agent.cli(&["put", "key=lost"]).status.success());
    let errors = stop_with_failure(agent);
    assert!(errors.contains("could not be stored"), "{errors}");
}

#[test]
fn a_failed_last_checkpoint_fails_the_agent_without_claiming_a_loss() {
    let folder = tempfile::tempdir().unwrap();
    let agent = start(folder.path(), 20, None);
    agent.json(&["put", "key=stored"]);
    let file = folder.path().join("n20.redb");
    let moved = make_inaccessible(&file);
    let errors = stop_with_failure(agent);
    let is_logged = |line: &str| line.contains("WARN") && line.contains("gossip::store: ");
    assert!(errors.lines().any(is_logged), "{errors}");
    assert!(errors.contains("the journal was not emptied"), "{errors}");
    assert!(!errors.contains("could not be stored"), "{errors}");

    fs::rename(&moved, &file).unwrap();
    assert_eq!(read(&start(folder.path(), 20, None))["key"], "stored");
}

#[test]
fn store_reset_removes_a_damaged_store_but_no_other_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    drop(start(folder.path(), 15, None));
    let damaged = file("n15.redb");
    let store = fs::read(&damaged).unwrap();
    fs::write(&damaged, &store[..5000]).unwrap();
    let check = output(&["store", "check", &damaged]);
    let printed = stderr(&check);
    assert_eq!(check.status.code(), Some(1), "{printed}");
    assert!(printed.contains("not a sound store") && !printed.contains("panicked"));

    let (letter, missing) = (file("letter"), file("missing"));
    fs::write(&letter, "not a store, but a letter").unwrap();
    for (file, code) in [(&damaged, 0), (&letter, 2), (&missing, 2)] {
        let reset = output(&["store", "reset", file, "--yes"]);
        assert_eq!(reset.status.code(), Some(code), "{}", stderr(&reset));
    }
    let left = [&damaged, &letter, &missing].map(|file| Path::new(file).exists());
    assert_eq!(left, [false, true, false]);
}

#[test]
fn leave_keeps_the_store_unless_forget_is_given() {
    let folder = tempfile::tempdir().unwrap();
    for (more, stays) in [(&[][..], true), (&["--forget"], false)] {
        let mut agent = start(folder.path(), 16, None);
        let left = agent.cli(&[&["leave", "--timeout", "40s"], more].concat());
        assert_eq!(left.status.code(), Some(0), "{}", stderr(&left));
        assert_eq!(folder.path().join("n16.redb").exists(), stays);
        assert_eq!(agent.child.wait().unwrap().code(), Some(0));
    }
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "requires mount"]
fn deleting_keys_frees_a_full_disk() {
    for restarts in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let run = |program: &str, arguments: &[&str]| {
            let output = Command::new(program)
                .args(arguments)
                .arg(folder.path())
                .output();
            output.is_ok_and(|output| output.status.success())
        };
        assert!(run("mount", &["-t", "tmpfs", "-o", "size=3m", "none"]));
        let mut agent = start(folder.path(), 17, None);
        let post = |agent: &Agent, path, form| ask(&agent.socket, "POST", path, &form).unwrap().0;
        let put = |agent: &Agent, n: usize| {
            post(
                agent,
                "/v1/put",
                json!({"key": format!("k{n}"), "value": "x".repeat(100_000)}),
            )
        };
        let fitted = (0..100).take_while(|n| put(&agent, *n) == 200).count();
        if restarts {
            drop(agent);
            agent = start(folder.path(), 17, None);
        }
        agent.wait_for_event("ready", |_| true);
        post(&agent, "/v1/delete_prefix", json!({"prefix": "k"}));
        // A failed commit is retried after a second.
        until("the store", || put(&agent, 0) == 200);
        let again = (0..fitted / 2)
            .take_while(|n| put(&agent, *n) == 200)
            .count();
        drop(agent);
        assert!(run("umount", &[]));
        assert!((10..30).contains(&fitted), "{fitted}");
        assert_eq!(again, fitted / 2, "restart: {restarts}");
    }
}

#[test]
#[ignore = "requires mount"]
fn an_agent_survives_a_full_disk_and_stores_everything_once_there_is_space() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().to_str().unwrap();
    let mount = |options: &str| {
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", options, "none", place])
            .output();
        mounted.is_ok_and(|output| output.status.success())
    };
    assert!(mount("size=4m"));
    let agent = start(folder.path(), 11, None);
    let value = "x".repeat(1000);
    let put = |n: usize| {
        let form = json!({"key": format!("k{n}"), "value": value});
        ask(&agent.socket, "POST", "/v1/put", &form).unwrap().0
    };
    let refused = (0..10_000).find(|n| put(*n) != 200);
    let refused = refused.expect("the 4 MB disk fills up");
    agent.wait_for("store_failed", |line| {
        line["reason"].as_str().unwrap().contains("No space")
    });
    crate::conditions::expect_condition(&agent, "store", "store");
    assert!(mount("remount,size=64m"));
    agent.wait_for("store_recovered", |_| true);
    crate::conditions::expect_cleared(&agent, "store", "store");
    drop(agent);
    let check = output(&["store", "check", &format!("{place}/n11.redb")]);
    let printed = stdout(&check);
    let unmounted = Command::new("umount").arg(place).status();
    assert!(unmounted.unwrap().success());
    assert!(
        printed.contains(&format!(" {} keys", refused + 1)),
        "{printed}"
    );
}
