//! The node that `docs/MINIMAL.md` describes, and tests that real nodes keep it up.

use core::net::SocketAddr;
use std::collections::BTreeMap;
use std::vec::Vec;

use super::conversation::{Network, address};
use super::examples::{CLUSTER, START_UNIX_MS, framed, id};
use super::nested::stamp;
use crate::api::event::Event;
use crate::base::codec;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::base::time::UnixTime;
use crate::model::member_log::attribute::{
    ADDRESS, CAPABILITIES, NAME, SETTINGS, STATUS, VOTES, decode_address, decode_votes,
    encode_address, encode_settings, encode_up,
};
use crate::model::member_log::log::{CompleteDelta, Log};
use crate::model::member_log::table_hash::{HashKey, Salt};
use crate::model::membership::Region;
use crate::model::membership::segment::Segment;
use crate::node::Status;
use crate::wire::datagram::Datagram;
use crate::wire::frame::{FRAME_HEADER_BYTES, FRAME_TRAILER_BYTES};
use crate::wire::message::{
    Delta, ExchangeHead, Extent, Hint, Item, Message, ModeTag, PushHead, Summary,
};
use crate::{Config, Node, SettingsDigest};

/// The capabilities of a node that has no shared map (rule I1).
const NO_MAP: &[u8] = &[0x20, 0, 1];

/// A node that implements only the required part of the protocol.
struct Minimal {
    own: NodeId,
    seed: SocketAddr,
    /// All known logs, including its own.
    logs: BTreeMap<NodeId, Log>,
    /// The addresses with an unanswered SYN.
    contacted: Vec<SocketAddr>,
    /// The peers that have replied, most recent last. They know this node, so they accept its
    /// pushes.
    answered: Vec<SocketAddr>,
    /// The addresses that have echoed this node's token.
    proven: Vec<SocketAddr>,
    /// When each address was last heard from.
    heard: BTreeMap<SocketAddr, u64>,
    is_up: bool,
    beats: u64,
    turn: usize,
    out: Vec<(SocketAddr, Vec<u8>)>,
}

impl Minimal {
    fn new(name: &str, own: SocketAddr, seed: SocketAddr, millis: u64) -> Self {
        let mut log = Log::new(Generation::new(stamp(millis, 77)));
        log.write(0, ADDRESS, Some(&encode_address(own)));
        log.write(0, NAME, Some(name.as_bytes()));
        log.write(0, CAPABILITIES, Some(NO_MAP));
        log.write(0, STATUS, Some(&[0]));
        let own = id(name);
        Self {
            own,
            seed,
            logs: [(own, log)].into(),
            contacted: Vec::new(),
            answered: Vec::new(),
            proven: Vec::new(),
            heard: BTreeMap::new(),
            is_up: false,
            beats: 0,
            turn: 0,
            out: Vec::new(),
        }
    }

    fn sender(&self) -> Origin {
        Origin {
            id: self.own,
            generation: self.logs[&self.own].generation(),
        }
    }

    fn send(&mut self, to: SocketAddr, message: Message, items: &[Item<'_>]) {
        let mut body = Vec::new();
        codec::append(&mut body, &(self.sender(), message));
        items.iter().for_each(|item| codec::append(&mut body, item));
        self.out.push((to, framed(&body)));
    }

    fn hash(&self) -> [u8; 16] {
        let key = HashKey::of(CLUSTER);
        let parts = self
            .logs
            .iter()
            .map(|(id, log)| key.contribution(*id, log.generation(), log.frontier()));
        parts.fold(0, u128::wrapping_add).to_le_bytes()
    }

    fn leg(&self, leg: u8, mode: ModeTag) -> Message {
        Message::Exchange(ExchangeHead {
            leg,
            mode,
            extent: Extent::Whole,
            hash: self.hash(),
            prune_time: 0,
        })
    }

    /// Sends a SYN with all its frontiers. With a token, it also includes its own log.
    fn ask(&mut self, to: SocketAddr, token: Option<u32>) {
        let own = self.logs[&self.own].clone();
        let mut items = Vec::new();
        if let Some(token) = token {
            items.push(Item::Echo(token));
            items.push(Item::Delta(whole(self.own, &own)));
        } else {
            self.contacted.push(to);
        }
        let salt = Salt::of(&self.hash());
        items.extend(self.logs.iter().map(|(id, log)| {
            Item::Summary(Summary {
                prefix: id.prefix(),
                check: salt.check(*id, log.generation()),
                frontier: log.frontier(),
            })
        }));
        items.push(Item::Complete(Region::ALL));
        self.send(to, self.leg(1, ModeTag::PushPull), &items);
    }

    /// The addresses of the members that have not left.
    fn others(&self) -> Vec<(NodeId, SocketAddr)> {
        let others = self.logs.iter().filter(|(id, _)| **id != self.own);
        let live = others.filter(|(_, log)| log.get(STATUS).is_some_and(|status| status[0] != 3));
        live.filter_map(|(id, log)| Some((*id, decode_address(log.get(ADDRESS)?)?)))
            .collect()
    }

    /// Writes its status and pushes it to two members that have replied, one per tree. They forward
    /// it to all others.
    fn declare(&mut self, now: u64, status: &[u8]) {
        let log = self.logs.get_mut(&self.own).unwrap();
        let began = log.generation().stamp().time().as_millis();
        let age = (START_UNIX_MS + now).saturating_sub(began);
        log.write(age, STATUS, Some(status));
        let log = log.clone();
        let mut to: Vec<SocketAddr> = self.answered.iter().rev().copied().collect();
        if to.is_empty() {
            to.extend(self.others().into_iter().map(|(_, to)| to));
        }
        for (tree, to) in (0..2).zip(to.into_iter().cycle()) {
            let segment = Segment::ALL;
            let push = Message::Push(PushHead { tree, segment });
            self.send(to, push, &[Item::Delta(whole(self.own, &log))]);
        }
    }

    fn on_datagram(&mut self, now: u64, from: SocketAddr, datagram: &[u8]) {
        self.heard.insert(from, now);
        let body = &datagram[FRAME_HEADER_BYTES..datagram.len() - FRAME_TRAILER_BYTES];
        let Ok(read) = Datagram::read(body, |_| None) else {
            return; // A heartbeat.
        };
        match read.message {
            Message::Ping { token } => match self
                .contacted
                .iter()
                .position(|contacted| *contacted == from)
            {
                Some(at) => {
                    self.contacted.remove(at);
                    self.ask(from, Some(token));
                }
                None => self.send(from, Message::Pong { token }, &[]),
            },
            Message::PathProbe { token } => self.send(from, Message::Pong { token }, &[]),
            Message::Exchange(head) if head.leg == 1 => self.on_syn(now, from, &read, &head),
            Message::Exchange(head) => {
                self.contacted.retain(|contacted| *contacted != from);
                self.answered.retain(|answered| *answered != from);
                self.answered.push(from);
                let mut wants = false;
                for item in read.items {
                    match item {
                        Item::Delta(delta) => self.learn(now, &delta),
                        Item::Want(summary) => wants |= summary.prefix == self.own.prefix(),
                        _ => {}
                    }
                }
                if wants && head.leg < 8 {
                    let own = self.logs[&self.own].clone();
                    let leg = self.leg(head.leg + 1, head.mode);
                    self.send(from, leg, &[Item::Delta(whole(self.own, &own))]);
                }
                if !self.is_up && matches!(head.extent, Extent::Whole | Extent::Last) {
                    self.is_up = true;
                    let up = encode_up(UnixTime::from_millis(START_UNIX_MS + now));
                    self.declare(now, &up);
                }
            }
            Message::Push(_) => {
                for item in read.items {
                    if let Item::Delta(delta) = item {
                        self.learn(now, &delta);
                    }
                }
            }
            _ => {}
        }
    }

    /// Answers a SYN with all its logs, once the sender has validated its address.
    fn on_syn(&mut self, now: u64, from: SocketAddr, read: &Datagram<'_>, head: &ExchangeHead) {
        let Origin { id, generation } = read.sender;
        let is_known = |log: &Log| log.generation() == generation;
        if head.hash == self.hash() && self.logs.get(&id).is_some_and(is_known) {
            return;
        }
        let token = u32::from(from.port()) * 1_000_002; // A real token must be unguessable.
        if read.found.echo == Some(token) {
            self.proven.push(from);
        }
        if !self.proven.contains(&from) {
            return self.send(from, Message::Ping { token }, &[]);
        }
        let mut wants = Vec::new();
        for item in read.items {
            match item {
                Item::Delta(delta) => self.learn(now, &delta),
                Item::Summary(summary) => wants.push(summary),
                _ => {}
            }
        }
        let salt = Salt::of(&head.hash);
        wants.retain(|summary| {
            let is_match = |(id, log): (&NodeId, &Log)| {
                id.prefix() == summary.prefix
                    && salt.check(*id, log.generation()) == summary.check
                    && log.frontier() >= summary.frontier
            };
            !self.logs.iter().any(is_match)
        });
        let logs = self.logs.clone();
        let mut items: Vec<Item<'_>> = logs
            .iter()
            .map(|(id, log)| Item::Delta(whole(*id, log)))
            .collect();
        items.extend(wants.into_iter().map(|summary| {
            Item::Want(Summary {
                check: 0,
                frontier: 0,
                ..summary
            })
        }));
        self.send(from, self.leg(2, head.mode), &items);
    }

    /// Applies a delta that continues or replaces a known log.
    fn learn(&mut self, now: u64, delta: &Delta<'_>) {
        let known = self.logs.get(&delta.origin);
        let (generation, frontier) = known.map_or((Generation::ZERO, 0), |log| {
            (log.generation(), log.frontier())
        });
        let is_new = (delta.generation, delta.frontier) > (generation, frontier);
        let is_removed = known.is_some_and(|log| log.removed_at().is_some());
        let extends_log = delta.generation == generation
            && delta.after <= frontier
            && delta.floor <= frontier
            && !is_removed;
        let continues = delta.after == 0 || extends_log;
        let is_whole = delta.upto == delta.frontier;
        if delta.origin == self.own && is_new {
            return self.outlive(now, delta.generation);
        }
        if !is_new || !continues || !is_whole {
            return;
        }
        let log = self.logs.entry(delta.origin);
        let log = log.or_insert_with(|| Log::new(delta.generation));
        log.apply(&CompleteDelta {
            generation: delta.generation,
            after: delta.after,
            frontier: delta.frontier,
            floor: delta.floor,
            entries: delta.entries,
        });
        let own = &self.logs[&self.own];
        let votes = self.logs[&delta.origin].get(VOTES).unwrap_or_default();
        let stands = decode_votes(votes).any(|vote| {
            vote.subject == self.own
                && vote.generation == own.generation()
                && vote.frontier >= own.frontier()
        });
        if stands && self.is_up {
            let status = own.get(STATUS).unwrap().to_vec();
            self.declare(now, &status);
        }
    }

    /// Raises its generation above one that peers remember.
    fn outlive(&mut self, now: u64, generation: Generation) {
        let next = stamp(START_UNIX_MS + now, 0).max(generation.stamp().next());
        let log = self.logs.get_mut(&self.own).unwrap();
        log.reissue(Generation::new(next), 0);
        let status = log.get(STATUS).unwrap().to_vec();
        self.declare(now, &status);
    }

    /// Runs one round.
    fn on_interval(&mut self, now: u64) {
        let members = self.others();
        let to = match members.len() {
            0 if self.is_up => return,
            0 => self.seed,
            n => members[self.turn % n].1,
        };
        self.turn += 1;
        self.ask(to, None);
        self.beats += 1;
        let Origin { id, generation } = self.sender();
        let mut heartbeat = Hint::at(id, generation).0.to_vec();
        codec::append(&mut heartbeat, &self.beats);
        for (_, to) in members {
            // A heartbeat implies that its receiver has been heard from.
            if self.heard.get(&to).is_some_and(|at| at + 10_000 > now) {
                self.out.push((to, framed(&heartbeat)));
            } else {
                self.send(to, Message::Ping { token: 2 }, &[]);
            }
        }
    }
}

/// A whole log as one delta.
fn whole(origin: NodeId, log: &Log) -> Delta<'_> {
    Delta {
        origin,
        generation: log.generation(),
        after: 0,
        upto: log.frontier(),
        frontier: log.frontier(),
        floor: log.floor(),
        entries: log.entries().rest(),
    }
}

/// Runs the real nodes and the minimal one, which has port 9. If `is_cut`, its datagrams to the
/// first node are dropped.
fn play(network: &mut Network, minimal: &mut Minimal, from: u64, to: u64, is_cut: bool) {
    for now in from..to {
        if now % 1000 == 0 {
            minimal.on_interval(now);
        }
        for (to, bytes) in core::mem::take(&mut minimal.out) {
            if !is_cut || to != address(1) {
                network.deliver(now, address(9), to, &bytes);
            }
        }
        for sent in network.step(now) {
            if sent.to == address(9) {
                minimal.on_datagram(now, sent.from, &sent.bytes);
            }
        }
    }
}

fn statuses(nodes: &[Node]) -> Vec<Option<Status>> {
    let shown = nodes.iter().map(|node| node.member(id("m")));
    shown.map(|member| Some(member?.status())).collect()
}

#[test]
fn a_minimal_node_stays_up_refutes_a_vote_and_leaves() {
    let mut network = Network::default();
    for (name, seeds) in [("a", &[][..]), ("b", &[1]), ("c", &[1, 2])] {
        network.start(0, name, seeds);
    }
    network.run(0, 5000);
    network.events.clear();
    let mut minimal = Minimal::new("m", address(9), address(1), START_UNIX_MS + 5000);
    play(&mut network, &mut minimal, 5000, 5100, false);
    assert_eq!(statuses(&network.nodes), [Some(Status::Up); 3], "at once");
    play(&mut network, &mut minimal, 5100, 70_000, false);
    assert_eq!(statuses(&network.nodes), [Some(Status::Up); 3]);
    let summary: Vec<&Event> = network.events.iter().map(|(_, _, event)| event).collect();
    let is_up = |event: &&Event| matches!(event, Event::MemberUp { .. });
    assert!(
        summary.len() == 3 && summary.iter().all(is_up),
        "{summary:?}"
    );
    assert_eq!(minimal.logs.len(), 4, "it knows everybody");
    let frontier = minimal.logs[&minimal.own].frontier();

    play(&mut network, &mut minimal, 70_000, 80_000, true);
    let others_vouch = [Some(Status::Suspect), Some(Status::Up), Some(Status::Up)];
    assert_eq!(statuses(&network.nodes), others_vouch);
    let refuted = minimal.logs[&minimal.own].frontier();
    assert_eq!(refuted, frontier + 1, "one more entry refutes one vote");
    play(&mut network, &mut minimal, 80_000, 83_000, false);
    assert_eq!(statuses(&network.nodes), [Some(Status::Up); 3]);

    for (now, status) in [(83_000, 2), (83_250, 3), (83_500, 3)] {
        minimal.declare(now, &[status]);
        play(&mut network, &mut minimal, now, now + 250, false);
    }
    assert_eq!(statuses(&network.nodes), [Some(Status::Left); 3]);
}

#[test]
fn a_minimal_node_is_the_first_of_a_cluster() {
    let mut network = Network::default();
    let mut minimal = Minimal::new("m", address(9), address(9), START_UNIX_MS);
    minimal.is_up = true;
    minimal.declare(0, &encode_up(UnixTime::from_millis(START_UNIX_MS)));
    network.start(0, "a", &[9]);
    network.start(0, "b", &[9]);
    play(&mut network, &mut minimal, 0, 10_000, false);
    assert_eq!(statuses(&network.nodes), [Some(Status::Up); 2]);
    assert!(network.nodes.iter().all(|node| node.members().count() == 3));
    assert_eq!(minimal.logs.len(), 3);
}

#[test]
fn a_declared_minimal_node_does_not_block_failure_detection() {
    for (is_declared, status) in [(false, Status::Suspect), (true, Status::Down)] {
        let mut network = Network::default();
        network.start(0, "a", &[]);
        network.start(0, "b", &[1]);
        let mut minimal = Minimal::new("m", address(9), address(1), START_UNIX_MS);
        if is_declared {
            let mut config = Config::lan();
            config.neighbours = 0;
            let settings = encode_settings(0, SettingsDigest::of(&config));
            let log = minimal.logs.get_mut(&minimal.own).unwrap();
            log.write(0, SETTINGS, Some(&settings));
        }
        play(&mut network, &mut minimal, 0, 20_000, false);
        network.dead = Some(2);
        play(&mut network, &mut minimal, 20_000, 35_000, false);
        let shown = network.nodes[0].member(id("b")).unwrap().status();
        assert_eq!(shown, status, "{is_declared}");
    }
}

#[test]
fn a_minimal_node_supersedes_a_future_generation() {
    let mut network = Network::default();
    network.start(0, "a", &[]);
    network.start(0, "b", &[1]);
    let mut earlier = Minimal::new("m", address(9), address(1), START_UNIX_MS + 30_000);
    play(&mut network, &mut earlier, 0, 5000, false);
    let mut minimal = Minimal::new("m", address(9), address(1), START_UNIX_MS + 8000);
    play(&mut network, &mut minimal, 8000, 10_000, false);
    assert!(minimal.sender().generation > earlier.sender().generation);
    for node in &network.nodes {
        let member = node.member(id("m")).unwrap();
        assert_eq!(member.generation(), minimal.sender().generation);
        assert_eq!(member.status(), Status::Up);
    }
}
