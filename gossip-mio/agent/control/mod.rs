//! The agent's HTTP/1.1 and JSON API, served on the control socket and read-only over TCP.
//!
//! [`socket`] locates the control socket, and [`tcp`] authorises TCP clients. [`server`] accepts
//! connections within the limits of [`slots`], and a thread of the [`pool`] runs [`exchange`] on
//! each. [`head`], [`body`] and [`response`] implement the message format on a [`connection`].
//! [`router`] maps a request to a response without any I/O, using [`views`], [`map`], [`metrics`]
//! and [`health`]. [`page`] serves the status page. All of them access the node through its
//! [`Handle`], so the node never waits for a client.

mod body;
mod connection;
mod discovery;
mod doctor;
mod exchange;
mod expel;
pub(crate) mod filter;
mod gate;
pub(crate) mod hand_over;
mod head;
pub(crate) mod health;
pub(crate) mod http;
mod import;
mod keys;
mod map;
mod metrics;
mod page;
mod pool;
mod reach;
mod response;
mod rotation;
pub(crate) mod router;
pub(crate) mod routes;
mod rtt;
pub(crate) mod server;
mod slots;
pub(crate) mod socket;
pub(crate) mod tcp;
mod views;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use gossip_mio::{Config, HandOver, Handle, Node};

use self::gate::Gate;
use crate::services::diagnosis::Diagnosis;
use crate::services::journal::Journal;
use crate::services::peers::Peers;
use crate::services::reload::Reload;

/// The state shared by all requests: the node's handle and its configuration at startup.
#[derive(Debug)]
pub(crate) struct Control {
    handle: Handle,
    peers: Arc<Peers>,
    journal: Arc<Journal>,
    diagnosis: Arc<Diagnosis>,
    config: Config,
    encrypts: bool,
    started: Instant,
    /// The id of the latest query.
    queries: AtomicU64,
    /// Held while an expensive response is computed, so that only one is computed at a time.
    gate: Gate,
    /// Held during an import.
    importing: Mutex<()>,
    /// The address of the TCP listener.
    http: Option<SocketAddr>,
    /// Reloads the configuration file.
    reload: Option<Arc<Reload>>,
    /// Whether the agent removes its store after leaving.
    forgets: AtomicBool,
}

impl Control {
    pub(crate) fn new(
        handle: Handle,
        peers: Arc<Peers>,
        journal: Arc<Journal>,
        diagnosis: Arc<Diagnosis>,
        mut config: Config,
    ) -> Self {
        let encrypts = !config.node.keys.is_empty();
        // Drop the keys, so that no response can leak them.
        config.node.keys.clear();
        Self {
            handle,
            peers,
            journal,
            diagnosis,
            config,
            encrypts,
            started: Instant::now(),
            queries: AtomicU64::new(0),
            gate: Gate::default(),
            importing: Mutex::new(()),
            http: None,
            reload: None,
            forgets: AtomicBool::new(false),
        }
    }

    /// Whether the agent removes its store after leaving. It keeps data that it could not hand over.
    pub(crate) fn forgets(&self) -> bool {
        let outcome = self.handle.read(Node::hand_over);
        self.forgets.load(Ordering::Relaxed) && !matches!(outcome, Some(HandOver::Incomplete(_)))
    }

    pub(crate) fn reloading(self, reload: Arc<Reload>) -> Self {
        Self {
            reload: Some(reload),
            ..self
        }
    }
}
