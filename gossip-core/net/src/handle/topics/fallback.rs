//! Asks a key's owners in turn, for a call that is safe to repeat.
//!
//! An owner that takes long may have crashed, or may only be busy. Asking the next one would double
//! the load of busy servers, and keep them slow long after an overload has ended. So a slow owner is
//! pinged, and passed over only if its node is silent. One that cannot keep up refuses instead.

use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use gossip_core::util::part;
use gossip_core::{Instant, Key, NodeId, Value};

use crate::api::items::RequestError;
use crate::host::state::Host;

/// The topic that a node answers by itself (rule Q9).
const PING_TOPIC: &str = "gossip/ping";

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
        let owner = unasked.next();
        if let Some(owner) = owner {
            let request = host.request_now(*owner, topic.clone(), payload.clone(), time_left);
            open.push(Box::pin(request));
        }
        if open.is_empty() {
            // The result must not call a retry safe if any owner may have served the request.
            let error = errors.into_iter().min_by_key(RequestError::is_retry_safe);
            return Err(error.unwrap_or(RequestError::NoServer));
        }
        let later = u32::try_from(unasked.len()).unwrap_or(u32::MAX);
        let silence = async {
            match owner {
                Some(owner) if later > 0 => {
                    let share = part(time_left, later.saturating_add(1));
                    silence_of(host, *owner, share).await;
                }
                _ => pending().await,
            }
        };
        match first_to_end(&mut open, silence).await {
            Some(Ok(answer)) => return Ok(answer),
            Some(Err(error)) => errors.push(error),
            None => {}
        }
    }
}

/// Completes once a member has not answered a ping. For one that has already crashed, that takes
/// its `share` of the time. The first half passes without a ping, so a quick call needs none.
async fn silence_of(host: &Host, member: NodeId, share: Duration) {
    let half = part(share, 2);
    while let Ok(topic) = Key::new(PING_TOPIC) {
        host.timeout(half, pending::<()>()).await;
        let ping = host.request_now(member, topic, Value::default(), half);
        match ping.await {
            // Without `answer_diagnostics`, a node may reject the ping.
            Ok(_) | Err(RequestError::Refused | RequestError::Failed(_)) => {}
            Err(_) => return,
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
