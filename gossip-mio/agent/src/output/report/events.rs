//! The log line for each event of the node.

use std::time::Duration;

use gossip_mio::gossip_core::{ClockDeviation, DownReason, Event, JoinCause, Severity, Value};
use gossip_net::internal::Reply;
use serde_json::json;

use super::{Line, Names, Tone, rounded, subject};
use crate::output::log::Level;
use crate::output::map::{describe_change, describe_conflict, describe_drop};
use crate::output::printable::{plain, readable};

impl Line {
    /// An event of the node.
    pub(crate) fn of(event: &Event, names: &Names) -> Self {
        let line = Self::text_form(event, names).at(match event.severity() {
            Severity::Error => Level::Error,
            Severity::Warn => Level::Warn,
            // Programs read the log as an event stream, so the default level shows every event.
            _ => Level::Info,
        });
        let line = match subject(event) {
            Some(id) => line.about(id, names.of(id)),
            None => line,
        };
        line.with_serde_fields(event, names)
    }

    /// The text form of an event. It is the library's description, unless the member has a column
    /// of its own or the agent has more to say.
    fn text_form(event: &Event, names: &Names) -> Self {
        let line = Self::new;
        let described = |kind, label, tone| line(kind, label, tone).with_details(event.to_string());
        match event {
            Event::Joined { members, cause } => {
                let others = match members {
                    1 => "1 other member".to_owned(),
                    more => format!("{more} other members"),
                };
                let details = match cause {
                    JoinCause::Incomplete => format!("{others} so far; still syncing"),
                    JoinCause::NoSeeds => "no seeds; started a new cluster".to_owned(),
                    JoinCause::NoAnswer => "no seed has answered; started a new cluster".to_owned(),
                    _ => others,
                };
                line("joined", "joined", Tone::Strong)
                    .with_details(details)
            }
            Event::MemberUp { address, cause, .. } => {
                line("member_up", "up", Tone::Good).with_details(format!("{address}  {cause}"))
            }
            Event::MemberMoved { address, .. } => {
                line("member_moved", "moved", Tone::Plain).with_details(format!("now at {address}"))
            }
            Event::MemberSuspected { phi, reason, .. } => {
                line("member_suspected", "suspected", Tone::Doubt)
                    .with_details(format!("{reason} (phi {phi:.1}), probing"))
            }
            Event::SuspicionCleared { .. } => {
                line("suspicion_cleared", "cleared", Tone::Good).with_details("no longer suspected")
            }
            Event::MemberDown {
                phi, votes, reason, ..
            } => {
                let why = match reason {
                    DownReason::Silence => {
                        "unreachable, and no observer can vouch for it"
                    }
                    DownReason::Excluded => "the admission list now excludes it",
                    // This node's own evidence counts before it has become a vote.
                    _ if *votes == 1 => "most nodes that check it find it silent",
                    _ => "voted down by its observers",
                };
                let suffix = if *votes == 1 { " so far" } else { "s" };
                let phi_text = phi.map_or_else(String::new, |phi| format!("phi {phi:.1}, "));
                let details = match reason {
                    DownReason::Excluded => why.to_owned(),
                    _ => format!("{phi_text}{votes} vote{suffix}: {why}"),
                };
                line("member_down", "down", Tone::Bad).with_details(details)
            }
            Event::MemberLeft { .. } => line("member_left", "left", Tone::Plain)
                .with_details("graceful leave"),
            Event::MemberRemoved { .. } => line("member_removed", "removed", Tone::Plain),
            Event::AttributeChanged { key, value, .. } => {
                let details = match value {
                    Some(value) => format!("{key} = {}", readable(value)),
                    None => format!("{key} deleted"),
                };
                line("attribute_changed", "attribute", Tone::Plain)
                    .with_details(details)
            }
            Event::Broadcast { name, payload, .. } => line("broadcast", "broadcast", Tone::Strong)
                .with_details(format!("{name}: {}", readable(payload))),
            Event::BroadcastsMissed { first, last, .. } => line("broadcasts_missed", "missed", Tone::Doubt)
                .with_details(format!("broadcasts {first} to {last} did not arrive in time")),
            Event::Query { name, payload, .. } => line("query", "query", Tone::Plain)
                .with_details(format!("{name}: {}", readable(payload))),
            Event::Answer { payload, .. } => Self::answer(payload),
            Event::QueryDone {
                answered, missing, ..
            } => line("query_done", "answered", Tone::Plain)
                .with_details(format!("{answered} responded, {} did not", missing.len())),
            Event::QueryRefused { .. } => line("query_refused", "refused", Tone::Doubt)
                .with_details("is overloaded and refused the query".to_owned()),
            Event::Message { topic, payload, .. } => line("message", "message", Tone::Plain)
                .with_details(format!("{topic}: {}", readable(payload))),
            Event::MessageDelivered { message, .. } => line("message_delivered", "delivered", Tone::Plain)
                .with_details(format!("confirmed message {}", message.0)),
            Event::MessageFailed { message, reason, .. } => line("message_failed", "unconfirmed", Tone::Doubt)
                .with_details(format!("message {}: {reason}", message.0)),
            Event::AgreementReached { key, value } => {
                let details = match value {
                    Some(value) => format!("all members have {key} = {}", readable(value)),
                    None => format!("no member has {key}"),
                };
                line("agreement_reached", "agreed", Tone::Good)
                    .with_details(details)
            }
            Event::AgreementLost { .. } => described("agreement_lost", "disagreed", Tone::Doubt),
            Event::MapChanged { key, old, new, .. } => line("map_changed", "map", Tone::Plain)
                .with_details(describe_change(key, old.as_ref(), new.as_ref())),
            Event::Conflict {
                key,
                standing,
                lost,
            } => {
                line("map_conflict", "conflict", Tone::Doubt)
                    .with_details(describe_conflict(key, standing, lost, names))
            }
            Event::MapDropped { key, dropped } => {
                line("map_dropped", "dropped", Tone::Bad).with_details(describe_drop(key, dropped))
            }
            Event::MapDroppedSummary { .. } => {
                described("map_dropped_summary", "dropped", Tone::Bad)
            }
            Event::Isolated => described("isolated", "isolated", Tone::Bad),
            Event::ReportedDown => described("reported_down", "was down", Tone::Doubt),
            Event::Rejoined => described("rejoined", "rejoined", Tone::Good),
            Event::IdentityConflict { address } => line("identity_conflict", "conflict", Tone::Bad)
                .with_details(format!(
                    "an older node at {address} has this node's name: stopping"
                )),
            Event::NameContested { .. } => described("name_contested", "contested", Tone::Doubt),
            Event::VersionMismatch { .. } => {
                described("version_mismatch", "versions differ", Tone::Bad)
            }
            Event::EncryptionMismatch { address } => {
                line("encryption_mismatch", "keys differ", Tone::Doubt)
                    .with_details(format!(
                        "{address} sends plaintext or uses an unknown key: compare the key files and --encryption"
                    ))
            }
            Event::ClockSkew { by, address, .. } => {
                let at = address.map_or_else(String::new, |address| format!(" at {address}"));
                let (sense, by) = sense(*by);
                line("clock_skew", "clock skew", Tone::Doubt).with_details(format!(
                    "its clock{at} is or was {:.0} s {sense} this node's: correct the wrong clock",
                    by.as_secs_f64()
                ))
            }
            Event::OwnClockDeviates { by } => {
                let (sense, by) = sense(*by);
                line("own_clock_deviates", "own clock", Tone::Bad)
                    .with_details(format!(
                        "this host's clock is {:.0} s {sense} its peers: correct it, or nodes will \
                         reject each other beyond max_clock_skew",
                        by.as_secs_f64()
                    ))
            }
            Event::SettingsDiffer { .. } => {
                line("settings_differ", "settings", Tone::Doubt)
                    .with_details(
                        "its settings differ from this node's: run gossip doctor to compare them",
                    )
            }
            Event::OwnClockAgrees => described("own_clock_agrees", "own clock", Tone::Good),
            Event::TableFull { .. } => line("table_full", "table full", Tone::Doubt)
                .with_details("rejected because the member table is full: raise max_members on every node"),
            Event::Refused { .. } => line("refused", "refused", Tone::Bad)
                .with_details("its member table is full, so it rejects this node: raise max_members on every node"),
            Event::PathNarrowed { .. } => described("path_narrowed", "low MTU", Tone::Doubt),
            Event::PathWidened { .. } => described("path_widened", "full MTU", Tone::Good),
            Event::LeaveCompleted => line("leave_completed", "left", Tone::Strong)
                .with_details(match names.known.len() {
                    0 | 1 => "this node has left; it knew no other members",
                    _ => "this node has left and announced its departure",
                }),
            Event::HandOverIncomplete { .. } => {
                described("hand_over_incomplete", "not handed over", Tone::Bad)
            }
            Event::Lagged => line("lagged", "lagged", Tone::Doubt)
                .with_details("events were dropped because the agent fell behind its node"),
            Event::MapSynced => described("map_synced", "synced", Tone::Plain),
            Event::MapLagged => line("map_lagged", "lagged", Tone::Doubt)
                .with_details("map events were dropped because the agent fell behind its node"),
            Event::MemberOutdated { capability, .. } => line("member_outdated", "outdated", Tone::Bad)
                .with_details(format!("does not support {capability}: {}", capability.remedy())),
            Event::MapSyncStalled { .. } => line("map_sync_stalled", "sync stalled", Tone::Bad).with_details(
                "is unavailable and may hold keys that this node lacks: bring it back, or run gossip mark-synced",
            ),
            Event::MapOverflow { .. } => line("map_overflow", "map overflow", Tone::Bad).with_details(
                "has keys that do not fit this node's map: delete keys, or raise max_map on every node",
            ),
            Event::AttributesNotRestored { attributes, .. } => {
                let keys: Vec<&str> = attributes.keys().map(|key| key.as_str()).collect();
                line("attributes_not_restored", "not restored", Tone::Bad).with_details(format!(
                    "stored attributes exceed max_state or max_datagram and were dropped: {}; \
                     unset others or raise the limit, then set them again",
                    keys.join(", ")
                ))
            }
            _ => described("unknown", "unknown", Tone::Plain),
        }
    }

    /// An answer to a query, or the error of the handler that should have produced it.
    fn answer(payload: &Value) -> Self {
        match Reply::parse(payload.as_bytes()) {
            Reply::Value(_) => Self::new("answer", "answer", Tone::Plain)
                .with_details(readable(&unescaped(payload))),
            Reply::Error { kind, reason } => Self::new("answer", "no answer", Tone::Doubt)
                .with_details(plain(&reason))
                .with("error", kind)
                .with("reason", reason),
        }
    }

    /// Adds the event's serde fields, so that the JSON can be deserialised as an `Event`, and a
    /// name beside each writer's id.
    fn with_serde_fields(mut self, event: &Event, names: &Names) -> Self {
        if matches!(event, Event::MapChanged { .. }) {
            self.change = Some(event.clone());
            return self;
        }
        if let Ok(serde_json::Value::Object(form)) = serde_json::to_value(event) {
            self.fields.extend(form);
        }
        if let Event::Answer { payload, .. } = event {
            self = self.with("payload", json!(unescaped(payload)));
        }
        if let Event::Conflict { standing, lost, .. } = event {
            for (field, versions) in [("standing", standing), ("lost", lost)] {
                let listed = self.fields.get_mut(field).and_then(|v| v.as_array_mut());
                for (version, form) in versions.iter().zip(listed.into_iter().flatten()) {
                    form["name"] = json!(names.of(version.writer));
                }
            }
        }
        if let Event::QueryDone { missing, .. } = event {
            let missing: Vec<_> = missing.iter().map(|id| names.of(*id)).collect();
            self.fields.insert("missing_names".into(), json!(missing));
        }
        for number in self.fields.values_mut().filter(|value| value.is_f64()) {
            *number = json!(number.as_f64().map(rounded));
        }
        self
    }
}

/// The direction and size of a clock deviation.
fn sense(by: ClockDeviation) -> (&'static str, Duration) {
    match by {
        ClockDeviation::Ahead(by) => ("ahead of", by),
        ClockDeviation::Behind(by) => ("behind", by),
    }
}

/// The payload of an answer, without the marker that sets a value apart from an error.
fn unescaped(payload: &Value) -> Value {
    match Reply::parse(payload.as_bytes()) {
        Reply::Value(value) => Value::new(value).unwrap_or_default(),
        Reply::Error { .. } => payload.clone(),
    }
}
