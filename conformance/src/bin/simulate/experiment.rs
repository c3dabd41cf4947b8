//! Everything that the command line can run and report on.

use conformance::scenario::{
    Ageing, Backlog, Broadcasts, Clock, Coordinates, Gauges, LargeValue, Lifecycle, Outcome,
    Publishing, Report, Scenario, Setup, Unplayable, play_hosting,
};

/// A [`Scenario`], or one of the experiments that it does not list.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Experiment {
    Scenario(Scenario),
    Ageing(Ageing),
    Backlog(Backlog),
    Broadcasts(Broadcasts),
    Coordinates(Coordinates),
    Hosting,
    LargeValue(LargeValue),
    Lifecycle(Lifecycle),
    Publishing(Publishing),
}

impl Experiment {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Scenario(scenario) => scenario.name(),
            Self::Ageing(_) => "ageing",
            Self::Backlog(_) => "backlog",
            Self::Broadcasts(_) => "broadcasts",
            Self::Coordinates(_) => "coordinates",
            Self::Hosting => "hosting",
            Self::LargeValue(_) => "large-value",
            Self::Lifecycle(_) => "lifecycle",
            Self::Publishing(_) => "publishing",
        }
    }

    /// As [`Scenario::loss`].
    pub(crate) const fn loss(&self) -> Option<f64> {
        match self {
            Self::Scenario(scenario) => scenario.loss(),
            _ => None,
        }
    }

    /// As [`Scenario::summary`].
    pub(crate) fn summary(&self, reports: &[Report]) -> Option<Report> {
        match self {
            Self::Scenario(scenario) => scenario.summary(reports),
            _ => None,
        }
    }

    /// As [`Scenario::play`].
    pub(crate) fn play(
        &self,
        setup: &Setup,
        clock: &Clock,
        gauges: Gauges,
    ) -> Result<Outcome, Unplayable> {
        match self {
            Self::Scenario(scenario) => scenario.play(setup, clock, gauges),
            Self::Ageing(ageing) => ageing.play(setup, clock, gauges),
            Self::Backlog(backlog) => backlog.play(setup, clock),
            Self::Broadcasts(broadcasts) => broadcasts.play(setup, clock),
            Self::Coordinates(coordinates) => coordinates.play(setup, clock),
            Self::Hosting => play_hosting(setup, clock),
            Self::LargeValue(large) => large.play(setup, clock),
            Self::Lifecycle(lifecycle) => lifecycle.play(setup, clock, gauges),
            Self::Publishing(publishing) => publishing.play(setup, clock),
        }
    }
}
