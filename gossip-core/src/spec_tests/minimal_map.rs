//! The shared map of the minimal node.

use core::net::SocketAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::vec::Vec;

use super::conversation::{Network, address};
use super::examples::{CLUSTER, START_UNIX_MS};
use super::minimal::{Minimal, play};
use super::nested::stamp;
use super::trace::with_length;
use crate::Generation;
use crate::api::command::Command;
use crate::base::codec;
use crate::base::key_value::{Key, Policy};
use crate::base::origin::Origin;
use crate::model::member_log::table_hash::HashKey;
use crate::model::membership::segment::Segment;
use crate::model::replica::{
    Ask, CausalContext, ChunkEnd, Cursor, DeltaPiece, Frontier, Pull, Replaces, Run, Write,
    read_chunk,
};
use crate::wire::message::{Item, MapSummary, Message, PushHead};

/// The id of a write: its origin and version.
type Dot = (Origin, u64);

/// The frontiers and writes of a map.
#[derive(Default)]
struct Known {
    frontiers: BTreeMap<Origin, u64>,
    writes: BTreeMap<Dot, Vec<u8>>,
    prune_stamp: Generation,
}

#[derive(Default)]
pub(super) struct MinimalMap {
    known: Known,
    /// The delta in progress.
    stream: Option<Stream>,
    /// The number of chunks received.
    parts: u32,
}

#[derive(Default)]
struct Stream {
    from: Option<SocketAddr>,
    session: u32,
    /// The number of intervals since the last chunk.
    idle: u32,
    cursor: Cursor,
    known: Known,
    /// A partially reassembled write.
    partial: Vec<u8>,
    /// For each origin, the last version that the live set covers, and the live versions.
    live: BTreeMap<Origin, (u64, BTreeSet<u64>)>,
}

impl MinimalMap {
    /// Applies a batch if it is contiguous with the frontier.
    pub(super) fn on_batch(&mut self, run: &Run<'_>) {
        let known = self.known.frontiers.entry(run.origin).or_default();
        if run.after > *known {
            return;
        }
        for bytes in run.writes() {
            let version = Write::decode(bytes).unwrap().version;
            if version > *known {
                self.known
                    .writes
                    .insert((run.origin, version), bytes.to_vec());
            }
        }
        *known = run.upto.max(*known);
    }

    /// The map digest for a SYN.
    pub(super) fn summary(&self) -> Option<MapSummary> {
        let key = HashKey::of(CLUSTER);
        let parts =
            self.known.frontiers.iter().map(|(origin, frontier)| {
                key.contribution(origin.id, origin.generation, *frontier)
            });
        let hash = parts.fold(0, u128::wrapping_add);
        let is_empty = hash == 0 && self.known.prune_stamp == Generation::ZERO;
        (!is_empty).then(|| MapSummary {
            hash: hash.to_le_bytes(),
            prune_stamp: self.known.prune_stamp,
        })
    }

    /// Abandons a stalled delta.
    pub(super) fn on_interval(&mut self) {
        if let Some(stream) = &mut self.stream {
            stream.idle += 1;
        }
        self.stream.take_if(|stream| stream.idle > 3);
    }

    /// Handles a differing digest. Returns a request for the whole map, unless one is in progress.
    pub(super) fn on_difference(&self) -> Option<Pull> {
        let is_free = self.stream.is_none();
        is_free.then(|| pull(0, Cursor::default()))
    }

    /// Handles a chunk. Returns the next request, if one is due.
    pub(super) fn on_chunk(&mut self, own: Origin, from: SocketAddr, chunk: &[u8]) -> Option<Pull> {
        let (head, pieces) = read_chunk(chunk).unwrap();
        self.parts += 1;
        let begins = (head.after.segments, head.after.position, head.after.offset) == (0, 0, 0);
        let continues = |stream: &Stream| {
            (stream.from, stream.session) == (Some(from), head.session)
                && (stream.cursor.position, stream.cursor.offset)
                    == (head.after.position, head.after.offset)
        };
        let mut stream = match self.stream.take() {
            Some(stream) if continues(&stream) => stream,
            None if begins => Stream::default(),
            other => {
                self.stream = other;
                return None;
            }
        };
        if head.after.live_set != stream.cursor.live_set {
            stream.live.clear();
        }
        (stream.from, stream.session) = (Some(from), head.session);
        stream.known.prune_stamp = head.prune_stamp;
        stream.cursor = head.upto;
        stream.idle = 0;
        pieces.for_each(|piece| stream.take(&piece));
        match head.end {
            ChunkEnd::Step => panic!("a minimal node does not advertise steps"),
            ChunkEnd::Complete | ChunkEnd::Synced => {
                self.replace(own, stream);
                None
            }
            ChunkEnd::More => {
                self.stream = Some(stream);
                None
            }
            ChunkEnd::Pause => {
                let (session, cursor) = (stream.session, stream.cursor);
                self.stream = Some(stream);
                Some(pull(session, cursor))
            }
        }
    }

    /// Replaces all remote state with a complete delta.
    fn replace(&mut self, own: Origin, stream: Stream) {
        let Stream {
            mut known, live, ..
        } = stream;
        known.writes.retain(|(origin, version), _| {
            live.get(origin)
                .is_none_or(|(upto, live)| version > upto || live.contains(version))
        });
        known
            .frontiers
            .insert(own, self.known.frontiers.get(&own).copied().unwrap_or(0));
        let ours = self
            .known
            .writes
            .iter()
            .filter(|((origin, _), _)| *origin == own);
        known
            .writes
            .extend(ours.map(|(dot, bytes)| (*dot, bytes.clone())));
        self.known = known;
    }

    /// The writes of a key that no other one replaces.
    fn live_writes(&self, key: &str) -> Vec<(Dot, Write<'_>)> {
        let decoded = self.known.writes.iter();
        let decoded = decoded.map(|(dot, bytes)| (*dot, Write::decode(bytes).unwrap()));
        let all: Vec<_> = decoded.filter(|(_, w)| w.key == key.as_bytes()).collect();
        let is_replaced = |(origin, version): Dot| {
            let mut others = all.iter();
            others.any(|((other, _), write)| write.replaces(*other, origin, version))
        };
        let live_writes = all.iter().filter(|(dot, _)| !is_replaced(*dot));
        live_writes.copied().collect()
    }

    /// The latest value of a key.
    pub(super) fn read(&self, key: &str) -> Option<&[u8]> {
        let live_writes = self.live_writes(key).into_iter();
        let latest = live_writes.max_by_key(|((origin, _), write)| (write.stamp, *origin));
        latest.and_then(|(_, write)| write.value)
    }

    /// Writes a key locally.
    fn write(&mut self, own: Origin, now: u64, key: &str, value: &str) {
        let live_writes = self.live_writes(key);
        let others = live_writes.iter().map(|(dot, _)| *dot);
        let others: Vec<Dot> = others.filter(|(origin, _)| *origin != own).collect();
        let version = self.known.frontiers.get(&own).copied().unwrap_or(0) + 1;
        let write = Write {
            key: key.as_bytes(),
            stamp: stamp(START_UNIX_MS + now, 0),
            version,
            policy: Policy::LastWriteWins,
            replaces: Replaces::Own,
            lifetime: None,
            value: Some(value.as_bytes()),
            context: &CausalContext::encode(&others),
        };
        let bytes = write.encode().into_vec();
        self.known.writes.insert((own, version), bytes);
        self.known.frontiers.insert(own, version);
    }
}

impl Stream {
    fn take(&mut self, piece: &DeltaPiece<'_>) {
        match piece {
            DeltaPiece::Write {
                origin,
                total,
                offset,
                bytes,
            } => {
                if *offset == 0 {
                    self.partial.clear();
                }
                self.partial.extend(*bytes);
                if self.partial.len() == usize::try_from(*total).unwrap() {
                    let version = Write::decode(&self.partial).unwrap().version;
                    let write = core::mem::take(&mut self.partial);
                    self.known.writes.insert((*origin, version), write);
                }
            }
            DeltaPiece::Frontier(Frontier {
                origin, frontier, ..
            }) => drop(self.known.frontiers.insert(*origin, *frontier)),
            DeltaPiece::Live(segment) => {
                let (upto, live) = self.live.entry(segment.origin).or_default();
                *upto = segment.upto;
                live.extend(versions(segment.after, segment.runs));
            }
            DeltaPiece::Died(segment) => {
                for version in versions(segment.after, segment.runs) {
                    self.known.writes.remove(&(segment.origin, version));
                }
            }
            DeltaPiece::Pruned { .. } => {}
        }
    }
}

/// Decodes the run-length encoded versions of a live set segment.
fn versions(mut at: u64, mut runs: &[u8]) -> Vec<u64> {
    let mut versions = Vec::new();
    while let Some(((skipped, included), rest)) = codec::take::<(u64, u64)>(runs) {
        at += skipped;
        versions.extend(at + 1..=at + included);
        (at, runs) = (at + included, rest);
    }
    versions
}

/// A request that advertises an empty map.
fn pull(session: u32, cursor: Cursor) -> Pull {
    Pull {
        session,
        cursor,
        hash: [0; 16],
        prune_stamp: Generation::ZERO,
        ask: Ask::Delta,
    }
}

impl Minimal {
    /// Writes a key and pushes all of this node's writes to a member, which forwards them.
    fn put(&mut self, now: u64, to: SocketAddr, key: &str, value: &str) {
        let own = self.sender();
        self.map.write(own, now, key, value);
        let segment = Segment::ALL;
        self.send_writes(to, Message::Push(PushHead { tree: 0, segment }));
    }

    /// Sends all writes of this node, if there are any.
    pub(super) fn send_writes(&mut self, to: SocketAddr, message: Message) {
        let own = self.sender();
        let writes: Vec<u8> = self
            .map
            .known
            .writes
            .range((own, 0)..=(own, u64::MAX))
            .flat_map(|(_, bytes)| with_length(bytes))
            .collect();
        let run = Run {
            origin: own,
            after: 0,
            upto: self.map.known.frontiers.get(&own).copied().unwrap_or(0),
            writes: &writes,
        };
        if run.upto > 0 {
            self.send(to, message, &[Item::MapRun(run)]);
        }
    }
}

fn put(network: &mut Network, now: u64, port: u16, key: &str, value: &str) {
    let put = Command::Put {
        key: Key::new(key).unwrap(),
        value: crate::Value::new(value).unwrap(),
        policy: Policy::LastWriteWins,
        lifetime: None,
    };
    network.command(now, port, put);
}

#[test]
fn a_minimal_node_reads_and_writes_the_map() {
    let mut network = Network::default();
    for (name, seeds) in [("a", &[][..]), ("b", &[1]), ("c", &[1, 2])] {
        network.start(0, name, seeds);
    }
    network.run(0, 3000);
    // Write more than a few datagrams hold, so that the delta needs several requests.
    for n in 0..100 {
        let value = std::format!("{n:0900}");
        put(
            &mut network,
            3000 + n,
            1 + u16::try_from(n % 3).unwrap(),
            &std::format!("k{n}"),
            &value,
        );
        network.run(3000 + n, 3001 + n);
    }
    put(&mut network, 3200, 2, "color", "red");
    network.run(3200, 20_000);
    let mut minimal = Minimal::new("m", address(9), address(1), START_UNIX_MS + 20_000);
    play(&mut network, &mut minimal, 20_000, 25_000, false);
    assert_eq!(minimal.map.read("color"), Some(&b"red"[..]));
    assert_eq!(minimal.map.known.writes.len(), 101);

    put(&mut network, 25_000, 3, "color", "green");
    play(&mut network, &mut minimal, 25_000, 25_500, false);
    assert_eq!(minimal.map.read("color"), Some(&b"green"[..]), "by a push");

    minimal.put(25_500, address(2), "color", "blue");
    minimal.put(25_501, address(2), "k1", "new");
    play(&mut network, &mut minimal, 25_500, 26_000, false);
    for node in &network.nodes {
        for (key, value) in [("color", "blue"), ("k1", "new")] {
            let read = node.get(&Key::new(key).unwrap()).unwrap();
            assert_eq!(read.value, value.as_bytes());
        }
    }
    let parts = minimal.map.parts;
    play(&mut network, &mut minimal, 26_000, 32_000, false);
    assert_eq!(minimal.map.parts, parts, "the maps are the same");
}
