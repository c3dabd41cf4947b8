//! A large, temporary byte buffer outside the heap.
//!
//! An allocator may copy a growing `Vec`, and cannot return freed memory that lies between live
//! values. These blocks never move, and return to the operating system when they are dropped.

use std::io::{self, Write};

use memmap2::MmapMut;

const MIN_BLOCK_BYTES: usize = 256 << 10;

struct Block {
    /// The offset of the first entry in the arena.
    start: usize,
    used: usize,
    memory: MmapMut,
}

/// Append-only entries at consecutive offsets. Each is contiguous in memory.
#[derive(Default)]
pub(crate) struct Arena {
    blocks: Vec<Block>,
}

impl Arena {
    /// The total size of the entries, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.blocks.last().map_or(0, |last| last.start + last.used)
    }

    /// Appends the parts as one entry, and returns its offset. Fails if memory is exhausted.
    pub(crate) fn push(&mut self, parts: &[&[u8]]) -> io::Result<usize> {
        let start = self.size();
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        let fits = |last: &mut Block| bytes <= last.memory.len() - last.used;
        let mut block = match self.blocks.pop_if(fits) {
            Some(last) => last,
            None => Block {
                start,
                used: 0,
                // Entries of one size fill the block exactly.
                memory: MmapMut::map_anon(MIN_BLOCK_BYTES.next_multiple_of(bytes.max(1)))?,
            },
        };
        let mut free = block.memory.split_at_mut(block.used).1;
        let written = parts.iter().try_for_each(|part| free.write_all(part));
        block.used += bytes;
        self.blocks.push(block);
        written.map(|()| start)
    }

    /// The entry at `offset`, followed by the later ones in its block.
    pub(crate) fn get(&self, offset: usize) -> Option<&[u8]> {
        let is_earlier = |block: &Block| block.start + block.used <= offset;
        let block = self.blocks.get(self.blocks.partition_point(is_earlier))?;
        block.memory.get(offset - block.start..block.used)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_stay_whole_and_in_place_across_blocks() {
        let mut arena = Arena::default();
        let sizes = [
            0,
            MIN_BLOCK_BYTES - 2,
            0,
            MIN_BLOCK_BYTES,
            7,
            100_000,
            200_000,
            7,
        ];
        let mut entries = Vec::new();
        for (tag, size) in (1_u8..).zip(sizes) {
            let offset = arena.push(&[&[tag], &vec![tag; size]]).unwrap();
            assert_eq!(arena.size(), offset + 1 + size);
            entries.push((
                offset,
                vec![tag; 1 + size],
                arena.get(offset).unwrap().as_ptr(),
            ));
        }
        for (offset, bytes, address) in entries {
            let found = arena.get(offset).unwrap();
            assert!(found.starts_with(&bytes) && found.as_ptr() == address);
        }
        assert_eq!(arena.get(arena.size()), None);
    }
}
