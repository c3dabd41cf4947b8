use std::time::Duration;

use gossip_core::{
    Config, ConfigError, Dissemination, Identity, Instant, Key, Mode, Name, Node, PhiModel,
    UnixTime, Value,
};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::units::{format_duration, parse_duration, parse_size};

fn parse(mut json: Json) -> serde_json::Result<crate::Config> {
    json.as_object_mut()
        .unwrap()
        .entry("name")
        .or_insert(json!("a"));
    serde_json::from_value(json)
}

/// The core's settings of a file, whose seeds are addresses.
fn read(json: Json) -> Config {
    let mut config = parse(json).unwrap();
    config.node.seeds = config.seeds().unwrap().addresses();
    config.node
}

fn write(node: &Config) -> Json {
    let mut config = parse(json!({})).unwrap();
    config.node = node.clone();
    serde_json::to_value(config).unwrap()
}

fn refusal(json: Json) -> String {
    parse(json).unwrap_err().to_string()
}

fn check(config: Config) -> Result<(), ConfigError> {
    let identity = Identity::bound("a", "127.0.0.1:1".parse().unwrap(), None).unwrap();
    let wall = UnixTime::from_millis(1);
    Node::new(config, identity, [0; 32], Instant::ORIGIN, wall).map(drop)
}

fn protocol(table: Json) -> Json {
    json!({ "protocol": table })
}

fn attribute(key: &str, value: &[u8]) -> (Key, Value) {
    (Key::new(key).unwrap(), Value::new(value).unwrap())
}

fn customised() -> Config {
    let mut config = Config::wan();
    config.cluster = " orders ".into();
    config.datacenter = Some(Name::new("north").unwrap());
    config.seeds = vec!["[::1]:7946".parse().unwrap()];
    config.attributes = vec![attribute("raw", &[0, 255]), attribute("role", b"a=b, c")];
    config.admit.allow_name(&Name::new("a").unwrap());
    config.admit.allow_name(&Name::new("b,c").unwrap());
    config.admit.allow_range("10.0.0.0/8".parse().unwrap());
    config.bootstrap = true;
    config.mode = Mode::Pull;
    config.dissemination = Dissemination::Periodic;
    config.phi_model = PhiModel::Normal;
    config.interval = Duration::new(1, 2_003_004);
    config.phi_suspect = 12.25;
    config.gc_grace = Duration::MAX;
    config.max_map = u32::MAX;
    config
}

#[test]
fn a_configuration_round_trips() {
    for config in [Config::lan(), Config::local(), customised()] {
        let text = write(&config).to_string();
        assert_eq!(read(serde_json::from_str(&text).unwrap()), config);
    }
}

#[test]
fn missing_fields_follow_the_preset_and_the_fields_that_bound_them() {
    assert_eq!(read(json!({})), Config::lan());
    let mut expected = Config::wan();
    expected.fanout = 5;
    assert_eq!(
        read(json!({ "protocol": { "fanout": 5 }, "preset": "wan" })),
        expected
    );

    let derived = read(protocol(json!({ "phi_convict": 5, "gc_grace": "60d" })));
    assert_eq!(derived.phi_suspect, 5.0);
    assert_eq!(derived.forget_after, derived.gc_grace);
    assert_eq!(check(derived), Ok(()));
    let explicit = read(protocol(
        json!({ "gc_grace": "60d", "forget_after": "30d" }),
    ));
    assert_eq!(check(explicit).unwrap_err().field, "forget_after");
}

#[test]
fn a_size_in_a_configuration_file_turns_large_datagrams_off() {
    let allows = |table| read(protocol(table)).large_datagrams;
    assert!(allows(json!({})));
    assert!(!allows(json!({ "max_datagram": 1400 })));
    assert!(allows(
        json!({ "max_datagram": 1400, "large_datagrams": true })
    ));
}

#[test]
fn durations_and_sizes_are_exact_or_refused() {
    for (text, millis) in [("500ms", 500), ("1.5 s", 1500), ("1m30s", 90_000)] {
        assert_eq!(parse_duration(text), Some(Duration::from_millis(millis)));
    }
    let overflow = format!("{}s 1000000000ns", u64::MAX);
    for text in [
        "", "5", "s", "-1s", "+1s", "1,5s", "1s 5", "0.5ns", &overflow,
    ] {
        assert_eq!(parse_duration(text), None, "{text}");
    }
    for (seconds, text) in [(0, "0s"), (86_460, "1day 1m"), (3_888_000, "45days")] {
        assert_eq!(format_duration(Duration::from_secs(seconds)), text);
    }
    for (text, bytes) in [
        ("1400", 1400),
        ("10 kB", 10_000),
        ("1.5MiB", 3 << 19),
        ("1e3", 1000),
        ("64.0", 64),
        ("134217728.000", 1 << 27),
    ] {
        assert_eq!(parse_size(text), Some(bytes), "{text}");
    }
    for text in [
        "", "kB", "64M", "64.000", "1,400", "-1", "0.1KiB", "1e-3", "inf",
    ] {
        assert_eq!(parse_size(text), None, "{text}");
    }
    assert_eq!(
        read(protocol(json!({ "max_map": "4GiB" }))).max_map,
        u32::MAX
    );
}

/// The same JSON, with every integer as a float.
fn with_floats(json: Json) -> Json {
    match json {
        Json::Number(number) => json!(number.as_f64()),
        Json::Object(fields) => {
            let fields = fields.into_iter();
            fields
                .map(|(key, value)| (key, with_floats(value)))
                .collect()
        }
        other => other,
    }
}

#[test]
fn every_integer_can_be_a_float_without_a_fraction() {
    let config = customised();
    assert_eq!(read(with_floats(write(&config))), config);
    let quoted = read(protocol(json!({ "max_map": "1.34217728e+08" })));
    assert_eq!(quoted.max_map, 128 << 20);
    for key in ["max_map", "max_members", "fanout"] {
        for number in [1.5, -1.0, 1e10, 1e300] {
            let error = refusal(protocol(json!({ key: number })));
            assert!(error.contains(&format!("{key}: expected")), "{error}");
        }
    }
}

#[test]
fn a_configuration_round_trips_in_a_binary_format() {
    let mut config = parse(json!({ "advertise": "192.0.2.1:1" })).unwrap();
    config.node = customised();
    let bytes = cbor4ii::serde::to_vec(Vec::new(), &config).unwrap();
    let copy: crate::Config = cbor4ii::serde::from_slice(&bytes).unwrap();
    assert_eq!(json!(copy), json!(config));
}

#[test]
fn an_error_names_the_setting_and_the_remedy() {
    for (input, expected) in [
        (
            protocol(json!({ "interval": 2000 })),
            "protocol.interval: expected a duration with a unit (ms, s, m, h or d)",
        ),
        (
            protocol(json!({ "fanout": 300 })),
            "protocol.fanout: expected a whole number from 0 to 255",
        ),
        (protocol(json!({ "fanout": "3" })), "without quotes"),
        (
            protocol(json!({ "max_datagram": "64KiB" })),
            "protocol.max_datagram: expected a smaller size",
        ),
        (
            json!({ "fanuot": 3 }),
            "`fanuot`, expected one of `preset`, `name`",
        ),
        (protocol(json!({ "mode": "push-pull" })), "`push_pull`"),
        (
            json!({ "admit": { "name": [] } }),
            "admit.name: unknown field",
        ),
        (
            json!({ "seeds": [1] }),
            "seeds[0]: expected a list of strings",
        ),
        (
            json!({ "attributes": { "version": 1.10 } }),
            "attributes.version: expected a string in quotes",
        ),
    ] {
        let message = refusal(input);
        assert!(message.contains(expected), "{message}");
    }
    let twice =
        serde_json::from_str::<crate::Config>(r#"{ "protocol": { "fanout": 3, "fanout": 4 } }"#);
    assert!(
        twice
            .unwrap_err()
            .to_string()
            .contains("duplicate field `fanout`")
    );
}

#[test]
fn the_error_of_every_setting_starts_with_its_key() {
    let table = write(&Config::lan());
    for key in table.get("protocol").unwrap().as_object().unwrap().keys() {
        let message = refusal(protocol(json!({ key: "?" })));
        assert!(
            message.starts_with(&format!("protocol.{key}: ")),
            "{message}"
        );
        assert!(message.contains("expected "), "{message}");
    }
    for key in table.as_object().unwrap().keys() {
        let wrong = match key.as_str() {
            "advertise" | "cluster" | "datacenter" | "name" => json!(7),
            _ => json!("?"),
        };
        let message = refusal(json!({ key: wrong }));
        assert!(message.starts_with(&format!("{key}: ")), "{message}");
        assert!(message.contains("expected "), "{message}");
    }
}

#[test]
fn a_configuration_can_be_flattened() {
    #[derive(Deserialize)]
    struct Settings {
        own: String,
        #[serde(flatten)]
        gossip: crate::Config,
    }
    let mut all = write(&customised());
    let table = all.as_object_mut().unwrap();
    table.insert("own".into(), json!("kept"));
    let settings: Settings = serde_json::from_value(all).unwrap();
    assert_eq!(settings.own, "kept");
    assert_eq!(settings.gossip, parse(write(&customised())).unwrap());
}

#[cfg(feature = "encryption")]
#[test]
fn keys_are_read_but_never_written_or_lost() {
    let key = "ab".repeat(32);
    let config = read(json!({ "keys": [key], "encryption": { "level": "prefer" } }));
    assert_eq!(config.keys, [gossip_core::SecretKey::new([0xab; 32])]);

    let mut written = write(&config);
    assert_eq!(written.get("keys"), Some(&json!(["<redacted>"])));
    assert!(refusal(written.clone()).contains("the keys were redacted"));
    *written.get_mut("keys").unwrap() = json!([key]);
    assert_eq!(read(written), config);

    for keys in [
        json!([]),
        json!(""),
        json!(null),
        json!([""]),
        json!(key),
        json!([key + "a"]),
    ] {
        let message = refusal(json!({ "keys": keys }));
        assert!(message.contains("64 hexadecimal digits"), "{message}");
        assert!(!message.contains("abab"), "{message}");
    }
}

#[cfg(feature = "encryption")]
#[test]
fn required_encryption_needs_keys() {
    assert!(refusal(json!({ "encryption": { "level": "require" } })).contains("there are no keys"));
    // The first stage of a migration from plaintext has no keys yet.
    let migrating = read(json!({ "encryption": { "level": "accept" } }));
    assert_eq!(read(write(&migrating)), migrating);
}

#[test]
fn a_blank_admission_list_is_refused() {
    for admit in [json!(""), json!(null), json!({ "ranges": "" }), json!([])] {
        assert!(refusal(json!({ "admit": admit })).contains("admit"));
    }
}

#[cfg(not(feature = "encryption"))]
#[test]
fn keys_are_refused_by_a_build_that_cannot_encrypt() {
    assert!(refusal(json!({ "keys": ["ab".repeat(32)] })).contains("`encryption` feature"));
}

#[test]
fn an_adapter_configuration_round_trips() {
    let read = serde_json::from_value::<crate::Config>;
    let mut config = crate::Config::new("a", "127.0.0.1:7946".parse().unwrap());
    assert_eq!(read(json!({ "name": "a" })).unwrap(), config);
    for (input, expected) in [
        (json!({}), "missing field `name`"),
        (
            json!({ "name": "a", "tls": { "name": "b" } }),
            "missing field `ca`",
        ),
        (json!({ "name": "a", "transport": "quic" }), "`auto`"),
        (json!({ "protocol": { "fanout": -1 } }), "protocol.fanout: "),
        (json!({ "encryption": "accept" }), "level = "),
        (json!({ "encryption": { "key_file": "k" } }), "in `keys`"),
    ] {
        assert!(read(input).unwrap_err().to_string().contains(expected));
    }

    let unnamed = read(json!({ "name": "a", "cluster": "" })).unwrap();
    assert!(unnamed.allow_unnamed_cluster);
    let written = serde_json::to_value(&config).unwrap();
    assert!(!read(written).unwrap().allow_unnamed_cluster);

    config.node = customised();
    config.allow_plaintext = true;
    config.allow_unnamed_cluster = true;
    config.bind = "0.0.0.0:1".parse().unwrap();
    config.advertise_host = Some("eth0".into());
    config.seeds = vec!["seed.example:7946".into()];
    config.resolve_every = Duration::from_secs(5);
    let tls = config
        .tls
        .insert(crate::TlsFiles::new("a.pem", "b.pem", "c.pem"));
    (tls.name, tls.check_every) = (Some("gossip.example".into()), Duration::ZERO);
    config.transport = crate::TransportKind::Auto;
    (config.receive_buffer, config.udp_offload) = (1 << 16, false);
    (config.streams.max_outbound, config.streams.max_queue_bytes) = (3, 1 << 17);
    config.streams.idle_timeout = Duration::from_secs(7);
    let again = read(serde_json::to_value(&config).unwrap()).unwrap();
    config.node.seeds.clear();
    config.seeds.insert(0, "[::1]:7946".into());
    assert_eq!(again, config);
    config.advertise = Some("10.0.0.1:2".parse().unwrap());
    let again = read(serde_json::to_value(&config).unwrap()).unwrap();
    assert_eq!(again.advertise, config.advertise);
}

#[cfg(feature = "encryption")]
#[test]
fn an_adapter_configuration_keeps_its_keys_secret() {
    let read = serde_json::from_value::<crate::Config>;
    let key = "ab".repeat(32);
    let level = json!({ "level": "prefer" });
    let config = read(json!({ "name": "a", "keys": [key], "encryption": level })).unwrap();
    assert_eq!(config.node.keys, [gossip_core::SecretKey::new([0xab; 32])]);
    assert_eq!(config.node.encryption, gossip_core::Encryption::Prefer);
    for (input, expected) in [
        (serde_json::to_value(&config).unwrap(), "were redacted"),
        (json!({ "encryption": { "level": "require" } }), "no keys"),
        (json!({ "keys": key }), "in brackets"),
        (json!({ "encryption": key }), "encryption: "),
        (
            json!({ "encryption": { "level": key } }),
            "encryption.level: ",
        ),
    ] {
        let message = read(input).unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
        assert!(!message.contains("abab"), "{message}");
    }
}
