//! Measures how soon the nodes behind a lasting cut learn of it.

use std::time::Duration;

use gossip_core::split::{Advice, Split, Strategy};
use gossip_core::{Instant, Node};

const STABLE_AFTER: Duration = Duration::from_secs(10);

/// What one node's application has learned, in seconds since the cut.
pub struct CutOff {
    split: Split,
    was_isolated: bool,
    pub isolated_after: f64,
    pub advised_after: f64,
}

impl CutOff {
    pub fn new() -> Self {
        Self {
            split: Split::new(Strategy::KeepMajority, STABLE_AFTER),
            was_isolated: false,
            isolated_after: 0.0,
            advised_after: 0.0,
        }
    }

    /// Reads a node after an input. Each time advances until its condition holds for good.
    pub fn review(&mut self, now: Instant, since_cut: f64, node: &Node) {
        if !std::mem::replace(&mut self.was_isolated, node.is_isolated()) {
            self.isolated_after = since_cut;
        }
        // Looking ahead makes the result independent of how often the node has inputs.
        if self.split.clone().review(now + STABLE_AFTER, node) != Advice::Stop {
            self.advised_after = since_cut + STABLE_AFTER.as_secs_f64();
        }
        self.split.review(now, node);
    }
}
