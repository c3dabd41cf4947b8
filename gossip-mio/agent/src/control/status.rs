//! Builds the response of `/v1/status`.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use gossip_mio::gossip_core::{Capability, Name, Node, Status as MemberStatus};
use gossip_net::internal::beyond_grace;

use super::Control;
use super::views::lacked_by;
use crate::api::Timed;
use crate::api::cluster::{
    Connections, Counts, FallbackPeer, Lag, Missing, Outdated, Problem, SeedProblem, Status, Tls,
    TlsFailure, Transfer, Unreachable, variant_name,
};
use crate::output::map;
use crate::output::report::UNRESOLVED_REMEDY;
use crate::services::diagnosis::conditions::Condition;
use crate::services::{fallback, tls};
use crate::storage::roster::{Entry, Roster};

/// The maximum number of members in each list of the status.
const MAX_STATUS_MEMBERS: usize = 100;

impl Control {
    /// The warnings about the settings that API clients may see.
    pub(super) fn settings_warnings(&self) -> Vec<String> {
        let reload = self.reload.iter();
        reload.flat_map(|reload| reload.warnings().public).collect()
    }

    /// A summary of this node and its cluster.
    pub(crate) fn status(&self) -> Timed<Status> {
        let mut owners = self.state_owners();
        owners.truncate(MAX_STATUS_MEMBERS);
        let mut status = self.handle.read(|node| self.node_status(node));
        for member in &mut status.unreachable {
            member.since_ms = self.changed(member.id);
        }
        self.add_transport(&mut status);
        self.add_join_problems(&mut status);
        let (settings, faults) = (&self.config.node, self.handle.faults());
        let unresolved = |(seed, reason)| SeedProblem {
            seed,
            cause: None,
            reason,
            remedy: UNRESOLVED_REMEDY.to_owned(),
        };
        let missing = |Entry { name, address, .. }| Missing { name, address };
        Timed::now(Status {
            name: self.config.name.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            http: self.http,
            uptime_s: self.started.elapsed().as_secs(),
            cluster: settings.cluster.clone(),
            datacenter: settings
                .datacenter
                .as_ref()
                .map(|it| it.as_str().to_owned()),
            encryption: self.encrypts.then(|| variant_name(settings.encryption)),
            tls: self.tls_status(),
            expected: settings.expect,
            phi_suspect: Some(settings.phi_suspect),
            state_limit_bytes: settings.max_state,
            map_limit_bytes: settings.max_map,
            missing: self.missing().into_iter().map(missing).collect(),
            unsettled_s: self.unsettled().as_secs(),
            unresolved_seeds: faults.unresolved.into_iter().map(unresolved).collect(),
            map_withheld: self.diagnosis.cut_off.is_map_withheld(),
            send_errors: faults.send,
            store_failure: faults.store,
            warnings: self.status_warnings(status.members.up),
            member_state_owners: owners,
            ..status
        })
    }

    /// The fields that are read under the node's lock.
    fn node_status(&self, node: &Node) -> Status {
        let (metrics, own) = (node.metrics(), node.member(node.id()));
        Status {
            id: Some(node.id()),
            standing: variant_name(node.standing()),
            address: own.map(|own| own.address()),
            generation: Some(node.generation()),
            isolated: node.is_isolated(),
            readiness: Some(variant_name(node.readiness())),
            ready: Some(node.readiness().is_ready()),
            map_synced: Some(node.is_map_synced()),
            missing_map_holders: map::missing_holders(node),
            state_bytes: own.map(|own| own.state_bytes()),
            map_bytes: metrics.map_bytes,
            map_dead_bytes: metrics.map_dead_bytes,
            seeds: node.seeds().to_vec(),
            clock_ahead_ms: metrics.clock_ahead_ms,
            outdated: outdated(node),
            lag: lag(node),
            bridges: bridges(node),
            members: counts(node),
            unreachable: unreachable(node),
            member_state: self.own_state_use(node),
            ..Status::default()
        }
    }

    fn status_warnings(&self, members_up: u64) -> Vec<String> {
        let mut config = self.config.clone();
        if let Some(reload) = &self.reload {
            config.seeds = reload.seeds();
        }
        let mut warnings = self.settings_warnings();
        warnings.extend(self.mismatch_warning());
        warnings.extend(self.diagnosis.cut_off.notice().map(|it| it.to_string()));
        warnings.extend(self.diagnosis.stalled_sync());
        let min_up = self.reload.as_ref().map_or(0, |it| it.ready().members);
        // An agent that is not up itself already says so.
        if min_up > 1 && members_up < u64::from(min_up) {
            warnings.push(format!(
                "{members_up} of {min_up} members up: gossip check fails below ready.members"
            ));
        }
        // These have a field of their own, or a warning above.
        let reported = [
            Condition::STORE,
            Condition::CLOCK,
            Condition::CUT_OFF,
            Condition::MAP_LAG,
            Condition::ADDRESS,
            Condition::SETTINGS,
        ];
        let present = self.diagnosis.conditions().into_iter();
        warnings.extend(present.filter(|one| !reported.contains(one)).map(|one| {
            if let Some(text) = self.diagnosis.describe_address(&one) {
                return text;
            }
            let cause = self.diagnosis.cause_of(&one);
            format!(
                "{}: {}",
                one.summary,
                cause.as_deref().unwrap_or(one.remedy)
            )
        }));
        warnings.extend(config.warnings().iter().map(ToString::to_string));
        warnings
    }

    fn add_transport(&self, status: &mut Status) {
        let stats = self.handle.transport_stats();
        let peers = fallback::identify(&self.handle, &stats.fallback_peers);
        status.transport = variant_name(self.config.transport);
        status.fallback_peers = peers.len();
        let peers = peers.into_iter().map(|peer| FallbackPeer {
            address: peer.address,
            name: peer.member.map(|(_, name)| name),
        });
        status.fallback = peers.take(MAX_STATUS_MEMBERS).collect();
        status.connections = stats.streams.map(|all| Connections {
            outbound: all.outbound,
            inbound: all.inbound,
        });
    }

    fn tls_status(&self) -> Option<Tls> {
        let (now, status) = (SystemTime::now().into(), self.handle.tls()?.status());
        let failures = tls::current_failures(now, &status).map(|one| TlsFailure {
            peer: one.peer,
            inbound: one.is_inbound,
            cause: one.cause.as_str().to_owned(),
            reason: format!("{}: {}", tls::direction(one), one.message),
            count: one.count,
        });
        Some(Tls {
            expires_in_s: tls::between(now, status.expires).as_secs(),
            reload_error: tls::reload_error(&status),
            failures: failures.collect(),
        })
    }

    fn add_join_problems(&self, status: &mut Status) {
        let silent = self.diagnosis.silent_seeds();
        let silent = silent.iter().map(|one| SeedProblem {
            seed: one.seed.to_string(),
            cause: Some(one.code().to_owned()),
            reason: one.reason(),
            remedy: one.remedy(),
        });
        status.silent_seeds = silent.collect();
        // Rejected datagrams cannot explain a failed join once the node has peers.
        if self.diagnosis.is_alone() {
            let rejected = self.diagnosis.rejected();
            let refused: Vec<_> = rejected.iter().map(|one| one.sentence()).collect();
            status.refused = (!refused.is_empty()).then(|| refused.join("; "));
        }
        status.address_unreachable = self.diagnosis.unreachable().map(|one| Problem {
            reason: one.reason(),
            remedy: one.remedy(),
        });
    }

    /// The members of the previous run that have not been seen since this agent started.
    pub(super) fn missing(&self) -> Vec<Entry> {
        self.peers.roster().map(Roster::missing).unwrap_or_default()
    }

    /// The time since this node's member table last matched a peer's, or zero if that is under
    /// a few gossip intervals.
    pub(super) fn unsettled(&self) -> Duration {
        beyond_grace(self.handle.unsettled(), self.config.node.interval)
    }
}

pub(super) fn counts(node: &Node) -> Counts {
    let mut counts = Counts::default();
    node.members().for_each(|one| counts.add(one.status()));
    counts
}

pub(super) fn lag(node: &Node) -> Lag {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let transfers = node.map_transfers().map(|transfer| Transfer {
        from: map::name_of(node, transfer.from),
        bytes: transfer.bytes,
        elapsed_ms: millis(transfer.elapsed),
    });
    Lag {
        map_lag_ms: millis(node.map_lag()),
        map_transfers: transfers.collect(),
        map_awaited_source: node.map_awaited_source().map(|id| map::name_of(node, id)),
    }
}

/// The live bridges by datacenter. A cluster with one datacenter needs none.
fn bridges(node: &Node) -> BTreeMap<String, Vec<Name>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    let own = node.member(node.id()).and_then(|own| own.datacenter());
    if node.members().all(|one| one.datacenter() == own) {
        return all;
    }
    for bridge in node
        .members()
        .filter(|one| one.is_bridge())
        .take(MAX_STATUS_MEMBERS)
    {
        let datacenter = bridge.datacenter().unwrap_or_default().to_owned();
        all.entry(datacenter).or_default().push(bridge.name());
    }
    all.values_mut().for_each(|names| names.sort());
    all
}

fn unreachable(node: &Node) -> Vec<Unreachable> {
    node.members()
        .filter(|one| matches!(one.status(), MemberStatus::Down | MemberStatus::Suspect))
        .take(MAX_STATUS_MEMBERS)
        .map(|one| Unreachable {
            id: one.id(),
            name: one.name(),
            status: one.status(),
            since_ms: None,
        })
        .collect()
}

fn outdated(node: &Node) -> Vec<Outdated> {
    let members = node.members_without(Capability::Protocol);
    let members = members.map(|member| Outdated {
        id: member.id(),
        name: member.name(),
        lacks: lacked_by(node, member.id()),
    });
    members.take(MAX_STATUS_MEMBERS).collect()
}
