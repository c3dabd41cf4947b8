//! Invariants of queries.

use core::fmt;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use gossip_core::{AnswerToken, Event, NodeId, QueryId};

use super::Violation;

/// How long after its deadline a query may finish without counting as late.
const SLACK: Duration = Duration::from_millis(5);

/// Tracks the queries that every process sends and receives.
///
/// Times may be measured from any fixed starting point.
#[derive(Debug, Default)]
pub struct Queries {
    /// The open queries of each process.
    open: BTreeMap<NodeId, BTreeMap<QueryId, Open>>,
    /// The incoming queries that have been delivered to each process, by their answer tokens.
    delivered: BTreeMap<NodeId, BTreeSet<AnswerToken>>,
}

#[derive(Debug)]
struct Open {
    until: Duration,
    answered: BTreeSet<NodeId>,
    /// Whether the query is exempt from the checks of its deadline and result, because the
    /// requesting process was delayed or has lost events.
    is_excused: bool,
}

/// A violated invariant of queries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryViolation {
    /// A query was delivered to a process twice.
    ToldAgain {
        /// The requester.
        asker: NodeId,
    },
    /// An answer was delivered twice, or for a query that is not open.
    AnswerInVain {
        /// The query.
        query: QueryId,
        /// The responder.
        from: NodeId,
    },
    /// A query that is not open was reported as done.
    DoneInVain {
        /// The query.
        query: QueryId,
    },
    /// A finished query has a wrong answer count, or lists a responder as missing.
    WrongResult {
        /// The query.
        query: QueryId,
        /// The reported number of answers.
        counted: usize,
        /// The members that answered.
        answered: Vec<NodeId>,
        /// The members reported as missing.
        missing: Vec<NodeId>,
    },
    /// A query did not finish in time.
    Late {
        /// The query.
        query: QueryId,
        /// The time past its deadline.
        by: Duration,
    },
}

impl From<QueryViolation> for Violation {
    fn from(wrong: QueryViolation) -> Self {
        Self::Query(wrong)
    }
}

impl Queries {
    /// Records a query that a node accepted, which must finish by `until`.
    pub(crate) fn asked(&mut self, asker: NodeId, query: QueryId, until: Duration) {
        let open = Open {
            until,
            answered: BTreeSet::new(),
            is_excused: false,
        };
        self.open.entry(asker).or_default().insert(query, open);
    }

    /// Records the end of a process and of its queries.
    pub(crate) fn end(&mut self, node: NodeId) {
        self.open.remove(&node);
        self.delivered.remove(&node);
    }

    /// Allows the open queries of a delayed process to finish late.
    pub(crate) fn excuse(&mut self, node: NodeId) {
        let open = self.open.get_mut(&node).into_iter().flatten();
        open.for_each(|(_, open)| open.is_excused = true);
    }

    /// Checks an event: each query and each answer is delivered once, and each query ends once and
    /// in time.
    pub(crate) fn observe(
        &mut self,
        node: NodeId,
        event: &Event,
        now: Duration,
    ) -> Option<Violation> {
        let wrong = match event {
            Event::Lagged => {
                self.excuse(node);
                return None;
            }
            Event::Query { from, token, .. } => {
                let is_new = self.delivered.entry(node).or_default().insert(*token);
                (!is_new).then_some(QueryViolation::ToldAgain { asker: *from })
            }
            Event::Answer { query, from, .. } => {
                let open = self.open.entry(node).or_default().get_mut(query);
                let is_new = open.is_some_and(|open| open.answered.insert(*from));
                let (query, from) = (*query, *from);
                (!is_new).then_some(QueryViolation::AnswerInVain { query, from })
            }
            Event::QueryDone {
                query,
                answered,
                missing,
            } => {
                let Some(open) = self.open.entry(node).or_default().remove(query) else {
                    return Some(QueryViolation::DoneInVain { query: *query }.into());
                };
                open.check(*query, *answered, missing, now)
            }
            _ => None,
        };
        wrong.map(Violation::from)
    }

    /// Checks that a process has no overdue query. It can be called at any time.
    #[must_use]
    pub(crate) fn late(&self, node: NodeId, now: Duration) -> Option<Violation> {
        let mut open = self.open.get(&node).into_iter().flatten();
        let (query, open) = open.find(|(_, open)| !open.is_excused && open.until + SLACK < now)?;
        let (query, by) = (*query, now.saturating_sub(open.until));
        Some(QueryViolation::Late { query, by }.into())
    }
}

impl Open {
    fn check(
        &self,
        query: QueryId,
        counted: usize,
        missing: &[NodeId],
        now: Duration,
    ) -> Option<QueryViolation> {
        if self.is_excused {
            return None;
        }
        if now > self.until + SLACK {
            let by = now.saturating_sub(self.until);
            return Some(QueryViolation::Late { query, by });
        }
        let is_both = missing.iter().any(|id| self.answered.contains(id));
        (is_both || counted != self.answered.len()).then(|| QueryViolation::WrongResult {
            query,
            counted,
            answered: self.answered.iter().copied().collect(),
            missing: missing.to_vec(),
        })
    }
}

impl fmt::Display for QueryViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ToldAgain { asker } => write!(f, "receives a query or message of {asker} twice"),
            Self::AnswerInVain { query, from } => {
                write!(
                    f,
                    "reports a false answer of {from} to query or message {}",
                    query.0
                )
            }
            Self::DoneInVain { query } => {
                write!(
                    f,
                    "reports the end of query or message {}, which is not open",
                    query.0
                )
            }
            Self::WrongResult {
                query,
                counted,
                answered,
                missing,
            } => write!(
                f,
                "counts {counted} answers to query {}, of {answered:?}, and finds {missing:?} missing",
                query.0
            ),
            Self::Late { query, by } => write!(f, "ends query or message {} {by:?} late", query.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gossip_core::Value;

    const ASKER: NodeId = NodeId::from_u64(1);
    const ONE: NodeId = NodeId::from_u64(2);
    const OTHER: NodeId = NodeId::from_u64(3);
    const QUERY: QueryId = QueryId(7);
    const SECOND: Duration = Duration::from_secs(1);

    fn answer(from: NodeId) -> Event {
        Event::Answer {
            query: QUERY,
            from,
            payload: Value::default(),
        }
    }

    fn done(answered: usize, missing: &[NodeId]) -> Event {
        Event::QueryDone {
            query: QUERY,
            answered,
            missing: missing.to_vec(),
        }
    }

    /// A query with a deadline of two seconds, which one member has answered after one.
    fn answered() -> Queries {
        let mut queries = Queries::default();
        queries.asked(ASKER, QUERY, 2 * SECOND);
        assert_eq!(queries.observe(ASKER, &answer(ONE), SECOND), None);
        queries
    }

    fn wrong(queries: &mut Queries, event: &Event, now: Duration) -> String {
        let wrong = queries.observe(ASKER, event, now);
        wrong.map(|wrong| wrong.to_string()).unwrap_or_default()
    }

    #[test]
    fn a_query_ends_once_and_in_time() {
        let mut queries = answered();
        assert_eq!(queries.late(ASKER, 2 * SECOND), None);
        assert!(queries.late(ASKER, 3 * SECOND).is_some());
        assert_eq!(wrong(&mut queries, &done(1, &[OTHER]), 2 * SECOND), "");
        assert_eq!(queries.late(ASKER, 3 * SECOND), None);
        let again = wrong(&mut queries, &done(1, &[OTHER]), 2 * SECOND);
        assert!(again.contains("not open"), "{again}");
        let late = wrong(&mut answered(), &done(1, &[]), 3 * SECOND);
        assert!(late.contains("late"), "{late}");
        let mut excused = answered();
        excused.excuse(ASKER);
        assert_eq!(excused.late(ASKER, 3 * SECOND), None);
        assert_eq!(wrong(&mut excused, &done(1, &[]), 3 * SECOND), "");
    }

    #[test]
    fn a_duplicate_answer_or_a_wrong_result_is_caught() {
        let again = wrong(&mut answered(), &answer(ONE), SECOND);
        assert!(again.contains("false answer"), "{again}");
        for (counted, missing) in [(2, OTHER), (0, OTHER), (1, ONE)] {
            let message = wrong(&mut answered(), &done(counted, &[missing]), SECOND);
            assert!(message.contains("missing"), "{message}");
        }
    }
}
