//! Tries settings out before an agent starts with them.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;

use gossip_mio::SpawnError;
use gossip_mio::gossip_core::Name;
use gossip_net::internal::config_file::TlsTable;

use super::warnings::PATH_KEYS;
use super::{Settings, address};
use crate::base::failure::Failure;
use crate::platform::files;

impl Settings {
    /// The settings with a placeholder for a missing name, which each host supplies.
    pub(super) fn named(&self) -> Self {
        let mut settings = self.clone();
        settings.node.name = settings.node.name.or(Name::new("node").ok());
        settings
    }

    /// Builds a node from the settings without reading any file.
    fn try_node(&self) -> Result<(), SpawnError> {
        let mut settings = self.named();
        settings.node.encryption.key_file = None;
        settings.node.tls = TlsTable::default();
        // Only a missing name, the key file and TLS can fail here.
        let Ok((config, _)) = settings.config() else {
            return Ok(());
        };
        let trial = address::with_placeholders(&config);
        trial
            .node(trial.bind, [0; 32], SystemTime::now().into())
            .map(drop)
    }

    /// Fails with the file and line of a value that is out of range. Other faults are left to
    /// [`Settings::check`].
    pub(super) fn check_ranges(&self, origins: &BTreeMap<String, String>) -> Result<(), Failure> {
        if origins.is_empty() {
            return Ok(());
        }
        let (key, message) = match (self.node.streams.validate(), self.try_node()) {
            (Err(error), _) => {
                let mut key = format!("streams.{}", error.field);
                // The default of the total is out of range only because of the limit per queue.
                if !origins.contains_key(&key) && error.field == "max_total_queue_bytes" {
                    "streams.max_queue_bytes".clone_into(&mut key);
                }
                (key, format!("invalid [streams]: {error}"))
            }
            (_, Err(SpawnError::Config(error))) => match origins.contains_key(error.field) {
                true => (error.field.to_owned(), error.to_string()),
                false => (format!("protocol.{}", error.field), error.to_string()),
            },
            _ => return Ok(()),
        };
        match origins.get(&key) {
            Some(place) => Err(Failure::Usage(format!("{place}: {message}"))),
            None => Ok(()),
        }
    }

    /// Checks whether an agent could start, as far as that is possible without side effects.
    pub(super) fn rehearse(&self) -> Result<(), Failure> {
        // A pipe can be read only once, and the agent needs its contents.
        let is_pipe = |(key, path): &(String, String)| {
            let path = Path::new(path);
            let is_read = PATH_KEYS.contains(&key.as_str()) && key != "control.socket";
            is_read && path.exists() && !path.is_file() && !path.is_dir()
        };
        match self.texts().iter().any(is_pipe) {
            true => self.check_transport().and(Ok(self.try_node()?))?,
            false => drop(self.named().check()?),
        }
        // The agent creates the state directory, but not the socket's.
        let state = self.state_dir.as_deref().and_then(|directory| {
            let mut existing = directory.ancestors().map(or_current);
            existing.find(|ancestor| ancestor.exists())
        });
        let socket = self.control.socket.as_deref().and_then(Path::parent);
        let socket = socket.filter(|_| self.control.enabled).map(or_current);
        for directory in state.into_iter().chain(socket) {
            if !files::is_writable_dir(directory) {
                return Err(Failure::Usage(format!(
                    "{} is not a writable directory: create it, or use another path",
                    directory.display()
                )));
            }
        }
        Ok(())
    }
}

/// The parent of a relative path with one component is empty.
fn or_current(directory: &Path) -> &Path {
    match directory.as_os_str().is_empty() {
        true => Path::new("."),
        false => directory,
    }
}
