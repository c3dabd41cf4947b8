//! Cases for the resource usage of an idle node.

use core::time::Duration;

use gossip_net::TransportKind;

use crate::suite::adapter::{Adapter, Handle};
use crate::suite::machine::Cost;
use crate::suite::stage::{Check, Peer, Stage, ensure};

const MEASURED: Duration = Duration::from_secs(3);

/// Two idle nodes block until the next datagram or deadline, instead of polling.
pub(super) fn idle<A: Adapter>(stage: &Stage<A>) -> Check {
    let peers = stage.cluster::<2>()?;
    let datagrams = || -> u64 {
        let of = |peer: &Peer<A>| {
            let metrics = peer.handle.read(|node| node.metrics());
            metrics.datagrams_in + metrics.datagrams_out
        };
        peers.iter().map(of).sum()
    };
    let beats = peers.each_ref().map(Peer::heartbeats);
    let (before, cost) = (datagrams(), Cost::now());
    // This sleep is the measurement period, not a wait for a condition.
    stage.adapter.pass(MEASURED);
    let spent = Cost::now().zip(cost).map(|(now, then)| now.since(then));
    let handled = datagrams() - before;
    let mut baselines = peers.iter().zip(beats);
    let mut check_heartbeats =
        || baselines.try_for_each(|(peer, then)| peer.check_heartbeat_rate(then, MEASURED));
    let Some(spent) = spent else {
        println!("idle: not measured, because this system does not report process CPU usage");
        return check_heartbeats();
    };
    println!(
        "idle: 2 nodes, {MEASURED:?}: {:?} of CPU time, {} wake-ups, {handled} datagrams sent and received",
        spent.cpu, spent.wake_ups
    );
    // Over a stream, each node also sends and receives a pong every 250 ms.
    let packets = match stage.adapter.setup().map(|setup| setup.variant.kind()) {
        Some(TransportKind::Tcp) => handled + 2 * 2 * 4 * MEASURED.as_secs(),
        _ => handled,
    };
    // Several times the expected number, but far below that of a loop that polls every millisecond.
    let limit = 8 * packets + 500;
    ensure(spent.wake_ups < limit, || {
        format!(
            "{} wake-ups in {MEASURED:?} for {handled} datagrams: the adapter does not sleep",
            spent.wake_ups
        )
    })?;
    ensure(spent.cpu < MEASURED / 8, || {
        format!(
            "{:?} of CPU time in {MEASURED:?}: the adapter does not sleep",
            spent.cpu
        )
    })?;
    // Checked last: on a busy host, an adapter that spins also misses heartbeats, and the failures
    // above describe that better.
    check_heartbeats()
}
