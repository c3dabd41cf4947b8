//! Checks that in a converged cluster without faults, every node gets an answer from every other
//! to which it has a route.

use core::time::Duration;

use gossip_core::{Command, Event, Key, NodeId, QueryId, Targets, Value};

use crate::invariant::{Deadline, QueryViolation};
use crate::sim::{Action, Answers, Finding, HostId};
use crate::swarm::player::Player;

/// No episode uses this id, or those just below it, which retries take.
const QUERY: QueryId = QueryId(u64::MAX);

const TIMEOUT: Duration = Duration::from_secs(10);

/// Longer than the query, so that the asker has to prove its address, and short enough for the
/// smallest datagram.
const ANSWER_BYTES: usize = 300;

impl Player {
    /// Makes each live node query all others in turn.
    pub(super) fn check_queries(&mut self) {
        self.world.set_answers(Some(Answers {
            after: Duration::ZERO,
            payload: Value::new(vec![b'a'; ANSWER_BYTES]).expect("a valid value"),
        }));
        let truth = self.world.truth();
        let hosts = self.world.hosts().iter();
        let hosts = hosts.map(|host| (host.id(), host.node_id()));
        let live: Vec<(HostId, NodeId)> = hosts.filter(|(_, id)| truth.is_live(*id)).collect();
        for (asker, _) in &live {
            let topology = self.world.network().topology();
            let others = live
                .iter()
                .filter(|(host, _)| host != asker && topology.has_route(*asker, *host));
            self.call_roll(*asker, others.map(|(_, id)| *id).collect());
            if !self.findings.is_empty() {
                break;
            }
        }
    }

    /// Runs one query until the `missing` nodes have answered or it times out, and removes those
    /// that answer.
    fn query(&mut self, asker: HostId, id: QueryId, missing: &mut Vec<NodeId>) {
        let query = Command::Query {
            id,
            targets: Targets::All,
            name: Key::new("roll").expect("a valid key"),
            payload: Value::default(),
            timeout: TIMEOUT,
        };
        let deadline = self.world.now() + TIMEOUT;
        self.perform(Action::Command(asker, query));
        while !missing.is_empty()
            && let Some(step) = self.step(deadline)
        {
            for event in self.world.events().iter().filter(|_| step.host == asker) {
                if let Event::Answer { query, from, .. } = event
                    && *query == id
                {
                    missing.retain(|id| id != from);
                }
            }
        }
    }

    /// Repeats a query until each of the `others` has answered once.
    fn call_roll(&mut self, asker: HostId, others: Vec<NodeId>) {
        let (began, mut missing) = (self.world.now(), others.clone());
        for attempt in 0..u64::from(Deadline::MAX_RATIO) {
            self.query(asker, QueryId(QUERY.0 - attempt), &mut missing);
            if missing.is_empty() {
                break;
            }
        }
        let taken = self.world.now().since(began);
        self.timings.record(Deadline::RollCall, taken, TIMEOUT);
        if !missing.is_empty() {
            let mut answered = others;
            answered.retain(|id| !missing.contains(id));
            let wrong = QueryViolation::WrongResult {
                query: QUERY,
                counted: answered.len(),
                answered,
                missing,
            };
            self.findings.push(Finding {
                at: self.world.now(),
                host: asker,
                violation: wrong.into(),
            });
        }
    }
}
