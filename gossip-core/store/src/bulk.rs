//! Applies changes to the table, page by page where their keys are adjacent.
//!
//! The records of one writer are sorted by version, so its new writes form a run, and so do those
//! that it replaces in order. Changing them singly would rewrite a page for each.

use std::iter::Peekable;
use std::ops::Bound;

use redb::{AccessGuard, CursorError, Error};

use crate::database::{Change, Usage};

type Table<'a> = redb::Table<'a, &'static [u8], &'static [u8]>;

/// The number of removals from which a scan of their range, up to 256 records, is used.
const MIN_RANGE_REMOVALS: usize = 16;

/// Applies changes in order. Any order is correct, and ascending keys are fastest.
pub(crate) fn apply<'a>(
    table: &mut Table<'_>,
    usage: &mut Usage,
    changes: impl Iterator<Item = Change<'a>>,
) -> Result<(), Error> {
    let (mut changes, mut removals) = (changes.peekable(), Vec::new());
    while let Some((mut key, value)) = changes.next() {
        if let Some(value) = value {
            let old = table.insert(key, value)?;
            usage.replace(key, old.as_ref().map(AccessGuard::value), Some(value));
            let is_new = old.is_none();
            drop(old);
            if is_new && matches!(changes.peek(), Some((next, Some(_))) if is_near(key, next)) {
                insert_after(table, usage, key, &mut changes)?;
            }
        } else {
            removals.clear();
            removals.push(key);
            while let Some((next, _)) =
                changes.next_if(|(next, value)| value.is_none() && is_near(key, next))
            {
                removals.push(next);
                key = next;
            }
            remove(table, usage, &removals)?;
        }
    }
    Ok(())
}

/// Whether `next` is greater than `key`, and differs only in its last byte.
fn is_near(key: &[u8], next: &[u8]) -> bool {
    let parts = key.split_last().zip(next.split_last());
    parts.is_some_and(|((a, start), (b, next_start))| a < b && start == next_start)
}

/// Inserts the next changes while they ascend within the gap after `previous`.
fn insert_after<'a>(
    table: &mut Table<'_>,
    usage: &mut Usage,
    previous: &[u8],
    changes: &mut Peekable<impl Iterator<Item = Change<'a>>>,
) -> Result<(), Error> {
    let mut cursor = table.lower_bound_mut(Bound::Excluded(previous))?;
    while let Some(&(key, Some(value))) = changes.peek() {
        match cursor.insert_before(key, value) {
            Err(CursorError::UnorderedKey) => break,
            inserted => inserted?,
        }
        usage.replace(key, None, Some(value));
        changes.next();
    }
    Ok(cursor.close()?)
}

/// Removes ascending keys that are near one another.
fn remove(table: &mut Table<'_>, usage: &mut Usage, keys: &[&[u8]]) -> Result<(), Error> {
    if let [first, .., last] = *keys
        && keys.len() >= MIN_RANGE_REMOVALS
    {
        return Ok(table.retain_in(first..=last, |key, old| {
            let is_removed = keys.binary_search(&key).is_ok();
            if is_removed {
                usage.replace(key, Some(old), None);
            }
            !is_removed
        })?);
    }
    for key in keys {
        let old = table.remove(key)?;
        usage.replace(key, old.as_ref().map(AccessGuard::value), None);
    }
    Ok(())
}
