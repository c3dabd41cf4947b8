//! A simulated file whose unsynced writes are dropped, reordered or torn by a power loss.
//!
//! A failed sync does the same to them, as on Linux. Reads still return the lost writes, until the
//! page cache evicts them or the machine reboots. No later sync writes them. As on ext4, an evicted
//! block that a full pool has refused cannot be read until it is overwritten.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use redb::{BackendError, StorageBackend};

use crate::backend::Shared;
use crate::medium::Medium;
use crate::reserve::Reserve;

const SECTOR_BYTES: usize = 512;
const BLOCK_BYTES: usize = 4096;

pub(super) fn below(rng: &mut ChaCha8Rng, bound: usize) -> usize {
    usize::try_from(rng.next_u32()).unwrap() % bound
}

#[derive(Clone, Debug, Default)]
pub(super) struct Disk(Arc<Mutex<State>>);

/// A lasting fault below the file system, which only a sync reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Device {
    #[default]
    Healthy,
    /// A thin volume whose pool is full. It stores only blocks that it has stored before.
    PoolFull,
    /// It stores nothing.
    Failing,
}

/// How a file system treats a read that should bypass the cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum DirectIo {
    #[default]
    Works,
    Unsupported,
    /// It reads from the cache anyway, as btrfs does for compressed data.
    Cached,
}

#[derive(Clone, Debug, Default)]
struct State {
    /// What reads return: the page cache.
    visible: Vec<u8>,
    /// What the last sync left on the disk.
    durable: Vec<u8>,
    unsynced: Vec<Operation>,
    /// The blocks whose cached contents may differ from the disk, because a sync has failed.
    stale: BTreeSet<usize>,
    /// Decides when the cache evicts a block. `None` if it does so only on request.
    evictions: Option<ChaCha8Rng>,
    device: Device,
    direct_io: DirectIo,
    has_unseen_error: bool,
    /// The stale blocks that a full pool has refused, and those of them that were evicted.
    refused: BTreeSet<usize>,
    unreadable: BTreeSet<usize>,
    /// The blocks that the device has ever stored.
    provisioned: BTreeSet<usize>,
    /// Successful writes, resizes and syncs so far.
    operations: usize,
    /// Once `operations` has reached this, every further one fails.
    limit: Option<usize>,
    /// Whether only the first of those fails.
    is_transient: bool,
    /// Whether the process ends there instead, so that its writes stay queued.
    is_killed: bool,
    /// The syncs so far, and the blocks that they have written.
    cost: (usize, usize),
    /// The size of the disk in bytes, if it is limited.
    capacity: Option<usize>,
    /// The blocks that have been written. The others are holes, and take no space.
    blocks: BTreeSet<usize>,
    reserved: usize,
    dirty_hole_queries: usize,
}

impl State {
    fn used(&self) -> usize {
        self.blocks.len() * BLOCK_BYTES + self.reserved
    }

    fn check_capacity(&self, more: usize) -> io::Result<()> {
        match self.capacity.is_some_and(|max| self.used() + more > max) {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => Ok(()),
        }
    }

    fn refuses(&self, operation: &Operation) -> bool {
        match self.device {
            Device::Healthy => false,
            Device::PoolFull => (operation.blocks()).any(|it| !self.provisioned.contains(&it)),
            Device::Failing => true,
        }
    }

    /// Writes the unsynced operations to the disk, with losses.
    fn fail_writeback(&mut self, rng: &mut ChaCha8Rng) {
        let loss_percent = [5, 30, 70, 100][below(rng, 4)];
        for operation in std::mem::take(&mut self.unsynced) {
            self.stale.extend(operation.blocks());
            if self.device == Device::PoolFull {
                let new = operation
                    .blocks()
                    .filter(|it| !self.provisioned.contains(it));
                self.refused.extend(new);
            }
            match operation {
                // The length is metadata, which the file system journals.
                Operation::Resize(_) => operation.apply(&mut self.durable),
                Operation::Write { .. } if self.refuses(&operation) => {}
                Operation::Write { .. } if self.device == Device::PoolFull => {
                    operation.apply(&mut self.durable);
                }
                Operation::Write { .. } => {
                    operation.apply_partly(&mut self.durable, rng, loss_percent);
                }
            }
        }
        resize(&mut self.durable, self.visible.len());
    }

    /// Drops some blocks from the cache. Those with unsynced writes stay.
    fn evict(&mut self, mut is_evicted: impl FnMut() -> bool) {
        let is_resize = |operation: &Operation| matches!(operation, Operation::Resize(_));
        if self.unsynced.iter().any(is_resize) {
            return;
        }
        let dirty = BTreeSet::from_iter(self.unsynced.iter().flat_map(Operation::blocks));
        self.stale.retain(|block| {
            if dirty.contains(block) || !is_evicted() {
                return true;
            }
            let end = self.durable.len().min((block + 1) * BLOCK_BYTES);
            let bytes = end.min(block * BLOCK_BYTES)..end;
            if self.refused.contains(block) && !bytes.is_empty() {
                self.unreadable.insert(*block);
            }
            self.visible[bytes.clone()].copy_from_slice(&self.durable[bytes]);
            false
        });
    }

    fn evict_at_random(&mut self) {
        let Some(mut rng) = self.evictions.take() else {
            return;
        };
        if !self.stale.is_empty() && below(&mut rng, 50) == 0 {
            self.evict(|| below(&mut rng, 2) == 0);
        }
        self.evictions = Some(rng);
    }

    /// Fails a write that would have to read the rest of an unreadable block.
    fn overwrite(&mut self, operation: &Operation) -> io::Result<()> {
        let blocks = operation.blocks();
        match operation {
            Operation::Resize(len) => {
                self.unreadable.retain(|block| block * BLOCK_BYTES < *len);
                self.refused.retain(|block| block * BLOCK_BYTES < *len);
            }
            Operation::Write { data, .. } if data.len() % BLOCK_BYTES == 0 => {
                self.unreadable.retain(|block| !blocks.contains(block));
            }
            Operation::Write { .. } => self.check_readable(blocks)?,
        }
        Ok(())
    }

    fn check_readable(&self, blocks: Range<usize>) -> io::Result<()> {
        match self.unreadable.range(blocks).next() {
            Some(_) => Err(io::Error::other("the block is unreadable")),
            None => Ok(()),
        }
    }

    /// Updates the allocated blocks. A write that does not fit keeps those that do.
    fn allocate(&mut self, operation: &Operation) -> io::Result<()> {
        match operation {
            Operation::Resize(len) => drop(self.blocks.split_off(&len.div_ceil(BLOCK_BYTES))),
            Operation::Write { .. } => {
                for block in operation.blocks() {
                    if !self.blocks.contains(&block) {
                        self.check_capacity(BLOCK_BYTES)?;
                        self.blocks.insert(block);
                    }
                }
            }
        }
        Ok(())
    }
}

#[derive(Clone, Debug)]
enum Operation {
    Write {
        offset: usize,
        data: Vec<u8>,
        /// A write inside the file does not make an earlier resize durable.
        extends: bool,
    },
    Resize(usize),
}

impl Operation {
    fn blocks(&self) -> Range<usize> {
        match self {
            Self::Write { offset, data, .. } => {
                offset / BLOCK_BYTES..(offset + data.len()).div_ceil(BLOCK_BYTES)
            }
            Self::Resize(_) => 0..0,
        }
    }

    fn apply(&self, file: &mut Vec<u8>) {
        match self {
            Self::Write { offset, data, .. } => write(file, *offset, data),
            Self::Resize(len) => resize(file, *len),
        }
    }

    /// Applies all, none or a part of the operation.
    fn apply_partly(&self, file: &mut Vec<u8>, rng: &mut ChaCha8Rng, loss_percent: usize) {
        let is_intact = below(rng, 100) >= loss_percent;
        let (offset, data) = match self {
            Self::Write {
                offset,
                data,
                extends,
            } => {
                let fitting = file.len().saturating_sub(*offset).min(data.len());
                (*offset, if *extends { data } else { &data[..fitting] })
            }
            Self::Resize(_) if is_intact => return self.apply(file),
            Self::Resize(_) => return,
        };
        if is_intact {
            return write(file, offset, data);
        }
        match below(rng, 4) {
            0 => {}
            1 => write(file, offset, &data[..below(rng, data.len() + 1)]),
            2 => {
                let start = below(rng, data.len() + 1);
                write(file, offset + start, &data[start..]);
            }
            _ => {
                for (number, sector) in data.chunks(SECTOR_BYTES).enumerate() {
                    if below(rng, 2) == 0 {
                        write(file, offset + number * SECTOR_BYTES, sector);
                    }
                }
            }
        }
    }
}

/// Much faster than `Vec::resize` in an unoptimised build.
fn resize(file: &mut Vec<u8>, len: usize) {
    file.truncate(len);
    file.extend_from_slice(&vec![0; len - file.len()]);
}

fn write(file: &mut Vec<u8>, offset: usize, data: &[u8]) {
    if !data.is_empty() {
        resize(file, file.len().max(offset + data.len()));
        file[offset..offset + data.len()].copy_from_slice(data);
    }
}

impl Disk {
    pub(super) fn with(bytes: Vec<u8>) -> Self {
        Self(Arc::new(Mutex::new(State {
            visible: bytes.clone(),
            durable: bytes,
            ..State::default()
        })))
    }

    pub(super) fn of_size(bytes: usize) -> Self {
        let disk = Self::default();
        disk.state().capacity = Some(bytes);
        disk
    }

    /// Leaves no free space.
    pub(super) fn exhaust(&self) {
        let mut state = self.state();
        state.capacity = Some(state.used());
    }

    /// The allocated bytes, including the reserve.
    pub(super) fn used(&self) -> usize {
        self.state().used()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub(super) fn backend(&self) -> Shared {
        Shared::on_medium(self.clone(), self.clone())
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        self.state().visible.clone()
    }

    pub(super) fn operations(&self) -> usize {
        self.state().operations
    }

    /// Lets `count` more operations succeed, or all of them.
    pub(super) fn fail_after(&self, count: Option<usize>) {
        let mut state = self.state();
        state.limit = count.map(|count| state.operations + count);
        state.is_transient = false;
        state.is_killed = false;
    }

    /// Turns the failure that is due into the end of the process.
    pub(super) fn kill_instead(&self) {
        self.state().is_killed = true;
    }

    /// Makes the failure that is due end after one operation.
    pub(super) fn fail_once(&self) {
        self.state().is_transient = true;
    }

    pub(super) fn set_device(&self, device: Device) {
        self.state().device = device;
    }

    pub(super) fn fail_next_sync(&self) {
        self.state().has_unseen_error = true;
    }

    pub(super) fn set_direct_io(&self, direct_io: DirectIo) {
        self.state().direct_io = direct_io;
    }

    pub(super) fn has_unreadable_blocks(&self) -> bool {
        !self.state().unreadable.is_empty()
    }

    /// Fails the kernel's own writeback, whose error another process then consumes.
    pub(super) fn fail_writeback(&self, rng: &mut ChaCha8Rng) {
        self.state().fail_writeback(rng);
    }

    /// Drops the blocks from the cache for which `is_evicted` returns true.
    pub(super) fn evict(&self, is_evicted: impl FnMut() -> bool) {
        self.state().evict(is_evicted);
    }

    /// Lets the cache evict blocks between any two calls, until the process ends.
    pub(super) fn evict_at_random(&self, seed: u64) {
        self.state().evictions = Some(ChaCha8Rng::seed_from_u64(seed));
    }

    /// The syncs so far, and the bytes that they have written.
    pub(super) fn cost(&self) -> (usize, usize) {
        let (syncs, blocks) = self.state().cost;
        (syncs, blocks * BLOCK_BYTES)
    }

    /// The file that a restarted process finds. Unsynced writes are visible, and still at risk.
    pub(super) fn after_kill(&self) -> Self {
        let mut state = self.state().clone();
        state.limit = None;
        state.reserved = 0;
        state.evictions = None;
        Self(Arc::new(Mutex::new(state)))
    }

    /// A copy as `cp` or a `mv` between file systems leaves it: in the cache, and not yet synced.
    pub(super) fn copy(&self) -> Self {
        let copy = Self::default();
        let bytes = self.bytes();
        copy.set_len(bytes.len().try_into().unwrap()).unwrap();
        for (block, data) in bytes.chunks(BLOCK_BYTES).enumerate() {
            if data.iter().any(|byte| *byte != 0) {
                let offset = (block * BLOCK_BYTES).try_into().unwrap();
                copy.write(offset, data).unwrap();
            }
        }
        copy
    }

    /// The queries for holes that were made while the file had unsynced writes.
    pub(super) fn dirty_hole_queries(&self) -> usize {
        self.state().dirty_hole_queries
    }

    /// The file that a rebooted machine finds.
    pub(super) fn after_power_loss(&self, rng: &mut ChaCha8Rng) -> Self {
        let state = self.state();
        let mut file = state.durable.clone();
        let loss_percent = [5, 30, 70, 100][below(rng, 4)];
        for operation in &state.unsynced {
            operation.apply_partly(&mut file, rng, loss_percent);
        }
        let blocks = state
            .blocks
            .range(..file.len().div_ceil(BLOCK_BYTES))
            .copied()
            .collect();
        let disk = Self::with(file);
        disk.state().capacity = state.capacity;
        disk.state().blocks = blocks;
        disk.state().provisioned = state.provisioned.clone();
        disk
    }

    fn begin_operation(&self) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.state();
        state.evict_at_random();
        if state.limit == Some(state.operations) {
            if state.is_transient {
                state.limit = None;
            }
            return Err(io::Error::other("injected failure"));
        }
        state.operations += 1;
        Ok(state)
    }

    fn begin_sync(&self) -> io::Result<MutexGuard<'_, State>> {
        let has_unseen_error = std::mem::take(&mut self.state().has_unseen_error);
        let error = match self.begin_operation() {
            Ok(_) if has_unseen_error => io::Error::other("an earlier writeback has failed"),
            Ok(state) if !state.unsynced.iter().any(|it| state.refuses(it)) => return Ok(state),
            Ok(state) if state.device == Device::PoolFull => io::ErrorKind::StorageFull.into(),
            Ok(_) => io::Error::other("the device fails"),
            Err(error) => error,
        };
        let mut state = self.state();
        let draw = state.operations + state.visible.len() + state.unsynced.len();
        let mut rng = ChaCha8Rng::seed_from_u64(draw.try_into().unwrap());
        if state.device != Device::Healthy || !state.is_killed {
            state.fail_writeback(&mut rng);
        }
        Err(error)
    }

    fn submit(&self, operation: Operation) -> Result<(), BackendError> {
        let mut state = self.begin_operation()?;
        state.allocate(&operation)?;
        state.overwrite(&operation)?;
        operation.apply(&mut state.visible);
        state.unsynced.push(operation);
        Ok(())
    }
}

impl Medium for Disk {
    fn read_uncached(&self, bytes: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        let state = self.state();
        let bytes = usize::try_from(bytes.start).unwrap()..usize::try_from(bytes.end).unwrap();
        let file = match state.direct_io {
            DirectIo::Works => &state.durable,
            DirectIo::Unsupported => return Ok(None),
            DirectIo::Cached => &state.visible,
        };
        Ok(file.get(bytes).map(<[u8]>::to_vec))
    }

    fn evict(&self) {
        // The advice has its full effect only where nothing else protects the store.
        let mut state = self.state();
        let mut pattern = match state.direct_io {
            DirectIo::Works => [true, false],
            DirectIo::Unsupported => [false; 2],
            DirectIo::Cached => [true; 2],
        }
        .into_iter()
        .cycle();
        state.evict(|| pattern.next().unwrap());
    }

    fn is_hole(&self, offset: u64) -> bool {
        let block = usize::try_from(offset).unwrap() / BLOCK_BYTES;
        let mut state = self.state();
        if !state.unsynced.is_empty() {
            state.dirty_hole_queries += 1;
        }
        !state.blocks.contains(&block)
    }
}

impl Reserve for Disk {
    fn resize(&mut self, old: u64, new: u64) -> io::Result<()> {
        let mut state = self.state();
        state.check_capacity(new.saturating_sub(old).try_into().unwrap())?;
        state.reserved = new.try_into().unwrap();
        Ok(())
    }
}

impl StorageBackend for Disk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.state().visible.len().try_into().unwrap())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let (mut state, offset) = (self.state(), usize::try_from(offset).unwrap());
        state.evict_at_random();
        state.check_readable(offset / BLOCK_BYTES..(offset + out.len()).div_ceil(BLOCK_BYTES))?;
        let bytes = state.visible.get(offset..offset + out.len());
        out.copy_from_slice(bytes.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.submit(Operation::Resize(len.try_into().unwrap()))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut state = self.begin_sync()?;
        let mut dirty = BTreeSet::new();
        for operation in std::mem::take(&mut state.unsynced) {
            operation.apply(&mut state.durable);
            dirty.extend(operation.blocks());
        }
        state.cost = (state.cost.0 + 1, state.cost.1 + dirty.len());
        state.refused.retain(|block| !dirty.contains(block));
        state.provisioned.extend(dirty);
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let offset = usize::try_from(offset).unwrap();
        let extends = offset + data.len() > self.state().visible.len();
        self.submit(Operation::Write {
            offset,
            data: data.to_vec(),
            extends,
        })
    }
}
