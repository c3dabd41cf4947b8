//! A journal in front of the tree, so that a small batch costs one page and one sync (rule K8).
//!
//! The records of the store are those of the tree, changed by the frames of the *epoch* that the
//! tree's [marker] names. A *checkpoint* moves those changes into the tree. The same commit stores a
//! new epoch, which retires all frames.
//!
//! Invariants:
//! - Frames are appended only to an epoch that this process has committed, and only while no write
//!   has failed since. No frame of an epoch therefore changes, and none follows a torn one.
//! - A failed checkpoint may have taken effect. The next write then includes its batch.
//!
//! The state after each event, and what follows from it:
//!
//! | Event | `area` | `pending.epoch` | `tail` | The next write | A restart finds |
//! |---|---|---|---|---|---|
//! | The file reserves no pages | `None` | `None` | `None` | A checkpoint without an epoch | The tree |
//! | A new or closed store opens | Not allocated | `None` | `None` | Allocates, then a checkpoint | The tree |
//! | A store opens after a crash | Not allocated | The marker's | `None` | A checkpoint with the recovered changes | The tree and the recovered frames |
//! | The area cannot be allocated | Not allocated | `None` after the checkpoint | `None` | Tries again | The tree |
//! | A checkpoint succeeds | Allocated | New | Offset 0 | A frame | The tree |
//! | A frame succeeds | Allocated | Unchanged | Behind it | A frame, if it fits | The tree and all frames |
//! | A frame fails | Allocated | Unchanged | `None` | Repairs, then a checkpoint | The frames, with or without that one |
//! | A checkpoint fails | Any | Possibly outdated | `None` | Repairs, verifies, then a checkpoint | The old tree and its frames, or the new tree |
//! | A checkpoint does not fit the disk | Any | Read again | `None` | Drains the frames, then a checkpoint | A partly drained tree and all frames |
//! | Closing succeeds | Any | `None` | `None` | None | The tree, without a marker |

mod area;
mod frame;
#[cfg(feature = "unstable")]
pub mod fuzz;
mod marker;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};

use redb::{Error, StorageBackend};

pub(crate) use area::AREA_BYTES;
use area::{Area, Tail};
use frame::Epoch;

use crate::backend::Shared;
use crate::creation;
use crate::database::{Change, Database, Record};
use crate::error::is_full;
use crate::loaded::{Inspection, Loaded};
use crate::overlay::Overlay;
use crate::reserve::Reserve;
use crate::space::Space;

/// A larger batch goes straight to the tree, because it would soon be written a second time.
const MAX_FRAME_BYTES: usize = AREA_BYTES / 4;

/// The changes per commit on a full disk. The minimum reserve holds a copy of their pages.
const DRAINED_CHANGES: usize = 16;

/// The changes that are in the journal, but not in the tree.
#[derive(Debug, Default)]
struct Pending {
    epoch: Option<Epoch>,
    /// As encoded in the frames, oldest first.
    changes: Vec<u8>,
    /// The size of the tree's records that they remove.
    freed_bytes: usize,
}

/// A tree and its journal. See the [module](self).
#[derive(Debug)]
pub(crate) struct Journaled {
    backend: Shared,
    space: Space,
    area: Option<Area>,
    pending: Pending,
    /// `None` if the next write has to be a checkpoint.
    tail: Option<Tail>,
    /// The node's `Format` record as of the last checkpoint.
    format: Option<Vec<u8>>,
    /// Why the journal was last bypassed, until that is taken for the log.
    journal_error: Option<Error>,
}

/// What a store holds, as read at opening.
struct Recovered {
    database: Database,
    records: Loaded,
    area: Option<Area>,
    pending: Pending,
    format: Option<Vec<u8>>,
}

fn recover(backend: Shared) -> Result<Recovered, Error> {
    let (mut database, mut records) = Database::load(backend.clone())?;
    let area = Area::find(backend)?;
    let stored = database.get(marker::KEY)?;
    let (epoch, format) = marker::unwrap(stored.as_deref());
    let mut pending = Pending {
        epoch,
        ..Pending::default()
    };
    if let Some(epoch) = epoch {
        let damaged = || Error::Corrupted("the journal lacks acknowledged writes".to_owned());
        let area = area.as_ref().ok_or_else(damaged)?;
        let bytes = area.read()?;
        let frames = frame::recover(&bytes, epoch).map_err(|frame::Damaged| damaged())?;
        area.rewrite(&bytes, frames.last)?;
        pending.changes = frames.changes;
        let changes = frame::decode_changes(&pending.changes);
        records.amend([(marker::KEY, format)].into_iter().chain(changes));
    }
    Ok(Recovered {
        database,
        records,
        area,
        pending,
        format: format.map(<[u8]>::to_vec),
    })
}

/// Returns what [`Journaled::load`] would find, without writing to the backend.
pub(crate) fn inspect(backend: Shared) -> Result<Inspection<impl Iterator<Item = Record>>, Error> {
    let recovered = recover(Shared::new(Overlay::new(backend)?))?;
    Ok(Inspection {
        records: recovered.records.into_records(),
        has_open_journal: recovered.pending.epoch.is_some(),
    })
}

impl Journaled {
    /// Creates or recovers a store, verifies it, and returns its records.
    pub(crate) fn load(
        backend: Shared,
        reserve: impl Reserve + 'static,
    ) -> Result<(Self, Loaded), Error> {
        if !creation::is_pending(&backend)? {
            backend.repair_at_opening()?;
        }
        let recovered = recover(backend.clone())?;
        let mut space = Space::new(recovered.database, reserve);
        space.set_deferred(recovered.pending.changes.len());
        let store = Self {
            backend,
            space,
            area: recovered.area,
            pending: recovered.pending,
            tail: None,
            format: recovered.format,
            journal_error: None,
        };
        Ok((store, recovered.records))
    }

    /// The tree, for compaction.
    pub(crate) const fn space(&mut self) -> &mut Space {
        &mut self.space
    }

    /// Takes a disk error that a checkpoint or a retry has hidden from the caller.
    pub(crate) fn take_hidden_error(&mut self) -> Option<String> {
        let journal_error = self.journal_error.take().map(|error| error.to_string());
        journal_error.or(self.backend.take_sync_error())
    }

    /// Applies changes to distinct keys atomically and durably. After an error, they may or may not
    /// have been applied, and the next call has to include them.
    pub(crate) fn write<'a, I: Iterator<Item = Change<'a>>>(
        &mut self,
        changes: impl Fn() -> I,
    ) -> Result<(), Error> {
        if let Some(tail) = self.tail.take() {
            match self.append(tail, &changes) {
                Ok(next) => self.tail = next,
                // The frame may be torn, so none may follow it.
                Err(error) => self.journal_error = Some(error),
            }
        }
        if self.tail.is_none() {
            let epoch = self.prepare_epoch();
            self.checkpoint(changes, epoch)?;
            self.tail = epoch.map(Tail::new);
        }
        Ok(())
    }

    /// Stores changes in a frame. `None` if they need a checkpoint instead.
    fn append<'a, I: Iterator<Item = Change<'a>>>(
        &mut self,
        tail: Tail,
        changes: &impl Fn() -> I,
    ) -> Result<Option<Tail>, Error> {
        let encoded = frame::encode_changes(changes(), MAX_FRAME_BYTES);
        let (Some(area), Some(encoded)) = (&self.area, encoded.filter(|it| tail.fits(it.len())))
        else {
            return Ok(None);
        };
        // A frame without changes would be a seal.
        if encoded.is_empty() {
            return Ok(Some(tail));
        }
        let removals = changes().filter(|(_, value)| value.is_none());
        let freed_bytes = self.pending.freed_bytes + self.space.freed_by(removals)?;
        // Only a checkpoint returns space to the disk.
        if freed_bytes > AREA_BYTES {
            return Ok(None);
        }
        let deferred = self.pending.changes.len() + encoded.len();
        // The checkpoint decides whether a full disk takes these changes.
        if self.space.reserve_deferred(deferred).is_err() {
            return Ok(None);
        }
        let tail = area.append(tail, &encoded)?;
        // A vector that doubles would take up to twice the journal's size.
        (self.pending.changes).reserve_exact(AREA_BYTES - self.pending.changes.len());
        self.pending.changes.extend_from_slice(&encoded);
        self.pending.freed_bytes = freed_bytes;
        self.space.set_deferred(self.pending.changes.len());
        Ok(Some(tail))
    }

    /// Returns a new epoch, unless the file has no journal or the disk has no space for it.
    fn prepare_epoch(&mut self) -> Option<Epoch> {
        let area = self.area.as_mut()?;
        if !area.is_allocated() {
            let free = self.space.check_free(AREA_BYTES);
            if let Err(error) = free.and_then(|()| area.allocate(self.pending.epoch)) {
                self.journal_error = Some(error);
                return None;
            }
        }
        Some(Epoch(RandomState::new().hash_one(0_u8).to_le_bytes()))
    }

    /// Commits the pending changes and then `changes` to the tree, with the marker for `epoch`.
    fn checkpoint<'a, I: Iterator<Item = Change<'a>>>(
        &mut self,
        changes: impl Fn() -> I,
        epoch: Option<Epoch>,
    ) -> Result<(), Error> {
        match self.commit(&changes, epoch) {
            Err(error) if is_full(&error) && !self.pending.changes.is_empty() => {
                self.drain()?;
                self.commit(&changes, epoch)
            }
            result => result,
        }
    }

    /// Moves the pending changes to the tree in small commits. Each change may copy a page, and a full
    /// disk may not hold all of those at once. The epoch stays, so a restart replays every frame.
    fn drain(&mut self) -> Result<(), Error> {
        self.reread_marker()?;
        // The failed commit has left the reserve in unused pages. The next write reports an error.
        let _ = self.space.squeeze();
        let mut changes = BTreeMap::from_iter(frame::decode_changes(&self.pending.changes));
        let format = (changes.remove(marker::KEY)).unwrap_or(self.format.as_deref());
        let format = format.map(<[u8]>::to_vec);
        for part in Vec::from_iter(changes).chunks(DRAINED_CHANGES) {
            self.space.write(|| part.iter().copied())?;
            self.space.set_deferred(self.pending.changes.len());
        }
        (self.format, self.pending.changes) = (format, Vec::new());
        self.space.set_deferred(0);
        Ok(())
    }

    /// Drops the pending changes if a checkpoint has taken effect despite its error. They would undo a
    /// part of its batch.
    fn reread_marker(&mut self) -> Result<(), Error> {
        let stored = self.space.get(marker::KEY)?;
        let (epoch, format) = marker::unwrap(stored.as_deref());
        if epoch != self.pending.epoch {
            self.format = format.map(<[u8]>::to_vec);
            self.pending = Pending {
                epoch,
                ..Pending::default()
            };
        }
        Ok(())
    }

    fn commit<'a, I: Iterator<Item = Change<'a>>>(
        &mut self,
        changes: &impl Fn() -> I,
        epoch: Option<Epoch>,
    ) -> Result<(), Error> {
        let mut earlier = BTreeMap::from_iter(frame::decode_changes(&self.pending.changes));
        let mut format = (earlier.remove(marker::KEY)).unwrap_or(self.format.as_deref());
        for (key, value) in changes() {
            earlier.remove(key);
            if key == marker::KEY {
                format = value;
            }
        }
        let format = format.map(<[u8]>::to_vec);
        let wrapped = epoch.map(|epoch| marker::wrap(epoch, format.as_deref()));
        let first = (marker::KEY, wrapped.as_deref().or(format.as_deref()));
        self.space.write(|| {
            let earlier = earlier.iter().map(|(key, value)| (*key, *value));
            let later = changes().filter(|(key, _)| *key != marker::KEY);
            // The closure shortens the lifetime of the changes.
            let later = later.map(|(key, value)| -> Change<'_> { (key, value) });
            [first].into_iter().chain(earlier).chain(later)
        })?;
        self.format = format;
        self.pending = Pending {
            epoch,
            ..Pending::default()
        };
        Ok(())
    }

    /// Empties the journal and removes the marker, which shows that the store was closed. An error
    /// loses nothing.
    pub(crate) fn close(&mut self) -> Result<(), Error> {
        self.tail = None;
        self.reread_marker()?;
        if self.pending.epoch.is_some() {
            self.checkpoint(std::iter::empty, None)?;
        }
        // This only stores the sync checksum, which spares the next opening a pass over the file.
        // The caller finds an error with `take_hidden_error`.
        let _ = self.backend.sync_data();
        Ok(())
    }
}
