//! The routes of the agent's JSON API.
//!
//! [`router`] maps a request to a response, using [`views`], [`map`], [`metrics`], [`health`] and
//! the other modules. None of them reads or writes a client's connection, so tests call them
//! directly. They access the node through its [`Handle`], so the node never waits for a client.

mod discovery;
mod doctor;
mod entry_line;
mod events;
mod expel;
mod fields;
pub(crate) mod filter;
mod gate;
pub(crate) mod hand_over;
pub(crate) mod health;
pub(crate) mod import;
mod keys;
pub(crate) mod listing;
mod map;
pub(crate) mod map_watch;
mod member_state;
mod metrics;
mod reach;
mod rotation;
pub(crate) mod router;
mod rtt;
mod seeds;
mod state_use;
pub(crate) mod state_watch;
mod status;
mod unsynced;
mod views;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use gossip_mio::{Config, HandOver, Handle, Node};

use self::gate::Gate;
use self::state_use::StateUse;
use crate::http::backlog::Backlog;
use crate::services::diagnosis::Diagnosis;
use crate::services::journal::Journal;
use crate::services::peers::Peers;
use crate::services::reload::Reload;

/// The state shared by all requests: the node's handle and its configuration at startup.
#[derive(Debug)]
pub(crate) struct Control {
    handle: Handle,
    peers: Arc<Peers>,
    pub(crate) journal: Arc<Journal>,
    diagnosis: Arc<Diagnosis>,
    config: Config,
    encrypts: bool,
    started: Instant,
    /// The id of the latest query.
    queries: AtomicU64,
    /// Held while an expensive response is computed, so that only one is computed at a time. Its
    /// holder must not wait for the disk or the network.
    pub(crate) gate: Arc<Gate>,
    pub(crate) backlog: Arc<Backlog>,
    renderer: state_watch::Renderer,
    /// Held during an import.
    importing: Mutex<()>,
    /// The address of the TCP listener.
    pub(crate) http: Option<SocketAddr>,
    /// Reloads the configuration file.
    reload: Option<Arc<Reload>>,
    /// Whether a leave request has asked for the removal of the store.
    is_asked_to_forget: AtomicBool,
    store_file: Option<PathBuf>,
    state_use: StateUse,
    shared_values: map_watch::SharedValues,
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
            gate: Arc::default(),
            backlog: Arc::default(),
            renderer: state_watch::Renderer::default(),
            importing: Mutex::new(()),
            http: None,
            reload: None,
            is_asked_to_forget: AtomicBool::new(false),
            store_file: None,
            state_use: StateUse::default(),
            shared_values: map_watch::SharedValues::default(),
        }
    }

    /// Whether the agent removes its store after leaving. Only a confirmation shows that another
    /// copy exists: a node that finds no peer, or stops before its hand-over ends, may hold the last.
    pub(crate) fn will_remove_store(&self) -> bool {
        self.is_asked_to_forget() && self.handle.read(Node::hand_over) == Some(HandOver::Complete)
    }

    pub(crate) fn is_asked_to_forget(&self) -> bool {
        self.is_asked_to_forget.load(Ordering::Relaxed)
    }

    pub(crate) fn with_store_file(self, store_file: Option<PathBuf>) -> Self {
        Self { store_file, ..self }
    }

    pub(crate) fn reloading(self, reload: Arc<Reload>) -> Self {
        self.diagnosis.observe_handlers(reload.handlers());
        Self {
            reload: Some(reload),
            ..self
        }
    }
}
