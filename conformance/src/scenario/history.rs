//! A random history of crashes, restarts and partitions.

use core::fmt;
use core::time::Duration;

use rand_chacha::ChaCha8Rng;

use crate::num::count;
use crate::sim::network::{Effect, Fault, FaultId, Scope};
use crate::sim::{Action, HostId, HostSet, between, chance, nanos, pick};

/// A sequence of faults, and the nodes that survive it.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct History {
    /// The simulator actions, each with its offset from the start.
    pub(super) script: Vec<(Duration, Action)>,
    /// The acts, each with its offset from the start.
    pub(super) acts: Vec<(Duration, Act)>,
    /// The total duration.
    pub(super) lasts: Duration,
    /// The hosts that are running at the end.
    pub(super) living: Vec<HostId>,
}

/// One part of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Act {
    /// This number of nodes crash at the same time.
    Mass(usize),
    /// Groups of these sizes crash one after another.
    Waves(Vec<usize>),
    /// This number of crashed nodes restart.
    Revival(usize),
    /// This number of nodes crash, and restart after the given time.
    Restart(usize, Duration),
    /// This number of nodes are partitioned from the others for the given time.
    Partition(usize, Duration),
}

/// The maximum number of acts.
const MAX_ACTS: u64 = 6;

/// The maximum number of groups in [`Act::Waves`].
const MAX_WAVES: u64 = 5;

const SECOND: Duration = Duration::from_secs(1);

/// The maximum gap between acts.
const MAX_GAP: Duration = Duration::from_secs(30);

/// The minimum and maximum duration of a partition.
const PARTITION_DURATION: (Duration, Duration) = (Duration::from_secs(5), Duration::from_mins(1));

/// The maximum downtime of a restarting node.
const MAX_DOWNTIME: Duration = Duration::from_secs(10);

/// The fault id of the first partition, above the ids of all other faults.
const FIRST_PARTITION_ID: u32 = 1000;

/// The probability that the next act starts during a partition.
const OVERLAPS: f64 = 0.3;

struct Draft<'a> {
    rng: &'a mut ChaCha8Rng,
    now: Duration,
    history: History,
    dead: Vec<HostId>,
    /// The minimum number of running nodes.
    min: usize,
    partitions: u32,
}

impl History {
    /// Draws a history for a cluster of `nodes` running nodes. At least three survive it, or two in
    /// a cluster of three.
    pub(super) fn draw(rng: &mut ChaCha8Rng, nodes: u32) -> Self {
        let mut draft = Draft {
            rng,
            now: Duration::ZERO,
            history: Self {
                script: Vec::new(),
                acts: Vec::new(),
                lasts: Duration::ZERO,
                living: (0..nodes).map(HostId::new).collect(),
            },
            dead: Vec::new(),
            min: if nodes > 3 { 3 } else { 2 },
            partitions: 0,
        };
        for _ in 0..between(draft.rng, 1, MAX_ACTS) {
            draft.act();
            let pause = draft.time(Duration::ZERO, MAX_GAP);
            draft.now += pause;
        }
        draft.history
    }

    /// The time from the last healed partition to `time`, or from the start if none has healed.
    pub(super) fn since_heal(&self, time: Duration) -> Duration {
        let heals = self.script.iter();
        let heals = heals.filter(|(_, action)| matches!(action, Action::Mend(_)));
        let since = heals.filter_map(|(at, _)| time.checked_sub(*at));
        since.min().unwrap_or(time)
    }
}

impl Draft<'_> {
    fn act(&mut self) {
        let living = self.history.living.len();
        let spare = living.saturating_sub(self.min);
        let began = self.now;
        let act = match pick(self.rng, 5) {
            0 if spare > 0 => {
                let victims = self.some(spare);
                self.kill(victims);
                Act::Mass(victims)
            }
            1 if spare > 0 => self.waves(spare),
            2 if !self.dead.is_empty() => self.revive(),
            3 if spare > 0 => self.restart(spare),
            _ => self.partition(living),
        };
        self.history.lasts = self.history.lasts.max(self.now);
        self.history.acts.push((began, act));
    }

    fn waves(&mut self, spare: usize) -> Act {
        let mut left = spare;
        let mut waves = Vec::new();
        for number in 0..between(self.rng, 2, MAX_WAVES) {
            if left == 0 {
                break;
            }
            if number > 0 {
                let pause = self.time(SECOND, SECOND * 10);
                self.now += pause;
            }
            // Crash at most half, to leave nodes for the next wave.
            let victims = self.some(left.div_ceil(2));
            self.kill(victims);
            left = left.saturating_sub(victims);
            waves.push(victims);
        }
        Act::Waves(waves)
    }

    fn revive(&mut self) -> Act {
        let number = self.some(self.dead.len());
        for _ in 0..number {
            let drawn = pick(self.rng, self.dead.len());
            let host = self.dead.swap_remove(drawn);
            self.perform(Action::Start(host));
            self.history.living.push(host);
        }
        Act::Revival(number)
    }

    fn restart(&mut self, spare: usize) -> Act {
        let number = self.some(spare);
        let before = self.dead.len();
        self.kill(number);
        let away = self.time(SECOND / 100, MAX_DOWNTIME);
        self.now += away;
        for host in self.dead.split_off(before) {
            self.perform(Action::Start(host));
            self.history.living.push(host);
        }
        Act::Restart(number, away)
    }

    fn partition(&mut self, living: usize) -> Act {
        let number = self.some(living.saturating_sub(1).max(1));
        let mut others = self.history.living.clone();
        let side = (0..number.min(living)).map(|_| {
            let drawn = pick(self.rng, others.len());
            others.swap_remove(drawn)
        });
        let side: HostSet = side.collect();
        let id = FaultId::new(FIRST_PARTITION_ID + self.partitions);
        self.partitions = self.partitions.saturating_add(1);
        let fault = Fault {
            scope: Scope::Across(side),
            effect: Effect::Cut,
        };
        let lasts = self.time(PARTITION_DURATION.0, PARTITION_DURATION.1);
        self.perform(Action::Set(id, fault));
        let began = self.now;
        self.now += lasts;
        self.perform(Action::Mend(id));
        self.history.lasts = self.history.lasts.max(self.now);
        if chance(self.rng, OVERLAPS) {
            self.now = began;
        }
        Act::Partition(number, lasts)
    }

    fn kill(&mut self, victims: usize) {
        for _ in 0..victims {
            let drawn = pick(self.rng, self.history.living.len());
            let host = self.history.living.swap_remove(drawn);
            self.perform(Action::Crash(host));
            self.dead.push(host);
        }
    }

    fn perform(&mut self, action: Action) {
        self.history.script.push((self.now, action));
    }

    /// Draws a number from 1 to `max`. A third of the draws are close to 1, and another third are
    /// close to `max`.
    fn some(&mut self, max: usize) -> usize {
        const FEW: usize = 3;
        let (low, high) = match pick(self.rng, 3) {
            0 => (1, FEW.min(max)),
            1 => (max.saturating_sub(FEW).max(1), max),
            _ => (1, max),
        };
        let drawn = between(self.rng, count(low), count(high));
        usize::try_from(drawn).unwrap_or(max)
    }

    fn time(&mut self, min: Duration, max: Duration) -> Duration {
        Duration::from_nanos(between(self.rng, nanos(min), nanos(max)))
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, (at, act)) in self.acts.iter().enumerate() {
            let comma = if number == 0 { "" } else { "; " };
            write!(f, "{comma}{:.1} s: {act}", at.as_secs_f64())?;
        }
        Ok(())
    }
}

impl fmt::Display for Act {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mass(victims) => write!(f, "crash of {victims}"),
            Self::Waves(waves) => {
                let waves: Vec<String> = waves.iter().map(ToString::to_string).collect();
                write!(f, "crashes in waves of {}", waves.join(" + "))
            }
            Self::Revival(number) => write!(f, "return of {number} crashed"),
            Self::Restart(number, away) => {
                write!(f, "restart of {number} within {:.1} s", away.as_secs_f64())
            }
            Self::Partition(number, lasts) => {
                write!(f, "partition of {number} for {:.1} s", lasts.as_secs_f64())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::sim::{Seeds, Stream};

    fn drawn(seed: u64, nodes: u32) -> History {
        History::draw(&mut Seeds::new(seed).rng(Stream::Plan), nodes)
    }

    #[test]
    fn a_seed_always_gives_the_same_history_and_seeds_differ() {
        assert_eq!(drawn(1, 50), drawn(1, 50));
        assert_ne!(drawn(1, 50), drawn(2, 50));
    }

    #[test]
    fn enough_nodes_always_run_and_every_partition_heals() {
        for (seed, nodes) in (0..300).flat_map(|seed| [3, 10, 50].map(|nodes| (seed, nodes))) {
            let history = drawn(seed, nodes);
            let mut script = history.script.clone();
            script.sort_by_key(|(at, _)| *at);
            let mut living: BTreeSet<HostId> = (0..nodes).map(HostId::new).collect();
            let mut partitions = BTreeSet::new();
            for (at, action) in script {
                assert!(at <= history.lasts, "{history}");
                let changes_state = match action {
                    Action::Start(host) => living.insert(host),
                    Action::Crash(host) => living.remove(&host),
                    Action::Set(id, _) => partitions.insert(id),
                    Action::Mend(id) => partitions.remove(&id),
                    _ => false,
                };
                assert!(changes_state, "{history}");
                assert!(living.len() >= if nodes > 3 { 3 } else { 2 }, "{history}");
            }
            assert!(partitions.is_empty(), "{history}");
            assert_eq!(
                living,
                history.living.iter().copied().collect(),
                "{history}"
            );
        }
    }

    #[test]
    fn random_histories_cover_every_kind_of_action() {
        let acts = (0..100).flat_map(|seed| drawn(seed, 10).acts);
        let kinds: BTreeSet<u8> = acts
            .map(|(_, act)| match act {
                Act::Mass(_) => 0,
                Act::Waves(_) => 1,
                Act::Revival(_) => 2,
                Act::Restart(..) => 3,
                Act::Partition(..) => 4,
            })
            .collect();
        assert_eq!(kinds.len(), 5);
    }
}
