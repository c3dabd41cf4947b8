//! The ways in which the agent ends: signals, and the deadline after its node has stopped.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use std::{fs, process, thread};

use gossip_mio::{HandOver, Handle, Node};

use super::threads::detach;
use crate::base::failure::Failure;
use crate::output::log;
use crate::output::report::print_diagnostic;
use crate::platform::{Signal, signals::Signals};

/// How long the agent waits for event handlers and clients after its node has stopped.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Shutdown signals within this time count as one, so that a duplicate does not cut a graceful
/// leave short. Also how long the agent waits for event handlers before it exits.
pub(super) const SHUTDOWN_GRACE: Duration = Duration::from_millis(500);

/// How long a forced exit waits for the readers of the log.
const FORCED_FLUSH_TIMEOUT: Duration = Duration::from_millis(50);

/// What an exit must take care of. It is filled in as the agent starts.
#[derive(Default)]
pub(super) struct Shutdown {
    node: OnceLock<Handle>,
    /// The control socket's file, which every exit path must remove.
    socket: OnceLock<PathBuf>,
    /// Whether the main thread has a result, and so decides the exit code.
    has_finished: AtomicBool,
}

impl Shutdown {
    /// Leaves the cluster on the first SIGINT or SIGTERM, and exits on the second. Until there is a
    /// node, the first exits, because reading a file or opening a store can take any time.
    pub(super) fn listen() -> Result<Arc<Self>, Failure> {
        let shutdown = Arc::new(Self::default());
        let (this, mut first) = (Arc::clone(&shutdown), None::<Instant>);
        on_signal(move || match (this.node.get(), first) {
            (None, _) if this.has_finished.load(Ordering::Relaxed) => {}
            (None, _) => {
                print_diagnostic("stopped", "received a signal during startup");
                this.exit(0, log::FLUSH_TIMEOUT);
            }
            (Some(node), None) => {
                first = Some(Instant::now());
                // This fails if the node is already leaving.
                let _ = node.leave();
            }
            // Tools such as `timeout` signal both the process and its group.
            (Some(_), Some(first)) if first.elapsed() < SHUTDOWN_GRACE => {}
            (Some(_), Some(_)) => this.exit(130, FORCED_FLUSH_TIMEOUT),
        })?;
        Ok(shutdown)
    }

    pub(super) fn set_socket(&self, path: PathBuf) {
        self.socket.get_or_init(|| path);
    }

    pub(super) fn set_node(&self, handle: Handle) {
        self.node.get_or_init(|| handle);
    }

    /// Exits the process `EXIT_TIMEOUT` after the node stops, even if the main thread is stuck.
    pub(super) fn exit_after_node(
        self: Arc<Self>,
        handle: Handle,
        forget: impl FnOnce() -> Result<(), Failure> + Send + 'static,
    ) -> Result<(), Failure> {
        detach("end", move || {
            let is_unclean = handle.join().is_err()
                || handle.faults().store.is_some()
                || matches!(handle.read(Node::hand_over), Some(HandOver::Incomplete(_)));
            thread::sleep(EXIT_TIMEOUT);
            if !self.has_finished.load(Ordering::Relaxed) {
                let has_failed = forget().is_err() || is_unclean;
                self.exit(i32::from(has_failed), log::FLUSH_TIMEOUT);
            }
        })
    }

    /// Cleans up before the main thread returns.
    pub(super) fn finish(&self) {
        self.has_finished.store(true, Ordering::Relaxed);
        self.remove_socket();
        log::end();
    }

    fn exit(&self, code: i32, flush_timeout: Duration) -> ! {
        // The main thread may still be starting, and create the socket during the flush.
        log::flush(flush_timeout);
        if !self.has_finished.load(Ordering::Relaxed) {
            self.remove_socket();
        }
        // A node that still runs would otherwise make a short leave, which delays a forced exit.
        if let Some(node) = self.node.get() {
            node.shutdown();
        }
        process::exit(code)
    }

    fn remove_socket(&self) {
        if let Some(path) = self.socket.get() {
            // It may already be gone.
            let _ = fs::remove_file(path);
        }
    }
}

fn on_signal(mut act: impl FnMut() + Send + 'static) -> Result<(), Failure> {
    let mut signals = Signals::new(&[Signal::Stop])
        .map_err(|e| Failure::Runtime(format!("cannot listen for signals: {e}")))?;
    detach("signals", move || signals.forever().for_each(|_| act()))
}
