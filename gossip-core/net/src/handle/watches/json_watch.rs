//! The source of a watch of one JSON document.

use std::marker::PhantomData;
use std::task::{Poll, Waker};

use gossip_core::hosting::{HostedLifecycle, HostedMap};
use gossip_core::logging::log_limited;
use gossip_core::{JsonError, Key, KeyError, Value};
use serde::de::DeserializeOwned;

use crate::host::state::Host;
use crate::host::waiters::Interest;
use crate::host::waits::{Waiter, poll_item};

/// The source of a `JsonWatch`.
#[derive(Debug)]
pub(crate) struct JsonSource<T> {
    pub(crate) waiter: Waiter,
    /// `None` once an invalid key has been reported.
    key: Option<Result<Key, KeyError>>,
    /// The value that was last yielded, or `None` before the first item.
    yielded: Option<Option<Value>>,
    document: PhantomData<fn() -> T>,
}

impl<T> JsonSource<T> {
    pub(crate) fn new(host: &Host, key: &str) -> Self {
        Self {
            waiter: Waiter::new(host, Interest::Item),
            key: Some(Key::new(key)),
            yielded: None,
            document: PhantomData,
        }
    }

    /// Makes the watch yield its document again.
    pub(crate) fn restart(&mut self) {
        self.yielded = None;
    }
}

impl<T: DeserializeOwned> JsonSource<T> {
    pub(crate) fn poll_next(
        &mut self,
        waker: &Waker,
    ) -> Poll<Option<Result<Option<T>, JsonError>>> {
        let Some(Ok(key)) = &self.key else {
            let error = self.key.take().and_then(Result::err);
            if let Some(error) = &error {
                let mut state = self.waiter.lock();
                let now = state.now();
                log_limited!(warn, state.node.logger(), now, "watch", "a watched document has an invalid key", error = %error);
            }
            return Poll::Ready(error.map(|error| Err(error.into())));
        };
        let id = self.waiter.id().0;
        let changed = poll_item(&self.waiter, waker, |state| {
            if self.yielded.is_none() && !state.may_begin_watch() {
                return None;
            }
            // The prefix watch only wakes this one. Renewing it discards the changes of longer keys
            // without copying their values.
            state.node.remove_watch(id);
            state.node.add_watch(id, key.as_str());
            let value = state.node.get(key).map(|reading| reading.to_value());
            (self.yielded.as_ref() != Some(&value)).then_some(value)
        });
        changed.map(|changed| {
            let value = self.yielded.insert(changed?);
            let document = value.as_ref().map(Value::parse_json).transpose();
            if document.is_err() {
                let mut state = self.waiter.lock();
                let now = state.now();
                log_limited!(
                    warn,
                    state.node.logger(),
                    now,
                    "watch",
                    "a watched document does not decode",
                    key = key.as_str()
                );
            }
            Some(document)
        })
    }
}

impl<T> Drop for JsonSource<T> {
    fn drop(&mut self) {
        let id = self.waiter.id().0;
        self.waiter.host().clean_up(move |state| {
            state.node.remove_watch(id);
        });
    }
}
