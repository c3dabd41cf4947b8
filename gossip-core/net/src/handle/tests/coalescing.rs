//! Which writes wake the event loop.

use super::*;
use crate::host::coalescing::COALESCING_PERIOD;

/// An event loop that sleeps as long as it may.
struct Sleeper {
    driver: Driver,
    wakes_at: Duration,
    turns: u32,
    wakeups: u32,
}

impl Sleeper {
    fn start() -> (Owner, EventStream, Self) {
        let (host, events, driver) = joining(None);
        let mut sleeper = Self {
            driver,
            wakes_at: Duration::ZERO,
            turns: 0,
            wakeups: 0,
        };
        sleeper.advance(Duration::ZERO);
        (host, events, sleeper)
    }

    /// Advances the clock, and takes a turn if one is due or requested.
    fn advance(&mut self, time: Duration) {
        ELAPSED.set(ELAPSED.get() + time);
        let is_woken = self.driver.poll_work(Waker::noop()).is_ready();
        self.wakeups += u32::from(is_woken);
        if is_woken || self.wakes_at <= ELAPSED.get() {
            let Next::Wait(Some(timeout)) = turn(&mut self.driver) else {
                panic!("the node has no deadline");
            };
            self.wakes_at = ELAPSED.get() + timeout;
            self.turns += 1;
        }
    }
}

const STEP: Duration = Duration::from_micros(50);

#[test]
fn continuous_writes_are_coalesced_and_rarely_wake_the_event_loop() {
    let (host, _events, mut sleeper) = Sleeper::start();
    for _ in 0..2000 {
        host.command(put()).unwrap();
        let is_woken = sleeper.driver.poll_work(Waker::noop()).is_ready();
        assert!(is_woken || sleeper.wakes_at <= ELAPSED.get() + COALESCING_PERIOD);
        sleeper.advance(STEP);
    }
    assert!(sleeper.wakeups <= 3, "{}", sleeper.wakeups);
    assert!(sleeper.turns <= 40, "{}", sleeper.turns);

    host.command(Command::Leave).unwrap();
    assert!(sleeper.driver.poll_work(Waker::noop()).is_ready());
}

#[test]
fn the_event_loop_sleeps_after_continuous_writes_and_a_single_write_wakes_it() {
    let (host, _events, mut sleeper) = Sleeper::start();
    for _ in 0..200 {
        host.command(put()).unwrap();
        sleeper.advance(STEP);
    }
    for _ in 0..3 {
        (0..200).for_each(|_| sleeper.advance(STEP));
        assert!(sleeper.wakes_at > ELAPSED.get() + 10 * COALESCING_PERIOD);
        host.command(put()).unwrap();
        assert!(sleeper.driver.poll_work(Waker::noop()).is_ready());
    }
}

#[test]
fn a_coalesced_write_wakes_local_consumers_at_once() {
    let (host, mut events, mut sleeper) = Sleeper::start();
    let (mut watch, wakeups) = (watch_unsynced(&host, "k"), Arc::default());
    put_at(&host, "k", "first");
    sleeper.advance(STEP);
    let waker = probe(&host, &wakeups);
    while events.poll_next(&Context::from_waker(&waker)).is_ready() {}
    while watch.poll_next(&waker).is_ready() {}
    put_at(&host, "k", "second");
    assert!(sleeper.driver.poll_work(Waker::noop()).is_pending());
    assert_eq!(wakeups.load(SeqCst), 2);
}

#[test]
fn a_write_during_an_event_loop_iteration_schedules_another_even_after_a_read() {
    let (host, _events, mut sleeper) = Sleeper::start();
    host.command(put()).unwrap();
    sleeper.advance(Duration::ZERO);
    ELAPSED.set(sleeper.wakes_at);
    let driver = &mut sleeper.driver;
    driver.begin_turn();
    host.command(put()).unwrap();
    ELAPSED.set(ELAPSED.get() + COALESCING_PERIOD);
    // A read does this when the timer that hides expired values is overdue.
    host.lock().node.handle_timeout(host.now());
    assert_eq!(driver.end_turn(), Next::Wait(Some(COALESCING_PERIOD)));
}
