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
//! [`Setup`] to each node.

mod adapter;
mod calls;
mod cases;
#[cfg(feature = "tls")]
mod certificates;
mod garbage;
mod machine;
mod order;
mod setup;
mod stage;

use core::fmt;
use core::time::Duration;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::thread;

use libtest_mimic::{Arguments, Failed, Trial};

pub use adapter::{
    Ability, Adapter, Events, Handle, NoEvent, PollEvent, Room, SetSeeds, Spec, StartError,
};
pub use calls::{Boxed, Calls, GetCalls, Items, NO_CALLS, block_on};
pub use cases::cases;
pub use setup::{Setup, Variant};
pub use stage::Failure;
use stage::{Check, Stage};

/// The default timeout of each wait. It is generous, to allow for a heavily loaded host.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// A case waits for several things, none of which takes nearly as long as it may.
const WAITS: u32 = 4;

/// A test case of the suite.
pub struct Case<A> {
    /// The name, which reads as a sentence.
    pub name: &'static str,
    /// The abilities that the case requires.
    pub needs: &'static [Ability],
    /// Returns the reason to skip the case if the adapter lacks an optional method that it calls.
    unsupported: fn(&A) -> Option<&'static str>,
    company: Company,
    run: fn(&Stage<A>) -> Check,
}

impl<A> fmt::Debug for Case<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Case").field(&self.name).finish()
    }
}

/// Whether a case may run beside others in this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Company {
    Welcome,
    /// It measures this process, or needs all of the machine.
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
    /// Runs the case against an adapter. `patience` is the timeout of each wait.
    pub fn ask(&self, adapter: A, patience: Duration) -> Outcome {
        static MACHINE: RwLock<()> = RwLock::new(());
        if let Some(reason) = self.lacking(&adapter) {
            return Outcome::Skipped(reason);
        }
        // A case that panicked while it held the machine has let go of it.
        let (_beside, _alone) = match self.company {
            Company::Welcome => (
                Some(MACHINE.read().unwrap_or_else(PoisonError::into_inner)),
                None,
            ),
            Company::Alone => (
                None,
                Some(MACHINE.write().unwrap_or_else(PoisonError::into_inner)),
            ),
        };
        match self.watched(Arc::new(adapter), patience) {
            Ok(()) => Outcome::Passed,
            Err(Failure(why)) => Outcome::Failed(Failure(format!("{}: {why}", self.name))),
        }
    }

    fn lacking(&self, adapter: &A) -> Option<&'static str> {
        let lacks = adapter.lacks();
        let lacking = lacks
            .iter()
            .find(|(ability, _)| self.needs.contains(ability));
        let lacking = lacking.map(|(_, reason)| *reason);
        lacking.or_else(|| (self.unsupported)(adapter))
    }

    /// Runs it on a thread of its own, because an adapter may fail by never returning.
    fn watched(&self, adapter: Arc<A>, patience: Duration) -> Check {
        let awaited = Arc::new(Mutex::new(String::new()));
        let stage = Stage::new(adapter, patience, Arc::clone(&awaited));
        let (tell, told) = channel();
        let run = self.run;
        thread::spawn(move || tell.send(run(&stage)));
        match told.recv_timeout(patience.saturating_mul(WAITS)) {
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
pub fn ask<A: Adapter>(case: &str, adapter: A, patience: Duration) -> Option<Outcome> {
    let case = cases().into_iter().find(|known| known.name == case)?;
    Some(case.ask(adapter, patience))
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
    let asked = adapters.into_iter().flat_map(each);
    let trials = asked.map(|(prefix, make, case)| trial(&arguments, prefix, case, make));
    libtest_mimic::run(&arguments, trials.collect()).exit()
}

/// The cases that [`run_variants`] runs by default over every transport.
const SMOKE_CASES: [&str; 4] = [
    "nodes_find_each_other",
    "an_address_in_use_is_refused",
    "a_leave_is_told_as_left_and_not_as_down",
    "every_useless_datagram_is_counted_by_reason",
];

/// Like [`run`], over several transports. By default it runs every case over [`Variant::Udp`] and
/// a few over each other variant. The argument `--ignored` runs the rest.
pub fn run_variants<A: Adapter>(variants: &[Variant], make: fn(Setup) -> A) -> ! {
    let arguments = arguments();
    let each = |&variant| cases().into_iter().map(move |case| (variant, case));
    let mut asked: Vec<(Variant, Case<A>)> = variants.iter().flat_map(each).collect();
    // A case that runs alone waits for all others to end, so these come last.
    asked.sort_by_key(|(_, case)| case.company == Company::Alone);
    let trials = asked.into_iter().filter_map(|(variant, case)| {
        let make = move || make(Setup::new(variant));
        let is_long = variant != Variant::Udp && !SMOKE_CASES.contains(&case.name);
        // An unsupported case is listed as ignored too, but `--ignored` must not run it.
        if case.lacking(&make()).is_some() && (is_long || arguments.ignored) {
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
    let name = format!("{prefix}{}", case.name);
    let skipped = case.lacking(&make());
    if let (Some(reason), false) = (skipped, arguments.list) {
        println!("{name} is skipped: {reason}");
    }
    let trial = Trial::test(name, move || match case.ask(make(), PATIENCE) {
        Outcome::Passed => Ok(()),
        Outcome::Skipped(reason) => Err(Failed::from(format!(
            "unsupported by this adapter: {reason}"
        ))),
        Outcome::Failed(failure) => Err(Failed::from(failure)),
    });
    trial.with_ignored_flag(skipped.is_some())
}
