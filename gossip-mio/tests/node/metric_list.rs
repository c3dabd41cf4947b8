//! Metrics as data, the counters of requests, and the registry example of the manual.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_lite::{StreamExt, future};
use gossip_net::gossip_core::{MAX_MAP_VALUE, MAX_QUERIES};
use gossip_net::transport::MemoryNetwork;
use gossip_net::{Builder, Config, Handle, MemberFilter, Metric, MetricKind, NodeId, RequestError};
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

/// Only a failing test reaches this timeout.
const LIMIT: Duration = Duration::from_secs(30);

async fn start(network: &MemoryNetwork, number: u8) -> Handle {
    let address = ([127, 0, 0, number], 7946).into();
    let mut config = Config::new(format!("node-{number}"), address);
    if number > 1 {
        config.seeds = vec!["127.0.0.1:7946".to_owned()];
    }
    let builder = Builder::new(config).transport(network.bind(address).unwrap());
    let (handle, _) = gossip_net::tokio::spawn_with(builder).await.unwrap();
    handle.wait_ready(LIMIT).await.unwrap();
    handle
}

async fn pair(network: &MemoryNetwork) -> [Handle; 2] {
    let nodes = [start(network, 1).await, start(network, 2).await];
    for node in &nodes {
        let mut rings = node.watch_ring(MemberFilter::up());
        rings.find(|ring| ring.len() == 2).await.unwrap();
    }
    nodes
}

fn metric(handle: &Handle, name: &str) -> Metric {
    let mut metrics = handle.metric_list().into_iter();
    metrics.find(|metric| metric.name == name).unwrap()
}

/// The outcomes that have occurred, such as `answered=2 busy=1`.
fn outcomes(handle: &Handle) -> String {
    let samples = metric(handle, "gossip_requests_total").samples.into_iter();
    let counts: Vec<_> = samples
        .filter(|sample| sample.value > 0.0)
        .map(|sample| format!("{}={}", sample.labels[0].1, sample.value))
        .collect();
    counts.join(" ")
}

fn served(handle: &Handle) -> f64 {
    metric(handle, "gossip_requests_served_total").samples[0].value
}

/// The name, suffix and labels of each time series.
fn series(handle: &Handle) -> Vec<String> {
    let mut all = Vec::new();
    for Metric { name, samples, .. } in handle.metric_list() {
        for sample in samples {
            all.push(format!("{name}{}{:?}", sample.suffix, sample.labels));
        }
    }
    all
}

#[tokio::test]
async fn the_list_has_each_metric_once_and_matches_the_text() {
    let node = start(&MemoryNetwork::new(), 1).await;
    // The values of a stopped node do not change between the two reads.
    node.shutdown();
    node.join().await.unwrap();
    let mut names = BTreeSet::new();
    let mut expected = String::new();
    for metric in node.metric_list() {
        let (name, help, kind) = (metric.name, metric.help, metric.kind);
        assert!(names.insert(name), "{name} is listed twice");
        assert_eq!(name.ends_with("_total"), kind == MetricKind::Counter);
        expected += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        for sample in metric.samples {
            assert_eq!(sample.suffix.is_empty(), kind != MetricKind::Histogram);
            let labels = sample.labels.iter();
            let labels: Vec<_> = labels
                .map(|(of, value)| format!("{of}={value:?}"))
                .collect();
            let labels = format!("{{{}}}", labels.join(",")).replace("{}", "");
            expected += &format!("{name}{}{labels} {}\n", sample.suffix, sample.value);
        }
    }
    let text = node.prometheus();
    assert_eq!(text, expected);
    for line in [
        "# TYPE gossip_loop_lag_seconds histogram",
        "gossip_convergence_seconds_bucket{le=\"+Inf\"} 0",
        "gossip_requests_total{outcome=\"timed_out\"} 0",
    ] {
        assert!(text.lines().any(|it| it == line), "{line}\n{text}");
    }
}

#[tokio::test]
async fn requests_are_counted_by_the_client_and_answers_by_the_server() {
    let [server, client] = pair(&MemoryNetwork::new()).await;
    let series_at_start = series(&client);
    let mut requests = server.queries("echo").unwrap();
    for (from, size) in [
        (&client, 1),
        (&client, 1),
        (&server, 1),
        (&client, MAX_MAP_VALUE + 1),
    ] {
        let serve = async {
            let token = requests.next().await.unwrap().token;
            let first = server.answer(token, vec![0; size]);
            assert!(server.answer(token, "again").is_err());
            first
        };
        let request = from.request(server.id(), "echo", "", LIMIT);
        let (answer, sent) = future::zip(request, serve).await;
        assert_eq!(answer.is_ok(), sent.is_ok());
    }
    assert_eq!(outcomes(&client), "answered=2 answer_too_large=1");
    assert_eq!(outcomes(&server), "answered=1");
    assert_eq!((served(&server), served(&client)), (3.0, 0.0));
    assert_eq!(series(&client), series_at_start);
}

#[tokio::test]
async fn each_failed_request_is_counted_once_by_its_error() {
    let network = MemoryNetwork::new();
    let [client, server] = pair(&network).await;
    let mut slow = server.queries("slow").unwrap();
    let long_topic = "t".repeat(100_000);
    network.block(server.local_addr(), client.local_addr());
    let request = client.request(server.id(), "slow", "", Duration::from_millis(20));
    assert_eq!(request.await, Err(RequestError::TimedOut));
    network.heal();
    // Each error occurs a different number of times, so that swapped labels are noticed.
    for (times, to, topic, timeout) in [
        (2, server.id(), "unserved", LIMIT),
        (3, NodeId::from(1), "slow", LIMIT),
        (4, server.id(), &long_topic, LIMIT),
    ] {
        for _ in 0..times {
            assert!(client.request(to, topic, "", timeout).await.is_err());
        }
    }
    let expected = "not_sent=4 not_up=3 refused=2 timed_out=1";
    assert_eq!(outcomes(&client), expected);

    let restart = async {
        slow.find(|query| query.payload == "last").await.unwrap();
        server.shutdown();
        server.join().await.unwrap();
        start(&network, 2).await
    };
    let request = client.request(server.id(), "slow", "last", LIMIT);
    let (result, _restarted) = future::zip(request, restart).await;
    assert_eq!(result, Err(RequestError::MemberLost));
    assert_eq!(outcomes(&client), format!("{expected} member_lost=1"));
}

#[tokio::test]
async fn a_request_is_abandoned_only_if_it_is_dropped_while_it_waits() {
    let node = start(&MemoryNetwork::new(), 1).await;
    let _unread = node.queries("slow").unwrap();
    drop(node.request(node.id(), "slow", "never polled", LIMIT));
    // The last one waits for a slot.
    let mut open = Vec::new();
    for _ in 0..=MAX_QUERIES {
        let mut request = Box::pin(node.request(node.id(), "slow", "", LIMIT));
        assert_eq!(future::poll_once(&mut request).await, None);
        open.push(request);
    }
    assert_eq!(outcomes(&node), "");

    // This has failed by the time at which it yields.
    let unknown = node.request(NodeId::from(1), "slow", vec![0; MAX_MAP_VALUE + 1], LIMIT);
    assert_eq!(future::poll_once(unknown).await, None);
    assert_eq!(outcomes(&node), "not_sent=1");

    let short = node.request(node.id(), "slow", "", Duration::from_millis(20));
    assert_eq!(short.await, Err(RequestError::Busy));
    open.truncate(2);
    node.shutdown();
    for request in open {
        assert_matches!(request.await, Err(RequestError::Interrupted(_)));
    }
    let expected = format!(
        "abandoned={} not_sent=1 busy=1 interrupted=2",
        MAX_QUERIES - 1
    );
    assert_eq!(outcomes(&node), expected);
}

#[expect(
    clippy::as_conversions,
    reason = "the counters of `metrics` are integers"
)]
fn export(handle: &Handle) {
    for metric in handle.metric_list() {
        for sample in &metric.samples {
            let name = format!("{}{}", metric.name, sample.suffix);
            if metric.kind == MetricKind::Counter {
                metrics::describe_counter!(name.clone(), metric.help);
                metrics::counter!(name, &sample.labels).absolute(sample.value as u64);
            } else {
                metrics::describe_gauge!(name.clone(), metric.help);
                metrics::gauge!(name, &sample.labels).set(sample.value);
            }
        }
    }
}

/// A recorder that keeps every value and help text.
#[derive(Default)]
struct Registry {
    values: Mutex<BTreeMap<Key, Arc<AtomicU64>>>,
    help: Mutex<BTreeMap<String, String>>,
}

impl Registry {
    fn cell(&self, key: &Key) -> Arc<AtomicU64> {
        Arc::clone(self.values.lock().unwrap().entry(key.clone()).or_default())
    }
}

impl Recorder for Registry {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        let mut all = self.help.lock().unwrap();
        all.insert(name.as_str().to_owned(), help.into_owned());
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.describe_counter(name, unit, help);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.describe_counter(name, unit, help);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.cell(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.cell(key))
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

#[tokio::test]
async fn the_list_feeds_a_registry() {
    let node = start(&MemoryNetwork::new(), 1).await;
    let registry = Registry::default();
    let refused = Key::from_parts("gossip_requests_total", &[("outcome", "refused")]);
    for count in 1..=2 {
        let unserved = node.request(node.id(), "unserved", "", LIMIT);
        assert_eq!(unserved.await, Err(RequestError::Refused));
        metrics::with_local_recorder(&registry, || export(&node));
        assert_eq!(registry.cell(&refused).load(Ordering::Relaxed), count);
    }
    let ready = registry.cell(&Key::from_name("gossip_ready"));
    assert_eq!(f64::from_bits(ready.load(Ordering::Relaxed)), 1.0);
    assert_eq!(registry.values.lock().unwrap().len(), series(&node).len());
    let help = metric(&node, "gossip_ready").help;
    assert_eq!(registry.help.lock().unwrap()["gossip_ready"], help);
}
