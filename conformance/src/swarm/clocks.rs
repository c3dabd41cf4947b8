//! Correlated wall-clock errors, such as a faulty time server causes.

use super::episode::{Episode, What, WrongClocks};
use super::random::{choose, within};
use crate::sim::{HostId, Seeds, Stream, Time, chance, pick};

/// In a fifth of all trials, gives one host, a minority or a majority the same clock error, from
/// the start or later. Two of the five offsets make peers reject the hosts' writes, and drift lets
/// an offset cross a limit during the run.
pub(super) fn draw(seed: u64, episodes: &mut Vec<Episode>, hosts: usize, ends: Time) {
    let rng = &mut Seeds::new(seed).rng(Stream::Clocks);
    if !chance(rng, 0.2) {
        return;
    }
    let minority = hosts.saturating_sub(1) / 2;
    let wrong = *choose(rng, &[1, minority.max(1), hosts / 2 + 1]);
    let mut all: Vec<HostId> = (0..hosts).map(HostId::at).collect();
    while all.len() > wrong {
        all.swap_remove(pick(rng, all.len()));
    }
    let by = *choose(rng, &[0, 29_500, 59_500, 90_000, 3_600_000]);
    let clocks = WrongClocks {
        hosts: all,
        ahead_ms: if chance(rng, 0.5) { by } else { -by },
        gain_ms: *choose(rng, &[0, 10, -10]),
    };
    let begins = if chance(rng, 0.5) {
        Time::START
    } else {
        within(rng, Time::START, ends.since(Time::START))
    };
    episodes.push(Episode {
        number: episodes.len(),
        begins,
        ends: within(rng, begins, ends.since(begins)),
        what: What::Clocks(clocks),
    });
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;

    #[test]
    fn a_drifting_clock_is_updated_each_second() {
        let clocks = |ahead_ms, gain_ms| WrongClocks {
            hosts: Vec::new(),
            ahead_ms,
            gain_ms,
        };
        let readings = |clocks: WrongClocks| -> Vec<(u64, i64)> {
            let readings = clocks.readings(Duration::from_millis(2500));
            readings
                .map(|(at, wall)| (at.as_secs(), wall.ahead_ms))
                .collect()
        };
        assert_eq!(readings(clocks(-5, 10)), [(0, -5), (1, 5), (2, 15)]);
        assert_eq!(readings(clocks(7, 0)), [(0, 7)]);
    }
}
