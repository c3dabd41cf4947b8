//! The flags that override the config file. Each also has an environment variable: see
//! [`crate::base::variables`].

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Command, FromArgMatches};
use gossip_mio::TransportKind;
use gossip_mio::gossip_core::{AddressRange, Compression, Encryption, Key, Name, Value};
use gossip_net::internal::config_file::Advertise;

use super::environment::Environment;
use super::sources::Piped;
use super::tls::TlsFlags;
use super::{Settings, Sources, address, host, protection};
use crate::base::failure::Failure;
use crate::base::{parse, variables};
use crate::output::log::Level;
use crate::output::report::{Format, parse_format};
use crate::settings::http::Http;

#[derive(Args, Clone, Debug)]
pub(crate) struct Flags {
    /// Read settings from a TOML file; see gossip config --help. Flags override environment
    /// variables, which override the file
    #[arg(long, env = "GOSSIP_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,

    #[arg(skip)]
    piped: Piped,

    /// Read the *.toml files in this directory in lexical order, after --config. Later files
    /// override values, and add to tables and lists
    #[arg(long, env = "GOSSIP_CONFIG_DIR", value_name = "DIR")]
    config_dir: Option<PathBuf>,

    /// The node name, 1 to 255 bytes, unique in the cluster. A restart under the same name is the
    /// same node [default: the host name]
    #[arg(long, env = "GOSSIP_NAME", value_parser = Name::new)]
    name: Option<Name>,

    /// The address to bind; port 0 picks a free port [default: 127.0.0.1:7946]
    #[arg(long, env = "GOSSIP_BIND", value_name = "IP[:PORT]", value_parser = address::parse_bind)]
    bind: Option<SocketAddr>,

    /// The IP address, host name or interface at which peers reach this node. Defaults to the bound
    /// address, or for 0.0.0.0 and :: to the address that the routes select, with the bound port
    #[arg(long, env = "GOSSIP_ADVERTISE", value_name = "HOST[:PORT]", value_parser = str::parse::<Advertise>)]
    advertise: Option<Advertise>,

    /// The transport: udp, tcp, or auto for UDP with a per-peer fallback to TCP. Both protocols use
    /// the port of --bind [default: udp]
    #[arg(long, env = "GOSSIP_TRANSPORT", value_name = "KIND", value_parser = parse::transport)]
    transport: Option<TransportKind>,

    /// A node to join through (default port 7946), or an SRV name like _gossip._udp.example;
    /// repeatable. Names are resolved periodically
    #[arg(long = "seed", env = "GOSSIP_SEED", value_delimiter = ',', value_name = "HOST[:PORT]", value_parser = parse::item(str::parse::<String>))]
    seeds: Vec<String>,

    /// Start a new cluster without waiting for a running one, even if no seed answers. For the
    /// first start of one node
    #[arg(long, env = "GOSSIP_BOOTSTRAP", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse::truth)]
    bootstrap: Option<bool>,

    /// Wait for this many members, including this node, before completing the join. Keeps nodes
    /// that start together from forming separate clusters
    #[arg(long, env = "GOSSIP_EXPECT", value_name = "N", value_parser = parse::members)]
    expect: Option<u16>,

    /// An initial attribute of this node; repeatable. Keys are at most 64 bytes, values 1024
    #[arg(long = "set", env = "GOSSIP_SET", value_name = "KEY=VALUE", value_parser = parse::item(parse::attribute))]
    attributes: Vec<(Key, Value)>,

    /// Persist attributes, the shared map and member addresses in this directory, so that they
    /// survive a full cluster restart. An agent needs this, --in-memory or --dev
    #[arg(long, env = "GOSSIP_STATE", value_name = "DIR")]
    state: Option<PathBuf>,

    /// Allow running without --state. The map is then lost when all members stop
    #[arg(long, env = "GOSSIP_IN_MEMORY", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse::truth)]
    in_memory: Option<bool>,

    /// Keep a store that last ran with this key, although all keys and seeds have changed. Never
    /// use it for a store of another cluster
    #[arg(long, env = "GOSSIP_FORMER_KEY", value_name = "FINGERPRINT")]
    former_key: Option<String>,

    /// Run a trial: on loopback only, in memory unless --state is set, and with values in the log
    /// and on HTTP. Without seeds, it implies --bootstrap
    #[arg(long, env = "GOSSIP_DEV", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse::truth)]
    dev: Option<bool>,

    /// This node's datacenter. Most gossip stays within a datacenter
    #[arg(long, env = "GOSSIP_DATACENTER", value_name = "NAME", value_parser = Name::new)]
    datacenter: Option<Name>,

    /// Make this node a designated bridge. If a datacenter has any, only they gossip with other
    /// datacenters
    #[arg(long, env = "GOSSIP_BRIDGE", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse::truth)]
    bridge: Option<bool>,

    /// The cluster name. Nodes of other clusters are ignored. With TLS off loopback, an agent needs
    /// this or --tls-name; a running cluster without a name passes an empty one
    #[arg(long, env = "GOSSIP_CLUSTER", value_name = "NAME")]
    cluster: Option<String>,

    /// Admit only nodes in this CIDR range; repeatable
    #[arg(long = "admit", env = "GOSSIP_ADMIT", value_name = "RANGE", value_parser = parse::item(parse::range))]
    ranges: Vec<AddressRange>,

    /// Admit only nodes with this name; repeatable
    #[arg(long = "admit-name", env = "GOSSIP_ADMIT_NAME", value_name = "NAME", value_parser = parse::item(Name::new))]
    names: Vec<Name>,

    /// Encrypt with the keys in this file: one key from gossip keygen per line. The first key
    /// encrypts, and all decrypt. The file is watched for changes
    #[arg(long, env = "GOSSIP_KEY_FILE", value_name = "FILE")]
    key_file: Option<PathBuf>,

    /// Allow an address other than loopback without a key or TLS, or with an encryption level below
    /// require. Any host that reaches the port can then read and change the cluster's data
    #[arg(long, env = "GOSSIP_ALLOW_PLAINTEXT", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse::truth)]
    allow_plaintext: Option<bool>,

    /// The encryption level: accept (send plaintext, accept both), prefer (send encrypted, accept
    /// both) or require. To encrypt a running cluster, roll out each level in that order [default:
    /// require]
    #[arg(long, env = "GOSSIP_ENCRYPTION", value_name = "LEVEL", value_parser = parse::encryption)]
    encryption: Option<Encryption>,

    /// Let any member change this agent's keys and key file with gossip keys --cluster. Needs the
    /// encryption level require
    #[arg(long, env = "GOSSIP_ACCEPT_KEY_CHANGES", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse::truth)]
    accept_key_changes: Option<bool>,

    #[command(flatten)]
    tls: TlsFlags,

    /// The time between gossip rounds, such as 500ms or 1s; 1s to 3s is recommended [default: 1s]
    #[arg(long, env = "GOSSIP_INTERVAL", value_name = "TIME", value_parser = parse::duration)]
    interval: Option<Duration>,

    /// The number of peers per round, 1 to 16; 3 to 5 is recommended [default: 3]
    #[arg(long, env = "GOSSIP_FANOUT", value_name = "N", value_parser = parse::count)]
    fanout: Option<u8>,

    /// How long a leave waits for another member to have this node's data, up to 1h. Keep it below
    /// the supervisor's stop timeout [default: 20s]
    #[arg(long, env = "GOSSIP_LEAVE_TIMEOUT", value_name = "TIME", value_parser = parse::duration)]
    leave_timeout: Option<Duration>,

    /// Measure round-trip times and publish a network coordinate, for gossip rtt and gossip members
    /// --near. This adds idle traffic
    #[arg(long, env = "GOSSIP_COORDINATES", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse::truth)]
    coordinates: Option<bool>,

    /// When to compress batches of writes: auto or plaintext (without keys and TLS), on or off.
    /// Compressed sizes can reveal encrypted content [default: auto]
    #[arg(long, env = "GOSSIP_COMPRESSION", value_name = "WHEN", value_parser = parse::compression)]
    compression: Option<Compression>,

    /// The path of the control socket. Defaults to NAME.sock in the first usable directory of
    /// /run/gossip, $XDG_RUNTIME_DIR/gossip and /tmp/gossip-UID, or on Windows in
    /// %LOCALAPPDATA%/gossip
    #[arg(long, env = "GOSSIP_SOCKET", value_name = "PATH")]
    socket: Option<PathBuf>,

    /// Disable the control socket, even if a path is configured
    #[arg(long, env = "GOSSIP_NO_CONTROL", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse::truth)]
    no_control: Option<bool>,

    #[command(flatten)]
    http: Http,

    /// The log format: text, or json for one object per line [default: text]
    #[arg(short, long, env = "GOSSIP_OUTPUT", value_name = "FORMAT", value_parser = parse_format)]
    output: Option<Format>,

    /// Same as --output json
    #[arg(long)]
    json: bool,

    /// The log level: error, warn, info (every event), debug or trace. The last two add the
    /// protocol's own records on standard error [default: info]
    #[arg(long, env = "GOSSIP_LOG_LEVEL", value_name = "LEVEL", value_parser = Level::parse)]
    log_level: Option<Level>,
}

impl Flags {
    /// A command that has only these flags.
    pub(super) fn command() -> Command {
        Self::augment_args(Command::new("agent"))
    }

    /// The flags that the environment variables set.
    pub(crate) fn from_environment() -> Result<Self, Failure> {
        let command = Self::command().mut_args(variables::read);
        let matches = command.try_get_matches_from(["agent"]);
        let flags = matches.and_then(|matches| Self::from_arg_matches(&matches));
        flags.map_err(|error| Failure::Usage(parse::sentence(&error)))
    }

    /// Whether the agent will have files to reload: config files or TLS files.
    pub(crate) fn has_files(&self) -> bool {
        self.config.is_some() || self.config_dir.is_some() || self.tls.is_on()
    }

    /// Reads the config files, and returns the settings for an agent on this host.
    pub(crate) fn settings(&self) -> Result<Settings, Failure> {
        let mut paths = Vec::from_iter(self.config.clone());
        match &self.config_dir {
            Some(directory) if !directory.is_dir() => {
                // It may be a volume with the security settings that failed to mount.
                return Err(Failure::Usage(format!(
                    "{} {} is not a directory: create it, or pass a file with --config",
                    variables::source("--config-dir"),
                    parse::explain_path(directory)
                )));
            }
            directory => paths.extend(directory.clone()),
        }
        let sources = Sources::read_with(&paths, &self.piped).map_err(Failure::Usage)?;
        let mut settings = self.over(&sources)?;
        let warning = protection::empty_source_warning(&sources, &settings);
        settings.notes.extend(warning);
        settings.empty_source = sources.empty.first().cloned();
        if settings.node.name.is_none() {
            settings.node.name = Some(host::name()?);
            settings.is_named_after_host = true;
        }
        Ok(settings)
    }

    /// Applies the variables and the flags over the config files.
    pub(crate) fn over(&self, sources: &Sources) -> Result<Settings, Failure> {
        let environment = Environment::read(&Self::command())?;
        let settings = environment.layer(sources, |settings| self.apply(settings))?;
        let mut origins = sources.origins.clone();
        for overridden in settings.differing(&sources.settings().map_err(Failure::Usage)?) {
            origins.remove(&overridden);
        }
        settings.check_ranges(&origins)?;
        protection::check_empty_sources(sources, &settings)?;
        Ok(settings)
    }

    /// A list replaces the files' list, except that attributes are merged by key.
    fn apply(&self, mut all: Settings) -> Result<Settings, Failure> {
        let flags = self.clone();
        all.node.name = flags.name.or(all.node.name);
        all.node.bind = flags.bind.unwrap_or(all.node.bind);
        all.node.advertise = flags.advertise.or(all.node.advertise);
        all.node.transport = flags.transport.or(all.node.transport);
        all.node.cluster = flags.cluster.or(all.node.cluster);
        all.node.allow_plaintext = flags.allow_plaintext.unwrap_or(all.node.allow_plaintext);
        all.node.datacenter = flags.datacenter.or(all.node.datacenter);
        all.node.bridge = flags.bridge.unwrap_or(all.node.bridge);
        all.node.bootstrap = flags.bootstrap.unwrap_or(all.node.bootstrap);
        all.node.expect = flags.expect.unwrap_or(all.node.expect);
        all.node.attributes.extend(flags.attributes);
        all.state_dir = flags.state.or(all.state_dir);
        all.in_memory = flags.in_memory.unwrap_or(all.in_memory);
        all.former_key = flags.former_key.or(all.former_key);
        all.dev = flags.dev.unwrap_or(all.dev);
        replace(&mut all.node.seeds, flags.seeds);
        replace(&mut all.node.admit.ranges, flags.ranges);
        replace(&mut all.node.admit.names, flags.names);
        all.node.encryption.key_file = flags.key_file.or(all.node.encryption.key_file);
        if flags.encryption.is_some() && all.node.encryption.key_file.is_none() {
            return Err(missing("--key-file <FILE>"));
        }
        all.node.encryption.level = flags.encryption.or(all.node.encryption.level);
        let accepts = &mut all.node.encryption.accept_key_changes;
        *accepts = flags.accept_key_changes.unwrap_or(*accepts);
        flags.tls.apply(&mut all.node.tls);
        all.node.protocol.interval = flags.interval.or(all.node.protocol.interval);
        all.node.protocol.fanout = flags.fanout.or(all.node.protocol.fanout);
        all.node.protocol.leave_timeout = flags.leave_timeout.or(all.node.protocol.leave_timeout);
        all.node.protocol.coordinates = flags.coordinates.or(all.node.protocol.coordinates);
        all.node.protocol.compression = flags.compression.or(all.node.protocol.compression);
        all.log.level = flags.log_level.unwrap_or(all.log.level);
        all.log.format = match flags.json {
            true => Format::Json,
            false => flags.output.unwrap_or(all.log.format),
        };
        let control = &mut all.control;
        let is_named = flags.socket.is_some();
        control.enabled = match flags.no_control {
            Some(none) => !none,
            None => control.enabled || is_named,
        };
        control.socket = flags.socket.or(control.socket.take());
        let needs_address = flags.http.has_access_options();
        all.http = flags.http.over(all.http);
        if needs_address && !all.http.is_on() {
            return Err(missing("--http <IP:PORT>"));
        }
        Ok(all)
    }
}

fn replace<T>(list: &mut Vec<T>, given: Vec<T>) {
    if !given.is_empty() {
        *list = given;
    }
}

/// The error for a missing flag that another flag depends on.
fn missing(option: &str) -> Failure {
    Failure::Usage(format!("{option} is missing: add it, or see --help"))
}
