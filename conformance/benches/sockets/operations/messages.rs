//! Workloads between two nodes on loopback.

use std::net::{Ipv4Addr, UdpSocket};
use std::thread;

use futures_lite::{Stream, StreamExt};
use gossip_bench::Outcome;
use gossip_bench::process::wait_until;
use gossip_net::gossip_core::SecretKey;
use gossip_net::{Blocking, Event, Placement, Value};

use crate::api::Api;
use crate::case::{Case, Figure, Interface, TIMEOUT, check};
use crate::embedded::{Running, config};
use crate::watches::next;

const TOPIC: &str = "topic";

/// Calls a method that waits, on either kind of handle.
macro_rules! wait {
    ($node:expr, $($call:tt)+) => {
        match &$node {
            Running::Async(handle, runtime) => runtime.block_on(handle.$($call)+),
            Running::Blocking(handle) => handle.$($call)+,
        }
    };
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wire {
    Plaintext,
    Encrypted,
}

/// Two nodes that know each other.
fn pair(case: &Case<'_>, wire: Wire) -> Outcome<(Running, Running)> {
    let mut first = config("server");
    let mut second = config("client");
    if wire == Wire::Encrypted {
        first.node.keys = vec![SecretKey::new([7; 32])];
        second.node.keys.clone_from(&first.node.keys);
    }
    let server = Running::with(case, first)?;
    second.node.seeds = vec![server.local_addr()];
    let client = Running::with(case, second)?;
    wait_until("the nodes have met", || {
        Ok(server.metrics().live == 2 && client.metrics().live == 2)
    })?;
    Ok((client, server))
}

/// Handles the items of a stream in a thread or a task, until its node stops.
fn consume<S>(case: &Case<'_>, stream: S, handler: fn(S::Item))
where
    S: Stream + Send + Unpin + 'static,
{
    if case.interface == Interface::Blocking {
        thread::spawn(move || Blocking::from(stream).for_each(handler));
    } else {
        case.setup.runtime.spawn(stream.for_each(handler));
    }
}

fn wait_for_server(client: &Running) -> Outcome<()> {
    wait_until("the server is in the ring", || {
        Ok(!client.ring(Placement::serving(TOPIC)).is_empty())
    })
}

fn echo_pair(case: &Case<'_>, wire: Wire) -> Outcome<(Running, Running)> {
    let (client, server) = pair(case, wire)?;
    consume(case, server.serve(TOPIC)?, |request| {
        request.reply(request.payload.as_bytes())
    });
    Ok((client, server))
}

pub(crate) fn request(case: &Case<'_>, wire: Wire) -> Outcome<Figure> {
    let (client, server) = echo_pair(case, wire)?;
    let payload = Value::new(case.shape.bytes(case.size))?;
    let to = server.id();
    case.time(client.probe()?, |_| {
        check(
            &wait!(client, request(to, TOPIC, payload.as_bytes(), TIMEOUT))?,
            &payload,
        )
    })
}

pub(crate) fn call(case: &Case<'_>) -> Outcome<Figure> {
    let (client, _server) = echo_pair(case, Wire::Plaintext)?;
    wait_for_server(&client)?;
    let payload = Value::new(case.shape.bytes(case.size))?;
    case.time(client.probe()?, |step| {
        check(
            &wait!(
                client,
                call(TOPIC, step.to_le_bytes(), payload.as_bytes(), TIMEOUT)
            )?,
            &payload,
        )
    })
}

pub(crate) fn small_call(case: &Case<'_>) -> Outcome<Figure> {
    call(&Case::new(case.setup, case.interface, 1000))
}

pub(crate) fn call_json(case: &Case<'_>) -> Outcome<Figure> {
    let (client, server) = pair(case, Wire::Plaintext)?;
    consume(case, server.serve_json::<String>(TOPIC)?, |request| {
        request.reply_json(&request.payload);
    });
    wait_for_server(&client)?;
    let text = case.shape.text(case.size);
    case.time(client.probe()?, |step| {
        let answer: String = wait!(client, call_json(TOPIC, step.to_le_bytes(), &text, TIMEOUT))?;
        check(&answer, &text)
    })
}

/// The receiver has as many idle topics as the size.
pub(crate) fn send_acked(case: &Case<'_>) -> Outcome<Figure> {
    let (client, server) = pair(case, Wire::Plaintext)?;
    let idle = (0..case.size).map(|number| server.messages(format!("idle/{number}")));
    let _idle = idle.collect::<Result<Vec<_>, _>>()?;
    consume(case, server.messages(TOPIC)?, drop);
    let to = server.id();
    case.time(server.probe()?, |step| {
        Ok(wait!(
            client,
            send_acked(to, TOPIC, case.shape.value(step), TIMEOUT)
        )?)
    })
}

pub(crate) fn broadcast_burst(case: &Case<'_>) -> Outcome<Figure> {
    let (client, server) = pair(case, Wire::Plaintext)?;
    let mut received = server.broadcasts(TOPIC)?;
    case.time_once(client.probe()?, || {
        for number in 0..case.size {
            client.broadcast(TOPIC, case.shape.value(number))?;
        }
        (0..case.size).try_for_each(|_| match next(case, &mut received)? {
            Event::Broadcast { .. } => Ok(()),
            other => Err(format!("expected a broadcast, found {other:?}").into()),
        })
    })
}

/// Puts new keys, and waits until the peer has them.
pub(crate) fn replicate(case: &Case<'_>, wire: Wire) -> Outcome<Figure> {
    let (mut writer, replica) = pair(case, wire)?;
    let keys = case.shape.keys(case.size);
    case.time_once(replica.probe()?, || {
        writer.load(&keys, case.shape)?;
        check(&wait!(writer, wait_replicated(1, TIMEOUT))?, &1)
    })
}

/// A round trip to another thread, with the size as its payload, up to 1,000 bytes.
pub(crate) fn udp_echo(case: &Case<'_>) -> Outcome<Figure> {
    let client = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    let server = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    for (socket, peer) in [(&client, &server), (&server, &client)] {
        socket.connect(peer.local_addr()?)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
    }
    let mut message = case.shape.bytes(case.size.min(1000));
    let mut buffer = message.clone();
    let echo = thread::spawn(move || -> Outcome<()> {
        while server.recv(&mut buffer)? > 0 {
            server.send(&buffer)?;
        }
        Ok(())
    });
    let figure = case.time(None, |_| {
        client.send(&message)?;
        client.recv(&mut message)?;
        Ok(())
    });
    // An empty datagram stops the server.
    client.send(&[])?;
    echo.join().map_err(|_| "the echo server panicked")??;
    figure
}
