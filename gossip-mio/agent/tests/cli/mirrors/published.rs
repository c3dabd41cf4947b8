//! Records and checks the states that consumers were given on the way to the last one.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, thread};

use serde_json::Value;

use super::{EMBEDDED, WRITER, World};
use crate::handlers::{LIST_POOL, SIX_EVENTS};
use crate::harness::{GOSSIP, until};
use crate::recipes::recipe;

/// A key that always exists. It sorts last, so a partial snapshot lacks it.
pub(super) const ANCHOR: &str = "config/~";

const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// A `watch` rule and the manual's pool, which log every run, and a pool on events.
pub(super) fn rules() -> String {
    let list = format!("set -e; '{GOSSIP}' {LIST_POOL} --timeout 40s > $1.$$; mv $1.$$ $1\n");
    let on_events = format!("[[on]]\n{SIX_EVENTS}\n");
    let [rule, script] =
        ["toml", "sh"].map(|language| recipe("Maintaining a pool", language).remove(0));
    let reload = r#"if [ -e broken ] && dd if=$1 of=broken conv=nocreat; then echo "failed $$" >> pools; exit 1; fi
        echo "$PPID $(tr -d '\n' < $1)" >> pools"#;
    // The input is cut short if the agent is killed, and `read` then fails.
    let mirror =
        "set -e; cat > $$; tail -c 1 $$ | read end; flock states cat $$ >> states; mv $$ $1";
    let rules = [
        (rule.split("run =").next().unwrap(), script + reload, "pool"),
        (&on_events, list, "event-pool"),
        ("[[on]]\nwatch = 'config/'\n", mirror.to_owned(), "handler"),
    ];
    rules
        .map(|(head, script, file)| {
            format!("{head}timeout = '1m'\nrun = ['sh', '-c', {script:?}, 'sh', '{file}']\n")
        })
        .concat()
}

/// The successive contents of a file whose writer runs no program.
pub(super) struct Samples(Arc<Mutex<Vec<String>>>);

impl Samples {
    pub(super) fn start(path: String) -> Self {
        let samples = Self(Arc::default());
        let shared = Arc::downgrade(&samples.0);
        thread::spawn(move || {
            while let Some(texts) = shared.upgrade() {
                thread::sleep(SAMPLE_INTERVAL);
                let mut texts = texts.lock().unwrap();
                let text = fs::read_to_string(&path)
                    .ok()
                    .filter(|it| texts.last() != Some(it));
                texts.extend(text);
            }
        });
        samples
    }
}

fn lines(world: &World, file: &str) -> Vec<String> {
    let text = fs::read_to_string(world.path(file)).unwrap_or_default();
    let complete = text
        .split_inclusive('\n')
        .filter(|line| line.ends_with('\n'));
    complete.map(str::to_owned).collect()
}

fn addresses(pool: &str) -> Option<Vec<String>> {
    let members: Vec<Value> = serde_json::from_str(pool).ok()?;
    members
        .iter()
        .map(|it| Some(it["address"].as_str()?.to_owned()))
        .collect()
}

pub(super) fn check(world: &World, samples: &[Samples], when: &str) {
    let sampled = samples.iter().map(|it| it.0.lock().unwrap().clone());
    for states in sampled.chain([lines(world, "states")]) {
        check_mirror(&states, when);
    }
    check_pool(world, when);
    check_addresses(world, when);
}

fn check_mirror(states: &[String], when: &str) {
    for state in states {
        let is_complete = state.contains(ANCHOR) && state.trim_end().ends_with('}');
        assert!(is_complete, "{when}: an incomplete mirror: {state:.200}");
    }
}

fn check_pool(world: &World, when: &str) {
    let address = |node| world.relay.address(node).to_string();
    let expected = Some([world.embedded_at, WRITER].map(address).to_vec());
    let pool_of = |run: &String| addresses(run.split_once(' ')?.1);
    until(&format!("{when}: the pools are current"), || {
        let on_events = fs::read_to_string(world.path("event-pool")).unwrap_or_default();
        lines(world, "pools").last().and_then(pool_of) == expected
            && addresses(&on_events) == expected
    });
    let runs = lines(world, "pools");
    let pools: Vec<_> = runs.iter().filter_map(pool_of).collect();
    // On a busy host, one backend can really be marked down.
    assert!(
        !pools.iter().any(Vec::is_empty),
        "{when}: the pool was emptied: {pools:?}"
    );
    let moves = pools
        .iter()
        .filter_map(|pool| (EMBEDDED..=world.embedded_at).find(|at| pool.contains(&address(*at))));
    assert!(
        moves.is_sorted(),
        "{when}: an old address returned: {pools:?}"
    );
    assert!(
        runs.windows(2).all(|pair| pair[0] != pair[1]),
        "{when}: a needless reload: {runs:?}"
    );
}

/// A consumer that ignores `member_moved` must be able to remove the address that it added.
fn check_addresses(world: &World, when: &str) {
    let (mut added, mut current) = (HashMap::new(), HashMap::new());
    for event in world.followed.as_ref().unwrap().events() {
        let (name, address) = (event["name"].to_string(), event["address"].clone());
        match event["event"].as_str().unwrap() {
            "lagged" => added.clear(),
            "member_up" => {
                added.insert(name.clone(), address.clone());
                current.insert(name, address);
            }
            "member_moved" => {
                current.insert(name, address);
            }
            "member_down" if added.contains_key(&name) => {
                assert_eq!(address, added[&name], "{when}");
                assert_eq!(event["current_address"], current[&name], "{when}");
            }
            _ => {}
        }
    }
}
