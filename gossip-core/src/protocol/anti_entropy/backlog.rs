//! Thins out the SYNs that have queued up during a pause of this process (rule E14a).
//!
//! The answer to each would draw the same updates again, and on a slow link they would take longer
//! than the backlog itself.

use core::net::SocketAddr;

use crate::base::bounded::Bounded;
use crate::base::time::{Instant, part};
use crate::context::Env;

/// The intervals after a pause in which its backlog may still be arriving.
const BACKLOG_INTERVALS: u32 = 4;
/// The number of senders that are remembered. In a larger cluster, each has sent few SYNs.
const MAX_BACKLOG_SENDERS: usize = 16;

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    until: Instant,
    /// The senders of the latest admitted SYNs, each with the time of its next.
    admitted: Bounded<(SocketAddr, Instant), MAX_BACKLOG_SENDERS>,
}

impl Backlog {
    pub(crate) fn on_pause(&mut self, env: &Env) {
        self.until = env.in_intervals(BACKLOG_INTERVALS);
    }

    /// Returns whether a SYN from this address is to be answered.
    pub(crate) fn admit_syn(&mut self, env: &Env, from: SocketAddr) -> bool {
        if self.until <= env.now {
            self.admitted = Bounded::default();
            return true;
        }
        self.admitted.retain(|(_, next)| env.now < *next);
        let is_first = self.admitted.iter().all(|(sender, _)| *sender != from);
        if is_first {
            let next = env.now + part(env.config.interval, 2);
            self.admitted.push((from, next));
        }
        is_first
    }
}
