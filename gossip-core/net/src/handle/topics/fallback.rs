//! Asks a key's owners in turn, for a call that is safe to repeat.
//!
//! An owner that takes long may have crashed, or may only be busy. Asking the next one would double
//! the load of busy servers, and keep them slow long after an overload has ended. So an owner is
//! passed over only if it has not taken the request, or has fallen silent since (rule Q13).

use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use gossip_core::util::part;
use gossip_core::{Instant, Key, NodeId, Value};

use crate::api::items::RequestError;
use crate::host::requests::table::Probing;
use crate::host::state::Host;
use crate::host::waiters::{Interest, WaiterId};
use crate::host::waits::Waiter;

/// The number of checks during an owner's share of the time.
const PROBES_PER_SHARE: u32 = 8;
const MIN_PROBE_PERIOD: Duration = Duration::from_millis(1);

/// Asks each owner once the one before it has failed or fallen silent. The earlier requests stay
/// open, because an owner that has paused may still be the first to answer.
pub(super) async fn first_answer(
    host: &Host,
    owners: &[NodeId],
    topic: &Key,
    payload: &Value,
    deadline: Instant,
) -> Result<Value, RequestError> {
    let mut open = Vec::new();
    let mut errors = Vec::new();
    let mut unasked = owners.iter();
    loop {
        let time_left = deadline - host.now();
        let mut asked = None;
        if let Some(owner) = unasked.next() {
            let waiter = Waiter::new(host, Interest::Item);
            // The last owner has no fallback, so it is not probed.
            asked = (unasked.len() > 0).then_some(waiter.id());
            let probing = asked.map_or(Probing::Off, |_| Probing::On);
            open.push(Box::pin(async move {
                let (topic, payload) = (topic.clone(), payload.clone());
                host.request_as(&waiter, *owner, topic, payload, time_left, probing)
                    .await
            }));
        }
        if open.is_empty() {
            // The result must not call a retry safe if any owner may have served the request.
            let error = errors.into_iter().min_by_key(RequestError::is_retry_safe);
            return Err(error.unwrap_or(RequestError::NoServer));
        }
        let later = u32::try_from(unasked.len()).unwrap_or(u32::MAX);
        let silence = async {
            match asked {
                Some(caller) => {
                    let share = part(time_left, later.saturating_add(1));
                    silence_of(host, caller, share).await;
                }
                None => pending().await,
            }
        };
        match first_to_end(&mut open, silence).await {
            Some(Ok(answer)) => return Ok(answer),
            Some(Err(error)) => errors.push(error),
            None => {}
        }
    }
}

/// Completes once the target of a request has not taken it within its `share` of the time, or has
/// been silent for half of that since. A distant target may be silent for the whole share.
async fn silence_of(host: &Host, caller: WaiterId, share: Duration) {
    let period = part(share, PROBES_PER_SHARE).max(MIN_PROBE_PERIOD);
    let began = host.now();
    let mut limit = began + share;
    let mut allowed_silence = None;
    loop {
        host.timeout(period.min(limit - host.now()), pending::<()>())
            .await;
        let mut state = host.lock();
        if !state.is_running() {
            return;
        }
        let now = state.now();
        // The first receipt is probably on its way, and a repetition would carry the whole payload.
        let quiet = allowed_silence.map_or(part(share, 2), |_| period);
        if let Some(last) = state.probe_request(caller, quiet) {
            // The time to the first sign of life includes a round trip.
            let first = (now - began).saturating_mul(2).clamp(part(share, 2), share);
            limit = limit.max(last + *allowed_silence.get_or_insert(first));
        }
        if limit <= now {
            return;
        }
    }
}

/// Removes the first future that completes, and returns its output. `None` if `limit` ends first.
async fn first_to_end<F: Future>(
    futures: &mut Vec<Pin<Box<F>>>,
    limit: impl Future<Output = ()>,
) -> Option<F::Output> {
    let mut limit = pin!(limit);
    poll_fn(|cx| {
        for (index, future) in futures.iter_mut().enumerate() {
            if let Poll::Ready(output) = future.as_mut().poll(cx) {
                drop(futures.remove(index));
                return Poll::Ready(Some(output));
            }
        }
        limit.as_mut().poll(cx).map(|()| None)
    })
    .await
}
