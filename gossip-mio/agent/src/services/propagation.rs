//! The propagation latency of other nodes' writes.

use std::time::Duration;

use gossip_mio::Durations;
use gossip_mio::gossip_core::{Event, NodeId, UnixTime};

/// Histograms of the time from a remote write to its local event. They include clock skew.
#[derive(Debug, Default)]
pub(super) struct Propagation {
    /// When this node joined. Older writes arrive with the initial sync and are not measured.
    joined: Option<UnixTime>,
    pub(super) map: Durations,
    pub(super) attributes: Durations,
}

impl Propagation {
    /// Records how long another node's write took to arrive, if `event` reports one. `own` is this
    /// node, and `written` is the write time for attribute events.
    pub(super) fn follow(
        &mut self,
        own: NodeId,
        event: &Event,
        written: Option<UnixTime>,
        now: UnixTime,
    ) {
        let (writer, written, times) = match event {
            // `Joined` may be among the dropped events.
            Event::Joined { .. } | Event::Lagged => {
                self.joined.get_or_insert(now);
                return;
            }
            Event::MapChanged { writer, stamp, .. } => (writer, Some(stamp.time()), &mut self.map),
            Event::AttributeChanged { id, .. } => (id, written, &mut self.attributes),
            _ => return,
        };
        let counts = |written: &UnixTime| self.joined.is_some_and(|joined| *written >= joined);
        if let Some(written) = written.filter(counts)
            && *writer != own
        {
            // The difference is negative if the writer's clock is ahead.
            let millis = now.as_millis().saturating_sub(written.as_millis());
            times.note(Duration::from_millis(millis));
        }
    }
}

#[cfg(test)]
mod tests {
    use gossip_mio::gossip_core::{JoinCause, Key, Name, Stamp};

    use super::*;

    #[test]
    fn writes_of_others_count_from_when_this_node_joined() {
        let [own, other] = ["a", "b"].map(|name| NodeId::of(&Name::new(name).unwrap()));
        let joined = Event::Joined {
            members: 1,
            cause: JoinCause::Learned,
        };
        let write = |writer, written| Event::MapChanged {
            key: Key::new("k").unwrap(),
            old: None,
            new: None,
            writer,
            stamp: Stamp::at(UnixTime::from_millis(written)),
        };
        let mut propagation = Propagation::default();
        for (now, event, expected) in [
            (900, write(other, 800), (0, 0)),
            (1000, joined, (0, 0)),
            (1100, write(other, 999), (0, 0)),
            (1100, write(own, 1050), (0, 0)),
            (1100, write(other, 1050), (1, 50)),
            // The writer's clock is ahead.
            (1100, write(other, 9000), (2, 50)),
        ] {
            propagation.follow(own, &event, None, UnixTime::from_millis(now));
            let times = propagation.map;
            let totals = (times.count(), times.sum().as_millis());
            assert_eq!(totals, expected, "{event:?}");
        }
        let set = Event::AttributeChanged {
            id: other,
            key: Key::new("k").unwrap(),
            value: None,
        };
        for (written, count) in [(None, 0), (Some(999), 0), (Some(1050), 1)] {
            let written = written.map(UnixTime::from_millis);
            propagation.follow(own, &set, written, UnixTime::from_millis(1100));
            assert_eq!(propagation.attributes.count(), count);
        }
    }
}
