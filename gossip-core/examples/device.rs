//! A node that needs no cargo feature. It copies the attribute `wanted` of any member to its own
//! attribute `applied`. The compatibility tests run it beside agents.
//!
//! ```text
//! cargo run -p gossip-core --no-default-features --example device -- NAME CLUSTER SEED INTERVAL_MS
//! ```

use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::net::UdpSocket;
use std::time::{Duration, Instant as Clock, UNIX_EPOCH};

use gossip_core::{Command, Config, Identity, Instant, Key, Node, UnixTime, Value};

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [name, cluster, seed, interval] = arguments.as_slice() else {
        return Err("usage: device NAME CLUSTER SEED INTERVAL_MS".into());
    };
    let mut config = Config::lan();
    config.cluster.clone_from(cluster);
    config.seeds = vec![seed.parse()?];
    config.interval = Duration::from_millis(interval.parse()?);

    let socket = UdpSocket::bind("127.0.0.1:0")?;
    let identity = Identity::new(name, socket.local_addr()?)?;
    let random = std::array::from_fn(|at| RandomState::new().hash_one(at).to_le_bytes()[0]);
    let wall = UnixTime::from_millis(UNIX_EPOCH.elapsed()?.as_millis().try_into()?);
    let started = Clock::now();
    let now = || Instant::from_origin(started.elapsed());
    let mut node = Node::new(config, identity, random, now(), wall)?;
    let mut buffer = vec![0; node.max_datagram() + 1];
    let (wanted, mut applied) = (Key::new("wanted")?, None);

    loop {
        while let Some(event) = node.poll_event() {
            println!("{event}");
        }
        let value = node.members().find_map(|member| member.attribute(&wanted));
        if let Some(value) = value.map(Value::new).transpose()?
            && applied.as_ref() != Some(&value)
        {
            applied = Some(value.clone());
            let key = Key::new("applied")?;
            node.handle_command(now(), Command::Set { key, value })?;
        }
        while let Some(datagram) = node.poll_transmit(now(), &mut buffer) {
            // A failed send is one more lost datagram.
            let _ = socket.send_to(datagram.payload, datagram.to);
        }
        let Some(deadline) = node.poll_timeout() else {
            return Ok(());
        };
        let wait = deadline.saturating_since(now());
        socket.set_read_timeout(Some(wait.max(Duration::from_millis(1))))?;
        if let Ok((length, from)) = socket.recv_from(&mut buffer) {
            node.handle_datagram(now(), from, buffer.get(..length).unwrap_or_default());
        }
        node.handle_timeout(now());
    }
}
