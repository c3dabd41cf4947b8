//! Passes the log records of running nodes to the `tracing` subscriber, on a thread of their own.
//!
//! A subscriber may block on its output, or use a handle. It must therefore run neither under a
//! node's lock nor on a thread that sends heartbeats.

#[cfg(feature = "tracing")]
pub mod queue;
#[cfg(feature = "tracing")]
mod thread;

use std::time::Duration;

use gossip_core::logging::Logger;

/// A logger whose records go through the queue.
pub(crate) fn queued_logger(node: &str) -> Logger {
    let mut logger = Logger::new(node);
    use_queue(&mut logger);
    logger
}

/// Makes a logger's records go through the queue.
#[cfg(feature = "tracing")]
pub(crate) fn use_queue(logger: &mut Logger) {
    logger.set_sink(thread::push);
}

#[cfg(not(feature = "tracing"))]
pub(crate) const fn use_queue(_: &mut Logger) {}

/// Waits at most `timeout` until the subscriber has got the queued records.
#[cfg(feature = "tracing")]
pub fn flush(timeout: Duration) {
    if let Some(queue) = thread::QUEUE.get() {
        queue.flush(timeout);
    }
}

/// Does nothing without the `tracing` feature.
#[cfg(not(feature = "tracing"))]
pub const fn flush(_timeout: Duration) {}
