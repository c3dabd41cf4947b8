//! A buffer that overflows into a temporary file.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{BufRead, BufReader, Cursor, Read, Write};
use std::path::{Path, PathBuf};

use crate::platform::files;

/// Bytes that are written and then read once. If the directory is missing, read-only or full, they
/// stay in memory.
pub(super) struct Spool {
    /// `None` after a failure.
    directory: Option<PathBuf>,
    max_held: usize,
    file: Option<Unlinked>,
    /// The bytes that follow those in the file.
    held: Vec<u8>,
}

impl Spool {
    pub(super) const fn new(directory: PathBuf, max_held: usize) -> Self {
        Self {
            directory: Some(directory),
            max_held,
            file: None,
            held: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        if self.held.len() + bytes.len() > self.max_held && self.spill().is_none() {
            self.directory = None;
        }
        self.held.extend_from_slice(bytes);
    }

    pub(super) fn into_reader(self) -> Box<dyn BufRead> {
        let held = Cursor::new(self.held);
        match self.file {
            Some(file) => Box::new(BufReader::new(file.reader.take(file.length)).chain(held)),
            None => Box::new(held),
        }
    }

    fn spill(&mut self) -> Option<()> {
        let directory = self.directory.as_ref()?;
        if self.file.is_none() {
            self.file = Unlinked::create(directory);
        }
        let file = self.file.as_mut()?;
        file.writer.write_all(&self.held).ok()?;
        file.length += u64::try_from(self.held.len()).ok()?;
        self.held.clear();
        Some(())
    }
}

/// A private file without a name, so that even a killed process leaves no values behind.
struct Unlinked {
    writer: File,
    reader: File,
    /// Excludes the remains of a failed write.
    length: u64,
}

impl Unlinked {
    fn create(directory: &Path) -> Option<Self> {
        let path = directory.join(format!("gossip-{:x}.tmp", RandomState::new().hash_one(0)));
        let writer = files::create_private(&path).ok()?;
        let reader = File::open(&path);
        if fs::remove_file(&path).is_err() {
            // Windows may refuse to remove an open file.
            drop((writer, reader));
            let _ = fs::remove_file(&path);
            return None;
        }
        Some(Self {
            writer,
            reader: reader.ok()?,
            length: 0,
        })
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::io::read_to_string;

    use super::*;

    fn filled(directory: &Path) -> Spool {
        let mut spool = Spool::new(directory.to_owned(), 4);
        b"0123456789".chunks(2).for_each(|part| spool.push(part));
        spool
    }

    #[test]
    fn the_overflow_goes_to_a_file_without_a_name() {
        let folder = tempfile::tempdir().unwrap();
        let spool = filled(folder.path());
        assert_eq!(spool.held, b"89");
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
        assert_eq!(read_to_string(spool.into_reader()).unwrap(), "0123456789");
    }

    #[test]
    fn a_missing_directory_or_a_failed_write_loses_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let mut failing = filled(folder.path());
        let file = failing.file.as_mut().unwrap();
        file.writer.write_all(b"8").unwrap();
        file.writer = file.reader.try_clone().unwrap();
        for mut spool in [failing, filled(&folder.path().join("missing"))] {
            spool.push(b"abc");
            assert_eq!(
                read_to_string(spool.into_reader()).unwrap(),
                "0123456789abc"
            );
        }
    }
}
