//! Stores in the state directory that have data, but that no agent uses.
//!
//! A store is named after its node. An agent whose name changes, such as in a recreated container,
//! would therefore start with an empty store beside its old one. If it gets an earlier name back,
//! it would start with an outdated store.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use gossip_mio::gossip_core::{Name, StoreSummary};

use super::store::{self, STORE_SUFFIX};

/// What to do about an unused store.
pub(crate) const REMEDY: &str = "if this agent's name has changed, restart it with the old one as --name, or copy the map with gossip store export; remove an obsolete store with gossip store reset";

/// The maximum number of stores that the warning names.
const MAX_NAMED_STORES: usize = 10;

/// A file of this length counts as having data, because reading it would delay the start. An empty
/// store is much shorter.
const LARGE_STORE_BYTES: u64 = 16 << 20;

/// The lowest port that Linux, macOS and Windows pick for a socket that is bound to port 0.
const MIN_EPHEMERAL_PORT: u16 = 32_768;

/// The stores that have been unused since this agent started, with their modification times.
#[derive(Debug, Default)]
pub(crate) struct UnusedStores(Mutex<Vec<(PathBuf, SystemTime)>>);

impl UnusedStores {
    /// Looks beside this agent's store. Other running agents may share the directory.
    pub(crate) fn beside(own: &Path) -> Self {
        let entries = fs::read_dir(own.with_file_name(".")).into_iter().flatten();
        let mut found: Vec<_> = entries
            .filter_map(|entry| Some(entry.ok()?.path()))
            .filter(|file| file.file_name() != own.file_name())
            .filter(|file| file.to_string_lossy().ends_with(STORE_SUFFIX))
            .filter_map(|file| modified(&file).map(|time| (file, time)))
            .filter(|(file, _)| store::has_no_writer(file) && may_have_data(file))
            .collect();
        found.sort();
        Self(Mutex::new(found))
    }

    fn stores(&self) -> MutexGuard<'_, Vec<(PathBuf, SystemTime)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The sorted file names. This never waits for the disk.
    pub(crate) fn names(&self) -> Vec<String> {
        let stores = self.stores();
        let names = stores.iter().filter_map(|(file, _)| file.file_name());
        names.map(|name| name.display().to_string()).collect()
    }

    /// The file names for a message. `None` if there are none.
    fn listed(&self) -> Option<String> {
        let names = self.names();
        let shown = names.chunks(MAX_NAMED_STORES).next()?.join(", ");
        Some(match names.len().saturating_sub(MAX_NAMED_STORES) {
            0 => shown,
            more => format!("{shown} and {more} more"),
        })
    }

    /// The warning for an agent that has just created its store.
    pub(crate) fn warning(&self) -> Option<String> {
        let shown = self.listed()?;
        Some(format!(
            "created an empty store beside {shown}, which no agent uses: {REMEDY}"
        ))
    }

    /// The error for an agent that is named after its host, if its store `own` is missing or
    /// outdated.
    pub(crate) fn refusal(&self, host: &Name, own: &Path) -> Option<String> {
        let shown = self.listed()?;
        if own.exists() {
            // Opening the store reports an error better.
            if let Some(summary) = store::summary(own).ok()? {
                return self.outdated_refusal(host, &summary);
            }
        }
        let old = match self.names().as_slice() {
            [only] => store::owner(only),
            _ => None,
        };
        let old = match old {
            Some(name) => store::shell_word(&name),
            None => "NAME, as gossip store check FILE prints it,".to_owned(),
        };
        let new = store::shell_word(host.as_str());
        Some(format!(
            "the state directory has {shown}, but no store for the host name {host}: pass --name {old} to keep the data, or --name {new} to start without it"
        ))
    }

    fn outdated_refusal(&self, host: &Name, own: &StoreSummary) -> Option<String> {
        let stores = self.stores().clone();
        let others = stores
            .iter()
            .filter_map(|(file, _)| store::summary(file).ok()?);
        let newest = others
            .filter(|other| is_successor(other, own))
            .max_by_key(|other| other.written_at)?;
        let (newer, older) = (
            store::shell_word(&newest.name),
            store::shell_word(host.as_str()),
        );
        Some(format!(
            "the store for the host name {host} is older than that of {newer} beside it: pass --name {newer} to keep the newer data, or --name {older} to start with the older"
        ))
    }

    /// Drops the stores that were removed or written to. Testing their locks again could make
    /// `gossip store` fail.
    pub(crate) fn refresh(&self) {
        let mut stores = self.stores().clone();
        stores.retain(|(file, time)| modified(file) == Some(*time));
        *self.stores() = stores;
    }
}

/// `None` unless the file is regular and has contents. A new store is empty until it is locked.
fn modified(file: &Path) -> Option<SystemTime> {
    let found = fs::metadata(file).ok();
    let found = found.filter(|found| found.is_file() && found.len() > 0);
    found?.modified().ok()
}

/// A store that cannot be read may have data too.
fn may_have_data(file: &Path) -> bool {
    if fs::metadata(file).is_ok_and(|found| found.len() >= LARGE_STORE_BYTES) {
        return true;
    }
    match store::summary(file) {
        Ok(summary) => summary.is_some_and(|summary| summary.has_data),
        Err(_) => true,
    }
}

/// Whether `other` has taken the place of `own`. A second agent in the same directory has another
/// port or cluster name, and its store is newer whenever it was stopped later.
fn is_successor(other: &StoreSummary, own: &StoreSummary) -> bool {
    let fixed_port = |summary: &StoreSummary| {
        let port = summary.address.map(|address| address.port());
        port.filter(|port| *port < MIN_EPHEMERAL_PORT)
    };
    let is_same_agent = other.cluster == own.cluster && fixed_port(other) == fixed_port(own);
    is_same_agent && other.has_data && other.written_at > own.written_at
}
