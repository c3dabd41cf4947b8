//! Plans: the cluster, faults and commands of one run, drawn from a seed.

use core::time::Duration;

use gossip_core::{Config, Dissemination, Key, Mode, Name, Value};
use rand::Rng;
use rand_chacha::ChaCha8Rng;

use super::episode::{Episode, What};
use super::final_crash::{self, FinalCrash};
use super::random::{choose, within};
use super::sustained::Sustained;
use super::topologies::Layout;
use super::{
    capacity, clocks, disks, documents, faults, links, load, member_state, messages, queries,
    restarts, settings, shared_map,
};
use crate::sim::network::{Delay, Effect, Fault, Links, Scope};
use crate::sim::{
    Action, Answers, Durability, HostId, Seeds, Stream, Time, WallClock, between, chance, pick,
};

/// The intervals within which the cluster must converge after the last fault.
const CONVERGENCE_INTERVALS: u32 = 200;

/// The timeouts of transfers count an interval as at least a second, and last up to 16 of those.
const MIN_CONVERGENCE_TIME: Duration = Duration::from_secs(16);

/// A cluster, with a schedule of faults and commands.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// The seed that the plan was drawn from.
    pub seed: u64,
    /// The number of hosts.
    pub hosts: usize,
    /// The nodes' configuration.
    pub config: Config,
    /// The datacenter of each host.
    pub places: Vec<usize>,
    /// The base network delay.
    pub delay: Delay,
    /// When each host's process starts.
    pub starts: Vec<Time>,
    /// Whether hosts have disks, and of which kind.
    pub disks: Option<Durability>,
    /// The faults and commands, in no particular order.
    pub episodes: Vec<Episode>,
    /// When all faults have ended.
    pub ends: Time,
    /// The write load that replication must keep up with after convergence.
    pub sustained: Option<Sustained>,
    /// The links that break after convergence.
    pub links: Option<Links>,
    /// A crash of one more node at the end of the run, and the time allowed for detecting it.
    pub last_death: Option<FinalCrash>,
    /// How applications answer queries.
    pub answers: Answers,
}

/// The dimensions that a plan is drawn from. Each level includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Dimensions {
    /// [`Plan::draw_milder`].
    Mild,
    /// [`Plan::draw`].
    Base,
    /// [`Trial::draw`](super::Trial::draw).
    Trial,
}

impl Plan {
    /// Generates a random plan from a seed. [`Trial::draw`](super::Trial::draw) varies more
    /// parameters.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        Self::draw_with(seed, Dimensions::Base, None)
    }

    pub(super) fn draw_for_trial(seed: u64, layout: Option<&Layout>) -> Self {
        Self::draw_with(seed, Dimensions::Trial, layout)
    }

    /// Draws a plan without correlated clock errors and without tight limits.
    #[must_use]
    pub fn draw_milder(seed: u64) -> Self {
        Self::draw_with(seed, Dimensions::Mild, None)
    }

    /// The same plan with encryption enabled.
    #[cfg(feature = "encryption")]
    #[must_use]
    pub fn encrypted(mut self) -> Self {
        self.config.keys = vec![gossip_core::SecretKey::new([7; 32])];
        self
    }

    /// The flags that `simulate swarm` needs, besides the seed, to replay this plan.
    #[must_use]
    pub fn option(&self) -> &'static str {
        #[cfg(feature = "encryption")]
        if !self.config.keys.is_empty() {
            return " --encrypt";
        }
        ""
    }

    fn draw_with(seed: u64, dimensions: Dimensions, layout: Option<&Layout>) -> Self {
        let rng = &mut Seeds::new(seed).rng(Stream::Plan);
        // Small clusters are preferred: they are cheap and expose most bugs.
        let largest = *choose(rng, &[4, 8, 16, 30]);
        let hosts = usize::try_from(between(rng, 2, largest)).unwrap_or(2);
        let hosts = layout.map_or(hosts, Layout::hosts);
        let mut config = draw_config(rng, hosts);
        if dimensions >= Dimensions::Base {
            tighten(seed, &mut config);
        }
        if dimensions == Dimensions::Trial {
            settings::vary(seed, &mut config, hosts);
        }
        let interval = config.interval;
        let delay = draw_delay(rng, interval);
        let starts = (0..hosts).map(|_| within(rng, Time::START, interval * 5));
        let starts: Vec<Time> = starts.collect();
        // In some plans the faults begin while the cluster forms, in others after it has converged.
        let calm = interval * *choose(rng, &[0, 10, 40]);
        let lasts = interval * *choose(rng, &[20, 60]);
        let begins = Time::START + calm;
        let number = between(rng, 1, 14);
        let mut episodes: Vec<Episode> = (0..number)
            .filter_map(|number| {
                let number = usize::try_from(number).ok()?;
                Some(draw_episode(rng, number, hosts, &config, begins, lasts))
            })
            .collect();
        if let Some(layout) = layout {
            layout.keep_first_hosts(&mut episodes, interval);
            layout.draw_outages(seed, &mut episodes, interval, begins + lasts);
        }
        let late = starts.iter().copied().max().unwrap_or(Time::START);
        let latest = episodes.iter().map(|episode| episode.ends).max();
        let ends = latest.map_or(late, |latest| latest.max(late));
        let places = match layout {
            Some(layout) => layout.places(),
            None => draw_datacenters(seed, &mut config, &mut episodes, hosts, ends),
        };
        let mut ends = shared_map::draw(seed, &mut config, &mut episodes, hosts, ends);
        if let Some(fault) = faults::draw_low_mtu(seed, hosts) {
            episodes.push(Episode {
                number: episodes.len(),
                begins: Time::START,
                ends,
                what: What::Fault(fault),
            });
        }
        let mut disks = disks::draw(seed, &mut episodes, hosts, ends);
        if dimensions == Dimensions::Trial {
            // The draws above overwrite some settings.
            settings::vary(seed, &mut config, hosts);
            capacity::draw(seed, &mut config, &mut episodes, (hosts, ends));
            restarts::draw(seed, &config, &mut episodes, (hosts, ends), &mut disks);
            ends = episodes.iter().map(|one| one.ends).fold(ends, Time::max);
        }
        if let Some(layout) = layout {
            config.seeds = layout.common_seeds();
        }
        let sustained = load::draw(seed, &config, &mut episodes, &places, &delay, ends);
        let answers = queries::draw(seed, &mut episodes, hosts, ends);
        if dimensions >= Dimensions::Base {
            clocks::draw(seed, &mut episodes, hosts, ends);
        }
        let links = links::draw(seed, &config);
        let last_death = Some(final_crash::draw(
            seed,
            &config,
            &episodes,
            &places,
            (sustained.as_ref(), links),
        ));
        if dimensions == Dimensions::Trial {
            messages::draw(seed, &mut episodes, hosts, ends);
            documents::draw(seed, &config, &mut episodes, (hosts, ends));
            member_state::draw(seed, &config, &mut episodes, (hosts, ends));
        }
        episodes.sort_by_key(|episode| (episode.begins, episode.number));
        Self {
            seed,
            hosts,
            config,
            places,
            delay,
            starts,
            disks,
            episodes,
            ends,
            sustained,
            links,
            last_death,
            answers,
        }
    }

    /// The configuration of a host's node.
    #[must_use]
    pub fn config_of(&self, host: usize) -> Config {
        let mut config = self.config.clone();
        let place = self.places.get(host).copied().unwrap_or(0);
        // The first datacenter is unnamed.
        let name = (place > 0).then(|| Name::new(&format!("dc{place}")));
        config.datacenter = name.and_then(Result::ok);
        config
    }

    /// The same plan with only these episodes. Its end time is unchanged.
    #[must_use]
    pub fn only(&self, numbers: &[usize]) -> Self {
        let mut plan = self.clone();
        plan.episodes
            .retain(|episode| numbers.contains(&episode.number));
        plan
    }

    /// The same plan without streams and bursts of writes, queries and broken links. Older
    /// regression seeds rely on this form.
    #[must_use]
    pub fn without_many_writes(&self) -> Self {
        let mut plan = self.clone();
        plan.episodes.retain(|episode| {
            !matches!(
                episode.what,
                What::Burst(..) | What::Stream(_) | What::Query(..)
            )
        });
        plan.sustained = None;
        plan.links = None;
        plan
    }

    /// The numbers of its episodes.
    #[must_use]
    pub fn numbers(&self) -> Vec<usize> {
        self.episodes.iter().map(|episode| episode.number).collect()
    }

    /// The time within which the cluster must converge after the last fault.
    pub(super) fn convergence_timeout(&self) -> Duration {
        (self.config.interval * CONVERGENCE_INTERVALS).max(MIN_CONVERGENCE_TIME)
    }

    /// All actions of the plan, in chronological order.
    #[must_use]
    pub fn script(&self) -> Vec<(Time, Action)> {
        let starts = self.starts.iter().enumerate();
        let mut script: Vec<(Time, Action)> = starts
            .map(|(host, &at)| (at, Action::Start(HostId::at(host))))
            .collect();
        for episode in &self.episodes {
            episode.act(self.hosts, &mut script);
        }
        script.sort_by_key(|(at, _)| *at);
        script
    }
}

fn draw_config(rng: &mut ChaCha8Rng, hosts: usize) -> Config {
    let mut config = Config::lan();
    config.cluster = "swarm".to_owned();
    let seeds = (0..hosts.min(3)).map(|host| HostId::at(host).address(0));
    config.seeds = seeds.collect();
    config.interval = Duration::from_millis(*choose(rng, &[200, 1000, 1000, 3000]));
    config.fanout = *choose(rng, &[1, 2, 3, 3, 5]);
    config.mode = *choose(
        rng,
        &[Mode::PushPull, Mode::PushPull, Mode::Push, Mode::Pull],
    );
    config.dissemination = *choose(rng, &[Dissemination::Eager, Dissemination::Periodic]);
    config.push_fanout = *choose(rng, &[2, 4, 10]);
    config.push_trees = *choose(rng, &[1, 2, 3]);
    config.neighbours = *choose(rng, &[2, 4, 8, 8]);
    // A small window with a high threshold would delay detection by minutes, so that pair is not
    // drawn.
    (config.window, config.phi_convict) = *choose(rng, &[(64, 8.0), (64, 12.0), (16, 8.0)]);
    // The short value removes members within the time allowed for convergence.
    config.remove_after = *choose(
        rng,
        &[
            config.remove_after,
            config.remove_after,
            config.interval * 30,
        ],
    );
    // Either longer than the run, or so short that some broadcasts expire before all nodes have
    // them.
    let hour = Duration::from_secs(3600);
    config.broadcast_ttl = *choose(rng, &[hour, hour, Duration::from_secs(5)]);
    config.max_datagram = *choose(rng, &[512, 1400, 1400]);
    config.outbox = *choose(rng, &[64, 1024]);
    config.event_queue = *choose(rng, &[16, 4096]);
    config
}

/// In half of all plans, makes nodes remove members early, keep few tombstones and send small
/// datagrams.
fn tighten(seed: u64, config: &mut Config) {
    let rng = &mut Seeds::new(seed).rng(Stream::Limits);
    if chance(rng, 0.5) {
        config.remove_after = config.interval * 30;
        config.max_tombstones = 8;
        config.max_datagram = 512;
    }
}

/// Assigns hosts to datacenters. About half of all plans have several, and half of those partition
/// one of them for a while.
fn draw_datacenters(
    seed: u64,
    config: &mut Config,
    episodes: &mut Vec<Episode>,
    hosts: usize,
    ends: Time,
) -> Vec<usize> {
    let rng = &mut Seeds::new(seed).rng(Stream::Datacenters);
    let datacenters = *choose(rng, &[1, 1, 1, 2, 2, 3, hosts]);
    config.bridges = *choose(rng, &[2, 3, 3]);
    let places: Vec<usize> = (0..hosts).map(|_| pick(rng, datacenters)).collect();
    if datacenters > 1 && chance(rng, 0.5) {
        let side = (0..hosts).filter(|host| places.get(*host) == Some(&0));
        let begins = within(rng, Time::START, ends.since(Time::START));
        let fault = Fault {
            scope: Scope::Across(side.map(HostId::at).collect()),
            effect: Effect::Cut,
        };
        episodes.push(Episode {
            number: episodes.len(),
            begins,
            ends: within(rng, begins, ends.since(begins)),
            what: What::Fault(fault),
        });
    }
    places
}

fn draw_delay(rng: &mut ChaCha8Rng, interval: Duration) -> Delay {
    // Up to a tenth of an interval, which the protocol must treat as a healthy network.
    let longest = interval / *choose(rng, &[10, 20, 100, 1000]);
    Delay::uniform(longest / *choose(rng, &[1, 10]), longest)
}

fn draw_episode(
    rng: &mut ChaCha8Rng,
    number: usize,
    hosts: usize,
    config: &Config,
    begins: Time,
    lasts: Duration,
) -> Episode {
    let begins = within(rng, begins, lasts);
    let span = config.interval * *choose(rng, &[1, 5, 20, 60]);
    let ends = within(rng, begins, span);
    let host = HostId::at(pick(rng, hosts));
    // The first host never stops permanently, because restarted nodes need a live seed.
    let victim = HostId::at(pick(rng, hosts.saturating_sub(1)).saturating_add(1));
    let (ends, what) = match between(rng, 0, 99) {
        0..=34 => (ends, What::Fault(faults::draw(rng, hosts, config.interval))),
        35..=44 => (ends, What::Restart(host)),
        45..=49 => (begins, What::Crash(victim)),
        50..=52 => (ends, What::LeaveAndReturn(victim)),
        53..=54 => (begins, What::Leave(victim)),
        55..=64 => (ends, What::Pause(host)),
        65..=69 => {
            let lag = config.interval * *choose(rng, &[1, 3, 6]) / 2;
            (ends, What::Slow(host, lag))
        }
        70..=74 => (ends, What::Clock(host, draw_clock(rng))),
        75..=80 => (begins, What::Broadcast(host, *choose(rng, &[1, 3, 40]))),
        81..=91 => (
            begins,
            What::Write(host, draw_key(rng), draw_value(rng, number)),
        ),
        92..=95 => (begins, What::Delete(host, draw_key(rng))),
        // Forgetting is local, so views agree again only once all nodes have removed the member.
        96..=97 if config.remove_after < lasts * 4 => (begins, What::Forget(host, victim)),
        _ => (begins, What::Garbage(host, draw_garbage(rng))),
    };
    Episode {
        number,
        begins,
        ends,
        what,
    }
}

/// Draws a clock offset: usually small enough for the default `max_clock_skew` between any two
/// nodes, and otherwise up to two hours.
fn draw_clock(rng: &mut ChaCha8Rng) -> WallClock {
    let max_offset = if chance(rng, 0.3) { 7_200_000 } else { 25_000 };
    let ahead = i64::try_from(between(rng, 0, max_offset)).unwrap_or(0);
    WallClock {
        ahead_ms: if chance(rng, 0.5) { ahead } else { -ahead },
    }
}

fn draw_key(rng: &mut ChaCha8Rng) -> Key {
    // Few keys, so that they are overwritten.
    let key = choose(rng, &["a", "b", "c"]);
    Key::new(key).expect("a valid key")
}

fn draw_value(rng: &mut ChaCha8Rng, number: usize) -> Value {
    let mut value = format!("value {number} ").into_bytes();
    let length = *choose(rng, &[0, 10, 300, 1000]);
    value.resize(value.len().max(length), b'.');
    Value::new(value).expect("a valid value")
}

fn draw_garbage(rng: &mut ChaCha8Rng) -> Vec<u8> {
    let mut bytes = vec![0; pick(rng, 1500)];
    rng.fill_bytes(&mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_always_gives_the_same_plan_and_seeds_differ() {
        assert_eq!(Plan::draw(5), Plan::draw(5));
        assert_ne!(Plan::draw(5).episodes, Plan::draw(6).episodes);
    }

    #[test]
    fn every_fault_and_pause_ends_before_the_plan_does() {
        for seed in 0..500 {
            let plan = Plan::draw(seed);
            let script = plan.script();
            assert!(script.iter().all(|(at, _)| *at <= plan.ends));
            let count =
                |wanted: fn(&Action) -> bool| script.iter().filter(|(_, a)| wanted(a)).count();
            let sets = count(|a| matches!(a, Action::Set(..)));
            assert_eq!(sets, count(|a| matches!(a, Action::Mend(_))));
            let pauses = count(|a| matches!(a, Action::Pause(_)));
            assert_eq!(pauses, count(|a| matches!(a, Action::Resume(_))));
        }
    }

    #[test]
    fn removing_an_episode_does_not_change_the_others() {
        let plan = Plan::draw(11);
        let numbers = plan.numbers();
        let kept: Vec<usize> = numbers.iter().copied().skip(1).collect();
        assert_eq!(plan.only(&kept).episodes[..], plan.episodes[1..]);
        assert_eq!(plan.only(&kept).ends, plan.ends);
    }
}
