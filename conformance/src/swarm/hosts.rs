//! A trial's per-host settings, and the liveness checks that apply to it.

use core::net::SocketAddr;

use gossip_core::{Capability, Key, Value};

use super::episode::What;
use super::plan::Plan;
use super::random::choose;
use super::settings::{MILLISECOND, SECOND, name_of};
use crate::num::position;
use crate::sim::network::Shape;
use crate::sim::{Seeds, Time, TrialStream, chance, pick};

/// The first seed whose hosts may sleep. Regression tests pin lower ones.
const FIRST_SLEEP_SEED: u64 = 40_000;
/// The same for large datagrams.
const FIRST_LARGE_DATAGRAM_SEED: u64 = 40_000;

/// The settings in which one host differs from the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostSettings {
    /// `Config::bridge`.
    pub bridge: bool,
    /// The capabilities whose cargo features its node is built without.
    pub omitted: Vec<Capability>,
    /// Whether its transport carries large datagrams.
    pub large_datagrams: bool,
    /// `Config::attributes`.
    pub attributes: Vec<(Key, Value)>,
    /// The work budget of one step of the map's long operations. A small one makes a small map
    /// apply deltas in several steps, as a large one does.
    pub map_step: Option<usize>,
    /// Whether the plan's pauses put the host to sleep, which stops its monotonic clock.
    pub sleeps: bool,
    /// How the host is attached to the network.
    pub shape: Shape,
    /// The addresses that the cluster's seeds resolve to on this host, if they differ from those on
    /// other hosts.
    pub seeds: Option<Vec<SocketAddr>>,
    /// Until when the seeds resolve to dead addresses.
    pub stale_dns_until: Option<Time>,
}

/// What a cluster has to achieve once all faults have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Liveness {
    /// Nothing: the settings are valid but do not suit the cluster's size or latency.
    None,
    /// All views converge to the truth.
    Eventual,
    /// Views converge, and writes and crashes are known within their latency bounds.
    Bounded,
}

/// Draws the settings that differ from host to host.
pub(super) fn draw_hosts(plan: &Plan) -> Vec<HostSettings> {
    let rng = &mut Seeds::new(plan.seed).trial_rng(TrialStream::Hosts);
    let bridges = *choose(rng, &[0.0, 0.0, 0.0, 0.0, 0.3, 1.0]);
    let configured = *choose(rng, &[0.0, 0.5]);
    // The rest is for the entries of the protocol, and one entry has to fit the smallest datagram.
    let max_len = position(plan.config.max_state / 2).min(250);
    let steps = &mut Seeds::new(plan.seed).trial_rng(TrialStream::MapSteps);
    let map_step = *choose(steps, &[None, None, None, None, Some(4), Some(32)]);
    let sleep = &mut Seeds::new(plan.seed).trial_rng(TrialStream::Sleep);
    let draw = |host: usize| {
        // Plans also set and unset this key, which frees its space for stored attributes.
        let key = Key::new("a").expect("a valid key");
        let value = Value::new(vec![b'c'; pick(rng, max_len)]).expect("a valid value");
        let attribute = chance(rng, configured).then_some((key, value));
        HostSettings {
            bridge: chance(rng, bridges),
            attributes: attribute.into_iter().collect(),
            map_step,
            sleeps: plan.seed >= FIRST_SLEEP_SEED && chance(sleep, 0.5),
            // Every fourth host stands for a caller with regular buffers.
            large_datagrams: plan.seed >= FIRST_LARGE_DATAGRAM_SEED && host % 4 != 3,
            ..HostSettings::default()
        }
    };
    (0..plan.hosts).map(draw).collect()
}

/// The liveness checks that a plan's settings support, given its size and latency.
pub(super) fn liveness(plan: &Plan) -> Liveness {
    if !can_form_one_cluster(plan) || !has_stable_verdicts(plan) {
        return Liveness::None;
    }
    // Probe timeouts are fixed times, so the latency bounds hold for the usual intervals only.
    let interval = plan.config.interval;
    match (MILLISECOND * 200..=SECOND * 3).contains(&interval) {
        true => Liveness::Bounded,
        false => Liveness::Eventual,
    }
}

/// Whether every host is admitted, has a seed and a slot in the table, and can finish joining.
fn can_form_one_cluster(plan: &Plan) -> bool {
    let config = &plan.config;
    let stays = |host: &usize| {
        let ends = |what: &What| matches!(what, What::Crash(gone) | What::Leave(gone) if gone.position() == *host);
        !plan.episodes.iter().any(|episode| ends(&episode.what))
    };
    !config.seeds.is_empty()
        && (0..plan.hosts).all(|host| config.admit.admits_name(&name_of(host)))
        && position(config.max_members) >= plan.hosts
        && usize::from(config.expect) <= (0..plan.hosts).filter(stays).count()
}

/// Whether the failure detector tolerates the plan's jitter and still finds a crash within the
/// time that a cluster gets to converge.
fn has_stable_verdicts(plan: &Plan) -> bool {
    let config = &plan.config;
    config.phi_suspect >= 5.0
        && (1.0..=5.0).contains(&config.acceptable_pause)
        && (0.05..=0.3).contains(&config.min_deviation)
        && plan.delay.longest() <= MILLISECOND * 300
}
