//! Workloads with watches, receivers and `Current`s on one node.

use std::hint::black_box;

use futures_lite::{Stream, StreamExt, future};
use gossip_bench::Outcome;
use gossip_net::{Blocking, Handle, MapCopy, MemberFilter};

use crate::api::Api;
use crate::case::{Case, Figure, Interface, TIMEOUT, check};
use crate::embedded::Running;
use crate::shape::{PREFIX, nth};

/// Waits for the next item, in the way of the case's interface.
pub(crate) fn next<S: Stream + Unpin>(case: &Case<'_>, stream: &mut S) -> Outcome<S::Item> {
    let item = if case.interface == Interface::Blocking {
        Blocking::from(stream).next_timeout(TIMEOUT).ok()
    } else {
        let next = async { tokio::time::timeout(TIMEOUT, stream.next()).await };
        case.setup.runtime.block_on(next)?
    };
    Ok(item.ok_or("a stream yielded nothing")?)
}

/// Reads what a stream has, so that it waits for more.
pub(crate) fn drain<S: Stream + Unpin>(stream: &mut S) {
    // A stream that yields to its executor is pending once, although it has items.
    let mut pending = 0;
    while pending < 2 {
        match future::block_on(future::poll_once(stream.next())) {
            Some(Some(item)) => {
                black_box(item);
                pending = 0;
            }
            _ => pending += 1,
        }
    }
}

/// Puts beside as many idle consumers as the size, each of which has a name of its own.
fn put_beside<T>(
    case: &Case<'_>,
    consumer: impl Fn(&Handle, String) -> Outcome<T>,
) -> Outcome<Figure> {
    let node = Running::start(case)?;
    let consumers = (0..case.size).map(|number| consumer(&node, format!("session/{number}/")));
    let _consumers = consumers.collect::<Outcome<Vec<_>>>()?;
    let keys = case.shape.keys(1000);
    case.time(node.probe()?, |step| {
        Ok(node.map().put(nth(&keys, step), case.shape.value(step))?)
    })
}

pub(crate) fn put_beside_watches(case: &Case<'_>) -> Outcome<Figure> {
    put_beside(case, |node, prefix| {
        let mut watch = node.map().watch_prefix(prefix);
        drain(&mut watch);
        Ok(watch)
    })
}

pub(crate) fn put_beside_topics(case: &Case<'_>) -> Outcome<Figure> {
    put_beside(case, |node, topic| {
        let mut messages = node.messages(topic)?;
        drain(&mut messages);
        Ok(messages)
    })
}

pub(crate) fn put_beside_currents(case: &Case<'_>) -> Outcome<Figure> {
    put_beside(case, |node, key| {
        let current = node.map().watch_json::<u64>(key).into_current();
        check(&*current.get(), &None)?;
        Ok(current)
    })
}

fn loaded(case: &Case<'_>) -> Outcome<(Running, Vec<String>)> {
    let mut node = Running::start(case)?;
    let keys = case.shape.keys(case.size);
    node.load(&keys, case.shape)?;
    Ok((node, case.shape.sample(&keys)))
}

pub(crate) fn snapshot(case: &Case<'_>) -> Outcome<Figure> {
    let (node, _) = loaded(case)?;
    case.time(node.probe()?, |_| {
        let mut copy = MapCopy::default();
        next(case, &mut node.map().watch_prefix(PREFIX))?.apply_to(&mut copy);
        check(&copy.len(), &case.size)
    })?
    .per(case.size)
}

pub(crate) fn prefix_change(case: &Case<'_>) -> Outcome<Figure> {
    let (node, keys) = loaded(case)?;
    let mut watch = node.map().watch_prefix(PREFIX);
    let mut copy = MapCopy::default();
    next(case, &mut watch)?.apply_to(&mut copy);
    case.time(node.probe()?, |step| {
        node.map().put(nth(&keys, step), step.to_string())?;
        next(case, &mut watch)?.apply_to(&mut copy);
        Ok(())
    })
}

pub(crate) fn json_change(case: &Case<'_>) -> Outcome<Figure> {
    let (node, _) = loaded(case)?;
    let mut watch = node.map().watch_json::<usize>("document");
    next(case, &mut watch)??;
    case.time(node.probe()?, |step| {
        node.map().put_json("document", &step)?;
        check(&next(case, &mut watch)??, &Some(step))
    })
}

pub(crate) fn current_idle(case: &Case<'_>) -> Outcome<Figure> {
    let (node, _) = loaded(case)?;
    let current = node.map().watch_prefix(PREFIX).into_current();
    black_box(current.get());
    case.time(node.probe()?, |_| check(&current.get().len(), &case.size))
}

/// A reader still has the previous value, as a request handler would.
pub(crate) fn current_change(case: &Case<'_>) -> Outcome<Figure> {
    let (node, keys) = loaded(case)?;
    let current = node.map().watch_prefix(PREFIX).into_current();
    let mut kept = current.get();
    case.time(node.probe()?, |step| {
        node.map().put(nth(&keys, step), step.to_string())?;
        kept = current.get();
        check(&kept.len(), &case.size)
    })
}

pub(crate) fn state_change_with_kept_list(case: &Case<'_>) -> Outcome<Figure> {
    let node = Running::start(case)?;
    let state = node.member_state();
    let keys = case.shape.keys(case.size);
    keys.iter()
        .try_for_each(|key| state.put(key, case.shape.value(0)))?;
    let keys = case.shape.sample(&keys);
    let mut watch = state.watch_members(MemberFilter::up(), PREFIX);
    let mut kept = next(case, &mut watch)?;
    case.time(node.probe()?, |step| {
        let key = nth(&keys, step);
        state.put(key, step.to_string())?;
        kept = next(case, &mut watch)?;
        let value = kept.first().and_then(|member| member.get(key));
        check(&value, &Some(&gossip_net::Value::new(step.to_string())?))
    })
}
