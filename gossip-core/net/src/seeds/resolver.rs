//! Periodic resolution of seed names.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, Receiver, Sender};
use std::task::Waker;
use std::time::Duration;
use std::{io, thread};

use gossip_core::logging::{Logger, escape, log, log_limited};
use gossip_core::{Instant, Node, Seed, SeedList};

use super::lookup;
use crate::address::mapping::AddressMap;
use crate::api::faults::Faults;
use crate::config::settings::{Config, SpawnError};
use crate::logging::queued_logger;

/// The maximum number of concurrent lookups. Each has a thread, because the system resolver blocks.
const MAX_LOOKUPS: usize = 16;
/// The minimum of `Config::resolve_every`.
const MIN_PERIOD: Duration = Duration::from_secs(2);

type Answer = io::Result<Vec<SocketAddr>>;

/// Resolves a node's seed names in the background and passes the addresses to the node.
///
/// No method blocks, so the resolver can live under the same lock as the node. Each name has its
/// own schedule, and up to 16 lookups run at a time, so a slow name does not delay the others. A
/// name is resolved again:
///
/// - after one or two gossip intervals, while it is [the node's turn](Node::seed_lookup_period);
/// - otherwise after `Config::resolve_every`.
#[derive(Debug)]
pub struct Resolver {
    seeds: SeedList,
    /// The seed list that was last passed to the node. `None` forces the next `poll` to pass it
    /// again.
    published: Option<SeedList>,
    /// The seeds that the application has added by command, even if a name now returns them too.
    added: Vec<SocketAddr>,
    schedules: BTreeMap<String, Schedule>,
    /// The names with a lookup in progress, including those that are no longer seeds.
    running: BTreeSet<String>,
    /// When the next lookup is due. `None` if only the end of a lookup can start one.
    deadline: Option<Instant>,
    is_changed: bool,
    period: Duration,
    local: SocketAddr,
    addresses: AddressMap,
    lookup: fn(&str) -> Answer,
    sender: Sender<(String, Answer)>,
    answers: Receiver<(String, Answer)>,
    waker: Waker,
    logger: Logger,
}

/// The state that determines when one seed name is next resolved.
#[derive(Clone, Copy, Debug, Default)]
struct Schedule {
    /// When the latest lookup ended.
    ended: Option<Instant>,
    has_failed: bool,
    /// The delay between its lookups, as of the last `poll`.
    delay: Duration,
}

impl Schedule {
    fn due(&self) -> Instant {
        let due = self.ended.map(|ended| ended.saturating_add(self.delay));
        due.unwrap_or(Instant::ORIGIN)
    }
}

impl Resolver {
    pub(crate) fn new(
        config: &Config,
        local: SocketAddr,
        addresses: AddressMap,
    ) -> Result<Self, SpawnError> {
        let seeds = config.seeds()?;
        let (sender, answers) = mpsc::channel();
        let mut resolver = Self {
            seeds: SeedList::default(),
            published: None,
            added: Vec::new(),
            schedules: BTreeMap::new(),
            running: BTreeSet::new(),
            deadline: None,
            is_changed: false,
            period: config.resolve_every.max(MIN_PERIOD),
            local,
            addresses,
            lookup: lookup::resolve,
            sender,
            answers,
            waker: Waker::noop().clone(),
            logger: queued_logger(&config.name),
        };
        resolver.replace(seeds.clone());
        // The node is created with these seeds.
        resolver.published = Some(seeds);
        Ok(resolver)
    }

    /// Sets the waker that is woken when a lookup ends. Call it before the first
    /// [`poll`](Self::poll).
    pub fn set_waker(&mut self, waker: Waker) {
        self.waker = waker;
    }

    /// Replaces all seeds. The next [`poll`](Self::poll) passes them to the node.
    ///
    /// If the new seeds are all unresolved names, the node keeps its previous seeds until one name
    /// has resolved or all have failed.
    ///
    /// # Errors
    /// [`SpawnError::Seed`] or [`SpawnError::SrvUnsupported`]. The seeds then stay as they were.
    pub fn set_seeds(&mut self, seeds: &[String]) -> Result<(), SpawnError> {
        let seeds = normalise(seeds, &self.addresses)?;
        self.replace(SeedList::parse(&[], &seeds)?);
        Ok(())
    }

    /// Whether the node still has the seeds from before [`set_seeds`](Self::set_seeds).
    pub(crate) const fn has_pending_seeds(&self) -> bool {
        self.published.is_none()
    }

    fn replace(&mut self, mut seeds: SeedList) {
        seeds.inherit(&self.seeds);
        let names = seeds.names().into_iter();
        self.schedules = names.map(|name| (name, Schedule::default())).collect();
        self.seeds = seeds;
        self.published = None;
        self.added.clear();
        self.is_changed = true;
    }

    /// Passes the results of finished lookups to the node and to `faults.unresolved`, and starts
    /// the lookups that are due. Returns when the next one is due.
    ///
    /// Call it in every turn of the event loop, before the node's `poll_transmit`. It is O(1),
    /// unless a lookup starts or ends.
    pub fn poll(&mut self, now: Instant, node: &mut Node, faults: &mut Faults) -> Option<Instant> {
        self.logger.flush(now);
        while let Ok((name, answer)) = self.answers.try_recv() {
            self.on_answer(now, &name, answer);
        }
        for (name, schedule) in &mut self.schedules {
            let turn = node.seed_lookup_period(name);
            let delay = turn.map_or(self.period, |it| it.min(self.period));
            self.is_changed |= delay != schedule.delay;
            schedule.delay = delay;
        }
        if self.is_changed || self.deadline.is_some_and(|due| due <= now) {
            self.start_lookups(now);
            self.publish(now, node, faults);
            self.is_changed = false;
        }
        self.deadline
    }

    fn on_answer(&mut self, now: Instant, name: &str, answer: Answer) {
        self.running.remove(name);
        self.is_changed = true;
        let Some(schedule) = self.schedules.get_mut(name) else {
            return;
        };
        match answer {
            Ok(found) => {
                log!(debug, self.logger, "seed", "resolved a seed",
                    seed = escape(name), addresses = ?found);
                let found = found
                    .into_iter()
                    .map(|one| lookup::with_own_host(one, self.local));
                let found = found.map(|one| self.addresses.incoming(one));
                self.seeds.found(name, found, self.local);
            }
            Err(error) => self.seeds.missed(name, error),
        }
        let unresolved = self.seeds.unresolved();
        let failure = unresolved.iter().find(|(failed, _)| failed == name);
        match (failure, schedule.has_failed) {
            (Some((_, error)), false) => {
                log_limited!(
                    warn,
                    self.logger,
                    now,
                    "seed",
                    "cannot resolve a seed; retrying" as reported,
                    seed = escape(name),
                    error = escape(error)
                );
            }
            (Some((_, error)), true) => {
                log!(
                    debug,
                    self.logger,
                    "seed",
                    "still cannot resolve a seed",
                    seed = escape(name),
                    error = escape(error)
                );
            }
            (None, true) => {
                log_limited!(
                    info,
                    self.logger,
                    now,
                    "seed",
                    "a seed resolves again",
                    seed = escape(name)
                );
            }
            (None, false) => {}
        }
        schedule.ended = Some(now);
        schedule.has_failed = failure.is_some();
    }

    /// Starts the most overdue lookups, and sets the deadline for the others.
    fn start_lookups(&mut self, now: Instant) {
        self.deadline = None;
        while self.running.len() < MAX_LOOKUPS {
            let idle = self.schedules.iter();
            let idle = idle.filter(|(name, _)| !self.running.contains(*name));
            let due = idle.map(|(name, schedule)| (schedule.due(), name));
            let Some((due, name)) = due.min() else { return };
            if due > now {
                self.deadline = Some(due);
                return;
            }
            let name = name.clone();
            self.running.insert(name.clone());
            if let Err(error) = self.spawn(name.clone()) {
                self.on_answer(now, &name, Err(error));
            }
        }
    }

    fn spawn(&self, name: String) -> io::Result<()> {
        let (lookup, sender, waker) = (self.lookup, self.sender.clone(), self.waker.clone());
        let run = move || {
            // Without an answer, the name would never be resolved again.
            let answer = catch_unwind(AssertUnwindSafe(|| lookup(&name)))
                .unwrap_or_else(|_| Err(io::Error::other("the lookup panicked")));
            if sender.send((name, answer)).is_ok() {
                waker.wake();
            }
        };
        let thread = thread::Builder::new().name("gossip-resolver".to_owned());
        thread.spawn(run).map(drop)
    }

    fn publish(&mut self, now: Instant, node: &mut Node, faults: &mut Faults) {
        faults.unresolved = self.seeds.unresolved();
        let seeds = self.seeds.addresses();
        let is_pending = self.schedules.values().any(|one| one.ended.is_none());
        // An unchanged list must not undo seeds that the application has set by command.
        let is_same = |old: &SeedList| {
            old.addresses() == seeds && old.is_resolved() == self.seeds.is_resolved()
        };
        if (seeds.is_empty() && is_pending) || self.published.as_ref().is_some_and(is_same) {
            return;
        }
        // Nor must a changed answer drop the seeds that it has added.
        let mut list = self.seeds.clone();
        if let Some(old) = self.published.as_ref().map(SeedList::addresses) {
            let added = node.seeds().iter().copied();
            let added = added.filter(|seed| !old.contains(seed) || self.added.contains(seed));
            self.added = added.collect();
        }
        for seed in self.added.iter().filter(|seed| !seeds.contains(seed)) {
            list.push(*seed);
        }
        node.handle_seeds(now, &list);
        self.published = Some(self.seeds.clone());
    }
}

/// Validates seeds, and rewrites those that are addresses in the form that the node uses.
pub(crate) fn normalise(
    seeds: &[String],
    addresses: &AddressMap,
) -> Result<Vec<String>, SpawnError> {
    let normalise = |text: &String| match text.parse()? {
        Seed::Address(address) => Ok(addresses.incoming(address).to_string()),
        Seed::Name(name) if Seed::is_srv(&name) && !cfg!(feature = "srv") => {
            Err(SpawnError::SrvUnsupported(name))
        }
        Seed::Name(name) => Ok(name),
    };
    seeds.iter().map(normalise).collect()
}

#[cfg(test)]
mod tests;
