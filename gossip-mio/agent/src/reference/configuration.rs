//! `configuration.md`, from the settings, their flags and validation, and the rustdoc of `Config`.

use std::collections::BTreeMap;

use clap::CommandFactory;
use gossip_mio::SpawnError;
use gossip_mio::gossip_core::{Config, UnixTime};
use serde_json::Value;

use super::{check, cli, codes, markdown, read, table};
use crate::Cli;
use crate::output::schema;
use crate::services::reload::is_reloadable;
use crate::settings::Settings;

/// The keys whose flag is not their last segment with dashes for underscores.
const FLAGS_BY_KEY: [(&str, &str); 18] = [
    ("seeds", "seed"),
    ("attributes", "set"),
    ("state_dir", "state"),
    ("admit.ranges", "admit"),
    ("admit.names", "admit-name"),
    ("encryption.level", "encryption"),
    ("tls.ca", "tls-ca"),
    ("tls.cert", "tls-cert"),
    ("tls.key", "tls-key"),
    ("tls.name", "tls-name"),
    ("control.enabled", "no-control"),
    ("http.listen", "http"),
    ("http.public", "http-public"),
    ("http.token_file", "http-token-file"),
    ("http.max_streams", "http-max-streams"),
    ("http.max_persistent", "http-max-persistent"),
    ("log.format", "output"),
    ("log.level", "log-level"),
];

/// The descriptions that neither a flag nor a field of `Config` provides.
#[rustfmt::skip]
const KEY_DESCRIPTIONS: [(&str, &str); 20] = [
    ("preset", "The defaults for [protocol]: lan, wan, local or low_traffic"),
    ("allow_unnamed_cluster", "Allow TLS off loopback without a cluster name or tls.name. An explicitly empty cluster does the same, but cannot be a variable"),
    ("seeds_to_come", "Whether a node without seeds waits for those of a reload, instead of starting a cluster"),
    ("resolve_every", "The maximum time between lookups of seed names, at least 2 s"),
    ("tls.check_every", "The time between checks of the TLS files for changes, by default 10 s; 0 turns them off"),
    ("receive_buffer", "The UDP receive buffer to request, in bytes; 0 keeps the system's default"),
    ("udp_offload", "Whether UDP uses batched system calls and segmentation offload where available"),
    ("streams.max_outbound", "The maximum number of TCP connections that the node opens, 2 to 4096"),
    ("streams.max_inbound", "The maximum number of TCP connections that the node accepts, 4 to 4096"),
    ("streams.connect_timeout", "The time allowed for a connection attempt"),
    ("streams.handshake_timeout", "The time allowed for the TLS handshake and the peer's first bytes"),
    ("streams.idle_timeout", "The time after which an unused connection is closed"),
    ("streams.stall_timeout", "The time after which a connection is closed if the peer acknowledges nothing"),
    ("streams.max_queue_bytes", "The send queue of one connection, at least 128 KiB. A full queue drops datagrams"),
    ("streams.max_total_queue_bytes", "The limit on all send queues together"),
    ("control.enabled", "Whether to create the control socket. The flag and the variable disable it"),
    ("control.group", "A Unix group whose members may also use the control socket"),
    ("log.redact", "Whether the log omits map values, attribute values and payloads. With --dev, the default is false"),
    ("ready.members", "The minimum number of members up, including this agent, for it to be ready"),
    ("ready.not_isolated", "Whether the agent is not ready while all other members are unreachable"),
];

/// Every key with its value, such as `protocol.fanout`.
fn values(file: &str) -> Vec<(String, Value)> {
    Settings::parse(file).unwrap().flattened()
}

/// The rustdoc of each field of `Config`, on one line.
fn field_docs() -> BTreeMap<String, String> {
    let source = read("gossip-core/src/api/config.rs");
    let (_, fields) = source.split_once("pub struct Config {").unwrap();
    let (mut docs, mut doc) = (BTreeMap::new(), Vec::new());
    for line in fields
        .lines()
        .take_while(|line| *line != "}")
        .map(str::trim)
    {
        if let Some(text) = line.strip_prefix("/// ") {
            doc.push(text);
        } else if let Some((name, _)) = line.strip_prefix("pub ").and_then(|l| l.split_once(':')) {
            docs.insert(name.to_owned(), doc.join(" "));
            doc.clear();
        }
    }
    docs
}

/// The valid and the recommended range of a protocol setting, as its error and warning state them.
fn range(name: &str) -> String {
    let choices = &schema::definitions()["config"]["properties"]["protocol"]["properties"][name];
    if choices["type"] == "boolean" {
        return codes(["true", "false"]);
    }
    if let Some(choices) = choices["enum"].as_array() {
        return codes(choices.iter().filter_map(Value::as_str));
    }
    let configs = ["0", "1000.0", "\"0s\"", "\"2h\"", "\"400d\""]
        .into_iter()
        .filter_map(|value| {
            let file = format!("name = \"a\"\nprotocol.{name} = {value}");
            Some(Settings::parse(&file).ok()?.config().ok()?.0)
        });
    let mut ranges = configs.filter_map(|config| {
        let made = config.node(config.bind, [0; 32], UnixTime::from_millis(1));
        let Err(SpawnError::Config(error)) = made else {
            return None;
        };
        let warnings = Config::warnings(&config.node);
        let warning = warnings.iter().find(|warning| warning.field == name);
        let advice = warning.map(|warning| format!("; recommended {}", warning.recommended));
        (error.field == name).then(|| markdown(error.allowed) + &advice.unwrap_or_default())
    });
    ranges
        .next()
        .unwrap_or_else(|| panic!("no value of {name} is out of range"))
}

fn shown(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        value => format!("`{value}`"),
    }
}

fn yes(holds: bool) -> String {
    if holds { "yes" } else { "" }.to_owned()
}

#[test]
fn the_configuration_page_is_up_to_date() {
    let gossip = Cli::command();
    let agent = gossip.find_subcommand("agent").unwrap();
    let docs = field_docs();
    let defaults = values("");
    let (mut general, mut protocol) = (Vec::new(), Vec::new());
    let mut flags = vec!["config", "config-dir"];
    for (key, default) in &defaults {
        let name = key.rsplit('.').next().unwrap();
        let renamed = FLAGS_BY_KEY.iter().find(|(of, _)| of == key);
        let long = renamed.map_or_else(|| name.replace('_', "-"), |(_, flag)| (*flag).to_owned());
        let flag = agent
            .get_arguments()
            .find(|arg| arg.get_long() == Some(&long));
        flags.extend(flag.and_then(|flag| flag.get_long()));
        let variable = flag.and_then(|flag| flag.get_env()?.to_str());
        let given = variable.map(|variable| format!("`--{long}`<br>`{variable}`"));
        let given = given.unwrap_or_default();
        // A default that is computed at startup is described only by the flag's help.
        let computed = flag.and_then(|flag| cli::description(flag).1);
        let default = computed
            .filter(|_| default.is_null())
            .unwrap_or_else(|| shown(default));
        let field = key
            .trim_start_matches("protocol.")
            .split('.')
            .next()
            .unwrap();
        let doc = docs.get(field).map_or("", String::as_str);
        let must_match = yes(doc.to_lowercase().contains("must match on all nodes")
            || ["cluster", "encryption.key_file"].contains(&key.as_str()));
        if key.starts_with("protocol.") {
            assert!(
                !is_reloadable(key),
                "the page says that {key} needs a restart"
            );
            let summary = doc.split(". ").next().unwrap().to_owned();
            protocol.push([
                format!("`{name}`"),
                given,
                default,
                range(name),
                must_match,
                summary,
            ]);
        } else {
            let written = KEY_DESCRIPTIONS.iter().find(|(of, _)| of == key);
            let description = written.map(|(_, text)| markdown(text));
            let description = description.or(flag.map(|flag| cli::description(flag).0));
            let description = description.unwrap_or_else(|| panic!("{key} has no description"));
            let description = description.replace("; repeatable", "");
            let reloads = yes(is_reloadable(key));
            general.push([
                format!("`{key}`"),
                given,
                default,
                reloads,
                must_match,
                description,
            ]);
        }
    }
    for arg in agent.get_arguments().filter(|arg| arg.get_env().is_some()) {
        let long = arg.get_long().unwrap();
        assert!(
            flags.contains(&long),
            "add the config key of --{long} to FLAGS"
        );
    }

    let others =
        ["wan", "local", "low_traffic"].map(|preset| values(&format!("preset = \"{preset}\"")));
    let presets = defaults
        .iter()
        .enumerate()
        .filter_map(|(index, (key, lan))| {
            let name = format!("`{}`", key.strip_prefix("protocol.")?);
            let values = others.each_ref().map(|preset| &preset[index].1);
            let [wan, local, low_traffic] = values.map(shown);
            (values != [lan; 3]).then(|| [name, shown(lan), wan, local, low_traffic])
        });
    let presets: Vec<_> = presets.collect();
    let titles = |fourth| {
        [
            "Key",
            "Flag, variable",
            "Default",
            fourth,
            "Must match",
            "Description",
        ]
    };
    let parts = [
        ("agent", table(titles("Reloads"), &general)),
        ("protocol", table(titles("Range"), &protocol)),
        (
            "presets",
            table(
                ["Key", "`lan`", "`wan`", "`local`", "`low_traffic`"],
                &presets,
            ),
        ),
    ];
    check("configuration", &parts);
}
