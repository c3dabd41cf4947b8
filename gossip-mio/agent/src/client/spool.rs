//! A buffer that overflows into a temporary file.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Seek, Write};
use std::path::PathBuf;

/// Bytes that are written and then read once. If the directory is missing, read-only or full, they
/// stay in memory.
pub(super) struct Spool {
    /// `None` after a failure.
    directory: Option<PathBuf>,
    max_held: usize,
    /// It has no name, so even a killed process leaves no values behind.
    file: Option<File>,
    /// The bytes in the file, without the remains of a failed write.
    length: u64,
    /// The bytes that follow those in the file.
    held: Vec<u8>,
}

impl Spool {
    pub(super) const fn new(directory: PathBuf, max_held: usize) -> Self {
        Self {
            directory: Some(directory),
            max_held,
            file: None,
            length: 0,
            held: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        if self.held.len() + bytes.len() > self.max_held && self.spill().is_none() {
            self.directory = None;
        }
        self.held.extend_from_slice(bytes);
    }

    pub(super) fn into_reader(self) -> io::Result<Box<dyn BufRead>> {
        let held = Cursor::new(self.held);
        let Some(mut file) = self.file else {
            return Ok(Box::new(held));
        };
        file.rewind()?;
        Ok(Box::new(BufReader::new(file.take(self.length)).chain(held)))
    }

    fn spill(&mut self) -> Option<()> {
        let directory = self.directory.as_ref()?;
        if self.file.is_none() {
            self.file = tempfile::tempfile_in(directory).ok();
        }
        let file = self.file.as_mut()?;
        file.write_all(&self.held).ok()?;
        self.length += u64::try_from(self.held.len()).ok()?;
        self.held.clear();
        Some(())
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::fs;
    use std::io::read_to_string;
    use std::path::Path;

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
        assert_eq!(
            read_to_string(spool.into_reader().unwrap()).unwrap(),
            "0123456789"
        );
    }

    #[test]
    fn a_missing_directory_or_a_failed_write_loses_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let mut failing = filled(folder.path());
        // The remains of a failed write, in a file that refuses further ones.
        let path = folder.path().join("read-only");
        fs::write(&path, "012345678").unwrap();
        failing.file = Some(File::open(path).unwrap());
        for mut spool in [failing, filled(&folder.path().join("missing"))] {
            spool.push(b"abc");
            assert_eq!(
                read_to_string(spool.into_reader().unwrap()).unwrap(),
                "0123456789abc"
            );
        }
    }
}
