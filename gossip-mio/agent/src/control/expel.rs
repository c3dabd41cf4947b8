//! Removes members from the cluster. A live member is asked to leave first.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{Command, CommandError, Name, NodeId, Status, Targets};
use serde_json::{Value, json};

use super::router::unknown_member;
use super::{Control, fields};
use crate::api::Timed;
use crate::api::admin::{AllForgotten, Expel, Forgotten};
use crate::http::message::Request;
use crate::http::refusal::{Refusal, wrong};
use crate::services::peers::{PEER_QUERY_TIMEOUT, Question};
use crate::services::silence::SilenceCause;

/// How long to wait for a member to leave, besides the time that it may take to hand over.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which the member's status is polled.
const LEAVE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The names of the live members that did not confirm a removal.
#[derive(Default)]
struct Unconfirmed {
    kept_by: BTreeSet<String>,
    /// Those that the query cannot reach. The tombstone does (rule N10).
    behind_bridges: BTreeSet<String>,
}

impl Control {
    /// Asks a member to leave if it is alive, then removes it.
    pub(super) fn expel(&self, request: &Request) -> Result<Timed<Forgotten>, Refusal> {
        let Expel { name } = fields::parse(&request.body)?;
        let id =
            NodeId::of(&Name::new(&name).map_err(|e| wrong(format!("the name is invalid: {e}")))?);
        let status = || self.handle.read(|node| Some(node.member(id)?.status()));
        if id == self.handle.read(|node| node.id()) {
            return Err(Refusal::new(
                409,
                "an agent cannot expel itself: use gossip leave",
            ));
        }
        if status().is_some_and(|status| !is_gone(status)) {
            let refused = |e| Refusal::new(503, e);
            let targets = Targets::Members(vec![id]);
            let replies = self.peers.ask(Question::Leave, targets, PEER_QUERY_TIMEOUT);
            if replies.map_err(refused)?.is_empty() {
                let has_refused = self
                    .handle
                    .read(|node| self.peers.refusers().has_refused(node, id));
                let cause = has_refused
                    .then_some(SilenceCause::Unsupported)
                    .or_else(|| self.peers.silence(id))
                    .map(|it| format!(": {}", it.describe()));
                return Err(Refusal::with_remedy(
                    409,
                    format!("{name} does not answer{}", cause.unwrap_or_default()),
                    "stop its process, and forget it once it is down",
                ));
            }
            let asked = Instant::now();
            while status().is_some_and(|status| !is_gone(status)) {
                if asked.elapsed() > LEAVE_TIMEOUT + self.config.node.leave_timeout {
                    return Err(Refusal::with_remedy(
                        409,
                        format!("{name} did not leave when asked"),
                        "if it is an embedded node, stop its application",
                    ));
                }
                thread::sleep(LEAVE_POLL_INTERVAL);
            }
            // It announces its departure for one interval, and would refute an earlier removal.
            thread::sleep(self.config.node.interval);
        }
        self.forget(id).map_err(|refusal| match refusal.status {
            404 => unknown_member(name),
            _ => refusal,
        })
    }

    /// Removes a member that is down or has left, on all agents. Any agent that kept it would
    /// spread it again.
    pub(super) fn forget(&self, id: NodeId) -> Result<Timed<Forgotten>, Refusal> {
        let name = self.handle.read(|node| Some(node.member(id)?.name()));
        match self.peers.forget(id) {
            // The pool of another agent may keep a member that all tables have removed.
            Err(CommandError::UnknownMember(_)) if self.is_forgotten_by_peer(id) => {}
            forgotten => forgotten?,
        }
        let Unconfirmed {
            kept_by,
            behind_bridges,
        } = self.forget_on_peers([id])?;
        Ok(Timed::now(Forgotten {
            name,
            kept_by,
            behind_bridges,
        }))
    }

    /// Removes all members that are down, or missing since this agent started, on all agents.
    pub(super) fn forget_down(&self) -> Result<Timed<AllForgotten>, Refusal> {
        let roster = self.peers.roster();
        let missing = roster.iter().flat_map(|roster| roster.missing());
        let mut names: Vec<Name> = missing.map(|one| one.name).collect();
        names.extend(self.diagnosis.cut_off.lost());
        self.handle.read(|node| {
            // The roster and the lists lag behind the member table.
            names.retain(|name| node.member(NodeId::of(name)).is_none());
            let down = node.members().filter(|one| one.status() == Status::Down);
            names.extend(down.map(|one| one.name()));
        });
        names.sort();
        names.dedup();
        self.handle.command(Command::ForgetDown)?;
        for name in &names {
            // The table no longer has the member, unless it has just returned.
            let _ = self.peers.forget(NodeId::of(name));
        }
        let Unconfirmed {
            kept_by,
            behind_bridges,
        } = self.forget_on_peers(names.iter().map(NodeId::of))?;
        Ok(Timed::now(AllForgotten {
            names,
            kept_by,
            behind_bridges,
        }))
    }

    /// Asks the other agents to forget a member that this one does not know. Returns whether any did.
    fn is_forgotten_by_peer(&self, id: NodeId) -> bool {
        let (about, timeout) = (json!(id), PEER_QUERY_TIMEOUT);
        let replies = (self.peers).ask_about(Question::Forget, &about, Targets::All, timeout);
        let mut replies = replies.iter().flatten();
        replies.any(|reply| reply.body.get("was_known") == Some(&Value::Bool(true)))
    }

    /// Asks the other agents to forget members.
    fn forget_on_peers(
        &self,
        ids: impl IntoIterator<Item = NodeId>,
    ) -> Result<Unconfirmed, Refusal> {
        let (mut targets, mut unconfirmed) = (Targets::All, Unconfirmed::default());
        for id in ids {
            let replies = (self.peers)
                .ask_about(Question::Forget, &json!(id), targets, PEER_QUERY_TIMEOUT)
                .map_err(|e| Refusal::new(503, e))?;
            let forgotten = |id: NodeId| {
                let mut replies = replies.iter();
                replies.any(|reply| {
                    reply.from == id && reply.body.get("forgotten") == Some(&Value::Bool(true))
                })
            };
            self.handle.read(|node| {
                let others = node.members().filter(|one| one.id() != node.id());
                let live = others.filter(|one| !is_gone(one.status()) && !forgotten(one.id()));
                for one in live {
                    let has_answered = replies.iter().any(|reply| reply.from == one.id());
                    let silence = SilenceCause::between(node, node.id(), one.id());
                    let name = one.name().to_string();
                    if !has_answered && silence == Some(SilenceCause::BehindBridges) {
                        unconfirmed.behind_bridges.insert(name);
                    } else {
                        unconfirmed.kept_by.insert(name);
                    }
                }
            });
            // A silent agent costs one timeout, not one for each member.
            targets = Targets::Members(replies.iter().map(|reply| reply.from).collect());
        }
        Ok(unconfirmed)
    }
}

const fn is_gone(status: Status) -> bool {
    matches!(status, Status::Down | Status::Left)
}
