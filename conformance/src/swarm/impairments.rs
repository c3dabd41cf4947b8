//! Trials in which a member crashes while most of its observers cannot vote or read votes.
//!
//! The impairments never end, so detection cannot wait for them to pass. These trials have no other
//! faults, and use the presets.

use core::fmt;
use core::time::Duration;

use gossip_core::Config;
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use super::random::choose;
use super::trial::Trial;
use crate::sim::network::Delay;
use crate::sim::{Action, HostId, Seeds, Time, TrialStream, chance, pick};

/// The fraction of all trials that have impairments.
const SHARE: f64 = 0.1;

/// Processes pause and resume at this resolution.
pub(super) const TICKS_PER_INTERVAL: u32 = 10;

/// Five intervals until the healthy observer votes, twelve until its vote suffices (rule F22), and
/// eight for probing the victim.
const DETECTION_INTERVALS: u32 = 25;

/// The deadline for a node that runs for a tenth of the time, or itself waits for 60 intervals.
const SLOW_DETECTION_INTERVALS: u32 = 100;

/// What hinders one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Impairment {
    None,
    /// The process is paused for the first ticks of each period, which is shifted by `phase`.
    Pauses {
        ticks: usize,
        period: usize,
        phase: usize,
    },
    LongAcceptablePause,
    /// The logs of the other nodes outgrow its limit before the crash.
    LowMaxState,
}

impl Impairment {
    fn draw(rng: &mut ChaCha8Rng) -> Self {
        // The first two are CPU throttling, which is too short for the pause guard (rule F48).
        let (ticks, period) = *choose(rng, &[(5, 10), (9, 10), (15, 20), (20, 35), (20, 25)]);
        let pauses = Self::Pauses {
            ticks,
            period,
            phase: 0,
        };
        *choose(
            rng,
            &[pauses, pauses, Self::LongAcceptablePause, Self::LowMaxState],
        )
    }

    pub(super) const fn configure(self, config: &mut Config) {
        match self {
            Self::LongAcceptablePause => config.acceptable_pause = 60.0,
            Self::LowMaxState => config.max_state = 256,
            Self::None | Self::Pauses { .. } => {}
        }
    }

    pub(super) fn action(self, host: HostId, tick: usize) -> Option<Action> {
        let Self::Pauses {
            ticks,
            period,
            phase,
        } = self
        else {
            return None;
        };
        match tick.checked_sub(phase)? % period {
            0 => Some(Action::Pause(host)),
            elapsed => (elapsed == ticks).then_some(Action::Resume(host)),
        }
    }

    /// The time within which the node must mark the victim down.
    pub(super) fn deadline(self, interval: Duration) -> Duration {
        match self {
            Self::None | Self::LowMaxState => interval * DETECTION_INTERVALS,
            Self::Pauses { .. } | Self::LongAcceptablePause => interval * SLOW_DETECTION_INTERVALS,
        }
    }
}

/// A crash among impaired nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ImpairedCrash {
    pub(super) hosts: Vec<(HostId, Impairment)>,
    pub(super) victim: HostId,
    /// The ticks from the start of the impairments to the crash.
    pub(super) lead: usize,
}

/// Draws the cluster and the crash, if this seed has impairments.
pub(super) fn draw(seed: u64) -> Option<Trial> {
    let rng = &mut Seeds::new(seed).trial_rng(TrialStream::Impairments);
    if !chance(rng, SHARE) {
        return None;
    }
    let mut trial = draw_cluster(seed, rng);
    let mut ring: Vec<HostId> = (0..trial.hosts).map(HostId::at).collect();
    ring.sort_by_key(|host| host.node_id());
    ring.rotate_left(pick(rng, trial.hosts));
    // The victim and its successor are healthy, so that there is always one timely vote.
    let healthy @ [victim, _] = *ring.first_chunk::<2>()?;
    let common = chance(rng, 0.6).then(|| Impairment::draw(rng));
    let share = *choose(rng, &[0.7, 1.0]);
    let hosts = (0..trial.hosts).map(HostId::at).map(|host| {
        if healthy.contains(&host) || !chance(rng, share) {
            return (host, Impairment::None);
        }
        let mut impairment = common.unwrap_or_else(|| Impairment::draw(rng));
        if let Impairment::Pauses { period, phase, .. } = &mut impairment {
            *phase = pick(rng, *period);
        }
        (host, impairment)
    });
    let hosts = hosts.collect();
    let lead = pick(rng, 300);
    trial.impaired_crash = Some(ImpairedCrash {
        hosts,
        victim,
        lead,
    });
    Some(trial)
}

fn draw_cluster(seed: u64, rng: &mut ChaCha8Rng) -> Trial {
    let hosts = *choose(rng, &[3, 4, 5, 7, 10, 16]);
    let presets = [Config::lan, Config::lan, Config::wan, Config::low_traffic];
    let mut config = choose(rng, &presets)();
    config.seeds = vec![HostId::at(0).address(0)];
    let delay = Delay::uniform(config.interval / 1000, config.interval / 100);
    Trial {
        ends: Time::START + config.interval * *choose(rng, &[10, 40]),
        ..Trial::new(seed, hosts, config, delay)
    }
}

impl fmt::Display for ImpairedCrash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { victim, lead, .. } = self;
        write!(
            f,
            "{victim} crashes after {lead} ticks of these impairments:"
        )?;
        for (host, impairment) in &self.hosts {
            write!(f, "\n        {host}: {impairment:?}")?;
        }
        Ok(())
    }
}
