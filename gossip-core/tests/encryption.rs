//! Encrypted clusters: outsiders, replay attacks, wrong keys, and changes of keys and levels at run
//! time.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

use core::net::SocketAddr;
use core::time::Duration;

use gossip_core::{
    Command, CommandError, Config, Encryption, Event, Identity, Instant, Key, Node, SecretKey,
    Status, UnixTime, Value,
};

const WALL: UnixTime = UnixTime::from_millis(1_767_225_600_000);
const STEP: Duration = Duration::from_millis(50);

fn key(n: u8) -> SecretKey {
    SecretKey::new([n; 32])
}

fn address(number: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], u16::try_from(number + 1).unwrap()))
}

fn config(cluster: &str, keys: &[u8]) -> Config {
    let mut config = Config::lan();
    config.cluster = cluster.to_owned();
    config.seeds = vec![address(0)];
    config.keys = keys.iter().map(|n| key(*n)).collect();
    config
}

fn node(number: usize, mut config: Config, now: Instant) -> Node {
    config.bootstrap = number == 0 && now == Instant::ORIGIN;
    let identity = Identity::new(&format!("n{number}"), address(number)).unwrap();
    let mut seed = [9; 32];
    seed[0] = u8::try_from(number).unwrap();
    seed[8..16].copy_from_slice(&now.as_nanos().to_le_bytes());
    let wall = WALL.saturating_add(now.saturating_since(Instant::ORIGIN));
    Node::new(config, identity, seed, now, wall).unwrap()
}

/// Nodes on a network without delay or loss.
struct Cluster {
    nodes: Vec<Option<Node>>,
    now: Instant,
    /// Every datagram sent so far: from, to, bytes.
    heard: Vec<(usize, usize, Vec<u8>)>,
    events: Vec<(usize, Event)>,
}

impl Cluster {
    fn of(configs: impl IntoIterator<Item = Config>) -> Self {
        let nodes = configs.into_iter().enumerate();
        let nodes = nodes.map(|(n, config)| Some(node(n, config, Instant::ORIGIN)));
        Self {
            nodes: nodes.collect(),
            now: Instant::ORIGIN,
            heard: Vec::new(),
            events: Vec::new(),
        }
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now.saturating_add(time);
        while self.now < end {
            self.now = self.now.saturating_add(STEP);
            for node in self.nodes.iter_mut().flatten() {
                node.handle_timeout(self.now);
            }
            self.settle();
        }
    }

    fn settle(&mut self) {
        let mut buffer = [0; 1400];
        let mut from = 0;
        while from < self.nodes.len() {
            let Some(node) = &mut self.nodes[from] else {
                from += 1;
                continue;
            };
            while let Some(event) = node.poll_event() {
                self.events.push((from, event));
            }
            let Some(datagram) = node.poll_transmit(self.now, &mut buffer) else {
                from += 1;
                continue;
            };
            let to = usize::from(datagram.to.port()) - 1;
            let bytes = datagram.payload.to_vec();
            if let Some(Some(receiver)) = self.nodes.get_mut(to) {
                receiver.handle_datagram(self.now, address(from), &bytes);
            }
            self.heard.push((from, to, bytes));
            // The receiver may now have output, so revisit it.
            from = from.min(to);
        }
    }

    fn command_all(&mut self, command: &Command) {
        for node in self.nodes.iter_mut().flatten() {
            node.handle_command(self.now, command.clone()).unwrap();
        }
        self.settle();
    }

    fn node(&mut self, number: usize) -> &mut Node {
        self.nodes[number].as_mut().unwrap()
    }

    /// The number of members that each node sees as up, including itself.
    fn up(&self) -> Vec<usize> {
        let up = |node: &Node| node.members().filter(|m| m.status() == Status::Up).count();
        self.nodes.iter().flatten().map(up).collect()
    }

    fn downs(&self) -> usize {
        let down = |(_, event): &&(usize, Event)| matches!(event, Event::MemberDown { .. });
        self.events.iter().filter(down).count()
    }

    fn mismatches(&self) -> Vec<usize> {
        let reported = self.events.iter().filter_map(|(who, event)| {
            matches!(event, Event::EncryptionMismatch { .. }).then_some(*who)
        });
        reported.collect()
    }
}

#[test]
fn an_encrypted_cluster_forms_and_sends_no_plaintext() {
    let mut cluster = Cluster::of((0..3).map(|_| config("c", &[1])));
    let set = Command::Set {
        key: Key::new("passphrase").unwrap(),
        value: Value::new("swordfish").unwrap(),
    };
    cluster
        .node(0)
        .handle_command(Instant::ORIGIN, set)
        .unwrap();
    cluster.pass(Duration::from_secs(5));
    assert_eq!(cluster.up(), [3, 3, 3]);
    let shows = |datagram: &[u8], text: &[u8]| datagram.windows(text.len()).any(|w| w == text);
    for (.., datagram) in &cluster.heard {
        assert_eq!(datagram[1], 1, "the flag says that it is encrypted");
        assert!(datagram.len() <= 1400);
        assert!(!shows(datagram, b"swordfish") && !shows(datagram, b"passphrase"));
    }
}

#[test]
fn a_wrong_or_missing_key_is_counted_and_reported_once_but_is_not_fatal() {
    let mut cluster = Cluster::of([config("c", &[1]), config("c", &[2]), config("c", &[])]);
    cluster.pass(Duration::from_secs(20));
    assert_eq!(cluster.up(), [1, 0, 0], "only the seed has a cluster");
    let dropped = |cluster: &mut Cluster, n| cluster.node(n).metrics().dropped;
    let first = dropped(&mut cluster, 0);
    assert!(first.key > 5 && first.plaintext > 5, "{first:?}");
    assert!(dropped(&mut cluster, 2).total() == 0 || dropped(&mut cluster, 2).flags > 0);
    assert_eq!(
        cluster.mismatches(),
        [0],
        "the seed received from both, and reports once"
    );
    // They join once their keys are corrected at run time.
    let add = Command::AddKey { key: key(1) };
    for n in [1, 2] {
        let now = cluster.now;
        cluster.node(n).handle_command(now, add.clone()).unwrap();
    }
    let now = cluster.now;
    let use_it = Command::UseKey { key: key(1) };
    cluster.node(1).handle_command(now, use_it).unwrap();
    cluster.pass(Duration::from_secs(20));
    assert_eq!(cluster.up(), [3, 3, 3]);
}

/// One forged datagram must not hide the next newcomer with a wrong key.
#[test]
fn a_mismatch_is_reported_again_for_another_host_after_a_minute() {
    let mut cluster = Cluster::of([config("c", &[1]), config("c", &[2])]);
    cluster.pass(Duration::from_secs(1));
    let (_, _, sealed) = cluster
        .heard
        .iter()
        .find(|(from, ..)| *from == 1)
        .cloned()
        .unwrap();
    cluster.nodes.truncate(1);
    cluster.events.clear();
    let other = |host: u8| SocketAddr::from(([10, 0, 0, host], 7946));
    let mut reported_after = |seconds, from| {
        cluster.pass(Duration::from_secs(seconds));
        let now = cluster.now;
        cluster.node(0).handle_datagram(now, from, &sealed);
        cluster.settle();
        let reported = cluster
            .events
            .drain(..)
            .filter_map(|(_, event)| match event {
                Event::EncryptionMismatch { address } => Some(address),
                _ => None,
            });
        reported.collect::<Vec<_>>()
    };
    assert_eq!(
        reported_after(1, other(1)),
        [],
        "the last report was too recent"
    );
    assert_eq!(
        reported_after(61, address(5)),
        [],
        "the same host is not reported again"
    );
    assert_eq!(reported_after(1, other(1)), [other(1)]);
    assert_eq!(reported_after(1, other(2)), []);
    assert_eq!(reported_after(61, other(2)), [other(2)]);
}

#[test]
fn keys_are_rotated_without_losing_a_node() {
    let mut cluster = Cluster::of((0..4).map(|_| config("c", &[1])));
    cluster.pass(Duration::from_secs(5));
    let steps = [
        Command::AddKey { key: key(2) },
        Command::UseKey { key: key(2) },
        Command::RemoveKey { key: key(1) },
    ];
    for command in steps {
        // One node at a time, as an operator would do it.
        for n in 0..4 {
            let now = cluster.now;
            cluster
                .node(n)
                .handle_command(now, command.clone())
                .unwrap();
            cluster.pass(Duration::from_secs(3));
        }
    }
    assert_eq!((cluster.up(), cluster.downs()), (vec![4; 4], 0));
    assert_eq!(cluster.mismatches(), [0_usize; 0]);
    // The old key is no longer accepted.
    let mut late = config("c", &[1]);
    late.seeds = vec![address(0)];
    let now = cluster.now;
    cluster.nodes.push(Some(node(4, late, now)));
    cluster.pass(Duration::from_secs(10));
    assert_eq!(cluster.up(), [4, 4, 4, 4, 0]);
    let refused = cluster
        .node(0)
        .handle_command(now, Command::RemoveKey { key: key(2) });
    assert_eq!(refused, Err(CommandError::KeyInUse));
}

#[test]
fn a_plaintext_cluster_moves_to_encryption_step_by_step() {
    let mut cluster = Cluster::of((0..3).map(|_| config("c", &[])));
    cluster.pass(Duration::from_secs(5));
    let level = |encryption| Command::SetEncryption { encryption };
    let steps = [
        // At first, the key is used only to decrypt.
        level(Encryption::Accept),
        Command::AddKey { key: key(1) },
        level(Encryption::Prefer),
        level(Encryption::Require),
    ];
    for command in steps {
        for n in 0..3 {
            let now = cluster.now;
            cluster
                .node(n)
                .handle_command(now, command.clone())
                .unwrap();
            cluster.pass(Duration::from_secs(3));
        }
    }
    assert_eq!((cluster.up(), cluster.downs()), (vec![3; 3], 0));
    assert_eq!(cluster.mismatches(), [0_usize; 0]);
    cluster.heard.clear();
    cluster.pass(Duration::from_secs(3));
    assert!(cluster.heard.iter().all(|(.., datagram)| datagram[1] == 1));
}

#[test]
fn the_same_key_does_not_decrypt_another_clusters_datagrams() {
    let mut one = Cluster::of((0..2).map(|_| config("one", &[1])));
    one.pass(Duration::from_secs(5));
    let mut other = node(1, config("other", &[1]), Instant::ORIGIN);
    let tag_of_other = {
        let mut buffer = [0; 1400];
        let datagram = other.poll_transmit(Instant::ORIGIN, &mut buffer).unwrap();
        datagram.payload[2..6].to_vec()
    };
    for (.., datagram) in &one.heard {
        let mut moved = datagram.clone();
        moved[2..6].copy_from_slice(&tag_of_other);
        other.handle_datagram(Instant::ORIGIN, address(0), &moved);
    }
    let dropped = other.metrics().dropped;
    let all = u64::try_from(one.heard.len()).unwrap();
    assert_eq!((dropped.key, dropped.total()), (all, all));
}

#[test]
fn replayed_datagrams_change_nothing_and_keep_no_crashed_member_up() {
    let mut cluster = Cluster::of((0..5).map(|_| config("c", &[1])));
    for value in ["old", "new"] {
        let key = Key::new("k").unwrap();
        let value = Value::new(value).unwrap();
        cluster.pass(Duration::from_secs(3));
        let now = cluster.now;
        let set = Command::Set { key, value };
        cluster.node(4).handle_command(now, set).unwrap();
    }
    cluster.pass(Duration::from_secs(5));
    // The last node crashes, and an attacker repeatedly replays all recorded datagrams.
    cluster.nodes[4] = None;
    let recorded = cluster.heard.clone();
    let hash = cluster.node(0).table_hash();
    for round in 0..20 {
        for (from, to, datagram) in &recorded {
            let now = cluster.now;
            if let Some(Some(node)) = cluster.nodes.get_mut(*to) {
                node.handle_datagram(now, address(*from), datagram);
            }
        }
        cluster.settle();
        if round == 0 {
            assert_eq!(cluster.node(0).table_hash(), hash, "nothing has changed");
        }
        cluster.pass(Duration::from_secs(1));
    }
    assert_eq!(
        cluster.up(),
        [4; 4],
        "the dead one is down, the others are up"
    );
    assert_eq!(cluster.downs(), 4, "each node reports it once");
    let replayed = cluster.node(0).metrics().dropped.replayed;
    assert!(replayed > 100, "{replayed}");
}

/// A cluster that has run for a while, and the datagrams that were sent meanwhile.
fn recorded(nodes: usize) -> (Cluster, Vec<(usize, usize, Vec<u8>)>) {
    let mut cluster = Cluster::of((0..nodes).map(|_| config("c", &[1])));
    cluster.pass(Duration::from_secs(10));
    let recorded = cluster.heard.clone();
    (cluster, recorded)
}

#[test]
fn datagrams_replayed_to_other_recipients_keep_no_crashed_member_up() {
    let (mut cluster, recorded) = recorded(5);
    cluster.nodes[4] = None;
    for _ in 0..100 {
        for (from, to, datagram) in &recorded {
            for other in (0..4).filter(|other| *from == 4 && other != to) {
                let now = cluster.now;
                cluster
                    .node(other)
                    .handle_datagram(now, address(4), datagram);
            }
        }
        cluster.pass(Duration::from_millis(100));
    }
    assert_eq!((cluster.up(), cluster.downs()), (vec![4; 4], 4));
    let dropped = cluster.node(0).metrics().dropped;
    assert!(dropped.misdirected > 100, "{dropped:?}");
}

/// An attacker replays requests to a node, and delivers its replies after that node has crashed.
#[test]
fn replies_to_replayed_datagrams_keep_no_crashed_member_up() {
    let (mut cluster, recorded) = recorded(5);
    let now = cluster.now;
    let mut buffer = [0; 1400];
    let mut answers = Vec::new();
    for (from, _, datagram) in recorded.iter().filter(|(_, to, _)| *to == 4) {
        let node = cluster.node(4);
        node.handle_datagram(now, address(7), datagram);
        while let Some(sent) = node.poll_transmit(now, &mut buffer) {
            if sent.to == address(7) {
                answers.push((*from, sent.payload.to_vec()));
            }
        }
    }
    assert!(!answers.is_empty());
    cluster.nodes[4] = None;
    cluster.pass(Duration::from_secs(10));
    for (to, datagram) in &answers {
        let now = cluster.now;
        cluster.node(*to).handle_datagram(now, address(4), datagram);
        cluster.pass(Duration::from_millis(500));
        assert_eq!(cluster.up(), [4; 4]);
    }
}

/// A forgotten member's replay window is forgotten with it.
#[test]
fn replays_of_a_forgotten_member_do_not_keep_it_up() {
    let mut cluster = Cluster::of((0..3).map(|_| {
        let mut config = config("c", &[1]);
        config.remove_after = Duration::from_secs(10);
        config.gc_grace = Duration::from_mins(1);
        config.forget_after = Duration::from_mins(1);
        config
    }));
    cluster.pass(Duration::from_secs(20));
    let recorded = cluster.heard.clone();
    cluster.nodes[2] = None;
    cluster.pass(Duration::from_secs(400));
    let mut shown = 0;
    let mut times = 0;
    for (_, to, datagram) in recorded
        .iter()
        .filter(|(from, to, _)| *from == 2 && *to < 2)
    {
        let now = cluster.now;
        cluster.node(*to).handle_datagram(now, address(2), datagram);
        cluster.pass(Duration::from_millis(500));
        times += 1;
        shown += usize::from(cluster.up() != [2, 2]);
    }
    assert!(times > 40, "{times}");
    assert!(shown <= 12, "shown up after {shown} of {times} datagrams");
}

/// Only the previous incarnation validated its address. A replay from that address proves nothing.
#[test]
fn replays_of_a_previous_incarnation_are_not_amplified() {
    let (mut cluster, recorded) = recorded(3);
    let now = cluster.now;
    cluster.nodes[2] = Some(node(2, config("c", &[1]), now));
    // Tokens are valid for twenty seconds.
    cluster.pass(Duration::from_secs(21));
    let mut buffer = [0; 1400];
    for (_, _, datagram) in recorded
        .iter()
        .filter(|(from, to, _)| (*from, *to) == (2, 0))
    {
        let now = cluster.now;
        let node = cluster.node(0);
        while node.poll_transmit(now, &mut buffer).is_some() {}
        node.handle_datagram(now, address(2), datagram);
        let mut answered = 0;
        while let Some(sent) = node.poll_transmit(now, &mut buffer) {
            answered += sent.payload.len();
        }
        assert!(
            answered <= datagram.len(),
            "{answered} for {}",
            datagram.len()
        );
    }
}

/// An older process with the same name stops a newer one, but a recording of an older one must not.
#[test]
fn replays_of_a_previous_incarnation_cause_no_identity_conflict() {
    let (mut cluster, mut recorded) = recorded(3);
    for incarnation in 0..4 {
        let now = cluster.now;
        cluster.nodes[2] = Some(node(2, config("c", &[1]), now));
        for (_, _, datagram) in &recorded {
            let now = cluster.now;
            // The replay comes from a new address, as if from another host.
            cluster.node(2).handle_datagram(now, address(7), datagram);
            cluster.settle();
        }
        cluster.pass(Duration::from_secs(5));
        assert_eq!(cluster.up(), [3; 3], "incarnation {incarnation}");
        recorded = cluster.heard.clone();
    }
    let contested = |(_, event): &(usize, Event)| {
        matches!(
            event,
            Event::NameContested { .. } | Event::IdentityConflict { .. }
        )
    };
    assert!(
        !cluster.events.iter().any(contested),
        "{:?}",
        cluster.events
    );
}

#[test]
fn replays_restore_nothing_after_a_full_restart() {
    let mut cluster = Cluster::of((0..3).map(|_| config("c", &[1])));
    cluster.pass(Duration::from_secs(3));
    let secret = Key::new("secret").unwrap();
    let now = cluster.now;
    let put = Command::put(secret.clone(), Value::new("42").unwrap());
    cluster.node(1).handle_command(now, put).unwrap();
    cluster.pass(Duration::from_secs(3));
    assert!(cluster.node(0).get(&secret).is_some());
    let recorded = cluster.heard.clone();
    // The third node does not restart.
    for number in 0..3 {
        let again = (number < 2).then(|| node(number, config("c", &[1]), cluster.now));
        cluster.nodes[number] = again;
    }
    cluster.pass(Duration::from_secs(3));
    for (from, _, datagram) in &recorded {
        for to in 0..2 {
            let now = cluster.now;
            cluster
                .node(to)
                .handle_datagram(now, address(*from), datagram);
        }
        cluster.settle();
    }
    cluster.pass(Duration::from_secs(5));
    assert_eq!(cluster.up(), [2, 2]);
    for number in 0..2 {
        assert!(cluster.node(number).get(&secret).is_none());
        assert_eq!(cluster.node(number).members().count(), 2);
    }
}

/// A high sequence number must not be mistaken for a forged one.
#[test]
#[ignore = "long"]
fn a_newcomer_accepts_a_member_with_a_high_sequence_number() {
    let mut cluster = Cluster::of((0..2).map(|_| config("c", &[1])));
    cluster.pass(Duration::from_secs(2));
    // The second node's first datagram names no recipient, so every replay of it gets a challenge.
    // That raises the seed's sequence number.
    let first = cluster.heard.iter().find(|(from, ..)| *from == 1);
    let (_, _, first) = first.cloned().unwrap();
    let mut buffer = [0; 1400];
    while cluster.node(0).metrics().datagrams_out <= 1 << 16 {
        let now = cluster.now;
        let node = cluster.node(0);
        node.handle_datagram(now, address(1), &first);
        assert!(node.poll_transmit(now, &mut buffer).is_some());
    }
    cluster.pass(Duration::from_secs(10));
    assert_eq!((cluster.up(), cluster.downs()), (vec![2, 2], 0));
    let now = cluster.now;
    cluster.nodes.push(Some(node(2, config("c", &[1]), now)));
    cluster.pass(Duration::from_secs(20));
    assert_eq!((cluster.up(), cluster.downs()), (vec![3; 3], 0));
}

#[test]
fn every_bit_flip_and_every_truncation_of_real_datagrams_is_refused() {
    let mut cluster = Cluster::of((0..3).map(|_| config("c", &[1])));
    cluster.pass(Duration::from_secs(3));
    let heard = std::mem::take(&mut cluster.heard);
    let mut victim = node(3, config("c", &[1]), cluster.now);
    let now = cluster.now;
    let mut given = 0;
    for (.., datagram) in heard.iter().step_by(heard.len() / 20) {
        for bit in 0..datagram.len() * 8 {
            let mut flipped = datagram.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            victim.handle_datagram(now, address(0), &flipped);
            given += 1;
        }
        for len in 0..datagram.len() {
            victim.handle_datagram(now, address(0), &datagram[..len]);
            given += 1;
        }
    }
    assert_eq!(victim.metrics().dropped.total(), given);
    assert_eq!(victim.members().count(), 1);
}

#[test]
fn keys_are_redacted_in_debug_output() {
    let config = config("c", &[1]);
    assert_eq!(format!("{:?}", config.keys), "[SecretKey(…)]");
    let use_key = Command::UseKey { key: key(1) };
    assert!(!format!("{use_key:?}").contains("1, 1, 1"));
    let mut cluster = Cluster::of([config]);
    cluster.command_all(&use_key);
}
