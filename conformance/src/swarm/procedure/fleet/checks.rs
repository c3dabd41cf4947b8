//! The invariants of a fleet.

use core::mem::discriminant;

use gossip_core::Status;

use super::MAX_UNREADY_INTERVALS;
use super::orchestrator::Orchestrator;
use super::truth::{Inherited, Leave, SharedWrite};
use super::writes::COUNTER;
use crate::invariant::{MissingWrite, Reads};
use crate::num::count;
use crate::sim::HostId;
use crate::swarm::procedure::operator::{MAX_WAIT_INTERVALS, Stalled};
use crate::swarm::procedure::workload::reads;
use crate::swarm::procedure::{AMPLE_LEAVE_INTERVALS, ProcedureFailure};
use crate::testkit::key;

/// Liveness.
impl Orchestrator<'_, '_> {
    /// Checks that no pod has been unready or leaving for too long. Call this once per interval.
    pub(super) fn check_waits(&mut self) -> Result<(), Stalled> {
        self.record_holders();
        let (now, interval) = (self.now(), self.base.procedure.config.interval);
        let may_wait = self.base.procedure.config.sync_timeout.is_none();
        let absent = self.awaited_holder().filter(|_| may_wait);
        let mut is_excused = absent.is_some();
        for host in self.staying().collect::<Vec<_>>() {
            let names_cause = !self.node(host).missing_map_holders().is_empty();
            is_excused &= names_cause;
            if self.is_ready(host) || (absent.is_some() && names_cause) {
                self.pod_mut(host).waits_since = now;
            }
            let waited = now.since(self.pod(host).waits_since.max(self.last_change));
            let time_used = waited.div_duration_f64(interval * MAX_UNREADY_INTERVALS);
            self.base.ready_time_used = self.base.ready_time_used.max(time_used);
            if time_used > 1.0 {
                let unready = || ProcedureFailure::NotReady(self.describe_wait(host));
                let failure = absent.map_or_else(unready, ProcedureFailure::UnexplainedWait);
                self.report(host, failure);
                return Err(Stalled);
            }
        }
        if let Some(holder) = absent.filter(|_| is_excused && !self.is_excused) {
            (self.base).note(|| format!("the wait is excused: {holder} held keys that all lack"));
        }
        self.is_excused = is_excused;

        let is_overdue = |leave: &Leave| now.since(leave.since) > interval * MAX_WAIT_INTERVALS;
        let mut pods = self.pods.iter();
        if let Some((&host, _)) = pods.find(|(_, pod)| pod.leave.as_ref().is_some_and(is_overdue)) {
            self.report(host, ProcedureFailure::Stalled("its leave".to_owned()));
            return Err(Stalled);
        }
        Ok(())
    }

    /// A stopped pod that excuses a wait: no pod is ready, and it held a shared write that no
    /// running pod has. Pods of an earlier cluster, that no waiting pod knows, do not count.
    fn awaited_holder(&self) -> Option<HostId> {
        if self.staying().any(|host| self.is_ready(host)) {
            return None;
        }
        let lost = self.writes.iter().filter(|write| !self.survives(write));
        let mut holders = lost.flat_map(|write| write.holders.iter().copied());
        holders.find(|holder| {
            let id = self.base.world.host(*holder).node_id();
            let mut nodes = self.waiting().map(|host| self.node(host));
            nodes.any(|node| node.member(id).is_some() || node.missing_map_holders().contains(&id))
        })
    }

    fn describe_wait(&self, host: HostId) -> String {
        let node = self.node(host);
        let named = node.missing_map_holders().iter().map(ToString::to_string);
        let ready = self.staying().filter(|pod| self.is_ready(*pod));
        let lacks = |write: &&SharedWrite| self.survives(write) && !write.is_known_to(node);
        format!(
            "{}; it names [{}], lacks {} shared writes of running pods, and [{}] are ready",
            node.readiness(),
            named.collect::<Vec<_>>().join(", "),
            self.writes.iter().filter(lacks).count(),
            ready
                .map(|it| it.to_string())
                .collect::<Vec<_>>()
                .join(", "),
        )
    }
}

/// Safety.
impl Orchestrator<'_, '_> {
    /// What the running pods hold, for a pod that starts now.
    pub(super) fn inheritance(&self) -> Vec<Inherited> {
        let mut inherited = Vec::new();
        for (index, write) in self.writes.iter().enumerate() {
            let holders = write.holders.iter().filter(|it| self.pods.contains_key(it));
            inherited.extend(holders.map(|&holder| Inherited {
                index,
                holder,
                was_holder_ready: self.is_ready(holder),
                was_confirmed: write.is_confirmed,
            }));
        }
        inherited
    }

    /// Checks that a pod that has become ready hides no write that a member held at its start. A
    /// member that is not ready counts only for confirmed writes that no ready member lacks.
    pub(super) fn check_ready(&mut self, host: HostId) {
        let reads = reads(self.node(host));
        let hidden = self.pod(host).inherited.iter().find_map(|it| {
            let write = self.writes.get(it.index)?;
            let number = self.missing(write, &reads)?;
            let has_it = |peer| write.is_known_to(self.node(peer));
            let is_promised = (it.was_holder_ready && self.is_ready(it.holder))
                || (it.was_confirmed && self.ready_peers(host).all(has_it));
            (is_promised && self.is_peer(host, it.holder)).then(|| MissingWrite::WhileSynced {
                key: write.key.clone(),
                write: number,
                holder: it.holder.node_id(),
            })
        });
        self.base.report_missing(host, hidden);
    }

    /// Once a replication wait has succeeded, checks that other pods have received its writes.
    pub(super) fn check_confirmation(&mut self, host: HostId) {
        let open = self.pod(host).confirmation.as_ref();
        let is_done = open.is_some_and(|(wait, _)| self.node(host).replicas(wait) > 0);
        let Some((wait, end)) = self.pod_mut(host).confirmation.take_if(|_| is_done) else {
            return;
        };
        (self.base.world).call(host, |node, _| node.end_replication_wait(wait));
        (self.base).note(|| format!("  {host} has a confirmation of its writes"));
        self.record_holders();
        let mut unreplicated = None;
        for write in (self.writes.iter_mut().take(end)).filter(|write| write.writer == host) {
            write.is_confirmed = true;
            if write.holders.len() < 2 {
                unreplicated = Some(write.key.clone());
            }
        }
        if let Some(key) = unreplicated {
            self.report(host, ProcedureFailure::FalseConfirmation(key));
        }
    }

    /// Checks the outcome of a leave, after the pod has stopped.
    pub(super) fn check_leave(&mut self, host: HostId, leave: &Leave) {
        let had_peer = !leave.ready_peers.is_empty();
        if leave.is_incomplete {
            self.base.incomplete_leaves += 1;
            let config = &self.base.procedure.config;
            if !self.uses_map() {
                self.report(host, ProcedureFailure::NeedlessHandOver);
            } else if had_peer && config.leave_timeout >= config.interval * AMPLE_LEAVE_INTERVALS {
                self.report(host, ProcedureFailure::HandOverFailed);
            }
            return;
        }
        self.base.successful_leaves += 1;
        let Some(peer) = leave.ready_peers.first() else {
            return;
        };
        let reads = reads(self.node(*peer));
        let held = leave.held.iter().filter_map(|it| self.writes.get(*it));
        let lost = held
            .filter(|write| !self.survives(write) && write.holders.is_disjoint(&leave.lost_peers))
            .find_map(|write| {
                Some(MissingWrite::AfterLeave {
                    write: self.missing(write, &reads)?,
                    key: write.key.clone(),
                    writer: write.writer.node_id(),
                })
            });
        self.base.report_missing(host, lost);
    }

    /// Checks that every pod reads each write that a surviving pod has ever received, and the
    /// member state of the ready pods.
    pub(super) fn check_converged(&mut self) {
        self.record_holders();
        let hosts: Vec<HostId> = self.staying().collect();
        for &host in &hosts {
            let reads = reads(self.node(host));
            let surviving = || self.writes.iter().filter(|write| self.survives(write));
            let lost = surviving().find_map(|it| {
                let (write, key) = (self.missing(it, &reads)?, it.key.clone());
                Some(MissingWrite::AfterConvergence { key, write })
            });
            let expected = count(surviving().filter(|it| it.number.is_none()).count());
            let read = self.node(host).count(&key(COUNTER)).unsigned_abs();
            self.base.report_missing(host, lost);
            if read != expected {
                self.report(host, ProcedureFailure::WrongCount { read, expected });
            }
            for &owner in &hosts {
                if owner == host || self.is_ready(owner) {
                    self.check_state(host, owner);
                }
            }
        }
    }

    /// Checks that a pod reads exactly the member state that its owner has accepted.
    pub(super) fn check_state(&mut self, reader: HostId, owner: HostId) {
        let member = self.node(reader).member(self.node(owner).id());
        let read = member.map(|member| member.state_snapshot("").entries);
        if read.as_ref() != Some(&self.pod(owner).state) {
            self.report(reader, ProcedureFailure::WrongState(owner));
        }
    }
}

/// Ground truth.
impl Orchestrator<'_, '_> {
    pub(super) fn record_holders(&mut self) {
        for (host, node) in self.base.running() {
            for write in &mut self.writes {
                if !write.holders.contains(&host) && write.is_known_to(node) {
                    write.holders.insert(host);
                }
            }
        }
    }

    fn survives(&self, write: &SharedWrite) -> bool {
        self.pods.keys().any(|host| write.holders.contains(host))
    }

    /// The number of a write, if `reads` shows neither it nor a later write to its key.
    fn missing(&self, write: &SharedWrite, reads: &Reads) -> Option<usize> {
        let now = self.base.elapsed();
        (write.number).filter(|number| self.base.ledger.is_missing(now, reads, *number))
    }

    /// Whether `other` is running, and `host` knows it as a member that has not ended.
    fn is_peer(&self, host: HostId, other: HostId) -> bool {
        let member = self.node(host).member(other.node_id());
        let is_live = member.is_some_and(|it| !matches!(it.status(), Status::Down | Status::Left));
        other != host && is_live && self.pods.contains_key(&other)
    }

    pub(super) fn ready_peers(&self, host: HostId) -> impl Iterator<Item = HostId> {
        (self.staying()).filter(move |other| self.is_ready(*other) && self.is_peer(host, *other))
    }

    /// Reports the first failure of each kind, so that a frequent one does not bury the others.
    pub(super) fn report(&mut self, host: HostId, failure: ProcedureFailure) {
        let mut earlier = self.base.findings.iter();
        if !earlier.any(|it| discriminant(&it.failure) == discriminant(&failure)) {
            self.base.report(host, failure);
        }
    }
}
