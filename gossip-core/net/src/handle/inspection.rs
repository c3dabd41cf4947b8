//! The handle methods for monitoring and for direct access to the node.

use std::time::Duration;

use gossip_core::{Command, CommandError, Key, Metrics, Node};

use super::Handle;
use crate::host::waiters::Interest;
use crate::host::waits::Waiter;
use crate::metrics::exposition;
use crate::{Durations, Faults, Subscription, TransportStats};

/// # Monitoring
///
/// Serve [`prometheus`](Self::prometheus) on your metrics route.
impl Handle {
    /// The metrics of the node, its event loop, its transport and TLS, in the Prometheus text
    /// format 0.0.4. Their names are those of the agent, so its alerts and dashboard apply.
    ///
    /// It visits every member and calls [`Handle::transport_stats`], so call it once per scrape.
    #[must_use]
    #[doc(alias = "metrics_text", alias = "exposition")]
    pub fn prometheus(&self) -> String {
        exposition(&self.metric_list())
    }

    /// The metrics of [`Handle::prometheus`] as data, for a registry such as the `metrics` crate,
    /// `prometheus-client` or OpenTelemetry. Each name occurs once.
    ///
    /// It visits every member and calls [`Handle::transport_stats`], so call it once per scrape.
    #[must_use]
    pub fn metric_list(&self) -> Vec<crate::Metric> {
        self.collect_metrics()
    }

    /// The node's counters and gauges.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        self.read(Node::metrics)
    }

    /// The non-fatal failures of the socket, name resolution and the store so far.
    #[must_use]
    pub fn faults(&self) -> Faults {
        self.owner.lock().faults.clone()
    }

    /// The state and the counters of the transport. On Linux this reads the system's table of
    /// UDP sockets, so call it at the pace of a metrics scrape.
    #[must_use]
    pub fn transport_stats(&self) -> TransportStats {
        let mut stats = TransportStats::default();
        let monitor = self.owner.lock().network.monitor();
        if let Some(monitor) = monitor {
            monitor.report(&mut stats);
        }
        stats
    }

    /// The time since the node's event loop last ran, for liveness checks.
    ///
    /// The loop runs at least once per gossip interval, even when idle. After many intervals it
    /// is hung or starved of CPU time, and the process should be restarted.
    #[must_use]
    pub fn last_turn(&self) -> Duration {
        let state = self.owner.lock();
        state.now() - state.last_turn
    }

    /// A histogram of how late the event loop has handled its timers since the node started.
    ///
    /// Lag comes from an overloaded machine or executor, or from a slow closure passed to
    /// [`Handle::read`]. At half an interval or more, peers occasionally suspect the node.
    #[must_use]
    pub fn lag(&self) -> Durations {
        self.owner.lock().lag
    }

    /// A histogram of the time from a change in the member table until an exchange found a peer
    /// with the same table. Changes between two such exchanges count once, from the first.
    #[must_use]
    pub fn convergence(&self) -> Durations {
        self.owner.lock().convergence.times()
    }

    /// The time since an exchange last found a peer with the same member table, or zero while
    /// the node knows no other live member.
    ///
    /// In an idle cluster this is one or two intervals. Beyond ten, the node has diverged from
    /// its peers: they cannot reach each other, or one side rejects the other's updates.
    #[must_use]
    pub fn unsettled(&self) -> Duration {
        let state = self.owner.lock();
        state.convergence.unsettled(state.now())
    }
}

/// # Events, commands and views
///
/// For whatever has no method of its own. Prefer a watch to events if you follow state.
impl Handle {
    /// Adds an independent consumer of the events that the node emits from now on.
    ///
    /// Each subscription has its own queue of `event_queue` events and 16 MiB of payload. If
    /// it overflows, only this subscription receives `Event::Lagged` or `Event::MapLagged`.
    /// The node's own [`Events`](crate::Events) may be left unread or dropped.
    ///
    /// [`Handle::watch_map`] applies to subscriptions too. They receive neither the events
    /// that [`Handle::query`] and [`Handle::queries`] consume, nor direct messages and their
    /// outcomes, which must not be lost to an overflow.
    ///
    /// From its first read, a subscription also receives the queries of topics that have no
    /// receiver, as `Events` do. Answer each one, or it times out.
    #[must_use]
    pub fn subscribe(&self) -> Subscription {
        let waiter = Waiter::new(&self.owner, Interest::Item);
        let state = &mut *self.owner.lock();
        state.router.subscribe(&mut state.node, waiter.id(), None);
        Subscription(waiter)
    }

    /// Limits map events to keys that start with one of `prefixes`. See
    /// [`Command::WatchMap`].
    ///
    /// This is only a filter. To follow keys, use
    /// [`map().watch_prefix`](crate::MapView::watch_prefix).
    ///
    /// # Errors
    /// [`CommandError::TooManyWatched`], or as
    /// [`Handle::command`].
    pub fn watch_map(&self, prefixes: Vec<Key>) -> Result<(), CommandError> {
        self.command(Command::WatchMap { prefixes })
    }

    /// Applies a command and wakes the node to send the result. Never waits for the network.
    ///
    /// # Errors
    /// As [`Node::handle_command`], or
    /// [`CommandError::Stopped`] if the node has stopped.
    pub fn command(&self, command: Command) -> Result<(), CommandError> {
        self.owner.command(command)
    }

    /// Calls `view` with the node's current state, or with its final state if it has stopped.
    ///
    /// The node is locked during the call, so copy what you need and return.
    ///
    /// Calls from several threads run one at a time. Reads of the shared map, through
    /// [`Handle::map`] or with a `Key`, run in parallel.
    ///
    /// # Panics
    /// If `view` uses this node other than through its argument, [`Handle::id`] and
    /// [`Handle::name`]. The node keeps running. If `view` answers a [`Request`](crate::Request), or
    /// drops a receiver or a watch, that takes effect once it has returned.
    pub fn read<R>(&self, view: impl FnOnce(&Node) -> R) -> R {
        self.owner.read(view)
    }
}
