//! A small file that a thread of its own keeps up to date, so that a slow disk blocks no caller.

use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use serde::de::DeserializeOwned;

use crate::base::{durable, text};

/// The maximum size of a file. It holds over 100,000 members with the longest names.
const MAX_FILE_BYTES: usize = 64 << 20;

/// The delay before a failed write is repeated.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct SavedFile {
    /// Locked during a write, and `None` once the file is closed.
    path: Mutex<Option<PathBuf>>,
    /// Never locked during file I/O.
    contents: Mutex<Contents>,
    changed: Condvar,
}

/// `None` stands for an absent file.
#[derive(Debug)]
struct Contents {
    written: Option<String>,
    wanted: Option<String>,
}

impl SavedFile {
    /// Reads the file as JSON. The agent can run without it, so an unreadable file counts as empty.
    pub(crate) fn open<T: DeserializeOwned + Default>(path: PathBuf) -> (Self, T) {
        let text = text::read(&path, MAX_FILE_BYTES).unwrap_or_default();
        let value = serde_json::from_str(&text).unwrap_or_default();
        let written = path.exists().then(|| text.to_string());
        let file = Self {
            path: Mutex::new(Some(path)),
            contents: Mutex::new(Contents {
                wanted: written.clone(),
                written,
            }),
            changed: Condvar::new(),
        };
        (file, value)
    }

    /// Whether the file exists, or is about to.
    pub(crate) fn exists(&self) -> bool {
        self.contents().wanted.is_some()
    }

    /// Sets the contents that [`SavedFile::keep_saved`] writes. `None` removes the file.
    pub(crate) fn set(&self, wanted: Option<String>) {
        let mut contents = self.contents();
        if contents.wanted != wanted {
            contents.wanted = wanted;
            self.changed.notify_all();
        }
    }

    /// Waits until the contents are durable, or the timeout passes.
    pub(crate) fn wait_saved(&self, timeout: Duration) {
        let is_pending = |it: &mut Contents| it.wanted != it.written;
        drop((self.changed).wait_timeout_while(self.contents(), timeout, is_pending));
    }

    /// Saves every change until the file is closed. It needs a thread of its own.
    pub(crate) fn keep_saved(&self) {
        loop {
            let is_saved = |it: &mut Contents| it.wanted == it.written;
            drop(self.changed.wait_while(self.contents(), is_saved));
            let saved = self.path().as_deref().map(|path| self.save(path));
            match saved {
                None => return,
                Some(Ok(())) => {}
                // The store reports a failing disk.
                Some(Err(_)) => thread::sleep(SAVE_RETRY_DELAY),
            }
        }
    }

    /// Saves the last change. Nothing writes the file afterwards, so it can be removed.
    pub(crate) fn close(&self) {
        let mut path = self.path();
        if let Some(path) = path.take() {
            let _ = self.save(&path);
        }
    }

    fn save(&self, path: &Path) -> io::Result<()> {
        let contents = self.contents();
        if contents.wanted == contents.written {
            return Ok(());
        }
        let wanted = contents.wanted.clone();
        drop(contents);
        match &wanted {
            Some(text) => durable::replace(path, text.as_bytes())?,
            None => durable::remove(path)?,
        }
        self.contents().written = wanted;
        self.changed.notify_all();
        Ok(())
    }

    fn path(&self) -> MutexGuard<'_, Option<PathBuf>> {
        self.path.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
