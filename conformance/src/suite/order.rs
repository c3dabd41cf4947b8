//! Checks the order of a node's events about other members.

use std::collections::BTreeMap;

use gossip_core::{Event, Generation, NodeId, UpCause};

/// The last membership event about a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Last {
    Up(Generation),
    Down(Generation),
    Left(Generation),
}

/// Describes the first ordering violation in a node's complete event history, if there is one.
///
/// For each member, `MemberUp` comes first, then attribute changes, then `MemberDown` or
/// `MemberLeft`. Another `MemberUp` must be a recovery or have a higher generation.
pub(super) fn broken(events: &[Event]) -> Option<String> {
    let mut members: BTreeMap<NodeId, Last> = BTreeMap::new();
    for event in events {
        let wrong = match event {
            Event::MemberUp {
                id,
                generation,
                cause,
                ..
            } => {
                let before = members.insert(*id, Last::Up(*generation));
                wrong_up(before, *generation, *cause)
            }
            Event::MemberDown { id, generation, .. } => {
                let before = members.insert(*id, Last::Down(*generation));
                wrong_end(before, *generation)
            }
            Event::MemberLeft { id, generation, .. } => {
                let before = members.insert(*id, Last::Left(*generation));
                // A member that was marked down may turn out to have left.
                match before {
                    Some(Last::Down(up)) if up == *generation => None,
                    _ => wrong_end(before, *generation),
                }
            }
            Event::AttributeChanged { id, .. } if !members.contains_key(id) => {
                Some("precedes the member's MemberUp")
            }
            _ => None,
        };
        if let Some(wrong) = wrong {
            return Some(format!("{event:?} {wrong}"));
        }
    }
    None
}

fn wrong_up(before: Option<Last>, new: Generation, cause: UpCause) -> Option<&'static str> {
    match (before, cause) {
        (None, UpCause::Joined) => None,
        (None, _) => Some("reports the return of a member that was never up"),
        (Some(Last::Up(old) | Last::Down(old) | Last::Left(old)), UpCause::Restarted)
            if new > old =>
        {
            None
        }
        (Some(Last::Down(old)), UpCause::Recovered) if new == old => None,
        (Some(_), UpCause::Joined) => Some("reports a known member as newly joined"),
        (Some(_), _) => Some("is inconsistent with earlier events"),
    }
}

fn wrong_end(before: Option<Last>, generation: Generation) -> Option<&'static str> {
    match before {
        Some(Last::Up(up)) if up == generation => None,
        Some(Last::Up(_)) => Some("has a different generation than the last MemberUp"),
        _ => Some("concerns a member that was not up"),
    }
}
