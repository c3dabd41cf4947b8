//! Checks that views stabilise when links are permanently broken.
//!
//! Reachability depends only on the links. With a constant pattern, every node must therefore reach
//! some stable view within a bound, even while nodes write.

use gossip_core::{Command, Config, Event, Key, NodeId, UpCause, Value};

use super::random::choose;
use crate::invariant::Violation;
use crate::sim::network::{Links, PATTERNS};
use crate::sim::{Finding, HostId, Seeds, Step, Stream, Time, World, between};

/// The intervals within which views must stabilise.
pub(super) const SETTLE_INTERVALS: u32 = 300;

/// The intervals for which they must then stay unchanged.
pub(super) const STABLE_INTERVALS: u32 = 100;

/// Links break in one of every `ONE_IN` trials.
const ONE_IN: u64 = 5;

/// Draws a pattern for some trials. Trials that remove members during the check are excluded,
/// because a live member refutes its removal, which changes views.
pub(super) fn draw(seed: u64, config: &Config) -> Option<Links> {
    let rng = &mut Seeds::new(seed).rng(Stream::Pattern);
    let links = *choose(rng, &PATTERNS);
    let is_drawn = between(rng, 1, ONE_IN) == 1;
    let keeps = config
        .interval
        .saturating_mul(SETTLE_INTERVALS + STABLE_INTERVALS)
        < config.remove_after;
    (is_drawn && keeps).then_some(links)
}

/// Whether the last step has removed a member.
pub(super) fn has_removal(world: &World) -> bool {
    let mut events = world.events().iter();
    events.any(|event| matches!(event, Event::MemberRemoved { .. }))
}

/// A finding for each status change among the events of a step.
pub(super) fn changes(world: &World, step: Step) -> Vec<Finding> {
    let about = world.events().iter().filter_map(|event| {
        let about: NodeId = match event {
            Event::MemberDown { id, .. } => *id,
            Event::MemberUp { id, cause, .. } if *cause == UpCause::Recovered => *id,
            _ => return None,
        };
        Some(about)
    });
    let finding = |about| Finding {
        at: step.at,
        host: step.host,
        violation: Violation::Unsteady { about },
    };
    about.map(finding).collect()
}

/// The commands that make a member write to its log. Until it has accepted one, they first delete
/// another attribute, because its attributes may be full. A member that writes nothing can be
/// removed from a crowded table, which changes views (rule F50).
pub(super) fn update(world: &World, host: HostId, now: Time) -> Vec<Command> {
    let key = Key::new("links").expect("a valid key");
    let value = Value::new(now.as_nanos().to_string()).expect("a valid value");
    let own = (world.host(host).node()).and_then(|node| node.member(node.id()));
    let other = own
        .filter(|own| own.attribute(&key).is_none())
        .and_then(|own| Key::new(own.attributes().next()?.0).ok());
    let unset = other.map(|key| Command::Unset { key });
    unset
        .into_iter()
        .chain([Command::Set { key, value }])
        .collect()
}
