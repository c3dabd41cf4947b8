//! Stores in the state directory that no agent uses.
//!
//! A store is named after its node. An agent whose name changes, such as in a recreated container,
//! would therefore start with an empty store beside its old one.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use gossip_mio::gossip_core::Name;

use super::store::{self, STORE_SUFFIX};

/// What to do about an unused store.
pub(crate) const REMEDY: &str = "if this agent's name has changed, restart it with the old one as --name, or copy the map with gossip store export; remove an obsolete store with gossip store reset";

/// The maximum number of stores that the warning names.
const MAX_NAMED_STORES: usize = 10;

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
            .filter(|(file, _)| is_unlocked(file))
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

    /// The error for an agent that is named after its host, and has no store under that name.
    pub(crate) fn refusal(&self, host: &Name) -> Option<String> {
        let shown = self.listed()?;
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

fn is_unlocked(file: &Path) -> bool {
    fs::File::open(file).is_ok_and(|file| file.try_lock_shared().is_ok())
}
