//! The routes that read members.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use gossip_mio::gossip_core::{
    Capability, CommandError, Key, MemberSnapshot, Node, NodeId, Shown, Status,
};

use super::Control;
use super::filter::MemberFilter;
use super::router::id_of;
use crate::api::Timed;
use crate::api::cluster::{
    Agreement, AttributeWrite, Member, MemberDetails, Named, Usage, ValueGroup, variant_name,
};
use crate::http::message::Request;
use crate::http::refusal::Refusal;

/// The number of members copied per acquisition of the node's lock.
const SNAPSHOT_PAGE_MEMBERS: usize = 256;

impl Control {
    /// The members that pass the request's filters, including this node. They are sorted by name,
    /// or with `near` by their estimated RTT from that member.
    pub(super) fn members(&self, request: &Request) -> Result<Vec<Timed<Member>>, Refusal> {
        let filter = MemberFilter::of(request)?;
        let distances = request.parameter("near").map(|name| self.distances(name));
        let distances = distances.transpose()?;
        let rtt = |member: &MemberSnapshot| distances.as_ref()?.get(&member.id).copied();
        let rank = |member: &MemberSnapshot| rtt(member).unwrap_or(f64::INFINITY);
        let mut members = self.snapshots(|one| filter.accepts(one));
        members.sort_by(|a, b| {
            rank(a)
                .total_cmp(&rank(b))
                .then_with(|| a.name.cmp(&b.name))
        });
        let usage = self.state_use_by_id();
        let members = members.into_iter().map(|one| Member {
            estimated_rtt_ms: distances.is_some().then(|| rtt(&one)),
            ..self.describe(one, &usage)
        });
        Ok(members.map(Timed::now).collect())
    }

    /// The members that this node monitors, the most suspected (highest phi) first.
    pub(super) fn neighbours(&self) -> Vec<Timed<Member>> {
        let mut members = self.snapshots(|member| member.phi.is_some());
        members.sort_by(|a, b| b.phi.unwrap_or(0.0).total_cmp(&a.phi.unwrap_or(0.0)));
        let usage = self.state_use_by_id();
        let members = members.into_iter().map(|one| self.describe(one, &usage));
        members.map(Timed::now).collect()
    }

    /// One member, with the nodes that monitor it, their votes to mark it down, and its attributes'
    /// write times.
    pub(super) fn member(&self, name: &str) -> Result<Timed<Member>, Refusal> {
        let (snapshot, details) = self.handle.read(|node| {
            let id = id_of(node, name)?;
            let member = node.member(id).ok_or(CommandError::UnknownMember(id))?;
            let snapshot = member.snapshot();
            let write = |key: &Key| {
                let write = AttributeWrite {
                    version: member.version(key),
                    written_ms: member.written(key),
                };
                (key.clone(), write)
            };
            let named = |id| Named {
                id,
                name: node.member(id).map(|member| member.name()),
            };
            let details = MemberDetails {
                source_address: node.source_address(id),
                observers: node.observers(id).into_iter().map(named).collect(),
                voters: node.votes(id).map(|vote| named(vote.observer)).collect(),
                writes: snapshot.attributes.keys().map(write).collect(),
                phi_suspect: Some(self.config.node.phi_suspect),
            };
            Ok::<_, Refusal>((snapshot, details))
        })?;
        Ok(Timed::now(Member {
            details: Some(details),
            ..self.describe(snapshot, &self.state_use_by_id())
        }))
    }

    /// The live members, grouped by their value of an attribute.
    pub(super) fn agreement(&self, key: &Key) -> Timed<Agreement> {
        Timed::now(self.handle.read(|node| {
            let agreement = node.agreement(key);
            let name = |id: &NodeId| node.member(*id).map(|member| member.name());
            let group = |shown: Shown| ValueGroup {
                names: shown.members.iter().map(name).collect(),
                value: shown.value,
                members: shown.members,
            };
            Agreement {
                key: key.clone(),
                agreed: agreement.is_reached(),
                standing: agreement.standing,
                shown: agreement.shown.into_iter().map(group).collect(),
            }
        }))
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

    fn state_use_by_id(&self) -> BTreeMap<NodeId, Usage> {
        let own = self
            .handle
            .read(|node| (node.id(), self.own_state_use(node)));
        let owners = self.state_owners().into_iter();
        owners.map(|one| (one.id, one.usage)).chain([own]).collect()
    }

    /// Adds what the agent knows about a member to its snapshot.
    fn describe(&self, member: MemberSnapshot, usage: &BTreeMap<NodeId, Usage>) -> Member {
        let up_since = match member.status {
            // `up_since` does not say when it went down or left.
            Status::Down | Status::Left => None,
            _ => member.up_since.map(|time| time.as_millis()),
        };
        Member {
            since_ms: self.changed(member.id).or(up_since),
            lacks: self.handle.read(|node| lacked_by(node, member.id)),
            member_state: usage.get(&member.id).copied().unwrap_or_default(),
            estimated_rtt_ms: None,
            details: None,
            snapshot: member,
        }
    }

    /// When a member's status last changed, in Unix milliseconds.
    pub(super) fn changed(&self, id: NodeId) -> Option<u64> {
        let since = self.peers.changed(id)?.duration_since(UNIX_EPOCH);
        u64::try_from(since.ok()?.as_millis()).ok()
    }
}

/// The capabilities that a member lacks, unless it has left.
pub(super) fn lacked_by(node: &Node, id: NodeId) -> Vec<String> {
    let Some(member) = node.member(id).filter(|one| one.status() != Status::Left) else {
        return Vec::new();
    };
    let lacked = Capability::ALL
        .iter()
        .copied()
        .filter(|it| member.lacks(*it));
    lacked.map(variant_name).collect()
}
