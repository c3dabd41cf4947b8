//! The last turns of nodes that leave without their event loops.
//!
//! The process may exit right afterwards, and the runtime may be gone already. So the calling thread
//! runs the turns, and polls the transports instead of waiting for a waker.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::{Context, Waker};
use std::time::{Duration, Instant};
use std::{io, thread};

use gossip_core::hosting::{HostedLifecycle, Patience};

use super::driver::{LoopDropped, Next};
use super::pump::Pump;
use crate::host::owner::{DROP_TIMEOUT, FLUSH_TIMEOUT, HAND_OVER_TIMEOUT};
use crate::host::state::State;
use crate::host::threads::Pumping;

/// The pause between two turns that found no work.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// What the last turns of a node do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LastTurns {
    SendOnly,
    AwaitConfirmation,
}

/// A node in its last turns.
pub(super) struct Departure {
    pump: Pump,
    turns: LastTurns,
    /// The time after the first turn at which the last one runs.
    limit: Duration,
    has_begun: bool,
    /// Set after the last turn. It holds the panic of a turn.
    outcome: Option<thread::Result<io::Result<()>>>,
}

/// What a node does after a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Continue,
    Wait,
    End,
}

impl Departure {
    pub(super) const fn new(pump: Pump, turns: LastTurns) -> Self {
        Self {
            pump,
            turns,
            limit: DROP_TIMEOUT,
            has_begun: false,
            outcome: None,
        }
    }

    /// Runs the next turn, unless the last one has run.
    fn advance(&mut self, elapsed: Duration) -> Step {
        if self.outcome.is_some() {
            return Step::End;
        }
        // This runs in a destructor, where a panic of a custom transport could abort the process.
        match catch_unwind(AssertUnwindSafe(|| self.turn(elapsed))) {
            Ok(Ok(step @ (Step::Continue | Step::Wait))) => step,
            outcome => {
                self.outcome = Some(outcome.map(|it| it.map(drop)));
                Step::End
            }
        }
    }

    fn turn(&mut self, elapsed: Duration) -> io::Result<Step> {
        let awaits_confirmation = self.turns == LastTurns::AwaitConfirmation;
        if !self.has_begun {
            self.has_begun = true;
            self.pump.is_receiving = awaits_confirmation;
            let timeout = if awaits_confirmation {
                HAND_OVER_TIMEOUT.saturating_sub(elapsed)
            } else {
                Duration::ZERO
            };
            self.pump.driver.host.lock().leave_within(timeout);
        }
        let Next::Wait(wait) = self.pump.turn(&mut Context::from_waker(Waker::noop()))? else {
            return Ok(Step::End);
        };
        if self.pump.is_flushing() {
            self.limit = self.limit.min(elapsed.saturating_add(FLUSH_TIMEOUT));
        }
        Ok(if elapsed >= self.limit {
            Step::End
        } else if wait == Some(Duration::ZERO) {
            Step::Continue
        } else if awaits_confirmation {
            Step::Wait
        } else {
            Step::End
        })
    }

    /// Closes the transport and the store, and ends the node.
    pub(super) fn finish(self) {
        let _pumping = Pumping::begin();
        let Self { pump, outcome, .. } = self;
        match outcome {
            Some(Ok(Ok(()))) if pump.driver.host.lock().has_owner => {
                pump.finish(Err(io::Error::other(LoopDropped)));
            }
            Some(Ok(outcome)) => pump.finish(outcome),
            Some(Err(_)) | None => drop(pump),
        }
    }
}

/// Makes the nodes leave. They take turns, so that they share one [`DROP_TIMEOUT`], and none waits
/// for another that no longer runs.
pub(super) fn leave_together(nodes: &mut [Departure]) {
    let _pumping = Pumping::begin();
    let began = Instant::now();
    loop {
        let turns = nodes.iter_mut().map(|it| it.advance(began.elapsed()));
        let steps: Vec<Step> = turns.collect();
        if steps.iter().all(|it| *it == Step::End) {
            return;
        }
        if !steps.contains(&Step::Continue) {
            thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Makes the nodes leave together, and ends them.
pub(super) fn depart(mut nodes: Vec<Departure>) {
    leave_together(&mut nodes);
    nodes.into_iter().for_each(Departure::finish);
}

impl State {
    /// Begins a short leave, or limits the one in progress to `timeout` from now.
    pub(crate) fn leave_within(&mut self, timeout: Duration) {
        if !self.is_running() {
            return;
        }
        let now = self.now();
        let deadline = match self.patience {
            Some(Patience::Until(earlier)) => earlier.min(now + timeout),
            Some(Patience::Graceful) if self.has_awaited_leave => now,
            Some(Patience::Graceful) | None => now + timeout,
        };
        self.patience = Some(Patience::Until(deadline));
        self.node.leave_at_once(now);
        self.request_turn();
    }

    /// Advances the leave of a dropped node. Returns when it needs the next turn.
    pub(crate) fn hurry_leave(&mut self) -> Option<gossip_core::Instant> {
        let patience = self.patience.filter(|_| self.is_running())?;
        let now = self.now();
        if self.node.hurry_leave(now, patience) {
            return Some(now);
        }
        match patience {
            Patience::Until(deadline) => Some(deadline),
            Patience::Graceful => None,
        }
    }
}
