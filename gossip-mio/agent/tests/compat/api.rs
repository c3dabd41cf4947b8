//! The routes, JSON output, handler variables and metrics of the last release still exist.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::agent::{Agent, LIMIT, command, eventually, exchange};
use crate::release::{current_agent, last_release, lines, record_into, released_agent};
use crate::schema::Schema;

const CONFIG: &str = r#"
state_dir = "state"
datacenter = "north"

[attributes]
role = "db"

[http]
listen = "127.0.0.1:0"

[[on]]
event = "member_up"
where = { name = "b" }
run = ["sh", "-c", "echo $GOSSIP_EVENT $GOSSIP_NAME $GOSSIP_ADDRESS $GOSSIP_SOCKET > handled"]
"#;

#[test]
fn requests_still_get_their_responses() {
    check_requests(&current_agent(), &current_agent());
}

#[test]
fn metrics_keep_their_names_types_and_labels() {
    let series = Cluster::start(&current_agent()).metric_series();
    let file = last_release().file("metrics.txt");
    let recorded = BTreeSet::from_iter(lines(&file));
    let lost: Vec<_> = recorded.difference(&series).collect();
    assert!(lost.is_empty(), "no longer exported: {lost:#?}");
}

#[test]
fn handlers_still_get_their_variables() {
    let Cluster { dir, a, b, .. } = &Cluster::start(&current_agent());
    let handled = eventually("the handler to run", || {
        let text = fs::read_to_string(dir.path().join("handled")).ok()?;
        text.ends_with('\n').then_some(text)
    });
    let socket = a.control.0.display();
    assert_eq!(handled, format!("member_up b {} {socket}\n", b.address));
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn the_client_of_the_release_controls_a_current_agent() {
    check_requests(&released_agent(), &current_agent());
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn the_recorded_metrics_and_requests_match_the_released_agent() {
    let series = Cluster::start(&released_agent()).metric_series();
    if let Some(dir) = record_into() {
        let text = Vec::from_iter(series.clone()).join("\n");
        fs::write(dir.join("metrics.txt"), text + "\n").unwrap();
    }
    assert_eq!(
        BTreeSet::from_iter(lines(&last_release().file("metrics.txt"))),
        series
    );
    check_requests(&released_agent(), &released_agent());
}

/// Agent `a`, which has every optional part enabled, a live member `b` and a crashed member `c`.
struct Cluster {
    a: Agent,
    b: Agent,
    crashed_id: String,
    dir: TempDir,
}

impl Cluster {
    fn start(program: &Path) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let cluster = dir.path().file_name().unwrap().to_str().unwrap();
        let start = |name: &str, args: &[&str]| {
            let keys = format!("{name}.keys");
            fs::write(dir.path().join(&keys), "5a".repeat(32)).unwrap();
            let common = ["--cluster", cluster, "--key-file", &keys];
            Agent::start(program, dir.path(), name, &[&common, args].concat())
        };
        fs::write(dir.path().join("a.toml"), CONFIG).unwrap();
        let a = start("a", &["--config", "a.toml"]);
        let args = [
            "--seed",
            &a.address,
            "--datacenter",
            "north",
            "--set",
            "role=db",
        ];
        let (b, mut c) = (start("b", &args), start("c", &args));
        a.wait_for_member("b", "up");
        a.wait_for_member("c", "up");
        b.control
            .post("/v1/put", &json!({ "key": "from/b", "value": "v" }));
        a.wait_for_event("map_changed", |_| true);
        c.kill();
        a.wait_for_member("c", "down");
        let crashed_id = a.control.member("c")["id"].as_str().unwrap().to_owned();
        Self {
            a,
            b,
            crashed_id,
            dir,
        }
    }

    /// The `# TYPE` lines and the series of the Prometheus output, without what varies by run.
    fn metric_series(&self) -> BTreeSet<String> {
        const VARYING: [&str; 3] = ["le", "version", "cluster"];
        let (_, text) = self.a.control.try_request("GET /metrics", "").unwrap();
        let mut series = BTreeSet::new();
        for line in text.lines().filter(|line| !line.starts_with("# HELP")) {
            if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
                series.insert(name_and_type.to_owned());
                continue;
            }
            let (name, _value) = line.rsplit_once(' ').unwrap();
            let (name, labels) = name.split_once('{').unwrap_or((name, ""));
            // One line for each label, so that a series may gain labels.
            for label in labels.trim_end_matches('}').split(',') {
                let key = label.split('=').next().unwrap();
                let label = if VARYING.contains(&key) { key } else { label };
                series.insert(format!("{name}{{{label}}}"));
            }
        }
        series
    }

    /// Performs a request of `requests.txt`. Returns the HTTP status or exit code, and the output.
    fn perform(&self, client: &Path, request: &str) -> (i32, String) {
        let socket = &self.a.control.0;
        let words: Vec<_> = request.splitn(3, ' ').collect();
        let (status, body) = match words[..] {
            ["gossip", ..] => {
                let mut client = command(client, self.dir.path());
                client
                    .args(request.split(' ').skip(1))
                    .arg("--socket")
                    .arg(socket);
                let output = client.output().unwrap();
                let text = Some(output.stdout).filter(|text| !text.is_empty());
                let text = String::from_utf8(text.unwrap_or(output.stderr)).unwrap();
                return (output.status.code().unwrap(), text);
            }
            ["TCP", method, path] => {
                let status = self.a.control.get("/v1/status");
                let stream = TcpStream::connect(status["http"].as_str().unwrap()).unwrap();
                exchange(stream, &format!("{method} {path}"), "", "").unwrap()
            }
            ["STREAM", method, path] => first_line(socket, &format!("{method} {path}")),
            [method, path, ref body @ ..] => {
                let request = format!("{method} {path}");
                self.a
                    .control
                    .try_request(&request, &body.concat())
                    .unwrap()
            }
            _ => panic!("malformed request: {request}"),
        };
        (status.into(), body)
    }
}

/// The status and the first JSON line of a response that never ends.
fn first_line(socket: &Path, request: &str) -> (u16, String) {
    let mut stream = UnixStream::connect(socket).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    write!(stream, "{request} HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    let status = lines.next().unwrap().split(' ').nth(1).unwrap().parse();
    (
        status.unwrap(),
        lines.find(|line| line.starts_with('{')).unwrap(),
    )
}

/// Plays `requests.txt` against agents that run `agent`. Its commands run `client`.
fn check_requests(client: &Path, agent: &Path) {
    let release = last_release();
    let schema = Schema::read(&release.file("schema.json"));
    let mut cluster = Cluster::start(agent);
    let keys = cluster.a.control.post("/v1/keys", &json!({}));
    let fingerprint = keys["keys"][0]["fingerprint"].as_str().unwrap();
    for listed in lines(&release.file("requests.txt")) {
        let line = listed
            .replace("{address of b}", &cluster.b.address)
            .replace("{id of c}", &cluster.crashed_id)
            .replace("{first key}", fingerprint);
        let (expected, rest) = line.split_once(' ').unwrap();
        let (shape, request) = rest.trim_start().split_once(' ').unwrap();
        eprintln!("{line}");
        // On a loaded machine a live member can look suspect for a moment, which changes these.
        let depends_on_health = matches!(shape, "probe" | "agreement") || request.contains("query");
        let output = eventually(&line, || {
            let (status, output) = cluster.perform(client, request.trim_start());
            let is_expected = status.to_string() == expected;
            assert!(
                is_expected || depends_on_health,
                "{line}: got {status}: {output}"
            );
            is_expected.then_some(output)
        });
        check_shape(&schema, shape, &output);
    }
    // The last request makes the agent leave.
    cluster.a.wait_for_exit();
    cluster.a.wait_for_event("leave_completed", |_| true);
    for event in cluster.a.events() {
        assert!(
            event["t"].is_number() && event["time"].is_string(),
            "{event}"
        );
        schema.check_event(&event);
    }
}

#[track_caller]
fn check_shape(schema: &Schema, shape: &str, output: &str) {
    let parse = |text: &str| serde_json::from_str::<Value>(text).expect(text);
    if shape == "events" {
        assert_ne!(output.trim(), "");
        for event in output.lines().filter(|line| !line.is_empty()).map(parse) {
            for field in ["seq", "time", "event", "text"] {
                assert!(event.get(field).is_some(), "no {field} in {event}");
            }
            schema.check_event(&event);
        }
    } else if let Some(fields) = shape.strip_prefix('.') {
        for field in fields.split(",.") {
            assert!(parse(output).get(field).is_some(), "no {field} in {output}");
        }
    } else if shape != "-" {
        schema.check(shape, &parse(output));
    }
}
