//! What a running agent is asked, over HTTP/1.1 and JSON: at its control socket, or only to read over TCP.
//!
//! [`socket`] says where the socket is, and [`tcp`] who may read over TCP. [`server`] hears those who connect, and [`http`]
//! reads what they send. [`router`] turns a request into an answer and needs no socket for it; [`views`], [`metrics`] and
//! [`health`] say what an answer shows. [`page`] shows it to people. The [`journal`] keeps what has happened lately, and has [`propagation`] measure it. All of them look at the node through
//! its [`Handle`], so the node waits for nobody.

mod doctor;
mod expel;
pub(crate) mod health;
pub(crate) mod http;
pub(crate) mod journal;
mod keys;
mod metrics;
mod page;
mod propagation;
mod reach;
pub(crate) mod router;
pub(crate) mod routes;
pub(crate) mod server;
pub(crate) mod socket;
pub(crate) mod tcp;
mod views;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Instant, SystemTime};

use gossip_mio::{Config, Handle};
use journal::Journal;
use serde_json::{Value, json};

use crate::peers::Peers;
use crate::reload::Reload;
use crate::report::wall;

/// The node that answers, and what was said of it at its start.
#[derive(Debug)]
pub(crate) struct Control {
    handle: Handle,
    peers: Arc<Peers>,
    journal: Arc<Journal>,
    config: Config,
    encrypts: bool,
    started: Instant,
    /// The number of the latest query.
    queries: AtomicU64,
    /// Whoever holds it works out an answer.
    turn: Mutex<()>,
    /// Where it can be read over TCP.
    http: Option<SocketAddr>,
    /// Reads the agent's file again.
    reload: Option<Arc<Reload>>,
    /// Whether the agent removes what it keeps on disk once it has left.
    forgets: AtomicBool,
}

impl Control {
    pub(crate) fn new(
        handle: Handle,
        peers: Arc<Peers>,
        journal: Arc<Journal>,
        mut config: Config,
    ) -> Self {
        let encrypts = !config.node.keys.is_empty();
        // Nobody can show what is not there.
        config.node.keys.clear();
        Self {
            handle,
            peers,
            journal,
            config,
            encrypts,
            started: Instant::now(),
            queries: AtomicU64::new(0),
            turn: Mutex::new(()),
            http: None,
            reload: None,
            forgets: AtomicBool::new(false),
        }
    }

    /// Whether the agent removes what it keeps on disk once it has left.
    pub(crate) fn forgets(&self) -> bool {
        self.forgets.load(Ordering::Relaxed)
    }

    pub(crate) fn reloading(self, reload: Arc<Reload>) -> Self {
        Self {
            reload: Some(reload),
            ..self
        }
    }
}

/// An object of an answer: each begins with the wall time.
pub(crate) fn timed(fields: Value) -> Value {
    joined(json!({ "time": wall(SystemTime::now()) }), fields)
}

/// An object with the fields of both.
fn joined(first: Value, second: Value) -> Value {
    let objects = [first, second].into_iter();
    let fields = objects.filter_map(|one| match one {
        Value::Object(fields) => Some(fields),
        _ => None,
    });
    Value::Object(fields.flatten().collect())
}
