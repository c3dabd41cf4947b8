//! RTT estimates from network coordinates, and the reason when there is none.

use std::collections::HashMap;
use std::time::Duration;

use gossip_mio::gossip_core::{NodeId, Status, Targets};
use serde_json::Value;

use super::Control;
use super::router::id_of;
use crate::api::Timed;
use crate::api::admin::RttEstimate;
use crate::http::message::Request;
use crate::http::refusal::{Refusal, wrong};
use crate::output::report::rounded;
use crate::services::peers::Question;

/// How long members have to say whether they use coordinates. It is short because a read waits.
const SETTING_QUERY_TIMEOUT: Duration = Duration::from_millis(300);

const ENABLE_COORDINATES: &str =
    "with --coordinates, or with coordinates = true under [protocol] in the config file";

/// Why a member has no coordinate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Disabled,
    Gone(Status),
    /// It does not answer, or is not an agent.
    Unknown,
    Measuring,
    /// It is measuring in a datacenter, where it may depend on a bridge.
    MeasuringInDatacenter,
}

impl Control {
    /// The estimated RTT between two members. `from` defaults to this agent.
    pub(super) fn rtt(&self, request: &Request) -> Result<Timed<RttEstimate>, Refusal> {
        let mut names = request.parameters.iter().map(|(name, _)| name.as_str());
        if let Some(name) = names.find(|name| !["from", "to"].contains(name)) {
            return Err(Refusal::with_remedy(
                400,
                format!("unknown parameter {name}"),
                "use from or to",
            ));
        }
        let to = request.parameter("to");
        let to = to.ok_or_else(|| wrong("to is missing: use /v1/rtt?from=NAME&to=NAME"))?;
        let from = request
            .parameter("from")
            .unwrap_or(self.config.name.as_str());
        let (ids, names, rtt) = self.handle.read(|node| {
            let ids @ [from, to] = [id_of(node, from)?, id_of(node, to)?];
            let names = ids.map(|id| node.member(id).map(|member| member.name().to_string()));
            Ok::<_, Refusal>((ids, names, node.estimate_rtt(from, to)))
        })?;
        let rtt = rtt.ok_or_else(|| self.explain_missing_estimate(&ids))?;
        let [from, to] = names.map(Option::unwrap_or_default);
        Ok(Timed::now(RttEstimate {
            from,
            to,
            estimated_rtt_ms: millis(rtt),
        }))
    }

    /// The estimated RTT in milliseconds from one member to each live member that has a coordinate.
    pub(super) fn distances(&self, name: &str) -> Result<HashMap<NodeId, f64>, Refusal> {
        let (from, distances) = self.handle.read(|node| {
            let from = id_of(node, name)?;
            let distances = node.coordinate(from).map(|_| {
                let members = node.members_by_distance(from).into_iter();
                let known = members.filter_map(|(one, rtt)| Some((one.id(), millis(rtt?))));
                known.collect()
            });
            Ok::<_, Refusal>((from, distances))
        })?;
        distances.ok_or_else(|| self.explain_missing_estimate(&[from]))
    }

    /// Says why those of `ids` that have no coordinate lack one. Peers are asked for their setting,
    /// because a member that is still measuring looks the same as one that has not opted in.
    fn explain_missing_estimate(&self, ids: &[NodeId]) -> Refusal {
        let (own, mut members) = self.handle.read(|node| {
            let members = ids.iter().filter_map(|id| node.member(*id));
            let lacking = members.filter(|one| one.coordinate().is_none());
            let lacking: Vec<_> = lacking.map(|one| one.snapshot()).collect();
            (node.id(), lacking)
        });
        members.dedup_by_key(|one| one.id);
        let peers = members.iter().filter(|one| one.status == Status::Up);
        let peers = peers.map(|one| one.id).filter(|id| *id != own).collect();
        let ask = || {
            self.peers.ask(
                Question::Health,
                Targets::Members(peers),
                SETTING_QUERY_TIMEOUT,
            )
        };
        let replies = self.gate.aside(ask).unwrap_or_default();
        let causes = members.iter().map(|member| {
            let health = match member.id == own {
                true => self.peers.health(),
                false => {
                    let reply = replies.iter().find(|reply| reply.from == member.id);
                    reply.map(|reply| reply.body.clone()).unwrap_or_default()
                }
            };
            let cause = match cause(member.status, &health) {
                Cause::Measuring if member.datacenter.is_some() => Cause::MeasuringInDatacenter,
                cause => cause,
            };
            (member.name.as_str(), cause)
        });
        refusal(&causes.collect::<Vec<_>>())
    }
}

fn millis(rtt: Duration) -> f64 {
    rounded(rtt.as_secs_f64() * 1000.0)
}

/// The cause, from a member's status and its answer to [`Question::Health`].
fn cause(status: Status, health: &Value) -> Cause {
    match (status, health.get("coordinates").and_then(Value::as_bool)) {
        (Status::Down | Status::Left | Status::Leaving, _) => Cause::Gone(status),
        (_, Some(true)) => Cause::Measuring,
        (_, Some(false)) => Cause::Disabled,
        (_, None) => Cause::Unknown,
    }
}

/// Describes the members' causes. The status is 503 if waiting is enough, and 409 otherwise.
fn refusal(causes: &[(&str, Cause)]) -> Refusal {
    const NOT_READY: &str = "the estimate is not ready yet";
    const RETRY: &str = "retry shortly; a member needs about 10 to 30 gossip intervals";
    let is_measuring = |cause| matches!(cause, Cause::Measuring | Cause::MeasuringInDatacenter);
    let describe = |group: &[(&str, Cause)]| {
        let names: Vec<_> = group.iter().map(|(name, _)| *name).collect();
        let names = names.join(" and ");
        let missing = format!("there is no coordinate for {names}");
        let measuring = format!("{NOT_READY}, because {missing} so far");
        Some(match group.first()?.1 {
            Cause::Disabled => (
                format!("coordinates are off on {names}"),
                format!("restart {names} {ENABLE_COORDINATES}"),
            ),
            Cause::Gone(status) => (
                format!("{missing} ({status})"),
                "choose a member that is up".to_owned(),
            ),
            Cause::Unknown => (
                format!("{missing}, and no answer as to why"),
                format!(
                    "retry, or start {names} {ENABLE_COORDINATES} (Config::coordinates in an embedded node)"
                ),
            ),
            Cause::Measuring => (measuring, RETRY.to_owned()),
            Cause::MeasuringInDatacenter => (
                measuring,
                format!(
                    "{RETRY}; in a datacenter with --bridge nodes, one of them needs --coordinates too"
                ),
            ),
        })
    };
    let groups = causes.chunk_by(|one, other| one.1 == other.1);
    let (problems, remedies): (Vec<_>, Vec<_>) = groups.filter_map(describe).unzip();
    if problems.is_empty() {
        // A coordinate arrived, or the member was removed, since the estimate was attempted.
        return Refusal::with_remedy(503, NOT_READY, "retry");
    }
    let is_temporary = causes.iter().all(|(_, cause)| is_measuring(*cause));
    let status = if is_temporary { 503 } else { 409 };
    Refusal::with_remedy(status, problems.join("; "), remedies.join("; "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_cause_of_a_missing_coordinate_has_its_own_remedy() {
        let (on, off) = (
            json!({ "coordinates": true }),
            json!({ "coordinates": false }),
        );
        for (status, health, code, words) in [
            (Status::Up, on, 503, "not ready yet"),
            (Status::Up, off, 409, "restart b with --coordinates"),
            (Status::Up, Value::Null, 409, "Config::coordinates"),
            (Status::Down, Value::Null, 409, "b (down)"),
        ] {
            let refusal = refusal(&[("b", cause(status, &health))]);
            assert_eq!(refusal.status, code, "{refusal:?}");
            assert!(refusal.value().to_string().contains(words), "{refusal:?}");
        }
        let mixed = refusal(&[("a", Cause::Measuring), ("b", Cause::Disabled)]);
        assert_eq!(mixed.status, 409);
    }
}
