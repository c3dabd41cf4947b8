//! Runs steady writes, and checks that every replica advances.

use core::mem;
use core::time::Duration;

use gossip_core::Node;

use super::writer::{Writer, command};
use super::{MAX_STANDSTILL, Pattern, SteadyWrites};
use crate::sim::network::Bandwidth;
use crate::sim::{Action, HostId, Time};
use crate::swarm::procedure::ProcedureFailure;
use crate::swarm::procedure::operator::{LOSS, Operator, Stalled};
use crate::swarm::procedure::workload::number;

const SECOND: Duration = Duration::from_secs(1);
/// A delta that takes this long is no step, which takes about 4 s (rule M6e).
const MAX_STEP_TIME: Duration = Duration::from_secs(12);

pub(in crate::swarm::procedure) fn play(
    operator: &mut Operator<'_>,
    load: SteadyWrites,
) -> Result<(), Stalled> {
    operator.form_cluster()?;
    write_steadily(operator, load)?;
    // The backlog could take the slow links longer than a wait may last.
    operator.act(Action::Mend(LOSS));
    for host in (0..operator.procedure.hosts()).map(HostId::at) {
        operator.world.set_bandwidth(host, Bandwidth::UNLIMITED);
    }
    operator.converge()
}

fn write_steadily(operator: &mut Operator<'_>, load: SteadyWrites) -> Result<(), Stalled> {
    operator.limit_links();
    let writers = (0..load.writers).map(|host| Writer::new(HostId::at(host), load));
    let mut writers: Vec<Writer> = writers.collect();
    // A sole writer has nothing to receive.
    let readers = usize::from(load.writers == 1)..operator.procedure.hosts();
    let readers = readers.map(|host| Reader {
        host: HostId::at(host),
        has_read: vec![true; operator.ledger.next_number()],
        advanced_at: operator.world.now(),
        read_at: operator.world.now(),
        transit: (load.pattern != Pattern::NewKeys).then(Transit::default),
        is_reported: false,
    });
    let mut readers: Vec<Reader> = readers.collect();
    let link = operator.procedure.links.bandwidths.first();
    let takes_turns = load.writers == 1 && link.is_some_and(|it| it.uplink.is_some());
    for _ in 0..load.seconds {
        for _ in 0..load.rate {
            submit(operator, writers.first_mut().expect("a load has a writer"))?;
            writers.rotate_left(1);
            operator.sleep(SECOND / load.rate);
        }
        let now = operator.world.now();
        // If steps are skipped, a replica may wait for the end of another's long delta (rule M6f).
        let is_writer_busy = takes_turns && readers.iter().any(|it| it.skips_steps(now));
        for reader in &mut readers {
            if is_writer_busy {
                reader.advanced_at = now;
            }
            reader.check(operator);
        }
    }
    Ok(())
}

fn submit(operator: &mut Operator<'_>, writer: &mut Writer) -> Result<(), Stalled> {
    let (host, first) = (writer.host, operator.ledger.next_number());
    let writes = writer.draw(&mut operator.rng);
    if let Some(Err(error)) = operator.world.ask(host, command(&writes, first)) {
        let text = format!("write {first}: {error}");
        operator.report(host, ProcedureFailure::RefusedWhileReady(text));
        return Err(Stalled);
    }
    for write in &writes {
        operator.record_write(host, write);
    }
    operator.observe_events(host);
    Ok(())
}

/// The progress of a replica as its user sees it. Frontiers do not count.
struct Reader {
    host: HostId,
    /// Whether it has read each write, by number.
    has_read: Vec<bool>,
    advanced_at: Time,
    /// When it last read a new value.
    read_at: Time,
    /// Under overwrites, a replica skips to the current state (rule M6e), so a delta that grows counts
    /// as progress.
    transit: Option<Transit>,
    is_reported: bool,
}

/// The largest delta that a replica has had in progress since it last read a new value. The sum of
/// all deltas would fall whenever a second source is dropped (rule M6i).
#[derive(Default)]
struct Transit {
    max: usize,
    has_grown: bool,
}

impl Transit {
    /// Takes the size of the largest delta in progress. Returns whether it exceeds all earlier ones.
    fn update(&mut self, bytes: usize) -> bool {
        self.has_grown = bytes > self.max;
        self.max = self.max.max(bytes);
        self.has_grown
    }
}

impl Reader {
    /// Whether it is receiving a long delta under overwrites.
    fn skips_steps(&self, now: Time) -> bool {
        let is_receiving = self.transit.as_ref().is_some_and(|it| it.has_grown);
        is_receiving && now.since(self.read_at) > MAX_STEP_TIME
    }

    fn check(&mut self, operator: &mut Operator<'_>) {
        let (host, now) = (self.host, operator.world.now());
        let node = operator.world.host(host).node().expect("no node stops");
        self.has_read.resize(operator.ledger.next_number(), false);
        let new = self.read(node);
        let pending = node.map_transfers().map(|it| it.bytes).max().unwrap_or(0);
        operator.note(|| format!("progress of {host}: {new} new values, {pending} bytes pending"));
        let has_grown = self.transit.as_mut().is_some_and(|it| it.update(pending));
        if new > 0 {
            self.read_at = now;
        }
        if new > 0 || has_grown {
            self.advanced_at = now;
        }
        if let Some(transit) = self.transit.as_mut().filter(|_| new > 0) {
            *transit = Transit::default();
        }
        let standstill = now.since(self.advanced_at);
        operator.longest_standstill = operator.longest_standstill.max(Some(standstill));
        if standstill >= MAX_STANDSTILL && !mem::replace(&mut self.is_reported, true) {
            operator.report(host, ProcedureFailure::Standstill);
        }
    }

    /// Reads the whole map. Returns how many values of other nodes it has not read before.
    fn read(&mut self, node: &Node) -> usize {
        let remote = node.entries("").filter(|(_, it)| it.writer.id != node.id());
        let mut new = 0;
        for write in remote.filter_map(|(_, it)| number(it.value)) {
            if let Some(has_read) = self.has_read.get_mut(write) {
                new += usize::from(!mem::replace(has_read, true));
            }
        }
        new
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::invariant::Violation;
    use crate::sim::network::{Effect, Fault, FaultId, Scope};

    use crate::swarm::{Procedure, Recording};

    /// Runs a light load of two writers on perfect links, except for this fault.
    fn run(
        pattern: Pattern,
        seconds: u32,
        effect: Effect,
        then: impl Fn(&mut Operator<'_>),
    ) -> Vec<ProcedureFailure> {
        let mut drawn = (1..).map(Procedure::draw_steady_writes);
        let mut procedure = drawn
            .find(|it| it.hosts() == 2 && it.links.loss > 0.0)
            .unwrap();
        (procedure.links.loss, procedure.load.keys) = (0.0, 1);
        let load = SteadyWrites {
            writers: 2,
            rate: 4,
            size: 1000,
            pattern,
            hot_keys: 1,
            seconds,
        };
        let mut operator = Operator::new(&procedure, Recording::Off);
        assert!(operator.form_cluster().is_ok());
        let scope = Scope::Everywhere;
        operator.act(Action::Set(FaultId::new(99), Fault { scope, effect }));
        assert!(write_steadily(&mut operator, load).is_ok());
        then(&mut operator);
        operator.report_all(operator.world.findings().to_vec());
        operator.findings.into_iter().map(|it| it.failure).collect()
    }

    #[test]
    fn replicas_that_keep_up_pass() {
        for pattern in [Pattern::NewKeys, Pattern::Overwrites, Pattern::Mixed] {
            assert_eq!(run(pattern, 30, Effect::Loss(0.0), |_| {}), []);
        }
    }

    #[test]
    fn a_replica_that_reads_only_its_own_writes_for_25_seconds_is_reported() {
        // Heartbeats pass, but no value does.
        let found = |seconds| run(Pattern::NewKeys, seconds, Effect::Longer(300), |_| {});
        assert_eq!(found(24), []);
        assert_eq!(found(25), vec![ProcedureFailure::Standstill; 2]);
    }

    #[test]
    fn a_delta_that_restarts_or_stalls_beside_trials_is_no_progress() {
        let last_growth = |sizes: &[usize]| {
            let mut transit = Transit::default();
            let grown = Vec::from_iter(sizes.iter().map(|it| transit.update(*it)));
            grown.iter().rposition(|it| *it)
        };
        assert_eq!(last_growth(&[30, 60, 0, 30, 60]), Some(1), "a restart");
        let stalled = [60, 90, 60, 90, 60, 90, 60, 90];
        assert_eq!(last_growth(&stalled), Some(1));
    }

    #[test]
    fn a_member_that_is_marked_down_is_reported() {
        let found = run(Pattern::NewKeys, 20, Effect::Cut, |_| {});
        assert_matches!(found[0], ProcedureFailure::MarkedDown(_));
    }

    #[test]
    fn a_batch_that_is_not_read_whole_is_reported() {
        let found = run(Pattern::Mixed, 30, Effect::Loss(0.0), |operator| {
            let host = HostId::at(0);
            let node = operator.world.host(host).node().unwrap();
            let (part, _) = node.entries("document/").nth(1).unwrap();
            let put =
                gossip_core::Command::put(crate::testkit::key(part), gossip_core::Value::default());
            operator.act(Action::Command(host, put));
        });
        assert_matches!(found[0], ProcedureFailure::Invariant(Violation::Map(_)));
    }
}
