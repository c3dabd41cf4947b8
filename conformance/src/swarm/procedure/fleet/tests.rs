//! Each check reports a fault that the orchestrator does not know of, or a forged ground truth.

use std::collections::BTreeSet;

use gossip_core::Command;

use super::orchestrator::Orchestrator;
use super::truth::SharedWrite;
use super::{Duration, HostId, Step};
use crate::invariant::{Change, MissingWrite};
use crate::sim::network::{Effect, Fault, FaultId, Scope};
use crate::sim::{Action, Time};
use crate::swarm::procedure::operator::Operator;
use crate::swarm::procedure::workload::Write;
use crate::swarm::{Procedure, ProcedureFailure as Failure, ProcedureKind, Recording};
use crate::testkit::{key, value};

const A: HostId = HostId::new(0);
const B: HostId = HostId::new(1);
const C: HostId = HostId::new(2);

const SETTLE: Step = Step::Sleep(Duration::from_secs(5));

/// The failures of a scenario that begins with the ready pods `A` and `B`, and an empty map.
fn failures(scenario: impl FnOnce(&mut Orchestrator<'_, '_>)) -> Vec<Failure> {
    let mut procedure = Procedure::draw_fleet(1);
    procedure.kind = ProcedureKind::Fleet;
    (procedure.load.period, procedure.links.loss) = (None, 0.0);
    let mut operator = Operator::new(&procedure, Recording::Off);
    let mut fleet = Orchestrator::new(&mut operator, procedure.fleet.as_ref().unwrap());
    perform(
        &mut fleet,
        &[Step::Start(A), Step::Start(B), Step::AwaitReady, SETTLE],
    );
    scenario(&mut fleet);
    operator.findings.into_iter().map(|it| it.failure).collect()
}

/// A stalled wait is among the failures.
fn perform(fleet: &mut Orchestrator<'_, '_>, steps: &[Step]) {
    let _ = fleet.perform_all(steps);
}

/// Records a write of `A` that no node has, and that only `A` is believed to hold.
fn forge_write(fleet: &mut Orchestrator<'_, '_>) {
    let number = Some(fleet.base.ledger.next_number());
    let (key, change, size) = (key("forged"), Change::Put, 0);
    let write = Write { key, change, size };
    fleet.base.record_write(A, &write);
    fleet.writes.push(SharedWrite {
        writer: A,
        dot: (fleet.node(A).map().own(), u64::MAX),
        key: write.key,
        number,
        holders: BTreeSet::from([A]),
        is_confirmed: false,
    });
}

macro_rules! assert_found {
    ($found:expr, $pattern:pat) => {
        assert!(
            $found.iter().any(|it| matches!(it, $pattern)),
            "{:?}",
            $found
        )
    };
}

#[test]
fn a_pod_that_stays_unready_beside_a_ready_one_is_reported() {
    let found = failures(|fleet| {
        let (scope, effect) = (Scope::Everywhere, Effect::Cut);
        (fleet.base.world).perform(Action::Set(FaultId::new(99), Fault { scope, effect }));
        perform(fleet, &[Step::Start(C), Step::AwaitReady]);
    });
    assert_found!(found, Failure::NotReady(_));
}

#[test]
fn only_a_lost_shared_write_excuses_a_wait_and_the_pod_must_name_a_cause() {
    let wait = |prepare: fn(&mut Orchestrator<'_, '_>)| {
        failures(|fleet| {
            prepare(fleet);
            perform(fleet, &[Step::Kill(A)]);
            fleet.base.world.run_until(Time::from_secs(200));
            fleet.pod_mut(B).readiness = gossip_core::Readiness::Syncing;
            assert!(fleet.check_waits().is_err());
        })
    };
    assert_found!(
        wait(|it| it.write_state(A, "lost", 0)),
        Failure::NotReady(_)
    );
    assert_found!(wait(forge_write), Failure::UnexplainedWait(A));
}

#[test]
fn a_write_that_a_ready_pod_refuses_is_reported() {
    let found = failures(|fleet| {
        let put = Command::put(key(super::writes::COUNTER), value("text"));
        fleet.base.world.ask(A, put);
        fleet.add(A);
    });
    assert_found!(found, Failure::RefusedWhileReady(_));
}

#[test]
fn a_hidden_falsely_confirmed_or_lost_write_is_reported() {
    let found = failures(|fleet| {
        forge_write(fleet);
        perform(
            fleet,
            &[Step::Burst(A, 1), Step::Start(C), Step::AwaitReady, SETTLE],
        );
        fleet.check_converged();
    });
    assert_found!(found, Failure::FalseConfirmation(_));
    assert_found!(found, Failure::Missing(MissingWrite::WhileSynced { .. }));
    assert_found!(
        found,
        Failure::Missing(MissingWrite::AfterConvergence { .. })
    );
}

#[test]
fn a_leave_that_takes_the_last_copy_with_it_is_reported() {
    let found = failures(|fleet| {
        forge_write(fleet);
        perform(fleet, &[Step::Terminate(A), Step::AwaitStopped]);
    });
    assert_found!(found, Failure::Missing(MissingWrite::AfterLeave { .. }));
}

#[test]
fn a_wrong_counter_and_wrong_member_state_are_reported() {
    let found = failures(|fleet| {
        // Neither has reached `B`.
        fleet.add(A);
        fleet.write_state(A, "late", 0);
        fleet.check_converged();
    });
    assert_found!(found, Failure::WrongCount { read: 0, .. });
    assert_found!(found, Failure::WrongState(A));
}
