//! The connectivity test between all members.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use gossip_mio::gossip_core::{Name, NodeId, Status, Targets};

use super::router::id_of;
use super::{Control, fields};
use crate::api::Timed;
use crate::api::admin::{BrokenPath, PingedMember, Reach, ReachRequest, RttStats};
use crate::http::message::Request;
use crate::http::refusal::{Refusal, wrong};
use crate::output::report::rounded;
use crate::services::health::Health;
use crate::services::peers::{PEER_QUERY_TIMEOUT, Peers, Question, Reply, Unreached, takes_part};
use crate::services::silence::{SilenceCause, in_unreachable_sites};

/// The number of members pinged at once. A node sends this many queries in one burst and delays the
/// rest, which would inflate their RTT.
const PING_BATCH_MEMBERS: usize = 40;

/// The number of members that ping all others at once, which bounds the load on each target.
const REACH_BATCH_MEMBERS: usize = 10;

/// The pause between batches. A node sends no queries for 2 ms after a burst.
const BATCH_PAUSE: Duration = Duration::from_millis(3);

/// The pause between rounds of pings, so that they sample different moments.
const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// The largest cluster in which all pairs are tested, because the cost is quadratic.
const MAX_ALL_PAIRS_MEMBERS: usize = 500;

/// Another member and its measured RTTs.
struct PingTarget {
    id: NodeId,
    name: Name,
    address: SocketAddr,
    status: Status,
    rtts: Vec<Duration>,
    /// What the member table says about its ability to answer.
    silence: Option<SilenceCause>,
}

/// A broken path from one member to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cut {
    from: NodeId,
    to: NodeId,
    /// Whether the reverse path works.
    is_one_way: bool,
}

impl Control {
    /// Pings all other members `count` times, then asks each which members it cannot reach. If the
    /// request names members, only their RTTs are measured.
    pub(super) fn reach(&self, request: &Request) -> Result<Timed<Reach>, Refusal> {
        let ReachRequest {
            count,
            members: named,
        } = fields::parse(&request.body)?;
        let rounds = count.unwrap_or(3);
        if !(1..=100).contains(&rounds) {
            return Err(wrong("count is out of range: send a number from 1 to 100"));
        }
        let (own, mut others) = self.handle.read(|node| {
            let ids = |names: &[String]| names.iter().map(|name| id_of(node, name)).collect();
            let ids: Option<HashSet<_>> = named.as_deref().map(ids).transpose()?;
            let others = node.members().filter(|one| one.id() != node.id());
            let others =
                others.filter(|one| ids.as_ref().is_none_or(|ids| ids.contains(&one.id())));
            let others = others.filter(takes_part).map(|one| PingTarget {
                id: one.id(),
                name: one.name(),
                address: one.address(),
                status: one.status(),
                rtts: Vec::new(),
                silence: SilenceCause::between(node, node.id(), one.id()),
            });
            Ok::<_, Refusal>((node.id(), others.collect::<Vec<_>>()))
        })?;
        others.sort_by(|a, b| a.name.cmp(&b.name));
        let refused = |e| Refusal::new(503, e);
        for round in 0..rounds {
            if round > 0 {
                thread::sleep(ROUND_PAUSE);
            }
            let able = others
                .iter()
                .filter(|one| one.silence != Some(SilenceCause::Unsupported));
            let ids: Vec<_> = able.map(|one| one.id).collect();
            let replies = ask(
                &self.peers,
                Question::Ping,
                &ids,
                PING_BATCH_MEMBERS,
                PEER_QUERY_TIMEOUT,
            );
            let replies = replies.map_err(refused)?;
            let mut rtts: HashMap<_, _> = replies.iter().map(|one| (one.from, one.took)).collect();
            for other in &mut others {
                other.rtts.extend(rtts.remove(&other.id));
            }
        }
        let tries_pairs = named.is_none() && others.len() <= MAX_ALL_PAIRS_MEMBERS;
        let mut reports = HashMap::new();
        let mut embedded = 0;
        if tries_pairs {
            let present = others.iter().filter(|one| !one.rtts.is_empty());
            let present: Vec<_> = present.map(|one| one.id).collect();
            let timeout = 3 * PEER_QUERY_TIMEOUT;
            let replies = ask(
                &self.peers,
                Question::Reach,
                &present,
                REACH_BATCH_MEMBERS,
                timeout,
            );
            let read = |reply: &Reply| Some((reply.from, Unreached::of(&reply.body)?));
            let replies = replies.map_err(refused)?;
            embedded = replies
                .iter()
                .filter(|it| Health::of(&it.body).embedded)
                .count();
            reports.extend(replies.iter().filter_map(read));
            // By now, this agent has received the pings of every member that can reach it.
            reports.insert(own, self.peers.unreached().map_err(refused)?);
        }
        let cuts = cuts(&reports);
        let is_bridged = self.handle.read(|node| {
            let sites: HashSet<_> = node
                .members()
                .filter(takes_part)
                .map(|one| one.datacenter())
                .collect();
            sites.len() > 1
                && node
                    .members()
                    .filter(takes_part)
                    .any(|one| one.is_behind_bridge())
        });
        let is_excused = |one: &PingTarget| self.peers.silence(one.id).is_some();
        let names = self.handle.read(|node| {
            let ids = cuts.iter().flat_map(|cut| [cut.from, cut.to]);
            let name = |id| Some((id, node.member(id)?.name()));
            ids.filter_map(name).collect::<HashMap<_, _>>()
        });
        let cut = |cut: &Cut| BrokenPath {
            from: names.get(&cut.from).map(Name::to_string),
            to: names.get(&cut.to).map(Name::to_string),
            one_way: cut.is_one_way,
        };
        let cut_off = self.handle.read(in_unreachable_sites);
        let member = |one: &PingTarget| PingedMember {
            id: one.id.to_string(),
            name: one.name.to_string(),
            address: one.address.to_string(),
            status: one.status.to_string(),
            asked: rounds,
            answered: one.rtts.len(),
            rtt_ms: rtt_stats(&one.rtts),
            knows: reports.get(&one.id).map(|report| report.knows),
            silence: self.peers.silence(one.id).filter(|_| one.rtts.is_empty()),
            datacenter_down: cut_off.contains(&one.id),
        };
        let (address, narrow_paths) = self.handle.read(|node| {
            let own = node.member(own).map(|own| own.address().to_string());
            (own.unwrap_or_default(), node.metrics().narrow_paths)
        });
        Ok(Timed::now(Reach {
            name: self.config.name.clone(),
            address,
            knows: others.len(),
            members: others.iter().map(member).collect(),
            pairs_tried: tries_pairs,
            pairs_exempt: embedded > 1 || is_bridged || others.iter().any(is_excused),
            cut: cuts.iter().map(cut).collect(),
            narrow_paths,
        }))
    }
}

/// Queries members in batches of `at_a_time`.
fn ask(
    peers: &Peers,
    question: Question,
    members: &[NodeId],
    at_a_time: usize,
    timeout: Duration,
) -> Result<Vec<Reply>, String> {
    let mut replies = Vec::new();
    for some in members.chunks(at_a_time) {
        replies.extend(peers.ask(question, Targets::Members(some.to_vec()), timeout)?);
        thread::sleep(BATCH_PAUSE);
    }
    Ok(replies)
}

/// The minimum, mean and maximum RTT, in milliseconds.
fn rtt_stats(rtts: &[Duration]) -> Option<RttStats> {
    let millis = |rtt_stats: &Duration| rounded(rtt_stats.as_secs_f64() * 1000.0);
    let (min, max) = (rtts.iter().min()?, rtts.iter().max()?);
    let count = u32::try_from(rtts.len()).unwrap_or(u32::MAX);
    let mean = rtts.iter().sum::<Duration>() / count;
    Some(RttStats {
        min: millis(min),
        avg: millis(&mean),
        max: millis(max),
    })
}

/// Derives the broken paths from the members' reports. A member that no peer reaches is hung or
/// gone, so its paths are not listed.
fn cuts(reports: &HashMap<NodeId, Unreached>) -> Vec<Cut> {
    let is_reached = |id: NodeId| {
        let mut others = reports.iter().filter(|(from, _)| **from != id);
        others.any(|(_, report)| !report.has(id) && !report.is_partial())
    };
    // For each pair: whether the first receives from the second, and the reverse.
    let mut pairs: BTreeMap<(NodeId, NodeId), (bool, bool)> = BTreeMap::new();
    for (from, report) in reports {
        let heard = report.heard.iter().map(|to| (*to, true));
        let all = heard.chain(report.unheard.iter().map(|to| (*to, false)));
        for (to, hears) in all.filter(|(to, _)| is_reached(*to)) {
            let pair = pairs.entry((to.min(*from), to.max(*from))).or_default();
            match *from < to {
                true => pair.0 |= hears,
                false => pair.1 |= hears,
            }
        }
    }
    let cut = |((a, b), hears)| {
        let (from, to, is_one_way) = match hears {
            (true, false) => (a, b, true),
            (false, true) => (b, a, true),
            _ => (a, b, false),
        };
        Cut {
            from,
            to,
            is_one_way,
        }
    };
    pairs.into_iter().map(cut).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(name: &str) -> NodeId {
        NodeId::of(&Name::new(name).unwrap())
    }

    /// Builds reports from each member's name and its `heard` and `unheard` lists.
    fn reports(answers: &[(&str, &[&str], &[&str])]) -> HashMap<NodeId, Unreached> {
        let ids = |names: &[&str]| names.iter().map(|name| id(name)).collect();
        let report = |(from, heard, unheard): &(&str, &[&str], &[&str])| {
            let knows = answers.len();
            let (heard, unheard) = (ids(heard), ids(unheard));
            let report = Unreached {
                is_shortened: false,
                knows,
                heard,
                unheard,
            };
            (id(from), report)
        };
        answers.iter().map(report).collect()
    }

    #[test]
    fn detects_cuts_between_otherwise_reachable_members() {
        let both = reports(&[("a", &[], &[]), ("b", &[], &["c"]), ("c", &[], &["b"])]);
        let found = cuts(&both);
        assert_eq!((found.len(), found[0].is_one_way), (1, false));

        // No member reaches c, so it is gone rather than cut off.
        let gone = reports(&[("a", &[], &["c"]), ("b", &["c"], &[])]);
        assert_eq!(cuts(&gone), []);
    }

    #[test]
    fn detects_one_way_cuts() {
        let one_way = Cut {
            from: id("b"),
            to: id("c"),
            is_one_way: true,
        };
        for answers in [
            [
                ("a", &[][..], &[][..]),
                ("b", &["c"], &[]),
                ("c", &[], &["b"]),
            ],
            [("a", &[], &[]), ("c", &[], &["b"]), ("b", &["c"], &[])],
            [("a", &[], &[]), ("b", &["c"], &[]), ("c", &[], &[])],
        ] {
            assert_eq!(cuts(&reports(&answers)), [one_way]);
        }
    }

    #[test]
    fn summarises_rtts() {
        let rtts = [1, 2, 6].map(Duration::from_millis);
        assert_eq!(
            rtt_stats(&rtts),
            Some(RttStats {
                min: 1.0,
                avg: 3.0,
                max: 6.0
            })
        );
        assert_eq!(rtt_stats(&[]), None);
    }
}
