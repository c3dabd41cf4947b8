//! The operations that wait. All of them are cancel-safe and independent of any runtime.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use gossip_core::hosting::{HostedMembers, HostedMessages};
use gossip_core::{CommandError, Event, Key, Readiness, Value};

use super::gate::Need;
use super::owner::Owner;
use super::state::{Guard, Host, Phase, State};
use super::time_slice::TimeSlice;
use super::waiters::{Interest, WaiterId};
use crate::api::items::NotReady;
use crate::api::reads::{NoAgreement, agreed};

/// A slot for one waker, which is cleared on drop.
#[derive(Debug)]
pub(crate) struct Waiter {
    host: Host,
    id: WaiterId,
    interest: Interest,
    slice: Mutex<TimeSlice>,
}

impl Waiter {
    pub(crate) fn new(host: &Host, interest: Interest) -> Self {
        let id = host.lock().waiters.new_id();
        let host = host.clone();
        Self {
            host,
            id,
            interest,
            slice: Mutex::default(),
        }
    }

    /// Checks a condition and registers the waker under one lock, so that no wake-up is missed.
    pub(crate) fn poll<T>(
        &self,
        waker: &Waker,
        check: impl FnOnce(&mut State) -> Poll<T>,
    ) -> Poll<T> {
        // Declared before the guard, so that an unused clone is dropped after unlocking.
        let waker = waker.clone();
        let mut state = self.host.lock();
        let result = check(&mut state);
        if result.is_pending() {
            state.waiters.register(self.id, self.interest, waker);
        }
        result
    }

    /// Like [`Waiter::poll`], for a stream: it yields when its [`TimeSlice`] is used up.
    pub(crate) fn check<T>(
        &self,
        waker: &Waker,
        check: impl FnOnce(&mut State) -> Poll<T>,
    ) -> Poll<T> {
        // A no-op waker has no data. Its caller, such as `now_or_never`, takes `Pending` to mean
        // that the stream is empty.
        let result = if waker.data().is_null() || self.slice().admit(self.host.now()) {
            self.poll(waker, check)
        } else {
            waker.wake_by_ref();
            Poll::Pending
        };
        if result.is_pending() {
            self.slice().end();
        }
        result
    }

    /// Prepares a watch for a [`Current`](crate::Current), whose waker only sets a flag.
    pub(crate) fn wake_immediately(&self) {
        self.lock().waiters.wake_immediately(self.id, self.interest);
    }

    pub(crate) fn slice(&self) -> MutexGuard<'_, TimeSlice> {
        self.slice.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) const fn host(&self) -> &Host {
        &self.host
    }

    pub(crate) const fn id(&self) -> WaiterId {
        self.id
    }

    pub(crate) fn lock(&self) -> Guard<'_> {
        self.host.lock()
    }

    pub(crate) async fn until<T>(&self, mut check: impl FnMut(&mut State) -> Poll<T>) -> T {
        poll_fn(|cx| self.poll(cx.waker(), &mut check)).await
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let interest = self.interest;
        let id = self.id;
        self.host.clean_up(move |state| {
            state.waiters.deregister(id, interest);
        });
    }
}

/// Yields once before it returns an error. A call can fail without waiting, and a loop that retries
/// it would otherwise occupy its executor.
///
/// # Errors
/// The error of `result`.
pub(crate) async fn yield_on_error<T, E>(result: Result<T, E>) -> Result<T, E> {
    let mut must_yield = result.is_err();
    poll_fn(|cx| {
        if !std::mem::take(&mut must_yield) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
    result
}

/// The consumer of a node's event queue. It keeps the node running.
#[derive(Debug)]
pub(crate) struct EventStream {
    waiter: Waiter,
    owner: Owner,
}

impl EventStream {
    pub(crate) fn new(owner: Owner) -> Self {
        let waiter = Waiter::new(&owner, Interest::Event);
        {
            let state = &mut *owner.lock();
            state.router.set_queue_read(&mut state.node, false);
        }
        Self { waiter, owner }
    }

    /// Polls for the next event. `None` means that the node has ended and the queue is empty.
    pub(crate) fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Option<Event>> {
        poll_item(&self.waiter, cx.waker(), |state| {
            if !state.router.is_queue_read() {
                state.router.set_queue_read(&mut state.node, true);
            }
            let event = state.node.poll_event();
            if matches!(event, Some(Event::Query { .. })) {
                // The node may have a receipt to send.
                state.request_turn();
            }
            event
        })
    }
}

impl Drop for EventStream {
    fn drop(&mut self) {
        self.owner.clean_up(move |state| {
            state.router.set_queue_read(&mut state.node, false);
            state.node.close_outcome_events();
        });
    }
}

fn check_ready(state: &State) -> Result<(), NotReady> {
    if let Some(error) = state.name_taken() {
        return Err(NotReady::NameTaken(error));
    }
    if let Some(error) = state.node.outdated_cluster() {
        return Err(NotReady::OutdatedCluster(error));
    }
    match state.awaited_readiness() {
        _ if !state.is_running() => Err(NotReady::Stopped),
        Readiness::Leaving | Readiness::Left => Err(NotReady::Stopped),
        Readiness::Ready => Ok(()),
        other => Err(NotReady::Yet(other)),
    }
}

impl Host {
    /// Waits until the node is ready.
    ///
    /// # Errors
    /// [`NotReady::Stopped`] if the node leaves or stops, or [`NotReady::NameTaken`].
    pub async fn ready(&self) -> Result<(), NotReady> {
        let check = |state: &mut State| match check_ready(state) {
            Err(NotReady::Yet(_)) => Poll::Pending,
            result => Poll::Ready(result),
        };
        Waiter::new(self, Interest::Change).until(check).await
    }

    /// The result of a wait for readiness that ends now.
    ///
    /// # Errors
    /// The reason why the node is not ready.
    pub fn check_ready(&self) -> Result<(), NotReady> {
        check_ready(&self.lock())
    }

    /// Waits for the end of the event loop, and returns its outcome.
    pub(crate) async fn ended(&self) -> io::Result<()> {
        let outcome = |state: &mut State| match &state.phase {
            Phase::Running | Phase::Stopping => Poll::Pending,
            Phase::Ended(None) => Poll::Ready(Ok(())),
            Phase::Ended(Some(error)) => {
                Poll::Ready(Err(io::Error::new(error.kind(), Arc::clone(error))))
            }
        };
        Waiter::new(self, Interest::End).until(outcome).await
    }

    /// Limits a future's duration with the event loop's timer, for callers without a runtime.
    ///
    /// Returns `None` if `timeout` elapses first, or if the node ends, which stops the timer.
    pub(crate) async fn timeout<T>(
        &self,
        timeout: Duration,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        let deadline = self.lock().now() + timeout;
        let timer = Waiter::new(self, Interest::Deadline(deadline));
        let (mut future, mut is_armed) = (pin!(future), false);
        poll_fn(|cx| {
            // The future is polled last, so that it wins if it completed before the node ended.
            let expired = timer.poll(cx.waker(), |state| {
                if state.has_ended() || state.now() >= deadline {
                    return Poll::Ready(None);
                }
                if !std::mem::replace(&mut is_armed, true) && !state.coalescer.has_turn_by(deadline)
                {
                    state.request_turn();
                }
                Poll::Pending
            });
            let mut polled = future.as_mut().poll(cx);
            if polled.is_pending() && expired.is_ready() {
                // A stream with a backlog may only have ended its time slice.
                polled = future.as_mut().poll(cx);
            }
            match polled {
                Poll::Ready(output) => Poll::Ready(Some(output)),
                Poll::Pending => expired,
            }
        })
        .await
    }

    /// Starts to track agreement on an attribute.
    ///
    /// # Errors
    /// As `begin_wait` of the node, or [`CommandError::Stopped`].
    pub fn begin_agreement<'a>(&'a self, key: &'a Key) -> Result<AgreementWait<'a>, CommandError> {
        let mut state = self.lock();
        if !state.is_running() {
            return Err(CommandError::Stopped);
        }
        state.node.begin_wait(key)?;
        Ok(AgreementWait { host: self, key })
    }
}

/// A wait for agreement on an attribute. The node tracks the attribute until this is dropped.
#[derive(Debug)]
pub struct AgreementWait<'a> {
    host: &'a Host,
    key: &'a Key,
}

impl AgreementWait<'_> {
    /// Waits until the node has found its cluster, and all live members have the same value.
    ///
    /// # Errors
    /// [`NoAgreement::Refused`] if the node leaves or stops.
    pub async fn reached(&self) -> Result<Option<Value>, NoAgreement> {
        let check = |state: &mut State| self.check(state).map_or(Poll::Pending, Poll::Ready);
        Waiter::new(self.host, Interest::Change).until(check).await
    }

    /// The result of a wait that has timed out.
    ///
    /// # Errors
    /// [`NoAgreement::Yet`] or [`NoAgreement::NotReady`], unless the wait has just completed.
    pub fn timed_out(&self) -> Result<Option<Value>, NoAgreement> {
        let state = self.host.lock();
        if let Some(result) = self.check(&state) {
            result
        } else if state.gate.is_met(Need::Members) {
            Err(NoAgreement::Yet(state.node.agreement(self.key)))
        } else {
            Err(NoAgreement::NotReady(state.gate.readiness()))
        }
    }

    fn check(&self, state: &State) -> Option<Result<Option<Value>, NoAgreement>> {
        if !state.is_running() {
            return Some(Err(CommandError::Stopped.into()));
        }
        if state.gate.poll(Need::Members).is_pending() {
            return None;
        }
        Some(agreed(&state.node, self.key)?.map_err(NoAgreement::from))
    }
}

impl Drop for AgreementWait<'_> {
    fn drop(&mut self) {
        let key = self.key.clone();
        self.host.clean_up(move |state| {
            state.node.end_wait(&key);
        });
    }
}

/// Returns the item that `take` finds, or the end if there is none and the node has ended.
pub(crate) fn poll_item<T>(
    waiter: &Waiter,
    waker: &Waker,
    take: impl FnOnce(&mut State) -> Option<T>,
) -> Poll<Option<T>> {
    let item = waiter.check(waker, |state| match take(state) {
        None if !state.has_ended() => Poll::Pending,
        item => Poll::Ready(item),
    });
    if matches!(item, Poll::Ready(None)) {
        // A stream that has ended keeps saying so.
        waiter.slice().end();
    }
    item
}
