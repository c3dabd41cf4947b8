//! Nodes in a paused runtime.

use std::net::SocketAddr;
use std::time::Duration;

use gossip_net::tokio::{TokioClock, spawn_with};
use gossip_net::transport::MemoryNetwork;
use gossip_net::{Builder, Clock, Config, Handle, MemberFilter};
use tokio::time::{sleep, timeout};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// An address on a [`MemoryNetwork`].
pub(crate) fn address(number: u8) -> SocketAddr {
    ([127, 0, 0, 1 + number], 7946).into()
}

/// Starts nodes without seeds on one network.
pub(crate) async fn lone_nodes<const N: usize>() -> [Handle; N] {
    let (network, mut nodes) = (MemoryNetwork::new(), Vec::new());
    for number in (0..).take(N) {
        let builder = Builder::new(Config::new(format!("n{number}"), address(number)))
            .transport(network.bind(address(number)).unwrap())
            .random([number; 32]);
        let builder = builder.clock(TokioClock::current());
        nodes.push(spawn_with(builder).await.unwrap().0);
    }
    nodes.try_into().unwrap()
}

#[tokio::test(start_paused = true)]
async fn expiry_failure_detection_and_leaving_follow_the_runtime() {
    let [a, b] = lone_nodes().await;
    a.wait_ready(10 * SECOND).await.unwrap();
    b.set_seeds(&[address(0).to_string()]).unwrap();
    a.map().put_with_ttl("lease", "a", 10 * SECOND).unwrap();
    sleep(5 * SECOND).await;
    assert!(a.ring(MemberFilter::up()).contains(b.id()));
    b.shutdown();
    sleep(60 * SECOND).await;
    assert_eq!(a.map().get("lease"), None);
    assert!(!a.ring(MemberFilter::up()).contains(b.id()));
    assert!(timeout(60 * SECOND, a.leave_and_wait()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn later_clocks_and_other_threads_see_the_skipped_time() {
    let (clock, hour) = (TokioClock::current(), 3600 * SECOND);
    let start = clock.wall();
    sleep(24 * hour).await;
    assert!(TokioClock::current().wall() > start + 23 * hour);
    let elsewhere = std::thread::spawn(move || clock.wall()).join().unwrap();
    assert_eq!(elsewhere, start + 24 * hour);
}
