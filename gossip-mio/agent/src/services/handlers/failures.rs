//! The rules that currently fail, for the health checks.

use std::time::{Duration, Instant};

use super::process::Failed;
use super::{Handlers, LaneState, warn};
use crate::settings::rule::Rule;

/// How long a failure is reported if nothing retries it. The rule's next event may never come.
const FAILURE_TTL: Duration = Duration::from_mins(10);

/// A rule whose last run failed, or that cannot run.
#[derive(Clone, Debug)]
pub(crate) struct FailingRule {
    /// Its number and trigger. API clients must not see its command.
    pub(crate) rule: String,
    /// The first of its consecutive failures.
    pub(crate) since: Instant,
    pub(crate) error: String,
}

/// Consecutive failures of one rule.
#[derive(Debug)]
pub(super) struct Streak {
    since: Instant,
    error: String,
    until: Until,
}

/// What ends a streak, apart from a successful run.
#[derive(Debug, PartialEq, Eq)]
enum Until {
    Success,
    Reload,
    Expiry(Instant),
}

impl LaneState {
    fn streak(&self, now: Instant) -> Option<&Streak> {
        let has_expired = |it: &Streak| matches!(it.until, Until::Expiry(at) if at <= now);
        self.failures.as_ref().filter(|it| !has_expired(it))
    }

    fn extend_streak(&mut self, error: String, until: Until) {
        let now = Instant::now();
        let since = self.streak(now).map_or(now, |streak| streak.since);
        self.failures = Some(Streak {
            since,
            error,
            until,
        });
    }

    /// Records the end of a run of `rule`, which a reload may have edited since.
    pub(super) fn on_outcome(&mut self, rule: &Rule, failed: Option<&Failed>) {
        // Any member can make a query's program fail, and gets the error as its answer.
        let counts =
            |failed: &&Failed| !rule.answers_queries() || matches!(failed, Failed::Start(_));
        match failed.filter(counts).filter(|_| rule.run == self.rule.run) {
            Some(failed) if rule.follows_state() => {
                self.extend_streak(failed.to_string(), Until::Success)
            }
            Some(failed) => self.extend_streak(
                failed.to_string(),
                Until::Expiry(Instant::now() + FAILURE_TTL),
            ),
            None => self.failures = None,
        }
    }

    /// Logs and records why the rule cannot run.
    pub(super) fn on_blocked(&mut self, problem: &str) {
        warn(&self.rule, problem);
        self.extend_streak(problem.to_owned(), Until::Reload);
    }

    pub(super) fn on_reload(&mut self, new: &Rule) {
        self.failures
            .take_if(|it| it.until == Until::Reload || new.run != self.rule.run);
    }
}

impl Handlers {
    pub(crate) fn failing(&self) -> Vec<FailingRule> {
        let (now, lanes) = (Instant::now(), self.lanes());
        let failing = lanes.iter().enumerate().filter_map(|(index, lane)| {
            let state = lane.state();
            let streak = state.streak(now).filter(|_| !state.is_removed)?;
            Some(FailingRule {
                rule: format!("rule {} ({})", index + 1, state.rule.trigger),
                since: streak.since,
                error: streak.error.clone(),
            })
        });
        failing.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::handlers::Lane;

    #[test]
    fn a_failure_expires_unless_the_rule_retries() {
        for (trigger, expected) in [
            ("members = 'alive'", [true, true]),
            ("event = 'ready'", [true, false]),
            ("query = 'q'", [false, false]),
        ] {
            let rule = toml::from_str(&format!("{trigger}\nrun = ['x']")).unwrap();
            let lane = Lane::new(&rule);
            let mut state = lane.state();
            state.on_outcome(&rule, Some(&Failed::Timeout(Duration::ZERO)));
            state.on_reload(&rule);
            let now = Instant::now();
            assert_eq!(
                [now, now + FAILURE_TTL].map(|at| state.streak(at).is_some()),
                expected
            );
            state.on_outcome(&rule, None);
            assert!(state.streak(now).is_none());
        }
    }
}
