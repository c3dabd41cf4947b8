//! Shows that the checkers notice wrong results, by changing the events of correct nodes.

use gossip_core::{Event, Value};

use super::broadcasts::Broadcasts;
use super::checker::Checker;
use super::cluster::Cluster;
use super::driver::Driver;
use super::host::Host;
use super::increments::Increments;
use super::messages::Messages;
use super::puts::Puts;
use super::requests::Requests;
use super::{Soak, Workload};

type Selector = fn(&Event) -> bool;
type Change = fn(Event) -> Vec<Event>;

/// A checker that gets the first selected event in changed form.
struct Tampered<C> {
    checker: C,
    is_selected: Selector,
    change: Option<Change>,
}

impl<C: Checker> Checker for Tampered<C> {
    fn issue(&mut self, cluster: &mut Cluster, number: u64) -> bool {
        self.checker.issue(cluster, number)
    }

    fn on_event(&mut self, cluster: &mut Cluster, host: Host, event: Event) {
        let events = match self.change.take_if(|_| (self.is_selected)(&event)) {
            Some(change) => change(event),
            None => vec![event],
        };
        for event in events {
            self.checker.on_event(cluster, host, event);
        }
    }

    fn on_tick(&mut self, cluster: &mut Cluster) {
        self.checker.on_tick(cluster);
    }

    fn on_start(&mut self, cluster: &Cluster, host: Host) {
        self.checker.on_start(cluster, host);
    }

    fn outstanding(&self, cluster: &Cluster) -> Option<String> {
        self.checker.outstanding(cluster)
    }

    fn counts(&self) -> Vec<(&'static str, u64)> {
        self.checker.counts()
    }
}

#[track_caller]
fn assert_reports(checker: impl Checker, is_selected: Selector, change: Change, expected: &str) {
    let tampered = Tampered {
        checker,
        is_selected,
        change: Some(change),
    };
    // The driver does not read the workload.
    let outcome = Driver::run(&Soak::new(Workload::Requests, 1, 30), tampered);
    let mut violations = outcome.violations.iter();
    assert!(violations.any(|it| it.what.contains(expected)), "{outcome}");
}

fn lose(_: Event) -> Vec<Event> {
    Vec::new()
}

fn repeat(event: Event) -> Vec<Event> {
    vec![event.clone(), event]
}

fn alter(mut event: Event) -> Vec<Event> {
    match &mut event {
        Event::Answer { payload, .. }
        | Event::Message { payload, .. }
        | Event::Broadcast { payload, .. }
        | Event::MapChanged {
            new: Some(payload), ..
        } => *payload = Value::new("altered payload").unwrap(),
        _ => panic!("{event:?} has no payload"),
    }
    vec![event]
}

#[test]
fn wrong_results_of_requests_are_reported() {
    let request: Selector = |it| matches!(it, Event::Query { .. });
    let answer: Selector = |it| matches!(it, Event::Answer { .. });
    let done: Selector = |it| matches!(it, Event::QueryDone { .. });
    assert_reports(Requests::new(), request, repeat, "served a request twice");
    assert_reports(Requests::new(), request, lose, "failed in a healthy");
    assert_reports(Requests::new(), answer, alter, "wrong answer");
    assert_reports(Requests::new(), answer, repeat, "two answers");
    assert_reports(Requests::new(), answer, lose, "contradicts");
    assert_reports(Requests::new(), done, repeat, "not open");
    assert_reports(Requests::new(), done, lose, "never ended");
}

#[test]
#[ignore = "long"]
fn calls_keep_their_guarantees_under_every_fault() {
    let mut soak = Soak::new(Workload::Calls, 1, 160_000);
    soak.operations_per_ms = 1;
    let outcome = soak.run();
    assert!(outcome.violations.is_empty(), "\n{outcome}");
    assert!(outcome.counts.iter().all(|(_, it)| *it > 0), "\n{outcome}");
}

#[test]
#[ignore = "long"]
fn a_burst_of_nested_calls_succeeds_at_the_full_rate_with_keys() {
    let mut soak = Soak::new(Workload::Calls, 1, 30_000);
    soak.config.keys = vec![gossip_core::SecretKey::new([7; 32])];
    let outcome = soak.run();
    assert!(outcome.violations.is_empty(), "\n{outcome}");
}

#[test]
fn wrong_results_of_messages_are_reported() {
    let message: Selector = |it| matches!(it, Event::Message { .. });
    assert_reports(Messages::new(), message, repeat, "delivered twice");
    assert_reports(Messages::new(), message, lose, "without its delivery");
    assert_reports(Messages::new(), message, alter, "altered");
}

#[test]
fn wrong_results_of_broadcasts_are_reported() {
    let any: Selector = |it| matches!(it, Event::Broadcast { .. });
    let last: Selector = |it| matches!(it, Event::Broadcast { number: 10, .. });
    assert_reports(Broadcasts::new(), any, repeat, "repeated");
    assert_reports(Broadcasts::new(), any, lose, "skipped");
    assert_reports(Broadcasts::new(), any, alter, "wrong payload");
    assert_reports(Broadcasts::new(), last, lose, "missing");
}

#[test]
fn wrong_changes_of_the_map_are_reported() {
    let change: Selector = |it| matches!(it, Event::MapChanged { .. });
    assert_reports(Puts::new(), change, repeat, "returned");
    assert_reports(Puts::new(), change, alter, "altered");
    assert_reports(Increments::new(), change, alter, "not a known counter");
}
