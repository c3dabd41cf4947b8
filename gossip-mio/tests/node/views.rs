//! The string-keyed views of the shared map, and placement from member snapshots.

use std::assert_matches;
use std::error::Error;

use gossip_mio::gossip_core::placement::Ring;
use gossip_mio::{Config, Handle, Key, KeyError, Status, WriteError, spawn};

type Outcome = Result<(), Box<dyn Error>>;

fn lone_node() -> Result<Handle, Box<dyn Error>> {
    let mut config = Config::new("lone", "127.0.0.1:0".parse()?);
    config.node.cluster = format!("lone-{}", std::process::id());
    config.node.datacenter = Some("eu".parse()?);
    Ok(spawn(config)?.0)
}

#[test]
fn string_keys_and_typed_keys_name_the_same_entries() -> Outcome {
    let node = lone_node()?;
    node.map().put(Key::new("color")?, "blue")?;
    assert_eq!(node.map().get("color").ok_or("missing")?, "blue");
    let hits = Key::new("hits")?;
    node.map().counter(&hits).increment(5)?;
    node.map().counter("hits").increment(-2)?;
    assert_eq!(node.map().counter(&hits).get(), 3);
    let total = node.map().get("hits").and_then(|it| it.as_counter());
    assert_eq!(total, Some(3));

    assert!(node.map().delete("color")?);
    assert!(!node.map().delete("color")?);
    assert_eq!(node.map().get("color"), None);
    Ok(())
}

#[test]
fn an_invalid_name_fails_writes_and_reads_as_empty() -> Outcome {
    let node = lone_node()?;
    let empty = WriteError::Key(KeyError::Empty);
    assert_eq!(node.map().put("", "x"), Err(empty));
    assert_eq!(node.map().delete(""), Err(empty));
    assert_eq!(node.map().counter("").increment(1), Err(empty));
    assert_eq!(
        (node.map().get(""), node.map().counter("").get()),
        (None, 0)
    );
    let too_long = node
        .map()
        .put("key", vec![0; gossip_core::MAX_MAP_VALUE + 1]);
    assert_matches!(too_long, Err(WriteError::Value(_)));

    // The key `a#b#c` belongs to the set `a` alone.
    node.map().shared_set("a").insert("b#c")?;
    let invalid = node.map().shared_set("a#b");
    assert_eq!(invalid.remove("c"), Err(WriteError::SetName));
    assert!(invalid.list().is_empty() && !invalid.contains("c"));
    assert_eq!(invalid.element_of(&Key::new("a#b#c")?), None);
    Ok(())
}

#[test]
fn a_ring_from_snapshots_equals_the_ring_of_the_node() -> Outcome {
    let node = lone_node()?;
    let mut members = node.members();
    let digest = node.read(Ring::of).digest();
    assert_eq!(Ring::from_members(&members).digest(), digest);
    for (status, len) in [(Status::Suspect, 1), (Status::Down, 0), (Status::Left, 0)] {
        members.iter_mut().for_each(|it| it.status = status);
        assert_eq!(Ring::from_members(&members).len(), len, "{status}");
    }
    Ok(())
}
