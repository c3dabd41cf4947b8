//! Streams as blocking iterators.
//!
//! Each stream has one type, for blocking and async code. It converts into an iterator, because a
//! type that was both would make `next()` ambiguous.

use std::future::poll_fn;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::mpsc::RecvTimeoutError;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_core::Stream;

use crate::host::park::block_on;

/// A stream as an iterator, which blocks its thread until the next item. A `for` loop or
/// `into_iter()` creates it.
#[derive(Debug)]
pub struct Blocking<S>(S);

/// The reason why no event or other item was returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoEvent {
    /// No item is available yet.
    #[error("no event is available yet")]
    Yet,
    /// The node has stopped or the query is done, and everything has been consumed.
    #[error("the node has stopped and will emit no more events")]
    Ended,
}

impl From<NoEvent> for RecvTimeoutError {
    fn from(reason: NoEvent) -> Self {
        match reason {
            NoEvent::Yet => Self::Timeout,
            NoEvent::Ended => Self::Disconnected,
        }
    }
}

impl<S: Stream + Unpin> Blocking<S> {
    /// Returns the next item without waiting.
    ///
    /// # Errors
    /// [`NoEvent`] says whether more items can follow.
    pub fn try_next(&mut self) -> Result<S::Item, NoEvent> {
        match Pin::new(&mut self.0).poll_next(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(item) => item.ok_or(NoEvent::Ended),
            Poll::Pending => Err(NoEvent::Yet),
        }
    }

    /// Waits up to `timeout`, in real time, for the next item.
    ///
    /// # Errors
    /// [`NoEvent`] says whether more items can follow.
    pub fn next_timeout(&mut self, timeout: Duration) -> Result<S::Item, NoEvent> {
        // An item that is already there needs no waker, and no time slice can hide it.
        match self.try_next() {
            Err(NoEvent::Yet) if !timeout.is_zero() => {}
            result => return result,
        }
        let next = poll_fn(|cx| Pin::new(&mut self.0).poll_next(cx));
        let item = block_on(timeout, next).ok_or(NoEvent::Yet)?;
        item.ok_or(NoEvent::Ended)
    }

    /// The stream, for async code.
    pub fn into_stream(self) -> S {
        self.0
    }
}

impl<S: Stream> From<S> for Blocking<S> {
    fn from(stream: S) -> Self {
        Self(stream)
    }
}

impl<S> Deref for Blocking<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.0
    }
}

impl<S: Stream + Unpin> Iterator for Blocking<S> {
    type Item = S::Item;

    fn next(&mut self) -> Option<S::Item> {
        self.next_timeout(Duration::MAX).ok()
    }
}

/// Implements `IntoIterator` for a stream.
macro_rules! iterable {
    ($stream:ty $(, $parameter:ident $(: $bound:path)?)?) => {
        impl $(<$parameter $(: $bound)?>)? IntoIterator for $stream {
            type Item = <Self as futures_core::Stream>::Item;
            type IntoIter = $crate::handle::watches::blocking::Blocking<Self>;

            fn into_iter(self) -> Self::IntoIter {
                self.into()
            }
        }
    };
}

pub(crate) use iterable;
