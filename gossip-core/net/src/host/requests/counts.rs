//! The counters of requests. They are atomic, because a request can end without the node's lock.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::api::items::RequestError;

/// How the requests of a node's handles have ended, and how many the node has served.
#[derive(Debug, Default)]
pub(crate) struct RequestCounts {
    answered: AtomicU64,
    abandoned: AtomicU64,
    not_sent: AtomicU64,
    not_ready: AtomicU64,
    no_server: AtomicU64,
    not_up: AtomicU64,
    refused: AtomicU64,
    busy: AtomicU64,
    timed_out: AtomicU64,
    member_lost: AtomicU64,
    answer_lost: AtomicU64,
    interrupted: AtomicU64,
    answer_too_large: AtomicU64,
    failed: AtomicU64,
    invalid_answer: AtomicU64,
    served: AtomicU64,
}

impl RequestCounts {
    /// Runs a request, and counts it once: by its result, or as abandoned if it is dropped first.
    pub(crate) async fn count<T>(
        &self,
        request: impl Future<Output = Result<T, RequestError>>,
    ) -> Result<T, RequestError> {
        let mut outcome = IncrementOnDrop(&self.abandoned);
        let result = request.await;
        outcome.0 = match &result {
            Ok(_) => &self.answered,
            Err(error) => self.counter_of(error),
        };
        drop(outcome);
        result
    }

    const fn counter_of(&self, error: &RequestError) -> &AtomicU64 {
        match error {
            RequestError::Send(_) => &self.not_sent,
            RequestError::NotReady(_) => &self.not_ready,
            RequestError::NoServer => &self.no_server,
            RequestError::Failed(_) => &self.failed,
            RequestError::InvalidAnswer(_) => &self.invalid_answer,
            RequestError::NotUp => &self.not_up,
            RequestError::Refused => &self.refused,
            RequestError::Busy => &self.busy,
            RequestError::TimedOut => &self.timed_out,
            RequestError::MemberLost => &self.member_lost,
            RequestError::AnswerLost => &self.answer_lost,
            RequestError::Interrupted(_) => &self.interrupted,
            RequestError::AnswerTooLarge => &self.answer_too_large,
        }
    }

    /// Each value of the label `outcome`, with its count.
    pub(crate) fn outcomes(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counters = [
            ("answered", &self.answered),
            ("abandoned", &self.abandoned),
            ("not_sent", &self.not_sent),
            ("not_ready", &self.not_ready),
            ("no_server", &self.no_server),
            ("not_up", &self.not_up),
            ("refused", &self.refused),
            ("busy", &self.busy),
            ("timed_out", &self.timed_out),
            ("member_lost", &self.member_lost),
            ("answer_lost", &self.answer_lost),
            ("interrupted", &self.interrupted),
            ("answer_too_large", &self.answer_too_large),
            ("failed", &self.failed),
            ("invalid_answer", &self.invalid_answer),
        ];
        counters
            .into_iter()
            .map(|(outcome, counter)| (outcome, counter.load(Ordering::Relaxed)))
    }

    /// Counts an answer of the application that the node has accepted.
    pub(crate) fn on_served(&self) {
        self.served.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn served(&self) -> u64 {
        self.served.load(Ordering::Relaxed)
    }
}

struct IncrementOnDrop<'a>(&'a AtomicU64);

impl Drop for IncrementOnDrop<'_> {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}
