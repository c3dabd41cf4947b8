//! Lets a host use a [`Store`].

use std::task::{Context, Poll};
use std::time::Duration;

use gossip_core::{CloseError, Node};
use gossip_store::Store;

use super::platform::Storage;

type Record = (Vec<u8>, Vec<u8>);

impl Storage for Store {
    fn take_records(&mut self) -> Vec<Record> {
        self.take_records()
    }

    fn drain_records(&mut self) -> Box<dyn Iterator<Item = Record>> {
        Box::new(self.drain_records())
    }

    fn follow(&self, node: &mut Node) -> Option<Duration> {
        self.follow(node)
    }

    fn catch_up(&self, node: &mut Node) -> u64 {
        self.catch_up(node)
    }

    fn wait(&self, batch: u64, timeout: Duration) -> Option<()> {
        self.wait(batch, timeout).ok()
    }

    fn poll_stored(&self, cx: &Context<'_>, batch: u64) -> Poll<Option<()>> {
        self.poll_durable(cx, batch).map(Result::ok)
    }

    fn failure(&self) -> Option<String> {
        self.failure()
    }

    fn close(&self) -> Result<(), CloseError> {
        self.close()
    }
}
