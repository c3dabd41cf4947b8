//! Draws the situations of the families `link`, `fleet`, `loops` and `stalls`.

use fastrand::Rng;

use crate::situation::{Download, Failure, Layout, Situation, Stalls, Stress, WRITE_OVERHEAD};

pub fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

impl Situation {
    /// Steady writes to replicas behind a bottleneck.
    pub fn across_link(rng: &mut Rng) -> Self {
        let mut it = loop {
            if let Some(it) = Self::loaded_link(rng) {
                break it;
            }
        };
        let node = rng.usize(it.writers..it.nodes);
        let is_only_replica = it.layout == Layout::FarNode && node == it.near;
        match rng.u8(..6) {
            0 => (it.stress, it.stressed) = (Some(Stress::Pauses(2.0, 30.0)), node..node + 1),
            1 | 2 if !is_only_replica => {
                it.failure = Some((Failure::Crash, node, 90.0 + 60.0 * rng.f64()));
            }
            _ => {}
        }
        it
    }

    /// `None` if the writes would be too few to judge, too many to simulate, or never fit the link.
    fn loaded_link(rng: &mut Rng) -> Option<Self> {
        use Layout::{FarNode, FarSite, Gateways};
        let layout = pick(
            rng,
            &[FarNode, FarNode, FarNode, FarSite, FarSite, Gateways],
        );
        let near = pick(rng, &[1, 1, 3, 5]);
        let far = if layout == FarNode {
            1
        } else {
            pick(rng, &[3, 5])
        };
        let rate = pick(rng, &[256e3, 1e6, 4e6]) / 8.0;
        let rtt = pick(rng, &[0.002, 0.04, 0.04, 0.04, 0.15, 0.6, 1.2, 1.5]);
        let loss: f64 = pick(rng, &[0.0, 0.0, 0.001, 0.01]);
        let queue = f64::max(pick(rng, &[0.05, 0.2, 0.5, 1.5]), 6000.0 / rate);
        let downloads = [Download::WithWrites, Download::AgainstWrites];
        let download = pick(rng, &downloads);
        let download = (rng.u8(..3) == 0).then_some(download);
        let loaded_rtt = rtt + download.map_or(0.0, |_| queue);
        let share = if download == Some(Download::WithWrites) {
            rate / 2.0
        } else {
            rate
        };
        // Random loss limits a TCP connection by the formula of Mathis et al.
        let capacity = f64::min(share, 1.22 * 1400.0 / (loaded_rtt * loss.sqrt()));

        let value = pick(rng, &[100, 900, 900, 8000]);
        let load = pick(rng, &[0.05, 0.15, 0.3, 0.3, 1.5, 2.5]);
        let capacity_in_writes = capacity / (value + WRITE_OVERHEAD) as f64;
        let writes_per_second = load * capacity_in_writes;
        let writers = pick(rng, &[1, near]);
        // The time in which the overwritten keys cross the link once.
        let crossing = pick(rng, &[None, Some(2.0), Some(10.0)]);
        let keys = crossing.map(|it| (it * capacity_in_writes).ceil() as usize);
        let transfers = if load > 1.0 { 5.0 * crossing? } else { 0.0 };
        (0.2..=120.0).contains(&writes_per_second).then(|| Self {
            layout,
            near,
            nodes: near + far,
            is_encrypted: rng.bool(),
            rate,
            rtt,
            queue,
            loss,
            outage: 35.0..pick(rng, &[35.0, 50.0]),
            download,
            writers,
            is_member_state: keys.is_some() && rng.u8(..3) == 0,
            value,
            load,
            writes_per_second,
            keys: keys.map(|it| it.next_multiple_of(writers)),
            judged: 140.0..200.0,
            bound: 5.0 + 8.0 * loaded_rtt + transfers,
            ..Self::default()
        })
    }

    /// A situation of `link` or `fleet`, in which each node has its own turn rate.
    pub fn in_late_loops(rng: &mut Rng) -> Self {
        let mut it = match rng.u8(..4) {
            0 => Self::in_fleet(rng),
            _ => Self::across_link(rng),
        };
        let periods = [0.0, 0.0, 1.0 / 60.0, 0.05, 0.1];
        it.turn_periods = (0..it.nodes).map(|_| pick(rng, &periods)).collect();
        it.has_irregular_turns = rng.bool();
        // The bound counts eight RTTs, and a delay of one period each way adds two to each.
        it.bound += 16.0 * it.turn_periods.iter().copied().fold(0.0, f64::max);
        it
    }

    /// The network, a host or a rack stalls. Then node 0 may crash, or the cut may last.
    pub fn with_stalls(rng: &mut Rng) -> Self {
        let nodes: usize = pick(rng, &[2, 3, 4, 5, 7, 10, 10, 16, 30]);
        let size = pick(rng, &[0, 0, 1, 1, 2, nodes]).min((nodes - 1) / 2);
        let (length, gap) = (
            1.5 + pick(rng, &[4.5, 4.5, 10.0]) * rng.f64(),
            pick(rng, &[3.0, 16.0]),
        );
        let mut at = pick(rng, &[20.0, 80.0]) + rng.f64();
        let mut times = Vec::new();
        for _ in 0..pick(rng, &[1, 1, 3, 5]) {
            times.push(at..at + length);
            at += length + gap;
        }
        let (healed, end) = (at - gap, at + 100.0);
        let crash = match rng.u8(..4) {
            0 => Some(healed - length * rng.f64()),
            1 => Some(healed + pick(rng, &[2.0, 10.0, 60.0])),
            2 if size > 0 => {
                times.pop();
                times.push(healed - length..end);
                None
            }
            _ => None,
        };
        let rack = nodes - size..nodes;
        Self {
            near: nodes,
            nodes,
            is_encrypted: rng.bool(),
            stalls: Some(Stalls { rack, times }),
            failure: crash.map(|at| (Failure::Crash, 0, at)),
            judged: end..end,
            ..Self::default()
        }
    }

    /// One node fails while others on its network are under stress.
    pub fn in_fleet(rng: &mut Rng) -> Self {
        use Failure::{CannotReceive, CannotSend, Crash};
        let nodes = pick(rng, &[3, 4, 5, 7, 10, 10, 16, 30]);
        let stresses = [
            None,
            Some(Stress::Pauses(2.0, 1.5)),
            Some(Stress::Pauses(1.0 + 2.0 * rng.f64(), 0.5 + 2.0 * rng.f64())),
            Some(Stress::Pauses(0.9, 0.1)),
            Some(Stress::Loss(pick(rng, &[0.02, 0.1]))),
            Some(Stress::Loss(pick(rng, &[0.3, 0.5, 0.8]))),
            Some(Stress::LargeAttributes),
        ];
        let stress = pick(rng, &stresses);
        // Node 0 is the victim, and node 1 is never stressed.
        let stressed = pick(rng, &[1, nodes / 2, nodes - 2, nodes - 2]);
        let failure = pick(rng, &[Crash, Crash, Crash, CannotReceive, CannotSend]);
        Self {
            near: nodes,
            nodes,
            is_encrypted: rng.bool(),
            stress,
            stressed: stress.map_or(0..0, |_| nodes - stressed..nodes),
            failure: Some((failure, 0, 100.0 + 10.0 * rng.f64())),
            judged: 170.0..170.0,
            ..Self::default()
        }
    }
}
