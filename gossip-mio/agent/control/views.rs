//! The responses of the read-only routes. Members, values and agreements use the serde form of
//! `gossip-core`.

use std::time::SystemTime;
use std::time::{Duration, UNIX_EPOCH};

use gossip_mio::gossip_core::host::metrics::beyond_grace;
use gossip_mio::gossip_core::{Capability, Key, MemberSnapshot, Name, Node, NodeId, Shown, Status};
use serde_json::{Map, Value, json};

use super::Control;
use super::filter::MemberFilter;
use super::router::id_of;
use crate::http::message::Request;
use crate::http::refusal::Refusal;
use crate::output::json::{joined, timed};
use crate::output::report::UNRESOLVED_REMEDY;
use crate::output::{lag, map};
use crate::services::diagnosis::Silent;
use crate::services::fallback::{self, Peer};
use crate::services::tls;
use crate::storage::roster::{Entry, Roster};

/// The number of members copied per acquisition of the node's lock.
const SNAPSHOT_PAGE_MEMBERS: usize = 256;

/// The maximum number of members in each list of the status.
const MAX_STATUS_MEMBERS: usize = 100;

/// Member counts by status.
#[derive(Default)]
pub(super) struct Census {
    by_status: Map<String, Value>,
    /// The down and suspect members, up to `MAX_STATUS_MEMBERS`.
    named: Vec<(NodeId, Name, Status)>,
}

impl Census {
    pub(super) fn of(node: &Node) -> Self {
        let mut counts = [0_u32; 6];
        let mut named = Vec::new();
        let all = [
            Status::Up,
            Status::Suspect,
            Status::Down,
            Status::Joining,
            Status::Leaving,
            Status::Left,
        ];
        for member in node.members() {
            let status = member.status();
            let slots = all.iter().zip(&mut counts);
            slots
                .filter(|(one, _)| **one == status)
                .for_each(|(_, count)| *count += 1);
            if matches!(status, Status::Down | Status::Suspect) && named.len() < MAX_STATUS_MEMBERS
            {
                named.push((member.id(), member.name(), status));
            }
        }
        let by_status = all.iter().zip(counts);
        Self {
            by_status: by_status
                .map(|(status, count)| (status.to_string(), count.into()))
                .collect(),
            named,
        }
    }

    pub(super) fn count(&self, status: Status) -> u64 {
        let count = self.by_status.get(&status.to_string());
        count.and_then(Value::as_u64).unwrap_or_default()
    }
}

impl Control {
    /// The warnings about the settings that API clients may see.
    pub(super) fn settings_warnings(&self) -> Vec<String> {
        let reload = self.reload.iter();
        reload.flat_map(|reload| reload.warnings().public).collect()
    }

    /// A summary of this node and its cluster.
    pub(crate) fn status(&self) -> Value {
        let settings = &self.config.node;
        let (own, census) = self.handle.read(|node| {
            let metrics = node.metrics();
            let own = json!({
                "name": self.config.name,
                "version": env!("CARGO_PKG_VERSION"),
                "id": node.id(),
                "standing": node.standing(),
                "address": node.member(node.id()).map(|own| own.address()),
                "generation": node.generation(),
                "isolated": node.is_isolated(),
                "readiness": node.readiness(),
                "ready": node.readiness().is_ready(),
                "map_synced": map::is_synced(node),
                "missing_map_holders": map::missing_holders(node),
                "state_bytes": node.member(node.id()).map(|own| own.state_bytes()),
                "map_bytes": metrics.map_bytes,
                "seeds": node.seeds(),
                "clock_ahead_ms": metrics.clock_ahead_ms,
                "outdated": outdated(node),
            });
            (joined(own, lag::fields(node)), Census::of(node))
        });
        let troubled = census.named.iter().map(|(id, name, status)| {
            json!({ "id": id, "name": name, "status": status, "since_ms": self.changed(*id) })
        });
        let faults = self.handle.faults();
        let unresolved = faults.unresolved.iter().map(
            |(seed, reason)| json!({ "seed": seed, "reason": reason, "remedy": UNRESOLVED_REMEDY }),
        );
        let mut config = self.config.clone();
        if let Some(reload) = &self.reload {
            config.seeds = reload.seeds();
        }
        let mut warnings = self.settings_warnings();
        warnings.extend(self.mismatch_warning());
        warnings.extend(config.warnings().iter().map(ToString::to_string));
        let missing = |one: &Entry| json!({ "name": one.name, "address": one.address });
        let rest = json!({
            "http": self.http,
            "uptime_s": self.started.elapsed().as_secs(),
            "cluster": settings.cluster,
            "datacenter": settings.datacenter,
            "encryption": self.encrypts.then_some(settings.encryption),
            "tls": self.tls_status(),
            "members": census.by_status,
            "expected": settings.expect,
            "phi_suspect": settings.phi_suspect,
            "state_limit_bytes": settings.max_state,
            "map_limit_bytes": settings.max_map,
            "unreachable": troubled.collect::<Vec<_>>(),
            "missing": self.missing().iter().map(missing).collect::<Vec<_>>(),
            "unsettled_s": self.unsettled().as_secs(),
            "unresolved_seeds": unresolved.collect::<Vec<_>>(),
            "send_errors": faults.send,
            "store_failure": faults.store,
            "warnings": warnings,
        });
        let own = joined(own, self.transport_status());
        timed(joined(joined(own, self.join_problems()), rest))
    }

    /// The fields of the status that describe the transport.
    fn transport_status(&self) -> Value {
        let stats = self.handle.transport_stats();
        let peers = fallback::identify(&self.handle, &stats.fallback_peers);
        let describe = |peer: &Peer| {
            let name = peer.member.as_ref().map(|(_, name)| name);
            json!({ "address": peer.address, "name": name })
        };
        let listed = peers.iter().take(MAX_STATUS_MEMBERS).map(describe);
        let streams = stats.streams;
        json!({
            "transport": self.config.transport,
            "fallback_peers": peers.len(),
            "fallback": listed.collect::<Vec<_>>(),
            "connections": streams.map(|all| json!({ "outbound": all.outbound, "inbound": all.inbound })),
        })
    }

    /// The `tls` field of the status.
    fn tls_status(&self) -> Option<Value> {
        let (now, status) = (SystemTime::now().into(), self.handle.tls()?.status());
        let failures = tls::current_failures(now, &status).map(|one| {
            json!({
                "peer": one.peer,
                "inbound": one.is_inbound,
                "cause": one.cause.as_str(),
                "reason": format!("{}: {}", tls::direction(one), one.message),
                "count": one.count,
            })
        });
        Some(json!({
            "expires_in_s": tls::between(now, status.expires).as_secs(),
            "reload_error": tls::reload_error(&status),
            "failures": failures.collect::<Vec<_>>(),
        }))
    }

    /// The fields of the status that explain a failed join.
    fn join_problems(&self) -> Value {
        let silent = self.diagnosis.silent_seeds();
        // Rejected datagrams cannot explain a failed join once the node has peers.
        let rejected = self.diagnosis.is_alone().then(|| self.diagnosis.rejected());
        let refused: Vec<_> = rejected
            .iter()
            .flatten()
            .map(|one| one.sentence())
            .collect();
        let unreachable = self.diagnosis.unreachable();
        let unreachable =
            unreachable.map(|one| json!({ "reason": one.reason(), "remedy": one.remedy() }));
        json!({
            "silent_seeds": silent.iter().map(Silent::fields).collect::<Vec<_>>(),
            "refused": (!refused.is_empty()).then(|| refused.join("; ")),
            "address_unreachable": unreachable,
        })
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

    /// The members that pass the request's filters, including this node. They are sorted by name,
    /// or with `near` by their estimated RTT from that member.
    pub(super) fn members(&self, request: &Request) -> Result<Value, Refusal> {
        let filter = MemberFilter::of(request)?;
        let distances = request.parameter("near").map(|name| self.distances(name));
        let distances = distances.transpose()?;
        let rtt = |member: &MemberSnapshot| distances.as_ref()?.get(&member.id).copied();
        let rank = |member: &MemberSnapshot| rtt(member).unwrap_or(f64::INFINITY);
        let mut members = self.snapshots(|_| true);
        members.sort_by(|a, b| {
            rank(a)
                .total_cmp(&rank(b))
                .then_with(|| a.name.cmp(&b.name))
        });
        let form = |member: MemberSnapshot| match (&distances, rtt(&member)) {
            (Some(_), rtt) => joined(self.form(member), json!({ "estimated_rtt_ms": rtt })),
            (None, _) => self.form(member),
        };
        let members = members.into_iter().map(form);
        Ok(members.filter(|one| filter.accepts(one)).collect())
    }

    /// The members that this node monitors, the most suspected (highest phi) first.
    pub(super) fn neighbours(&self) -> Value {
        let mut members = self.snapshots(|member| member.phi.is_some());
        members.sort_by(|a, b| b.phi.unwrap_or(0.0).total_cmp(&a.phi.unwrap_or(0.0)));
        members.into_iter().map(|one| self.form(one)).collect()
    }

    /// One member, with the nodes that monitor it, their votes to mark it down, and its attributes'
    /// write times.
    pub(super) fn member(&self, name: &str) -> Result<Value, Refusal> {
        let (snapshot, more) = self.handle.read(|node| {
            let id = id_of(node, name)?;
            let member = node.member(id);
            let snapshot = member.map(|one| one.snapshot());
            let keys = snapshot.iter().flat_map(|one| one.attributes.keys());
            let write = |key: &Key| {
                let member = member?;
                let write =
                    json!({ "version": member.version(key), "written_ms": member.written(key) });
                Some((key.to_string(), write))
            };
            let voters = node.votes(id).map(|vote| named(node, vote.observer));
            let observers = node.observers(id).into_iter().map(|id| named(node, id));
            let more = json!({
                "source_address": node.source_address(id),
                "observers": observers.collect::<Vec<_>>(),
                "voters": voters.collect::<Vec<_>>(),
                "writes": keys.filter_map(write).collect::<Map<_, _>>(),
                "phi_suspect": self.config.node.phi_suspect,
            });
            Ok::<_, Refusal>((snapshot, more))
        })?;
        let form = snapshot.map_or(Value::Null, |one| self.form(one));
        Ok(joined(form, more))
    }

    /// The live members, grouped by their value of an attribute.
    pub(super) fn agreement(&self, key: &Key) -> Value {
        let (agreement, names) = self.handle.read(|node| {
            let agreement = node.agreement(key);
            let name = |id: &NodeId| node.member(*id).map(|member| member.name());
            let names = |shown: &Shown| shown.members.iter().map(name).collect::<Vec<_>>();
            let names: Vec<_> = agreement.shown.iter().map(names).collect();
            (agreement, names)
        });
        let found = json!({ "key": key, "agreed": agreement.is_reached() });
        let mut form = timed(joined(found, json!(agreement)));
        let shown = form.get_mut("shown").and_then(Value::as_array_mut);
        for (shown, names) in shown.into_iter().flatten().zip(names) {
            *shown = joined(shown.take(), json!({ "names": names }));
        }
        form
    }

    /// Copies the matching members, `SNAPSHOT_PAGE_MEMBERS` at a time.
    pub(super) fn snapshots(
        &self,
        wanted: impl Fn(&MemberSnapshot) -> bool,
    ) -> Vec<MemberSnapshot> {
        let mut found: Vec<MemberSnapshot> = Vec::new();
        let mut last = None;
        loop {
            let page: Vec<_> = self.handle.read(|node| {
                let rest = node.members().filter(|one| Some(one.id()) > last);
                rest.take(SNAPSHOT_PAGE_MEMBERS)
                    .map(|one| one.snapshot())
                    .collect()
            });
            let Some(end) = page.last() else {
                return found;
            };
            last = Some(end.id);
            found.extend(page.into_iter().filter(|one| wanted(one)));
        }
    }

    /// A member as JSON, with the time of its last status change.
    fn form(&self, member: MemberSnapshot) -> Value {
        let up_since = match member.status {
            // `up_since` does not say when it went down or left.
            Status::Down | Status::Left => None,
            _ => member.up_since.map(|time| time.as_millis()),
        };
        let since = self.changed(member.id).or(up_since);
        let lacks = self.handle.read(|node| lacked_by(node, member.id));
        let more = json!({ "since_ms": since, "lacks": lacks });
        timed(joined(json!(member), more))
    }

    /// When a member's status last changed, in Unix milliseconds.
    fn changed(&self, id: NodeId) -> Option<u64> {
        let since = self.peers.changed(id)?.duration_since(UNIX_EPOCH);
        u64::try_from(since.ok()?.as_millis()).ok()
    }
}

/// The capabilities that a member would need an upgrade for.
fn lacked_by(node: &Node, id: NodeId) -> Vec<Capability> {
    let lacks = |capability: &Capability| {
        // A member that has left still counts for the map, because it may only be rebooting.
        let of_map = matches!(
            capability,
            Capability::LargeWrites | Capability::Batches | Capability::MemberState
        );
        let member = node
            .member(id)
            .filter(|one| of_map || one.status() != Status::Left);
        member.is_some_and(|one| one.lacks(*capability))
    };
    Capability::ALL.iter().copied().filter(lacks).collect()
}

/// Up to `MAX_STATUS_MEMBERS` members that lack a capability.
pub(super) fn outdated(node: &Node) -> Vec<Value> {
    let members = node.members().filter_map(|member| {
        let lacks = lacked_by(node, member.id());
        (!lacks.is_empty())
            .then(|| json!({ "id": member.id(), "name": member.name(), "lacks": lacks }))
    });
    members.take(MAX_STATUS_MEMBERS).collect()
}

/// A member's id, and its name if known.
fn named(node: &Node, id: NodeId) -> Value {
    let name = node.member(id).map(|member| member.name());
    json!({ "id": id, "name": name })
}
