//! The log records of the writer thread.

use std::path::Path;
use std::time::Instant;

use gossip_core::Name;
use gossip_core::logging::{Logger, escape, log, log_limited};

/// Logs the outcome of each commit.
#[derive(Debug)]
pub(crate) struct CommitLog {
    logger: Logger,
    origin: Instant,
    /// The number of consecutive failed commits.
    failures: u64,
}

impl CommitLog {
    pub(crate) fn new() -> Self {
        Self {
            logger: Logger::default(),
            origin: Instant::now(),
            failures: 0,
        }
    }

    /// Logs an attempt to commit the batches up to number `batch`.
    pub(crate) fn on_commit(
        &mut self,
        node: Option<&Name>,
        path: &Path,
        batch: u64,
        result: &Result<(), redb::Error>,
    ) {
        if let (None, Some(node)) = (self.logger.node(), node) {
            self.logger = Logger::new(node.as_str());
        }
        let now = gossip_core::Instant::from_origin(self.origin.elapsed());
        let logger = &mut self.logger;
        logger.flush(now);
        match (result, std::mem::take(&mut self.failures)) {
            (Ok(()), 0) => log!(trace, logger, "store", "committed", path = ?path, batch = batch),
            (Ok(()), failures) => {
                log_limited!(info, logger, now, "store", "commits succeed again",
                    path = ?path, failures = failures);
            }
            (Err(error), failures) => {
                self.failures = failures + 1;
                log_limited!(error, logger, now, "store", "commit failed; writes are not durable",
                    path = ?path, error = escape(&error.to_string()));
            }
        }
    }
}
