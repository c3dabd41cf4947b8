//! A node behind a lock, with its consumers and waiters.
//!
//! [`start`] puts a node behind a lock and returns the three parts that use it:
//!
//! - an [`Owner`], on which `Handle` is built;
//! - an [`EventStream`], which `Events` wraps;
//! - a [`Driver`], which a [`Pump`](turn::pump::Pump) connects to a transport for the adapter's event loop.
//!
//! A [`SharedPump`](turn::departure::SharedPump) and its `Takeover` complete the leave of a node that is dropped.
//!
//! Nothing here opens a socket or starts a thread, and the caller supplies the [`Clock`], the
//! [`Network`] and the [`Storage`]. Every wait, including the event loop's, registers a `Waker`.

pub(crate) mod cluster_waits;
pub(crate) mod coalescing;
pub(crate) mod convergence;
pub(crate) mod gate;
pub(crate) mod hand_over;
pub(crate) mod leases;
pub(crate) mod lock;
pub(crate) mod member_views;
pub(crate) mod owner;
pub(crate) mod park;
pub(crate) mod platform;
pub(crate) mod requests;
pub(crate) mod state;
pub(crate) mod state_watchers;
#[cfg(feature = "store")]
mod store;
pub(crate) mod threads;
pub(crate) mod time_slice;
pub(crate) mod turn;
pub(crate) mod waiters;
pub(crate) mod waits;

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use gossip_core::hosting::{HostedLifecycle, HostedMap};
use gossip_core::{Command, CommandError, Key, Node};
use owner::Owner;
use platform::{Network, Storage};
use requests::offers;
use requests::router::Router;
use state::{Host, NodeClock};
use turn::driver::Driver;
use waits::EventStream;

use crate::api::clock::Clock;
use crate::config::settings::{Config, SpawnError};

/// Creates the node for a socket bound to `local`, restoring it from `store` if there is one.
///
/// # Errors
/// As [`Config::node`] and [`Config::restore`].
pub(crate) fn start(
    config: &Config,
    local: SocketAddr,
    random: [u8; 32],
    clock: Arc<dyn Clock>,
    network: Box<dyn Network>,
    mut store: Option<Box<dyn Storage>>,
) -> Result<(Owner, EventStream, Driver), SpawnError> {
    // Restoring takes time, and the node's origin must be the moment at which `wall` was read.
    let (origin, wall) = (clock.now(), clock.wall().into());
    let mut node = match &mut store {
        Some(store) => config.restore(local, random, wall, store.drain_records())?,
        None => config.node(local, random, wall)?,
    };
    let (clock, router) = (
        NodeClock {
            source: clock,
            origin,
        },
        Router::new(&random),
    );
    offers::withdraw_restored(&mut node);
    let host = Host::new(node, network, store.map(Arc::from), local, clock, router);
    let owner = Owner::new(host.clone());
    Ok((owner.clone(), EventStream::new(owner), Driver::new(host)))
}

/// The operations that handles and their views share.
impl Host {
    /// Applies a command and wakes the event loop.
    ///
    /// # Errors
    /// As [`Node::handle_command`], or [`CommandError::Stopped`].
    pub(crate) fn command(&self, command: Command) -> Result<(), CommandError> {
        offers::check_command(&command)?;
        let is_answer = matches!(command, Command::Answer { .. });
        self.lock().command(command)?;
        if is_answer {
            self.request_counts.on_served();
        }
        Ok(())
    }

    /// Applies the map write that `build` derives from the node, if any. The node and its clocks do
    /// not change in between.
    ///
    /// # Errors
    /// As [`Handle::command`](crate::Handle::command).
    pub fn write_with(
        &self,
        build: impl FnOnce(&Node) -> Option<Command>,
    ) -> Result<(), CommandError> {
        let mut state = self.lock();
        if !state.is_running() {
            return Err(CommandError::Stopped);
        }
        let now = state.now();
        state.update_wall_clock(now);
        state.node.set_time(now);
        build(&state.node).map_or(Ok(()), |command| state.command_at(now, command))
    }

    /// Deletes a map key, and returns whether the node held a value for it.
    ///
    /// # Errors
    /// As [`Handle::command`](crate::Handle::command).
    pub(crate) fn delete(&self, key: Key) -> Result<bool, CommandError> {
        let mut state = self.lock();
        let existed = state.node.holds_value(&key);
        state.command(Command::Delete { key })?;
        Ok(existed)
    }

    /// Calls `view` with the node locked and its time updated, which waits for map reads.
    pub(crate) fn read<R>(&self, view: impl FnOnce(&Node) -> R) -> R {
        let mut state = self.lock();
        if state.is_running() {
            let now = state.now();
            match state.node.next_expiry_check() {
                // The event loop is late, so this read runs the timer that hides expired values.
                Some(due) if due <= now => state.node.handle_timeout(now),
                // Views such as phi depend on the time.
                _ => state.node.set_time(now),
            }
        }
        // A view cannot change the node, so its panic affects only its caller.
        let result = threads::in_view(|| catch_unwind(AssertUnwindSafe(|| view(&state.node))));
        drop(state);
        threads::run_deferred();
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }

    /// Calls `view` in parallel with other such calls. Writers wait until it returns.
    ///
    /// The node's time may be stale, so `view` must read nothing that depends on it, such as phi.
    pub(crate) fn read_map<R>(&self, view: impl FnOnce(&Node) -> R) -> R {
        let lease = self.lease();
        if let Some(node) = lease.as_deref()
            && node.next_expiry_check().is_none_or(|due| self.now() < due)
        {
            return view(node);
        }
        drop(lease);
        self.read(view)
    }

    /// The time until the value of a map key expires.
    #[must_use]
    pub(crate) fn ttl(&self, key: &Key) -> Option<Duration> {
        self.read_map(|node| {
            let expires_at = node.get(key)?.expires_at?.as_millis();
            let left = expires_at.saturating_sub(node.expiry_time_at(self.now()).as_millis());
            Some(Duration::from_millis(left))
        })
    }

    /// The node's clocks.
    #[must_use]
    pub(crate) fn clock(&self) -> &dyn Clock {
        &*self.clock.source
    }

    /// Whether the node accepts commands.
    #[must_use]
    pub(crate) fn is_running(&self) -> bool {
        self.lock().is_running()
    }

    /// Queues all unsaved changes. Returns the store and the batch number to wait for, or `None` if
    /// there is no open store.
    #[must_use]
    pub fn begin_flush(&self) -> Option<(Arc<dyn Storage>, u64)> {
        let mut state = self.lock();
        let store = state.store.clone()?;
        let batch = store.catch_up(&mut state.node);
        Some((store, batch))
    }
}
