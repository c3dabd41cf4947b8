//! Draws every field of [`Config`] and decides which liveness checks the result supports.

use core::time::Duration;

use gossip_core::{Compression, Config, PhiModel};
use rand_chacha::ChaCha8Rng;

use super::random::choose;
use crate::num::narrow;
use crate::sim::{HostId, Seeds, TrialStream, chance};

pub(super) const MILLISECOND: Duration = Duration::from_millis(1);
pub(super) const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
const YEAR: Duration = Duration::from_hours(365 * 24);

/// Changes each field with one probability, so that some trials differ from the usual settings in
/// one field and others in most.
struct Varier {
    rng: ChaCha8Rng,
    probability: f64,
}

impl Varier {
    fn new(seed: u64, stream: TrialStream) -> Self {
        let mut rng = Seeds::new(seed).trial_rng(stream);
        let probability = *choose(&mut rng, &[0.0, 0.05, 0.1, 0.1, 0.2, 0.6]);
        Self { rng, probability }
    }

    fn vary<T: Clone>(&mut self, field: &mut T, values: &[T]) {
        let value = choose(&mut self.rng, values);
        if chance(&mut self.rng, self.probability) {
            field.clone_from(value);
        }
    }
}

/// Varies the cluster-wide settings. Every list of numbers holds both ends of the valid range.
/// A second call changes nothing, except fields that were overwritten in between.
pub(super) fn vary(seed: u64, config: &mut Config, hosts: usize) {
    let v = &mut Varier::new(seed, TrialStream::Settings);
    let interval = config.interval;
    let intervals = [10, 50, 100, 500, 2000, 10_000, 60_000].map(|n| MILLISECOND * n);
    v.vary(&mut config.interval, &intervals);
    if config.remove_after == interval * 30 {
        config.remove_after = config.interval * 30;
    }
    let interval = config.interval;

    v.vary(&mut config.cluster, &[String::new(), "c".repeat(255)]);
    v.vary(&mut config.bridges, &[2, 4, 8]);
    v.vary(&mut config.fanout, &[1, 4, 16]);
    v.vary(&mut config.push_fanout, &[2, 3, 32]);
    v.vary(&mut config.push_trees, &[1, 4]);
    v.vary(&mut config.neighbours, &[2, 6, 16]);

    let models = [PhiModel::Normal, PhiModel::Exponential];
    v.vary(&mut config.phi_model, &models);
    v.vary(&mut config.phi_convict, &[1.0, 6.0, 10.0, 16.0]);
    v.vary(&mut config.phi_suspect, &[1.0, 5.0, 8.0, 16.0]);
    config.phi_suspect = config.phi_suspect.min(config.phi_convict);
    v.vary(&mut config.window, &[4, 32, 64]);
    v.vary(&mut config.min_deviation, &[0.01, 0.05, 0.3, 1.0]);
    v.vary(&mut config.acceptable_pause, &[0.0, 1.4, 5.0, 60.0]);

    v.vary(
        &mut config.max_clock_skew,
        &[SECOND, SECOND * 20, HOUR, DAY],
    );
    v.vary(
        &mut config.remove_after,
        &[interval * 10, interval * 100, YEAR],
    );
    v.vary(&mut config.gc_grace, &[MINUTE, HOUR, YEAR]);
    v.vary(&mut config.forget_after, &[config.gc_grace, YEAR * 10]);
    config.forget_after = config.forget_after.max(config.gc_grace);
    v.vary(&mut config.broadcast_ttl, &[SECOND, MINUTE, HOUR]);
    v.vary(&mut config.broadcast_buffer, &[256 << 10, u32::MAX]);

    v.vary(&mut config.max_tombstones, &[8, 100, 1_000_000]);
    v.vary(&mut config.max_map, &[4 << 10, 64 << 10, u32::MAX]);
    v.vary(&mut config.max_key, &[64, 200]);
    v.vary(&mut config.max_value, &[1 << 10, 4 << 10]);
    v.vary(&mut config.max_state, &[256, 1500, 1 << 20]);
    v.vary(&mut config.max_datagram, &[512, 900, 8192]);
    v.vary(&mut config.safe_datagram, &[512, 900, 8192]);
    let all = narrow(hosts);
    v.vary(&mut config.max_members, &[2, all, all * 2, 1_000_000]);
    v.vary(&mut config.event_queue, &[16, 100, u16::MAX]);
    v.vary(&mut config.outbox, &[64, 200, u16::MAX]);

    let all = u16::try_from(hosts).unwrap_or(u16::MAX);
    v.vary(&mut config.expect, &[1, 2, all / 2 + 1, all, u16::MAX]);
    v.vary(&mut config.seeds_to_come, &[true]);
    let first = |count| (0..count).map(|n| HostId::at(n).address(0)).collect();
    v.vary(&mut config.seeds, &[0, 1, 1, hosts, hosts].map(first));
    let admissions = [(0, "10.0.0.0/8"), (hosts, "::/0"), (hosts - 1, "::/0")];
    let admissions = admissions.map(|(names, range)| {
        let mut admit = gossip_core::Admission::everybody();
        (0..names).for_each(|host| admit.allow_name(&name_of(host)));
        admit.allow_range(range.parse().expect("a valid range"));
        admit
    });
    v.vary(&mut config.admit, &admissions);
    v.vary(&mut config.bootstrap, &[true]);
    v.vary(&mut config.coordinates, &[true]);
    v.vary(&mut config.leave_timeout, &[Duration::ZERO, SECOND, HOUR]);
    v.vary(&mut config.max_member_state, &[1 << 10, 64 << 20]);
    v.vary(
        &mut config.sync_timeout,
        &[Duration::ZERO, SECOND, YEAR].map(Some),
    );
    v.vary(&mut config.max_push_delay, &[Duration::ZERO, SECOND * 10]);
    v.vary(&mut config.answer_diagnostics, &[false]);
    // Filler values shrink eightfold, so half of the trials keep their full load on the links.
    let settings = [
        Compression::Auto,
        Compression::Off,
        Compression::Plaintext,
        Compression::On,
    ];
    config.compression = *choose(&mut v.rng, &settings);
    v.vary(&mut config.large_datagrams, &[false]);
    config.trust_refusals = chance(&mut v.rng, 0.7);
    v.vary(&mut config.former_key, &[Some(1)]);
}

pub(super) fn name_of(host: usize) -> gossip_core::Name {
    gossip_core::Name::new(HostId::at(host).name().as_str()).expect("a valid name")
}

/// Gives a cluster between one key and the maximum, and sometimes lets it accept plaintext.
#[cfg(feature = "encryption")]
pub(super) fn vary_keys(seed: u64, config: &mut Config) {
    use gossip_core::{Encryption, MAX_KEYS, SecretKey};

    let v = &mut Varier::new(seed, TrialStream::Keys);
    let keys = |count| (7..).take(count).map(|n| SecretKey::new([n; 32])).collect();
    v.vary(&mut config.keys, &[2, MAX_KEYS].map(keys));
    let levels = [Encryption::Prefer, Encryption::Prefer, Encryption::Accept];
    v.vary(&mut config.encryption, &levels);
}

/// The tolerated silence, in intervals, that the deadlines of the swarm include.
const INCLUDED_SILENCE_INTERVALS: f64 = 1.9;

/// How much longer than the deadlines assume a silence may last before it counts (rule F12).
pub(super) fn extra_silence(config: &Config) -> Duration {
    let silence = config.acceptable_pause + 5.0 * config.min_deviation;
    let extra = silence - INCLUDED_SILENCE_INTERVALS;
    config.interval.mul_f64(extra.max(0.0))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use gossip_core::{Identity, Instant, Node, UnixTime};

    use super::*;
    use crate::swarm::{Liveness, Trial};

    fn drawn_configs() -> impl Iterator<Item = Config> {
        let trials = (0..1000).map(Trial::draw);
        #[cfg(feature = "encryption")]
        let trials = trials.map(Trial::encrypted);
        trials.map(|trial| trial.config_of(1))
    }

    /// `Config` is non-exhaustive, so its `Debug` output is the only list of its fields.
    fn fields(config: &Config) -> BTreeMap<String, String> {
        let mut fields: Vec<(String, String)> = Vec::new();
        for line in format!("{config:#?}").lines().skip(1) {
            let top_level = line.strip_prefix("    ").filter(|l| !l.starts_with(' '));
            match top_level.and_then(|line| line.split_once(": ")) {
                Some((name, value)) => fields.push((name.to_owned(), value.to_owned())),
                None => fields.last_mut().unwrap().1.push_str(line),
            }
        }
        fields.into_iter().collect()
    }

    #[test]
    fn every_field_of_config_is_drawn() {
        let mut values: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (name, value) in drawn_configs().flat_map(|config| fields(&config)) {
            values.entry(name).or_default().insert(value);
        }
        assert!(values.len() >= 35, "the fields were not parsed: {values:?}");
        if !cfg!(feature = "encryption") {
            // Another crate of the build may have enabled these in the core.
            values.retain(|name, _| name != "keys" && name != "encryption");
        }
        values.retain(|_, values| values.len() < 2);
        assert!(values.is_empty(), "draw these in `vary`: {values:?}");
    }

    #[test]
    #[ignore = "long"]
    fn every_drawn_config_is_valid() {
        for config in drawn_configs() {
            let identity = Identity::new("n1", HostId::at(1).address(0)).unwrap();
            let wall = UnixTime::from_millis(1);
            let node = Node::new(config, identity, [0; 32], Instant::ORIGIN, wall);
            assert_eq!(node.err(), None);
        }
    }

    #[test]
    fn most_trials_check_latency_and_some_check_safety_only() {
        let drawn: Vec<Liveness> = (0..500).map(|seed| Trial::draw(seed).liveness).collect();
        let count = |liveness| drawn.iter().filter(|drawn| **drawn == liveness).count();
        assert!(count(Liveness::Bounded) > 250);
        assert!(count(Liveness::Eventual) > 0);
        assert!(count(Liveness::None) > 50);
    }
}
