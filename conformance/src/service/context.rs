//! What surrounds each poll: its node and time, its `tracing` span, and the checks for tokio.

use core::cell::Cell;
use core::fmt;
use core::pin::pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::LazyLock;

use tracing::level_filters::LevelFilter;
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, Span, dispatcher, field};

use crate::report::{Kind, panic_message, record};
use crate::sim::{HostId, Time};

thread_local! {
    static NOW: Cell<Time> = const { Cell::new(Time::START) };
    static NODE: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Adds a line to the timeline that a failure prints, with the calling task's node and the virtual
/// time. Use it for the arguments and results of client calls. Outside a simulation it does nothing.
pub fn note(text: impl fmt::Display) {
    record(NOW.get(), NODE.get(), Kind::Client, text);
}

/// The time of the simulation that ran last on this thread, for the timestamps of a logger.
#[must_use]
pub fn virtual_time() -> Duration {
    NOW.get().since(Time::START)
}

pub(super) fn set_time(now: Time) {
    NOW.set(now);
}

/// What to change if a tokio runtime surrounds the caller.
pub(super) fn runtime_advice() -> Option<&'static str> {
    tokio::runtime::Handle::try_current().is_ok().then_some(
        "a simulation blocks the surrounding tokio runtime, so its tasks and timers do not run: \
         replace #[tokio::test] with #[test], and await futures with Simulation::block_on",
    )
}

/// Lifts the cooperative budget of a surrounding tokio runtime. A simulation never yields to that
/// runtime, so channels would stall once the budget is used up.
fn unconstrained<T>(code: impl FnOnce() -> T) -> T {
    let task = pin!(tokio::task::unconstrained(async { code() }));
    match task.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => unreachable!("it awaits nothing"),
    }
}

/// Runs code of a node, or of the test itself.
pub(super) fn enter<T>(now: Time, node: Option<usize>, code: impl FnOnce() -> T) -> T {
    NOW.set(now);
    NODE.set(node);
    let span = silent_dispatch().map_or_else(Span::none, |_| {
        tracing::error_span!(target: "gossip::simulation", "sim",
            node = node.map(|node| field::display(HostId::at(node))), time = %now)
    });
    let outcome = span.in_scope(|| catch_unwind(AssertUnwindSafe(|| unconstrained(code))));
    NODE.set(None);
    outcome.unwrap_or_else(|panic| {
        record(now, node, Kind::Failure, "a task panics");
        let message = panic_message(&*panic);
        assert!(
            !message.contains("Tokio 1.x") && !message.contains("`spawn_local`"),
            "the simulator has no tokio runtime: replace tokio::time with Handle::sleep and \
             Handle::timeout, tokio::spawn with tokio::join! or a Spawner, and sockets with \
             Handle::request (tokio reported: {message})"
        );
        resume_unwind(panic)
    })
}

/// Registers a subscriber that discards everything. `None` if the process has no subscriber.
///
/// While only one is registered, `tracing` lets the first thread that reaches a call site decide for
/// all threads. A parallel test without a subscriber would then disable it for good.
fn silent_dispatch() -> Option<&'static Dispatch> {
    static SILENT: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NoSubscriber::new()));
    (LevelFilter::current() != LevelFilter::OFF).then(|| &*SILENT)
}

/// Runs the destructors of a killed process. A real one would log nothing.
pub(super) fn without_logging(code: impl FnOnce()) {
    match silent_dispatch() {
        Some(silent) => dispatcher::with_default(silent, code),
        None => code(),
    }
}
