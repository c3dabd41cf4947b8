//! Snapshot and round-trip tests of the serde representation.
//!
//! `listing.jsonl` holds an example of each event and command, so that a change to the format is
//! visible in review. A failing test prints the expected lines.

use std::borrow::ToOwned;
use std::collections::BTreeSet;
use std::string::{String, ToString};
use std::time::Duration;
use std::vec::Vec;
use std::{eprintln, format, vec};

use proptest::prelude::*;
use serde::de::DeserializeOwned;
use serde_json::{from_str, json, to_string, to_value};

use super::*;
use crate::api::command::Command;
use crate::api::event::{DownReason, Event, JoinCause, SuspicionReason, UpCause};
use crate::api::message::{MessageId, SendFailure};
use crate::base::key_value::{MAX_MAP_VALUE, Policy};
use crate::base::origin::Version;
use crate::base::query_id::{QueryId, Targets};
use crate::{Config, Encryption, Identity, Instant, MemberSnapshot, Metrics, Node};

const LISTING: &str = include_str!("listing.jsonl");

fn key(text: &str) -> Key {
    Key::new(text).unwrap()
}

fn text(text: &str) -> Value {
    Value::new(text).unwrap()
}

fn name() -> Name {
    Name::new("db-1").unwrap()
}

fn id() -> NodeId {
    NodeId::of(&name())
}

fn generation() -> Generation {
    Generation::new(stamp())
}

fn stamp() -> Stamp {
    Stamp::at(UnixTime::from_millis(1_767_225_600_000)).next()
}

fn token() -> AnswerToken {
    AnswerToken {
        asker: id(),
        ticket: Ticket([1, 2, 3, 4, 5, 255]),
    }
}

fn version(value: Option<Value>) -> Version {
    Version {
        writer: id(),
        stamp: stamp(),
        value,
    }
}

/// Events of every kind.
fn events() -> Vec<Event> {
    let (id, name, generation, stamp) = (id(), name(), generation(), stamp());
    let address = "10.0.0.1:7946".parse().unwrap();
    let ahead = Duration::from_millis(61_250);
    vec![
        Event::Joined {
            members: 4,
            cause: JoinCause::NoAnswer,
        },
        Event::MemberUp {
            id,
            name: name.clone(),
            address,
            generation,
            cause: UpCause::Recovered,
            phi: Some(0.25),
            votes: 1,
        },
        Event::MemberMoved {
            id,
            name: name.clone(),
            address,
        },
        Event::MemberSuspected {
            id,
            name: name.clone(),
            phi: 6.5,
            votes: 0,
            reason: SuspicionReason::LongestSilence,
        },
        Event::SuspicionCleared {
            id,
            name: name.clone(),
        },
        Event::MemberDown {
            id,
            name: name.clone(),
            generation,
            phi: None,
            votes: 5,
            reason: DownReason::Votes,
        },
        Event::MemberLeft {
            id,
            name: name.clone(),
            generation,
        },
        Event::MemberRemoved {
            id,
            name: name.clone(),
        },
        Event::AttributeChanged {
            id,
            key: key("role"),
            value: Some(text("db")),
        },
        Event::Broadcast {
            from: id,
            incarnation_start: generation,
            number: 3,
            name: key("deploy"),
            payload: Value::new([0, 255]).unwrap(),
        },
        Event::Query {
            from: id,
            token: token(),
            name: key("load"),
            payload: text("cpu"),
        },
        Event::Answer {
            query: QueryId(7),
            from: id,
            payload: text("0.7"),
        },
        Event::QueryDone {
            query: QueryId(7),
            answered: 3,
            missing: vec![id],
        },
        Event::QueryRefused {
            query: QueryId(7),
            from: id,
        },
        Event::Message {
            from: id,
            topic: key("job"),
            payload: text("run"),
        },
        Event::MessageDelivered {
            message: MessageId(7),
            to: id,
        },
        Event::MessageFailed {
            message: MessageId(7),
            to: id,
            reason: SendFailure::TimedOut,
        },
        Event::AgreementReached {
            key: key("schema"),
            value: Some(text("v5")),
        },
        Event::AgreementLost { key: key("schema") },
        Event::MapChanged {
            key: key("jobs/1"),
            old: None,
            new: Some(text("done")),
            writer: id,
            stamp,
        },
        Event::Conflict {
            key: key("jobs/1"),
            standing: vec![version(Some(text("done")))],
            lost: vec![version(None)],
        },
        Event::MapDropped {
            key: key("jobs/1"),
            dropped: version(Some(text("done"))),
        },
        Event::Isolated,
        Event::Rejoined,
        Event::ReportedDown,
        Event::IdentityConflict { address },
        Event::NameContested { address },
        Event::ClockSkew {
            id,
            address: Some(address),
            by: ClockDeviation::Ahead(ahead),
        },
        Event::OwnClockDeviates {
            by: ClockDeviation::Behind(ahead),
        },
        Event::OwnClockAgrees,
        Event::SettingsDiffer {
            id,
            theirs: SettingsDigest::from_bytes([1, 2, 3, 4]),
            ours: SettingsDigest::from_bytes([5, 6, 7, 8]),
        },
        Event::TableFull { id, name },
        Event::Refused { id, address },
        Event::VersionMismatch {
            address,
            version: 1,
        },
        Event::PathNarrowed {
            address,
            longest: 1100,
        },
        Event::PathWidened { address },
        Event::EncryptionMismatch { address },
        Event::LeaveCompleted,
        Event::MapSynced,
        Event::MapLagged,
        Event::Lagged,
        Event::AttributesNotRestored {
            attributes: [(Key::new("role").unwrap(), text("db"))].into(),
        },
        Event::MapOverflow { id },
        Event::MapSyncStalled { id },
        Event::MemberOutdated {
            id,
            name: Name::new("a").unwrap(),
            capability: crate::Capability::Protocol,
        },
        Event::BroadcastsMissed {
            from: id,
            incarnation_start: generation,
            first: 4,
            last: 9,
        },
        Event::MapDroppedSummary { count: 9000 },
        Event::HandOverIncomplete {
            unconfirmed: crate::Unconfirmed {
                map: true,
                ..Default::default()
            },
        },
    ]
}

/// Commands of every kind, except those that carry an encryption key.
fn commands() -> Vec<Command> {
    let (key, value) = (key("role"), text("db"));
    vec![
        Command::Set {
            key: key.clone(),
            value: value.clone(),
        },
        Command::Unset { key: key.clone() },
        Command::SetMany {
            changes: vec![(key.clone(), Some(value.clone())), (key.clone(), None)],
        },
        Command::Broadcast {
            name: key.clone(),
            payload: value.clone(),
        },
        Command::Query {
            id: QueryId(7),
            targets: Targets::Showing {
                key: key.clone(),
                value: value.clone(),
            },
            name: key.clone(),
            payload: value.clone(),
            timeout: Duration::from_secs(2),
        },
        Command::Answer {
            token: token(),
            payload: value.clone(),
        },
        Command::send(id(), key.clone(), value.clone()),
        Command::send_acked(
            MessageId(7),
            id(),
            key.clone(),
            value.clone(),
            Duration::from_secs(2),
        ),
        Command::Watch { key: key.clone() },
        Command::Unwatch { key: key.clone() },
        Command::Put {
            key: key.clone(),
            value,
            policy: Policy::KeepSiblings,
            lifetime: Some(Duration::from_secs(90)),
        },
        Command::Add {
            key: key.clone(),
            by: -3,
        },
        Command::add_with_ttl(key.clone(), 1, Duration::from_mins(1)),
        Command::ImportReceipts {
            key: key.clone(),
            receipts: [1].into(),
        },
        Command::ImportSibling {
            key: key.clone(),
            value: Value::new("v").unwrap(),
            policy: Policy::Merge,
            lifetime: None,
        },
        Command::Delete { key: key.clone() },
        Command::batch(
            crate::AtomicBatch::new()
                .put_with_ttl(
                    key.clone(),
                    Value::new("v").unwrap(),
                    Duration::from_secs(90),
                )
                .delete(key.clone()),
        ),
        Command::WatchMap {
            prefixes: vec![key.clone()],
        },
        Command::Resolve { key, value: None },
        Command::MarkSynced,
        Command::ForgetDown,
        Command::set_admission(crate::Admission::everybody()),
        Command::update_state(crate::AtomicBatch::new().delete(Key::new("k").unwrap())),
        Command::Leave,
        Command::Forget { id: id() },
        Command::SetAddress {
            address: "[::1]:7946".parse().unwrap(),
        },
        Command::SetSeeds {
            seeds: vec!["[::1]:7946".parse().unwrap()],
        },
        Command::SetEncryption {
            encryption: Encryption::Prefer,
        },
        Command::SetWallClock {
            wall: UnixTime::from_millis(1_767_225_600_000),
        },
    ]
}

/// The names of all variants, extracted from serde's error for an unknown one.
fn kinds<T: DeserializeOwned + core::fmt::Debug>(tag: &str) -> BTreeSet<String> {
    let refused = from_str::<T>(&json!({ tag: "?" }).to_string()).unwrap_err();
    let refused = refused.to_string();
    let kinds = refused.split('`').skip(3).step_by(2);
    kinds.map(str::to_owned).collect()
}

fn kinds_in(forms: &[String], tag: &str) -> BTreeSet<String> {
    let kind = |form: &String| {
        let form: serde_json::Value = from_str(form).unwrap();
        form[tag].as_str().unwrap().to_owned()
    };
    forms.iter().map(kind).collect()
}

#[test]
fn the_form_of_every_event_and_command_is_listed() {
    let forms = |forms: Vec<serde_json::Result<String>>| -> Vec<String> {
        forms.into_iter().map(Result::unwrap).collect()
    };
    let events = forms(events().iter().map(to_string).collect());
    let commands = forms(commands().iter().map(to_string).collect());
    assert_eq!(kinds_in(&events, "event"), kinds::<Event>("event"));
    assert_eq!(kinds_in(&commands, "command"), kinds::<Command>("command"));
    let expected: String = events
        .iter()
        .chain(&commands)
        .map(|form| format!("{form}\n"))
        .collect();
    if LISTING != expected {
        eprintln!("{expected}");
    }
    assert!(
        LISTING == expected,
        "if the change is intended, copy the output above to listing.jsonl"
    );
}

#[test]
fn listed_events_and_commands_deserialize() {
    let mut lines = LISTING.lines();
    for event in events() {
        assert_eq!(from_str::<Event>(lines.next().unwrap()).unwrap(), event);
    }
    for command in commands() {
        assert_eq!(from_str::<Command>(lines.next().unwrap()).unwrap(), command);
    }
}

#[test]
fn no_encryption_key_is_written() {
    let key = crate::SecretKey::new([7; 32]);
    assert!(to_string(&Command::AddKey { key }).is_err());
}

#[test]
fn a_member_and_the_metrics_are_read_back() {
    let mut config = Config::lan();
    config.attributes = vec![(key("role"), text("db"))];
    let identity = Identity::new("db-1", "10.0.0.1:7946".parse().unwrap()).unwrap();
    let wall = UnixTime::from_millis(1_767_225_600_000);
    let mut node = Node::new(config, identity, [1; 32], Instant::ORIGIN, wall).unwrap();
    node.handle_timeout(Instant::ORIGIN);
    let member = node.member(node.id()).unwrap();
    let form = to_value(member).unwrap();
    assert_eq!(form["name"], "db-1");
    assert_eq!(form["status"], member.status().to_string());
    assert_eq!(form["attributes"], json!({ "role": "db" }));
    assert_eq!(
        serde_json::from_value::<MemberSnapshot>(form).unwrap(),
        member.snapshot()
    );

    let metrics = node.metrics();
    let form = to_value(metrics).unwrap();
    assert_eq!(form["dropped"]["key"], 0);
    assert_eq!(serde_json::from_value::<Metrics>(form).unwrap(), metrics);
    assert_eq!(
        from_str::<Metrics>("{}").unwrap(),
        Metrics::default(),
        "of an older version"
    );
}

#[test]
fn invalid_data_is_rejected() {
    assert!(from_str::<Key>(r#""""#).is_err());
    assert!(from_str::<Name>(&format!("\"{}\"", "x".repeat(256))).is_err());
    assert!(from_str::<NodeId>(r#""123""#).is_err());
    for stamp in ["1", "1.", "1.65536", "281474976710656.0", "-1.0", "1.2.3"] {
        assert!(
            from_str::<Stamp>(&format!("\"{stamp}\"")).is_err(),
            "{stamp}"
        );
    }
    for value in [r#"{"hex":"0"}"#, r#"{"hex":"0g"}"#, r#"{"hex":"+1"}"#, "7"] {
        assert!(from_str::<Value>(value).is_err(), "{value}");
    }
    let long = "x".repeat(MAX_MAP_VALUE + 1);
    assert!(from_str::<Value>(&format!("\"{long}\"")).is_err());
    let put = r#"{"command":"put","key":"a","value":"b","policy":"last_write_wins","lifetime_s":"#;
    for lifetime in ["-1}", "1e300}"] {
        assert!(from_str::<Command>(&format!("{put}{lifetime}")).is_err());
    }
}

proptest! {
    #[test]
    fn every_value_is_read_back(
        bytes in prop::collection::vec(any::<u8>(), 0..40),
        text in "\\PC{0,40}",
    ) {
        for value in [Value::new(bytes).unwrap(), Value::new(text).unwrap()] {
            let form = to_string(&value).unwrap();
            prop_assert_eq!(from_str::<Value>(&form).unwrap(), value);
        }
    }

    #[test]
    fn every_id_stamp_digest_and_time_is_read_back(
        number: u64,
        digest: [u8; 4],
        millis in 0..100 * 365 * 86_400_000_u64,
        topic in "\\PC{1,16}",
        sixteenths: u16,
    ) {
        let (id, stamp) = (NodeId::from_u64(number), Stamp::from_bits(number));
        let time = Duration::from_millis(millis);
        let digest = SettingsDigest::from_bytes(digest);
        let key = key(&topic);
        let events = [
            Event::ClockSkew { id, address: None, by: ClockDeviation::Ahead(time) },
            Event::OwnClockDeviates { by: ClockDeviation::Behind(time) },
            Event::OwnClockDeviates { by: ClockDeviation::Ahead(time) },
            Event::SettingsDiffer { id, theirs: digest, ours: digest },
            Event::MapChanged { key: key.clone(), old: None, new: None, writer: id, stamp },
            Event::MemberLeft { id, name: name(), generation: Generation::new(stamp) },
            Event::MemberSuspected { id, name: name(), phi: f64::from(sixteenths) / 16.0, votes: 1, reason: SuspicionReason::Phi },
        ];
        for event in events {
            let form = to_string(&event).unwrap();
            let read: Event = from_str(&form).unwrap();
            prop_assert_eq!(read, event, "{}", form);
        }
        let lifetime = Some(time);
        let put = Command::Put { key, value: text("v"), policy: Policy::LastWriteWins, lifetime };
        let form = to_string(&put).unwrap();
        prop_assert_eq!(from_str::<Command>(&form).unwrap(), put, "{}", form);
    }
}
