//! A subscriber that blocks or uses a handle does not affect a node.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::fmt::Debug;
use std::net::UdpSocket;
use std::sync::{Mutex, OnceLock, mpsc};
use std::thread;
use std::time::Duration;

use gossip_mio::gossip_core::Node;
use gossip_mio::{Config, Handle, Store, restore, spawn};
use tracing::field::Field;
use tracing::{Event, Metadata, Subscriber, span};

const TIMEOUT: Duration = Duration::from_secs(30);

/// More records than the queue holds.
const BAD_DATAGRAMS: u64 = 20_000;

/// The log's output, which blocks while the test holds it.
static OUTPUT: Mutex<()> = Mutex::new(());
static NODE: OnceLock<Handle> = OnceLock::new();

/// Sends the number of dropped records that it is told of.
struct Blocking(mpsc::Sender<String>);

impl Subscriber for Blocking {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn event(&self, event: &Event<'_>) {
        let _output = OUTPUT.lock().unwrap();
        NODE.get().map(|node| node.members());
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if event.metadata().target() == "gossip::log" && field.name() == "records" {
                self.0.send(format!("{value:?}")).unwrap();
            }
        });
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

fn config(name: &str) -> Config {
    let mut config = Config::new(name, "127.0.0.1:0".parse().unwrap());
    config.node.cluster = format!("blocked log of {}", std::process::id());
    config
}

/// Makes the node log on its own thread and on that of its store.
fn work(node: &Handle) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    while node.read(Node::metrics).dropped.length < BAD_DATAGRAMS {
        socket.send_to(&[0], node.local_addr()).unwrap();
    }
    for value in ["1", "2"] {
        node.map().put("key", value).unwrap();
        node.flush(TIMEOUT).unwrap();
        node.wait_replicated(1, TIMEOUT).unwrap();
    }
}

#[test]
fn a_node_works_while_its_log_is_blocked_and_reports_the_dropped_records() {
    let (sender, gaps) = mpsc::channel();
    tracing::subscriber::set_global_default(Blocking(sender)).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let store = Store::open(folder.path().join("node.redb"), Duration::ZERO).unwrap();
    let (node, _) = restore(config("service"), store).unwrap();
    let mut joining = config("peer");
    joining.node.seeds = vec![node.local_addr()];
    let (peer, _) = spawn(joining).unwrap();
    peer.wait_ready(TIMEOUT).unwrap();

    let output = OUTPUT.lock().unwrap();
    let node = NODE.get_or_init(|| node);
    let (sender, done) = mpsc::channel();
    thread::spawn(move || {
        work(node);
        sender.send(())
    });
    done.recv_timeout(4 * TIMEOUT).unwrap();
    drop(output);
    let dropped: u64 = gaps.recv_timeout(TIMEOUT).unwrap().parse().unwrap();
    assert!(dropped > 0);
}
