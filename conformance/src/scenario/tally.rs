//! Records which nodes marked which members down, and whether they were right.

use gossip_core::{Event, Generation, UpCause};

use crate::sim::{HostId, Step, Time, World};

/// A record of one node marking another down, or up again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sighting {
    /// The time of the change.
    pub at: Time,
    /// The node that marked the member.
    pub observer: HostId,
    /// The member that was marked.
    pub subject: HostId,
    /// The subject's generation.
    pub generation: Generation,
    /// How the member was marked.
    pub verdict: Verdict,
}

/// How one node marked another: rightly down, wrongly down, or up again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Correctly marked down: the member is not running or is unreachable.
    Down,
    /// A false positive: the member is running and reachable in both directions.
    WronglyDown,
    /// Marked up again.
    UpAgain(UpCause),
}

/// A record of every time that a node marked a member down or up again. The first time that a node
/// sees a member does not count.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    sightings: Vec<Sighting>,
}

impl Tally {
    /// Records the events of a step.
    pub(crate) fn note(&mut self, world: &World, step: Step) {
        for event in world.events() {
            let (id, generation, cause) = match event {
                Event::MemberDown { id, generation, .. } => (*id, *generation, None),
                Event::MemberUp {
                    id,
                    generation,
                    cause,
                    ..
                } if *cause != UpCause::Joined => (*id, *generation, Some(*cause)),
                _ => continue,
            };
            let Some(subject) = world.host_of(id) else {
                continue;
            };
            let verdict = match cause {
                Some(cause) => Verdict::UpAgain(cause),
                None if deserves_up(world, step.host, subject, generation) => Verdict::WronglyDown,
                None => Verdict::Down,
            };
            self.sightings.push(Sighting {
                at: step.at,
                observer: step.host,
                subject,
                generation,
                verdict,
            });
        }
    }

    /// All recorded changes, in chronological order.
    #[must_use]
    pub(crate) fn sightings(&self) -> &[Sighting] {
        &self.sightings
    }

    /// The cases in which a member was marked down although it was alive and reachable.
    pub(crate) fn wrong_downs(&self) -> impl Iterator<Item = &Sighting> {
        let wrong = |sighting: &&Sighting| sighting.verdict == Verdict::WronglyDown;
        self.sightings.iter().filter(wrong)
    }

    /// All cases in which a member was marked down, rightly or not.
    pub(crate) fn downs(&self) -> impl Iterator<Item = &Sighting> {
        let down = |s: &&Sighting| matches!(s.verdict, Verdict::Down | Verdict::WronglyDown);
        self.sightings.iter().filter(down)
    }

    pub(crate) fn clear(&mut self) {
        self.sightings.clear();
    }
}

/// Whether a member runs in this generation, and both can reach each other directly.
fn deserves_up(world: &World, observer: HostId, subject: HostId, generation: Generation) -> bool {
    let host = world.host(subject);
    host.runs()
        && host
            .node()
            .is_some_and(|node| node.generation() == generation)
        && !world.network().separates(observer, subject)
}
