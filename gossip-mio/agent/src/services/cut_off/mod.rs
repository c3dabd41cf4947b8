//! Keeps an agent that may be cut off from emptying a consumer's mirror or pool.
//!
//! Readiness leaves three gaps. An agent with `bootstrap` is ready alone, as is one without seeds
//! that no member has called, and a ready agent stays ready.
//!
//! This module connects the decisions of [`judge`] to the node, the disk and the log.

mod datacenters;
#[cfg(test)]
mod histories;
mod judge;
mod losses;
#[cfg(test)]
mod outages;

use std::fmt::{self, Debug, Formatter};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{Command, MemberSnapshot, Name, NodeId};
use gossip_mio::{Config, Handle};
use gossip_net::MemberFilter;

pub(crate) use self::judge::Doubt;
use self::judge::{Facts, Judge, Saved};
pub(crate) use self::losses::Filter;
use super::seeds::receives_at;
use crate::output::report::print_diagnostic;
use crate::storage::roster::Roster;
use crate::storage::saved_file::SavedFile;

/// How long `mark-synced` waits for the disk. It takes effect even if the disk has stalled.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The consumer that was affected last. Its cause is tested again whenever the notice is read.
enum Affected {
    /// It was refused, because the agent has met no member.
    Unmet,
    /// Its list, which this filter selects, has failed open.
    Lost(Arc<Filter>),
}

struct State {
    judge: Judge,
    missing_members: usize,
    affected: Option<Affected>,
}

/// The safeguard that mirrors, watches, rules and discovery share. It takes the node's lock.
pub(crate) struct CutOff {
    handle: Handle,
    bootstraps: bool,
    state: Mutex<State>,
    file: OnceLock<SavedFile>,
}

impl Debug for CutOff {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("CutOff").finish_non_exhaustive()
    }
}

impl CutOff {
    pub(crate) fn new(handle: Handle, config: &Config) -> Self {
        Self {
            handle,
            bootstraps: config.node.bootstrap,
            state: Mutex::new(State {
                judge: Judge::new(Instant::now(), &config.node),
                missing_members: 0,
                affected: None,
            }),
            file: OnceLock::new(),
        }
    }

    /// Takes the earlier runs into account. Call this before the agent accepts writes, which would
    /// pass for stored keys.
    pub(crate) fn restore(&self, roster: &Roster, path: PathBuf, is_store_new: bool) {
        let (file, saved) = SavedFile::open(path);
        // A confirmation applies to the map that the operator saw, not to an empty replacement.
        let saved = if is_store_new {
            Saved::default()
        } else {
            saved
        };
        let has_keys = self.handle.read(|node| node.metrics().map_keys > 0);
        // The store of an agent that has never met a member holds only its own writes.
        let has_stored_map = has_keys && roster.had_peers();
        self.state().judge.restore(saved, has_stored_map);
        self.file.get_or_init(|| file);
        self.set_missing(roster.missing().len());
    }

    /// The file that carries a confirmation or a loss to the next run, if the agent has a store.
    pub(crate) fn file(&self) -> Option<&SavedFile> {
        self.file.get()
    }

    /// Why a watch of the map must not start yet. One that has started never pauses.
    pub(crate) fn withholds_map(&self) -> Option<Doubt> {
        self.decide(Judge::map)
    }

    /// Why the member state that the agent has must not be declared complete.
    pub(crate) fn withholds_member_state(&self) -> Option<Doubt> {
        self.decide(Judge::member_state)
    }

    /// The list to publish, sorted by name. `live` are the live members that match the filter, read
    /// just before.
    pub(crate) fn members(
        &self,
        filter: &Arc<Filter>,
        live: Vec<MemberSnapshot>,
    ) -> Result<Vec<MemberSnapshot>, Doubt> {
        let (state, facts) = self.observe();
        let list = state.judge.members(&facts, &**filter, live);
        match &list {
            Ok(list) if list.has_failed_open => report(state, Affected::Lost(Arc::clone(filter))),
            Err(Doubt::Unmet) => report(state, Affected::Unmet),
            Ok(_) | Err(_) => {}
        }
        list.map(|list| list.members)
    }

    /// Stops reporting a list whose rule has been changed or removed.
    pub(crate) fn on_list_dropped(&self, filter: &Arc<Filter>) {
        let is_dropped = |it: &mut _| matches!(it, Affected::Lost(it) if Arc::ptr_eq(it, filter));
        self.state().affected.take_if(is_dropped);
    }

    /// Whether a new watch of the map would wait for a peer although the agent answers reads.
    pub(crate) fn is_map_withheld(&self) -> bool {
        let (state, facts) = self.observe();
        match state.judge.map(&facts) {
            Some(Doubt::Unmet) => true,
            Some(Doubt::Unready) => facts.has_cluster_map,
            _ => false,
        }
    }

    /// Why a consumer does not get the agent's plain view, if that may need an operator.
    pub(crate) fn notice(&self) -> Option<Doubt> {
        let (mut state, _) = self.observe();
        let is_current = match state.affected.as_ref()? {
            Affected::Unmet => state.judge.is_unmet(),
            Affected::Lost(filter) => {
                let is_open = state.judge.would_fail_open(&**filter);
                is_open && !self.has_live_member(&**filter)
            }
        };
        if !is_current {
            state.affected = None;
        }
        state.affected.as_ref().map(Affected::doubt)
    }

    /// Samples the node, so that the decisions do not depend on how often consumers ask.
    pub(crate) fn tick(&self) {
        self.notice();
        if let Some(file) = self.file() {
            // The lock keeps the contents of concurrent calls in order.
            let state = self.state();
            let saved = state.judge.to_save();
            file.set(saved.and_then(|it| serde_json::to_string(&it).ok()));
        }
    }

    /// Sets the number of members of the previous run that have not returned.
    pub(crate) fn set_missing(&self, members: usize) {
        self.state().missing_members = members;
    }

    /// Accepts the agent's view until it meets a member, also across restarts.
    pub(crate) fn confirm(&self) {
        self.observe().0.judge.confirm();
        self.tick();
        if let Some(file) = self.file() {
            file.wait_saved(SAVE_TIMEOUT);
        }
    }

    /// The members that a list may keep although they are down, or removed from the member table.
    pub(crate) fn lost(&self) -> Vec<Name> {
        self.observe().0.judge.losses.down().cloned().collect()
    }

    /// Drops a member from all lists. Returns whether one could have kept it.
    pub(crate) fn forget(&self, id: NodeId) -> bool {
        self.state().judge.losses.forget(id)
    }

    fn decide(&self, test: impl FnOnce(&Judge, &Facts) -> Option<Doubt>) -> Option<Doubt> {
        let (state, facts) = self.observe();
        let doubt = test(&state.judge, &facts)?;
        if doubt == Doubt::Unmet {
            report(state, Affected::Unmet);
        }
        Some(doubt)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn observe(&self) -> (MutexGuard<'_, State>, Facts) {
        let mut state = self.state();
        let mut facts = (self.handle).read(|node| state.judge.sample(Instant::now(), node));
        // Seeds are read second, so that they include the names whose lookup made the node ready.
        // Without `bootstrap`, readiness itself waits for them.
        let awaits_seeds = self.bootstraps && state.judge.is_searching() && self.has_other_seeds();
        facts.expects_peers = state.missing_members > 0 || awaits_seeds;
        if state.judge.handle_facts(&facts) {
            // This fails only if the node has stopped.
            let _ = self.handle.command(Command::MarkSynced);
        }
        (state, facts)
    }

    fn has_live_member(&self, filter: &Filter) -> bool {
        let up = MemberFilter::up();
        let live: Vec<_> = self.handle.read(|node| {
            let live = node.members().filter(|one| up.matches(one));
            live.map(|one| one.snapshot()).collect()
        });
        live.iter().any(filter)
    }

    /// Whether the node has seeds besides itself.
    fn has_other_seeds(&self) -> bool {
        let (seeds, own) = self.handle.read(|node| {
            let own = node.member(node.id()).map(|own| own.address());
            (node.seeds().to_vec(), own)
        });
        let local = self.handle.local_addr();
        let is_other = |seed| Some(seed) != own && !receives_at(local, seed);
        seeds.into_iter().any(is_other) || !self.handle.faults().unresolved.is_empty()
    }
}

impl Affected {
    const fn doubt(&self) -> Doubt {
        match self {
            Self::Unmet => Doubt::Unmet,
            Self::Lost(_) => Doubt::Lost,
        }
    }
}

/// Records an affected consumer, and logs a cause that is new.
fn report(mut state: MutexGuard<'_, State>, affected: Affected) {
    let doubt = affected.doubt();
    let before = state.affected.replace(affected);
    drop(state);
    if before.as_ref().map(Affected::doubt) != Some(doubt) {
        print_diagnostic("warning", &doubt.to_string());
    }
}
