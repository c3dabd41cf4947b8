//! Detects that peers cannot reach this node's advertised address.
//!
//! Peers answer a ping at its source address, but send heartbeats to the advertised one. If
//! neighbours keep answering while none of their heartbeats arrives, that address does not work.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use gossip_mio::TransportKind;
use gossip_mio::gossip_core::{Node, NodeId, Standing, Status};

use crate::base::protocol;

/// The number of gossip intervals without any heartbeat after which packet loss is an unlikely
/// explanation.
const MISSED_INTERVALS: u32 = 8;

/// A monitored member counts as answering pings if it was heard from within this many gossip
/// intervals.
const ANSWERING_INTERVALS: u32 = 3;

/// The maximum time that is counted between two samples. A longer gap means that this process was
/// paused.
const MAX_STEP: Duration = Duration::from_secs(2);

/// The latest heartbeat counter of each neighbour.
type Counters = Vec<(NodeId, Option<u64>)>;

/// The latest heartbeat counters of the monitored members that are up. `None` if none of them
/// answers, or if this node is not up.
pub(super) fn sample(node: &Node, interval: Duration) -> Option<Counters> {
    let neighbours = node.observers(node.id());
    let neighbours = neighbours.iter().filter_map(|id| node.member(*id));
    let neighbours = neighbours.filter(|one| one.status() == Status::Up);
    let mut heartbeats = neighbours.clone().filter_map(|one| one.heartbeats());
    let answers = heartbeats.any(|one| one.silence < interval * ANSWERING_INTERVALS);
    (answers && node.standing() == Standing::Up)
        .then(|| neighbours.map(|one| (one.id(), one.heartbeat())).collect())
}

#[derive(Debug, Default)]
pub(super) struct Inbound {
    last: Option<(Instant, Counters)>,
    unchanged_for: Duration,
}

impl Inbound {
    pub(super) fn update(&mut self, now: Instant, sample: Option<Counters>) {
        self.unchanged_for = match (&self.last, &sample) {
            (Some((at, before)), Some(counters)) if before == counters => {
                self.unchanged_for + now.duration_since(*at).min(MAX_STEP)
            }
            _ => Duration::ZERO,
        };
        self.last = sample.map(|counters| (now, counters));
    }

    /// Whether no heartbeat arrived between the last two samples.
    pub(super) const fn is_in_doubt(&self) -> bool {
        !self.unchanged_for.is_zero()
    }

    pub(super) fn is_blocked(&self, interval: Duration) -> bool {
        self.unchanged_for > MAX_STEP.max(interval * MISSED_INTERVALS)
    }
}

/// An advertised address at which no heartbeats arrive.
#[derive(Debug)]
pub(crate) struct Unreachable {
    pub(crate) advertised: SocketAddr,
    pub(super) local: SocketAddr,
    pub(super) transport: TransportKind,
}

impl Unreachable {
    pub(crate) fn reason(&self) -> String {
        format!(
            "peers answer this node but their heartbeats do not arrive, so they probably cannot \
             reach its advertised address {}, do not admit it, or have reached max_members",
            self.advertised
        )
    }

    pub(crate) fn remedy(&self) -> String {
        let protocol = protocol::needed_by(self.transport);
        let check = match self.advertised == self.local {
            true => format!(
                "allow incoming {protocol}, or behind NAT set --advertise to a forwarded port"
            ),
            false => format!(
                "correct --advertise, or forward {protocol} from there to {}",
                self.local
            ),
        };
        format!(
            "if this node's log reports a full member table, raise max_members on every node; \
             otherwise {check}; gossip doctor on a peer shows the source address that it sees"
        )
    }
}

#[cfg(test)]
mod tests {
    use gossip_mio::gossip_core::Name;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Whether the address counts as blocked after samples at these seconds.
    fn is_blocked(seconds: impl Iterator<Item = u32>, counter: fn(u32) -> Option<u64>) -> bool {
        let (mut inbound, start) = (Inbound::default(), Instant::now());
        let id = NodeId::of(&Name::new("a").unwrap());
        for second in seconds {
            inbound.update(start + SECOND * second, Some(vec![(id, counter(second))]));
        }
        inbound.is_blocked(SECOND)
    }

    #[test]
    fn only_a_lasting_lack_of_heartbeats_counts() {
        assert!(is_blocked(0..10, |_| None));
        assert!(is_blocked(0..20, |second| Some(second.min(5).into())));
        assert!(!is_blocked(0..5, |_| None), "too early");
        assert!(
            !is_blocked(0..60, |second| Some((second / 6).into())),
            "loss"
        );
        assert!(!is_blocked([0, 600].into_iter(), |_| Some(1)), "a pause");
        assert!(
            !is_blocked(0..21, |second| (second == 20).then_some(1)),
            "fixed"
        );
    }
}
