//! The watches of a [`MapView`](crate::MapView).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_core::Stream;
#[cfg(feature = "json")]
use gossip_core::JsonError;
use gossip_core::{Key, Value};
#[cfg(feature = "json")]
use serde::de::DeserializeOwned;

use super::blocking::iterable;
use super::current::Current;
#[cfg(feature = "json")]
use super::json_watch::JsonSource;
use super::prefix_watch::PrefixSource;
use crate::api::entries::Entries;
use crate::api::items::MapUpdate;

/// A snapshot of part of the shared map, then its changes. See
/// [`MapView::watch_prefix`](crate::MapView::watch_prefix).
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops. Abandoning a wait for an item loses nothing.
#[derive(Debug)]
pub struct MapWatch(pub(crate) PrefixSource);

impl MapWatch {
    /// The current entries, for any task or thread to read. They are a state that the map had at one
    /// instant, and are empty until the node has its cluster's map.
    #[must_use]
    pub fn into_current(mut self) -> Current<Entries> {
        self.0.restart();
        self.0.waiter.wake_immediately();
        let host = self.0.waiter.host().clone();
        Current::new(
            host,
            self,
            Entries::default(),
            |entries, update| match update {
                MapUpdate::Snapshot(snapshot) => {
                    *entries = Arc::new(snapshot.into_iter().collect())
                }
                MapUpdate::Changes(changes) => Arc::make_mut(entries).apply(changes),
            },
        )
    }
}

impl Stream for MapWatch {
    type Item = MapUpdate;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<MapUpdate>> {
        self.0.poll_next(cx.waker())
    }
}

iterable!(MapWatch);

/// A part of a snapshot or of a set of changes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MapPage {
    /// Whether the consumer must clear its copy before it applies the entries.
    pub starts_snapshot: bool,
    /// The keys to update, in order. `None` removes a key.
    pub entries: Vec<(Key, Option<Value>)>,
    /// Whether the copy, with this page applied, is a state that the map had at one instant.
    pub is_complete: bool,
}

/// A [`MapWatch`] that yields its items in pages. See
/// [`MapView::watch_pages`](crate::MapView::watch_pages).
#[derive(Debug)]
pub struct PageWatch(pub(crate) PrefixSource);

impl PageWatch {
    /// Makes the watch begin without waiting for the cluster's map. Its first snapshot may then be
    /// empty or partial, and the rest arrives as changes.
    #[must_use]
    pub const fn allow_unsynced(mut self) -> Self {
        self.0.has_begun = true;
        self
    }

    /// Skips all pending pages, including the first snapshot, and returns whether there were any.
    pub fn mark_seen(&mut self) -> bool {
        self.0.mark_seen()
    }
}

impl Stream for PageWatch {
    type Item = MapPage;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<MapPage>> {
        self.0.poll_page(cx.waker())
    }
}

iterable!(PageWatch);

/// A JSON document in the shared map, whenever it changes. See
/// [`MapView::watch_json`](crate::MapView::watch_json).
///
/// It is a [`Stream`], and converts into an iterator like a [`MapWatch`].
#[cfg(feature = "json")]
#[derive(Debug)]
pub struct JsonWatch<T>(pub(crate) JsonSource<T>);

#[cfg(feature = "json")]
impl<T: DeserializeOwned + Send + Sync + 'static> JsonWatch<T> {
    /// The current document, for any task or thread to read. It is `None` while the key has no value,
    /// and until the node has its cluster's map.
    ///
    /// A value that does not decode leaves the last document that was read in place, and is logged.
    /// [`MapView::get_json`](crate::MapView::get_json) returns that error.
    #[must_use]
    pub fn into_current(mut self) -> Current<Option<T>> {
        self.0.restart();
        self.0.waiter.wake_immediately();
        let host = self.0.waiter.host().clone();
        Current::new(host, self, None, |current, read| {
            if let Ok(document) = read {
                *current = Arc::new(document);
            }
        })
    }
}

#[cfg(feature = "json")]
impl<T: DeserializeOwned> Stream for JsonWatch<T> {
    type Item = Result<Option<T>, JsonError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next(cx.waker())
    }
}

#[cfg(feature = "json")]
iterable!(JsonWatch<T>, T: DeserializeOwned);
