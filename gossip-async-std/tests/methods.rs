//! The shared handle methods expand in this adapter, under its own features. `gossip-mio` tests
//! their details.

use gossip_async_std::{Config, spawn};

#[test]
fn the_basic_methods_read_back_their_writes() {
    async_std::task::block_on(async {
        let mut config = Config::new("a", "127.0.0.1:0".parse().unwrap());
        config.node.cluster = format!("methods of {}", std::process::id());
        let (handle, _events) = spawn(config).await.unwrap();
        handle.set("role", "db").unwrap();
        let own = handle.member(handle.id()).unwrap();
        assert_eq!(own.attribute_str("role"), Some("db"));
        let online = handle.shared_set("online");
        online.insert("alice").unwrap();
        assert_eq!(online.list(), ["alice"]);
        #[cfg(feature = "json")]
        {
            handle.put_json("port", &80).unwrap();
            assert_eq!(handle.get_json("port").unwrap(), Some(80_u16));
        }
    });
}
