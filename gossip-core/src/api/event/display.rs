//! The one-line description of each event. The agent prints it too, unless it lays the event out
//! in columns or has a remedy of its own.

use core::fmt::{self, Display, Formatter, Write};

use super::{ClockDeviation, DownReason, Event, JoinCause, SuspicionReason, UpCause};
use crate::base::key_value::Value;
use crate::base::logging::is_invisible;

/// The maximum number of bytes of a value that a description shows.
const MAX_DISPLAYED_BYTES: usize = 64;

/// A single line for a log. The wording may change in any release.
///
/// Control characters and invisible characters from other nodes are escaped.
/// Values are quoted, and truncated to 64 bytes.
impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        describe(self, &mut Escaping(f))
    }
}

fn describe(event: &Event, f: &mut Escaping<'_, '_>) -> fmt::Result {
    match event {
        Event::Joined { members, cause } => {
            write!(f, "joined ({cause}); other live members: {members}")
        }
        Event::MemberUp {
            name,
            address,
            cause,
            ..
        } => {
            write!(f, "member {name} at {address} is up ({cause})")
        }
        Event::MemberSuspected {
            name, phi, reason, ..
        } => {
            write!(f, "member {name} is suspected ({reason}, phi {phi:.1})")
        }
        Event::SuspicionCleared { name, .. } => write!(f, "member {name} is no longer suspected"),
        Event::MemberDown { name, reason, .. } => write!(f, "member {name} is down ({reason})"),
        Event::MemberMoved { name, address, .. } => write!(f, "member {name} moved to {address}"),
        Event::MemberLeft { name, .. } => write!(f, "member {name} left"),
        Event::MemberRemoved { name, .. } => write!(f, "member {name} was removed"),
        Event::AttributeChanged { id, key, value } => match value {
            Some(value) => write!(f, "member {id} set attribute {key} to {}", Quoted(value)),
            None => write!(f, "member {id} deleted attribute {key}"),
        },
        Event::Broadcast {
            from,
            name,
            payload,
            ..
        } => {
            write!(f, "broadcast {name} from {from}: {}", Quoted(payload))
        }
        #[cfg(feature = "queries")]
        Event::Query {
            from,
            name,
            payload,
            ..
        } => {
            write!(f, "query {name} from {from}: {}", Quoted(payload))
        }
        #[cfg(feature = "queries")]
        Event::Answer {
            query,
            from,
            payload,
        } => {
            write!(
                f,
                "answer to query {query} from {from}: {}",
                Quoted(payload)
            )
        }
        #[cfg(feature = "queries")]
        Event::QueryDone {
            query,
            answered,
            missing,
        } => {
            let missing = missing.len();
            write!(
                f,
                "query {query} is done: {answered} answered, {missing} missing"
            )
        }
        #[cfg(feature = "queries")]
        Event::QueryRefused { query, from } => {
            write!(f, "member {from} refused query {query}")
        }
        #[cfg(feature = "messages")]
        Event::Message {
            from,
            topic,
            payload,
        } => {
            write!(f, "message {topic} from {from}: {}", Quoted(payload))
        }
        #[cfg(feature = "messages")]
        Event::MessageDelivered { message, to } => {
            write!(f, "message {} was delivered to {to}", message.0)
        }
        #[cfg(feature = "messages")]
        Event::MessageFailed {
            message,
            to,
            reason,
        } => {
            write!(f, "message {} to {to} failed: {reason}", message.0)
        }
        Event::AgreementReached { key, value } => match value {
            Some(value) => write!(f, "all members have attribute {key} = {}", Quoted(value)),
            None => write!(f, "no member has attribute {key}"),
        },
        Event::AgreementLost { key } => write!(f, "members disagree on {key}"),
        Event::MapChanged { key, old, new, .. } => {
            match new {
                Some(new) => write!(f, "map key {key} = {}", Quoted(new))?,
                None => write!(f, "map key {key} was deleted or has expired")?,
            }
            old.iter()
                .try_for_each(|old| write!(f, " (was {})", Quoted(old)))
        }
        Event::Conflict {
            key,
            standing,
            lost,
        } => {
            let (kept, lost) = (standing.len(), lost.len());
            write!(
                f,
                "map key {key} was written concurrently: {kept} kept, {lost} lost"
            )
        }
        Event::MapDropped { key, dropped } => {
            let writer = dropped.writer;
            write!(
                f,
                "a value of map key {key} was dropped: peers have pruned its writer {writer}"
            )
        }
        Event::MapDroppedSummary { count } => {
            write!(
                f,
                "{count} unlisted map values were dropped: peers have pruned their writers"
            )
        }
        Event::Isolated => {
            f.write_str("all other members are unreachable: this node is probably partitioned")
        }
        Event::ReportedDown => {
            f.write_str("members may have marked this node down, and taken over its work")
        }
        Event::Rejoined => f.write_str("other members are reachable again, or were forgotten"),
        Event::IdentityConflict { address } => {
            write!(
                f,
                "an older node at {address} has this node's name: restart with another name"
            )
        }
        Event::NameContested { address } => {
            write!(
                f,
                "a newer node at {address} claimed this node's name; keeping the name"
            )
        }
        Event::ClockSkew { id, by, .. } => {
            write!(
                f,
                "the clock of member {id} is or was {by}: correct the wrong clock"
            )
        }
        Event::OwnClockDeviates { by } => write!(f, "this node's clock is {by}: correct it"),
        Event::OwnClockAgrees => f.write_str("this host's clock agrees with its peers again"),
        Event::SettingsDiffer { id, theirs, ours } => write!(
            f,
            "member {id} has settings {theirs}, this node {ours}: compare their configurations"
        ),
        Event::TableFull { name, .. } => {
            write!(
                f,
                "rejected member {name} because the member table is full: raise max_members"
            )
        }
        Event::Refused { id, address } => write!(
            f,
            "member {id} at {address} has a full table and rejects this node: raise max_members"
        ),
        Event::VersionMismatch { address, version } => {
            write!(
                f,
                "{address} uses protocol version {version} and is ignored: upgrade all nodes"
            )
        }
        Event::PathNarrowed { address, longest } => {
            write!(
                f,
                "datagrams over {longest} bytes do not reach {address}, so larger attributes cannot \
                 be sent directly: check for a tunnel or firewall that drops them"
            )
        }
        Event::PathWidened { address } => write!(f, "full-size datagrams reach {address} again"),
        #[cfg(feature = "encryption")]
        Event::EncryptionMismatch { address } => {
            write!(
                f,
                "{address} sends plaintext or uses an unknown key: compare the keys"
            )
        }
        Event::LeaveCompleted => f.write_str("this node has left the cluster"),
        Event::MapSynced => f.write_str("this node has a full copy of the shared map"),
        Event::MapLagged => f.write_str("map events were dropped: read the map to catch up"),
        Event::Lagged => f.write_str("events were dropped: read the node's state to catch up"),
        Event::AttributesNotRestored { attributes } => {
            let count = attributes.len();
            write!(
                f,
                "stored attributes did not fit and were discarded: {count}"
            )
        }
        Event::MemberOutdated {
            name, capability, ..
        } => {
            let remedy = capability.remedy();
            write!(f, "member {name} does not support {capability}: {remedy}")
        }
        Event::BroadcastsMissed {
            from, first, last, ..
        } => {
            write!(f, "missed broadcasts {first} to {last} from {from}")
        }
        Event::MapSyncStalled { id } => {
            write!(
                f,
                "the map cannot sync without member {id}: bring it back, or mark the map as synced"
            )
        }
        Event::HandOverIncomplete { unconfirmed } => write!(f, "{unconfirmed}"),
        Event::MapOverflow { id } => {
            write!(
                f,
                "the keys of member {id} do not fit the map: delete keys, or raise max_map"
            )
        }
    }
}

/// Escapes every character that could break, reorder or hide in a log line.
struct Escaping<'a, 'f>(&'a mut Formatter<'f>);

impl Write for Escaping<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.chars().try_for_each(|c| {
            if c.is_control() || is_invisible(c) {
                write!(self.0, "{}", c.escape_default())
            } else {
                self.0.write_char(c)
            }
        })
    }
}

/// The start of a value, in quotes. Must be written to [`Escaping`].
struct Quoted<'a>(&'a Value);

impl Display for Quoted<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let bytes = self.0.as_bytes();
        let shown = bytes.get(..MAX_DISPLAYED_BYTES).unwrap_or(bytes);
        f.write_char('"')?;
        for chunk in shown.utf8_chunks() {
            for c in chunk.valid().chars() {
                if matches!(c, '"' | '\\') {
                    f.write_char('\\')?;
                }
                f.write_char(c)?;
            }
            write!(f, "{}", chunk.invalid().escape_ascii())?;
        }
        f.write_char('"')?;
        if shown.len() < bytes.len() {
            write!(f, "... ({} bytes)", bytes.len())?;
        }
        Ok(())
    }
}

impl Display for JoinCause {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Learned => "membership learned",
            Self::Incomplete => "still syncing",
            Self::NoSeeds => "no seeds",
            Self::NoAnswer => "no seed answered",
        })
    }
}

impl Display for UpCause {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Joined => "joined",
            Self::Recovered => "recovered",
            Self::Restarted => "restarted",
        })
    }
}

impl Display for SuspicionReason {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Phi => "missed heartbeats",
            Self::LongestSilence => "silence limit reached",
            Self::Refused => "traffic refused",
        })
    }
}

impl Display for DownReason {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Votes => "voted down by its observers",
            Self::Silence => "unreachable",
            Self::Excluded => "no longer admitted",
        })
    }
}

impl Display for ClockDeviation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ahead(by) => write!(f, "{:.1} s ahead", by.as_secs_f64()),
            Self::Behind(by) => write!(f, "{:.1} s behind", by.as_secs_f64()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::format;
    use std::string::{String, ToString};

    use super::*;
    use crate::api::event::Severity;
    use crate::base::identity::{Name, NodeId};
    use crate::base::key_value::Key;

    fn agreed(value: &[u8]) -> String {
        let event = Event::AgreementReached {
            key: Key::new("k").unwrap(),
            value: Some(Value::new(value).unwrap()),
        };
        event
            .to_string()
            .replace("all members have attribute k = ", "")
    }

    #[test]
    fn remote_text_cannot_break_an_event_line() {
        assert_eq!(
            agreed(b"a\r\n\x1b[2J\xff\"\\"),
            r#""a\r\n\u{1b}[2J\xff\"\\""#
        );
        assert_eq!(agreed("é\u{85}".as_bytes()), r#""é\u{85}""#);
        assert_eq!(agreed("a\u{200b}b".as_bytes()), r#""a\u{200b}b""#);
        let event = Event::MemberRemoved {
            id: NodeId::from_u64(1),
            name: Name::new("a\u{2028}b\u{202e}").unwrap(),
        };
        assert_eq!(event.to_string(), r"member a\u{2028}b\u{202e} was removed");
    }

    #[test]
    fn an_event_line_truncates_long_values() {
        let start = "v".repeat(MAX_DISPLAYED_BYTES);
        assert_eq!(agreed(start.as_bytes()), format!("\"{start}\""));
        assert_eq!(
            agreed(&[b'v'; 1000]),
            format!("\"{start}\"... (1000 bytes)")
        );
    }

    #[test]
    fn a_join_is_a_warning_only_if_no_seed_answers() {
        let severity = |cause| Event::Joined { members: 0, cause }.severity();
        assert_eq!(severity(JoinCause::NoSeeds), Severity::Info);
        assert_eq!(severity(JoinCause::NoAnswer), Severity::Warn);
        assert!(Event::Isolated.severity() > Severity::Warn);
    }
}
