//! The times of status changes that members do not publish themselves.
//!
//! An agent records the changes that it sees. For members that went down before it joined, it asks
//! agents that have been up for longer.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, SystemTime};

use gossip_mio::gossip_core::{Event, NodeId, UpCause};

/// When each member last changed status.
#[derive(Debug, Default)]
pub(crate) struct Since {
    times: HashMap<NodeId, SystemTime>,
    /// The members that other agents have already been asked about.
    asked: HashSet<NodeId>,
}

impl Since {
    /// Updates the times from an event.
    pub(crate) fn follow(&mut self, event: &Event, now: SystemTime) {
        match event {
            Event::MemberDown { id, .. }
            | Event::MemberLeft { id, .. }
            | Event::MemberUp {
                id,
                cause: UpCause::Recovered,
                ..
            } => {
                self.times.insert(*id, now);
            }
            // From now on, the time that the member publishes applies.
            Event::MemberUp { id, .. } | Event::MemberRemoved { id, .. } => {
                self.times.remove(id);
                self.asked.remove(id);
            }
            // A dropped `MemberRemoved` would otherwise leak its entry.
            Event::Lagged => *self = Self::default(),
            _ => {}
        }
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<SystemTime> {
        self.times.get(&id).copied()
    }

    /// The seconds since a member's last status change.
    pub(crate) fn age(&self, id: NodeId, now: SystemTime) -> Option<u64> {
        let age = now.duration_since(self.get(id)?);
        Some(age.unwrap_or_default().as_secs())
    }

    /// The members in `gone` for which other agents have yet to be asked when they went down or
    /// left.
    pub(crate) fn unknown(&self, gone: Vec<NodeId>) -> Vec<NodeId> {
        let is_open = |id: &NodeId| !self.times.contains_key(id) && !self.asked.contains(id);
        gone.into_iter().filter(is_open).collect()
    }

    /// Records other agents' reports of how many seconds ago a member went down or left. The
    /// earliest time wins.
    pub(crate) fn learn(&mut self, id: NodeId, ages: impl Iterator<Item = u64>, now: SystemTime) {
        self.asked.insert(id);
        let first = ages.max().map(Duration::from_secs);
        if let Some(then) = first.and_then(|age| now.checked_sub(age)) {
            self.times.entry(id).or_insert(then);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use gossip_mio::gossip_core::Name;

    use super::*;

    #[test]
    fn a_status_change_before_this_node_started_takes_the_earliest_time_that_peers_report() {
        let second = |at| UNIX_EPOCH + Duration::from_secs(at);
        let [a, b] = ["a", "b"].map(|name| NodeId::of(&Name::new(name).unwrap()));
        let mut since = Since::default();
        assert_eq!(since.unknown(vec![a, b]), [a, b]);
        since.learn(a, [5, 70, 60].into_iter(), second(100));
        since.learn(b, [].into_iter(), second(100));
        assert_eq!((since.get(a), since.get(b)), (Some(second(30)), None));
        assert_eq!(since.age(a, second(130)), Some(100));
        assert_eq!(since.unknown(vec![a, b]), []);

        let left = Event::MemberRemoved {
            id: a,
            name: Name::new("a").unwrap(),
        };
        since.follow(&left, second(200));
        assert_eq!(since.get(a), None);
    }
}
