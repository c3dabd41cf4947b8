//! Twenty model-written guesses at the API, made before reading its documentation.
//!
//! Each numbered call appears as guessed, without `.await` or `?` if it cannot wait or fail, or in
//! its nearest form below a comment that quotes the guess.

use std::error::Error;
use std::time::Duration;

use futures_lite::StreamExt;
use gossip_mio::nonblocking::{Config, spawn};
use gossip_mio::{MapUpdate, Targets};
use serde::{Deserialize, Serialize};

type Outcome = Result<(), Box<dyn Error>>;

const LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Settings {
    limit: u32,
}

#[tokio::test]
async fn the_first_calls_of_a_new_user_work() -> Outcome {
    tokio::time::timeout(LIMIT, first_calls()).await?
}

async fn first_calls() -> Outcome {
    let cluster = format!("first-calls-{}", std::process::id());
    let text = &format!(
        "name = 'node'\nbind = '127.0.0.1:0'\ncluster = '{cluster}'
        protocol = {{ interval = '100ms', coordinates = true }}"
    );
    let config: Config = toml::from_str(text)?; // 2

    // 3: `Config::default()`. Each node needs a name of its own.
    let mut peer_config = Config::new("peer", "127.0.0.1:0".parse()?);
    peer_config.node = config.node.clone();

    // 1: `Node::start(config).await?`. `Node` is the state machine, which does no I/O.
    let (node, _) = spawn(config).await?;
    let (peer, _) = spawn(peer_config).await?;
    let (mut pings, mut greetings) = (peer.queries("ping")?, peer.messages("greeting")?);

    // 4: `node.join(address).await?`. `join` waits for the node to stop.
    node.set_seeds(&[peer.local_addr().to_string()])?;
    assert_ne!(node.local_addr().port(), 0); // 5
    node.set("role", "web")?; // 6

    // 16: `node.watch_members().await?.borrow().iter()`. A watch is a stream of lists.
    let both = node.watch_members().find(|all| all.len() == 2).await;
    assert!(both.ok_or("stopped")?.iter().any(|it| it.name == "peer"));
    let members = node.members(); // 7

    // 8: `member.attribute("role") == Some("web")`. Attributes are bytes.
    let mut web = members.iter();
    let web = web.find(|member| member.attribute_str("role") == Some("web"));
    assert_eq!(web.map(|member| member.id), Some(node.id()));

    // 9 compiles, but sets an attribute. The map is written with `put`.
    node.set("config/limit", "10")?;
    assert_eq!(node.map().get("config/limit"), None);
    node.map().put("config/limit", "10")?;

    // 10: `node.get("config/limit").await?`. `get` is on the map.
    assert_eq!(node.map().get("config/limit").ok_or("missing")?, "10");

    // 15: `node.watch_prefix("config/").await?.changed().await?`
    let mut watch = node.map().watch_prefix("config/");
    assert!(matches!(watch.next().await, Some(MapUpdate::Snapshot(_))));

    // 11: `node.set_json("config/app", &settings).await?`. `set` is for attributes.
    let settings = Settings { limit: 10 };
    node.map().put_json("config/app", &settings)?;
    assert!(matches!(watch.next().await, Some(MapUpdate::Changes(_))));
    assert_eq!(
        node.map().get_json::<Settings>("config/app")?,
        Some(settings)
    ); // 12

    node.map().counter("hits").increment(1)?; // 13
    assert_eq!(node.map().counter("hits").get(), 1);
    node.map().shared_set("tags").insert("blue")?; // 14
    assert_eq!(node.map().shared_set("tags").list(), ["blue"]);

    let member = node.member(peer.id()).ok_or("unknown peer")?;
    // No watch reports a new coordinate.
    let mut poll = tokio::time::interval(Duration::from_millis(20));
    while node.estimate_rtt(node.id(), member.id()).is_none() {
        poll.tick().await; // 19
    }

    // 17: `node.query("ping", b"hello").await?.next().await`. A query has targets and a timeout.
    let mut answers = node.query(Targets::All, "ping", b"hello", LIMIT)?;
    let ping = pings.next().await.ok_or("no query")?;
    peer.answer(ping.token, ping.payload)?;
    assert_eq!(answers.next().await.ok_or("no answer")?.payload, "hello");

    // 18: `node.send_to(member.id(), b"hello").await?`. A message has a topic.
    node.send(member.id(), "greeting", b"hello")?;
    assert_eq!(greetings.next().await.ok_or("no message")?.payload, "hello");

    node.shutdown(); // 20
    node.join().await?;
    assert!(!node.is_running());
    Ok(())
}
