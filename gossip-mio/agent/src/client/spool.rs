//! Buffers that overflow into a temporary file.

use std::env;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Seek, StdoutLock, Write};
use std::path::PathBuf;

use crate::platform::system;

/// The bytes that a command holds in memory before it uses a temporary file.
pub(super) const MAX_HELD_BYTES: usize = 1 << 20;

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

/// Standard output for a long response, which is printed once all of it has arrived.
///
/// A slow reader, such as a pager, would otherwise occupy one of the agent's export slots, and make
/// it keep the earlier value of every key that changes.
pub(super) struct SpooledOutput {
    out: StdoutLock<'static>,
    /// `None` if the bytes are printed as they arrive.
    spool: Option<Spool>,
}

impl SpooledOutput {
    pub(super) fn new() -> Self {
        // A file has no reader to wait for.
        let needs_spool = !system::is_stdout_a_file();
        Self {
            out: io::stdout().lock(),
            spool: needs_spool.then(|| Spool::new(env::temp_dir(), MAX_HELD_BYTES)),
        }
    }

    pub(super) fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(spool) = &mut self.spool else {
            return self.out.write_all(bytes);
        };
        spool.push(bytes);
        // Without a temporary file, only the pace of the reader keeps memory bounded.
        if spool.directory.is_none() {
            self.print()?;
        }
        Ok(())
    }

    /// Prints what has been pushed. Later bytes are printed as they arrive.
    pub(super) fn print(&mut self) -> io::Result<()> {
        if let Some(spool) = self.spool.take() {
            io::copy(&mut spool.into_reader()?, &mut self.out)?;
        }
        self.out.flush()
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
