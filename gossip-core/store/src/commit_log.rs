//! The log records of a store file.

use std::path::{Path, PathBuf};
use std::time::Instant;

use gossip_core::logging::{Logger, escape, log, log_limited};

/// Logs the outcome of each commit, and every disk error. Errors that can repeat are rate-limited.
#[derive(Debug)]
pub(crate) struct CommitLog {
    logger: Logger,
    path: PathBuf,
    origin: Instant,
    /// The number of consecutive failed commits.
    failures: u64,
}

impl CommitLog {
    pub(crate) fn new(path: &Path) -> Self {
        Self {
            logger: Logger::default(),
            path: path.to_owned(),
            origin: Instant::now(),
            failures: 0,
        }
    }

    fn now(&self) -> gossip_core::Instant {
        gossip_core::Instant::from_origin(self.origin.elapsed())
    }

    /// Makes later records name the node, and go where its own go.
    #[cfg(feature = "tracing")]
    pub(crate) fn identify(&mut self, node: Option<&Logger>) {
        if let (None, Some(node)) = (self.logger.node(), node) {
            self.logger = node.sibling();
        }
    }

    /// Logs an attempt to commit the batches up to number `batch`.
    pub(crate) fn on_commit(&mut self, batch: u64, result: &Result<(), redb::Error>) {
        let now = self.now();
        let (logger, path) = (&mut self.logger, &self.path);
        logger.flush(now);
        match (result, std::mem::take(&mut self.failures)) {
            (Ok(()), 0) => log!(trace, logger, "store", "committed", path = ?path, batch = batch),
            (Ok(()), failures) => {
                log_limited!(info, logger, now, "store", "commits succeed again" as reported,
                    path = ?path, failures = failures);
            }
            (Err(error), failures) => {
                self.failures = failures + 1;
                log_limited!(error, logger, now, "store",
                    "commit failed; writes are not durable" as reported,
                    path = ?path, error = escape(&error.to_string()));
            }
        }
    }

    /// Logs a failed frame or sync that did not fail its commit.
    pub(crate) fn on_hidden_error(&mut self, error: &str) {
        let now = self.now();
        log_limited!(warn, self.logger, now, "store", "a disk write failed; no data was lost",
            path = ?self.path, error = escape(error));
    }

    pub(crate) fn on_failed_compaction(&mut self, error: &redb::Error) {
        let now = self.now();
        log_limited!(warn, self.logger, now, "store", "compaction failed",
            path = ?self.path, error = escape(&error.to_string()));
    }

    pub(crate) fn on_removed(&self) {
        log!(error, self.logger, "store", "the store file was removed or replaced while in use",
            path = ?self.path);
    }

    pub(crate) fn on_failed_closing(&self, error: &redb::Error) {
        log!(warn, self.logger, "store", "the journal was not emptied",
            path = ?self.path, error = escape(&error.to_string()));
    }
}
