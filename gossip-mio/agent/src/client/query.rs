//! `gossip query`.

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use gossip_mio::gossip_core::{
    self, Key, MemberSnapshot, Name, NodeId, QueryId, Readiness, Status, Targets,
};

use super::hold::WAIT_POLL_INTERVAL;
use super::link::{Link, encoded, next_as};
use super::print::print;
use crate::api::cluster::{self, Member, QueryAnswer, QueryDone, QueryEvent};
use crate::base::failure::Failure;
use crate::base::{parse, query_timeout};
use crate::client::options::{ClientOptions, ExplicitTimeout, SyncOptions};
use crate::control::filter::matches_glob;
use crate::http::message::HTTP_TIMEOUT;
use crate::output::printable::{plain, plain_bytes};
use crate::output::report::{Report, Tone, print_diagnostic};
use crate::output::table::Cell;
use crate::services::question::Question;
use crate::services::silence::SilenceCause;

type Bytes = gossip_core::Value;

/// The number of member ids that fit in a request body beside the largest payload.
const MAX_LISTED_TARGETS: usize = 3000;

/// How long a query waits for answers without `--timeout`.
const DEFAULT_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Send a query to other members and print their answers
///
/// An agent answers with the output of its handler for that query. Without one, it answers with its
/// attribute of that name, or else with an error. An error does not count as an answer. The query
/// ends when every member that is up has answered, or after 5 s. --timeout changes that, up to 60 s.
/// To ping the members, query the topic gossip/ping, which needs no handler.
#[derive(Args, Debug)]
pub(crate) struct Query {
    /// The topic, such as role
    #[arg(value_name = "NAME", value_parser = Key::new)]
    topic: Key,

    /// The request payload
    #[arg(default_value = "")]
    text: String,

    /// Query only members with this attribute value; repeatable, and all must match
    #[arg(long = "where", value_name = "KEY=VALUE", value_parser = parse::attribute)]
    showing: Vec<(Key, Bytes)>,

    /// Same as --where role=ROLE
    #[arg(long, value_parser = parse::role)]
    role: Option<(Key, Bytes)>,

    /// Treat the values of --where and --role as globs with * and ?, as gossip members does
    #[arg(long, conflicts_with = "names")]
    glob: bool,

    /// Query only this member; repeatable
    #[arg(long = "name", value_name = "NAME", value_parser = Name::new, conflicts_with_all = ["showing", "role"])]
    names: Vec<Name>,

    /// Exit with 4 unless this many answer: all, majority or a number. all needs at least one
    #[arg(long, value_name = "N", value_parser = parse::need)]
    need: Option<parse::Need>,

    #[command(flatten)]
    sync: SyncOptions,

    #[command(flatten)]
    timeout: ExplicitTimeout,

    #[command(flatten)]
    client: ClientOptions,
}

impl Query {
    fn targets(&self) -> Result<Targets, Failure> {
        let conditions: Vec<_> = self.showing.iter().chain(&self.role).cloned().collect();
        Ok(match conditions.as_slice() {
            [] if self.names.is_empty() => Targets::All,
            [] => Targets::Members(resolve(&self.client.link()?, &self.names)?),
            [(key, value)] if !self.glob => Targets::Showing {
                key: key.clone(),
                value: value.clone(),
            },
            _ => Targets::Members(self.select(&conditions)?),
        })
    }

    /// The other members that are up and meet all conditions. A node itself compares only one
    /// exact value.
    fn select(&self, conditions: &[(Key, Bytes)]) -> Result<Vec<NodeId>, Failure> {
        let link = self.client.link()?;
        let own = link.get_as::<cluster::Status>("/v1/status")?.id;
        let members = link.get_as::<Vec<Member>>("/v1/members")?;
        let fits = |value: &[u8], wanted: &[u8]| match self.glob {
            true => matches_glob(&String::from_utf8_lossy(wanted), value),
            false => value == wanted,
        };
        let is_target = |member: &&MemberSnapshot| {
            let has = |(key, wanted): &(Key, Bytes)| {
                let value = member.attributes.get(key);
                value.is_some_and(|value| fits(value.as_bytes(), wanted.as_bytes()))
            };
            matches!(member.status, Status::Up | Status::Suspect)
                && Some(member.id) != own
                && conditions.iter().all(has)
        };
        let targets = members.iter().map(|one| &one.snapshot).filter(is_target);
        let ids: Vec<_> = targets.map(|one| one.id).collect();
        if ids.len() > MAX_LISTED_TARGETS {
            return Err(Failure::Usage(format!(
                "more than {MAX_LISTED_TARGETS} members match: narrow the filters, or use one --where without --glob"
            )));
        }
        Ok(ids)
    }

    /// Waits up to `--timeout` for the member table, from which the targets are selected.
    fn await_members(&self) -> Result<(), Failure> {
        let link = self.client.link()?;
        let begun = Instant::now();
        while begun.elapsed() < self.client.selector.timeout {
            let status = link.get_as::<cluster::Status>("/v1/status")?;
            let readiness = serde_json::from_value::<Readiness>(status.readiness.as_deref().into());
            if status.map_synced != Some(false) || readiness.is_ok_and(Readiness::has_joined) {
                break;
            }
            thread::sleep(WAIT_POLL_INTERVAL);
        }
        Ok(())
    }

    pub(super) fn run(self) -> Result<(), Failure> {
        if !self.sync.allow_unsynced {
            self.await_members()?;
        }
        let targets = self.targets()?;
        let is_filtered = self.role.is_some() || !self.showing.is_empty();
        let payload = Bytes::new(self.text).map_err(|e| Failure::Usage(e.to_string()))?;
        let timeout = self.timeout.0.unwrap_or(DEFAULT_ANSWER_TIMEOUT);
        if let Some(warning) = query_timeout::warning(timeout) {
            print_diagnostic("warning", warning);
        }
        let is_ping = Question::of(&self.topic) == Some(Question::Ping);
        let query = gossip_core::Command::Query {
            // The agent assigns the id.
            id: QueryId(0),
            targets,
            name: self.topic,
            payload,
            timeout: timeout.min(query_timeout::MAX_QUERY_TIMEOUT),
        };
        // The final event may not arrive until the query times out.
        let reply_timeout = timeout.saturating_add(HTTP_TIMEOUT);
        let link = self
            .sync
            .apply(self.client.link()?)
            .with_timeout(reply_timeout);
        // A later attempt would have outdated targets.
        let link = link.with_sync_timeout(Duration::ZERO);
        let begun = Instant::now();
        let mut stream = link.follow(&query)?;
        let (mut answers, mut last) = (Vec::new(), QueryEvent::Other);
        let mut failed = 0;
        let mut empty = 0;
        while let Some(event) = next_as::<QueryEvent>(&mut stream).map_err(|e| link.broken(&e))? {
            if self.client.is_json() {
                self.client.report().text(&event.to_string())?;
            }
            if let QueryEvent::Answer(answer) = &event.value {
                let took = format!("{} ms", begun.elapsed().as_millis());
                failed += usize::from(answer.error.is_some());
                empty += usize::from(answer.error.is_none() && payload_of(answer).is_empty());
                answers.push(vec![
                    plain(&answer.name).into(),
                    took.into(),
                    answer_cell(answer),
                ]);
            }
            last = event.value;
        }
        let QueryEvent::QueryDone(last) = last else {
            let sentence = "the agent dropped some answers: retry, or query fewer members";
            return Err(Failure::Runtime(sentence.to_owned()));
        };
        if !self.client.is_json() {
            show(&mut self.client.report(), &answers, failed, &last)?;
        }
        if !last.missing.is_empty()
            && let Some(warning) = remote_warning(&link, &last.missing)
        {
            print_diagnostic("warning", &warning);
        }
        let all = answers.len() + last.missing.len();
        if is_filtered && all == 0 {
            let warning = match self.glob {
                true => "no other member matches: check gossip members",
                false => "no other member matches: give the exact value, or add --glob",
            };
            print_diagnostic("warning", warning);
        }
        let need = self.need.map_or(0, |need| need.of(all));
        if need > 0 && empty > 0 && !is_ping {
            let warning = format!(
                "{empty} of {all} answers are empty, and count for --need: an agent of 0.12.0 answers that way even without a handler for this query"
            );
            print_diagnostic("warning", &warning);
        }
        match answers.len() - failed {
            _ if all == 0 && need > 0 => Err(Failure::Unmet(
                "the query reached no other member: check gossip members".to_owned(),
            )),
            answered if answered < need => Err(Failure::Unmet(format!(
                "{answered} of {all} answered, but {need} are needed"
            ))),
            _ => Ok(()),
        }
    }
}

/// Names the missing members that are up, but may have no route to this agent.
fn remote_warning(link: &Link, missing: &[NodeId]) -> Option<String> {
    let own = link.get_as::<cluster::Status>("/v1/status").ok()?.id?;
    let members = link.get_as::<Vec<Member>>("/v1/members").ok()?;
    let members = || members.iter().map(|one| &one.snapshot);
    let own = members().find(|one| one.id == own)?;
    let remote = members()
        .filter(|one| one.status == Status::Up && one.datacenter != own.datacenter)
        .filter(|one| !(one.is_bridge && own.is_bridge) && missing.contains(&one.id));
    let names: Vec<_> = remote.map(|one| plain(one.name.as_str())).collect();
    let cause = SilenceCause::BehindBridges.describe();
    (!names.is_empty()).then(|| format!("{cause}: {}", names.join(", ")))
}

/// Looks up members by name or id. An unknown one is an error.
fn resolve(link: &Link, names: &[Name]) -> Result<Vec<NodeId>, Failure> {
    let status = link.get_as::<cluster::Status>("/v1/status")?;
    let id_of = |name: &Name| {
        let member = link.get_as::<Member>(&format!("/v1/members/{}", encoded(name.as_str())))?;
        let id = member.snapshot.id;
        if Some(id) == status.id {
            let warning = format!(
                "{name} sends this query and does not answer it: send it through another agent"
            );
            print_diagnostic("warning", &warning);
        }
        Ok(id)
    };
    names.iter().map(id_of).collect()
}

/// An answer without its final line break, or the error of its handler.
fn answer_cell(answer: &QueryAnswer) -> Cell {
    if answer.error.is_some() {
        return Cell::in_tone(format!("error: {}", plain(&answer.reason)), Tone::Bad);
    }
    let payload = payload_of(answer);
    Cell::wrapping(match str::from_utf8(payload) {
        Ok(text) => plain(text.trim_suffix('\n')),
        Err(_) => plain_bytes(payload),
    })
}

fn payload_of(answer: &QueryAnswer) -> &[u8] {
    answer.payload.as_ref().map_or(&[], Bytes::as_bytes)
}

/// Prints the answers, of which `failed` are errors, and the members that did not answer.
fn show(
    report: &mut Report,
    answers: &[Vec<Cell>],
    failed: usize,
    done: &QueryDone,
) -> Result<(), Failure> {
    print(report, &["FROM", "TIME", "ANSWER"], answers)?;
    let answered = answers.len() - failed;
    let counts = match failed {
        0 => format!("{answered} answered"),
        _ => format!("{answered} answered, {failed} failed"),
    };
    let message = match done.missing.len() {
        0 if failed == 0 => Tone::Good.paint(format_args!("{counts}, 0 did not")),
        0 => Tone::Doubt.paint(counts),
        missing => {
            let names = plain(&done.missing_names.join(", "));
            let verb = if failed == 0 { "" } else { " answer" };
            Tone::Doubt.paint(format_args!("{counts}, {missing} did not{verb}: {names}"))
        }
    };
    Ok(report.text(&message)?)
}
