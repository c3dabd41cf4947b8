//! Deleting the keys with a prefix, a page at a time.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use gossip_core::hosting::HostedMap;
use gossip_core::{Command, CommandError, Key};

use crate::host::state::{Host, State};
use crate::host::waiters::Interest;
use crate::host::waits::Waiter;

/// The number of keys, with or without a value, that one page examines.
const DELETE_PAGE_KEYS: usize = 512;

/// The progress of a deletion.
#[derive(Debug)]
struct PrefixDeletion<'a> {
    prefix: &'a str,
    /// The key after which the next page starts.
    after: String,
    page_keys: usize,
    /// How many more keys the scan can meet if nobody adds any. Set by the first page.
    expected: Option<usize>,
    deleted: usize,
}

impl<'a> PrefixDeletion<'a> {
    const fn new(prefix: &'a str) -> Self {
        Self {
            prefix,
            after: String::new(),
            page_keys: DELETE_PAGE_KEYS,
            expected: None,
            deleted: 0,
        }
    }

    /// Deletes the next page. Returns whether it was the last.
    fn delete_page(&mut self, state: &mut State) -> Result<bool, CommandError> {
        if !state.is_running() {
            return Err(CommandError::Stopped);
        }
        let expected = self.expected.unwrap_or(state.node.held_keys());
        let page: Vec<(Key, bool)> = (state.node.scan_after(self.prefix, &self.after))
            .filter_map(|(key, reading)| Some((Key::new(key).ok()?, reading.is_some())))
            .take(self.page_keys)
            .collect();
        let is_last = page.len() < self.page_keys;
        self.expected = Some(expected.saturating_sub(page.len()));
        if expected < page.len() {
            // A writer adds keys ahead of the scan as fast as they are deleted. The map is bounded,
            // so growing pages overtake it.
            self.page_keys = self.page_keys.saturating_mul(2);
        }
        if let Some((last, _)) = page.last() {
            self.after = last.as_str().into();
        }
        for (key, is_readable) in page {
            if state.node.holds_value(&key) {
                // Unlike `Delete`, this also removes unresolved siblings.
                state.command(Command::Resolve { key, value: None })?;
                self.deleted = self.deleted.saturating_add(is_readable.into());
            }
        }
        Ok(is_last)
    }
}

impl Host {
    /// Deletes the keys with a prefix that the node holds, and returns how many had a readable value.
    ///
    /// # Errors
    /// As [`Handle::command`](crate::Handle::command).
    pub async fn delete_held_prefix(&self, prefix: &str) -> Result<usize, CommandError> {
        let waiter = Waiter::new(self, Interest::Change);
        let mut deletion = PrefixDeletion::new(prefix);
        let mut pages = pin!(waiter.until(|state| match deletion.delete_page(state) {
            Ok(false) => {
                // The event loop may share this thread, so the next page waits for its turn.
                state.request_turn();
                Poll::Pending
            }
            result => Poll::Ready(result.map(|_| deletion.deleted)),
        }));
        poll_fn(|cx| {
            self.give_way();
            pages.as_mut().poll(cx)
        })
        .await
    }
}
