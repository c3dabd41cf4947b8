//! Liveness and readiness checks, for probes and `gossip check`.
//!
//! A failed liveness probe restarts the agent, so it never depends on other members. Readiness
//! follows `Node::readiness`: once the agent is ready, other members count only if the request or
//! the config file asks for that. Otherwise one failure could take every agent out of service.

use std::time::Duration;

use gossip_mio::gossip_core::{Readiness, Standing};

use super::Control;
use super::router::Answer;
use super::status::{counts, lag};
use crate::api::Timed;
use crate::api::cluster::{Probe, ProbeCheck, Verdict, variant_name};
use crate::base::parse;
use crate::http::message::Request;
use crate::http::refusal::Refusal;
use crate::output::map;
use crate::services::diagnosis::conditions::Condition;
use crate::services::seeds;
use crate::settings::ready::Ready;

/// The minimum time without progress after which the event loop counts as hung.
const MIN_HANG_TIME: Duration = Duration::from_secs(10);

/// The minimum number of gossip intervals without progress after which the event loop counts as
/// hung. `MIN_HANG_TIME` must have passed as well.
const MIN_HANG_INTERVALS: u32 = 5;

impl Verdict {
    /// `Ok` if the condition holds, and `bad` otherwise.
    const fn unless(holds: bool, bad: Self) -> Self {
        match holds {
            true => Self::Ok,
            false => bad,
        }
    }
}

/// The result of one check.
struct CheckResult {
    name: &'static str,
    verdict: Verdict,
    message: String,
}

/// Whether an event loop is hung, given the time since its last iteration.
pub(crate) fn hangs(last_turn: Duration, interval: Duration) -> bool {
    last_turn > MIN_HANG_TIME.max(interval * MIN_HANG_INTERVALS)
}

/// The liveness check. `last_turn` is the time since the event loop's last iteration.
fn check_event_loop(
    name: &str,
    is_running: bool,
    last_turn: Duration,
    interval: Duration,
) -> CheckResult {
    let hangs = hangs(last_turn, interval);
    let message = match (is_running, hangs) {
        (false, _) => format!("{name} has stopped"),
        (true, true) => format!("{name} has hung for {} s", last_turn.as_secs()),
        (true, false) => format!("{name} is running"),
    };
    CheckResult {
        name: "loop",
        verdict: Verdict::unless(is_running && !hangs, Verdict::Crit),
        message,
    }
}

/// The inputs of the readiness checks.
struct ReadinessInputs {
    standing: Standing,
    readiness: Readiness,
    is_synced: bool,
    is_isolated: bool,
    /// Whether the node has seeds, but none answers and it knows no other member.
    is_alone: bool,
    up: u64,
    down: u64,
    suspect: u64,
    /// Members that have not returned after a restart of the whole cluster.
    missing: u64,
    /// The time since the node's member table last matched a peer's.
    unsettled: Duration,
}

/// Additional readiness conditions from the request.
#[derive(Clone, Copy, Debug, Default)]
struct ProbeConditions {
    /// The maximum number of members that are down or missing.
    max_down: Option<u64>,
    /// The maximum time since the node's member table last matched a peer's.
    unsettled: Option<Duration>,
}

impl ReadinessInputs {
    fn checks(&self, name: &str, ready: Ready, wanted: ProbeConditions) -> Vec<CheckResult> {
        let Self {
            standing,
            readiness,
            is_synced,
            is_isolated,
            is_alone,
            up,
            down,
            suspect,
            missing,
            unsettled,
        } = *self;
        let min_up = u64::from(ready.members);
        // An isolated node lists its peers as suspect while it withholds its verdicts.
        let withheld = if is_isolated { suspect } else { 0 };
        let members = match wanted.max_down {
            Some(max) if down + withheld + missing > max => Verdict::Crit,
            _ if up < min_up => Verdict::Crit,
            _ => Verdict::unless(down + suspect + missing == 0, Verdict::Warn),
        };
        let mut members_message = match up < min_up {
            true => format!("{up} of {min_up} members up, {down} down"),
            false if up == 1 => format!("1 member up, {down} down"),
            false => format!("{up} members up, {down} down"),
        };
        if withheld > 0 {
            members_message += &format!(", {withheld} suspect");
        }
        if missing > 0 {
            members_message += &format!(", {missing} missing");
        }
        let standing_message = variant_name(standing);
        let map_message = match is_synced {
            true => "the shared map is synced",
            false => "the shared map is not synced yet",
        };
        let isolated = ready.not_isolated.then(|| CheckResult {
            name: "isolated",
            verdict: Verdict::unless(!is_isolated, Verdict::Crit),
            message: match is_isolated {
                true => format!("{name} cannot reach any other member"),
                false => format!("{name} is not isolated"),
            },
        });
        let settled = wanted.unsettled.map(|max| CheckResult {
            name: "settled",
            verdict: Verdict::unless(unsettled <= max, Verdict::Crit),
            message: match unsettled.as_secs() {
                0 => "the member table matches a peer's".to_owned(),
                seconds => format!("the member table has matched no peer's for {seconds} s"),
            },
        });
        let always = [
            // A node that lost a name conflict also counts as left.
            CheckResult {
                name: "standing",
                verdict: Verdict::unless(standing == Standing::Up, Verdict::Crit),
                message: format!("{name} is {standing_message}"),
            },
            CheckResult {
                name: "members",
                verdict: members,
                message: members_message,
            },
            CheckResult {
                name: "map",
                verdict: Verdict::unless(is_synced, Verdict::Crit),
                message: map_message.to_owned(),
            },
        ];
        let seeds = |verdict, message: &str| CheckResult {
            name: "seeds",
            verdict,
            message: format!("{message}, see gossip status"),
        };
        let alone = match readiness {
            Readiness::SeedsUnresolved => Some(seeds(Verdict::Crit, "no seed name resolves")),
            Readiness::NoSeedAnswered => Some(seeds(Verdict::Crit, "no seed answers")),
            Readiness::AwaitingCluster => Some(seeds(Verdict::Crit, &readiness.to_string())),
            _ => is_alone.then(|| seeds(Verdict::Warn, "no seed answers")),
        };
        let more = [isolated, settled, alone].into_iter().flatten();
        always.into_iter().chain(more).collect()
    }
}

impl Control {
    /// Serves `/livez`. If the event loop hangs while it holds the node's lock, so does this.
    pub(super) fn live(&self, request: &Request) -> Answer {
        let (handle, interval) = (&self.handle, self.config.node.interval);
        let last_turn = handle.last_turn();
        let check = check_event_loop(&self.config.name, handle.is_running(), last_turn, interval);
        probe_response(&[check], request)
    }

    /// Serves `/readyz`.
    pub(super) fn ready(&self, request: &Request) -> Result<Answer, Refusal> {
        let max_down = request.parameter("max_down").map(str::parse).transpose();
        let max_down = max_down.map_err(|_| {
            Refusal::new(400, "max_down is not a number: use a whole number, like 0")
        })?;
        let max = request.parameter("unsettled").map(parse::duration);
        let max = max.transpose();
        let wanted = ProbeConditions {
            max_down,
            unsettled: max.map_err(|e| {
                Refusal::new(400, format!("the parameter unsettled is invalid: {e}"))
            })?,
        };
        let missing = u64::try_from(self.missing().len()).unwrap_or(u64::MAX);
        let unsettled = self.unsettled();
        let local = self.handle.local_addr();
        let seen = self.handle.read(|node| {
            let counts = counts(node);
            ReadinessInputs {
                standing: node.standing(),
                readiness: node.readiness(),
                is_synced: node.is_map_synced(),
                is_isolated: node.is_isolated(),
                is_alone: seeds::are_silent(node, local),
                up: counts.up,
                down: counts.down,
                suspect: counts.suspect,
                missing,
                unsettled,
            }
        });
        let ready = self.reload.as_ref().map(|reload| reload.ready());
        let mut checks = seen.checks(&self.config.name, ready.unwrap_or_default(), wanted);
        if let Some(stall) = self.diagnosis.stalled_sync()
            && let Some(check) = checks.iter_mut().find(|check| check.name == "map")
        {
            check.message = stall;
        }
        if let Some(message) = map::describe_stall(&self.handle.read(map::missing_holders)) {
            checks.push(CheckResult {
                name: "map_holders",
                verdict: Verdict::Crit,
                message,
            });
        }
        // Conditions leave the agent ready, because one cause can affect all agents at once.
        checks.extend(self.diagnosis.conditions().iter().map(|one| CheckResult {
            name: one.name,
            verdict: Verdict::Warn,
            message: self.probe_message(one),
        }));
        Ok(probe_response(&checks, request))
    }

    /// Probes need no token, so most causes are left to `gossip doctor`.
    fn probe_message(&self, condition: &Condition) -> String {
        let summary = condition.summary;
        let detailed = match *condition {
            Condition::MAP_LAG => self
                .handle
                .read(lag)
                .describe()
                .map(|lag| format!("replication is {lag}")),
            Condition::STORE => self
                .diagnosis
                .cause_of(condition)
                .map(|cause| format!("{summary}, {cause}")),
            _ => self.diagnosis.describe_address(condition),
        };
        detailed.unwrap_or_else(|| format!("{summary}, see gossip doctor"))
    }
}

/// Builds a response with the worst result among `checks`. With the query parameter `verbose`, it
/// also lists each check.
fn probe_response(checks: &[CheckResult], request: &Request) -> Answer {
    let verdicts = checks.iter().map(|check| check.verdict);
    let verdict = verdicts.max().unwrap_or(Verdict::Ok);
    let message: Vec<_> = checks.iter().map(|check| check.message.as_str()).collect();
    let listed = checks.iter().map(|check| ProbeCheck {
        check: check.name.to_owned(),
        verdict: check.verdict,
        text: check.message.clone(),
    });
    let probe = Timed::now(Probe {
        verdict,
        text: message.join(", "),
        checks: request.parameter("verbose").map(|_| listed.collect()),
    });
    match verdict {
        Verdict::Crit => Answer::unmet(&probe),
        _ => Answer::json(&probe),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readiness_ignores_peers_unless_requested() {
        use Verdict::{Crit, Ok, Warn};
        for (standing, is_synced, down, max_down, expected) in [
            (Standing::Up, true, 0, None, [Ok, Ok, Ok]),
            (Standing::Up, true, 1, None, [Ok, Warn, Ok]),
            (Standing::Up, true, 1, Some(0), [Ok, Crit, Ok]),
            (Standing::Up, true, 1, Some(1), [Ok, Warn, Ok]),
            (Standing::Up, false, 0, None, [Ok, Ok, Crit]),
            (Standing::Joining, false, 0, None, [Crit, Ok, Crit]),
            (Standing::Leaving, true, 0, None, [Crit, Ok, Ok]),
            (Standing::Left, true, 0, None, [Crit, Ok, Ok]),
        ] {
            let seen = ReadinessInputs {
                standing,
                readiness: Readiness::Ready,
                is_synced,
                is_isolated: false,
                is_alone: false,
                up: 1,
                down,
                suspect: 0,
                missing: 0,
                unsettled: Duration::ZERO,
            };
            let wanted = ProbeConditions {
                max_down,
                unsettled: None,
            };
            let checks = seen.checks("a", Ready::default(), wanted);
            let verdicts: Vec<_> = checks.iter().map(|check| check.verdict).collect();
            assert_eq!(verdicts, expected, "{standing:?} {is_synced} {down}");
        }
    }

    #[test]
    fn the_suspects_of_an_isolated_node_count_as_down() {
        for (is_isolated, expected) in [(false, Verdict::Warn), (true, Verdict::Crit)] {
            let seen = ReadinessInputs {
                standing: Standing::Up,
                readiness: Readiness::Ready,
                is_synced: true,
                is_isolated,
                is_alone: false,
                up: 1,
                down: 0,
                suspect: 3,
                missing: 0,
                unsettled: Duration::ZERO,
            };
            let wanted = ProbeConditions {
                max_down: Some(1),
                unsettled: None,
            };
            let checks = seen.checks("a", Ready::default(), wanted);
            assert_eq!(checks.iter().map(|it| it.verdict).max(), Some(expected));
        }
    }

    #[test]
    fn the_ready_section_of_the_config_adds_readiness_conditions() {
        for (members, not_isolated, is_isolated, expected) in [
            (0, false, true, Verdict::Ok),
            (2, false, false, Verdict::Ok),
            (3, false, false, Verdict::Crit),
            (0, true, false, Verdict::Ok),
            (0, true, true, Verdict::Crit),
        ] {
            let seen = ReadinessInputs {
                standing: Standing::Up,
                readiness: Readiness::Ready,
                is_synced: true,
                is_isolated,
                is_alone: false,
                up: 2,
                down: 0,
                suspect: 0,
                missing: 0,
                unsettled: Duration::ZERO,
            };
            let ready = Ready {
                members,
                not_isolated,
            };
            let checks = seen.checks("a", ready, ProbeConditions::default());
            let worst = checks.iter().map(|check| check.verdict).max();
            assert_eq!(worst, Some(expected), "{ready:?} {is_isolated}");
        }
    }

    #[test]
    fn missing_members_and_divergence_fail_the_check_only_if_limits_are_given() {
        let minute = Duration::from_mins(1);
        let seen = ReadinessInputs {
            standing: Standing::Up,
            readiness: Readiness::Ready,
            is_synced: true,
            is_isolated: false,
            is_alone: false,
            up: 1,
            down: 0,
            suspect: 0,
            missing: 2,
            unsettled: minute,
        };
        for (max_down, unsettled, expected) in [
            (None, None, Verdict::Warn),
            (Some(2), Some(minute), Verdict::Warn),
            (Some(1), None, Verdict::Crit),
            (None, Some(minute / 2), Verdict::Crit),
        ] {
            let wanted = ProbeConditions {
                max_down,
                unsettled,
            };
            let checks = seen.checks("a", Ready::default(), wanted);
            let worst = checks.iter().map(|check| check.verdict).max();
            assert_eq!(worst, Some(expected), "{wanted:?}");
        }
    }

    #[test]
    fn the_event_loop_check_fails_once_a_stall_exceeds_ten_seconds_and_five_intervals() {
        let seconds = Duration::from_secs;
        for (is_running, last_turn, interval, expected) in [
            (true, 10, 1, Verdict::Ok),
            (true, 11, 1, Verdict::Crit),
            (true, 50, 10, Verdict::Ok),
            (true, 51, 10, Verdict::Crit),
            (false, 0, 1, Verdict::Crit),
        ] {
            let check = check_event_loop("a", is_running, seconds(last_turn), seconds(interval));
            assert_eq!(check.verdict, expected, "{}", check.message);
        }
    }
}
