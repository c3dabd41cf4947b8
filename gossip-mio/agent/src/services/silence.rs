//! Why a healthy member may not answer a query.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use gossip_mio::gossip_core::{Capability, Generation, Member, Node, NodeId, Status, Targets};
use serde::{Deserialize, Serialize};

/// The pauses before each repeat of a refused query, in which an overload may pass.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(200)];

/// A cause of a missing answer that is not a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SilenceCause {
    /// The member is built without queries, or refuses them and is not known to answer.
    Unsupported,
    /// The member is in another datacenter, to which only bridges need a route.
    BehindBridges,
}

impl SilenceCause {
    pub(crate) const ALL: [Self; 2] = [Self::Unsupported, Self::BehindBridges];

    /// What the member table shows about a query between two members. Nothing excuses a member that
    /// is not up.
    pub(crate) fn between(node: &Node, from: NodeId, to: NodeId) -> Option<Self> {
        let ends = [node.member(from)?, node.member(to)?];
        let [from, to] = &ends;
        if ends.iter().any(|one| one.status() != Status::Up) {
            None
        } else if ends
            .iter()
            .any(|one| !one.has_capability(Capability::QueryRefusals))
        {
            Some(Self::Unsupported)
        } else {
            let is_remote = from.datacenter() != to.datacenter();
            (is_remote && ends.iter().any(Member::is_behind_bridge)).then_some(Self::BehindBridges)
        }
    }

    pub(crate) const fn describe(self) -> &'static str {
        match self {
            Self::Unsupported => "unsupported (built without queries, or declined the query)",
            Self::BehindBridges => "in another datacenter (bridges do not relay queries)",
        }
    }
}

/// The advice for members of [`in_unreachable_sites`], which probably run.
pub(crate) const UNREACHABLE_SITE_REMEDY: &str =
    "check the link to that datacenter, and the bridges at both ends";

/// The down members of the other datacenters in which no member is up.
pub(crate) fn in_unreachable_sites(node: &Node) -> HashSet<NodeId> {
    let members = Vec::from_iter(node.members());
    let is_present = |it: &&Member<'_>| {
        it.id() == node.id() || matches!(it.status(), Status::Up | Status::Suspect)
    };
    let reachable: HashSet<_> = members
        .iter()
        .filter(is_present)
        .map(Member::datacenter)
        .collect();
    let down = members.iter().filter(|it| it.status() == Status::Down);
    down.filter(|it| !reachable.contains(&it.datacenter()))
        .map(Member::id)
        .collect()
}

/// Queries `targets`, and repeats the query to the members that `ask` returns beside its replies.
pub(crate) fn retry_refused<T>(
    targets: Targets,
    mut ask: impl FnMut(Targets) -> Result<(Vec<T>, Vec<NodeId>), String>,
) -> Result<Vec<T>, String> {
    let (mut replies, mut refused) = ask(targets)?;
    for pause in RETRY_PAUSES {
        if refused.is_empty() {
            break;
        }
        thread::sleep(pause);
        let late;
        (late, refused) = ask(Targets::Members(refused))?;
        replies.extend(late);
    }
    Ok(replies)
}

/// How one generation of a member has responded to queries.
#[derive(Clone, Copy, Debug, Default)]
struct Responses {
    /// Whether it has answered any query, or its build does so by default.
    can_answer: bool,
    refused_last: bool,
}

/// Distinguishes members that refuse every query, as a device without the map may, from those
/// that refuse one because they are overloaded.
#[derive(Debug, Default)]
pub(crate) struct Refusers(Mutex<HashMap<(NodeId, Generation), Responses>>);

impl Refusers {
    /// Records the outcome of a query.
    pub(crate) fn update(
        &self,
        node: &Node,
        answered: impl Iterator<Item = NodeId>,
        missing: &[NodeId],
        refused: &[NodeId],
    ) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|key, _| {
            node.member(key.0)
                .is_some_and(|one| one.generation() == key.1)
        });
        let outcomes = (answered.map(|id| (id, true, false)))
            .chain(missing.iter().map(|id| (*id, false, false)))
            .chain(refused.iter().map(|id| (*id, false, true)));
        for (id, has_answered, has_refused) in outcomes {
            if let Some(member) = node.member(id) {
                let known = all.entry((id, member.generation())).or_default();
                known.can_answer |= has_answered
                    || (member.has_capability(Capability::Map)
                        && member.has_capability(Capability::QueryRefusals));
                known.refused_last = has_refused;
            }
        }
    }

    /// The responses of a member that is up and has refused its last query.
    fn refusal(&self, node: &Node, id: NodeId) -> Option<Responses> {
        let member = node.member(id).filter(|one| one.status() == Status::Up)?;
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(&(id, member.generation()))
            .copied()
            .filter(|it| it.refused_last)
    }

    pub(crate) fn has_refused(&self, node: &Node, id: NodeId) -> bool {
        self.refusal(node, id).is_some()
    }

    /// Like [`SilenceCause::between`] for a query of this node, but also considers refusals.
    pub(crate) fn silence(&self, node: &Node, id: NodeId) -> Option<SilenceCause> {
        match self.refusal(node, id) {
            // The refusal has arrived, so bridges are not the cause.
            Some(known) if known.can_answer => None,
            Some(_) => Some(SilenceCause::Unsupported),
            None => SilenceCause::between(node, node.id(), id),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::SocketAddr;

    use gossip_mio::gossip_core::{Config, Identity, Instant, UnixTime};

    use super::*;

    /// A node and its peer, which is up and has last sent from an address that it does not advertise.
    pub(crate) fn node_with_peer() -> (Node, NodeId) {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let [mut own, mut peer] = [("own", 1), ("peer", 2)].map(|(name, port)| {
            let mut config = Config::lan();
            config.seeds = vec![address(1)];
            let identity = Identity::new(name, address(u16::from(port))).unwrap();
            let wall = UnixTime::from_millis(1_800_000_000_000);
            Node::new(config, identity, [port; 32], Instant::ORIGIN, wall).unwrap()
        });
        let mut buffer = vec![0; 65_536];
        for step in 0..215 {
            let now = Instant::ORIGIN.saturating_add(Duration::from_millis(100) * step);
            own.handle_timeout(now);
            peer.handle_timeout(now);
            while let Some(sent) = peer.poll_transmit(now, &mut buffer) {
                own.handle_datagram(now, address(if step < 200 { 2 } else { 3 }), sent.payload);
            }
            while let Some(sent) = own.poll_transmit(now, &mut buffer) {
                peer.handle_datagram(now, address(1), sent.payload);
            }
            if own.source_address(peer.id()).is_some() {
                break;
            }
        }
        assert_eq!(own.member(peer.id()).unwrap().status(), Status::Up);
        (own, peer.id())
    }

    #[test]
    fn a_refusal_excuses_only_a_member_that_is_not_known_to_answer() {
        let (node, peer) = node_with_peer();
        let refusers = Refusers::default();
        refusers.update(&node, [].into_iter(), &[peer], &[peer]);
        assert_eq!(refusers.silence(&node, peer), None);
        // As for a member without the map.
        for known in refusers.0.lock().unwrap().values_mut() {
            known.can_answer = false;
        }
        assert_eq!(
            refusers.silence(&node, peer),
            Some(SilenceCause::Unsupported)
        );
        refusers.update(&node, [peer].into_iter(), &[], &[]);
        assert!(!refusers.has_refused(&node, peer));
        refusers.update(&node, [].into_iter(), &[peer], &[peer]);
        assert_eq!(refusers.silence(&node, peer), None);
    }

    #[test]
    fn a_refused_query_is_repeated_twice() {
        let id = NodeId::from_u64(1);
        for (refusals, expected) in [(0, vec![1]), (2, vec![3]), (3, vec![])] {
            let mut attempt = 0;
            let replies = retry_refused(Targets::All, |_| {
                attempt += 1;
                Ok(match attempt > refusals {
                    true => (vec![attempt], vec![]),
                    false => (vec![], vec![id]),
                })
            });
            assert_eq!(replies, Ok(expected));
        }
    }
}
