//! The agent's configuration. Flags override variables, which override the config files, which
//! override the preset.
//!
//! [`Settings`] holds all of it, in the structure of the file. [`flags`] applies the flags.

mod address;
mod catalog;
mod environment;
mod file;
mod flags;
pub(crate) mod group;
mod host;
pub(crate) mod http;
mod protection;
pub(crate) mod ready;
pub(crate) mod rule;
mod sources;
mod start;
mod tls;
pub(crate) mod token;
mod trial;
mod warnings;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::path::PathBuf;
use std::time::SystemTime;

use gossip_mio::gossip_core::{
    self, AddressRange, Encryption, Key, Name, Preset, ProtocolTable, Value,
};
use gossip_mio::{Config, Store, StreamLimits, TransportKind};
use serde::{Deserialize, Serialize};
use toml::Table;

use crate::base::failure::Failure;
use crate::base::parse;
use crate::base::text;
use crate::output::log::Level;
use crate::output::report::Format;
use crate::storage::keys::{Consent, KeyFile};
use crate::storage::roster::Roster;
use crate::storage::store;
use address::Advertise;
use http::Http;
use ready::Ready;
use rule::Rule;
use tls::TlsSettings;

pub(crate) use catalog::tuning_key;
pub(crate) use flags::Flags;
pub(crate) use sources::Sources;

/// The agent's settings. All keys are optional, but [`start`] demands some choices.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    preset: Preset,
    name: Option<Name>,
    #[serde(deserialize_with = "address::bind")]
    bind: SocketAddr,
    advertise: Option<Advertise>,
    /// `None` if it is not set, and [`Settings::transport`] decides.
    transport: Option<TransportKind>,
    #[serde(deserialize_with = "gossip_core::deserialize_size")]
    receive_buffer: usize,
    udp_offload: bool,
    /// `None` if it is not set. An empty name is a choice.
    cluster: Option<String>,
    allow_unnamed_cluster: bool,
    allow_plaintext: bool,
    datacenter: Option<Name>,
    bridge: bool,
    seeds: Vec<String>,
    bootstrap: bool,
    expect: u16,
    attributes: BTreeMap<Key, Value>,
    /// The directory for persistent state.
    #[serde(serialize_with = "text::serialize_path")]
    state_dir: Option<PathBuf>,
    in_memory: bool,
    dev: bool,
    admit: Admit,
    encryption: Keys,
    tls: TlsSettings,
    streams: StreamLimits,
    pub(crate) control: Control,
    pub(crate) http: Http,
    /// Additional readiness conditions.
    pub(crate) ready: Ready,
    log: Log,
    // An empty table, so that the file's preset applies if the section is missing.
    #[serde(default)]
    protocol: ProtocolTable,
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

/// The nodes that are admitted to the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Admit {
    ranges: Vec<Range>,
    names: Vec<Name>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
struct Range(AddressRange);

impl TryFrom<String> for Range {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        parse::range(&text).map(Self)
    }
}

impl From<Range> for String {
    fn from(range: Range) -> Self {
        range.0.to_string()
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Keys {
    #[serde(serialize_with = "text::serialize_path")]
    key_file: Option<PathBuf>,
    /// `None` if it is not set.
    level: Option<Encryption>,
    accept_key_changes: bool,
}

impl Keys {
    fn level(&self) -> Encryption {
        self.level.unwrap_or(Encryption::Require)
    }
}

/// The control socket.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Control {
    pub(crate) enabled: bool,
    #[serde(serialize_with = "text::serialize_path")]
    pub(crate) socket: Option<PathBuf>,
    /// A Unix group whose members may also use the socket.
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
    format: Format,
    level: Level,
    /// `None` if it is not set, and [`Settings::redacts_log`] decides.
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
        let preset = Preset::default();
        let config = defaults_of(preset);
        let adapter = Config::new(
            "",
            SocketAddr::from(([127, 0, 0, 1], address::DEFAULT_PORT)),
        );
        Self {
            preset,
            name: None,
            bind: adapter.bind,
            advertise: None,
            transport: None,
            receive_buffer: adapter.receive_buffer,
            udp_offload: adapter.udp_offload,
            cluster: None,
            allow_unnamed_cluster: adapter.allow_unnamed_cluster,
            allow_plaintext: adapter.allow_plaintext,
            datacenter: None,
            bridge: config.bridge,
            seeds: Vec::new(),
            bootstrap: config.bootstrap,
            expect: config.expect,
            attributes: BTreeMap::new(),
            state_dir: None,
            in_memory: false,
            dev: false,
            admit: Admit::default(),
            encryption: Keys::default(),
            tls: TlsSettings::default(),
            streams: adapter.streams,
            control: Control::default(),
            http: Http::default(),
            ready: Ready::default(),
            log: Log::default(),
            protocol: ProtocolTable::of(&config),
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
        let mut config = defaults_of(self.preset);
        self.protocol.apply(&mut config);
        config
    }

    /// The transport in effect.
    fn transport(&self) -> TransportKind {
        self.transport.unwrap_or(match self.tls.is_on() {
            true => TransportKind::Tcp,
            false => TransportKind::default(),
        })
    }

    /// The settings with implied values spelled out, for printing and comparing them.
    pub(crate) fn effective(&self) -> Self {
        let mut settings = self.clone();
        settings.transport = Some(self.transport());
        settings.encryption.level = Some(self.encryption.level());
        settings.cluster.get_or_insert_default();
        settings.log.redact = Some(self.redacts_log());
        settings
    }

    /// Checks the stream limits, and that the HTTP listener leaves the node's TCP port free.
    pub(crate) fn check_transport(&self) -> Result<(), Failure> {
        let invalid = |message| Failure::Usage(format!("invalid [streams]: {message}"));
        self.streams.validate().map_err(invalid)?;
        if self.transport() != TransportKind::Udp {
            self.http.check_apart_from(self.bind)?;
        }
        Ok(())
    }

    /// The node's name. [`Flags::settings`] always sets one.
    pub(crate) fn name(&self) -> Result<&Name, Failure> {
        self.name.as_ref().ok_or_else(|| {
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
        &self.attributes
    }

    pub(crate) fn seeds(&self) -> &[String] {
        &self.seeds
    }

    pub(crate) fn key_file(&self) -> Option<&Path> {
        self.encryption.key_file.as_deref()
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
        let mut config = Config::new(self.name()?.as_str(), self.bind);
        if let Some(advertise) = &self.advertise {
            advertise.apply(&mut config);
        }
        config.seeds.clone_from(&self.seeds);
        config.transport = self.transport();
        config.streams = self.streams;
        config.receive_buffer = self.receive_buffer;
        config.udp_offload = self.udp_offload;
        config.tls = self.tls.files(self.transport())?;
        config.allow_plaintext = self.allow_plaintext;
        config.allow_unnamed_cluster =
            self.allow_unnamed_cluster || self.cluster.as_deref() == Some("");
        config.node = self.tuned_preset();
        let node = &mut config.node;
        node.cluster = self.cluster.clone().unwrap_or_default();
        node.datacenter.clone_from(&self.datacenter);
        node.bridge = self.bridge;
        node.bootstrap = self.bootstrap;
        node.expect = self.expect;
        node.encryption = self.encryption.level();
        for range in &self.admit.ranges {
            node.admit.allow_range(range.0);
        }
        for name in &self.admit.names {
            node.admit.allow_name(name);
        }
        let attributes = self.attributes.iter();
        node.attributes = attributes.map(|(k, v)| (k.clone(), v.clone())).collect();
        let key_file = self.encryption.key_file.as_deref().map(KeyFile::read);
        let key_file = key_file.transpose().map_err(Failure::Usage)?;
        let consent = Consent::new(self.encryption.accept_key_changes, node.encryption);
        let key_file = key_file.map(|file| file.with_consent(consent));
        if let Some(file) = &key_file {
            node.keys = file.keyring().keys().to_vec();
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
