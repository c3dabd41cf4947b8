//! Turns a fuzzer's input into a cluster, its faults and the calls of its clients.

use std::collections::BTreeSet;

use gossip_net::{Command, Handle, Key};

use super::checkpoint::contested_keys;
use super::context::note;
use super::convergence::{Progress, Wait};
use super::instance::IntoService;
use super::options::Options;
use super::schedule::{Schedule, Step};
use super::simulation::Simulation;
use crate::report::Kind;

/// Runs a service under the faults and the schedule that `input` describes, and returns the healed
/// cluster for the caller to check. Every input is valid, and the same input repeats the same run.
/// Call it inside [`explore`](super::explore) or [`explain`](super::explain), which shrink a failure.
///
/// The input chooses the seed, the size of the cluster, from two nodes to as many as `options` has,
/// and up to 64 steps once it has formed. The size is raised if `expect` or the seeds need more
/// nodes. A step lets time pass, or:
///
/// - starts `client` as a task of one node, with one byte of the input and that node's instance of
///   the [`Service`](super::Service), or its handle if the service is only a future;
/// - partitions the network in one or both directions, adds loss, duplication or reordering, or
///   heals it;
/// - crashes, [terminates](Simulation::terminate), restarts, pauses or resumes a node, or steps its
///   wall clock.
///
/// These crashes are silent. If the nodes trust refusals, set [`Options::kills`].
///
/// Then all faults end and all nodes run again. The simulation goes on until the clients have
/// finished and it [has converged](Simulation::is_converged). Without
/// [disks](Options::disks), a crash loses the writes that no peer has received. A node that keeps
/// waiting for lost keys gets [`Command::MarkSynced`].
///
/// If the replicas never become equal, it suffices that every node holds the earlier writes, and
/// that no key is in conflict all the time. [`Options::continuous_writes`] shortens that wait.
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
/// If a service or a client panics or never waits, or if a node's settings are invalid. Also if the
/// cluster does not form, a client or a shutdown does not finish or the cluster does not converge
/// within the [`settle_timeout`](Options::settle_timeout).
pub fn fuzz<S, C>(
    input: &[u8],
    mut options: Options,
    service: impl Fn(Handle) -> S + 'static,
    client: impl Fn(S::Instance, u8) -> C,
) -> Simulation<S::Instance>
where
    S: IntoService,
    C: Future<Output = ()> + 'static,
{
    let Schedule { nodes, seed, steps } = Schedule::read(input, &options);
    options.configs.truncate(nodes);
    let timeout = options.settle_timeout;
    let mut cluster = options.clone().seed(seed).start(service);
    if let Err(cause) = converge(&mut cluster, &options) {
        panic!("the cluster did not form within {timeout:?}: {cause}");
    }

    let mut clients = Vec::new();
    for step in steps {
        match step {
            Step::Client(node, _) | Step::Leave(node) if !cluster.accepts_clients(node) => {}
            Step::Client(node, byte) => {
                let (number, instance) = (clients.len() + 1, cluster.service(node));
                let call = cluster.enter(node, || {
                    note(format_args!("client {number} starts with byte {byte}"));
                    client(instance, byte)
                });
                let task = async move {
                    call.await;
                    note(format_args!("client {number} ends"));
                };
                clients.push((number, node, cluster.spawn_task(node, Box::pin(task))));
            }
            Step::Pass(time) => cluster.pass(time),
            Step::Disturb(scope, effect) => cluster.disturb(scope, effect),
            Step::Heal => cluster.heal(),
            Step::Restart(node) => cluster.restart(node),
            Step::Kill(node) if options.has_kills => cluster.kill(node),
            Step::Crash(node) | Step::Kill(node) => cluster.crash(node),
            Step::Pause(node) => cluster.pause(node),
            Step::Resume(node) => cluster.resume(node),
            Step::Leave(node) => cluster.terminate(node),
            Step::SetClock(node, ahead_ms) => cluster.set_clock(node, ahead_ms),
        }
    }

    end_faults(&mut cluster, &options);
    give_up_lost_keys(&mut cluster, &options);
    let unfinished = |cluster: &Simulation<_>| clients.iter().find(|it| cluster.is_running(it.2));
    cluster.try_until(timeout, |cluster| unfinished(cluster).is_none());
    if let Some((number, node, _)) = unfinished(&cluster)
        && !options.has_endless_clients
    {
        cluster.record(
            Some(*node),
            Kind::Client,
            format_args!("client {number} still waits"),
        );
        panic!(
            "client {number} on n{node} hangs: it has not ended {timeout:?} after the faults\n\
             If clients are meant to run forever, set Options::endless_clients."
        );
    }
    if let Err(cause) = converge(&mut cluster, &options) {
        panic!("the cluster did not converge within {timeout:?} after the faults: {cause}");
    }
    cluster
}

fn end_faults<S>(cluster: &mut Simulation<S>, options: &Options) {
    let nodes = 0..options.configs.len();
    cluster.heal();
    nodes.clone().for_each(|node| cluster.resume(node));
    // A leave that never ends is reported later, as a node that is not ready.
    cluster.try_until(options.settle_timeout, |cluster| {
        let is_leaving = |node: &Handle| node.is_running() && node.read(is_leaving);
        !cluster.handles().iter().any(is_leaving)
    });
    for node in nodes {
        cluster.set_clock(node, 0);
        if cluster.has_stopped(node) {
            cluster.restart(node);
        }
    }
    finish_shutdowns(cluster, options);
}

/// Restarts each node once its shutdown has ended, which may need the other nodes to run.
fn finish_shutdowns<S>(cluster: &mut Simulation<S>, options: &Options) {
    let timeout = options.settle_timeout;
    let nodes = 0..options.configs.len();
    let mut waiting: Vec<_> = nodes.filter(|it| cluster.is_shutting_down(*it)).collect();
    while let Some(&first) = waiting.first() {
        let has_progress = cluster.try_until(timeout, |cluster| {
            waiting.iter().any(|node| cluster.has_stopped(*node))
        });
        assert!(
            has_progress,
            "the shutdown of n{first} hangs: it has not ended {timeout:?} after the faults"
        );
        for node in core::mem::take(&mut waiting) {
            if cluster.has_stopped(node) {
                cluster.restart(node);
            } else {
                waiting.push(node);
            }
        }
    }
}

/// Acts as the operator, for whom a node waits if the crashes have destroyed all copies of a key.
fn give_up_lost_keys<S>(cluster: &mut Simulation<S>, options: &Options) {
    let waits = |node: &Handle| node.is_running() && !node.readiness().is_ready();
    cluster.try_until(options.settle_timeout, |cluster| {
        !cluster.handles().iter().any(waits)
    });
    for (number, node) in cluster.handles().iter().enumerate() {
        let is_stalled = node.read(|node| !node.missing_map_holders().is_empty());
        if is_stalled && node.command(Command::MarkSynced).is_ok() {
            cluster.record(Some(number), Kind::Fault, "gives up lost keys (MarkSynced)");
        }
    }
}

fn is_leaving(node: &gossip_core::Node) -> bool {
    use gossip_core::Standing::{Leaving, Left};
    matches!(node.standing(), Leaving | Left)
}

/// Runs until the cluster has converged, or returns why it has not.
fn converge<S>(cluster: &mut Simulation<S>, options: &Options) -> Result<(), String> {
    let verdict = settle(cluster, options);
    let text = if verdict.is_ok() {
        "converged"
    } else {
        "not converged"
    };
    cluster.record(None, Kind::Membership, text);
    verdict
}

fn settle<S>(cluster: &mut Simulation<S>, options: &Options) -> Result<(), String> {
    let (start, timeout) = (cluster.now(), options.settle_timeout);
    let mut wait = Wait::until(start.saturating_add(timeout));
    // The keys that were contested at every check in the second half of the wait.
    let mut conflicts: Option<BTreeSet<Key>> = None;
    let has_settled = cluster.try_until(timeout, |cluster| {
        let (now, running) = (cluster.now(), cluster.running());
        if !options.has_continuous_writes && now - start >= timeout / 2 {
            conflicts = Some(match conflicts.take() {
                None => {
                    // Replication that worked only at first must not pass.
                    wait = Wait::until(start.saturating_add(timeout));
                    contested_keys(&running)
                }
                Some(keys) if keys.is_empty() => keys,
                Some(keys) => &keys & &contested_keys(&running),
            });
        }
        match wait.poll(now, &running) {
            Progress::Equal => true,
            // Undeclared writes may still end, and the caller may then rely on equal replicas.
            Progress::CaughtUp => options.has_continuous_writes,
            Progress::Behind(_) => false,
        }
    });
    if has_settled {
        return Ok(());
    }
    if let Progress::Behind(cause) = wait.poll(cluster.now(), &cluster.running()) {
        return Err(cause.to_string());
    }
    match conflicts.unwrap_or_default().first() {
        Some(key) => Err(format!(
            "the nodes keep overwriting each other in the key {:?}\n\
             If the service is meant to do that, set Options::continuous_writes.",
            key.as_str()
        )),
        None => Ok(()),
    }
}
