//! Holds operations back until the node has found its cluster, as the [gate](super::gate) decides.
//!
//! Invalid arguments fail before the wait, and the wait counts against the operation's timeout.

use std::task::Poll;
use std::time::Duration;

use gossip_core::hosting::{HostedRequests, check_timeout};
use gossip_core::{Command, CommandError, Instant, MAX_QUERIES, Node, NodeId, QueryId, Targets};

use super::gate::Need;
use super::requests::table::HeldQuery;
use super::state::{Host, State};
use super::waiters::Interest;
use super::waits::Waiter;
use crate::api::items::SendError;

impl State {
    /// Whether a request or a message must wait. `None` stands for targets that are yet to be chosen.
    pub(crate) fn must_hold(&self, to: Option<NodeId>) -> bool {
        // A node that has stopped refuses the operation by itself.
        self.is_running() && !self.gate.is_met(Need::Members) && to != Some(self.node.id())
    }

    /// The result of a wait for the members that ends now.
    pub(crate) fn check_members(&self) -> Result<(), SendError> {
        match self.gate.poll(Need::Members) {
            Poll::Ready(result) => Ok(result?),
            Poll::Pending => Err(SendError::NotReady(self.gate.readiness())),
        }
    }

    /// Starts a query, or leaves it to [`State::review_held_queries`].
    pub(crate) fn start_or_hold_query(
        &mut self,
        id: QueryId,
        query: HeldQuery,
    ) -> Result<(), CommandError> {
        if !self.must_hold(None) {
            return self.start_query(id, query);
        }
        let only_target = match &query.targets {
            Targets::Members(ids) if ids.len() == 1 => ids.first().copied(),
            _ => None,
        };
        self.node
            .check_request(only_target, &query.topic, &query.payload)?;
        if self.requests.held_queries.len() >= MAX_QUERIES {
            return Err(CommandError::TooManyQueries);
        }
        self.requests.held_queries.insert(id, query);
        // The event loop must learn the deadline.
        self.request_turn();
        Ok(())
    }

    fn start_query(&mut self, id: QueryId, query: HeldQuery) -> Result<(), CommandError> {
        self.command(Command::Query {
            id,
            targets: query.targets,
            name: query.topic,
            payload: query.payload,
            timeout: query.deadline - self.now(),
        })
    }

    /// Starts or fails the held queries whose wait has ended, and returns the next deadline. The
    /// event loop does this, because a query is sent whether or not its answers are read.
    pub(crate) fn review_held_queries(&mut self, now: Instant) -> Option<Instant> {
        if self.requests.held_queries.is_empty() {
            return None;
        }
        let is_waiting = self.gate.poll(Need::Members).is_pending();
        let mut held = std::mem::take(&mut self.requests.held_queries);
        for (id, query) in held.extract_if(.., |_, it| !is_waiting || it.deadline <= now) {
            let started = self
                .check_members()
                .and_then(|()| Ok(self.start_query(id, query)?));
            if let Err(error) = started {
                self.router.fail_query(id, error, &mut self.waiters);
            }
        }
        let next_deadline = held.values().map(|query| query.deadline).min();
        self.requests.held_queries = held;
        next_deadline
    }
}

impl Host {
    /// Waits until a need is met, or the node leaves or stops.
    pub(crate) async fn wait_for(&self, need: Need) -> Result<(), CommandError> {
        let waiter = Waiter::new(self, Interest::Item);
        waiter.until(|state| state.gate.poll(need)).await
    }

    /// Waits until a request or a message may be sent, and returns what is left of its timeout.
    /// `check` tests its arguments before a wait.
    pub(crate) async fn wait_to_send(
        &self,
        to: Option<NodeId>,
        timeout: Duration,
        check: impl FnOnce(&Node) -> Result<(), CommandError>,
    ) -> Result<Duration, SendError> {
        check_timeout(timeout)?;
        if self.has_members.get() || !self.lock().must_hold(to) {
            return Ok(timeout);
        }
        let deadline = self.now() + timeout;
        check(&self.lock().node)?;
        // Boxed, so that this rare wait does not enlarge the future of every request.
        Box::pin(self.timeout(timeout, self.wait_for(Need::Members))).await;
        self.lock().check_members()?;
        Ok(deadline - self.now())
    }
}
