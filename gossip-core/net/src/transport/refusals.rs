//! The refusals that a transport has yet to report.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::task::Context;

/// The addresses kept between two turns. Further traffic to any other is refused again.
const MAX_REFUSALS: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct Refusals {
    addresses: BTreeSet<SocketAddr>,
    needs_wake: bool,
}

impl Refusals {
    pub(crate) fn push(&mut self, address: SocketAddr) {
        if self.addresses.len() < MAX_REFUSALS {
            self.needs_wake |= self.addresses.insert(address);
        }
    }

    pub(crate) fn pop(&mut self) -> Option<SocketAddr> {
        self.needs_wake = false;
        self.addresses.pop_first()
    }

    /// Requests a turn for new refusals, because the event loop takes them only when it receives.
    pub(crate) fn wake(&mut self, cx: &Context<'_>) {
        if std::mem::take(&mut self.needs_wake) {
            cx.waker().wake_by_ref();
        }
    }
}
