//! The oracle of [calls](super::calls): what has become of each recent one.
//!
//! - A call is served at most once, by all processes of its target together.
//! - A call that has failed as safe to retry is not served, before or after that.
//! - Requests and answers arrive intact.
//! - A call ends exactly once and by its deadline, and with an answer if the cluster is healthy.
//! - An overloaded topic answers most of what it serves in time, and fails nine tenths of the rest
//!   as safe to retry.

use std::collections::VecDeque;

use gossip_core::hosting::NoAnswer;
use gossip_core::{AnswerToken, MAX_VALUE, NodeId, Value};

use super::cluster::Cluster;
use super::host::Host;
use super::ledger::RETENTION_MS;
use super::payload::{Payload, Purpose, number_of};
use crate::num::count;

/// A result is polled in the step after its timer has run.
const RESULT_DELAY_MS: u64 = 1;

/// The number of calls to the overloaded topic that are judged together.
const SAMPLE_CALLS: u64 = 200;

const SERVED_AND_RETRY_SAFE: &str = "a call was served although it failed as safe to retry";

/// What a call's handler does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// It answers at once.
    Plain,
    /// It calls its own topic first, which starts a chain of this many further calls.
    Nested(u8),
    /// It belongs to a topic that gets more calls than it can serve.
    Overload,
}

impl Kind {
    pub(super) const fn timeout_ms(self) -> u64 {
        match self {
            Self::Plain | Self::Nested(_) => 10_000,
            Self::Overload => 400,
        }
    }
}

/// A request that a handler has taken.
#[derive(Clone, Copy, Debug)]
pub(super) struct Served {
    pub(super) number: u64,
    pub(super) token: AnswerToken,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) from: Host,
    pub(super) to: Host,
    pub(super) kind: Kind,
    /// The request whose handler waits for this call.
    pub(super) parent: Option<Served>,
    pub(super) started_ms: u64,
}

impl Call {
    pub(super) const fn deadline_ms(&self) -> u64 {
        self.started_ms + self.kind.timeout_ms()
    }
}

#[derive(Debug)]
struct Entry {
    call: Call,
    is_open: bool,
    is_served: bool,
    /// The failure, if it was one that is safe to retry.
    retry_safe_failure: Option<NoAnswer>,
}

/// How many of some calls have had the better of two outcomes.
#[derive(Debug, Default)]
struct Sample {
    calls: u64,
    good: u64,
}

impl Sample {
    /// Adds a call. Returns the percentage of good ones if that completes the sample.
    fn add(&mut self, is_good: bool) -> Option<u64> {
        self.calls += 1;
        self.good += u64::from(is_good);
        (self.calls == SAMPLE_CALLS).then(|| core::mem::take(self).good * 100 / SAMPLE_CALLS)
    }
}

/// The calls of the last [`RETENTION_MS`]. See the [module](self).
#[derive(Debug, Default)]
pub(super) struct CallLog {
    /// The number of the first entry.
    first: u64,
    entries: VecDeque<Entry>,
    open: u64,
    served_under_overload: Sample,
    shed_under_overload: Sample,
    served: u64,
    nested: u64,
    large_requests: u64,
    large_answers: u64,
    largest_payload: usize,
    answered: u64,
    refused: u64,
    unsent: u64,
    in_doubt: u64,
}

impl CallLog {
    /// Records a new call, and returns its number.
    pub(super) fn push(&mut self, call: Call) -> u64 {
        let number = self.first + count(self.entries.len());
        self.entries.push_back(Entry {
            call,
            is_open: true,
            is_served: false,
            retry_safe_failure: None,
        });
        self.open += 1;
        self.nested += u64::from(call.parent.is_some());
        number
    }

    fn get(&mut self, number: u64) -> Option<&mut Entry> {
        let index = usize::try_from(number.checked_sub(self.first)?).ok()?;
        self.entries.get_mut(index)
    }

    /// Checks a request that a handler on `host` has taken. Returns its number and its call.
    pub(super) fn on_served(
        &mut self,
        cluster: &mut Cluster,
        host: Host,
        from: NodeId,
        payload: &Value,
    ) -> Option<(u64, Call)> {
        let bytes = payload.as_bytes();
        let number =
            number_of(bytes).filter(|it| Payload::sized(*it, Purpose::Payload).matches(bytes));
        let entry = number.and_then(|number| self.get(number));
        let entry = entry.filter(|it| it.call.to == host && cluster.id(it.call.from) == from);
        let (Some(number), Some(entry)) = (number, entry) else {
            let what = "an altered, misrouted or long expired call arrived";
            cluster.report(what, format_args!("{:?} at {host:?}", number_of(bytes)));
            return None;
        };
        if entry.is_served {
            cluster.report("a call was served twice", format_args!("call {number}"));
        }
        if let Some(reason) = entry.retry_safe_failure {
            let details = format_args!("call {number} was served after {reason:?}");
            cluster.report(SERVED_AND_RETRY_SAFE, details);
        }
        entry.is_served = true;
        let call = entry.call;
        self.served += 1;
        self.large_requests += u64::from(bytes.len() > MAX_VALUE);
        self.largest_payload = self.largest_payload.max(bytes.len());
        Some((number, call))
    }

    /// Checks the result that a call of `host` has ended with. Returns the call.
    pub(super) fn on_result(
        &mut self,
        cluster: &mut Cluster,
        host: Host,
        number: u64,
        result: &Result<Value, NoAnswer>,
    ) -> Option<Call> {
        let entry = self.get(number);
        let Some(entry) = entry.filter(|it| it.is_open && it.call.from == host) else {
            let what = "a call had a result although it was not open";
            cluster.report(what, format_args!("call {number} at {host:?}"));
            return None;
        };
        let failure = result.as_ref().err().copied();
        entry.is_open = false;
        entry.retry_safe_failure = failure.filter(|it| is_retry_safe(*it));
        let (call, is_served) = (entry.call, entry.is_served);
        self.open -= 1;
        match result {
            Ok(answer) => self.on_answer(cluster, number, is_served, answer),
            Err(reason) => self.on_failure(cluster, number, is_served, *reason),
        }
        if cluster.now_ms > call.deadline_ms() + RESULT_DELAY_MS {
            let details = format_args!("call {number}: {call:?}");
            cluster.report("a call ended after its deadline", details);
        }
        if !cluster.is_healthy_since(call.started_ms) {
            return Some(call);
        }
        if call.kind == Kind::Overload {
            self.judge_overload(cluster, is_served, failure);
        } else if let Some(reason) = failure {
            let details = format_args!("call {number}: {reason:?}, {call:?}");
            cluster.report("a call failed in a healthy cluster", details);
        }
        Some(call)
    }

    fn on_answer(&mut self, cluster: &mut Cluster, number: u64, is_served: bool, answer: &Value) {
        let bytes = answer.as_bytes();
        self.answered += 1;
        self.large_answers += u64::from(bytes.len() > MAX_VALUE);
        self.largest_payload = self.largest_payload.max(bytes.len());
        if !is_served || !Payload::sized(number, Purpose::Answer).matches(bytes) {
            let named = number_of(bytes);
            let details = format_args!("call {number} got an answer to {named:?}");
            cluster.report("a call got a wrong answer", details);
        }
    }

    fn on_failure(
        &mut self,
        cluster: &mut Cluster,
        number: u64,
        is_served: bool,
        reason: NoAnswer,
    ) {
        if reason == NoAnswer::AnswerTooLarge {
            let what = "an answer within the limit was too large";
            cluster.report(what, format_args!("call {number}"));
        }
        if !is_retry_safe(reason) {
            self.in_doubt += 1;
            return;
        }
        if reason == NoAnswer::Refused {
            self.refused += 1;
        } else {
            self.unsent += 1;
        }
        if is_served {
            let details = format_args!("call {number} was served before {reason:?}");
            cluster.report(SERVED_AND_RETRY_SAFE, details);
        }
    }

    /// A single call may time out, because its refusal or its answer can be lost.
    fn judge_overload(
        &mut self,
        cluster: &mut Cluster,
        is_served: bool,
        failure: Option<NoAnswer>,
    ) {
        if is_served {
            if let Some(percent @ ..=50) = self.served_under_overload.add(failure.is_none()) {
                let what = "an overloaded server answered too late";
                cluster.report(what, format_args!("{percent} % were in time"));
            }
        } else if let Some(percent @ ..90) = self
            .shed_under_overload
            .add(failure.is_some_and(is_retry_safe))
        {
            let what = "an overloaded server left its callers in doubt";
            cluster.report(what, format_args!("{percent} % were safe to retry"));
        }
    }

    /// Ends the calls of a process that has crashed.
    pub(super) fn abandon(&mut self, host: Host) {
        for entry in &mut self.entries {
            if entry.call.from == host && entry.is_open {
                entry.is_open = false;
                self.open -= 1;
            }
        }
    }

    /// Forgets old calls, and reports those that are still open.
    pub(super) fn expire(&mut self, cluster: &mut Cluster) {
        while let Some(entry) = self.entries.front()
            && entry.call.started_ms + RETENTION_MS <= cluster.now_ms
        {
            if entry.is_open {
                self.open -= 1;
                let details = format_args!("call {}: {:?}", self.first, entry.call);
                cluster.report("a call never ended", details);
            }
            self.entries.pop_front();
            self.first += 1;
        }
    }

    pub(super) fn outstanding(&self) -> Option<String> {
        (self.open > 0).then(|| format!("{} calls are open", self.open))
    }

    pub(super) fn counts(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("nested", self.nested),
            ("served", self.served),
            ("answered", self.answered),
            ("refused", self.refused),
            ("unsent", self.unsent),
            ("in_doubt", self.in_doubt),
            ("large_requests", self.large_requests),
            ("large_answers", self.large_answers),
            ("largest_payload", count(self.largest_payload)),
        ]
    }
}

/// Whether a handle reports this failure as safe to retry.
const fn is_retry_safe(reason: NoAnswer) -> bool {
    match reason {
        NoAnswer::NotUp | NoAnswer::Refused | NoAnswer::Unsent => true,
        NoAnswer::TimedOut
        | NoAnswer::MemberLost
        | NoAnswer::AnswerTooLarge
        | NoAnswer::AnswerLost
        | NoAnswer::Left => false,
    }
}

#[cfg(test)]
mod tests {
    use gossip_core::Config;

    use super::*;
    use crate::sim::Seeds;

    #[derive(Clone, Copy)]
    enum Step {
        Serve,
        ServeAltered,
        Answer,
        AnswerAltered,
        Fail(NoAnswer),
        Wait(u64),
    }
    use Step::{Answer, AnswerAltered, Fail, Serve, ServeAltered, Wait};

    /// What is reported if `calls` calls take these steps in a healthy cluster.
    fn violations(kind: Kind, calls: u64, steps: &[Step]) -> Vec<&'static str> {
        let cluster = &mut Cluster::new(Config::lan(), Seeds::new(1));
        cluster.healthy_since_ms = Some(0);
        let mut log = CallLog::default();
        let (from, to) = (Host::A, Host::B);
        let caller = cluster.id(from);
        for _ in 0..calls {
            let number = log.push(Call {
                from,
                to,
                kind,
                parent: None,
                started_ms: cluster.now_ms,
            });
            let request = Payload::sized(number, Purpose::Payload).to_value();
            let answer = Payload::sized(number, Purpose::Answer).to_value();
            for step in steps {
                match *step {
                    Serve => _ = log.on_served(cluster, to, caller, &request),
                    ServeAltered => _ = log.on_served(cluster, to, caller, &answer),
                    Answer => _ = log.on_result(cluster, from, number, &Ok(answer.clone())),
                    AnswerAltered => _ = log.on_result(cluster, from, number, &Ok(request.clone())),
                    Fail(reason) => _ = log.on_result(cluster, from, number, &Err(reason)),
                    Wait(ms) => cluster.now_ms += ms,
                }
                log.expire(cluster);
            }
        }
        cluster.violations.iter().map(|it| it.what).collect()
    }

    #[track_caller]
    fn assert_reports(kind: Kind, calls: u64, steps: &[Step], expected: &str) {
        let found = violations(kind, calls, steps);
        assert!(found.iter().any(|it| it.contains(expected)), "{found:?}");
    }

    #[test]
    fn wrong_results_of_calls_are_reported() {
        assert!(violations(Kind::Plain, 1, &[Serve, Answer]).is_empty());
        let cases: [(&[Step], &str); 9] = [
            (&[Serve, Serve], "served twice"),
            (&[ServeAltered], "altered"),
            (&[Serve, AnswerAltered], "wrong answer"),
            (&[Answer], "wrong answer"),
            (&[Serve, Answer, Answer], "not open"),
            (&[Fail(NoAnswer::TimedOut)], "failed in a healthy"),
            (&[Serve, Fail(NoAnswer::AnswerTooLarge)], "too large"),
            (&[Serve, Wait(10_002), Answer], "after its deadline"),
            (&[Wait(RETENTION_MS)], "never ended"),
        ];
        for (steps, expected) in cases {
            assert_reports(Kind::Plain, 1, steps, expected);
        }
        for reason in [NoAnswer::NotUp, NoAnswer::Refused, NoAnswer::Unsent] {
            assert_reports(Kind::Overload, 1, &[Serve, Fail(reason)], "safe to retry");
            assert_reports(Kind::Overload, 1, &[Fail(reason), Serve], "safe to retry");
        }
    }

    #[test]
    fn an_overloaded_server_that_only_times_out_is_reported() {
        let (refused, timed_out) = (Fail(NoAnswer::Refused), Fail(NoAnswer::TimedOut));
        assert!(violations(Kind::Overload, SAMPLE_CALLS, &[refused]).is_empty());
        assert!(violations(Kind::Overload, SAMPLE_CALLS, &[Serve, Answer]).is_empty());
        assert_reports(Kind::Overload, SAMPLE_CALLS, &[timed_out], "in doubt");
        assert_reports(
            Kind::Overload,
            SAMPLE_CALLS,
            &[Serve, timed_out],
            "too late",
        );
    }
}
