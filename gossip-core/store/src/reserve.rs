//! Disk space that a store holds back.

use std::fmt::Debug;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

/// An allocation on the store's disk that holds no data.
pub(crate) trait Reserve: Debug + Send {
    /// Grows or shrinks the allocation from `old` to `new` bytes.
    fn resize(&mut self, old: u64, new: u64) -> io::Result<()>;
}

/// A file without a name, so that it ends with the process and is never backed up. `None` if the
/// directory does not allow one.
#[derive(Debug)]
pub(crate) struct ReserveFile(Option<File>);

impl ReserveFile {
    pub(crate) fn beside(store: &Path) -> Self {
        Self((store.parent()).and_then(|directory| tempfile::tempfile_in(directory).ok()))
    }
}

impl Reserve for ReserveFile {
    fn resize(&mut self, old: u64, new: u64) -> io::Result<()> {
        let Some(file) = &mut self.0 else {
            return Ok(());
        };
        if new <= old {
            return file.set_len(new);
        }
        // A failure may leave part of the space allocated.
        allocate(file, old, new - old).inspect_err(|_| drop(file.set_len(old)))
    }
}

/// Allocates a range of a file. Setting its length would only leave a hole.
fn allocate(file: &mut File, offset: u64, len: u64) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    match rustix::fs::fallocate(&*file, rustix::fs::FallocateFlags::empty(), offset, len) {
        Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::INTR) => {}
        result => return Ok(result?),
    }
    file.seek(SeekFrom::Start(offset))?;
    io::copy(&mut io::repeat(0).take(len), file).map(drop)
}
