//! A process hears the broadcasts that were sent since its start, and no others.

use core::time::Duration;

use conformance::sim::Durability;
use conformance::sim::network::Delay;
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND};
use gossip_core::{Capability, Event};

/// The capabilities that node 0 omits, to send broadcasts on the channel or in the logs.
const PATHS: [&[Capability]; 2] = [&[], &[Capability::BroadcastChannel]];

/// Five members and a spare host. The seed is node 0, and node 1 sends.
fn form(omitted: &[Capability], delay: Duration) -> Cluster {
    println!("without {omitted:?}, delay {delay:?}");
    let options = Cluster::of(5).spare(1).seeds([0]);
    let mut cluster = options.delay(Delay::constant(delay)).form();
    cluster.restart_without(0, omitted);
    cluster.pass(10 * SECOND);
    cluster
}

/// The payloads that all processes of a host have delivered, and its reports of missed ones.
fn heard(cluster: &Cluster, host: usize) -> Vec<String> {
    let events = cluster.events().iter().filter(|it| it.by == host);
    events
        .filter_map(|it| match &it.event {
            Event::Broadcast { payload, .. } => {
                Some(String::from_utf8_lossy(payload.as_bytes()).into_owned())
            }
            Event::BroadcastsMissed { first, last, .. } => Some(format!("missed {first}-{last}")),
            _ => None,
        })
        .collect()
}

#[test]
#[ignore = "long"]
fn a_newcomer_hears_only_what_was_sent_since_its_start_however_late_it_joins() {
    for omitted in PATHS {
        for unjoined in [Duration::ZERO, 20 * SECOND] {
            let mut cluster = form(omitted, MILLI);
            cluster.broadcast(1, "news", "before");
            cluster.broadcast(2, "news", "before, and the last of its sender");
            cluster.pass(50 * MILLI);
            cluster.cut_off([5]);
            cluster.start(5);
            cluster.broadcast(1, "news", "after");
            cluster.pass(unjoined);
            cluster.heal();
            cluster.pass(MINUTE + 10 * SECOND);
            assert_eq!(heard(&cluster, 5), ["after"]);
        }
    }
}

#[test]
#[ignore = "long"]
fn a_quick_restart_repeats_and_loses_no_broadcast_on_links_with_delay() {
    for omitted in PATHS {
        for delay in [MILLI, 40 * MILLI, 250 * MILLI] {
            let mut cluster = form(omitted, delay);
            cluster.broadcast(1, "news", "before");
            while heard(&cluster, 4).is_empty() {
                cluster.pass(MILLI);
            }
            cluster.pass(5 * MILLI);
            cluster.restart(4);
            cluster.broadcast(1, "news", "after");
            cluster.pass(10 * SECOND);
            assert_eq!(heard(&cluster, 4), ["before", "after"]);
        }
    }
}

#[test]
fn the_age_of_a_broadcast_depends_on_its_senders_ttl_and_on_no_wall_clock() {
    for (ttl, ahead_ms) in [(10 * SECOND, -20_000), (10 * MINUTE, 20_000)] {
        let options = Cluster::of(3).spare(1).each(|number, config| {
            if number == 1 {
                config.broadcast_ttl = ttl;
            }
        });
        let mut cluster = options.form();
        cluster.set_clock(1, ahead_ms);
        cluster.broadcast(1, "news", "before");
        cluster.pass(SECOND);
        cluster.start(3);
        cluster.broadcast(1, "news", "after");
        cluster.pass(5 * SECOND);
        assert_eq!(heard(&cluster, 3), ["after"], "{ttl:?}");
    }
}

#[test]
#[ignore = "long"]
fn the_start_also_divides_the_broadcasts_of_a_sender_that_is_gone() {
    for end in [Cluster::crash, Cluster::restart, Cluster::leave] {
        let mut cluster = form(&[], MILLI);
        cluster.broadcast(1, "news", "before");
        cluster.pass(SECOND);
        cluster.cut_off([5]);
        cluster.start(5);
        cluster.broadcast(1, "news", "after");
        cluster.pass(2 * SECOND);
        end(&mut cluster, 1);
        cluster.heal();
        cluster.pass(20 * SECOND);
        assert_eq!(heard(&cluster, 5), ["after"]);
    }
}

#[test]
fn an_old_broadcast_in_the_log_does_not_hold_up_a_new_one_on_the_channel() {
    let mut cluster = form(&[], MILLI);
    cluster.restart(1);
    cluster.broadcast(1, "news", "before its sender has joined");
    cluster.pass(3 * SECOND);
    cluster.start(5);
    cluster.pass(10 * SECOND);
    cluster.broadcast(1, "news", "after");
    cluster.pass(10 * MILLI);
    cluster.crash(1);
    cluster.pass(5 * SECOND);
    assert_eq!(heard(&cluster, 5), ["after"]);
}

#[test]
fn old_broadcasts_that_expire_one_by_one_in_the_log_stay_unheard() {
    let mut cluster = form(&[Capability::BroadcastChannel], MILLI);
    for _ in 0..3 {
        cluster.broadcast(1, "news", "before");
        cluster.pass(15 * SECOND);
    }
    cluster.start(5);
    cluster.pass(20 * SECOND);
    cluster.broadcast(1, "news", "after");
    cluster.pass(SECOND);
    assert_eq!(heard(&cluster, 5), ["after"]);
}

#[test]
fn an_old_broadcast_that_its_cut_off_sender_delivers_late_stays_unheard() {
    for omitted in PATHS {
        let mut cluster = form(omitted, MILLI);
        cluster.cut_off([1]);
        cluster.broadcast(1, "news", "before");
        cluster.pass(SECOND);
        cluster.start(5);
        cluster.broadcast(1, "news", "after");
        cluster.pass(SECOND);
        cluster.heal();
        cluster.pass(10 * SECOND);
        assert_eq!(heard(&cluster, 5), ["after"]);
    }
}

#[test]
fn a_newcomer_passes_on_the_broadcasts_that_it_does_not_hear() {
    let mut cluster = Cluster::of(2).spare(1).seeds([0, 1]).form();
    cluster.break_link(0, 1);
    cluster.break_link(1, 0);
    cluster.broadcast(0, "news", "before");
    cluster.pass(SECOND);
    cluster.start(2);
    cluster.pass(20 * SECOND);
    assert_eq!(heard(&cluster, 1), ["before"]);
    assert_eq!(heard(&cluster, 2), [""; 0]);
}

#[test]
fn a_sender_that_is_met_after_the_join_causes_no_report_of_what_expired_before() {
    let mut cluster = Cluster::of(2).spare(2).seeds([0]).form();
    cluster.cut_off([2]);
    cluster.start(2);
    cluster.broadcast(2, "news", "expires");
    cluster.pass(55 * SECOND);
    cluster.start(3);
    cluster.pass(15 * SECOND);
    cluster.heal();
    cluster.pass(20 * SECOND);
    cluster.broadcast(2, "news", "after");
    cluster.pass(SECOND);
    assert_eq!(heard(&cluster, 3), ["after"]);
}

/// The monotonic clock of a sleeping host stops.
#[test]
fn a_process_that_sleeps_soon_after_its_start_hears_what_was_sent_meanwhile() {
    let mut cluster = form(&[], MILLI);
    cluster.start(5);
    cluster.pass(3 * SECOND);
    cluster.sleep(5);
    cluster.broadcast(1, "news", "after");
    cluster.pass(30 * SECOND);
    cluster.resume(5);
    cluster.pass(15 * SECOND);
    assert_eq!(heard(&cluster, 5), ["after"]);
}

#[test]
#[ignore = "long"]
fn a_broadcast_before_its_senders_join_is_not_repeated_under_clock_skew() {
    for (skewed, ahead_ms) in [(2, -20_000), (1, 20_000)] {
        for unjoined in [Duration::ZERO, 8 * SECOND] {
            let mut cluster = Cluster::of(4).seeds([0]).form();
            cluster.set_clock(skewed, ahead_ms);
            cluster.restart(1);
            cluster.broadcast(1, "news", "in the log");
            cluster.pass(2 * SECOND);
            cluster.broadcast(1, "news", "on the channel");
            cluster.pass(2 * SECOND);
            cluster.cut_off([2]);
            cluster.restart(2);
            cluster.pass(unjoined);
            cluster.heal();
            cluster.broadcast(1, "news", "after");
            cluster.pass(15 * SECOND);
            let expected = ["in the log", "on the channel", "after"];
            assert_eq!(heard(&cluster, 2), expected, "{skewed}, {unjoined:?}");
        }
    }
}

#[test]
fn a_log_entry_that_wall_clocks_let_through_repeats_no_later_broadcast() {
    let mut cluster = Cluster::of(4).seeds([0]).form();
    cluster.set_clock(2, -20_000);
    cluster.restart(1);
    cluster.broadcast(1, "news", "in the log");
    cluster.pass(2 * SECOND);
    cluster.broadcast(1, "news", "on the channel");
    cluster.pass(2 * SECOND);
    cluster.leave(1);
    cluster.pass(3 * SECOND);
    cluster.restart(2);
    cluster.pass(15 * SECOND);
    let mut heard = heard(&cluster, 2);
    heard.retain(|payload| payload != "in the log");
    assert_eq!(heard, ["on the channel"]);
}

#[test]
fn a_restart_repeats_no_broadcast_of_a_job_that_leaves_before_or_after_it() {
    for restarted in [0, 2] {
        for leaves_first in [true, false] {
            let mut cluster = Cluster::of(3).spare(1).seeds([0]).form();
            cluster.start(3);
            cluster.broadcast(3, "news", "purge");
            if leaves_first {
                cluster.leave(3);
            }
            cluster.pass(3 * SECOND);
            cluster.restart(restarted);
            cluster.pass(3 * SECOND);
            if !leaves_first {
                cluster.leave(3);
            }
            cluster.pass(10 * SECOND);
            let heard = heard(&cluster, restarted);
            assert_eq!(heard, ["purge"], "{restarted}, {leaves_first}");
        }
    }
}

/// The restarted nodes learn each other's tables before they learn of the job.
#[test]
#[ignore = "long"]
fn seeds_that_restart_together_repeat_no_broadcast_of_a_job_that_has_left() {
    for (leaves_first, seed) in [true, false].into_iter().cycle().zip(0..10) {
        let options = Cluster::of(3).spare(1).seeds([0]).seed(seed);
        let options = options.delay(Delay::constant(40 * MILLI));
        let mut cluster = options.disks(Durability::Synced).form();
        cluster.start(3);
        cluster.broadcast(3, "news", "migrate");
        if leaves_first {
            cluster.leave(3);
        }
        cluster.pass(8 * SECOND);
        if leaves_first {
            cluster.pause(2);
        }
        cluster.restart(0);
        cluster.restart(1);
        cluster.pass(2 * SECOND);
        if leaves_first {
            cluster.resume(2);
        } else {
            cluster.leave(3);
        }
        cluster.pass(15 * SECOND);
        for number in 0..3 {
            assert_eq!(heard(&cluster, number), ["migrate"], "seed {seed}");
        }
    }
}
