//! Programs that an agent starts when something happens.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use crate::agent::{Agent, LIMIT};
use crate::config::File;

/// Waits until a program has written this file, and reads it.
fn written(file: &File) -> String {
    let deadline = Instant::now() + LIMIT;
    loop {
        match fs::read_to_string(file.path()) {
            Ok(text) if text.ends_with("end\n") => return text,
            _ => assert!(Instant::now() < deadline, "no program has run"),
        }
        thread::sleep(Duration::from_millis(10));
    }
}

/// A section that has a program write what it is told into a file.
fn writes(event: &str, filter: &str, file: &File) -> String {
    let script = r#"{ cat; echo "$GOSSIP_EVENT of $GOSSIP_KEY, $0"; env | grep -c ^GOSSIP_CLUSTER; echo end; }"#;
    format!(
        "[[on]]\nevent = '{event}'\nwhere = {{ {filter} }}\nrun = ['sh', '-c', '{script} > {}', '$HOME;x']\n",
        file.path()
    )
}

#[test]
fn an_agent_starts_the_programs_that_its_file_names_for_an_event() {
    let [first, second] = ["first", "second"].map(|name| File::new(name, ""));
    let settings = File::new("on", &writes("map_changed", "key = 'deploy/*'", &first));
    let mut a = Agent::start("a", &["--config", settings.path(), "--stdin"]);
    a.told("put other=1\nput deploy/web=2");
    let told = written(&first);
    let mut lines = told.lines();
    let event: serde_json::Value = serde_json::from_str(lines.next().unwrap()).unwrap();
    assert_eq!(
        (&event["event"], &event["new"]),
        (&"map_changed".into(), &"2".into())
    );
    // No shell has read the arguments.
    assert_eq!(lines.next(), Some("map_changed of deploy/web, $HOME;x"));
    assert_eq!(lines.next(), Some("0"));

    settings.write(&writes("map_changed", "", &second));
    let done = a.asked(&["reload"]);
    let done = String::from_utf8(done.stdout).unwrap();
    assert_eq!(done, "reloaded on\n");
    a.told("put other=2");
    assert!(written(&second).contains("map_changed of other"));
}

#[test]
fn a_handler_gets_a_large_value_on_standard_input_only() {
    let result = File::new("large-result", "");
    let script = r#"{ wc -c; echo "${GOSSIP_NEW-unset} $GOSSIP_OMITTED"; echo end; }"#;
    let rule = format!(
        "[[on]]\nevent = 'map_changed'\nrun = ['sh', '-c', '{script} > {}']",
        result.path()
    );
    let settings = File::new("large", &rule);
    let a = Agent::start("a", &["--config", settings.path()]);
    a.wait_for("ready", |_| true);
    let put = a.piped(&["put", "k", "--file", "-"], &[b'x'; 300_000]);
    assert!(put.status.success());
    let result = written(&result);
    let lines: Vec<_> = result.lines().collect();
    assert!(lines[0].trim().parse::<usize>().unwrap() > 300_000);
    assert_eq!(lines[1], "unset new");
}

#[test]
fn programs_that_hang_or_fail_do_not_hold_up_an_agent() {
    let settings = File::new(
        "hang",
        "[[on]]\nevent = 'map_changed'\nrun = ['sleep', '20']\n[[on]]\nevent = 'started'\nrun = ['/nowhere']",
    );
    let mut a = Agent::start("a", &["--config", settings.path(), "--stdin"]);
    let count = |a: &Agent, result: &str| {
        let metrics = a.json(&["metrics"]);
        let mut metrics = metrics.as_array().unwrap().iter();
        let found = metrics.find(|one| {
            one["name"] == "gossip_handlers_total" && one["labels"]["result"] == result
        });
        found.unwrap()["value"].as_f64().unwrap()
    };
    for key in 0..270 {
        a.told(&format!("put {key}=1"));
    }
    a.wait_for("map_changed", |line| line["key"] == "269");
    let deadline = Instant::now() + LIMIT;
    // Four run, and 256 wait.
    while count(&a, "skipped") < 10.0 || count(&a, "failed") < 1.0 {
        assert!(Instant::now() < deadline);
    }
    assert_eq!(a.json(&["check", "--ready"])["verdict"], "OK");
}
