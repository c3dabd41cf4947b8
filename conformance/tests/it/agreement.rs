//! Agreement on an attribute: whether all live members have the same value, with and without
//! faults.

use core::time::Duration;

use conformance::sim::{Action, HostId, Step, World};
use conformance::swarm::Trial;
use conformance::testkit::{Cluster, MILLI, MINUTE, RecordedEvent, SECOND, host, key, value};
use gossip_core::{Command, Config, Dissemination, Event, Standing, Value};

fn v5() -> Value {
    value("v5")
}

/// A formed cluster in which every node watches the `schema` attribute.
fn formed(seed: u64, nodes: usize, dissemination: Dissemination) -> Cluster {
    let change = |config: &mut Config| config.dissemination = dissemination;
    let mut cluster = Cluster::of(nodes).seed(seed).config(change).form();
    for number in 0..nodes {
        cluster.command(number, Command::Watch { key: key("schema") });
        let reached = Event::AgreementReached {
            key: key("schema"),
            value: None,
        };
        let emitted = cluster
            .take_events()
            .into_iter()
            .map(|emitted| emitted.event);
        assert_eq!(
            emitted.collect::<Vec<_>>(),
            [reached],
            "no node has a schema yet"
        );
    }
    cluster
}

fn migrate(cluster: &mut Cluster, number: usize) {
    cluster.set(number, "schema", "v5");
}

/// A schema migration in which each node adopts the value of the first node.
struct Migration {
    cluster: Cluster,
    nodes: usize,
    known: Vec<Option<Duration>>,
    agreed: Vec<Option<Duration>>,
}

impl Migration {
    fn play(mut cluster: Cluster, nodes: usize) -> Self {
        let begins = cluster.now();
        migrate(&mut cluster, 0);
        let mut migration = Self {
            cluster,
            nodes,
            known: vec![None; nodes],
            agreed: vec![None; nodes],
        };
        migration.known[0] = Some(Duration::ZERO);
        while migration.agreed.contains(&None) && migration.cluster.now() < begins + MINUTE {
            migration.cluster.pass(MILLI);
            migration.look(begins);
        }
        migration
    }

    /// Handles the events of the last millisecond.
    fn look(&mut self, begins: Duration) {
        let first = self.cluster.id(0);
        for RecordedEvent { by, event, .. } in self.cluster.take_events() {
            let passed = self.cluster.now() - begins;
            match event {
                Event::AttributeChanged { id, value, .. } if id == first => {
                    assert_eq!(value, Some(v5()));
                    self.known[by] = Some(passed);
                    // If this node was the last to migrate, it emits `AgreementReached`
                    // immediately.
                    migrate(&mut self.cluster, by);
                }
                Event::AgreementReached { value, .. } => {
                    assert_eq!(value, Some(v5()));
                    self.agreed[by] = Some(passed);
                }
                _ => {}
            }
        }
    }

    /// The times until all nodes knew the schema, and until all had reported agreement.
    fn took(&self) -> (Duration, Duration) {
        let last = |times: &[Option<Duration>]| {
            let times: Option<Vec<Duration>> = times.iter().copied().collect();
            let times = times.expect("within a minute");
            times.into_iter().max().expect("there are nodes")
        };
        for number in 0..self.nodes {
            let agreement = self.cluster.node(number).agreement(&key("schema"));
            assert!(agreement.is_reached());
            assert_eq!(agreement.agreeing(), self.nodes);
        }
        (last(&self.known), last(&self.agreed))
    }
}

#[test]
#[ignore = "long"]
fn five_nodes_learn_a_new_schema_within_three_rounds_and_then_detect_agreement() {
    for seed in 1..=20 {
        let cluster = formed(seed, 5, Dissemination::Periodic);
        let (known, agreed) = Migration::play(cluster, 5).took();
        assert!(known <= 3 * SECOND, "seed {seed}: {known:?}");
        assert!(agreed <= 5 * SECOND, "seed {seed}: {agreed:?}");
    }
}

#[test]
#[ignore = "long"]
fn five_nodes_learn_a_new_schema_immediately_with_eager_push() {
    for seed in 1..=20 {
        let cluster = formed(seed, 5, Dissemination::Eager);
        let (known, agreed) = Migration::play(cluster, 5).took();
        assert!(known <= 50 * MILLI, "seed {seed}: {known:?}");
        assert!(agreed <= 100 * MILLI, "seed {seed}: {agreed:?}");
    }
}

#[test]
fn a_differing_node_is_listed_and_a_down_node_is_ignored() {
    let mut cluster = formed(1, 5, Dissemination::Eager);
    (0..4).for_each(|number| migrate(&mut cluster, number));
    cluster.pass(SECOND);
    let last = cluster.id(4);
    for number in cluster.numbers() {
        let agreement = cluster.node(number).agreement(&key("schema"));
        assert!(!agreement.is_reached());
        assert!(!cluster.node(number).has_agreement(&key("schema")));
        let mut apart = agreement.shown.iter();
        let apart = apart.find(|shown| shown.members == [last]);
        assert_eq!(apart.map(|shown| &shown.value), Some(&None));
    }
    let first = cluster.node(0).agreement(&key("schema"));
    assert_eq!(
        (first.agreeing(), first.differing().collect()),
        (4, vec![last])
    );

    cluster.take_events();
    cluster.crash(4);
    cluster.pass(20 * SECOND);
    let is_reached = |event: &Event| matches!(event, Event::AgreementReached { .. });
    assert_eq!(cluster.count_events(is_reached), 4);

    // It restarts without a schema, which breaks the agreement again.
    cluster.take_events();
    cluster.start(4);
    cluster.pass(5 * SECOND);
    let is_lost = |event: &Event| matches!(event, Event::AgreementLost { .. });
    assert_eq!(cluster.count_events(is_lost), 4);
}

fn position(host: HostId) -> usize {
    usize::try_from(host.number()).unwrap()
}

/// A node's agreement event, with the agreed value if there is one.
#[derive(Clone, Debug, PartialEq)]
enum Report {
    Reached(Option<Value>),
    Lost,
}

/// Tracks the last agreement event of each node for the attribute `a`, if it is known.
struct Watched {
    last: Vec<Option<Report>>,
    checks: u32,
    changes: u32,
}

impl Watched {
    fn look(&mut self, world: &World, step: Step) {
        let emitted = &mut self.last[position(step.host)];
        for event in world.events() {
            let now = match event {
                Event::AgreementReached { value, .. } => Some(Report::Reached(value.clone())),
                Event::AgreementLost { .. } => Some(Report::Lost),
                // Events were dropped, so the last one is unknown.
                Event::Lagged => {
                    *emitted = None;
                    continue;
                }
                _ => continue,
            };
            assert_ne!(
                *emitted, now,
                "{} at {}: duplicate event",
                step.host, step.at
            );
            *emitted = now;
            self.changes += 1;
        }
        let Some(node) = world.host(step.host).node() else {
            return;
        };
        let agreement = node.agreement(&key("a"));
        let reached = agreement.is_reached();
        let counted = node.has_agreement(&key("a"));
        assert_eq!(counted, reached, "{} at {}", step.host, step.at);
        // A leaving node takes no part in the agreement, and emits no more events about it.
        if matches!(node.standing(), Standing::Joining | Standing::Up) {
            let known = emitted
                .as_ref()
                .map_or(reached, |emitted| *emitted != Report::Lost);
            assert_eq!(
                known, reached,
                "{} at {}: missing event",
                step.host, step.at
            );
        }
        self.checks += 1;
    }

    fn play(&mut self, trial: &Trial) {
        let mut world = World::new(trial.seed, trial.delay);
        for number in 0..trial.hosts {
            let name = host(number).name();
            let added = world.add(name.as_str(), trial.config.clone());
            added.expect("a drawn configuration is valid");
        }
        self.last = vec![None; trial.hosts];
        for (at, action) in trial.script() {
            while let Some(step) = world.step(at) {
                self.look(&world, step);
            }
            let starts = match action {
                Action::Start(host) if world.host(host).node().is_none() => Some(host),
                _ => None,
            };
            if let Some(host) = starts {
                self.last[position(host)] = None;
            }
            let watch = Command::Watch { key: key("a") };
            let watch = starts.map(|host| Action::Command(host, watch));
            for action in [Some(action), watch].into_iter().flatten() {
                if let Some(step) = world.perform(action) {
                    self.look(&world, step);
                }
            }
        }
    }
}

/// Agreement on a watched attribute is tracked incrementally. Under any faults, it must match a
/// scan of all members, and each change must be reported exactly once.
#[test]
#[ignore = "long"]
fn incremental_agreement_matches_a_full_scan_under_random_faults() {
    let mut watched = Watched {
        last: Vec::new(),
        checks: 0,
        changes: 0,
    };
    for trial in crate::regressions::load::<Trial>("trials", "views-converge").take(12) {
        watched.play(&trial);
    }
    assert!(watched.checks > 10_000, "{} checks", watched.checks);
    assert!(watched.changes > 50, "{} turns", watched.changes);
}

/// A joining node does not know the values of the others yet, and a leaving node no longer takes
/// part.
#[test]
#[ignore = "long"]
fn nothing_is_agreed_before_joining_or_while_leaving() {
    for seed in 1..=9 {
        let mut cluster = Cluster::of(5).seed(seed).spare(1).form();
        let watch = || Command::Watch { key: key("schema") };
        for number in 0..5 {
            cluster.command(number, watch());
            cluster.set(number, "schema", "v4");
        }
        cluster.pass(5 * SECOND);
        cluster.take_events();
        for number in 0..4 {
            cluster.set(number, "schema", "v5");
        }
        cluster.pass(SECOND);
        cluster.leave(4);
        cluster.start(5);
        cluster.command(5, watch());
        assert!(!cluster.node(5).has_agreement(&key("schema")));
        assert!(!cluster.node(5).agreement(&key("schema")).is_reached());
        cluster.pass(10 * SECOND);
        let reached = |event: &Event| matches!(event, Event::AgreementReached { .. });
        assert!(
            !cluster.has_emitted(4, reached),
            "node 4 is leaving, seed {seed}"
        );
        assert!(
            !cluster.has_emitted(5, reached),
            "node 5 has no schema, seed {seed}"
        );
        cluster.set(5, "schema", "v5");
        cluster.pass(SECOND);
        assert!(cluster.has_emitted(5, reached), "seed {seed}");
    }
}

/// If all members change the value at the same time, the agreement is never lost. This is always
/// the case for a single node.
#[test]
fn a_direct_change_of_the_agreed_value_is_reported() {
    let mut cluster = Cluster::of(1).form();
    cluster.command(0, Command::Watch { key: key("schema") });
    for version in ["v4", "v5", "v5"] {
        cluster.set(0, "schema", version);
    }
    cluster.pass(SECOND);
    let emitted = cluster.take_events().into_iter();
    let agreed: Vec<_> = emitted
        .filter_map(|emitted| match emitted.event {
            Event::AgreementReached { value, .. } => Some(value),
            _ => None,
        })
        .collect();
    assert_eq!(agreed, [None, Some(value("v4")), Some(v5())]);
}
