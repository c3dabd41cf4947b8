//! Draws a [`Trial`] from a seed.
//!
//! Every seed draws from all of these features, each with a random stream of its own:
//!
//! - **Faults.** Network faults, crashes, pauses, leaves, wrong clocks and malformed datagrams.
//! - **Settings.** Every `Config` field, including both ends of each numeric range.
//!   `every_field_of_config_is_drawn` fails when a new field is not drawn.
//! - **Capacity.** Small `max_map` and `max_state`, full logs, full maps that merge, and tombstones
//!   that are collected early.
//! - **Restarts.** TTL values, and nodes that restart from their stores with wrong clocks while
//!   connected, isolated or alone.
//! - **Documents.** In half of all trials, values of up to 70 kB, long keys and atomic batches, and
//!   sometimes a burst of 400 broadcasts.
//! - **Member state.** Updates with TTLs and deletes. A watch on every node must show only states
//!   that the owner had, in order.
//! - **Sleep.** Half of the hosts sleep when they are paused: the monotonic clock stops, the wall
//!   clock runs, and datagrams are lost.
//! - **Builds.** A third of the trials omit optional features on 30 % or 90 % of the nodes; two
//!   nodes keep all. Such a node advertises the reduced capabilities and, without the map, ignores
//!   map traffic. The code of its other features still runs.
//! - **Refusals.** Most trials trust refusals. Half of their hosts refuse datagrams while
//!   their process is dead, and a quarter send a false refusal for every datagram.
//! - **Map steps.** A small work budget, so that small maps apply deltas in several steps.
//!   Deadlines grow by the time that those steps take.
//! - **Networks.** In three quarters of all trials, the network shapes of the hosts and their DNS
//!   answers.
//! - **Topologies.** In a third of all trials, the sites and firewalls of the manual, with outages
//!   of WAN links, racks, gateways and whole sites.
//!
//! One trial in ten instead crashes a member among impaired observers.

use core::time::Duration;

use gossip_core::{Config, Dissemination, Key, Mode, Value};
use rand::Rng;
use rand_chacha::ChaCha8Rng;

use super::episode::{Episode, What};
use super::final_crash;
use super::random::{choose, within};
use super::topologies::Layout;
use super::trial::Trial;
use super::{
    builds, capacity, clocks, counters, disks, documents, faults, hosts, impairments, links, load,
    member_state, messages, networks, queries, restarts, settings, shared_map,
};
use crate::sim::network::{Delay, Effect, Fault, Scope};
use crate::sim::{HostId, Seeds, Stream, Time, WallClock, between, chance, pick};

pub(super) fn trial(seed: u64) -> Trial {
    if let Some(trial) = impairments::draw(seed) {
        return trial;
    }
    let layout = Layout::draw(seed);
    let mut trial = draw_episodes(seed, layout.as_ref());
    let mut settings = hosts::draw_hosts(&trial);
    builds::draw(&trial, &mut settings);
    if let Some(layout) = layout {
        layout.configure(&mut settings);
        trial.topology = layout.into_topology();
    }
    networks::draw(&trial, &mut settings);
    trial.host_settings = settings;
    trial.liveness = hosts::liveness(&trial);
    trial
}

/// Draws a cluster of identical hosts, and what happens to it.
fn draw_episodes(seed: u64, layout: Option<&Layout>) -> Trial {
    let rng = &mut Seeds::new(seed).rng(Stream::Plan);
    // Small clusters are preferred: they are cheap and expose most bugs.
    let largest = *choose(rng, &[4, 8, 16, 30]);
    let hosts = usize::try_from(between(rng, 2, largest)).unwrap_or(2);
    let hosts = layout.map_or(hosts, Layout::hosts);
    let mut config = draw_config(rng, hosts);
    tighten(seed, &mut config);
    settings::vary(seed, &mut config, hosts);
    let interval = config.interval;
    let delay = draw_delay(rng, interval);
    let starts = (0..hosts).map(|_| within(rng, Time::START, interval * 5));
    let starts: Vec<Time> = starts.collect();
    // In some trials the faults begin while the cluster forms, in others after it has converged.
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
    // The draws above overwrite some settings.
    settings::vary(seed, &mut config, hosts);
    capacity::draw(seed, &mut config, &mut episodes, (hosts, ends));
    restarts::draw(seed, &config, &mut episodes, (hosts, ends), &mut disks);
    ends = episodes.iter().map(|one| one.ends).fold(ends, Time::max);
    if let Some(layout) = layout {
        config.seeds = layout.common_seeds();
    }
    let sustained = load::draw(seed, &config, &mut episodes, &places, &delay, ends);
    let answers = queries::draw(seed, &mut episodes, hosts, ends);
    clocks::draw(seed, &mut episodes, hosts, ends);
    let links = links::draw(seed, &config);
    let last_death = Some(final_crash::draw(
        seed,
        &config,
        &episodes,
        &places,
        (sustained.as_ref(), links),
    ));
    messages::draw(seed, &mut episodes, hosts, ends);
    documents::draw(seed, &config, &mut episodes, (hosts, ends));
    member_state::draw(seed, &config, &mut episodes, (hosts, ends));
    counters::draw(seed, &config, &mut episodes, (hosts, ends));
    episodes.sort_by_key(|episode| (episode.begins, episode.number));
    Trial {
        places,
        starts,
        disks,
        episodes,
        ends,
        sustained,
        links,
        last_death,
        answers,
        roll_call: true,
        ..Trial::new(seed, hosts, config, delay)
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
    let hour = Duration::from_hours(1);
    config.broadcast_ttl = *choose(rng, &[hour, hour, Duration::from_secs(5)]);
    config.max_datagram = *choose(rng, &[512, 1400, 1400]);
    config.outbox = *choose(rng, &[64, 1024]);
    config.event_queue = *choose(rng, &[16, 4096]);
    config
}

/// In half of all trials, makes nodes remove members early, keep few tombstones and send small
/// datagrams.
fn tighten(seed: u64, config: &mut Config) {
    let rng = &mut Seeds::new(seed).rng(Stream::Limits);
    if chance(rng, 0.5) {
        config.remove_after = config.interval * 30;
        config.max_tombstones = 8;
        config.max_datagram = 512;
    }
}

/// Assigns hosts to datacenters. About half of all trials have several, and half of those partition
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

fn draw_garbage(rng: &mut ChaCha8Rng) -> Value {
    let mut bytes = vec![0; pick(rng, 1500)];
    rng.fill_bytes(&mut bytes);
    Value::new(bytes).expect("a valid value")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::Action;
    use crate::swarm::file;

    #[test]
    fn a_seed_always_gives_the_same_trial_and_seeds_differ() {
        assert_eq!(Trial::draw(5), Trial::draw(5));
        assert_ne!(Trial::draw(5).episodes, Trial::draw(6).episodes);
    }

    #[test]
    fn small_and_large_seeds_draw_every_feature() {
        for first in [1, 1 << 50] {
            let trials: Vec<Trial> = (first..first + 100).map(Trial::draw).collect();
            let mut episodes = trials.iter().flat_map(|it| &it.episodes);
            let hosts = || trials.iter().flat_map(|it| &it.host_settings);
            assert!(episodes.any(|it| matches!(it.what, What::State(..))));
            assert!(trials.iter().any(|it| it.config.trust_refusals));
            assert!(trials.iter().any(|it| it.topology.has_firewall()));
            assert!(trials.iter().any(Trial::has_impairments));
            assert!(hosts().any(|it| it.sleeps));
            assert!(hosts().any(|it| it.large_datagrams));
            assert!(hosts().any(|it| !it.omitted.is_empty()));
        }
    }

    #[test]
    fn a_drawn_trial_is_read_back_from_its_file() {
        for trial in (0..60).map(Trial::draw) {
            #[cfg(feature = "encryption")]
            let trial = trial.encrypted();
            let read: Trial = file::from_json(&file::to_json(&trial)).unwrap();
            assert_eq!(read, trial);
        }
    }

    #[test]
    fn every_fault_and_pause_ends_before_the_trial_does() {
        for seed in 0..500 {
            let trial = Trial::draw(seed);
            let script = trial.script();
            assert!(script.iter().all(|(at, _)| *at <= trial.ends));
            let count =
                |wanted: fn(&Action) -> bool| script.iter().filter(|(_, a)| wanted(a)).count();
            let sets = count(|a| matches!(a, Action::Set(..)));
            assert_eq!(sets, count(|a| matches!(a, Action::Mend(_))));
            let pauses = count(|a| matches!(a, Action::Pause(_)));
            assert_eq!(pauses, count(|a| matches!(a, Action::Resume(_))));
        }
    }
}
