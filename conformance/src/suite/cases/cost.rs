//! Cases for the resource usage of an idle node.

use core::time::Duration;

use gossip_core::adapter::TransportKind;

use crate::suite::adapter::{Adapter, Handle};
use crate::suite::machine::Cost;
use crate::suite::stage::{Check, Peer, Stage, ensure};

const MEASURED: Duration = Duration::from_secs(3);

/// Two nodes that have nothing to say to each other but heartbeats wait for the next datagram or
/// deadline; they do not look again and again whether there is one.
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
    // Nothing is waited for: this is what is measured.
    stage.adapter.pass(MEASURED);
    let spent = Cost::now().zip(cost).map(|(now, then)| now.since(then));
    let handled = datagrams() - before;
    let mut rhythms = peers.iter().zip(beats);
    let mut rhythm = || rhythms.try_for_each(|(peer, then)| peer.kept_its_rhythm(then, MEASURED));
    let Some(spent) = spent else {
        println!("idle: not measured, because this system does not report process CPU usage");
        return rhythm();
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
    // Several times what is needed, and far from what a loop costs that looks every millisecond.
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
    // Last: on a busy machine, who never sleeps has no time for heartbeats either.
    rhythm()
}
