//! The shared handle methods expand in this adapter, under its own features. `gossip-mio` tests
//! their details.

use std::assert_matches;
use std::net::UdpSocket;
use std::time::Duration;

use gossip_async_std::{Config, LeaveError, NotReplicated, gossip_core, spawn};

#[test]
fn the_basic_methods_read_back_their_writes() {
    async_std::task::block_on(async {
        let mut config = Config::new("a", "127.0.0.1:0".parse().unwrap());
        config.node.cluster = format!("methods of {}", std::process::id());
        let (handle, _events) = spawn(config).await.unwrap();
        handle.set("role", "db").unwrap();
        let own = handle.member(handle.id()).unwrap();
        assert_eq!(own.attribute_str("role"), Some("db"));
        let online = handle.map().shared_set("online");
        online.insert("alice").unwrap();
        assert_eq!(online.list(), ["alice"]);
        #[cfg(feature = "json")]
        {
            handle.map().put_json("port", &80).unwrap();
            assert_eq!(handle.map().get_json("port").unwrap(), Some(80_u16));
        }
    });
}

#[test]
fn a_write_that_reaches_no_member_fails_the_replication_wait_and_the_leave() {
    async_std::task::block_on(async {
        let silent_seed = UdpSocket::bind("127.0.0.1:0").unwrap();
        let mut config = Config::new("a", "127.0.0.1:0".parse().unwrap());
        config.seeds = vec![silent_seed.local_addr().unwrap().to_string()];
        config.node = gossip_core::Config::local();
        config.node.cluster = format!("hand-over of {}", std::process::id());
        config.node.leave_timeout = Duration::from_millis(50);
        let (handle, _events) = spawn(config).await.unwrap();
        handle.map().put("k", "v").unwrap();
        let waited = handle.wait_replicated(1, Duration::from_millis(50)).await;
        assert_matches!(waited, Err(NotReplicated::Yet { replicas: 0, .. }));
        let left = handle.leave_and_wait().await;
        assert_matches!(left, Err(LeaveError::Incomplete(lost)) if lost.map);
    });
}
