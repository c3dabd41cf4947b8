//! The roster: the members of the cluster when this agent last ran.
//!
//! After an outage of the whole cluster, no peer can report which members have not returned. An
//! agent with a store therefore keeps the member list in a file beside it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, mem, thread};

use gossip_mio::Handle;
use gossip_mio::gossip_core::{Member, Name, NodeId, Status, UnixTime};
use serde::{Deserialize, Serialize};

use crate::base::{durable, text};

/// The maximum size of the file, in bytes. It holds over 100,000 members with the longest names.
const MAX_ROSTER_BYTES: usize = 64 << 20;

/// The delay before a failed write is repeated.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(1);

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
    /// Locked during a write, and `None` once the roster is closed.
    file: Mutex<Option<PathBuf>>,
    had_peers: bool,
    begun: Instant,
    /// How long members that have not returned are reported as missing.
    timeout: Duration,
    /// Never locked during file I/O, because the event loop and the probes need it.
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The hash of the member table at the last update.
    hash: u128,
    /// The contents of the file.
    written: Vec<Entry>,
    /// What the file should contain: the present and the missing members.
    entries: Vec<Entry>,
    missing: Vec<Entry>,
}

impl Roster {
    /// Reads the file, if it exists. Every member in it is missing until it is seen again.
    pub(crate) fn open(file: PathBuf, timeout: Duration) -> Self {
        // The agent can run without the roster, so an unreadable file counts as empty.
        let text = text::read(&file, MAX_ROSTER_BYTES).unwrap_or_default();
        let written: Vec<Entry> = serde_json::from_str(&text).unwrap_or_default();
        let state = State {
            missing: written.clone(),
            entries: written.clone(),
            written,
            ..State::default()
        };
        Self {
            had_peers: file.exists(),
            file: Mutex::new(Some(file)),
            changed: Condvar::new(),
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

    /// Updates the roster from the member table. [`Roster::keep_saved`] writes the result.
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
            self.changed.notify_one();
        }
    }

    /// Saves every change until the roster is closed. It needs a thread of its own.
    pub(crate) fn keep_saved(&self) {
        loop {
            let is_saved = |state: &mut State| state.entries == state.written;
            drop(self.changed.wait_while(self.state(), is_saved));
            let saved = self.file().as_deref().map(|file| self.save(file));
            match saved {
                None => return,
                Some(Ok(())) => {}
                // The store reports a failing disk.
                Some(Err(_)) => thread::sleep(SAVE_RETRY_DELAY),
            }
        }
    }

    /// Saves the last change. Nothing writes the file afterwards, so it can be removed.
    pub(crate) fn close(&self) {
        let mut file = self.file();
        if let Some(file) = file.take() {
            let _ = self.save(&file);
        }
    }

    fn file(&self) -> MutexGuard<'_, Option<PathBuf>> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the file if it is out of date.
    fn save(&self, file: &Path) -> io::Result<()> {
        let state = self.state();
        if state.entries == state.written {
            return Ok(());
        }
        let entries = state.entries.clone();
        drop(state);
        durable::replace(file, &serde_json::to_vec(&entries)?)?;
        self.state().written = entries;
        Ok(())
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
