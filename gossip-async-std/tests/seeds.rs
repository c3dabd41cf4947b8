//! Seeds that are replaced while a node runs.

use async_std::task::block_on;
use futures_lite::StreamExt;
use gossip_async_std::gossip_core::{self, Event};
use gossip_async_std::{Config, SpawnError, spawn};

#[test]
fn a_node_finds_its_cluster_by_seeds_that_it_is_given_later() {
    let config = |name: &str| {
        let mut config = Config::new(name, "127.0.0.1:0".parse().unwrap());
        config.node = gossip_core::Config::local();
        config
    };
    block_on(async {
        let (a, _events) = spawn(config("a")).await.unwrap();
        let (b, mut events) = spawn(config("b")).await.unwrap();
        let refused = b.set_seeds(&["no where".into()]).unwrap_err();
        assert!(matches!(refused, SpawnError::Seed(_)), "{refused}");
        // By name: it has to be looked up.
        let seed = format!("localhost:{}", a.local_addr().port());
        b.set_seeds(&[seed]).unwrap();
        let is_up = |event| matches!(event, Event::MemberUp { name, .. } if name.as_str() == "a");
        assert!(events.any(is_up).await);
    });
}
