//! What the disk holds, as opposed to the page cache.

use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::ops::Range;

/// The storage behind a file's cache. The defaults know nothing about it, which is safe.
pub(crate) trait Medium: Debug + Send + Sync {
    /// Reads from the disk, starting at a page boundary. `None` if that is not possible or not
    /// reliable.
    fn read_uncached(&self, _bytes: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        Ok(None)
    }

    /// Whether the page at an offset is known to have no block on the disk.
    fn is_hole(&self, _offset: u64) -> bool {
        false
    }

    /// Drops the clean pages from the cache, as far as possible.
    fn evict(&self) {}
}

impl Medium for File {
    #[cfg(target_os = "linux")]
    fn read_uncached(&self, bytes: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        use std::os::unix::fs::FileExt;

        use rustix::fs::{AtFlags, OFlags, StatxFlags, fcntl_getfl, fcntl_setfl, statx};

        use crate::size::{PAGE_SIZE, to_u64, to_usize};

        let (page, len) = (to_usize(PAGE_SIZE), to_usize(bytes.end - bytes.start));
        let whole = len.next_multiple_of(page);
        let status = statx(self, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN).ok();
        let step = match status.filter(|it| it.stx_mask & StatxFlags::DIOALIGN.bits() != 0) {
            Some(status) if status.stx_dio_offset_align == 0 => return Ok(None),
            Some(_) if !is_btrfs(self) => whole,
            // A direct read may come from the cache here, as for compressed data on btrfs. It is
            // therefore the last resort, and goes page by page, which falls back least often.
            _ if has_space_for_copy(self, bytes.start) => return Ok(None),
            _ => page,
        };
        // Direct I/O needs an aligned buffer of whole blocks. Filling it maps its memory, without
        // which btrfs falls back too.
        let mut buffer = vec![1; whole + page];
        let start = buffer.as_ptr().align_offset(page);
        let Some(aligned) = buffer.get_mut(start..).and_then(|it| it.get_mut(..whole)) else {
            return Ok(None);
        };
        // The flag also applies to the descriptor's duplicates, which are idle during a repair.
        let flags = fcntl_getfl(self)?;
        if fcntl_setfl(self, flags | OFlags::DIRECT).is_err() {
            return Ok(None);
        }
        let read: io::Result<usize> = aligned.chunks_mut(step).try_fold(0, |done, part| {
            Ok(done + self.read_at(part, bytes.start + to_u64(done))?)
        });
        fcntl_setfl(self, flags)?;
        match read {
            Ok(read) => Ok(aligned.get(..read).map(<[u8]>::to_vec)),
            // The file system needs another alignment.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// This moves the file's position, which redb does not use.
    #[cfg(any(target_os = "linux", target_os = "macos"))]
    fn is_hole(&self, offset: u64) -> bool {
        match rustix::fs::seek(self, rustix::fs::SeekFrom::Data(offset)) {
            Ok(data) => data >= offset + crate::size::PAGE_SIZE,
            // No data follows.
            Err(error) => error == rustix::io::Errno::NXIO,
        }
    }

    #[cfg(target_os = "linux")]
    fn evict(&self) {
        // This is only advice, so a failure is no worse than a success without effect.
        let _ = rustix::fs::fadvise(self, 0, None, rustix::fs::Advice::DontNeed);
    }
}

/// Whether a copy-on-write file system could write the file again from `offset`, with space to
/// spare. Rewriting a part of it keeps that true.
#[cfg(target_os = "linux")]
fn has_space_for_copy(file: &File, offset: u64) -> bool {
    let free = rustix::fs::fstatvfs(file).map_or(0, |it| it.f_bavail.saturating_mul(it.f_frsize));
    file.metadata()
        .is_ok_and(|it| it.len().saturating_sub(offset) < free / 2)
}

/// Also true if the file system is unknown.
#[cfg(target_os = "linux")]
fn is_btrfs(file: &File) -> bool {
    const BTRFS_SUPER_MAGIC: i128 = 0x9123_683e;
    let magic = rustix::fs::fstatfs(file).map(|it| i128::from(it.f_type) & 0xffff_ffff);
    magic.ok().is_none_or(|it| it == BTRFS_SUPER_MAGIC)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn written_zeros_are_no_hole() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(16 * MIB).unwrap();
        file.write_all_at(&[0; 4096], 8 * MIB).unwrap();
        let holes = [0, 8 * MIB, 15 * MIB].map(|offset| file.is_hole(offset));
        assert_eq!(holes, [true, false, true]);
    }

    #[test]
    fn an_uncached_read_leaves_the_file_usable_at_any_offset() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&[7; 10_000], 0).unwrap();
        // Some file systems have no direct I/O.
        let read = file.read_uncached(4096..10_000).unwrap();
        assert!(read.is_none_or(|bytes| bytes == [7; 5904]));
        file.write_all_at(&[8; 3], 1).unwrap();
    }
}
