//! Asks a key's owners in turn, for a call that is safe to repeat.
//!
//! An owner that has had its share of the time may have crashed, or may only be busy. Asking the
//! next one doubles the load of busy servers, which keeps them slow after an overload has ended. So
//! while slow first owners keep answering first, each owner gets nearly all the time that is left.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::Poll;
use std::time::Duration;

use gossip_core::util::part;
use gossip_core::{Instant, Key, NodeId, Value};

use crate::api::items::RequestError;
use crate::host::state::Host;

/// What a slow answer of the first owner adds to the score. Any other call subtracts one, so the
/// score rises if more than one call in five has such an answer.
const SLOW_ANSWER_SCORE: u8 = 4;
/// The score from which a topic's servers count as busy.
const MIN_BUSY_SCORE: u8 = 8;
const MAX_SCORE: u8 = 2 * MIN_BUSY_SCORE;
/// A busy owner leaves one in this many parts of the time to the next ones.
const BUSY_TIME_PARTS: u32 = 8;

/// How the recent calls of one topic have ended.
#[derive(Debug, Default)]
pub(super) struct Fallback {
    score: AtomicU8,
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
        let began = host.now();
        let slow_at = began + equal_share(deadline - began, owners.len());
        let mut open = Vec::new();
        let mut errors = Vec::new();
        let mut unasked = owners.iter().enumerate();
        loop {
            let time_left = deadline - host.now();
            if let Some((rank, owner)) = unasked.next() {
                let request = host.request_now(*owner, topic.clone(), payload.clone(), time_left);
                open.push((rank, Box::pin(request)));
            }
            if open.is_empty() {
                self.record(|score| score.saturating_sub(1));
                // The result must not call a retry safe if any owner may have served the request.
                let error = errors.into_iter().min_by_key(RequestError::is_retry_safe);
                return Err(error.unwrap_or(RequestError::NoServer));
            }
            let ended = first_to_end(&mut open);
            let result = match unasked.len() {
                0 => Some(ended.await),
                later => host.timeout(self.wait(time_left, later), ended).await,
            };
            match result {
                Some((0, Ok(answer))) if host.now() > slow_at => {
                    self.record(|score| score.saturating_add(SLOW_ANSWER_SCORE).min(MAX_SCORE));
                    return Ok(answer);
                }
                Some((_, Ok(answer))) => {
                    self.record(|score| score.saturating_sub(1));
                    return Ok(answer);
                }
                Some((_, Err(error))) => errors.push(error),
                None => {}
            }
        }
    }

    /// The time until the next of the `later` owners is asked.
    fn wait(&self, time_left: Duration, later: usize) -> Duration {
        if self.score.load(Ordering::Relaxed) >= MIN_BUSY_SCORE {
            time_left.saturating_sub(part(time_left, BUSY_TIME_PARTS))
        } else {
            equal_share(time_left, later.saturating_add(1))
        }
    }

    fn record(&self, change: impl FnMut(u8) -> u8) {
        self.score
            .update(Ordering::Relaxed, Ordering::Relaxed, change);
    }
}

fn equal_share(time: Duration, owners: usize) -> Duration {
    part(time, u32::try_from(owners).unwrap_or(u32::MAX))
}

/// Removes the first future that completes, and returns its rank and its output.
fn first_to_end<F: Future>(
    futures: &mut Vec<(usize, Pin<Box<F>>)>,
) -> impl Future<Output = (usize, F::Output)> {
    poll_fn(|cx| {
        for (index, (_, future)) in futures.iter_mut().enumerate() {
            if let Poll::Ready(output) = future.as_mut().poll(cx) {
                let (rank, _) = futures.remove(index);
                return Poll::Ready((rank, output));
            }
        }
        Poll::Pending
    })
}
