//! The long lines that streams have yet to write, under one memory budget.
//!
//! A line consists of pieces, and lines share the pieces that have the same source. Any number of
//! watchers of the same data therefore cost one copy and one serialisation. If different lines
//! exceed the budget, the new one waits, and then the one whose reader has paused longest is revoked.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How much output a stream may hold outside the budget.
pub(crate) const MAX_UNSHARED_BYTES: usize = 16 << 10;

/// The limit on all pieces and their sources. A single line may exceed it.
const MAX_BACKLOG_BYTES: usize = 32 << 20;

/// How long a client has to read a line before the line can be revoked.
const REVOCATION_GRACE: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Piece {
    source: Arc<[u8]>,
    text: Box<[u8]>,
}

impl Piece {
    fn bytes(&self) -> usize {
        self.source.len() + self.text.len()
    }
}

/// The pieces of a line that have not been written completely.
#[derive(Debug)]
struct Unwritten {
    pieces: VecDeque<Arc<Piece>>,
    created_at: Instant,
    read_at: Instant,
}

#[derive(Debug, Default)]
struct Table {
    pieces: BTreeMap<Arc<[u8]>, Arc<Piece>>,
    bytes: usize,
    lines: BTreeMap<u64, Unwritten>,
    last_id: u64,
}

impl Table {
    fn release(&mut self, piece: Arc<Piece>) {
        // The other reference is the table's.
        if Arc::strong_count(&piece) == 2 {
            self.bytes -= piece.bytes();
            self.pieces.remove(&piece.source);
        }
    }

    fn remove(&mut self, id: u64) {
        for piece in self
            .lines
            .remove(&id)
            .into_iter()
            .flat_map(|line| line.pieces)
        {
            self.release(piece);
        }
    }
}

/// The unwritten lines of all streams.
#[derive(Debug)]
pub(crate) struct Backlog {
    budget: usize,
    grace: Duration,
    table: Mutex<Table>,
    released: Condvar,
    /// Held while a line is built, because two incomplete lines could wait for each other.
    building: Mutex<()>,
}

impl Default for Backlog {
    fn default() -> Self {
        Self {
            budget: MAX_BACKLOG_BYTES,
            grace: REVOCATION_GRACE,
            table: Mutex::default(),
            released: Condvar::new(),
            building: Mutex::default(),
        }
    }
}

impl Backlog {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A line of `head`, a piece for each source, and `tail`. Equal sources must render equally,
    /// for all callers. This can wait for [`REVOCATION_GRACE`].
    pub(crate) fn line(
        self: &Arc<Self>,
        (head, tail): (Vec<u8>, &'static [u8]),
        sources: Vec<Arc<[u8]>>,
        render: impl Fn(&[u8]) -> Vec<u8>,
    ) -> Line {
        let _building = self.building.lock();
        let find = |source: Arc<[u8]>| self.table().pieces.get(&source).cloned().ok_or(source);
        let found: Vec<_> = sources.into_iter().map(find).collect();
        let mut own: HashSet<_> = found.iter().flatten().map(Arc::as_ptr).collect();
        let mut add = |source: Arc<[u8]>| {
            let piece = Arc::new(Piece {
                text: render(&source).into(),
                source,
            });
            let table = &mut *self.make_room(piece.bytes(), &own);
            let piece = table
                .pieces
                .entry(Arc::clone(&piece.source))
                .or_insert_with(|| {
                    table.bytes += piece.bytes();
                    piece
                });
            own.insert(Arc::as_ptr(piece));
            Arc::clone(piece)
        };
        let pieces: VecDeque<_> = found
            .into_iter()
            .map(|it| it.unwrap_or_else(&mut add))
            .collect();
        let bytes = head.len() + pieces.iter().map(|it| it.text.len()).sum::<usize>() + tail.len();
        let (mut table, now) = (self.table(), Instant::now());
        table.last_id += 1;
        let id = table.last_id;
        table.lines.insert(
            id,
            Unwritten {
                pieces,
                created_at: now,
                read_at: now,
            },
        );
        Line {
            head,
            shared: Some((Arc::clone(self), id)),
            tail,
            bytes,
        }
    }

    /// Waits until `bytes` more fit, or only the new line's `own` pieces are left.
    fn make_room(&self, bytes: usize, own: &HashSet<*const Piece>) -> MutexGuard<'_, Table> {
        let is_foreign = |piece| !own.contains(&piece);
        let mut table = self.table();
        while table.bytes + bytes > self.budget {
            let others = table
                .lines
                .iter()
                .filter(|(_, line)| line.pieces.iter().map(Arc::as_ptr).any(is_foreign));
            let Some((&id, line)) = others.min_by_key(|(_, line)| line.read_at) else {
                break;
            };
            match self.grace.checked_sub(line.created_at.elapsed()) {
                Some(rest) => {
                    let waited = self.released.wait_timeout(table, rest);
                    table = waited.unwrap_or_else(PoisonError::into_inner).0;
                }
                None => table.remove(id),
            }
        }
        table
    }

    /// Copies the next bytes of a line, so that a blocked write holds no piece. `offset` is the
    /// position in the first piece. Returns `None` after the last piece.
    fn read(&self, id: u64, offset: &mut usize) -> io::Result<Option<Vec<u8>>> {
        let mut table = self.table();
        let line = table.lines.get_mut(&id).ok_or(io::ErrorKind::TimedOut)?;
        let Some(rest) = line.pieces.front().and_then(|it| it.text.get(*offset..)) else {
            return Ok(None);
        };
        let part = rest.get(..MAX_UNSHARED_BYTES).unwrap_or(rest).to_vec();
        line.read_at = Instant::now();
        *offset += part.len();
        if part.len() == rest.len()
            && let Some(piece) = line.pieces.pop_front()
        {
            *offset = 0;
            table.release(piece);
            self.released.notify_one();
        }
        Ok(Some(part))
    }
}

/// A line of a stream, including its line break.
#[derive(Debug)]
pub(crate) struct Line {
    head: Vec<u8>,
    shared: Option<(Arc<Backlog>, u64)>,
    tail: &'static [u8],
    bytes: usize,
}

/// A short line, which needs no budget.
impl From<Vec<u8>> for Line {
    fn from(head: Vec<u8>) -> Self {
        Self {
            bytes: head.len(),
            head,
            shared: None,
            tail: &[],
        }
    }
}

impl Line {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn as_unshared(&self) -> Option<&[u8]> {
        self.shared.is_none().then_some(&self.head)
    }

    /// Writes the line in parts. Fails if it has been revoked.
    pub(super) fn write_to(self, mut to: impl io::Write) -> io::Result<()> {
        to.write_all(&self.head)?;
        if let Some((backlog, id)) = &self.shared {
            let mut offset = 0;
            while let Some(part) = backlog.read(*id, &mut offset)? {
                to.write_all(&part)?;
            }
        }
        to.write_all(self.tail)
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        if let Some((backlog, id)) = &self.shared {
            backlog.table().remove(*id);
            backlog.released.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A line with a piece of three bytes for each letter.
    fn line(backlog: &Arc<Backlog>, letters: &str) -> Line {
        let sources = letters.as_bytes().chunks(1).map(Arc::from).collect();
        backlog.line((b"[".to_vec(), b"]"), sources, |source| source.repeat(2))
    }

    fn text(line: Line) -> Option<String> {
        let mut bytes = Vec::new();
        line.write_to(&mut bytes).ok()?;
        String::from_utf8(bytes).ok()
    }

    fn backlog(budget: usize, grace: Duration) -> Arc<Backlog> {
        Arc::new(Backlog {
            budget,
            grace,
            ..Backlog::default()
        })
    }

    #[test]
    fn equal_lines_are_held_once_even_beyond_the_budget() {
        let backlog = backlog(3, Duration::ZERO);
        let lines = ["aba"; 3].map(|letters| line(&backlog, letters));
        assert_eq!(backlog.table().bytes, 6);
        assert_eq!(lines.map(|it| text(it).unwrap()), ["[aabbaa]"; 3]);
        assert_eq!(backlog.table().bytes, 0);
    }

    #[test]
    fn the_longest_stalled_line_that_frees_memory_is_revoked() {
        let backlog = backlog(9, Duration::ZERO);
        let lines = ["a", "ab", "ac", "ad"].map(|letters| line(&backlog, letters));
        assert_eq!(backlog.table().bytes, 9);
        assert_eq!(
            lines.map(|it| text(it).is_some()),
            [true, false, true, true]
        );
    }

    #[test]
    fn a_new_line_waits_for_a_reader_within_its_grace_period() {
        let backlog = backlog(3, Duration::from_mins(10));
        let first = line(&backlog, "a");
        std::thread::scope(|scope| {
            let second = scope.spawn(|| line(&backlog, "b"));
            while backlog.building.try_lock().is_ok() && !second.is_finished() {
                std::thread::yield_now();
            }
            assert_eq!(text(first).unwrap(), "[aa]");
            assert_eq!(text(second.join().unwrap()).unwrap(), "[bb]");
        });
    }
}
