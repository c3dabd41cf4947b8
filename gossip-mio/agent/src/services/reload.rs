//! Reloads the config file of a running agent.

use std::fmt::{self, Display, Formatter};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use gossip_mio::Handle;
use gossip_mio::gossip_core::{Admission, Command, Key, Value};
use gossip_net::MemberFilter;

use crate::base::failure::Failure;
use crate::output::log;
use crate::output::report::print_diagnostic;
use crate::services::handlers::Handlers;
use crate::settings::ready::Ready;
use crate::settings::token::TokenFile;
use crate::settings::{Flags, Settings};
use crate::storage::keys::KeyFile;

/// The current settings of a running agent, and the components that a reload updates.
#[derive(Debug)]
pub(crate) struct Reload {
    flags: Flags,
    handle: Handle,
    keys: Option<Arc<KeyFile>>,
    token: Option<Arc<TokenFile>>,
    /// Locked only to copy or replace the pointer, so that no request waits for a file.
    used: Mutex<Arc<Settings>>,
    /// Held during a reload.
    reloading: Mutex<()>,
    warnings: Mutex<Warnings>,
    handlers: Arc<Handlers>,
}

/// Why a reload failed.
#[derive(Debug)]
pub(crate) struct ReloadError {
    pub(crate) problem: String,
    /// `None` for the diagnostic of a file, which quotes arbitrary text and so stays whole.
    pub(crate) remedy: Option<String>,
}

impl From<Failure> for ReloadError {
    fn from(failure: Failure) -> Self {
        Self {
            problem: failure.to_string(),
            remedy: None,
        }
    }
}

impl Display for ReloadError {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.remedy {
            Some(remedy) => write!(f, "{}: {remedy}", self.problem),
            None => f.write_str(&self.problem),
        }
    }
}

/// The warnings about the settings, as of the last time that they were read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Warnings {
    pub(crate) all: Vec<String>,
    /// For API clients, which must not see paths or handler commands.
    pub(crate) public: Vec<String>,
}

impl Warnings {
    fn of(settings: &Settings) -> Self {
        let (all, mut public) = (settings.warnings(), settings.public_warnings());
        if let hidden @ 1.. = all.len().saturating_sub(public.len()) {
            public.push(format!(
                "warnings about config files, variables or handlers: {hidden}; see the agent's log, or run gossip config check"
            ));
        }
        Self { all, public }
    }
}

impl Reload {
    pub(crate) fn new(
        flags: Flags,
        used: Settings,
        handle: Handle,
        keys: Option<Arc<KeyFile>>,
        token: Option<Arc<TokenFile>>,
        socket: Option<PathBuf>,
    ) -> Self {
        let handlers = Arc::new(Handlers::new(&used.on, socket));
        handlers.watch_map(&handle);
        handlers.check_own_attributes(&handle);
        let warnings = Mutex::new(Warnings::of(&used));
        let used = Mutex::new(Arc::new(used));
        Self {
            warnings,
            handlers,
            flags,
            handle,
            keys,
            token,
            used,
            reloading: Mutex::new(()),
        }
    }

    /// Whether there is anything to reload: a config file or TLS files.
    fn has_file(&self) -> bool {
        self.flags.has_files()
    }

    /// The event handlers.
    pub(crate) fn handlers(&self) -> &Arc<Handlers> {
        &self.handlers
    }

    fn used(&self) -> Arc<Settings> {
        Arc::clone(&self.used.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn warnings(&self) -> Warnings {
        let warnings = self.warnings.lock();
        warnings.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The configured seeds.
    pub(crate) fn seeds(&self) -> Vec<String> {
        self.used().seeds().to_vec()
    }

    /// The settings, without paths and handler commands.
    pub(crate) fn shown(&self) -> serde_json::Value {
        self.used().shown()
    }

    /// Whether the log omits application data.
    pub(crate) fn redacts_log(&self) -> bool {
        self.used().redacts_log()
    }

    /// The additional readiness conditions.
    pub(crate) fn ready(&self) -> Ready {
        self.used().ready
    }

    /// Reloads the file and applies it. Returns the names of the changed settings. If any of them
    /// cannot change at runtime, the whole reload is rejected.
    pub(crate) fn reload(&self) -> Result<Vec<String>, ReloadError> {
        // First, so that no other fault delays a revocation.
        let has_new_token = self.token.as_ref().is_some_and(|token| token.refresh());
        if !self.has_file() {
            return Err(ReloadError {
                problem: "this agent has no config file to reload".to_owned(),
                remedy: Some("start it with --config FILE or --config-dir DIR".to_owned()),
            });
        }
        let _exclusive = self
            .reloading
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let used = self.used();
        let new = self.flags.settings()?;
        let warnings = Warnings::of(&new);
        for warning in &warnings.all {
            print_diagnostic("warning", warning);
        }
        let admit = new.check()?.node.admit;
        new.check_admission_kept(&used)?;
        let mut changed = used.differing(&new);
        // A reload can replace the key file, but cannot turn encryption on or off.
        let stays_encrypted = self.keys.is_some() && new.key_file().is_some();
        let is_fixed =
            |field: &&String| !is_reloadable(field) || (*field == KEY_FILE && !stays_encrypted);
        let fixed: Vec<_> = changed
            .iter()
            .filter(is_fixed)
            .map(String::as_str)
            .collect();
        if !fixed.is_empty() {
            return Err(ReloadError {
                problem: format!(
                    "nothing was reloaded because a running agent cannot change {}",
                    fixed.join(", ")
                ),
                remedy: Some("restart it, or revert the change".to_owned()),
            });
        }
        let has_new_list = changed.iter().any(|field| field.starts_with("admit."));
        if has_new_list && !self.admits_anyone(&admit) {
            return Err(ReloadError {
                problem: "nothing was reloaded because the list under [admit] excludes this agent and every live member".to_owned(),
                remedy: Some("list every member by its exact name, or by a range with its address".to_owned()),
            });
        }
        if let Some(tls) = self.handle.tls() {
            let unusable = |error| Failure::Usage(format!("nothing was reloaded: {error}"));
            if tls.reload().map_err(unusable)? {
                changed.push("tls".to_owned());
            }
        }
        let attributes = changes(&used, &new);
        if !attributes.is_empty() {
            let changes = attributes;
            self.handle
                .command(Command::SetMany { changes })
                .map_err(Failure::from)?;
        }
        if changed.iter().any(|field| field == "seeds") {
            self.handle.set_seeds(new.seeds()).map_err(Failure::from)?;
        }
        if let (Some(keys), Some(path)) = (&self.keys, new.key_file()) {
            let has_new_keys = keys.move_to(path, &self.handle).map_err(Failure::Runtime)?;
            changed.extend(has_new_keys.then(|| "keys".to_owned()));
        }
        if has_new_list {
            self.handle.set_admission(admit).map_err(Failure::from)?;
        }
        changed.extend(has_new_token.then(|| "token".to_owned()));
        self.handlers.replace(&new.on);
        self.handlers.watch_map(&self.handle);
        self.handlers.activate_rules();
        self.handlers.check_own_attributes(&self.handle);
        log::set_level(new.log_level());
        *self.warnings.lock().unwrap_or_else(PoisonError::into_inner) = warnings;
        *self.used.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(new);
        Ok(changed)
    }

    /// Whether a list admits this agent or a live member. A mistyped one would empty every pool.
    fn admits_anyone(&self, admit: &Admission) -> bool {
        let up = MemberFilter::up();
        self.handle.read(|node| {
            let mut live = (node.members()).filter(|it| it.id() == node.id() || up.matches(it));
            live.any(|it| admit.admits_name(&it.name()) && admit.admits_address(it.address()))
        })
    }
}

const KEY_FILE: &str = "encryption.key_file";

/// Whether a running agent can change this setting, such as `ready.members`.
pub(crate) fn is_reloadable(field: &str) -> bool {
    let section = field.split('.').next();
    matches!(field, KEY_FILE | "former_key" | "log.level" | "log.redact")
        || matches!(
            section,
            Some("seeds" | "admit" | "attributes" | "ready" | "on")
        )
}

/// The attribute changes between two versions of the file. Other attributes are unaffected.
fn changes(old: &Settings, new: &Settings) -> Vec<(Key, Option<Value>)> {
    let (old, new) = (old.attributes(), new.attributes());
    let set = new
        .iter()
        .filter(|(key, value)| old.get(key) != Some(value));
    let unset = old.keys().filter(|key| !new.contains_key(key));
    let set = set.map(|(key, value)| (key.clone(), Some(value.clone())));
    set.chain(unset.map(|key| (key.clone(), None))).collect()
}
