//! The trade-off between tolerating pauses and detecting crashes. With `--nocapture`, the test
//! prints the table of `docs/operations/tuning.md`.

use std::time::Duration;

use conformance::testkit::{Cluster, MILLI, SECOND};
use gossip_core::{Config, Status};

const MEMBERS: usize = 5;
const VICTIM: usize = MEMBERS - 1;
const PHASES: u32 = 10;

/// The age of a cluster in intervals, with few heartbeat samples and with a full window.
const YOUNG: u32 = 5;
const SETTLED: u32 = 70;

/// The same cluster at evenly spaced times between two heartbeats.
fn clusters(config: &Config, age: u32) -> impl Iterator<Item = Cluster> {
    (0..PHASES).map(move |phase| {
        let options = Cluster::of(MEMBERS).config(|it| it.clone_from(config));
        let warm_up = config.interval * age + config.interval * phase / PHASES;
        options.seeds([0]).warm_up(warm_up).form()
    })
}

/// The minimum and maximum time until all nodes have marked a crashed member down.
fn detection(config: &Config, age: u32) -> (Duration, Duration) {
    let times = clusters(config, age).map(|mut cluster| {
        cluster.crash(VICTIM);
        cluster.until(30 * SECOND, |it| {
            (0..VICTIM).all(|by| it.status(by, VICTIM) == Some(Status::Down))
        })
    });
    times.fold((Duration::MAX, Duration::ZERO), |(min, max), it| {
        (min.min(it), max.max(it))
    })
}

fn tolerates(config: &Config, pause: Duration) -> bool {
    clusters(config, SETTLED).all(|mut cluster| {
        cluster.pause(VICTIM);
        cluster.pass(pause);
        cluster.resume(VICTIM);
        cluster.pass(config.interval * 3);
        cluster.downs().is_empty()
    })
}

/// Prints a row, and returns the longest pause that is tolerated.
fn measure(title: &str, config: &Config) -> Duration {
    let (min, max) = detection(config, SETTLED);
    let mut pauses = (1..).map(|steps| min - 100 * MILLI * steps);
    let longest = pauses.find(|it| tolerates(config, *it)).unwrap();
    let promised = config.interval.mul_f64(config.acceptable_pause);
    assert!(longest >= promised, "{title}: {longest:?}");
    let (_, young) = detection(config, YOUNG);
    let [pause, min, max, young] = [longest, min, max, young].map(|it| it.as_secs_f64());
    println!("| {title} | {pause:.1} s | {min:.1}–{max:.1} s | {young:.1} s |");
    longest
}

#[test]
#[ignore = "long"]
fn pauses_are_tolerated_by_acceptable_pause_rather_than_by_phi_convict() {
    let default = measure("`lan` (default)", &Config::lan());
    let mut config = Config::lan();
    config.acceptable_pause = 1.4;
    assert!(measure("`lan`, `acceptable_pause = 1.4`", &config) + 2 * SECOND <= default);
    let mut config = Config::lan();
    config.phi_convict = 12.0;
    assert!(measure("`lan`, `phi_convict = 12`", &config) < default + SECOND);
    let wan = measure("`wan`", &Config::wan());
    let low_traffic = measure("`low_traffic`", &Config::low_traffic());
    assert!(default.min(wan).min(low_traffic) >= 4 * SECOND);
    measure("`local`", &Config::local());
}

/// A pause widens the threshold, which flap damping must not double without a limit.
#[test]
#[ignore = "long"]
fn a_crash_after_any_history_of_pauses_is_known_within_twelve_seconds() {
    let histories: [&[u32]; 8] = [
        &[9],
        &[9; 3],
        &[30; 3],
        &[6; 6],
        &[12; 6],
        &[4; 12],
        &[4, 4, 9, 9, 9],
        &[4, 5, 6, 7, 8, 9, 10, 11, 12],
    ];
    for pauses in histories {
        for seed in 0..3 {
            let mut cluster = Cluster::of(MEMBERS).seed(seed).warm_up(20 * SECOND).form();
            for &seconds in pauses {
                cluster.pause(VICTIM);
                cluster.pass(seconds * SECOND);
                cluster.resume(VICTIM);
                cluster.pass(8 * SECOND);
            }
            cluster.crash(VICTIM);
            let took = cluster.until(60 * SECOND, |it| {
                (0..VICTIM).all(|by| it.status(by, VICTIM) == Some(Status::Down))
            });
            assert!(took <= 12 * SECOND, "{pauses:?}: {took:?}");
        }
    }
}
