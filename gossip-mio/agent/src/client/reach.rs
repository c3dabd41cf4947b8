//! `gossip reach`.

use std::collections::HashMap;
use std::time::Duration;

use clap::Args;

use super::print::{print, tone_of};
use crate::api::admin::{BrokenPath, PingedMember, Reach, ReachRequest, RttStats};
use crate::api::cluster::{SeedProblem, Status};
use crate::base::failure::Failure;
use crate::base::protocol;
use crate::client::options::{ClientOptions, SyncOptions};
use crate::output::printable::plain;
use crate::output::report::Tone;
use crate::output::table::Cell;
use crate::services::silence::{SilenceCause, UNREACHABLE_SITE_REMEDY};

/// The timeout of the connectivity test request. The test is slow if many members do not answer.
const REACH_TIMEOUT: Duration = Duration::from_mins(10);

/// Test connectivity between all members
///
/// The agent pings every member and reports round-trip times. Each member then pings all others,
/// which also finds firewalls between other members. Exits with 4 and prints a hint for each
/// problem found.
#[derive(Args, Debug)]
pub(crate) struct Connections {
    /// The number of pings per member
    #[arg(short, long, value_name = "N", default_value = "3", value_parser = clap::value_parser!(u8).range(1..=100))]
    count: u8,

    #[command(flatten)]
    sync: SyncOptions,

    #[command(flatten)]
    client: ClientOptions,
}

impl Connections {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let link = self.client.link()?;
        // A request with the normal timeout detects a hung agent early.
        let status = link.get_as::<Status>("/v1/status")?;
        let link = link.with_timeout(REACH_TIMEOUT.max(self.client.selector.timeout));
        let request = ReachRequest {
            count: Some(self.count.into()),
            members: None,
        };
        let link = self.sync.apply(link);
        let found = link.post_as::<Reach>("/v1/reach", &request)?;
        // An agent that does not report its transport uses UDP.
        let transport = status.transport.as_str();
        let transport = transport.parse().unwrap_or_default();
        let mut problems = problems(&found, protocol::needed_by(transport));
        problems.extend(silent(&status));
        let mut report = self.client.report();
        if self.client.is_json() {
            report.text(&found.to_string())?;
        } else {
            let members = &found.members;
            let rows: Vec<_> = members.iter().map(row).collect();
            let titles = ["NAME", "STATUS", "ANSWERED", "MIN", "AVG", "MAX"];
            if !rows.is_empty() {
                print(&mut report, &titles, &rows)?;
            }
            for problem in &problems {
                report.text(&Tone::Doubt.paint(plain(problem)))?;
            }
            for cause in SilenceCause::ALL {
                let those = members.iter().filter(|one| one.silence == Some(cause));
                let names: Vec<_> = those.map(|one| plain(&one.name)).collect();
                if !names.is_empty() {
                    report.text(&format!("{}: {}", cause.describe(), names.join(", ")))?;
                }
            }
            if !found.pairs_tried {
                report.text(
                    "the cluster is too large to test every pair of members: run this command on several hosts",
                )?;
            }
            if problems.is_empty() {
                let message = match members.len() {
                    0 => "there are no other members".to_owned(),
                    _ if found.pairs_exempt => {
                        "no broken path among those that can be tested".to_owned()
                    }
                    others if !found.pairs_tried => {
                        format!("all {others} other members answer")
                    }
                    others => format!("all {} members reach one another", others + 1),
                };
                report.text(&Tone::Good.paint(message))?;
            }
        }
        match problems.is_empty() {
            true => Ok(()),
            false => Err(Failure::UnmetReported),
        }
    }
}

/// The reasons why the agent has not found its cluster, if any.
fn silent(status: &Status) -> Vec<String> {
    let seeds = status.silent_seeds.iter();
    let message = |one: &SeedProblem| {
        let (seed, reason, remedy) = (&one.seed, &one.reason, &one.remedy);
        format!("seed {seed} does not answer: {reason}. Next step: {remedy}")
    };
    let joins = status.standing == "joining";
    let joins =
        joins.then(|| "this agent is still joining: peers answer it once it is up".to_owned());
    joins
        .into_iter()
        .chain(seeds.map(message))
        .chain(status.refused.clone())
        .collect()
}

fn row(member: &PingedMember) -> Vec<Cell> {
    let (answered, asked) = (member.answered, member.asked);
    let tone = match answered == asked || member.silence.is_some() {
        true => Tone::Plain,
        false => Tone::Bad,
    };
    let count = match member.silence {
        Some(_) => "-".to_owned(),
        None => format!("{answered}/{asked}"),
    };
    let time = |select: fn(RttStats) -> f64| {
        let millis = member.rtt_ms.map(select);
        Cell::from(millis.map_or_else(String::new, |millis| format!("{millis:.1} ms")))
    };
    vec![
        plain(&member.name).into(),
        Cell::in_tone(plain(&member.status), tone_of(&member.status)),
        Cell::in_tone(count, tone),
        time(|rtt| rtt.min),
        time(|rtt| rtt.avg),
        time(|rtt| rtt.max),
    ]
}

/// The names of a path's sender and receiver.
fn ends(path: &BrokenPath) -> [&str; 2] {
    [&path.from, &path.to].map(|name| name.as_deref().unwrap_or_default())
}

/// Describes each connectivity problem in the agent's test result, with a remedy.
fn problems(found: &Reach, protocol: &str) -> Vec<String> {
    let own = found.name.as_str();
    let addresses: HashMap<_, _> = found
        .members
        .iter()
        .map(|one| (one.name.as_str(), one.address.as_str()))
        .chain([(own, found.address.as_str())])
        .collect();
    let address = |name: &str| addresses.get(name).copied().unwrap_or_default();
    let mut problems = Vec::new();
    for one in &found.members {
        let name = one.name.as_str();
        let mut cuts = found.cut.iter().map(ends);
        let is_cut_from_here = cuts.any(|ends| ends.contains(&own) && ends.contains(&name));
        match (one.answered, one.asked) {
            (0, _) if is_cut_from_here || one.silence.is_some() => {}
            (0, _) if one.datacenter_down => problems.push(format!(
                "{name} is down with its whole datacenter: {UNREACHABLE_SITE_REMEDY}"
            )),
            (0, _) if one.status == "down" => problems.push(format!(
                "{name} is down: check that its agent is running at {}, or remove it with gossip forget {name}",
                one.address
            )),
            (0, _) => problems.push(format!(
                "{name} answers no member: check whether it hangs, and that the firewall allows {protocol} to {}",
                one.address
            )),
            (answered, asked) if answered < asked => problems.push(format!(
                "{name} missed some pings: check for packet loss or an overloaded host"
            )),
            _ => {}
        }
    }
    let counts = found
        .members
        .iter()
        .filter_map(|one| Some((one.name.as_str(), one.knows?)))
        .chain([(own, found.knows)]);
    let max_known = counts.clone().fold(0, |max, (_, knows)| max.max(knows));
    for (name, knows) in counts.filter(|(_, knows)| *knows < max_known) {
        problems.push(format!(
            "{name} knows {knows} of {max_known} other members: retry in a minute, then compare --transport, --admit and --admit-name on all agents"
        ));
    }
    for cut in &found.cut {
        let [from, to] = ends(cut);
        let (here, there) = (address(from), address(to));
        problems.push(match cut.one_way {
            true => format!(
                "{from} receives from {to} but cannot reach it: allow {protocol} from {here} to {there}"
            ),
            false => format!(
                "{from} and {to} cannot reach each other: allow {protocol} both ways between {here} and {there}"
            ),
        });
    }
    if let narrow @ 1.. = found.narrow_paths {
        problems.push(format!(
            "low path MTU to {narrow} of the members: check for a tunnel or firewall that drops large datagrams"
        ));
    }
    problems
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn isolated_agent_reports_its_seeds() {
        let silent = |status: &Value| silent(&from_value(status.clone()).unwrap());
        let seeds = json!([{ "seed": "b:1", "reason": "closed", "remedy": "start it" }]);
        let output = silent(&json!({ "silent_seeds": seeds, "refused": "another cluster" }));
        assert!(
            output[0].starts_with("seed b:1 does not answer"),
            "{output:?}"
        );
        assert_eq!(output[1], "another cluster");
        assert_eq!(
            silent(&json!({ "silent_seeds": [], "refused": null })),
            Vec::<String>::new()
        );
    }

    #[test]
    fn each_problem_has_a_remedy() {
        let member = |name: &str, status: &str, answered: u8, knows: u8| {
            let address = format!("{name}:1");
            json!({
                "name": name, "address": address, "status": status,
                "answered": answered, "asked": 3, "knows": knows,
            })
        };
        let output = |members: Value, cut: Value| {
            let found = json!({
                "name": "a", "address": "a:1", "knows": 1, "members": members, "cut": cut,
            });
            problems(&from_value(found).unwrap(), "UDP")
        };
        let well = json!([member("b", "up", 3, 1), member("c", "up", 3, 1)]);
        assert_eq!(output(well.clone(), json!([])), Vec::<String>::new());
        for (member, expected) in [
            (member("b", "down", 0, 1), "gossip forget b"),
            (member("b", "up", 0, 1), "allows UDP to b:1"),
            (member("b", "up", 2, 1), "packet loss"),
            (member("b", "up", 3, 0), "knows 0 of 1 other members"),
        ] {
            let output = output(json!([member]), json!([]));
            assert!(
                output.len() == 1 && output[0].contains(expected),
                "{output:?}"
            );
        }
        let one_way = json!([{ "from": "b", "to": "c", "one_way": true }]);
        assert!(output(well, one_way)[0].ends_with("allow UDP from b:1 to c:1"));
        // The problem is reported only once.
        let here = json!([{ "from": "b", "to": "a", "one_way": false }]);
        let output = output(json!([member("b", "up", 0, 1)]), here);
        assert!(
            output.len() == 1 && output[0].contains("between b:1 and a:1"),
            "{output:?}"
        );
    }
}
