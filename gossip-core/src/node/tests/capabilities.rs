//! The size limits of commands, and writes that need no capability.

use std::string::ToString;

use super::*;
use crate::base::capability::Capability;
use crate::base::key_value::{MAX_KEY, MAX_VALUE};
use crate::base::query_id::{QueryId, Targets};
use crate::hosting::HostedMembers;
use crate::wire::datagram::read_query;

fn key(len: usize) -> Key {
    Key::new(&"k".repeat(len)).unwrap()
}

fn value(len: usize) -> Value {
    Value::new(std::vec![b'v'; len]).unwrap()
}

fn run(node: &mut Node, command: Command) -> Result<(), CommandError> {
    node.handle_command(node.env.now, command)
}

fn put_large(node: &mut Node) -> Result<(), CommandError> {
    run(node, Command::put(key(1), value(MAX_VALUE + 1)))
}

#[test]
fn attributes_messages_and_group_queries_refuse_long_keys_and_large_values() {
    let mut node = node_with("a", 1, |config| config.max_datagram = 8192);
    let (to, timeout) = (node.id(), Duration::from_secs(1));
    let (long, large) = (MAX_KEY + 1, MAX_VALUE + 1);
    for (key, value, expected) in [
        (
            key(long),
            value(1),
            CommandError::NameTooLong { size: long },
        ),
        (
            key(1),
            value(large),
            CommandError::PayloadTooLarge { size: large },
        ),
    ] {
        let (name, payload) = (|| key.clone(), || value.clone());
        for command in [
            Command::Set {
                key: name(),
                value: payload(),
            },
            Command::SetMany {
                changes: [(name(), Some(payload()))].into(),
            },
            Command::Query {
                id: QueryId(1),
                targets: Targets::All,
                name: name(),
                payload: payload(),
                timeout,
            },
            Command::send(to, name(), payload()),
            Command::send_acked(crate::MessageId(1), to, name(), payload(), timeout),
        ] {
            assert_eq!(run(&mut node, command), Err(expected));
        }
        let broadcast = Command::Broadcast {
            name: name(),
            payload: payload(),
        };
        let expected = match expected {
            CommandError::PayloadTooLarge { size } => CommandError::EntryTooLarge {
                size: size + 1,
                limit: 1007,
            },
            other => other,
        };
        assert_eq!(run(&mut node, broadcast), Err(expected));
        let config = config(|config| config.attributes = [(name(), payload())].into());
        let identity = Identity::new("b", address(2)).unwrap();
        let error = Node::new(config, identity, [1; 32], at(0), WALL).unwrap_err();
        assert!(error.allowed.starts_with("at most"), "{error}");
        assert_eq!(run(&mut node, Command::put(key, value)), Ok(()));
    }
    assert!(run(&mut node, Command::Watch { key: key(long) }).is_err());
    assert!(node.begin_wait(&key(long)).is_err());
    let query = |len: u8| [&[len][..], key(len.into()).as_str().as_bytes()].concat();
    assert!(read_query(&query(64)).is_some() && read_query(&query(65)).is_none());
}

#[test]
fn the_configured_limits_apply_to_local_writes_only() {
    let strict = node_with("b", 2, |config| {
        config.seeds = [address(1)].into();
        (config.max_key, config.max_value) = (100, 2000);
    });
    let mut nodes = [node(), strict];
    run(&mut nodes[0], Command::put(key(101), value(2001))).unwrap();
    play(&mut nodes, 0, 3000);
    let strict = &mut nodes[1];
    assert_eq!(strict.get(&key(101)).unwrap().value.len(), 2001);
    assert_eq!(run(strict, Command::put(key(100), value(2000))), Ok(()));
    assert_eq!(
        run(strict, Command::put(key(101), value(1))),
        Err(CommandError::KeyTooLong {
            size: 101,
            limit: 100
        })
    );
    assert_eq!(
        put_error(strict, 2001),
        "the value is 2001 bytes long, over the limit of 2000: shorten it, or raise max_value"
    );
    assert_eq!(run(strict, Command::Delete { key: key(101) }), Ok(()));
    assert!(strict.get(&key(101)).is_none());
}

fn put_error(node: &mut Node, len: usize) -> std::string::String {
    run(node, Command::put(key(1), value(len)))
        .unwrap_err()
        .to_string()
}

#[test]
fn an_expired_long_key_can_be_resolved_beyond_the_local_limit() {
    let mut nodes = [
        node_with("a", 1, |_| {}),
        node_with("b", 2, |config| {
            config.seeds = std::vec![address(1)];
            config.max_key = 64;
        }),
    ];
    play(&mut nodes, 0, 2000);
    let put = Command::Put {
        key: key(100),
        value: value(1),
        policy: crate::Policy::LastWriteWins,
        lifetime: Some(Duration::from_secs(1)),
    };
    run(&mut nodes[0], put).unwrap();
    let is_hidden = (20..100).any(|step| {
        play(&mut nodes, step * 100, (step + 1) * 100);
        nodes[1].get(&key(100)).is_none() && nodes[1].holds_value(&key(100))
    });
    assert!(is_hidden);
    let [_, node] = &mut nodes;
    let (key, value) = (key(100), None);
    assert_eq!(run(node, Command::Resolve { key, value }), Ok(()));
}

#[test]
fn large_writes_batches_and_member_state_work_from_the_start() {
    let mut nodes = [node_with_seed("b", 2, 1)];
    assert_eq!(put_large(&mut nodes[0]), Ok(()));
    let batch = crate::AtomicBatch::new()
        .put(key(2), value(1))
        .put(key(MAX_KEY + 1), value(1));
    assert_eq!(run(&mut nodes[0], Command::batch(batch.clone())), Ok(()));
    assert_eq!(run(&mut nodes[0], Command::update_state(batch)), Ok(()));
    play(&mut nodes, 0, 4000);
    let [alone] = nodes;
    assert!(!alone.readiness().is_ready());

    let id = alone.id();
    let mut nodes = [alone, node()];
    play(&mut nodes, 4000, 9000);
    for len in [1, 2, MAX_KEY + 1] {
        assert!(nodes[1].get(&key(len)).is_some(), "{len}");
    }
    assert_eq!(nodes[1].member(id).unwrap().state_entries("").count(), 2);
}

#[test]
fn a_member_without_a_map_does_not_block_large_writes() {
    let mut nodes = [node(), node_with_seed("b", 2, 1)];
    nodes[1].emulate_build_without(&[Capability::Map]);
    play(&mut nodes, 0, 3000);
    assert_eq!(put_large(&mut nodes[0]), Ok(()));
    assert_eq!(nodes[0].members_without(Capability::Map).count(), 1);
    assert_eq!(nodes[0].members_without(Capability::Messages).count(), 0);
}

#[test]
fn a_member_without_large_requests_gets_small_ones_and_is_named_for_others() {
    let mut nodes = [node(), node_with_seed("b", 2, 1)];
    nodes[1].emulate_build_without(&[Capability::LargeRequests]);
    play(&mut nodes, 0, 3000);
    let query = |to: &Node, len| Command::Query {
        id: QueryId(1),
        targets: Targets::Members([to.id()].into()),
        name: key(1),
        payload: value(len),
        timeout: Duration::from_secs(2),
    };
    let (large, small) = (query(&nodes[1], 2000), query(&nodes[1], 1));
    let error = nodes[0].handle_command(at(3000), large).unwrap_err();
    let text = std::format!("{error}");
    assert!(
        text.starts_with("member b does not support large"),
        "{text}"
    );
    nodes[0].handle_command(at(3000), small).unwrap();
    let (_, ask) = next(&mut nodes[0], at(3000)).unwrap();
    assert_eq!(ask[6 + 16], 11, "it knows only this kind of request");

    let from_old = query(&nodes[0], 1);
    nodes[1].handle_command(at(3000), from_old).unwrap();
    let emitted = play(&mut nodes, 3000, 3010);
    let [Event::Query { token, .. }] = emitted[0][..] else {
        panic!("{emitted:?}");
    };
    let payload = value(2000);
    let answered = nodes[0].handle_command(at(3010), Command::Answer { token, payload });
    assert_eq!(answered, Err(CommandError::PayloadTooLarge { size: 2000 }));
}
