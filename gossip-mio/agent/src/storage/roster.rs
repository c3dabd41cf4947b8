//! The roster: the members of the cluster when this agent last ran.
//!
//! After an outage of the whole cluster, no peer can report which members have not returned. An
//! agent with a store therefore keeps the member list in a file beside it.

use std::mem;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use gossip_mio::Handle;
use gossip_mio::gossip_core::{Member, Name, NodeId, Status, UnixTime};
use serde::{Deserialize, Serialize};

use super::saved_file::SavedFile;

/// A member as recorded in the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) name: Name,
    pub(crate) address: SocketAddr,
    /// When the member joined, which tells one run of its process from the next.
    up_since_ms: Option<UnixTime>,
    /// Whether the member had left. It is then not expected back, but a key change concerns it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_left: bool,
}

impl Entry {
    fn of(member: &Member<'_>) -> Self {
        Self {
            name: member.name(),
            address: member.address(),
            up_since_ms: member.up_since(),
            has_left: member.status() == Status::Left,
        }
    }
}

/// The recorded members, and which of them have not returned.
#[derive(Debug)]
pub(crate) struct Roster {
    pub(crate) file: SavedFile,
    had_peers: bool,
    begun: Instant,
    /// How long members that have not returned are reported as missing.
    timeout: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The hash of the member table at the last update.
    hash: u128,
    /// What the file should contain: the present and the missing members.
    entries: Vec<Entry>,
    missing: Vec<Entry>,
}

impl Roster {
    /// Reads the file, if it exists. Every member in it is missing until it is seen again.
    pub(crate) fn open(file: PathBuf, timeout: Duration) -> Self {
        let (file, entries): (_, Vec<Entry>) = SavedFile::open(file);
        let state = State {
            missing: entries.clone(),
            entries,
            ..State::default()
        };
        Self {
            had_peers: file.exists(),
            file,
            begun: Instant::now(),
            timeout,
            state: Mutex::new(state),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether any earlier run has met a member. The first one creates the file, which stays when
    /// the cluster is scaled down to this node.
    pub(crate) const fn had_peers(&self) -> bool {
        self.had_peers
    }

    /// The members of the previous run that have not been seen since this agent started.
    pub(crate) fn missing(&self) -> Vec<Entry> {
        let state = self.state();
        state
            .missing
            .iter()
            .filter(|one| !one.has_left)
            .cloned()
            .collect()
    }

    /// The members that had left in the previous run, and have not been seen since.
    pub(crate) fn left(&self) -> Vec<Name> {
        let state = self.state();
        let left = state.missing.iter().filter(|one| one.has_left);
        left.map(|one| one.name.clone()).collect()
    }

    /// Stops expecting a member. Returns whether it was missing.
    pub(crate) fn forget(&self, id: NodeId) -> bool {
        let mut state = self.state();
        let before = state.missing.len();
        state.missing.retain(|one| NodeId::of(&one.name) != id);
        let has_changed = state.missing.len() < before;
        if has_changed {
            // Forces the next update.
            state.hash = 0;
        }
        has_changed
    }

    /// Updates the roster from the member table. [`SavedFile::keep_saved`] writes the result.
    pub(crate) fn check(&self, handle: &Handle) {
        let mut state = self.state();
        let is_late = !state.missing.is_empty() && self.begun.elapsed() > self.timeout;
        if is_late {
            state.missing.clear();
        }
        let others = handle.read(|node| {
            let hash = node.table_hash();
            let has_changed = mem::replace(&mut state.hash, hash) != hash;
            let others = node.members().filter(|one| one.id() != node.id());
            let seen = others.map(|one| Entry::of(&one));
            (has_changed || is_late).then(|| seen.collect::<Vec<_>>())
        });
        if let Some(others) = others {
            state.update(&others);
            // The file's existence records that a run has met a member.
            if !state.entries.is_empty() || self.file.exists() {
                self.file.set(serde_json::to_string(&state.entries).ok());
            }
        }
    }
}

impl State {
    /// Applies the current member list, which excludes this node.
    fn update(&mut self, others: &[Entry]) {
        // A member that kept running has the full list: any member not on it was removed.
        let kept_running =
            |one: &Entry| !one.has_left && one.up_since_ms.is_some() && self.missing.contains(one);
        if others.iter().any(kept_running) {
            self.missing.clear();
        }
        let is_back = |name: &Name| others.iter().any(|one| one.name == *name);
        self.missing.retain(|one| !is_back(&one.name));
        self.entries = others.iter().chain(&self.missing).cloned().collect();
        self.entries.sort_by(|a, b| a.name.cmp(&b.name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A member that joined at this time.
    fn entry(name: &str, joined: u64) -> Entry {
        Entry {
            name: Name::new(name).unwrap(),
            address: ([10, 0, 0, 1], 7946).into(),
            up_since_ms: Some(UnixTime::from_millis(joined)),
            has_left: false,
        }
    }

    #[test]
    fn absent_members_are_missing_unless_a_peer_kept_running() {
        let before = ["b", "c", "d"].map(|name| entry(name, 1));
        let missing = |others: &[Entry]| {
            let mut state = State {
                missing: before.to_vec(),
                ..State::default()
            };
            state.update(others);
            let name = |one: &Entry| one.name.to_string();
            let entries = state.entries.iter().map(name).collect::<String>();
            (state.missing.iter().map(name).collect(), entries)
        };
        let expected = |missing: &str, entries: &str| (missing.to_owned(), entries.to_owned());
        assert_eq!(missing(&[]), expected("bcd", "bcd"));
        let started = entry("c", 2);
        assert_eq!(
            missing(std::slice::from_ref(&started)),
            expected("bd", "bcd")
        );
        let left = Entry {
            has_left: true,
            ..entry("d", 2)
        };
        assert_eq!(missing(&[started.clone(), left]), expected("b", "bcd"));
        let down = entry("b", 1);
        assert_eq!(
            missing(&[started, down]),
            expected("", "bc"),
            "c knows of b"
        );
        let still_running = entry("b", 1);
        assert_eq!(
            missing(&[still_running]),
            expected("", "b"),
            "the others were removed"
        );
    }
}
