//! A member whose silence stays within its tolerance is never marked down (rules F12, F43).

use std::time::Duration;

use conformance::testkit::{Cluster, MILLI, SECOND};
use gossip_core::{Config, SecretKey, Status};
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::short_pause;

/// Draws a cluster, takes some members away, and silences the others in turn.
fn check_promise(seed: u64) -> Result<(), String> {
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    let presets = [
        Config::lan,
        Config::lan,
        Config::wan,
        Config::low_traffic,
        Config::local,
    ];
    let mut config = presets.choose(rng).unwrap()();
    config.acceptable_pause = *[config.acceptable_pause, 1.4, 10.0, 20.0]
        .choose(rng)
        .unwrap();
    if rng.random() {
        config.keys = vec![SecretKey::new([7; 32])];
    }
    let (interval, max_nodes) = (config.interval, *[5, 12, 30].choose(rng).unwrap());
    let tolerance = interval.mul_f64(config.acceptable_pause);
    let nodes = rng.random_range(2..=max_nodes);
    let far = if rng.random() {
        rng.random_range(1..nodes)
    } else {
        0
    };
    let mut cluster = Cluster::of(nodes)
        .config(|it| it.clone_from(&config))
        .seeds([0, 1])
        .datacenters(&[nodes - far, far])
        .seed(seed)
        .warm_up(interval * *[2, 70].choose(rng).unwrap())
        .form();
    let mut live: Vec<usize> = cluster.numbers().collect();
    live.shuffle(rng);
    for gone in live.split_off(rng.random_range(2..=nodes)) {
        match rng.random_range(0..4) {
            0 => cluster.leave(gone),
            1 => cluster.kill(gone),
            _ => cluster.crash(gone),
        }
    }
    cluster.until(interval * 200, |it| it.is_whole(&live));
    cluster.pass(interval * *[0, 3, 30].choose(rng).unwrap());
    for _ in 0..4 {
        cluster.pass(interval.mul_f64(1.0 + rng.random::<f64>()));
        let (member, is_paused) = (*live.choose(rng).unwrap(), rng.random());
        match is_paused {
            true => cluster.pause(member),
            false => cluster.isolate([member]),
        }
        cluster.pass(tolerance);
        cluster.resume(member);
        cluster.heal();
        cluster.pass(interval * 2);
        if let Some(down) = cluster.downs().iter().find(|it| live.contains(&it.1)) {
            return Err(format!(
                "seed {seed}: {down:?} after {member} was silent for {tolerance:?} (paused: \
                 {is_paused}); {} of {nodes} live, {far} far, interval {interval:?}",
                live.len()
            ));
        }
    }
    Ok(())
}

/// `GOSSIP_SEED` selects another range, of 2,000 seeds.
#[test]
#[ignore = "long"]
fn a_silence_within_the_tolerance_marks_no_member_down() {
    let first = std::env::var("GOSSIP_SEED").map(|it| it.parse().unwrap());
    let seeds = first.map_or(0..150, |first: u64| first..first + 2000);
    let failures: Vec<_> = seeds.filter_map(|it| check_promise(it).err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// The time until the other nodes have marked these crashed members down.
pub(super) fn detection(cluster: &mut Cluster, victims: &[usize]) -> Duration {
    victims.iter().for_each(|it| cluster.crash(*it));
    let rest: Vec<_> = cluster
        .numbers()
        .filter(|it| !victims.contains(it))
        .collect();
    cluster.until(60 * SECOND, |it| it.is_whole(&rest))
}

#[test]
#[ignore = "long"]
fn damping_lasts_while_it_prevents_verdicts() {
    for (nodes, dead) in [(2, 0), (3, 1), (4, 0), (12, 0)] {
        let mut cluster = Cluster::of(nodes)
            .config(short_pause)
            .warm_up(70 * SECOND)
            .form();
        (nodes - dead..nodes).for_each(|it| cluster.crash(it));
        for pause in 1..=17 {
            cluster.pass(86 * SECOND + 130 * MILLI);
            cluster.take_events();
            cluster.pause(1);
            cluster.pass(4 * SECOND);
            cluster.resume(1);
            assert_eq!(
                cluster.downs().is_empty(),
                pause > 2,
                "{nodes} nodes, pause {pause}"
            );
        }
        cluster.pass(310 * SECOND);
        cluster.crash(1);
        cluster.until(4 * SECOND, |it| it.status(0, 1) == Some(Status::Down));
    }
}

#[test]
#[ignore = "long"]
fn outages_do_not_delay_the_detection_of_a_later_crash() {
    for nodes in [4, 6, 20] {
        for (is_rack, victims) in [(false, &[1][..]), (false, &[1, 2]), (true, &[1])] {
            let mut cluster = Cluster::of(nodes).config(short_pause).form();
            for _ in 0..3 {
                match is_rack {
                    true => cluster.cut_off(0..nodes / 2),
                    false => cluster.isolate(0..nodes),
                }
                cluster.pass(15 * SECOND);
                cluster.heal();
                cluster.pass(10 * SECOND);
            }
            cluster.pass(60 * SECOND);
            let time = detection(&mut cluster, victims);
            assert!(
                time < 4 * SECOND,
                "{nodes} nodes, {is_rack}, {victims:?}: {time:?}"
            );
        }
    }
}

#[test]
#[ignore = "long"]
fn a_flapping_link_between_racks_is_damped() {
    let mut cluster = Cluster::of(10).config(short_pause).form();
    for outage in 1..=6 {
        cluster.cut_off(0..5);
        cluster.pass(4500 * MILLI);
        cluster.heal();
        cluster.pass(80 * SECOND);
        assert_eq!(cluster.downs().is_empty(), outage > 2, "outage {outage}");
        cluster.take_events();
    }
}
