//! Helpers for the cases about a handle's [`Calls`].

use core::fmt::Debug;
use core::time::Duration;

use crate::suite::calls::{Boxed, Calls, NO_CALLS};
use crate::suite::stage::{Check, Failure, Peer, Stage, ensure, fail};
use crate::suite::{Adapter, NoEvent};

/// Longer than any case may take, so a wait that reaches it fails the case.
pub(super) const FOREVER: Duration = Duration::from_hours(1);

/// The longest timeout of a query or an acknowledged message.
pub(super) const MAX_TIMEOUT: Duration = Duration::from_mins(1);

pub(super) fn unsupported<A: Adapter>(adapter: &A) -> Option<&'static str> {
    (adapter.calls().is_none()).then_some(NO_CALLS)
}

pub(super) fn calls<'a, A: Adapter>(stage: &Stage<A>, peer: &'a Peer<A>) -> Check<Calls<'a>> {
    match stage.adapter.calls() {
        Some(get) => Ok(Calls(get(&peer.handle))),
        None => fail("the adapter has no calls"),
    }
}

/// The value of a call that must succeed.
pub(super) fn ok<T, E: Debug>(result: Result<T, E>) -> Check<T> {
    result.map_err(|error| Failure(format!("a call failed with {error:?}")))
}

pub(super) fn equal<T: Debug + PartialEq>(found: T, expected: T) -> Check {
    ensure(found == expected, || {
        format!("expected {expected:?}, but found {found:?}")
    })
}

pub(super) fn next<A, T>(stage: &Stage<A>, items: &mut Boxed<T>) -> Check<T> {
    let name = core::any::type_name::<T>();
    let item = items.next(stage.timeout);
    item.map_err(|none| Failure(format!("waited for a {name}, but got {none:?}")))
}

/// Takes items until one is `wanted`.
pub(super) fn find<A, T>(
    stage: &Stage<A>,
    items: &mut Boxed<T>,
    mut wanted: impl FnMut(&T) -> bool,
) -> Check<T> {
    loop {
        let item = next(stage, items)?;
        if wanted(&item) {
            return Ok(item);
        }
    }
}

/// Takes all items until the end.
pub(super) fn rest<A, T>(stage: &Stage<A>, items: &mut Boxed<T>) -> Check<Vec<T>> {
    let mut rest = Vec::new();
    loop {
        match items.next(stage.timeout) {
            Ok(item) => rest.push(item),
            Err(NoEvent::Ended) => return Ok(rest),
            Err(NoEvent::Yet) => return fail("the items did not end"),
        }
    }
}

/// Fails if there is an item. For a stream, this also cancels a wait.
pub(super) fn is_idle<T: Debug>(items: &mut Boxed<T>) -> Check {
    // The first poll of a stream may only yield.
    match items
        .next(Duration::ZERO)
        .or_else(|_| items.next(Duration::ZERO))
    {
        Err(NoEvent::Yet) => Ok(()),
        other => fail(format!("expected no item, but got {other:?}")),
    }
}
