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

/// The maximum time that is counted between two samples. A longer gap means that this process was
/// paused.
const MAX_STEP: Duration = Duration::from_secs(2);

/// The latest heartbeat counter of each neighbour.
type Counters = Vec<(NodeId, Option<u64>)>;

/// The monitored members that are up.
#[derive(Debug)]
pub(super) struct Sample {
    counters: Counters,
    /// The time since any of them was last heard from.
    silence: Duration,
}

/// `None` if no monitored member is up, or if this node is not up.
pub(super) fn sample(node: &Node) -> Option<Sample> {
    let neighbours = node.observers(node.id());
    let neighbours = neighbours.iter().filter_map(|id| node.member(*id));
    let neighbours = neighbours.filter(|one| one.status() == Status::Up);
    let heartbeats = neighbours.clone().filter_map(|one| one.heartbeats());
    let silence = heartbeats.map(|one| one.silence).min()?;
    (node.standing() == Standing::Up).then(|| Sample {
        counters: neighbours.map(|one| (one.id(), one.heartbeat())).collect(),
        silence,
    })
}

#[derive(Debug, Default)]
pub(super) struct Inbound {
    last: Option<(Instant, Sample)>,
    unchanged_for: Duration,
}

impl Inbound {
    pub(super) fn update(&mut self, now: Instant, sample: Option<Sample>) {
        self.unchanged_for = match (&self.last, &sample) {
            (Some((at, before)), Some(sample)) if before.counters == sample.counters => {
                self.unchanged_for + now.duration_since(*at).min(MAX_STEP)
            }
            _ => Duration::ZERO,
        };
        self.last = sample.map(|sample| (now, sample));
    }

    /// Whether no heartbeat arrived between the last two samples.
    pub(super) const fn is_in_doubt(&self) -> bool {
        !self.unchanged_for.is_zero()
    }

    /// Whether a neighbour has answered long after the last heartbeat. The pause tolerance decides
    /// how often it is pinged, so the answer need not be recent.
    pub(super) fn is_blocked(&self, interval: Duration) -> bool {
        let Some((_, sample)) = &self.last else {
            return false;
        };
        let answered_after = self.unchanged_for.saturating_sub(sample.silence);
        answered_after > MAX_STEP.max(interval * MISSED_INTERVALS)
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
        is_blocked_with(seconds, counter, |_| 0)
    }

    fn is_blocked_with(
        seconds: impl Iterator<Item = u32>,
        counter: fn(u32) -> Option<u64>,
        silence: fn(u32) -> u32,
    ) -> bool {
        let (mut inbound, start) = (Inbound::default(), Instant::now());
        let id = NodeId::of(&Name::new("a").unwrap());
        for second in seconds {
            let sample = Sample {
                counters: vec![(id, counter(second))],
                silence: SECOND * silence(second),
            };
            inbound.update(start + SECOND * second, Some(sample));
        }
        inbound.is_blocked(SECOND)
    }

    #[test]
    fn rare_answers_count_and_silence_does_not() {
        for end in 11..30 {
            assert!(is_blocked_with(0..end, |_| None, |second| second % 5));
            assert!(!is_blocked_with(0..end, |_| None, |second| second));
        }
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
