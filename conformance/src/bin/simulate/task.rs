//! Turns the command line into the scenario or other task that it selects.

use std::path::Path;
use std::time::Duration;

use conformance::scenario::{
    Broadcasts, Churn, Coordinates, Crash, Datacenters, Disturb, Disturbance, Fetch, Histories,
    Join, Load, Loss, MissingLinks, Newcomer, Partition, Place, Publishing, Query, Restart,
    Scenario, Soak, Spread, Steady, Target, Whose,
};

use super::args::{Command, Common, Swarm};
use super::book::Part;
use super::choices::{PlaceArg, PolicyArg};
use super::experiment::Experiment;
use super::handles::HandlesArgs;
use super::parse;
use super::volume::VolumeArgs;

/// What a command line asks for.
pub(crate) enum Task<'a> {
    /// Run a scenario.
    Play(Experiment, &'a Common),
    /// Run the swarm.
    Explore(&'a Swarm),
    /// Check the results of millions of operations.
    Volume(&'a VolumeArgs),
    /// Trace the calls and streams of handles.
    Handles(&'a HandlesArgs),
    /// Write these figures of the manual to this folder, or all if none is given.
    Book(&'a Path, &'a [Part]),
}

/// The intervals until the failure detector's sample windows are full.
const DETECTOR_WARM_UP: u32 = 70;
/// The intervals until the traffic of the join has subsided.
const JOIN_WARM_UP: u32 = 20;
/// A generous timeout for conditions that normally take a few seconds.
const TIMEOUT: Duration = Duration::from_mins(2);

impl Command {
    /// The task that the subcommand selects.
    pub(crate) fn task(&self) -> Task<'_> {
        let (scenario, common) = match self {
            Self::Swarm(swarm) => return Task::Explore(swarm),
            Self::Volume(args) => return Task::Volume(args),
            Self::Handles(args) => return Task::Handles(args),
            Self::Book { folder, only } => return Task::Book(folder, only),
            Self::Join(common) => {
                let limit = common.seconds(300);
                (Scenario::Join(Join { limit }), common)
            }
            Self::Newcomer { common, state } => {
                let newcomer = Newcomer {
                    warm_up: common.warm_up(JOIN_WARM_UP),
                    state: *state,
                    limit: common.seconds(120),
                };
                (Scenario::Newcomer(newcomer), common)
            }
            Self::Steady(common) => {
                let steady = Steady {
                    warm_up: common.warm_up(JOIN_WARM_UP),
                    lasts: common.seconds(60),
                };
                (Scenario::Steady(steady), common)
            }
            Self::Spread { common, writes, to } => {
                let spread = Spread {
                    warm_up: common.warm_up(JOIN_WARM_UP),
                    writes: *writes,
                    to: match to {
                        PlaceArg::Attribute => Place::Attribute,
                        PlaceArg::Map => Place::Map,
                    },
                    limit: common.seconds(120),
                };
                (Scenario::Spread(spread), common)
            }
            Self::Query {
                common,
                queries,
                answer,
            } => {
                let query = Query {
                    warm_up: common.warm_up(JOIN_WARM_UP),
                    queries: *queries,
                    answer: usize::from(*answer),
                    timeout: common.seconds(2),
                };
                (Scenario::Query(query), common)
            }
            Self::Load {
                common,
                rate,
                value,
                keys,
                one_at_a_time,
                attributes,
                policy,
            } => {
                let load = Load {
                    warm_up: common.warm_up(JOIN_WARM_UP),
                    rate: *rate,
                    value: usize::from(*value),
                    keys: *keys,
                    one_at_a_time: *one_at_a_time,
                    to: match policy {
                        _ if *attributes => Target::Attributes,
                        PolicyArg::Latest => Target::Map,
                        PolicyArg::Siblings => Target::Siblings,
                    },
                    lasts: common.seconds(30),
                };
                (Scenario::Load(load), common)
            }
            Self::Fetch {
                common,
                keys,
                value,
                link,
                buffer,
                rate,
            } => {
                let fetch = Fetch {
                    warm_up: common.warm_up(JOIN_WARM_UP),
                    keys: *keys,
                    value: usize::from(*value),
                    link: *link,
                    buffer: *buffer,
                    rate: *rate,
                    limit: common.seconds(600),
                };
                (Scenario::Fetch(fetch), common)
            }
            Self::Ageing { common, args } => {
                return Task::Play(Experiment::Ageing(args.scenario()), common);
            }
            Self::Publishing { documents, common } => {
                let mut publishing =
                    Publishing::new(common.warm_up(JOIN_WARM_UP), common.seconds(20));
                publishing.documents = *documents;
                return Task::Play(Experiment::Publishing(publishing), common);
            }
            Self::Lifecycle { common, args } => {
                let lifecycle =
                    args.scenario(common.warm_up(DETECTOR_WARM_UP), common.seconds(120));
                return Task::Play(Experiment::Lifecycle(lifecycle), common);
            }
            Self::Backlog { common, args } => {
                let backlog = args.scenario(common.warm_up(JOIN_WARM_UP), common.seconds(300));
                return Task::Play(Experiment::Backlog(backlog), common);
            }
            Self::LargeValue { common, args } => {
                let large = args.scenario(common.warm_up(JOIN_WARM_UP), common.seconds(60));
                return Task::Play(Experiment::LargeValue(large), common);
            }
            Self::Crash {
                common,
                kill,
                kill_fraction,
            } => {
                let fraction = kill_fraction.map(|share| parse::share_of(common.nodes, share));
                let crash = Crash {
                    warm_up: common.warm_up(DETECTOR_WARM_UP),
                    victims: fraction.unwrap_or(*kill),
                    limit: common.seconds(120),
                };
                (Scenario::Crash(crash), common)
            }
            Self::Loss { common, sick } => {
                let loss = Loss {
                    warm_up: common.warm_up(DETECTOR_WARM_UP),
                    share: common.loss.unwrap_or(0.3),
                    whose: sick.map_or(Whose::Everybody, Whose::Sick),
                    lasts: common.seconds(120),
                    limit: TIMEOUT,
                };
                (Scenario::Loss(loss), common)
            }
            Self::Partition { common, split } => {
                let partition = Partition {
                    warm_up: common.warm_up(DETECTOR_WARM_UP),
                    smaller: split.unwrap_or(common.nodes / 2),
                    lasts: common.seconds(60),
                    limit: TIMEOUT,
                };
                (Scenario::Partition(partition), common)
            }
            Self::Restart { common, away } => {
                let restart = Restart {
                    warm_up: common.warm_up(DETECTOR_WARM_UP),
                    away: *away,
                    limit: common.seconds(120),
                };
                (Scenario::Restart(restart), common)
            }
            Self::Pause {
                common,
                count,
                pause,
                every,
            } => {
                let how = Disturbance::Pause {
                    pause: *pause,
                    every: *every,
                };
                (Scenario::Pause(common.disturb(*count, how)), common)
            }
            Self::Slow { common, count, lag } => {
                let how = Disturbance::Slow(*lag);
                (Scenario::Slow(common.disturb(*count, how)), common)
            }
            Self::Soak {
                common,
                late,
                pause,
            } => {
                let soak = Soak {
                    warm_up: common.warm_up(JOIN_WARM_UP),
                    lasts: common.seconds(3600),
                    loss: common.loss.unwrap_or(0.3),
                    delay: *late,
                    pause: *pause,
                };
                (Scenario::Soak(soak), common)
            }
            Self::Churn {
                common,
                every,
                away,
            } => {
                let churn = Churn {
                    warm_up: common.warm_up(JOIN_WARM_UP),
                    every: *every,
                    away: *away,
                    lasts: common.seconds(300),
                    limit: TIMEOUT,
                };
                (Scenario::Churn(churn), common)
            }
            Self::Datacenters { common, writes } => {
                let datacenters = Datacenters {
                    datacenters: common.datacenters.unwrap_or(2),
                    warm_up: common.warm_up(DETECTOR_WARM_UP),
                    rests: common.seconds(60),
                    writes: *writes,
                    limit: TIMEOUT,
                };
                (Scenario::Datacenters(datacenters), common)
            }
            Self::Broadcasts {
                common,
                rate,
                senders,
                payload,
            } => {
                let broadcasts = Broadcasts {
                    warm_up: common.warm_up(JOIN_WARM_UP),
                    senders: *senders,
                    rate: *rate,
                    payload: usize::from(*payload),
                    lasts: common.seconds(30),
                };
                return Task::Play(Experiment::Broadcasts(broadcasts), common);
            }
            Self::Coordinates(common) => {
                let lasts = common.seconds(600);
                return Task::Play(Experiment::Coordinates(Coordinates { lasts }), common);
            }
            Self::Hosting(common) => return Task::Play(Experiment::Hosting, common),
            Self::Links {
                common,
                pattern,
                share,
                gateways,
                named,
            } => {
                let links = MissingLinks {
                    warm_up: common.warm_up(DETECTOR_WARM_UP),
                    links: pattern.of(*share, *gateways),
                    named: *named,
                    settles: common.interval.saturating_mul(300),
                    lasts: common.seconds(300),
                };
                (Scenario::Links(links), common)
            }
            Self::Histories(common) => {
                let histories = Histories {
                    warm_up: common.warm_up(JOIN_WARM_UP),
                    limit: common.seconds(60),
                };
                (Scenario::Histories(histories), common)
            }
        };
        Task::Play(Experiment::Scenario(scenario), common)
    }
}

impl Common {
    fn disturb(&self, victims: u32, how: Disturbance) -> Disturb {
        Disturb {
            warm_up: self.warm_up(DETECTOR_WARM_UP),
            victims,
            how,
            lasts: self.seconds(120),
            limit: TIMEOUT,
        }
    }
}
