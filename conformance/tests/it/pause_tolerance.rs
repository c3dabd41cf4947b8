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
    let mut production = Config::lan();
    production.acceptable_pause = 3.5;
    assert!(measure("`lan`, `acceptable_pause = 3.5`", &production) >= 4 * SECOND);
    assert!(measure("`tolerant`", &Config::lan()) >= default + 2 * SECOND);
    let mut config = Config::lan();
    config.phi_convict = 12.0;
    assert!(measure("`lan`, `phi_convict = 12`", &config) < default + SECOND);
    measure("`wan`", &Config::wan());
    measure("`low_traffic`", &Config::low_traffic());
    let mut config = Config::low_traffic();
    config.acceptable_pause = 1.75;
    assert!(measure("`low_traffic`, `acceptable_pause = 1.75`", &config) >= 4 * SECOND);
    measure("`local`", &Config::local());
}
