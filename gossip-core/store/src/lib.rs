//! Persistent storage for a gossip node, in a single file.
//!
//! A [`Store`] takes a node's batches ([`Node::poll_store`](gossip_core::Node::poll_store)) and
//! commits them on a background thread. The node never blocks on the disk: a slow disk only delays
//! the moment at which a write becomes durable. Batches that arrive during a commit are merged into
//! the next one. A small commit costs one page and one sync, in a journal inside the file.
//!
//! `gossip-mio` and `gossip-async-std` use this crate behind their `store` feature. With a custom
//! event loop:
//!
//! ```
//! use std::time::Duration;
//! use gossip_core::{Command, Config, Identity, Instant, Key, Node, UnixTime, Value};
//! use gossip_store::Store;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let path = folder.path().join("node.redb");
//! let mut store = Store::open(&path, Duration::ZERO)?;
//! let identity = Identity::new("a", "10.0.0.1:7946".parse()?)?;
//! let wall = UnixTime::from_millis(1_767_225_600_000);
//! let records = store.drain_records();
//! let mut node = Node::restore(Config::lan(), identity, [1; 32], Instant::ORIGIN, wall, records)?;
//!
//! let put = Command::put(Key::new("color")?, Value::new("blue")?);
//! node.handle_command(Instant::ORIGIN, put)?;
//! store.follow(&mut node); // after each input
//! store.wait(store.catch_up(&mut node), Duration::from_secs(5))?; // to wait for durability
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! - The file holds a prefix of the batches, and each batch is atomic.
//! - A batch is *acknowledged* once [`Store::wait`] or [`Store::poll_durable`] reports it. After a
//!   crash or power loss at any point, including creation and compaction, the store opens with
//!   every acknowledged batch. That also holds after failed syncs. It assumes that the disk honours
//!   a successful `fsync`, and that a torn write damages no byte that it does not change.
//! - Corruption that affects an acknowledged batch is reported as [`OpenError::Damaged`], never
//!   rolled back silently. A missing or empty file, or an intact older copy, cannot be detected.
//!   Neither can some damage to the latest page of the journal, in a store that was not closed.
//! - Deleting keys frees disk space, even if the disk is full. For that, an open store holds a
//!   reserve in an unnamed file in its directory: up to 1,280 bytes per key, and up to 7 MiB more.
//! - The memory of pending batches is proportional to the node's state.
//!
//! The manual (`docs/guarantees.md`, under Durability) lists what survives each kind of restart.
//!
//! # Features
//!
//! - `tracing`: logs disk errors under the target `gossip::store`.
//! - `unstable`: internals for fuzzing, exempt from the compatibility promise.

mod backend;
mod bulk;
mod commit_log;
mod creation;
mod database;
mod error;
mod fence;
mod file;
mod journal;
mod loaded;
mod medium;
mod overlay;
mod reserve;
mod size;
mod space;
mod writer;

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

pub use error::{NotStored, OpenError};
use file::File;
pub use gossip_core::CloseError;
use gossip_core::{Node, StoreBatch};
#[cfg(feature = "unstable")]
#[doc(hidden)]
pub use journal::fuzz;
pub use loaded::Inspection;
use loaded::Loaded;
use writer::Writer;

/// A key and its value.
type Record = (Vec<u8>, Vec<u8>);

/// The upper limit of the time between two batches, so that adding it to an `Instant` cannot
/// overflow.
const MAX_PACE: Duration = Duration::from_hours(100 * 365 * 24);

/// A node's store file and its writer thread. Dropping the store [closes](Self::close) it.
#[derive(Debug)]
pub struct Store {
    /// The minimum time between two batches taken by [`follow`](Store::follow).
    pace: Duration,
    due: Mutex<Instant>,
    has_urgent_commits: bool,
    records: Loaded,
    writer: Arc<Writer>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Store {
    /// Opens or creates a store, verifies its checksums, and locks it exclusively. Missing parent
    /// directories are created.
    ///
    /// [`follow`](Self::follow) polls the node at most once per `pace`, or on every call if `pace`
    /// is [`Duration::ZERO`]. A longer pace saves CPU and I/O, because only the last of several
    /// writes to a key is stored, but a crash loses up to `pace` of unacknowledged writes.
    ///
    /// # Errors
    /// Fails if the file is locked, damaged or inaccessible.
    pub fn open(path: impl AsRef<Path>, pace: Duration) -> Result<Self, OpenError> {
        let (file, records) = File::open(path.as_ref())?;
        let writer = Arc::new(Writer::default());
        let shared = Arc::clone(&writer);
        let thread = thread::Builder::new()
            .name("gossip-store".to_owned())
            .spawn(move || shared.run(file))
            .map_err(|source| OpenError::System {
                path: path.as_ref().to_owned(),
                source,
            })?;
        Ok(Self {
            pace: pace.min(MAX_PACE),
            due: Mutex::new(Instant::now()),
            has_urgent_commits: false,
            records,
            writer,
            thread: Mutex::new(Some(thread)),
        })
    }

    /// Makes [`follow`](Self::follow) ignore the pace while storing
    /// [is urgent](Node::is_store_urgent), for example while a leaving peer hands over its data.
    #[must_use]
    pub const fn with_urgent_commits(mut self) -> Self {
        self.has_urgent_commits = true;
        self
    }

    /// Verifies a store and returns its records, without writing to the file.
    ///
    /// The result is what [`open`](Self::open) would load, also after a crash. Read permission is
    /// enough, so this works on a read-only backup.
    ///
    /// # Errors
    /// Fails if the file is missing, open for writing, damaged or inaccessible.
    #[expect(clippy::type_complexity, reason = "the same type as `take_records`")]
    pub fn read(path: impl AsRef<Path>) -> Result<Vec<(Vec<u8>, Vec<u8>)>, OpenError> {
        Ok(Self::inspect(path)?.records)
    }

    /// As [`read`](Self::read), but also reports whether the store was closed.
    ///
    /// # Errors
    /// Fails if the file is missing, open for writing, damaged or inaccessible.
    pub fn inspect(path: impl AsRef<Path>) -> Result<Inspection, OpenError> {
        let scanned = Self::scan(path)?;
        Ok(Inspection {
            records: scanned.records.collect(),
            has_open_journal: scanned.has_open_journal,
        })
    }

    /// As [`inspect`](Self::inspect), but frees the records as they are read, like
    /// [`drain_records`](Self::drain_records). They are sorted by key.
    ///
    /// # Errors
    /// Fails if the file is missing, open for writing, damaged or inaccessible.
    pub fn scan<P: AsRef<Path>>(
        path: P,
    ) -> Result<Inspection<impl Iterator<Item = Record> + use<P>>, OpenError> {
        file::inspect(path.as_ref())
    }

    /// Durably deletes a store file without looking at its contents, so it may be damaged.
    ///
    /// # Errors
    /// Fails if the file is missing, in use or inaccessible.
    pub fn remove(path: impl AsRef<Path>) -> Result<(), OpenError> {
        file::remove(path.as_ref())
    }

    /// Takes the records loaded at opening, for [`Node::restore`](gossip_core::Node::restore).
    /// Later calls return an empty vector.
    pub fn take_records(&mut self) -> Vec<(Vec<u8>, Vec<u8>)> {
        self.drain_records().collect()
    }

    /// As [`take_records`](Self::take_records), but frees the records as they are read, which
    /// lowers the peak memory of a restart.
    pub fn drain_records(&mut self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> + use<> {
        std::mem::take(&mut self.records).into_records()
    }

    /// Queues the node's pending changes if the `pace` given to `open` has passed since the last
    /// batch. Otherwise returns the time left: call again after that time or after the next input,
    /// whichever comes first.
    ///
    /// Call [`catch_up`](Self::catch_up) before closing the store, to queue the remaining changes.
    pub fn follow(&self, node: &mut Node) -> Option<Duration> {
        if self.pace.is_zero() || self.has_urgent_commits && node.is_store_urgent() {
            self.catch_up(node);
            return None;
        }
        #[cfg(feature = "tracing")]
        self.writer.identify(node);
        let mut due = self.due.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if now < *due {
            return Some(*due - now);
        }
        if let Some(batch) = node.poll_store() {
            self.append(batch);
            *due = now + self.pace;
        }
        None
    }

    /// Queues the node's pending changes now, however recent the last batch is. Returns the latest
    /// batch number.
    pub fn catch_up(&self, node: &mut Node) -> u64 {
        #[cfg(feature = "tracing")]
        self.writer.identify(node);
        match node.poll_store() {
            Some(batch) => self.append(batch),
            None => self.latest(),
        }
    }

    /// Queues a batch after all earlier ones and returns its number. Never blocks on the disk.
    pub(crate) fn append(&self, batch: StoreBatch) -> u64 {
        self.writer.append(batch)
    }

    /// The number of the latest queued batch, or 0 if there is none.
    #[must_use]
    pub fn latest(&self) -> u64 {
        self.writer.latest()
    }

    /// Blocks until batch `number` and all earlier batches are durable.
    ///
    /// # Errors
    /// [`NotStored::Late`] if `timeout` elapses first, or the store has closed without the batch.
    pub fn wait(&self, number: u64, timeout: Duration) -> Result<(), NotStored> {
        self.writer.wait(number, timeout)
    }

    /// Polls whether batch `number` and all earlier batches are durable. If not, the task is woken
    /// after the next commit attempt.
    ///
    /// # Errors
    /// [`NotStored::Late`] if the store has closed without the batch.
    pub fn poll_durable(&self, context: &Context<'_>, number: u64) -> Poll<Result<(), NotStored>> {
        self.writer.poll_durable(context, number)
    }

    /// The error of the latest commit, if it failed. The batches stay in memory, and the commit is
    /// retried every second.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.writer.failure()
    }

    /// Commits the queued batches and closes the file, even if other references to the store exist.
    /// Blocks on the disk. Batches queued afterwards are not written.
    ///
    /// # Errors
    /// [`CloseError`] says what is lost. Later calls return the same error.
    pub fn close(&self) -> Result<(), CloseError> {
        self.writer.close();
        // The lock is held across the join, so that a concurrent `close` also waits.
        let mut thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(thread) = thread.take() {
            // The thread panics only on a bug in this crate.
            let _ = thread.join();
        }
        self.writer.outcome()
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // The error has been logged.
        let _ = self.close();
    }
}

#[cfg(test)]
mod tests;
