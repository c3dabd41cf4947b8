//! The rate limit and the escaping of log records. `gossip-mio/tests/logging.rs` checks the records
//! that a subscriber receives.

use std::cell::RefCell;
use std::time::Duration;

use gossip_core::Instant;
use gossip_core::logging::{Logger, escape};

thread_local! {
    static SUMMARIES: RefCell<Vec<u64>> = const { RefCell::new(Vec::new()) };
}

fn at(seconds: u64) -> Instant {
    Instant::from_origin(Duration::from_secs(seconds))
}

/// Offers `count` records, and returns how many were admitted.
fn offer(logger: &mut Logger, now: Instant, reason: &'static str, count: usize) -> usize {
    let summary =
        |_: Option<&str>, _: Option<&str>, n| SUMMARIES.with_borrow_mut(|all| all.push(n));
    (0..count)
        .filter(|_| logger.admit(now, ("message", Some(reason)), summary))
        .count()
}

#[test]
fn each_kind_of_record_has_its_own_limit() {
    let mut logger = Logger::new("a");
    assert_eq!(offer(&mut logger, at(0), "one", 100), 5);
    assert_eq!(offer(&mut logger, at(59), "one", 100), 0);
    assert_eq!(offer(&mut logger, at(59), "other", 100), 5);
    assert_eq!(offer(&mut logger, at(60), "one", 100), 5);
}

#[test]
fn suppressed_records_are_reported_once_when_the_window_ends() {
    let mut logger = Logger::new("a");
    offer(&mut logger, at(0), "flood", 100);
    offer(&mut logger, at(0), "within the limit", 5);
    logger.flush(at(59));
    assert_eq!(SUMMARIES.take(), [0; 0]);
    logger.flush(at(60));
    logger.flush(at(120));
    assert_eq!(SUMMARIES.take(), [95]);
}

#[test]
fn escaping_removes_line_breaks_and_terminal_controls() {
    let escaped = escape("é\n\r\u{1b}[0m\u{9b}\u{2028}\u{202e}\"");
    assert_eq!(escaped, r#"é\n\r\u{1b}[0m\u{9b}\u{2028}\u{202e}\""#);
}
