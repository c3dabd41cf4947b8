//! The test suite that every adapter must pass.
//!
//! An adapter connects a [`Node`](gossip_core::Node) to a socket, a clock and a thread or task. To
//! test one, implement [`Adapter`], [`Handle`] and [`Events`] for it, which takes a few lines, and
//! call [`run`] from the `main` of a test without the default harness:
//!
//! ```toml
//! [[test]]
//! name = "conformance"
//! harness = false
//! ```
//! ```text
//! fn main() {
//!     conformance::suite::run(|| MyAdapter);
//! }
//! ```
//!
//! Each case appears as a separate test, and the usual `cargo test` arguments work. The cases use
//! real sockets on loopback. They never synchronise by sleeping: they wait for a condition with a
//! generous timeout, and a failure names that condition. Cases that measure this process run alone.
//!
//! An adapter that offers the built-in transports calls [`run_variants`] instead, and applies the
//! [`Setup`] to each node. If it is built on `gossip_net::Builder`, it needs none of the traits:
//! `NetAdapter` (feature `service`) implements them from one function that starts a node.

mod adapter;
#[cfg(feature = "service")]
mod blocked_write;
mod calls;
mod cases;
#[cfg(feature = "tls")]
mod certificates;
mod garbage;
mod machine;
#[cfg(feature = "service")]
mod net_adapter;
mod order;
mod setup;
mod stage;
#[cfg(feature = "service")]
mod valve;

use core::fmt;
use core::time::Duration;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::thread;

use libtest_mimic::{Arguments, Failed, Trial};

pub use adapter::{
    Ability, Adapter, Events, Handle, NoEvent, PollEvent, Room, SetSeeds, Spec, StartError,
};
pub use calls::{GetCalls, NO_CALLS, block_on};
pub use cases::cases;
#[cfg(feature = "service")]
pub use net_adapter::{NetAdapter, NetHandle, StartNode};
pub use setup::{Setup, Variant};
pub use stage::Failure;
use stage::{Check, Stage};
#[cfg(feature = "service")]
pub use valve::Valve;

/// The default timeout of each wait. It is generous, to allow for a heavily loaded host.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(20);

/// The timeout of a whole case, as a multiple of the timeout of one wait.
const CASE_TIMEOUT_FACTOR: u32 = 4;

/// A test case of the suite.
pub struct Case<A> {
    /// The name, which reads as a sentence.
    pub test_name: &'static str,
    /// The abilities that the case requires.
    pub needs: &'static [Ability],
    /// Returns the reason to skip the case if the adapter lacks an optional method that it calls.
    unsupported: fn(&A) -> Option<&'static str>,
    concurrency: Concurrency,
    run: fn(&Stage<A>) -> Check,
}

impl<A> fmt::Debug for Case<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Case").field(&self.test_name).finish()
    }
}

/// Whether a case may run concurrently with others in this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Concurrency {
    Shared,
    /// It measures this process, or needs all CPU cores.
    Alone,
}

/// The result of a case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The adapter passed.
    Passed,
    /// The adapter lacks a required ability, for this reason.
    Skipped(&'static str),
    /// The adapter failed.
    Failed(Failure),
}

impl<A: Adapter> Case<A> {
    /// Runs the case against an adapter. `timeout` applies to each wait.
    pub fn run(&self, adapter: A, timeout: Duration) -> Outcome {
        static MACHINE: RwLock<()> = RwLock::new(());
        if let Some(reason) = self.skip_reason(&adapter) {
            return Outcome::Skipped(reason);
        }
        // The lock guards no data, so poisoning by a failed case is harmless.
        let (_shared, _alone) = match self.concurrency {
            Concurrency::Shared => (
                Some(MACHINE.read().unwrap_or_else(PoisonError::into_inner)),
                None,
            ),
            Concurrency::Alone => (
                None,
                Some(MACHINE.write().unwrap_or_else(PoisonError::into_inner)),
            ),
        };
        match self.run_with_watchdog(Arc::new(adapter), timeout) {
            Ok(()) => Outcome::Passed,
            Err(Failure(why)) => Outcome::Failed(Failure(format!("{}: {why}", self.test_name))),
        }
    }

    /// The reason why the case is skipped for an adapter, or `None` if it runs.
    pub fn skip_reason(&self, adapter: &A) -> Option<&'static str> {
        let lacks = adapter.lacks();
        let lacking = lacks
            .iter()
            .find(|(ability, _)| self.needs.contains(ability));
        let lacking = lacking.map(|(_, reason)| *reason);
        lacking.or_else(|| (self.unsupported)(adapter))
    }

    /// Runs the case on its own thread, so that an adapter that hangs causes a timeout.
    fn run_with_watchdog(&self, adapter: Arc<A>, timeout: Duration) -> Check {
        let awaited = Arc::new(Mutex::new(String::new()));
        let stage = Stage::new(adapter, timeout, Arc::clone(&awaited));
        let (sender, receiver) = channel();
        let run = self.run;
        thread::spawn(move || sender.send(run(&stage)));
        match receiver.recv_timeout(timeout.saturating_mul(CASE_TIMEOUT_FACTOR)) {
            Ok(check) => check,
            Err(RecvTimeoutError::Disconnected) => stage::fail("the test case panicked"),
            Err(RecvTimeoutError::Timeout) => {
                let awaited = awaited.lock().unwrap_or_else(PoisonError::into_inner);
                stage::fail(format!(
                    "the adapter never returned; the last wait was for {awaited}"
                ))
            }
        }
    }
}

/// Runs the case with this name against an adapter. Returns `None` if there is no such case.
pub fn run_case<A: Adapter>(name: &str, adapter: A, timeout: Duration) -> Option<Outcome> {
    let case = cases().into_iter().find(|case| case.test_name == name)?;
    Some(case.run(adapter, timeout))
}

/// Creates an adapter for one case.
pub type Make<A> = fn() -> A;

/// The `main` of an adapter's test. Runs each case with a new adapter, prints the results and exits
/// the process. Accepts the arguments of `cargo test`.
pub fn run<A: Adapter>(make: Make<A>) -> ! {
    run_each([("", make)])
}

/// Like `run`, for several adapters. Each adapter's name prefixes its test names.
pub fn run_each<A: Adapter, const N: usize>(adapters: [(&str, Make<A>); N]) -> ! {
    let arguments = arguments();
    let each = |(prefix, make)| cases().into_iter().map(move |case| (prefix, make, case));
    let mut selected: Vec<_> = adapters.into_iter().flat_map(each).collect();
    // A case that runs alone waits for all others to end, so these come last.
    selected.sort_by_key(|(_, _, case)| case.concurrency == Concurrency::Alone);
    let selected = selected.into_iter();
    let trials = selected.map(|(prefix, make, case)| trial(&arguments, prefix, case, make));
    libtest_mimic::run(&arguments, trials.collect()).exit()
}

/// The cases that [`run_variants`] runs by default over every transport.
const SMOKE_CASES: [&str; 6] = [
    "nodes_find_each_other",
    "an_address_in_use_is_refused",
    "a_leave_is_reported_as_left_and_not_as_down",
    "every_useless_datagram_is_counted_by_reason",
    "a_blocked_write_is_resumed",
    "a_closed_port_ends_the_pause_tolerance",
];

/// Like [`run`], over several transports. By default it runs every case over [`Variant::Udp`] and
/// a few over each other variant. The argument `--ignored` runs the rest.
pub fn run_variants<A: Adapter>(variants: &[Variant], make: fn(Setup) -> A) -> ! {
    let arguments = arguments();
    let each = |&variant| cases().into_iter().map(move |case| (variant, case));
    let mut selected: Vec<(Variant, Case<A>)> = variants.iter().flat_map(each).collect();
    // A case that runs alone waits for all others to end, so these come last.
    selected.sort_by_key(|(_, case)| case.concurrency == Concurrency::Alone);
    let trials = selected.into_iter().filter_map(|(variant, case)| {
        let make = move || make(Setup::new(variant));
        let is_long = variant != Variant::Udp && !SMOKE_CASES.contains(&case.test_name);
        // An unsupported case is listed as ignored once, but `--ignored` must not run it.
        if case.skip_reason(&make()).is_some() && (variant != Variant::Udp || arguments.ignored) {
            return None;
        }
        let trial = trial(&arguments, variant.prefix(), case, make);
        let is_ignored = is_long || trial.has_ignored_flag();
        Some(trial.with_ignored_flag(is_ignored))
    });
    libtest_mimic::run(&arguments, trials.collect()).exit()
}

/// Most cases wait for timers, so by default more of them run at a time than there are cores.
fn arguments() -> Arguments {
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(8);
    arguments
}

fn trial<A: Adapter>(
    arguments: &Arguments,
    prefix: &str,
    case: Case<A>,
    make: impl Fn() -> A + Send + 'static,
) -> Trial {
    let name = format!("{prefix}{}", case.test_name);
    let skipped = case.skip_reason(&make());
    if let (Some(reason), false) = (skipped, arguments.list) {
        println!("{name} is skipped: {reason}");
    }
    let trial = Trial::test(name, move || match case.run(make(), DEFAULT_TIMEOUT) {
        Outcome::Passed => Ok(()),
        Outcome::Skipped(reason) => Err(Failed::from(format!(
            "unsupported by this adapter: {reason}"
        ))),
        Outcome::Failed(failure) => Err(Failed::from(failure)),
    });
    trial.with_ignored_flag(skipped.is_some())
}
