//! Deltas in a flow whose datagrams are reordered or delayed.

use super::*;
use crate::model::replica::{Cursor, read_chunk, read_pull};
use crate::wire::datagram::Datagram;

fn decode(datagram: &[u8]) -> Option<Datagram<'_>> {
    Datagram::decode(frame::open(ClusterTag::of("test"), usize::MAX, datagram).ok()?).ok()
}

/// Where a chunk in a flow begins.
fn chunk_in(datagram: &[u8]) -> Option<Cursor> {
    let chunk = decode(datagram).filter(|it| matches!(it.message, Message::MapChunk))?;
    chunk.found.flow?;
    Some(read_chunk(chunk.items.bytes())?.0.after)
}

fn is_request_to_resume(datagram: &[u8]) -> bool {
    let request = decode(datagram).filter(|it| matches!(it.message, Message::MapPull));
    request.is_some_and(|it| read_pull(it.items.bytes()).unwrap().0.session != 0)
}

fn step(node: &mut Node, now: Instant) -> Vec<Vec<u8>> {
    if node.poll_timeout().is_some_and(|due| due <= now) {
        node.handle_timeout(now);
    }
    events(node);
    sent(node, now).into_iter().map(|(_, it)| it).collect()
}

#[test]
fn a_request_that_acknowledgements_have_overtaken_does_not_rewind_the_delta() {
    let (mut holder, mut newcomer) = (node(), node_with_seed("b", 2, 1));
    for n in 0..300 {
        let key = Key::new(&std::format!("k{n}")).unwrap();
        let put = Command::put(key, Value::new([7; 900]).unwrap());
        holder.handle_command(at(0), put).unwrap();
    }
    play(core::slice::from_mut(&mut holder), 0, 2000);

    let (mut chunks, mut queued) = (Vec::new(), Vec::new());
    let (mut has_stalled, mut late_request) = (false, None);
    for now in (2000..10_000).map(at) {
        for datagram in step(&mut holder, now) {
            if let Some(chunk) = chunk_in(&datagram) {
                assert!(!chunks.contains(&chunk), "{chunk:?} was sent twice");
                chunks.push(chunk);
            }
            newcomer.handle_datagram(now, address(1), &datagram);
        }
        queued.extend(step(&mut newcomer, now));
        // After the first window, the return path is blocked until the newcomer repeats its request.
        if !chunks.is_empty() && !has_stalled {
            let Some(at) = queued.iter().position(|it| is_request_to_resume(it)) else {
                continue;
            };
            (has_stalled, late_request) = (true, Some((queued.remove(at), chunks.len() + 10)));
        }
        let due = late_request.take_if(|(_, after)| chunks.len() >= *after);
        for datagram in queued.drain(..).chain(due.map(|(request, _)| request)) {
            holder.handle_datagram(now, address(2), &datagram);
        }
    }
    assert!(has_stalled && late_request.is_none());
    assert_eq!(newcomer.metrics().map_keys, 300);
}

#[test]
fn repeated_requests_add_at_most_one_copy_of_a_delta_to_a_queue() {
    let mut nodes = [node(), node_with_seed("b", 2, 1)];
    let put = |key, len| {
        let value = Value::new(std::vec![7; len]).unwrap();
        Command::put(Key::new(key).unwrap(), value)
    };
    play(&mut nodes, 0, 5000);
    // This gives the flow an RTT, and a window that holds all of the next delta.
    nodes[0].handle_command(at(5000), put("a", 99_000)).unwrap();
    play(&mut nodes, 5000, 6000);
    let [holder, peer] = &mut nodes;
    holder.handle_command(at(6000), put("b", 20_000)).unwrap();

    let (mut queue, mut chunks) = (Vec::new(), Vec::new());
    for now in (6000..9000).map(at) {
        let datagrams = step(holder, now);
        chunks.extend(datagrams.iter().filter_map(|it| chunk_in(it)));
        queue.extend(datagrams);
        // As over TCP, short datagrams overtake the chunks.
        for datagram in queue.extract_if(.., |it| now >= at(7000) || it.len() < 400) {
            peer.handle_datagram(now, address(1), &datagram);
        }
        for datagram in step(peer, now) {
            holder.handle_datagram(now, address(2), &datagram);
        }
    }
    assert_eq!(peer.metrics().map_keys, 2);
    // Probes repeat the earliest chunks.
    let last = chunks.iter().max_by_key(|it| it.offset).unwrap();
    let copies = chunks.iter().filter(|it| *it == last).count();
    assert!(copies <= 2, "{copies} copies");
}

/// The bytes sent to deliver 200 kB through a queue of `delay` ms, which must end by `deadline`.
fn bytes_through_queue(delay: u64, deadline: u64) -> u64 {
    let periodic = |config: &mut Config| config.dissemination = crate::Dissemination::Periodic;
    let mut nodes = [node_with("a", 1, periodic), node_with_seed("b", 2, 1)];
    play(&mut nodes, 0, 2000);
    let [writer, reader] = &mut nodes;
    let value = Value::new(std::vec![1; 200_000]).unwrap();
    writer
        .handle_command(at(2000), Command::put(Key::new("k").unwrap(), value))
        .unwrap();
    let mut queue: Vec<(u64, Vec<u8>)> = Vec::new();
    let arrival = (2000..deadline).step_by(20).find(|&millis| {
        let now = at(millis);
        writer.handle_timeout(now);
        for (_, datagram) in sent(writer, now) {
            // As in a stream, short datagrams overtake the queue.
            let wait = if datagram.len() > 200 { delay } else { 0 };
            queue.push((millis + wait, datagram));
        }
        for (_, datagram) in queue.extract_if(.., |(due, _)| *due <= millis) {
            reader.handle_datagram(now, address(1), &datagram);
        }
        reader.handle_timeout(now);
        for (_, datagram) in sent(reader, now) {
            writer.handle_datagram(now, address(2), &datagram);
        }
        reader.metrics().map_keys == 1
    });
    assert!(arrival.is_some(), "stalled at a delay of {delay} ms");
    writer.metrics().bytes_out
}

#[test]
fn a_delta_arrives_through_a_queue_that_is_longer_than_the_flow_timeout() {
    let bytes = bytes_through_queue(5000, 100_000);
    assert!(bytes < 400_000, "{bytes}");
}

#[test]
#[ignore = "long"]
fn a_delta_arrives_although_its_flow_pauses_for_many_intervals() {
    for delay in [7000, 10_000, 15_000] {
        let bytes = bytes_through_queue(delay, 40 * delay);
        assert!(bytes < 1_000_000, "{delay} ms: {bytes}");
    }
}
