//! Workloads on the data of one node.

use std::collections::BTreeMap;
use std::io::{Read, Write as _};
use std::os::unix::net::UnixStream;
use std::{io, thread};

use gossip_bench::Outcome;

use crate::agent::Agent;
use crate::api::{Api, Write};
use crate::case::{Case, Figure, Interface, check};
use crate::embedded::{Bare, Running};
use crate::shape::{PREFIX, nth};

const PAGE: usize = 100;
const LIVE_KEYS: usize = 10;
const EXPORTED_VALUES: usize = 10;

type Writer = for<'a> fn(&'a str, &'a str) -> Write<'a>;

fn start(case: &Case<'_>) -> Outcome<Box<dyn Api>> {
    Ok(match case.interface {
        Interface::Node => Box::new(Bare::new()?),
        Interface::Async | Interface::Blocking => Box::new(Running::start(case)?),
        Interface::Http | Interface::Cli => Box::new(Agent::start(case)?),
        Interface::Std => Box::new(BTreeMap::new()),
    })
}

/// A node with as many keys as the size, and a sample of them.
fn loaded(case: &Case<'_>) -> Outcome<(Box<dyn Api>, Vec<String>)> {
    let mut api = start(case)?;
    let keys = case.shape.keys(case.size);
    api.load(&keys, case.shape)?;
    Ok((api, case.shape.sample(&keys)))
}

pub(crate) fn get(case: &Case<'_>) -> Outcome<Figure> {
    let (mut api, keys) = loaded(case)?;
    case.time(api.probe()?, |step| {
        check(&api.get(nth(&keys, step))?, &true)
    })
}

pub(crate) fn overwrite(case: &Case<'_>, write: Writer) -> Outcome<Figure> {
    let (mut api, keys) = loaded(case)?;
    case.time(api.probe()?, |step| {
        api.write(write(nth(&keys, step), case.shape.value(step)))
    })
}

/// Creates a key beside the others, and deletes it.
pub(crate) fn create_and_delete(case: &Case<'_>, write: Writer) -> Outcome<Figure> {
    let (mut api, keys) = loaded(case)?;
    case.time(api.probe()?, |step| {
        let key = format!("{}+", nth(&keys, step));
        api.write(write(&key, case.shape.value(step)))?;
        api.write(Write::Delete(&key))
    })
}

/// Creates as many keys as the size with `write`, and then repeats it on them.
pub(crate) fn rewrite(case: &Case<'_>, write: Writer) -> Outcome<Figure> {
    let mut api = start(case)?;
    let keys = case.shape.keys(case.size);
    keys.iter()
        .try_for_each(|key| api.write(write(key, "first")))?;
    let keys = case.shape.sample(&keys);
    case.time(api.probe()?, |step| {
        api.write(write(nth(&keys, step), case.shape.value(step)))
    })
}

pub(crate) fn attribute(case: &Case<'_>) -> Outcome<Figure> {
    let mut api = start(case)?;
    for number in 0..case.size {
        api.write(Write::Attribute(&format!("a{number}"), "first"))?;
    }
    case.time(api.probe()?, |step| {
        api.write(Write::Attribute("a0", &step.to_string()))
    })
}

/// One burst, because a node limits the rate of its broadcasts.
pub(crate) fn broadcast(case: &Case<'_>) -> Outcome<Figure> {
    let mut api = start(case)?;
    case.time_once(api.probe()?, || {
        (0..case.size)
            .try_for_each(|step| api.write(Write::Broadcast("topic", case.shape.value(step))))
    })
}

pub(crate) fn batch(case: &Case<'_>) -> Outcome<Figure> {
    let mut api = start(case)?;
    let keys = case.shape.keys(case.size);
    case.time(api.probe()?, |step| {
        api.write(Write::Batch(&keys, case.shape.value(step)))
    })?
    .per(case.size)
}

pub(crate) fn page(case: &Case<'_>) -> Outcome<Figure> {
    let (mut api, mut keys) = loaded(case)?;
    // Only a key that a full page follows is a starting point.
    let length = PAGE.min(case.size / 2);
    keys.sort();
    keys.truncate(keys.len() - length);
    let keys = case.shape.sample(&keys);
    case.time(api.probe()?, |step| {
        check(&api.page(PREFIX, nth(&keys, step), length.max(1))?, &length)
    })?
    .per(length.max(1))
}

pub(crate) fn list(case: &Case<'_>) -> Outcome<Figure> {
    let (mut api, _) = loaded(case)?;
    case.time(api.probe()?, |_| check(&api.list(PREFIX)?, &case.size))?
        .per(case.size)
}

pub(crate) fn list_beside_deleted(case: &Case<'_>) -> Outcome<Figure> {
    let (mut api, mut keys) = loaded(case)?;
    api.write(Write::DeletePrefix(PREFIX))?;
    keys.truncate(LIVE_KEYS);
    api.load(&keys, case.shape)?;
    case.time(api.probe()?, |_| check(&api.list(PREFIX)?, &keys.len()))
}

pub(crate) fn delete_prefix(case: &Case<'_>) -> Outcome<Figure> {
    let (mut api, _) = loaded(case)?;
    let figure = case.time_once(api.probe()?, || api.write(Write::DeletePrefix(PREFIX)))?;
    check(&api.list(PREFIX)?, &0)?;
    Ok(figure)
}

/// Writes new keys into an empty map.
pub(crate) fn fill(case: &Case<'_>) -> Outcome<Figure> {
    let mut api = start(case)?;
    let keys = case.shape.keys(case.size);
    case.time_once(api.probe()?, || api.load(&keys, case.shape))
}

/// A node with a set of as many elements as the size, and a sample of them.
fn with_set(case: &Case<'_>) -> Outcome<(Running, Vec<String>)> {
    let node = Running::start(case)?;
    let elements = case.shape.keys(case.size);
    let set = node.map().shared_set("set");
    elements
        .iter()
        .try_for_each(|element| set.insert(element))?;
    Ok((node, case.shape.sample(&elements)))
}

pub(crate) fn set_change(case: &Case<'_>) -> Outcome<Figure> {
    let (node, elements) = with_set(case)?;
    let set = node.map().shared_set("set");
    case.time(node.probe()?, |step| {
        check(&set.remove(nth(&elements, step))?, &true)?;
        Ok(set.insert(nth(&elements, step))?)
    })
}

pub(crate) fn set_list(case: &Case<'_>) -> Outcome<Figure> {
    let (node, _) = with_set(case)?;
    let set = node.map().shared_set("set");
    case.time(node.probe()?, |_| check(&set.list().len(), &case.size))?
        .per(case.size)
}

pub(crate) fn import(case: &Case<'_>) -> Outcome<Figure> {
    let mut agent = Agent::start(case)?;
    let keys = case.shape.keys(case.size);
    let file = agent.import_file(&keys, case.shape)?;
    let figure = case.time_once(agent.probe()?, || agent.import(&file))?;
    check(&agent.get(nth(&keys, case.size - 1))?, &true)?;
    Ok(figure)
}

pub(crate) fn export(case: &Case<'_>) -> Outcome<Figure> {
    let mut agent = Agent::start(case)?;
    agent.load(&case.shape.keys(case.size), case.shape)?;
    case.time(agent.probe()?, |_| check(&agent.export()?, &case.size))?
        .per(case.size)
}

/// Exports a few copies of a value. The unit is a kilobyte, as is the size.
pub(crate) fn export_values(case: &Case<'_>, value: &[u8]) -> Outcome<Figure> {
    let mut agent = Agent::start(case)?;
    for number in 0..EXPORTED_VALUES {
        agent
            .http
            .request("POST", &format!("/v1/raw/{number}"), value)?;
    }
    case.time(agent.probe()?, |_| {
        check(&agent.export()?, &EXPORTED_VALUES)
    })?
    .per(EXPORTED_VALUES * case.size)
}

pub(crate) fn put_beside_streams(case: &Case<'_>) -> Outcome<Figure> {
    let mut agent = Agent::start(case)?;
    let streams = (0..case.size).map(|_| agent.stream("/v1/events?kind=broadcast"));
    let _streams = streams.collect::<Outcome<Vec<_>>>()?;
    case.time(agent.probe()?, |step| {
        agent.write(Write::Put("key", case.shape.value(step)))
    })
}

/// A round trip of a value to another thread, over a Unix socket.
pub(crate) fn unix_echo(case: &Case<'_>) -> Outcome<Figure> {
    let (mut client, server) = UnixStream::pair()?;
    let echo = thread::spawn(move || io::copy(&mut &server, &mut &server));
    let mut message = case.shape.value(0).as_bytes().to_vec();
    let figure = case.time(None, |_| {
        client.write_all(&message)?;
        Ok(client.read_exact(&mut message)?)
    });
    drop(client);
    echo.join().map_err(|_| "the echo server panicked")??;
    figure
}
