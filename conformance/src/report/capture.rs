//! Collects the timeline and the panic of the run on the current thread.
//!
//! The state is thread-local because the panic hook needs it: libFuzzer's own hook aborts the
//! process, so nothing can be reported while unwinding.

use core::any::Any;
use core::cell::RefCell;
use core::fmt;
use std::panic::{self, AssertUnwindSafe, PanicHookInfo};
use std::rc::Rc;
use std::sync::Once;

#[cfg(feature = "tools")]
use gossip_core::Event;

use super::timeline::{Kind, Timeline};
use crate::sim::Time;

thread_local! {
    static RECORDER: RefCell<Option<Recorder>> = const { RefCell::new(None) };
    /// The run in progress, inside `capture`.
    static RUN: RefCell<Option<Run>> = const { RefCell::new(None) };
}

/// What one run of a test did.
#[derive(Default)]
pub(crate) struct Run {
    pub(crate) failure: Option<Failure>,
    pub(crate) timeline: Timeline,
    /// For each step, the bytes of the input that were unread at its start.
    pub(super) steps: Vec<usize>,
    class: String,
    /// The time and sender of each datagram, and the hash of the run up to it.
    #[cfg(feature = "service")]
    pub(crate) datagrams: Vec<(Time, crate::sim::HostId, crate::sim::TraceHash)>,
}

/// A caught panic.
pub(crate) struct Failure {
    message: String,
    /// Unknown if the application has replaced the panic hook.
    location: Option<String>,
}

impl Run {
    /// Whether both runs pass, or fail at the same assertion. Its message may hold other values.
    pub(crate) fn fails_like(&self, other: &Self) -> bool {
        let [one, two] = [self, other].map(|run| {
            let failure = run.failure.as_ref()?;
            Some((
                failure.location.as_ref().unwrap_or(&failure.message),
                &run.class,
            ))
        });
        one == two
    }

    /// Changes the run in progress, if there is one.
    pub(crate) fn update(change: impl FnOnce(&mut Self)) -> Option<()> {
        let changed = RUN.try_with(|run| run.try_borrow_mut().ok()?.as_mut().map(change));
        changed.ok().flatten()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        (self.location.iter()).try_for_each(|location| write!(f, "\n  at {location}"))
    }
}

/// A shared timeline.
#[derive(Clone, Default)]
pub(crate) struct Recorder(Rc<RefCell<Timeline>>);

impl Recorder {
    fn current() -> Option<Self> {
        RECORDER.try_with(|it| it.borrow().clone()).ok().flatten()
    }

    pub(crate) fn push(&self, at: Time, node: Option<usize>, kind: Kind, text: impl fmt::Display) {
        let text = text.to_string();
        self.0.borrow_mut().push(at, node, kind, &text);
    }

    /// Makes this the timeline that `record` extends and that a panic prints.
    #[cfg(feature = "service")]
    pub(crate) fn enter(&self) {
        install_hook();
        RECORDER.set(Some(self.clone()));
    }

    /// Undoes `enter`, unless `capture` is going to take the timeline.
    #[cfg(feature = "service")]
    pub(crate) fn exit(&self) {
        let is_current = Self::current().is_some_and(|it| Rc::ptr_eq(&it.0, &self.0));
        if is_current && Run::update(|_| {}).is_none() {
            RECORDER.set(None);
        }
    }
}

/// Runs a test, and catches its panic without printing it.
pub(crate) fn capture(recorder: Option<Recorder>, test: impl FnOnce()) -> Run {
    install_hook();
    let outer = (
        RUN.replace(Some(Run::default())),
        RECORDER.replace(recorder),
    );
    let outcome = panic::catch_unwind(AssertUnwindSafe(test));
    let mut run = RUN.replace(outer.0).unwrap_or_default();
    run.timeline = (RECORDER.replace(outer.1).map(|it| it.0.take())).unwrap_or_default();
    let location = run.failure.take().and_then(|it| it.location);
    if let Err(panic) = outcome {
        let message = panic_message(&*panic);
        run.timeline.push_failure(&message);
        run.failure = Some(Failure { message, location });
    }
    run
}

fn install_hook() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| on_panic(info, &previous)));
    });
}

fn on_panic(info: &PanicHookInfo<'_>, previous: &dyn Fn(&PanicHookInfo<'_>)) {
    let (message, location) = (String::new(), info.location().map(ToString::to_string));
    if Run::update(|run| run.failure = Some(Failure { message, location })).is_some() {
        return;
    }
    if let Some(recorder) = Recorder::current()
        && let Ok(mut timeline) = recorder.0.try_borrow_mut()
    {
        timeline.push_failure(&panic_message(info.payload()));
        eprintln!("\n{}", super::present(&timeline));
    }
    previous(info);
}

#[cfg(feature = "tools")]
pub(crate) fn is_recording() -> bool {
    Recorder::current().is_some()
}

/// Adds an entry to the current timeline, if there is one.
pub(crate) fn record(at: Time, node: Option<usize>, kind: Kind, text: impl fmt::Display) {
    if let Some(recorder) = Recorder::current() {
        recorder.push(at, node, kind, text);
    }
}

/// Adds an event of a bare node.
#[cfg(feature = "tools")]
pub(crate) fn record_event(at: Time, node: usize, event: &Event) {
    record(at, Some(node), Kind::Membership, event);
}

/// Marks the start of a step that shrinking may delete. `unread` is the rest of the input.
pub(crate) fn begin_step(unread: &[u8]) {
    Run::update(|run| run.steps.push(unread.len()));
}

/// Distinguishes the failures that share one `panic!`, so that shrinking keeps their kind.
#[cfg(feature = "tools")]
pub(crate) fn classify(class: impl fmt::Debug) {
    Run::update(|run| run.class = format!("{class:?}"));
}

/// The message of a caught panic.
pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or_default().to_owned()
}
