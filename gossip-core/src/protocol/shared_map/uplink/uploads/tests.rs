use alloc::vec::Vec;

use super::*;
use crate::base::identity::Generation;
use crate::protocol::testing::context;

const SIZE: usize = 1 << 20;

fn peer(id: u64) -> Origin {
    Origin {
        id: NodeId::from_u64(id),
        generation: Generation::ZERO,
    }
}

struct Link {
    env: Env,
    uploads: Uploads,
}

impl Link {
    fn serving(peers: &[u64]) -> Self {
        let (env, mut uploads) = (context(|_| ()).env, Uploads::default());
        for id in peers {
            uploads.begin(&env, peer(*id), SIZE);
        }
        Self { env, uploads }
    }

    /// A link that a trial has found full with one upload, which then ends.
    fn full() -> Self {
        let mut link = Self::serving(&[1, 2]);
        assert_eq!(link.share(3).len(), 1);
        link.uploads.add_waiting(peer(9).id);
        link.uploads.end(&link.env, peer(1));
        link.uploads.end(&link.env, peer(2));
        link
    }

    /// Passes a period, in which each running upload delivers `bytes`. Returns the dismissed peers.
    fn period(&mut self, bytes: impl Fn(Origin) -> usize) -> Vec<Origin> {
        self.env.now += MAX_PERIOD;
        for peer in self.running() {
            let progress = (bytes(peer), Duration::from_millis(1));
            self.uploads.on_ack(&self.env, peer, progress, MAX_PERIOD);
        }
        self.uploads.review(&self.env).into_vec()
    }

    /// Passes periods in which the running uploads share 120 kB/s.
    fn share(&mut self, periods: usize) -> Vec<Origin> {
        let dismissed = (0..periods).flat_map(|_| {
            let bytes = 60_000 / self.running().len();
            self.period(|_| bytes)
        });
        dismissed.collect()
    }

    /// Records that a peer has received `SIZE` bytes in this time.
    fn deliver(&mut self, id: u64, time: Duration) {
        (self.uploads).on_delivered(&self.env, peer(id).id, SIZE, time);
    }

    fn running(&self) -> Vec<Origin> {
        let peers = self.uploads.list.iter().map(|it| it.peer);
        peers.filter(|it| !self.uploads.is_held(*it)).collect()
    }
}

pub(crate) fn full_with_a_waiting_peer() -> Uploads {
    Link::full().uploads
}

#[test]
fn a_series_of_single_uploads_does_not_postpone_the_next_trial_for_ever() {
    let mut link = Link::full();
    assert!((0..8).any(|_| {
        link.uploads.end(&link.env, peer(1));
        link.uploads.begin(&link.env, peer(1), SIZE);
        link.share(3);
        link.uploads.has_capacity(&link.env)
    }));
}

#[test]
fn an_upload_that_begins_around_a_trial_is_not_taken_for_a_gain() {
    for periods_before in [1, 2] {
        let mut link = Link::serving(&[1, 2]);
        for _ in 0..periods_before {
            link.period(|_| 10_000);
        }
        link.env.now += MIN_PERIOD;
        link.uploads.accept(&link.env, peer(3), SIZE);
        let mut dismissed = link.period(|it| if it == peer(3) { 1000 } else { 10_000 });
        dismissed.extend((0..6).flat_map(|_| link.period(|_| 10_000)));
        assert_eq!(dismissed, []);
    }
}

#[test]
fn one_slow_upload_leaves_a_link_free_but_one_that_fills_it_does_not() {
    let mut link = Link::serving(&[1]);
    (0..3).for_each(|_| _ = link.period(|_| 1000));
    assert!(link.uploads.is_free(&link.env));
    let mut link = Link::serving(&[1, 2]);
    link.share(20);
    assert!(!link.uploads.is_free(&link.env));
}

#[test]
fn a_trial_without_a_verdict_exempts_no_peer() {
    let mut link = Link::serving(&[1, 2]);
    link.share(2);
    let [running] = link.running()[..] else {
        panic!("no trial has begun");
    };
    for peer in [running, peer(1), peer(2)] {
        link.uploads.end(&link.env, peer);
        assert!(!link.uploads.has_passed(link.env.now, peer));
    }
}

#[test]
fn a_trial_does_not_hold_all_uploads_for_a_paused_one() {
    let mut link = Link::serving(&[1]);
    link.share(3);
    (2..=3).for_each(|id| link.uploads.begin(&link.env, peer(id), SIZE));
    for _ in 0..3 {
        link.env.now += MAX_PERIOD;
        for id in [2, 3] {
            let progress = (10_000, Duration::from_millis(1));
            (link.uploads).on_ack(&link.env, peer(id), progress, MAX_PERIOD);
        }
        link.uploads.review(&link.env);
        assert!([2, 3].iter().any(|id| !link.uploads.is_held(peer(*id))));
    }
}

#[test]
fn a_dismissed_upload_can_continue_while_all_flows_are_taken() {
    let mut link = Link::serving(&[1]);
    link.uploads.set_flows(MAX_STREAMS);
    link.uploads.readmit(&link.env, peer(2), SIZE);
    assert!(link.uploads.serves(peer(2)));
}

#[test]
fn brief_uploads_on_a_link_that_has_been_far_faster_hold_up_no_peer() {
    let mut link = Link::serving(&[]);
    link.deliver(9, MIN_PERIOD);
    for id in 1..=4 {
        assert!(link.uploads.has_capacity(&link.env));
        link.uploads.begin(&link.env, peer(id), 200_000);
    }
    for _ in 0..3 {
        link.period(|_| 60_000);
        assert_eq!(link.running().len(), 4);
    }
}

#[test]
fn a_trial_of_long_uploads_corrects_an_inflated_rate() {
    let mut link = Link::serving(&[1, 2, 3]);
    link.deliver(9, MIN_PERIOD);
    assert_eq!(link.share(4).len(), 2);
    assert!(!link.uploads.has_capacity(&link.env));
}

#[test]
fn brief_uploads_take_turns_on_a_link_that_is_no_longer_fast() {
    let mut link = Link::serving(&[]);
    link.deliver(9, MIN_PERIOD);
    link.env.now += link.env.link_intervals(RETRIAL_INTERVALS);
    (1..=3).for_each(|id| link.uploads.begin(&link.env, peer(id), 150_000));
    assert!(!link.uploads.has_capacity(&link.env));
    assert_eq!(link.share(4).len(), 2);
}

#[test]
fn only_a_fast_peer_gets_an_offered_value_out_of_turn() {
    let mut link = Link::serving(&[]);
    link.deliver(1, MIN_PERIOD);
    link.deliver(2, MAX_PERIOD);
    let admitted = [1, 2].map(|id| link.uploads.admits_offered(peer(id).id, SIZE));
    assert_eq!(admitted, [true, false]);
    assert!(link.uploads.admits_offered(peer(2).id, PERIOD_BYTES / 2));
}

#[test]
fn a_link_without_history_sends_no_long_value_out_of_turn() {
    let link = Link::serving(&[1, 2, 3]);
    let admitted = [100_000, SIZE].map(|size| link.uploads.admits_offered(peer(4).id, size));
    assert_eq!(admitted, [true, false]);
}

#[test]
fn a_fast_peer_tests_a_low_capacity_until_it_has_been_slow_itself() {
    let mut link = Link::full();
    link.deliver(3, MIN_PERIOD);
    assert!(link.uploads.admits_offered(peer(3).id, SIZE));
    link.deliver(3, Duration::from_secs(9));
    assert!(!link.uploads.admits_offered(peer(3).id, SIZE));
}

#[test]
fn a_fast_peer_that_a_trial_has_dismissed_waits_for_its_turn() {
    let mut link = Link::serving(&[1, 2]);
    link.deliver(1, MIN_PERIOD);
    assert_eq!(link.share(3), [peer(1)]);
    assert!(!link.uploads.admits_offered(peer(1).id, SIZE));
}

#[test]
fn a_series_of_steps_keeps_its_turn_for_a_while_although_peers_wait() {
    let mut link = Link::serving(&[1]);
    link.uploads.add_waiting(peer(2).id);
    assert!(link.uploads.keeps_turn(&link.env, peer(1)));
    link.env.now += link.env.link_intervals(UPLOAD_TURN_INTERVALS);
    assert!(!link.uploads.keeps_turn(&link.env, peer(1)));
}

#[test]
fn a_trial_on_a_full_link_also_dismisses_uploads_that_were_accepted() {
    let mut link = Link::full();
    (1..=5).for_each(|id| link.uploads.accept(&link.env, peer(id), SIZE));
    link.uploads.begin(&link.env, peer(6), SIZE);
    assert_eq!(link.share(4), [4, 5, 6].map(peer));
}

#[test]
fn a_failed_trial_of_many_long_uploads_is_repeated() {
    let mut link = Link::serving(&[1, 2, 3, 4]);
    (0..4).for_each(|_| _ = link.period(|_| 15_000));
    assert_eq!(link.running().len(), 4);
    assert_eq!(link.share(6).len(), 3);
}

#[test]
fn slow_receivers_are_held_for_ever_fewer_trials() {
    let mut link = Link::serving(&[1, 2, 3, 4]);
    let held_periods = (0..100).filter(|_| {
        link.period(|_| 1000);
        link.running().len() < 4
    });
    assert!(held_periods.count() <= 10);
}

#[test]
fn the_first_partial_period_of_a_new_upload_is_not_taken_for_its_rate() {
    let mut link = Link::serving(&[1]);
    link.deliver(3, MIN_PERIOD);
    link.period(|_| 10_000);
    link.env.now += MIN_PERIOD;
    link.uploads.begin(&link.env, peer(2), SIZE);
    let mut dismissed = link.period(|it| if it == peer(1) { 5000 } else { 6000 });
    dismissed.extend((0..6).flat_map(|_| link.period(|_| 10_000)));
    assert_eq!(dismissed, []);
}

#[test]
fn a_new_upload_does_not_delay_the_trial_of_a_link_that_was_never_faster() {
    let mut link = Link::serving(&[1]);
    link.share(1);
    link.env.now += MIN_PERIOD;
    link.uploads.begin(&link.env, peer(2), SIZE);
    link.share(1);
    assert_eq!(link.running().len(), 1);
}

#[test]
fn an_upload_that_begins_out_of_turn_does_not_hide_a_full_link() {
    let mut link = Link::serving(&[1, 2]);
    link.share(2);
    link.uploads.begin(&link.env, peer(3), SIZE);
    assert_eq!(link.share(2).len(), 2);
}
