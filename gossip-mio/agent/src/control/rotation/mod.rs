//! Coordinates one step of a key change on all members, in three rounds of queries.
//!
//! 1. *Claim.* Each member issues a new ticket, which invalidates its previous one, and reports its
//!    keys. The step is refused unless it is safe for all of them.
//! 2. *Verify.* Each member reports its current ticket. If none has changed, there was a moment at
//!    which this coordinator held all tickets, so no earlier request can still take effect.
//! 3. *Change.* Each member that still has its ticket takes the step.
//!
//! Nothing stays locked, so a coordinator can stop at any point. Of two concurrent coordinators,
//! one or both are refused. The tests in `model` explore all interleavings.

#[cfg(test)]
mod model;
mod step;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use gossip_mio::gossip_core::{Name, NodeId, Status, Targets};
use serde::Deserialize;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::Control;
use crate::api::Timed;
use crate::api::admin::{ClusterKeyChange, ClusterKeysChanged, KeyOperation};
use crate::http::refusal::{Refusal, wrong};
use crate::services::health::Health;
use crate::services::key_changes::{
    ChangeRequest, ChangeResult, KeyReport, live_hash, must_confirm,
};
use crate::services::peers::Question;
use crate::services::silence::SilenceCause;
use crate::storage::keys::{Change, Consent, KeyBytes};
use step::Step;

/// How long members have to report their keys.
const KEY_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long members have to write their key files.
const KEY_CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of tickets in a request, which keeps it within the smallest path MTU.
const MAX_TICKETS_PER_REQUEST: usize = 12;

/// The maximum number of members that a message names for one cause.
const MAX_NAMES_PER_CAUSE: usize = 20;

const NO_ANSWER: &str = "did not answer; check with gossip reach";
const JOINING: &str = "still joining; retry once it is up, or stop it";
const BUSY: &str = "busy with another key change; retry";

/// The members that a step concerns.
struct Participants {
    own: NodeId,
    live: BTreeMap<NodeId, Name>,
    live_hash: u64,
    /// The members that are down, or have not returned since this agent restarted.
    down: Vec<Name>,
    /// The members that are leaving or have left. They may only be rebooting.
    left: Vec<Name>,
    /// Whether this agent has yet to find its cluster.
    is_isolated: bool,
}

/// The members that stand in the way of a step, by cause.
#[derive(Default)]
struct Obstacles<'a>(BTreeMap<String, Vec<&'a Name>>);

impl<'a> Obstacles<'a> {
    fn add(&mut self, name: &'a Name, cause: &str) {
        self.0.entry(cause.to_owned()).or_default().push(name);
    }

    /// Fails with `outcome` and the causes, if there are any.
    fn check(self, outcome: &str) -> Result<(), Refusal> {
        let describe = |(cause, mut names): (String, Vec<&Name>)| {
            names.sort_unstable_by_key(|name| name.as_str());
            let shown = names.iter().take(MAX_NAMES_PER_CAUSE);
            let shown = shown.map(|name| name.as_str()).collect::<Vec<_>>();
            match names.len() - shown.len() {
                0 => format!("{} ({cause})", shown.join(", ")),
                more => format!("{} and {more} more ({cause})", shown.join(", ")),
            }
        };
        let causes: Vec<_> = self.0.into_iter().map(describe).collect();
        match causes.is_empty() {
            true => Ok(()),
            false => Err(Refusal::new(
                409,
                format!("{outcome}: {}", causes.join(", ")),
            )),
        }
    }
}

impl Control {
    /// Takes one step on all live members.
    pub(super) fn change_cluster_keys(
        &self,
        body: &[u8],
    ) -> Result<Timed<ClusterKeysChanged>, Refusal> {
        let (change, ignore_down) = parse(body)?;
        let key = change.fingerprint().map_err(wrong)?;
        let step = match change {
            Change::Add(_) => Step::Add(key.clone()),
            Change::Use(_) => Step::Use(key.clone()),
            Change::Remove(_) => Step::Remove(key.clone()),
            Change::Retain(_) => Step::Retain(key.clone()),
        };
        let members = self.participants();
        if members.is_isolated {
            let sentence = "this agent has not joined its cluster: run gossip wait --synced first";
            return Err(Refusal::new(409, sentence));
        }

        let claims = self.key_reports(Question::KeyClaim, &members)?;
        let (mut obstacles, mut tickets) = (Obstacles::default(), BTreeMap::new());
        for (id, name) in &members.live {
            match ticket_for(&step, claims.get(id), members.live_hash) {
                Ok(ticket) => drop(tickets.insert(*id, ticket)),
                Err(NO_ANSWER) if self.is_joining(*id) => obstacles.add(name, JOINING),
                Err(NO_ANSWER) => obstacles.add(name, no_answer(self.peers.silence(*id))),
                Err(cause) => obstacles.add(name, cause),
            }
        }
        for name in members.down.iter().filter(|_| !ignore_down) {
            let cause = "down, and may be unable to rejoin after this change; restore or forget it, or pass --ignore-down and update its key file by hand";
            obstacles.add(name, cause);
        }
        for name in members.left.iter().filter(|_| !ignore_down) {
            let cause = "left, and may be unable to rejoin after this change; restart or forget it, or pass --ignore-down and update its key file by hand";
            obstacles.add(name, cause);
        }
        obstacles.check("this step was refused")?;
        let holds = |body: &Value| report(body).is_some_and(|report| report.keys.contains(&key));
        if matches!(step, Step::Remove(_)) && !claims.values().any(holds) {
            let sentence = format!("no live member has the key {key}: see gossip keys list");
            return Err(Refusal::new(409, sentence));
        }

        self.verify_tickets(&members, &tickets)?;
        if matches!(step, Step::Remove(_)) {
            tickets.retain(|id, _| claims.get(id).is_some_and(holds));
        }
        self.send_change(&members, tickets, &change)?;
        let mut names: Vec<_> = members.live.values().map(Name::to_string).collect();
        names.sort_unstable();
        Ok(Timed::now(ClusterKeysChanged {
            fingerprint: key,
            members: names,
            down: members.down.iter().map(Name::to_string).collect(),
            left: members.left.iter().map(Name::to_string).collect(),
        }))
    }

    /// The other members that are leaving or have left, also before this agent restarted.
    pub(super) fn left_members(&self) -> Vec<Name> {
        let earlier = self.peers.roster().map(|roster| roster.left());
        self.handle.read(|node| {
            let others = node.members().filter(|one| one.id() != node.id());
            let left = others.filter(|one| matches!(one.status(), Status::Leaving | Status::Left));
            let earlier = earlier.into_iter().flatten();
            let earlier = earlier.filter(|name| node.member(NodeId::of(name)).is_none());
            left.map(|one| one.name()).chain(earlier).collect()
        })
    }

    fn is_joining(&self, id: NodeId) -> bool {
        let status = self.handle.read(|node| Some(node.member(id)?.status()));
        status == Some(Status::Joining)
    }

    fn participants(&self) -> Participants {
        let missing = self.peers.roster().map(|roster| roster.missing());
        let left = self.left_members();
        self.handle.read(|node| {
            let live = node.members().filter(must_confirm);
            let live: BTreeMap<_, _> = live.map(|one| (one.id(), one.name())).collect();
            let down = node.members().filter(|one| one.status() == Status::Down);
            let missing = missing.into_iter().flatten().map(|entry| entry.name);
            let missing = missing.filter(|name| node.member(NodeId::of(name)).is_none());
            Participants {
                own: node.id(),
                live_hash: live_hash(node),
                down: down.map(|one| one.name()).chain(missing).collect(),
                left,
                is_isolated: live.len() < 2 && !node.readiness().is_ready(),
                live,
            }
        })
    }

    /// Each member's answer to a question about its keys, including this agent's.
    fn key_reports(
        &self,
        question: Question,
        members: &Participants,
    ) -> Result<HashMap<NodeId, Value>, Refusal> {
        let own = self.peers.key_report(question);
        let replies = self.peers.ask(question, Targets::All, KEY_REPORT_TIMEOUT);
        let replies = replies.map_err(|e| Refusal::new(503, e))?;
        let bodies = replies.into_iter().map(|reply| (reply.from, reply.body));
        Ok(bodies.chain([(members.own, own)]).collect())
    }

    fn verify_tickets(
        &self,
        members: &Participants,
        tickets: &BTreeMap<NodeId, u64>,
    ) -> Result<(), Refusal> {
        let reports = self.key_reports(Question::Keys, members)?;
        let mut obstacles = Obstacles::default();
        for (id, name) in &members.live {
            match reports.get(id).and_then(report) {
                None => obstacles.add(name, NO_ANSWER),
                Some(report) if report.ticket.as_ref() == tickets.get(id) => {}
                Some(_) => obstacles.add(name, BUSY),
            }
        }
        obstacles.check("this step was refused")
    }

    /// Changes this agent's keys and then the others', and stops after the first failure.
    fn send_change(
        &self,
        members: &Participants,
        mut tickets: BTreeMap<NodeId, u64>,
        change: &Change,
    ) -> Result<(), Refusal> {
        let check = |results: Vec<(NodeId, ChangeResult)>| {
            let mut obstacles = Obstacles::default();
            for (id, result) in results {
                if let (Some(name), Err(cause)) = (members.live.get(&id), result) {
                    obstacles.add(name, &cause);
                }
            }
            obstacles.check("this step is incomplete, but disconnected nobody and can be repeated")
        };
        let request = |tickets| ChangeRequest {
            tickets,
            change: change.clone(),
        };
        if let Some(ticket) = tickets.remove(&members.own) {
            let result = self.peers.change_keys(members.own, &request(vec![ticket]));
            check(vec![(members.own, result)])?;
        }
        let tickets: Vec<_> = tickets.into_iter().collect();
        for batch in tickets.chunks(MAX_TICKETS_PER_REQUEST) {
            let (ids, tickets): (Vec<_>, Vec<_>) = batch.iter().copied().unzip();
            let (about, targets) = (json!(request(tickets)), Targets::Members(ids.clone()));
            let peers = &self.peers;
            let replies = peers.ask_about(Question::KeyChange, &about, targets, KEY_CHANGE_TIMEOUT);
            let replies = replies.map_err(|e| Refusal::new(503, e))?;
            let result = |id: NodeId| {
                let reply = replies.iter().find(|reply| reply.from == id);
                let result = reply.and_then(|reply| ChangeResult::deserialize(&reply.body).ok());
                (id, result.unwrap_or_else(|| Err(NO_ANSWER.to_owned())))
            };
            check(ids.into_iter().map(result).collect())?;
        }
        Ok(())
    }
}

fn parse(body: &[u8]) -> Result<(Change, bool), Refusal> {
    // The parser's message could quote the key.
    let malformed = || {
        wrong(
            "invalid key change: send change as add with a key, or as use, remove or retain with a fingerprint",
        )
    };
    let form: ClusterKeyChange = serde_json::from_slice(body).map_err(|_| malformed())?;
    let key = form.key.map(Zeroizing::new);
    let change = match (form.change, key, form.fingerprint) {
        (KeyOperation::Add, Some(key), None) => {
            Change::Add(KeyBytes::parse(key.trim()).map_err(wrong)?.digits())
        }
        (KeyOperation::Use, None, Some(which)) => Change::Use(which),
        (KeyOperation::Remove, None, Some(which)) => Change::Remove(which),
        (KeyOperation::Retain, None, Some(which)) => Change::Retain(which),
        _ => return Err(malformed()),
    };
    Ok((change, form.ignore_down))
}

const fn no_answer(silence: Option<SilenceCause>) -> &'static str {
    match silence {
        Some(SilenceCause::Unsupported) => "unsupported; change the keys on every node",
        Some(SilenceCause::BehindBridges) => {
            "in another datacenter, and bridges do not relay queries; change the keys on every node"
        }
        None => NO_ANSWER,
    }
}

fn report(body: &Value) -> Option<KeyReport> {
    KeyReport::deserialize(body).ok()
}

/// The ticket in a member's answer to a claim, or the reason why it prevents the step.
fn ticket_for(step: &Step<String>, answer: Option<&Value>, live: u64) -> Result<u64, &'static str> {
    if answer.is_some_and(|body| Health::of(body).embedded) {
        return Err(
            "not an agent, so only its application can change its keys; change the keys on every node",
        );
    }
    let report = report(answer.ok_or(NO_ANSWER)?);
    let report = report.ok_or("not an agent; change the keys on every node")?;
    match report.consent {
        Consent::Given => {}
        Consent::Withheld => return Err("not opted in; restart it with --accept-key-changes"),
        Consent::Unprotected => return Err("accepts plaintext; set --encryption require"),
        Consent::InvalidFile => return Err("cannot load its key file; see its log"),
    }
    if !step.is_safe_for(&report.keys) {
        return Err(match step {
            Step::Add(_) | Step::Use(_) => "lacks the key; run gossip keys add --cluster",
            Step::Remove(_) => "uses the key; select another with gossip keys use --cluster",
            Step::Retain(_) => "uses another key; run gossip keys use --cluster",
        });
    }
    // It may know a member that this agent would leave out.
    if report.live != live {
        return Err("sees other live members than this agent; retry");
    }
    report.ticket.ok_or(BUSY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_with_another_view_or_no_report_prevents_a_step() {
        let answer = json!({ "keys": ["k"], "consent": "given", "ticket": 7, "live": 1 });
        let step = Step::Use("k".to_owned());
        assert_eq!(ticket_for(&step, Some(&answer), 1), Ok(7));
        let cause = |answer, live| ticket_for(&step, answer, live).unwrap_err();
        assert!(cause(Some(&answer), 2).contains("other live members"));
        assert!(cause(Some(&Value::Null), 1).contains("not an agent"));
        assert_eq!(cause(None, 1), NO_ANSWER);
    }

    #[test]
    fn the_longest_request_fits_the_smallest_path_mtu() {
        let request = ChangeRequest {
            tickets: vec![u64::MAX; MAX_TICKETS_PER_REQUEST],
            change: Change::Add(Zeroizing::new("0a".repeat(32))),
        };
        // The rest of 512 bytes is for the headers and encryption.
        assert!(json!(request).to_string().len() <= 360);
    }
}
