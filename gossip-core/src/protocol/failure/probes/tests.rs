use super::*;
use crate::protocol::failure::loss::MIN_PROBE_TIMEOUT;

/// The number of pings per turn without loss.
const PINGS_PER_TURN: usize = 5;

fn at(millis: u64) -> Instant {
    Instant::from_origin(Duration::from_millis(millis))
}

fn take_turn(probes: &mut Probes, now: Instant, required_pings: Option<u32>) -> Turn {
    probes.turn(
        now,
        NodeId::from_u64(0),
        required_pings,
        MIN_PROBE_TIMEOUT,
        |_| Inference::None,
    )
}

#[cfg(feature = "encryption")]
#[test]
fn replayed_pongs_extend_a_probe_only_once() {
    let mut probes = Probes::default();
    let id = NodeId::from_u64(1);
    probes.start(id, at(0));
    for turn in 0..3 {
        take_turn(&mut probes, at(turn * 100), Some(3));
    }
    for now in [300, 499] {
        probes.extend(id, at(now), 3);
    }
    assert_eq!(take_turn(&mut probes, at(499), Some(3)), Turn::default());
    assert!(take_turn(&mut probes, at(500), Some(3)).found_silent);
}

#[test]
fn a_member_that_answers_none_of_the_required_pings_is_silent() {
    let mut probes = Probes::default();
    let id = NodeId::from_u64(1);
    probes.start(id, at(0));
    for turn in 0..3 {
        assert_eq!(
            take_turn(&mut probes, at(turn * 100), Some(3)).ping[..],
            [id]
        );
    }
    assert!(!take_turn(&mut probes, at(399), Some(3)).found_silent);
    assert!(!probes.is_silent(id));
    assert!(take_turn(&mut probes, at(400), Some(3)).found_silent);
    assert!(probes.is_silent(id) && !probes.is_probing());
    probes.start(id, at(500));
    assert!(!probes.is_probing(), "it has been probed");
    assert!(probes.heard(id), "until it is heard");
    assert!(!probes.is_silent(id) && !probes.heard(id));
}

/// The last ping gets the full timeout, whatever number of pings was required when it was sent.
#[test]
fn no_silence_is_found_before_the_last_answer_is_due() {
    let mut probes = Probes::default();
    probes.start(NodeId::from_u64(1), at(0));
    take_turn(&mut probes, at(0), Some(3));
    take_turn(&mut probes, at(100), Some(3));
    let turn = |millis| take_turn(&mut probes, at(millis), Some(2));
    assert_eq!(
        [200, 299, 300].map(turn).map(|turn| turn.found_silent),
        [false, false, true]
    );
}

#[test]
fn a_silent_member_may_be_probed_again() {
    let mut probes = Probes::default();
    let id = NodeId::from_u64(1);
    probes.start(id, at(0));
    take_turn(&mut probes, at(0), Some(0));
    assert!(probes.is_silent(id));
    probes.start_again(id, at(100));
    assert!(!probes.is_silent(id));
    assert_eq!(take_turn(&mut probes, at(100), Some(3)).ping[..], [id]);
    probes.start_again(id, at(150));
    assert!(
        take_turn(&mut probes, at(150), Some(3)).ping.is_empty(),
        "the probe does not begin anew"
    );
}

#[test]
fn higher_loss_estimate_reopens_a_probe() {
    let mut probes = Probes::default();
    let id = NodeId::from_u64(1);
    probes.start(id, at(0));
    take_turn(&mut probes, at(0), Some(1));
    assert!(take_turn(&mut probes, at(200), Some(1)).found_silent);
    probes.reopen_doubtful(Some(1));
    assert!(probes.is_silent(id));
    probes.reopen_doubtful(Some(2));
    assert!(!probes.is_silent(id), "one ping is no longer enough");
    assert_eq!(take_turn(&mut probes, at(300), Some(2)).ping[..], [id]);
    assert!(take_turn(&mut probes, at(500), Some(2)).found_silent);
    assert_eq!(probes.first_found_silent(id), Some(at(200)));
    probes.reopen_doubtful(None);
    assert!(
        !probes.is_silent(id),
        "the silence is void if loss is too high"
    );
    assert_eq!(take_turn(&mut probes, at(600), None), Turn::default());
    assert!(probes.is_probing());
}

#[test]
fn an_answer_ends_the_probe() {
    let mut probes = Probes::default();
    let id = NodeId::from_u64(1);
    probes.start(id, at(0));
    take_turn(&mut probes, at(0), Some(3));
    assert!(!probes.heard(id), "it had not been found silent");
    assert!(take_turn(&mut probes, at(1000), Some(3)).ping.is_empty());
}

#[test]
fn a_sweep_is_paced_and_probes_every_member() {
    let mut probes = Probes::default();
    for n in 0..60 {
        probes.start(NodeId::from_u64(n), at(0));
    }
    let mut turns = 0;
    while probes.is_probing() {
        assert!(take_turn(&mut probes, at(turns * 100), Some(3)).ping.len() <= 3);
        turns += 1;
    }
    assert!((60..70).contains(&turns), "180 pings, 3 a turn: {turns}");
    assert_eq!(probes.silent().count(), 60);
    let long = Duration::from_secs(10);
    let is_settled = |id: NodeId| id.as_u64() >= 40;
    let to_probe = probes.renew(at(100_000), long, |id| id.as_u64() < 10, is_settled);
    assert_eq!((to_probe.len(), probes.silent().count()), (30, 30));
    let to_probe = probes.renew(at(105_000), long, |_| false, |_| true);
    assert_eq!(to_probe, [], "too soon");
    assert_eq!(probes.silent().count(), 30);
}

#[test]
fn the_ping_rate_grows_with_the_pings_that_loss_requires_up_to_a_limit() {
    for (required_pings, pings) in [(5, 5), (18, 18), (40, 20), (41, 5), (200, 5)] {
        let turn = take_turn(&mut probing(0..100), at(0), Some(required_pings));
        assert_eq!(turn.ping.len(), pings);
    }
}

/// Runs turns until all probes have ended. Returns the number of turns.
fn turns(probes: &mut Probes, inference: impl Fn(NodeId) -> Inference) -> usize {
    let own = NodeId::from_u64(0);
    let mut turns = 0;
    for n in 0.. {
        if !probes.is_probing() {
            break;
        }
        probes.turn(at(n * 100), own, Some(5), MIN_PROBE_TIMEOUT, &inference);
        turns += 1;
    }
    turns
}

fn probing(members: core::ops::Range<usize>) -> Probes {
    let mut probes = Probes::default();
    for n in members {
        probes.start(NodeId::from_u64(n.try_into().unwrap()), at(0));
    }
    probes
}

#[test]
fn once_a_sample_of_members_is_silent_one_ping_per_remaining_member_suffices() {
    let few = PROBE_SAMPLE_MEMBERS * 5 / PINGS_PER_TURN;
    let sampled = turns(&mut probing(0..PROBE_SAMPLE_MEMBERS), |_| Inference::None);
    assert!((few..few + 10).contains(&sampled));
    let mut probes = probing(0..1000);
    let all = turns(&mut probes, |_| Inference::None);
    let others = (1000 - PROBE_SAMPLE_MEMBERS) / PINGS_PER_TURN;
    assert!((few + others..few + others + 10).contains(&all), "{all}");
    assert_eq!(probes.silent().count(), 1000);
}

#[test]
fn after_a_silent_sample_unrefuted_members_are_not_pinged() {
    let few = PROBE_SAMPLE_MEMBERS * 5 / PINGS_PER_TURN;
    let mut probes = probing(0..1000);
    let all = turns(&mut probes, |_| Inference::Unrefuted);
    assert!((few..few + 10).contains(&all), "{all}");
    assert_eq!(probes.silent().count(), 1000);
}

#[test]
fn a_member_that_answers_is_not_silent_by_inference() {
    let mut probes = probing(0..PROBE_SAMPLE_MEMBERS + 20);
    let is_live = |id: &NodeId| usize::try_from(id.as_u64()).unwrap() >= PROBE_SAMPLE_MEMBERS;
    for n in 0.. {
        let own = NodeId::from_u64(0);
        let turn = probes.turn(at(n * 100), own, Some(5), MIN_PROBE_TIMEOUT, |_| {
            Inference::None
        });
        for id in turn.ping.iter().copied().filter(is_live) {
            assert!(!probes.heard(id), "silent before it could answer");
        }
        if !probes.is_probing() {
            break;
        }
    }
    assert_eq!(probes.silent().count(), PROBE_SAMPLE_MEMBERS);
}

#[test]
fn new_entry_ends_an_inferred_silence() {
    let mut probes = probing(0..PROBE_SAMPLE_MEMBERS + 20);
    turns(&mut probes, |_| Inference::Unrefuted);
    let silent: std::vec::Vec<_> = probes.silent().collect();
    assert_eq!(silent.len(), PROBE_SAMPLE_MEMBERS + 20);
    silent.iter().for_each(|id| probes.refuted(*id));
    // A few members at a time get a full probe.
    let to_probe = probes.silent().count();
    assert!(
        (PROBE_SAMPLE_MEMBERS..PROBE_SAMPLE_MEMBERS + PINGS_PER_TURN).contains(&to_probe),
        "{to_probe}"
    );
}

#[test]
fn cancelling_ends_a_probe_but_not_a_silence() {
    let mut probes = probing(0..2);
    let (one, other) = (NodeId::from_u64(0), NodeId::from_u64(1));
    probes.cancel_probe(one);
    assert_eq!(take_turn(&mut probes, at(0), Some(1)).ping[..], [other]);
    take_turn(&mut probes, at(200), Some(1));
    probes.cancel_probe(other);
    assert!(probes.is_silent(other), "it did not answer");
}

#[test]
fn silence_in_one_datacenter_implies_nothing_about_another() {
    let here = |id: NodeId| id.as_u64() < 200;
    let hint = |id| {
        if here(id) {
            Inference::Unrefuted
        } else {
            Inference::Remote
        }
    };
    let mut both = probing(0..300);
    let remote = 100 * 5 / PINGS_PER_TURN;
    let sampled = PROBE_SAMPLE_MEMBERS * 5 / PINGS_PER_TURN;
    let all = turns(&mut both, hint);
    assert!(
        (remote + sampled..remote + sampled + 10).contains(&all),
        "{all}"
    );
    let mut remote_only = probing(200..300);
    assert!(turns(&mut remote_only, hint) >= remote);
}

/// At a loss rate that requires 16 pings, a single one is weak evidence.
#[test]
fn under_loss_a_silent_sample_does_not_make_one_ping_sufficient() {
    let mut probes = probing(0..PROBE_SAMPLE_MEMBERS);
    let own = NodeId::from_u64(0);
    for n in 0..1000 {
        probes.turn(at(n * 100), own, Some(16), MIN_PROBE_TIMEOUT, |_| {
            Inference::None
        });
    }
    let (some, accused) = (NodeId::from_u64(100), NodeId::from_u64(101));
    probes.start(some, at(100_000));
    probes.start(accused, at(100_000));
    let hint = |id| {
        if id == accused {
            Inference::Unrefuted
        } else {
            Inference::None
        }
    };
    let mut pings = [0; 2];
    for n in 1000..1100 {
        for id in probes
            .turn(at(n * 100), own, Some(16), MIN_PROBE_TIMEOUT, hint)
            .ping
        {
            pings[usize::from(id == accused)] += 1;
        }
    }
    assert_eq!(pings, [12, 11]);
}

#[test]
fn silence_of_a_down_member_is_not_inferred() {
    let down = |id: NodeId| id.as_u64() >= 200;
    let hint = |id| {
        if down(id) {
            Inference::Independent
        } else {
            Inference::Unrefuted
        }
    };
    let mut probes = probing(0..200);
    turns(&mut probes, hint);
    (200..300).for_each(|n| probes.start_again(NodeId::from_u64(n), at(0)));
    assert!(turns(&mut probes, hint) >= 100 * 5 / PINGS_PER_TURN);
}

#[test]
fn probing_starts_with_the_ring_successors_and_finishes_them_first() {
    let mut probes = probing(0..100);
    let own = NodeId::from_u64(95);
    let mut first = || {
        probes
            .turn(at(0), own, Some(5), MIN_PROBE_TIMEOUT, |_| Inference::None)
            .ping
    };
    let expected = |from: u64| {
        let ids = (from..from + 5).map(|n| NodeId::from_u64(n % 100));
        ids.collect::<std::vec::Vec<_>>()
    };
    assert_eq!(first()[..], expected(95));
    let mut second = || {
        probes
            .turn(at(100), own, Some(5), MIN_PROBE_TIMEOUT, |_| {
                Inference::None
            })
            .ping
    };
    assert_eq!(second()[..], expected(95));
}

#[test]
fn pings_sent_before_healing_do_not_count() {
    let (own, member) = (NodeId::from_u64(1), NodeId::from_u64(2));
    let last = Instant::ORIGIN;
    let mut probes = Probes::default();
    probes.set(
        member,
        Probe::Pinging {
            pings: 5,
            last,
            found_at: None,
        },
    );
    probes.start_again(member, last);
    let later = last + Duration::from_secs(1);
    let turn = probes.turn(later, own, Some(5), PROBE_TURN_PERIOD, |_| {
        Inference::Independent
    });
    assert!(!turn.found_silent);
    assert_eq!(turn.ping[..], [member]);
}

#[test]
fn down_members_and_recent_voters_are_pinged_last() {
    let (own, last) = (NodeId::from_u64(0), NodeId::from_u64(50));
    let mut probes = Probes::default();
    (1..=50).for_each(|n| probes.start(NodeId::from_u64(n), Instant::ORIGIN));
    let turn = probes.turn(
        Instant::ORIGIN,
        own,
        Some(5),
        PROBE_TURN_PERIOD,
        |id| match id == last {
            true => Inference::None,
            false => Inference::Independent,
        },
    );
    assert_eq!((turn.ping[0], turn.ping.len()), (last, PINGS_PER_TURN));
}

/// A NAT that rebinds drops the responses to all pings of the last RTT.
#[test]
fn the_pings_of_a_probe_span_more_than_its_timeout() {
    let (own, member) = (NodeId::from_u64(1), NodeId::from_u64(2));
    for timeout in [200, 600, 12_000].map(Duration::from_millis) {
        let (mut probes, mut now) = (Probes::default(), Instant::ORIGIN);
        let mut last_ping = now;
        probes.start(member, now);
        while probes.is_probing() {
            let turn = probes.turn(now, own, Some(MIN_PROBE_PINGS), timeout, |_| {
                Inference::None
            });
            if !turn.ping.is_empty() {
                last_ping = now;
            }
            now += PROBE_TURN_PERIOD;
        }
        let span = last_ping - Instant::ORIGIN;
        assert!(span > timeout, "{span:?} with a timeout of {timeout:?}");
    }
}
