//! The checks of `gossip doctor`, which compare a cluster with production recommendations.

mod conditions;
mod data;
mod lag;
mod seeds;
mod settings;
mod tls;
mod transport;

use std::collections::{BTreeMap, HashSet};
use std::thread;
use std::time::{Duration, Instant};

use gossip_mio::TransportKind;
use gossip_mio::gossip_core::{
    Capability, Config, Encryption, MemberSnapshot, Node, NodeId, Status, Targets,
};

use super::Control;
use crate::api::Timed;
use crate::api::cluster::DoctorCheck;
use crate::base::{protocol, version};
use crate::http::refusal::Refusal;
use crate::output::report::UNRESOLVED_REMEDY;
use crate::output::table::span;
use crate::services::diagnosis::recent::Counters;
use crate::services::diagnosis::rejected;
use crate::services::diagnosis::rejected::Rejected;
use crate::services::health::Health;
use crate::services::peers::{PEER_QUERY_TIMEOUT, Question, Reply, millis};
use crate::services::silence::{
    Refusers, SilenceCause, UNREACHABLE_SITE_REMEDY, in_unreachable_sites,
};

/// How long to wait for all members to have the same member table.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which the members are asked for the hash of their member table.
const CONVERGENCE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The tolerated clock skew, in milliseconds.
const MAX_SKEW_MILLIS: u64 = 2000;

/// The recommended traffic limit in bytes per second: 1% of a 100 Mbit/s link.
const MAX_TRAFFIC_BYTES_PER_SECOND: u64 = 125_000;

const SECONDS_PER_DAY: u64 = 24 * 3600;

/// The result of one check.
#[derive(Debug, PartialEq, Eq)]
struct Finding {
    what: &'static str,
    is_fine: bool,
    value: String,
    advised: &'static str,
    /// What to do if the check fails.
    remedy: String,
}

impl Finding {
    fn new(what: &'static str, is_fine: bool, value: impl Into<String>) -> Self {
        Self {
            what,
            is_fine,
            value: value.into(),
            advised: "",
            remedy: String::new(),
        }
    }

    fn advised(self, advised: &'static str, remedy: impl Into<String>) -> Self {
        let remedy = remedy.into();
        Self {
            advised,
            remedy,
            ..self
        }
    }

    fn into_response(self) -> Timed<DoctorCheck> {
        Timed::now(DoctorCheck {
            check: self.what.to_owned(),
            verdict: if self.is_fine { "ok" } else { "warn" }.to_owned(),
            value: self.value,
            advised: self.advised.to_owned(),
            remedy: (!self.is_fine).then_some(self.remedy),
        })
    }
}

impl Control {
    /// Runs all checks, using this agent's view and the answers of the others.
    pub(super) fn doctor(&self) -> Result<Vec<Timed<DoctorCheck>>, Refusal> {
        let members = self.snapshots(|_| true);
        let (own, metrics) = self.handle.read(|node| (node.id(), node.metrics()));
        let (replies, settled) = self.settle().map_err(|e| Refusal::new(503, e))?;
        let settings = &self.config.node;
        let (recent, period) = self.diagnosis.recent();
        let mut findings = check_settings(settings);
        findings.extend([
            alive(
                &members,
                settings.expect,
                &self.handle.read(in_unreachable_sites),
            ),
            check_answers(&members, own, &replies, |id| self.peers.silence(id)),
            self.handle.read(|node| seeds::check(node, settings)),
            self.check_same_settings(&replies),
            versions(self.config.name.as_str(), &members, &replies),
            self.handle.read(check_capabilities),
            check_convergence(settled),
            check_flaps(recent, self.diagnosis.flap_incidents()),
            clocks(&members, &replies),
            data::check_attributes(&members, settings.max_state),
            data::check_member_state(&self.current_state_owners(&replies)),
            data::map_capacity(&metrics, settings.max_map),
            self.check_lag(&members, &replies),
            self.check_persistence(&metrics, &members, &replies),
            check_traffic(recent.bytes, period),
            self.check_encryption()?,
            self.check_cluster_name(),
        ]);
        findings.extend(self.settings_warnings().into_iter().map(|warning| {
            Finding::new("config", false, "likely mistake").advised("no warnings", warning)
        }));
        let holders = self.handle.read(crate::output::map::missing_holders);
        findings.extend(crate::output::map::describe_stall(&holders).map(|remedy| {
            let value = format!("waiting for {}", holders.join(", "));
            Finding::new("sync", false, value).advised("synced", remedy)
        }));
        findings.extend(self.check_tls());
        findings.extend(self.check_transport(&members, &replies));
        let transport = self.config.transport;
        findings
            .extend(self.handle.read(|node| {
                unreachable_members(node, &replies, self.peers.refusers(), transport)
            }));
        findings.extend(check_refused_datagrams(&self.diagnosis.rejected()));
        findings.extend(self.diagnosis.silent_seeds().iter().map(|silent| {
            let value = format!("{} does not answer: {}", silent.seed, silent.reason());
            Finding::new("seed", false, value).advised("answers", silent.remedy())
        }));
        findings.extend(self.diagnosis.unreachable().map(|one| {
            Finding::new("address", false, one.reason()).advised("reachable", one.remedy())
        }));
        let unresolved = self.handle.faults().unresolved;
        findings.extend(unresolved.iter().map(|(seed, reason)| {
            Finding::new("seed", false, format!("{seed} does not resolve, {reason}"))
                .advised("resolves", UNRESOLVED_REMEDY)
        }));
        self.add_conditions(&members, &replies, &mut findings);
        Ok(findings.into_iter().map(Finding::into_response).collect())
    }

    /// Waits until all members report the same hash of their member table. Returns their last
    /// replies and the time taken, which is `None` on a timeout.
    fn settle(&self) -> Result<(Vec<Reply>, Option<Duration>), String> {
        let begun = Instant::now();
        loop {
            let replies = self
                .peers
                .ask(Question::Health, Targets::All, PEER_QUERY_TIMEOUT)?;
            let own = Health::of(&self.peers.health()).table;
            let mut tables = replies.iter().map(|reply| Health::of(&reply.body).table);
            let took = begun.elapsed();
            if tables.all(|table| table.is_none() || table == own) {
                return Ok((replies, Some(took)));
            }
            if took > CONVERGENCE_TIMEOUT {
                return Ok((replies, None));
            }
            thread::sleep(CONVERGENCE_POLL_INTERVAL);
        }
    }

    fn check_encryption(&self) -> Result<Finding, Refusal> {
        let what = "encryption";
        let advised = "required, with one key";
        if self.config.tls.is_some() && !self.encrypts {
            return Ok(Finding::new(what, true, "mutual TLS").advised("required", ""));
        }
        if !self.encrypts {
            return Ok(Finding::new(what, false, "none").advised(
                advised,
                "anyone who can reach the port can join. Do three rolling restarts with the same --key-file: with --encryption accept, then prefer, then require",
            ));
        }
        let level = self.config.node.encryption;
        if level != Encryption::Require {
            let next = match level {
                Encryption::Accept => {
                    "once all agents have keys, do a rolling restart with --encryption prefer"
                }
                _ => "once no agent is at accept, do a rolling restart with --encryption require",
            };
            return Ok(Finding::new(what, false, "plaintext is accepted").advised(advised, next));
        }
        let count = self.keys()?.fields.keys.len();
        Ok(
            Finding::new(what, count == 1, format!("required, keys: {count}")).advised(
                advised,
                "a key rotation is incomplete: check gossip keys list",
            ),
        )
    }
}

fn names(names: &[&str]) -> String {
    const MAX_NAMES_PER_FINDING: usize = 10;
    match names.split_at_checked(MAX_NAMES_PER_FINDING) {
        Some((shown, others)) if !others.is_empty() => {
            format!("{} and {} others", shown.join(", "), others.len())
        }
        _ => names.join(", "),
    }
}

/// Checks this agent's settings. A separate check compares them with those of the others.
fn check_settings(settings: &Config) -> Vec<Finding> {
    let interval = settings.interval;
    // The library defines the recommended ranges, so `gossip config check` gives the same verdict.
    let warnings = settings.warnings();
    let is_recommended = |field| warnings.iter().all(|warning| warning.field != field);
    let days = settings.gc_grace.as_secs() / SECONDS_PER_DAY;
    vec![
        Finding::new(
            "interval",
            is_recommended("interval"),
            format!("{interval:?}"),
        )
        .advised(
            "1s to 3s",
            "restart all agents with an --interval in that range",
        ),
        Finding::new(
            DoctorCheck::FANOUT,
            is_recommended("fanout"),
            settings.fanout.to_string(),
        )
        .advised("3 to 5", "restart the agents with a --fanout in that range"),
        Finding::new(
            "phi",
            is_recommended("phi_convict"),
            settings.phi_convict.to_string(),
        )
        .advised("6 to 12", "set phi_convict to a value in that range"),
        Finding::new("gc grace", days >= 10, span(settings.gc_grace.as_secs())).advised(
            "10 days or more",
            "raise gc_grace above the longest expected outage of a member",
        ),
    ]
}

fn alive(members: &[MemberSnapshot], expected: u16, cut_off: &HashSet<NodeId>) -> Finding {
    let with = |status: Status| {
        let those = members.iter().filter(move |one| one.status == status);
        those.map(|one| one.name.as_str()).collect::<Vec<_>>()
    };
    let (up, mut away) = (with(Status::Up).len(), with(Status::Down));
    away.extend(with(Status::Suspect));
    let expected = usize::from(expected);
    let joining = with(Status::Joining).len();
    let value = match away.is_empty() {
        true if joining > 0 => format!("{up} up, {joining} joining"),
        true => format!("{up} up"),
        false => format!("{up} up, unreachable: {}", names(&away)),
    };
    let remedy = if away.is_empty() {
        format!("{expected} members are expected: start the others")
    } else if cut_off.is_empty() {
        "check that they are running, or remove them with gossip forget".to_owned()
    } else {
        format!("a whole datacenter is down: {UNREACHABLE_SITE_REMEDY}")
    };
    Finding::new("members", away.is_empty() && up >= expected, value).advised("all up", remedy)
}

/// Checks that every member that is up answered, if it can.
fn check_answers(
    members: &[MemberSnapshot],
    own: NodeId,
    replies: &[Reply],
    silence: impl Fn(NodeId) -> Option<SilenceCause>,
) -> Finding {
    let has_answered = |id: NodeId| id == own || replies.iter().any(|reply| reply.from == id);
    let up = members.iter().filter(|one| one.status == Status::Up);
    let silent = up.filter(|one| !has_answered(one.id));
    let causes: Vec<_> = silent
        .map(|one| (one.name.as_str(), silence(one.id)))
        .collect();
    let with = |cause| {
        let those = causes.iter().filter(|(_, it)| *it == cause);
        those.map(|(name, _)| *name).collect::<Vec<_>>()
    };
    let silent = with(None);
    let mut value = match silent.is_empty() {
        true => format!("{} of {0}", replies.len()),
        false => format!(
            "{} of {}, no answer from {}",
            replies.len(),
            replies.len() + silent.len(),
            names(&silent)
        ),
    };
    for cause in SilenceCause::ALL {
        let excused = with(Some(cause));
        if !excused.is_empty() {
            value = format!("{value}; {}: {}", cause.describe(), names(&excused));
        }
    }
    Finding::new("answers", silent.is_empty(), value).advised(
        "all",
        "run gossip reach to see whether they hang or are partitioned",
    )
}

/// Groups the agents by version, oldest first. Embedded nodes report none.
fn versions(own: &str, members: &[MemberSnapshot], replies: &[Reply]) -> Finding {
    let reports = replies.iter().map(|one| (one.from, Health::of(&one.body)));
    let reported: BTreeMap<_, _> = reports
        .filter_map(|(id, it)| Some((id, it.version?)))
        .collect();
    let mut groups = BTreeMap::from([(env!("CARGO_PKG_VERSION"), vec![own])]);
    for member in members.iter().filter(|one| one.name != own) {
        if let Some(version) = reported.get(&member.id) {
            let group = groups.entry(version.as_str()).or_default();
            group.push(member.name.as_str());
        }
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(version, _)| version::sort_key(version));
    let is_uniform = groups.len() == 1;
    let described = groups.into_iter().map(|(version, mut group)| {
        group.sort_unstable();
        match is_uniform {
            true => version.to_owned(),
            false => format!("{version} on {}", names(&group)),
        }
    });
    let value = described.collect::<Vec<_>>().join("; ");
    Finding::new("versions", is_uniform, value).advised("one version", "upgrade the older agents")
}

fn check_capabilities(node: &Node) -> Finding {
    let mut lacked = BTreeMap::<_, Vec<_>>::new();
    let mut is_fine = true;
    for capability in Capability::ALL {
        // A cargo feature that was left out calls for no upgrade.
        let is_optional = *capability != Capability::Protocol;
        let members = node.members_without(*capability).map(|one| one.name());
        let members: Vec<_> = members.collect();
        if !members.is_empty() {
            is_fine &= is_optional;
            let members: Vec<_> = members.iter().map(|name| name.as_str()).collect();
            let entry = lacked.entry(names(&members));
            entry.or_default().push(capability.to_string());
        }
    }
    let state = if is_fine { "unsupported" } else { "missing" };
    let describe =
        |(who, what): (&String, &Vec<_>)| format!("{state} on {who}: {}", what.join(", "));
    let value = match lacked.is_empty() {
        true => "all supported".to_owned(),
        false => lacked.iter().map(describe).collect::<Vec<_>>().join("; "),
    };
    Finding::new("capabilities", is_fine, value).advised(
        "all on every member",
        "upgrade these members, or remove those that are gone with gossip forget",
    )
}

fn check_convergence(settled: Option<Duration>) -> Finding {
    let value = match settled {
        Some(took) => format!("converged after {:.1} s", took.as_secs_f64()),
        None => format!("not converged within {CONVERGENCE_TIMEOUT:?}"),
    };
    Finding::new("convergence", settled.is_some(), value).advised(
        "within 10 s",
        "retry; if it persists, look for blocked links with gossip reach and for constant changes with gossip events",
    )
}

/// Checks how often members that were marked down came back without a restart, which suggests that
/// they were marked down too early. A few incidents are normal, however many members each affects.
fn check_flaps(recent: Counters, incidents: usize) -> Finding {
    // A member may have been marked down before the last hour.
    let (flaps, verdicts) = (recent.flaps, recent.verdicts.max(recent.flaps));
    let is_fine = incidents <= 3 || flaps * 100 <= verdicts;
    let mut value = format!("{flaps} of {verdicts} down members recovered in the last hour");
    if incidents > 0 {
        value += &format!(", incidents: {incidents}");
    }
    Finding::new("flaps", is_fine, value).advised(
        "less than 1 in 100, or up to 3 incidents",
        "check for lossy links and overloaded hosts, then raise acceptable_pause",
    )
}

/// Compares every member's clock with the median.
fn clocks(members: &[MemberSnapshot], replies: &[Reply]) -> Finding {
    let ahead = |reply: &Reply| {
        // Assume that the remote clock was read halfway through the round trip.
        let here = millis(reply.wall.checked_sub(reply.took / 2)?);
        Some((
            Health::of(&reply.body).wall_ms?.saturating_sub(here),
            Some(reply.from),
        ))
    };
    let mut clocks: Vec<_> = replies
        .iter()
        .filter_map(ahead)
        .chain([(0, None)])
        .collect();
    clocks.sort_unstable();
    let middle = clocks.get(clocks.len() / 2).map_or(0, |(ahead, _)| *ahead);
    let off = clocks
        .iter()
        .filter(|(ahead, _)| ahead.abs_diff(middle) > MAX_SKEW_MILLIS);
    let name = |id: &Option<NodeId>| match id {
        Some(id) => members
            .iter()
            .find(|one| one.id == *id)
            .map_or("?", |one| one.name.as_str()),
        None => "this agent",
    };
    let off: Vec<_> = off.map(|(_, id)| name(id)).collect();
    let value = match off.is_empty() {
        true => "all agree".to_owned(),
        false => format!("skewed: {}", names(&off)),
    };
    Finding::new("clocks", off.is_empty(), value)
        .advised("within 2 s", "correct the clocks and run NTP")
}

fn check_traffic(bytes: u64, period: Duration) -> Finding {
    let rate = bytes / period.as_secs().max(1);
    Finding::new("traffic", rate <= MAX_TRAFFIC_BYTES_PER_SECOND, format!("{rate} bytes/s")).advised(
        "under 1% of the link: 125000 bytes/s at 100 Mbit/s",
        "if that is too much for the link, write attributes and map keys less often, or raise --interval",
    )
}

/// Members that send from one address and do not answer at the one that they advertise.
fn unreachable_members(
    node: &Node,
    replies: &[Reply],
    refusers: &Refusers,
    transport: TransportKind,
) -> Option<Finding> {
    // A repeated query goes to the source address, so an answer alone proves nothing.
    let is_reached = |it: &&Reply| !Health::of(&it.body).address_unreachable;
    let answered: HashSet<_> = replies
        .iter()
        .filter(is_reached)
        .map(|it| it.from)
        .collect();
    let live = node
        .members()
        .filter(|one| matches!(one.status(), Status::Up | Status::Suspect));
    let silent = live.filter(|one| !answered.contains(&one.id()));
    let silent = silent.filter(|one| SilenceCause::between(node, node.id(), one.id()).is_none());
    let silent = silent.filter(|one| !refusers.has_refused(node, one.id()));
    let described = silent.filter_map(|one| {
        let (name, advertised, source) =
            (one.name(), one.address(), node.source_address(one.id())?);
        Some(format!(
            "{name} sends from {source} but does not answer at its advertised {advertised}"
        ))
    });
    let described: Vec<_> = described.collect();
    let described: Vec<_> = described.iter().map(String::as_str).collect();
    let value = format!("{}; source addresses are unverified", names(&described));
    (!described.is_empty()).then(|| {
        Finding::new("address", false, value).advised(
            "reachable",
            format!(
                "correct --advertise on that node, or forward {} from its advertised address",
                protocol::needed_by(transport)
            ),
        )
    })
}

/// Reports the datagrams that this node rejected recently, with one finding for each reason.
fn check_refused_datagrams(rejected: &[Rejected]) -> Vec<Finding> {
    if rejected.is_empty() {
        return vec![Finding::new("refused", true, "nothing").advised("nothing", "")];
    }
    let finding = |one: &Rejected| {
        let latest = one.senders.iter().map(|sender| sender.age).min();
        let count: u64 = one.senders.iter().map(|sender| sender.datagrams).sum();
        let age = latest.unwrap_or_default().as_secs();
        let value = format!("{}; {count} rejected, the last {age} s ago", one.summary());
        Finding::new("refused", false, value).advised("nothing", rejected::remedy(one.reason))
    };
    rejected.iter().map(finding).collect()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::SystemTime;

    use gossip_mio::gossip_core::{Identity, Instant as Time, Node, UnixTime};
    use serde_json::{Value, json};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_doctor_recommends_the_same_phi_convict_as_the_library() {
        for (phi_convict, is_fine) in [(5.9, false), (6.0, true), (12.0, true), (12.1, false)] {
            let mut config = Config::lan();
            config.phi_convict = phi_convict;
            let findings = check_settings(&config);
            let phi = findings.iter().find(|one| one.what == "phi").unwrap();
            assert_eq!(phi.is_fine, is_fine, "{phi_convict}");
            for warning in config.warnings() {
                assert_eq!(warning.recommended, phi.advised);
            }
        }
    }

    /// A member with this port.
    fn member(port: u16) -> MemberSnapshot {
        let name = format!("m{port}");
        let identity = Identity::new(&name, SocketAddr::from(([10, 0, 0, 1], port))).unwrap();
        let wall = UnixTime::from_millis(1_800_000_000_000);
        let node = Node::new(Config::lan(), identity, [1; 32], Time::ORIGIN, wall).unwrap();
        let mut snapshot = node.member(node.id()).unwrap().snapshot();
        snapshot.status = Status::Up;
        snapshot
    }

    #[test]
    fn an_extreme_remote_clock_is_reported_as_skewed() {
        for wall_ms in [i64::MIN, i64::MAX] {
            let reply = Reply {
                from: member(1).id,
                took: SECOND,
                wall: SystemTime::now(),
                body: serde_json::json!({ "wall_ms": wall_ms }),
            };
            assert!(!clocks(&[], &[reply]).is_fine);
        }
    }

    #[test]
    fn agents_are_grouped_by_their_release() {
        let members: Vec<_> = (1..=5).map(member).collect();
        let own = env!("CARGO_PKG_VERSION");
        let found = |bodies: &[Value]| {
            let reply = |(member, body): (&MemberSnapshot, &Value)| Reply {
                from: member.id,
                took: SECOND,
                wall: SystemTime::now(),
                body: body.clone(),
            };
            let replies: Vec<_> = members.iter().zip(bodies).map(reply).collect();
            let finding = versions("m5", &members, &replies);
            (finding.is_fine, finding.value)
        };
        let bodies = [
            Value::Null,
            json!({ "version": own }),
            json!({ "version": "90.10.0" }),
            json!({ "version": "90.9.0" }),
        ];
        assert_eq!(found(&bodies[..2]), (true, own.to_owned()));
        let mixed = format!("{own} on m2, m5; 90.9.0 on m4; 90.10.0 on m3");
        assert_eq!(found(&bodies), (false, mixed));
    }

    #[test]
    fn a_few_flaps_are_normal() {
        let flaps = |flaps, verdicts, incidents| {
            let recent = Counters {
                flaps,
                verdicts,
                ..Counters::default()
            };
            check_flaps(recent, incidents).is_fine
        };
        assert!(flaps(0, 0, 0) && flaps(3, 3, 3) && flaps(10, 1000, 10));
        assert!(flaps(50, 50, 1));
        assert!(!flaps(4, 4, 4) && !flaps(11, 1000, 11));
    }

    #[test]
    fn skew_is_measured_against_the_median() {
        let wall = SystemTime::now();
        let found = |ahead: &[i64]| {
            let members: Vec<_> = (1..=3).map(member).collect();
            let reply = |(member, ahead): (&MemberSnapshot, &i64)| Reply {
                from: member.id,
                took: 2 * SECOND,
                wall: wall + SECOND,
                body: json!({ "wall_ms": millis(wall) + ahead }),
            };
            let replies: Vec<_> = members.iter().zip(ahead).map(reply).collect();
            clocks(&members, &replies).value
        };
        assert_eq!(found(&[0, 1900, -1900]), "all agree");
        assert_eq!(found(&[0, -2100]), "skewed: m2");
        assert_eq!(found(&[9000, 9000, 9000]), "skewed: this agent");
    }

    #[test]
    fn preset_passes_the_settings_checks() {
        assert!(check_settings(&Config::lan()).iter().all(|one| one.is_fine));
        assert!(check_settings(&Config::wan()).iter().all(|one| one.is_fine));
        let local = check_settings(&Config::local());
        let wrong: Vec<_> = local.iter().filter(|one| !one.is_fine).collect();
        assert!(wrong.len() == 1 && wrong[0].what == "interval");
    }

    #[test]
    fn a_member_that_sends_a_refusal_is_not_unreachable() {
        let (node, peer) = crate::services::silence::tests::node_with_peer();
        let refusers = Refusers::default();
        let finding = || unreachable_members(&node, &[], &refusers, TransportKind::Udp);
        assert!(finding().is_some());
        refusers.update(&node, [].into_iter(), &[peer], &[peer]);
        assert_eq!(finding(), None);
    }
}
