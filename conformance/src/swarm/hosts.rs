//! A trial's per-host settings, and the liveness checks that apply to it.

use core::net::SocketAddr;

use gossip_core::{Capability, Key, Value};
use serde::{Deserialize, Serialize};

use super::episode::What;
use super::file::is_default;
use super::random::choose;
use super::settings::{MILLISECOND, SECOND, name_of};
use super::trial::Trial;
use crate::num::position;
use crate::sim::network::Shape;
use crate::sim::{Seeds, Time, TrialStream, chance, pick};

/// The settings in which one host differs from the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HostSettings {
    /// `Config::bridge`.
    #[serde(skip_serializing_if = "is_default")]
    pub bridge: bool,
    /// The capabilities whose cargo features its node is built without.
    #[serde(skip_serializing_if = "is_default")]
    pub omitted: Vec<Capability>,
    /// Whether its transport carries large datagrams.
    #[serde(skip_serializing_if = "is_default")]
    pub large_datagrams: bool,
    /// `Config::attributes`.
    #[serde(skip_serializing_if = "is_default")]
    pub attributes: Vec<(Key, Value)>,
    /// The work budget of one step of the map's long operations. A small one makes a small map
    /// apply deltas in several steps, as a large one does.
    #[serde(skip_serializing_if = "is_default")]
    pub map_step: Option<usize>,
    /// Whether the trial's pauses put the host to sleep, which stops its monotonic clock.
    #[serde(skip_serializing_if = "is_default")]
    pub sleeps: bool,
    /// How the host is attached to the network.
    #[serde(skip_serializing_if = "is_default")]
    pub shape: Shape,
    /// The addresses that the cluster's seeds resolve to on this host, if they differ from those on
    /// other hosts.
    #[serde(skip_serializing_if = "is_default")]
    pub seeds: Option<Vec<SocketAddr>>,
    /// Until when the seeds resolve to dead addresses.
    #[serde(skip_serializing_if = "is_default")]
    pub stale_dns_until: Option<Time>,
}

/// What a cluster has to achieve once all faults have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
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
pub(super) fn draw_hosts(trial: &Trial) -> Vec<HostSettings> {
    let rng = &mut Seeds::new(trial.seed).trial_rng(TrialStream::Hosts);
    let bridges = *choose(rng, &[0.0, 0.0, 0.0, 0.0, 0.3, 1.0]);
    let configured = *choose(rng, &[0.0, 0.5]);
    // The rest is for the entries of the protocol, and one entry has to fit the smallest datagram.
    let max_len = position(trial.config.max_state / 2).min(250);
    let steps = &mut Seeds::new(trial.seed).trial_rng(TrialStream::MapSteps);
    let map_step = *choose(steps, &[None, None, None, None, Some(4), Some(32)]);
    let sleep = &mut Seeds::new(trial.seed).trial_rng(TrialStream::Sleep);
    let draw = |host: usize| {
        // Trials also set and unset this key, which frees its space for stored attributes.
        let key = Key::new("a").expect("a valid key");
        let value = Value::new(vec![b'c'; pick(rng, max_len)]).expect("a valid value");
        let attribute = chance(rng, configured).then_some((key, value));
        HostSettings {
            bridge: chance(rng, bridges),
            attributes: attribute.into_iter().collect(),
            map_step,
            sleeps: chance(sleep, 0.5),
            // Every fourth host stands for a caller with regular buffers.
            large_datagrams: host % 4 != 3,
            ..HostSettings::default()
        }
    };
    (0..trial.hosts).map(draw).collect()
}

/// The liveness checks that a trial's settings support, given its size and latency.
pub(super) fn liveness(trial: &Trial) -> Liveness {
    if !can_form_one_cluster(trial) || !has_stable_verdicts(trial) {
        return Liveness::None;
    }
    // Probe timeouts are fixed times, so the latency bounds hold for the usual intervals only.
    let interval = trial.config.interval;
    match (MILLISECOND * 200..=SECOND * 3).contains(&interval) {
        true => Liveness::Bounded,
        false => Liveness::Eventual,
    }
}

/// Whether every host is admitted, has a seed and a slot in the table, and can finish joining.
fn can_form_one_cluster(trial: &Trial) -> bool {
    let config = &trial.config;
    let stays = |host: &usize| {
        let ends = |what: &What| matches!(what, What::Crash(gone) | What::Leave(gone) if gone.position() == *host);
        !trial.episodes.iter().any(|episode| ends(&episode.what))
    };
    !config.seeds.is_empty()
        && (0..trial.hosts).all(|host| config.admit.admits_name(&name_of(host)))
        && position(config.max_members) >= trial.hosts
        && usize::from(config.expect) <= (0..trial.hosts).filter(stays).count()
}

/// Whether the failure detector tolerates the trial's jitter and still finds a crash within the
/// time that a cluster gets to converge.
fn has_stable_verdicts(trial: &Trial) -> bool {
    let config = &trial.config;
    config.phi_suspect >= 5.0
        && (1.0..=5.0).contains(&config.acceptable_pause)
        && (0.05..=0.3).contains(&config.min_deviation)
        && trial.delay.longest() <= MILLISECOND * 300
}
