//! Turns a fuzzer's input into a cluster, its faults and the calls of its clients.

use core::time::Duration;

use gossip_net::Handle;

use super::options::Options;
use super::simulation::Simulation;
use crate::fuzz::bytes::Bytes;
use crate::sim::network::{Delay, Effect, Scope};
use crate::testkit::hosts;

/// The steps that one input may take. The rest of it is ignored.
const MAX_STEPS: usize = 64;

/// The times that a step lets pass: from part of a round trip to more than failure detection takes.
const PAUSES_MS: [u64; 8] = [1, 5, 20, 100, 500, 2_000, 6_000, 15_000];

/// The offsets of a wall clock. They stay within the default tolerance between nodes.
const CLOCK_OFFSETS_MS: [i64; 5] = [0, 50, -50, 10_000, -10_000];

/// How long the cluster gets to form, and later for its clients to finish and to converge.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs a service under the faults and the schedule that `input` describes, and returns the healed
/// cluster for the caller to check. Every input is valid, and the same input repeats the same run.
///
/// The input chooses the seed, the size of the cluster, from two nodes to as many as `options` has,
/// and up to 64 steps once it has formed. A step lets time pass, or:
///
/// - starts `client` as a task of one node, with that node's handle and one byte of the input;
/// - partitions the network in one or both directions, adds loss, duplication or reordering, or
///   heals it;
/// - crashes, restarts, pauses or resumes a node, makes it leave, or steps its wall clock.
///
/// Then all faults end and all nodes run again. The simulation goes on until the clients have
/// finished and it [has converged](Simulation::is_converged), for at most two minutes each. Without
/// [disks](Options::disks), a crash loses the writes that no peer has received.
///
/// ```
/// use conformance::service::{Simulation, fuzz};
///
/// # let input = &[1, 2, 3, 0, 0, 7, 8, 1, 6, 6, 0, 1, 9][..];
/// // In `fuzz_target!(|input: &[u8]| …)`:
/// let service = |_| async {};
/// let client = |node: conformance::service::Handle, byte| async move {
///     let _ = node.map().put("key", [byte]);
/// };
/// let cluster = fuzz(input, Simulation::of(3), service, client);
/// let values = cluster.handles().into_iter().map(|node| node.map().get("key"));
/// assert!(values.collect::<Vec<_>>().windows(2).all(|pair| pair[0] == pair[1]));
/// ```
///
/// # Panics
/// If a service or a client panics or never waits, or if a node's settings are invalid.
pub fn fuzz<S, C>(
    input: &[u8],
    mut options: Options,
    service: impl Fn(Handle) -> S + 'static,
    client: impl Fn(Handle, u8) -> C,
) -> Simulation
where
    S: Future<Output = ()> + 'static,
    C: Future<Output = ()> + 'static,
{
    let input = &mut Bytes(input);
    let max = options.configs.len();
    let nodes = max.min(2 + input.below(max.saturating_sub(1)));
    options.configs.truncate(nodes);
    let seed = u16::from_le_bytes([input.byte(), input.byte()]);
    let mut cluster = options.seed(seed.into()).start(service);
    cluster.try_until(SETTLE_TIMEOUT, Simulation::is_converged);

    let mut clients = Vec::new();
    for _ in 0..MAX_STEPS {
        if input.is_empty() || nodes == 0 {
            break;
        }
        match input.below(8) {
            0..=2 => {
                let (node, byte) = (input.below(nodes), input.byte());
                let handle = cluster.handle(node);
                if handle.is_running() {
                    clients.push(cluster.spawn_task(node, Box::pin(client(handle, byte))));
                }
            }
            3..=5 => cluster.pass(Duration::from_millis(*input.pick(&PAUSES_MS))),
            6 => disturb_network(&mut cluster, nodes, input),
            _ => disturb_process(&mut cluster, input.below(nodes), input),
        }
    }

    cluster.heal();
    (0..nodes).for_each(|node| cluster.resume(node));
    cluster.try_until(SETTLE_TIMEOUT, |cluster| {
        let is_leaving = |node: &Handle| node.is_running() && node.read(is_leaving);
        !cluster.handles().iter().any(is_leaving)
    });
    for node in 0..nodes {
        cluster.set_clock(node, 0);
        if !cluster.handle(node).is_running() {
            cluster.restart(node);
        }
    }
    cluster.try_until(SETTLE_TIMEOUT, |cluster| {
        !clients.iter().any(|client| cluster.is_running(*client))
    });
    cluster.try_until(SETTLE_TIMEOUT, Simulation::is_converged);
    cluster
}

fn is_leaving(node: &gossip_core::Node) -> bool {
    use gossip_core::Standing::{Leaving, Left};
    matches!(node.standing(), Leaving | Left)
}

fn disturb_network(cluster: &mut Simulation, nodes: usize, input: &mut Bytes<'_>) {
    let (kind, mask) = (input.below(8), input.byte());
    let side = hosts((0..nodes).filter(|node| mask >> (node % 8) & 1 == 1));
    let by = Delay::uniform(Duration::ZERO, Duration::from_millis(300));
    let (scope, effect) = match kind {
        0 | 1 => (Scope::Across(side), Effect::Cut),
        2 => (Scope::From(side), Effect::Cut),
        3 => (Scope::Around(side), Effect::Loss(0.3)),
        4 => (Scope::Around(side), Effect::Duplicate(0.3)),
        5 => (Scope::Around(side), Effect::Reorder { share: 0.3, by }),
        _ => return cluster.heal(),
    };
    cluster.disturb(scope, effect);
}

fn disturb_process(cluster: &mut Simulation, node: usize, input: &mut Bytes<'_>) {
    match input.below(6) {
        0 => cluster.restart(node),
        1 => cluster.crash(node),
        2 => cluster.pause(node),
        3 => cluster.resume(node),
        // A node that has stopped refuses it.
        4 => drop(cluster.handle(node).leave()),
        _ => cluster.set_clock(node, *input.pick(&CLOCK_OFFSETS_MS)),
    }
}
