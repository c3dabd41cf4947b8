//! The operations that all interfaces offer, and a `BTreeMap` that offers them as a baseline.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::ops::Bound;
use std::time::Duration;

use gossip_bench::Outcome;

use crate::case::Probe;
use crate::shape::Shape;

/// A TTL that outlasts a measurement.
pub(crate) const TTL: Duration = Duration::from_mins(10);

/// A write, with its key and value.
#[derive(Clone, Copy)]
pub(crate) enum Write<'a> {
    Put(&'a str, &'a str),
    PutWithTtl(&'a str, &'a str),
    Batch(&'a [String], &'a str),
    Delete(&'a str),
    DeletePrefix(&'a str),
    Increment(&'a str),
    IncrementWithTtl(&'a str),
    State(&'a str, &'a str),
    Attribute(&'a str, &'a str),
    Broadcast(&'a str, &'a str),
}

pub(crate) trait Api {
    fn write(&mut self, write: Write<'_>) -> Outcome<()>;

    /// Whether the key has a value.
    fn get(&mut self, key: &str) -> Outcome<bool>;

    /// Reads one page, and returns its length.
    fn page(&mut self, prefix: &str, after: &str, limit: usize) -> Outcome<usize>;

    /// Reads all entries with a prefix, and returns their number.
    fn list(&mut self, prefix: &str) -> Outcome<usize> {
        self.page(prefix, "", usize::MAX)
    }

    /// Writes many keys in the fastest way.
    fn load(&mut self, keys: &[String], shape: &Shape) -> Outcome<()> {
        let mut keys = keys.iter().enumerate();
        keys.try_for_each(|(number, key)| self.write(Write::Put(key, shape.value(number))))
    }

    fn probe(&self) -> Outcome<Option<Probe>> {
        Ok(None)
    }
}

impl Api for BTreeMap<String, Vec<u8>> {
    fn write(&mut self, write: Write<'_>) -> Outcome<()> {
        match write {
            Write::Put(key, value)
            | Write::PutWithTtl(key, value)
            | Write::State(key, value)
            | Write::Attribute(key, value)
            | Write::Broadcast(key, value) => drop(self.insert(key.into(), value.into())),
            Write::Batch(keys, value) => {
                self.extend(keys.iter().map(|key| (key.clone(), value.into())));
            }
            Write::Delete(key) => drop(self.remove(key)),
            Write::DeletePrefix(prefix) => self.retain(|key, _| !key.starts_with(prefix)),
            Write::Increment(key) | Write::IncrementWithTtl(key) => {
                let total = self.entry(key.into()).or_default();
                let sum = total.as_slice().try_into().map_or(0, u64::from_le_bytes) + 1;
                *total = sum.to_le_bytes().into();
            }
        }
        Ok(())
    }

    fn get(&mut self, key: &str) -> Outcome<bool> {
        Ok(black_box(Self::get(self, key).cloned()).is_some())
    }

    fn page(&mut self, prefix: &str, after: &str, limit: usize) -> Outcome<usize> {
        let page: Vec<_> = self
            .range::<str, _>((Bound::Excluded(after.max(prefix)), Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(prefix))
            .take(limit)
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        Ok(black_box(page).len())
    }
}
