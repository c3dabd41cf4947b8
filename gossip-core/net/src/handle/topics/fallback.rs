//! Asks a key's owners in turn, for a call that is safe to repeat.
//!
//! An owner that has had its share of the time may have crashed, or may only be busy. Asking the
//! next one doubles the load of busy servers, which keeps them slow after an overload has ended. So
//! an owner also gets a little more time than the topic's recent answers have taken.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use gossip_core::util::part;
use gossip_core::{Instant, Key, NodeId, Value};

use crate::api::items::RequestError;
use crate::host::state::Host;

/// An owner gets at least this multiple of the usual time of an answer.
const PATIENCE: f64 = 1.25;
/// The weight of the latest answer in the usual time.
const LATEST_WEIGHT: f64 = 0.25;
/// The usual time is forgotten after this many timeouts without an answer.
const REMEMBERED_TIMEOUTS: u32 = 10;
/// A further owner is asked only while this multiple of the usual time is left.
const MIN_TIME_LEFT: f64 = 0.75;

/// How long the answers of one topic take.
#[derive(Debug, Default)]
pub(super) struct Fallback(Mutex<Option<UsualTime>>);

#[derive(Clone, Copy, Debug)]
struct UsualTime {
    /// A moving average, as a fraction of the timeout, because calls differ in both.
    fraction: f64,
    known_until: Instant,
}

impl Fallback {
    /// Asks each owner once the one before it has failed or has had its time. The earlier requests
    /// stay open, because a slow owner may still be the first to answer.
    pub(super) async fn first_answer(
        &self,
        host: &Host,
        owners: &[NodeId],
        topic: &Key,
        payload: &Value,
        deadline: Instant,
    ) -> Result<Value, RequestError> {
        let timeout = deadline - host.now();
        let mut open = Vec::new();
        let mut errors = Vec::new();
        let mut unasked = owners.iter();
        loop {
            let now = host.now();
            let time_left = deadline - now;
            if let Some(owner) = unasked.next() {
                let request = host.request_now(*owner, topic.clone(), payload.clone(), time_left);
                open.push(Box::pin(async move { (now, request.await) }));
            }
            if open.is_empty() {
                // The result must not call a retry safe if any owner may have served the request.
                let error = errors.into_iter().min_by_key(RequestError::is_retry_safe);
                return Err(error.unwrap_or(RequestError::NoServer));
            }
            let ended = first_to_end(&mut open);
            let usual = timeout.mul_f64(self.usual_fraction(now).unwrap_or(0.0));
            let result = match time_to_next(time_left, unasked.len(), usual) {
                Some(wait) => host.timeout(wait, ended).await,
                None => Some(ended.await),
            };
            match result {
                Some((asked_at, Ok(answer))) => {
                    self.on_answer(host.now(), asked_at, timeout);
                    return Ok(answer);
                }
                Some((_, Err(error))) => errors.push(error),
                None => {}
            }
        }
    }

    fn usual_fraction(&self, now: Instant) -> Option<f64> {
        let usual = (*self.0.lock().unwrap_or_else(PoisonError::into_inner))?;
        (now < usual.known_until).then_some(usual.fraction)
    }

    fn on_answer(&self, now: Instant, asked_at: Instant, timeout: Duration) {
        // The minimum also replaces the NaN that a timeout of zero gives.
        let latest = (now - asked_at).div_duration_f64(timeout).min(1.0);
        let earlier = self.usual_fraction(now).unwrap_or(latest);
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(UsualTime {
            fraction: earlier + (latest - earlier) * LATEST_WEIGHT,
            known_until: now + timeout.saturating_mul(REMEMBERED_TIMEOUTS),
        });
    }
}

/// How long to wait before the next of the `later` owners is asked. `None` if there is none, or if
/// it would have too little time to answer.
fn time_to_next(time_left: Duration, later: usize, usual: Duration) -> Option<Duration> {
    let later = u32::try_from(later).ok().filter(|it| *it > 0)?;
    let wait = part(time_left, later.saturating_add(1)).max(usual.mul_f64(PATIENCE));
    (time_left.checked_sub(wait)? >= usual.mul_f64(MIN_TIME_LEFT)).then_some(wait)
}

/// Removes the first future that completes, and returns its output.
fn first_to_end<F: Future>(futures: &mut Vec<Pin<Box<F>>>) -> impl Future<Output = F::Output> {
    poll_fn(|cx| {
        for (index, future) in futures.iter_mut().enumerate() {
            if let Poll::Ready(output) = future.as_mut().poll(cx) {
                drop(futures.remove(index));
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
}
