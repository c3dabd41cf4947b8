//! The agent's configuration. Flags override variables, which override the config files, which
//! override the preset.
//!
//! [`Settings`] holds all of it, in the structure of the file: the library's [`ConfigFile`] and the
//! agent's own keys. [`flags`] applies the flags.

mod address;
mod catalog;
mod environment;
mod file;
mod flags;
pub(crate) mod group;
mod host;
pub(crate) mod http;
mod protection;
mod read;
pub(crate) mod ready;
pub(crate) mod rule;
mod sources;
mod start;
mod tls;
pub(crate) mod token;
mod trial;
mod warnings;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

pub(crate) use catalog::tuning_key;
pub(crate) use flags::Flags;
use gossip_mio::gossip_core::{self, Encryption, Key, Name, Preset, Value};
use gossip_mio::{Config, SpawnError, Store, TlsError, TransportKind};
use gossip_net::internal::config_file::value::{choice, path, plain, table};
use gossip_net::internal::config_file::{ConfigFile, Incomplete, ProtocolTable};
use http::Http;
use ready::Ready;
use rule::Rule;
use serde::{Deserialize, Serialize};
pub(crate) use sources::Sources;
use toml::Table;

use crate::base::failure::Failure;
use crate::output::log::Level;
use crate::output::report::Format;
use crate::storage::keys::{self, Consent, KeyFile};
use crate::storage::roster::Roster;
use crate::storage::store;

/// The agent's settings. All keys are optional, but [`start`] demands some choices.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    /// The keys that describe the node. [`Settings::from_table`] reads them separately, because
    /// `flatten` would hide their names from errors.
    #[serde(flatten, skip_deserializing)]
    node: ConfigFile,
    /// The directory for persistent state.
    #[serde(with = "path")]
    state_dir: Option<PathBuf>,
    #[serde(deserialize_with = "plain")]
    in_memory: bool,
    /// The fingerprint of a key that the store last ran with.
    #[serde(deserialize_with = "plain")]
    former_key: Option<String>,
    #[serde(deserialize_with = "plain")]
    dev: bool,
    #[serde(deserialize_with = "table")]
    pub(crate) control: Control,
    #[serde(deserialize_with = "table")]
    pub(crate) http: Http,
    /// Additional readiness conditions.
    #[serde(deserialize_with = "table")]
    pub(crate) ready: Ready,
    #[serde(deserialize_with = "table")]
    log: Log,
    /// The event handlers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) on: Vec<Rule>,
    /// Warnings about the files and variables that the settings were read from.
    #[serde(skip)]
    notes: Vec<String>,
    #[serde(skip)]
    is_named_after_host: bool,
    /// A config file or directory without settings, which may have failed to mount.
    #[serde(skip)]
    empty_source: Option<PathBuf>,
}

/// The control socket.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Control {
    #[serde(deserialize_with = "plain")]
    pub(crate) enabled: bool,
    #[serde(with = "path")]
    pub(crate) socket: Option<PathBuf>,
    /// A Unix group whose members may also use the socket.
    #[serde(deserialize_with = "plain")]
    pub(crate) group: Option<String>,
}

impl Default for Control {
    fn default() -> Self {
        Self {
            enabled: true,
            socket: None,
            group: None,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Log {
    #[serde(deserialize_with = "choice")]
    format: Format,
    #[serde(deserialize_with = "choice")]
    level: Level,
    /// `None` if it is not set, and [`Settings::redacts_log`] decides.
    #[serde(deserialize_with = "plain")]
    redact: Option<bool>,
}

impl Default for Log {
    fn default() -> Self {
        Self {
            format: Format::Text,
            level: Level::default(),
            redact: None,
        }
    }
}

/// Removes file paths and handler commands, which API clients must not see.
fn hide(value: &mut serde_json::Value) {
    const HIDDEN_KEYS: [&str; 5] = ["state_dir", "key_file", "socket", "token_file", "run"];
    match value {
        serde_json::Value::Object(fields) => {
            fields.retain(|name, _| !HIDDEN_KEYS.contains(&name.as_str()));
            fields.values_mut().for_each(hide);
        }
        serde_json::Value::Array(items) => items.iter_mut().for_each(hide),
        _ => {}
    }
}

/// The agent's defaults for a preset. It can restart while its service keeps working, so unlike an
/// embedded node it does not trust refusals.
fn defaults_of(preset: Preset) -> gossip_core::Config {
    let mut config = preset.config();
    config.trust_refusals = false;
    config
}

impl Default for Settings {
    fn default() -> Self {
        let mut node = ConfigFile::default();
        node.protocol = ProtocolTable::of(&defaults_of(Preset::default()));
        Self {
            node,
            state_dir: None,
            in_memory: false,
            former_key: None,
            dev: false,
            control: Control::default(),
            http: Http::default(),
            ready: Ready::default(),
            log: Log::default(),
            on: Vec::new(),
            notes: Vec::new(),
            is_named_after_host: false,
            empty_source: None,
        }
    }
}

impl Settings {
    /// The preset with the `[protocol]` section applied.
    fn tuned_preset(&self) -> gossip_core::Config {
        let mut config = defaults_of(self.node.preset);
        self.node.protocol.apply(&mut config);
        config
    }

    fn encryption_level(&self) -> Encryption {
        self.node.encryption.level.unwrap_or_default()
    }

    /// The settings with implied values spelled out, for printing and comparing them.
    pub(crate) fn effective(&self) -> Self {
        let mut settings = self.clone();
        settings.node.transport = Some(self.node.transport());
        settings.node.encryption.level = Some(self.encryption_level());
        settings.node.cluster.get_or_insert_default();
        settings.log.redact = Some(self.redacts_log());
        settings
    }

    /// Checks the stream limits, and that the HTTP listener leaves the node's TCP port free.
    pub(crate) fn check_transport(&self) -> Result<(), Failure> {
        let invalid = |message| Failure::Usage(format!("invalid [streams]: {message}"));
        self.node.streams.validate().map_err(invalid)?;
        if self.node.transport() != TransportKind::Udp {
            self.http.check_apart_from(self.node.bind)?;
        }
        Ok(())
    }

    /// The node's name. [`Flags::settings`] always sets one.
    pub(crate) fn name(&self) -> Result<&Name, Failure> {
        self.node.name.as_ref().ok_or_else(|| {
            let sentence =
                "the agent has no name: pass --name, or set name = \"…\" in the config file";
            Failure::Usage(sentence.to_owned())
        })
    }

    /// Whether this is a trial on loopback, which may show values in the log and on HTTP.
    pub(crate) fn is_dev(&self) -> bool {
        self.dev
    }

    pub(crate) fn format(&self) -> Format {
        self.log.format
    }

    pub(crate) fn log_level(&self) -> Level {
        self.log.level
    }

    pub(crate) fn redacts_log(&self) -> bool {
        self.log.redact.unwrap_or(!self.is_dev())
    }

    pub(crate) fn attributes(&self) -> &BTreeMap<Key, Value> {
        &self.node.attributes
    }

    pub(crate) fn seeds(&self) -> &[String] {
        &self.node.seeds
    }

    pub(crate) fn key_file(&self) -> Option<&Path> {
        self.node.encryption.key_file.as_deref()
    }

    /// The path of the store, if a state directory is set.
    pub(crate) fn store_file(&self) -> Result<Option<PathBuf>, Failure> {
        let directory = self.state_dir.as_deref();
        directory
            .map(|directory| Ok(store::file(directory, self.name()?)))
            .transpose()
    }

    /// Opens the store, if a state directory is set.
    pub(crate) fn store(&self) -> Result<Option<Store>, Failure> {
        let directory = self.state_dir.as_deref();
        directory
            .map(|directory| store::open(directory, self.name()?))
            .transpose()
    }

    /// Opens the saved list of the previous run's members, if a state directory is set.
    pub(crate) fn roster(&self) -> Result<Option<Roster>, Failure> {
        let name = self.name()?;
        let directory = self.state_dir.as_deref();
        let file = directory.map(|directory| store::roster_file(&store::file(directory, name)));
        Ok(file.map(|file| Roster::open(file, self.tuned_preset().remove_after)))
    }

    /// Builds the node's configuration, and reads the key file if there is one.
    pub(crate) fn config(&self) -> Result<(Config, Option<KeyFile>), Failure> {
        self.name()?;
        let mut node = self.node.clone();
        // A trial's first agent does not wait for a running cluster.
        node.bootstrap |= self.dev && node.seeds.is_empty() && !node.seeds_to_come;
        let mut config = node.into_config().map_err(|missing| {
            Failure::Usage(match missing {
                Incomplete::Tls(key) => format!(
                    "TLS needs a CA, a certificate and a key: add --tls-{key} FILE, or {key} under [tls]"
                ),
                other => other.to_string(),
            })
        })?;
        if config.tls.is_some() && config.transport != TransportKind::Tcp {
            return Err(SpawnError::from(TlsError::NeedsTcp).into());
        }
        let former_key = self.former_key.as_deref().map(keys::parse_fingerprint);
        config.node.former_key = former_key
            .transpose()
            .map_err(|remedy| Failure::Usage(format!("invalid former_key: {remedy}")))?;
        let key_file = self.node.encryption.key_file.as_deref().map(KeyFile::read);
        let key_file = key_file.transpose().map_err(Failure::Usage)?;
        let consent = Consent::new(
            self.node.encryption.accept_key_changes,
            self.encryption_level(),
        );
        let key_file = key_file.map(|file| file.with_consent(consent));
        if let Some(file) = &key_file {
            config.node.keys = file.keyring().keys().to_vec();
        }
        Ok((config, key_file))
    }

    /// Validates the settings like [`Settings::check`], and also the TLS files and who can join.
    pub(crate) fn check_with_files(&self) -> Result<Config, Failure> {
        let config = self.named().check()?;
        tls::check(&config)?;
        self.check_exposure(&config)?;
        Ok(config)
    }

    /// Validates the settings without starting an agent.
    pub(crate) fn check(&self) -> Result<Config, Failure> {
        self.check_transport()?;
        let (config, _) = self.config()?;
        let trial = address::with_placeholders(&config);
        trial.node(trial.bind, [0; 32], SystemTime::now().into())?;
        if let Some(directory) = &self.state_dir
            && directory.exists()
            && !directory.is_dir()
        {
            return Err(Failure::Usage(format!(
                "state_dir {} is not a directory: use a directory, or a path that does not exist yet",
                directory.display()
            )));
        }
        self.http.check()?;
        group::resolve(self.control.group.as_deref())?;
        Ok(config)
    }

    /// The names of the settings that differ, such as `protocol.interval`.
    pub(crate) fn differing(&self, other: &Self) -> Vec<String> {
        let mut names = Vec::new();
        file::differ("", &self.table(), &other.table(), &mut names);
        names
    }

    /// The settings for API clients, without paths and handler commands.
    pub(crate) fn shown(&self) -> serde_json::Value {
        let mut all = serde_json::to_value(self.effective()).unwrap_or_default();
        hide(&mut all);
        // Hidden separately, because an attribute may well be called `key`.
        if let Some(tls) = all.get_mut("tls").and_then(|tls| tls.as_object_mut()) {
            tls.retain(|key, _| key == "name");
        }
        all
    }

    /// All settings as a TOML table.
    fn table(&self) -> Table {
        // Tests ensure that every setting can be serialised.
        Table::try_from(self.effective()).unwrap_or_default()
    }
}
