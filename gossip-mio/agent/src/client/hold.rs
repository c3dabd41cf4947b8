//! `gossip wait` and `gossip check`, for scripts and probes.

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use gossip_mio::gossip_core::{Key, Name, Readiness, Status as MemberStatus};

use super::agree;
use super::link::{Link, encoded};
use super::summary::list;
use crate::api::cluster::{Member, Probe, Status, Verdict, variant_name};
use crate::api::lifecycle::{Replication, Seconds, WaitReplicated};
use crate::base::failure::Failure;
use crate::base::parse;
use crate::client::options::ClientOptions;
use crate::control::hand_over::MAX_REPLICATION_TIMEOUT;
use crate::http::message::HTTP_TIMEOUT;
use crate::output::map::describe_stall;
use crate::output::printable::plain;
use crate::output::report::Tone;

/// The interval at which conditions are polled.
pub(super) const WAIT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Wait until conditions hold
///
/// Exits with 4 if the conditions do not all hold within --timeout. The agent need not be running
/// yet, so a script can start it in the background and wait immediately.
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("what").required(true).multiple(true))]
pub(crate) struct Wait {
    /// At least this many members are up, including this agent
    #[arg(long, value_name = "N", group = "what")]
    members: Option<u64>,

    /// This member is up; repeatable
    #[arg(long, value_name = "NAME", value_parser = Name::new, group = "what")]
    up: Vec<Name>,

    /// All live members agree on this attribute; repeatable
    #[arg(long, value_name = "KEY", value_parser = Key::new, group = "what")]
    agree: Vec<Key>,

    /// The agent has joined or started a cluster, and has the map of the members that it knows
    #[arg(long, group = "what")]
    synced: bool,

    /// The agent passes gossip check: --synced, and the ready section of its config file
    #[arg(long, group = "what")]
    ready: bool,

    /// At least this many other members hold every map write that the agent has accepted. An agent
    /// that is not a bridge counts only the members of its own datacenter
    #[arg(long, value_name = "N", group = "what")]
    replicated: Option<u32>,

    #[command(flatten)]
    client: ClientOptions,
}

/// Run a health check: OK, WARN or CRIT
///
/// Exits with 4 on CRIT. By default the agent is healthy once it has joined and synced the shared
/// map. An agent whose seeds do not answer has not joined, unless it has --bootstrap.
/// After that, other members count only with --max-down, --unsettled or the ready
/// section of the config file, so that an agent stays in service when a peer is down. /livez and
/// /readyz serve the same checks over HTTP.
#[derive(Args, Debug)]
#[command(mut_arg("timeout", |timeout| timeout.default_value("5s")))]
pub(crate) struct Check {
    /// Check readiness (the default)
    #[arg(long, conflicts_with = "live")]
    ready: bool,

    /// Check only liveness: the agent's event loop is running
    #[arg(long, conflicts_with_all = ["max_down", "unsettled"])]
    live: bool,

    /// Also CRIT if more than this many members are down, or missing since a cluster restart
    #[arg(long, value_name = "N")]
    max_down: Option<u64>,

    /// Also CRIT if the member table has matched no peer's for longer than this, such as 30s
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    unsettled: Option<Duration>,

    #[command(flatten)]
    client: ClientOptions,
}

impl Wait {
    pub(super) fn run(self) -> Result<(), Failure> {
        let begun = Instant::now();
        loop {
            let missed = match self.missed(begun) {
                // The agent may still be starting.
                Err(failure @ Failure::NoAgent(_)) => failure,
                Err(failure) => return Err(failure),
                Ok(None) => return Ok(()),
                Ok(Some(missed)) => Failure::Unmet(format!(
                    "{missed} after {:?}: raise --timeout, or check gossip status",
                    self.client.selector.timeout
                )),
            };
            if begun.elapsed() >= self.client.selector.timeout {
                return Err(missed);
            }
            thread::sleep(WAIT_POLL_INTERVAL);
        }
    }

    /// The first condition that is not met, if any.
    fn missed(&self, begun: Instant) -> Result<Option<String>, Failure> {
        // Each request gets a full timeout, however little of `--timeout` remains.
        let timeout = self.client.selector.timeout.max(HTTP_TIMEOUT);
        let link = self.client.link()?.with_timeout(timeout);
        // The caller polls, within one timeout for all conditions.
        let link = link.with_sync_timeout(Duration::ZERO);
        let status = link.get_as::<Status>("/v1/status")?;
        let up = status.members.up;
        if let Some(wanted) = self.members.filter(|wanted| up < *wanted) {
            return Ok(Some(format!("{up} of {wanted} members are up")));
        }
        if self.synced && status.map_synced != Some(true) {
            if let Some(stall) = describe_stall(&status.missing_map_holders) {
                return Ok(Some(format!("the shared map is not synced ({stall})")));
            }
            let reason = serde_json::from_value::<Readiness>(status.readiness.as_deref().into());
            return Ok(Some(match reason {
                Ok(Readiness::Syncing) | Err(_) => "the shared map is not synced yet".to_owned(),
                Ok(reason) => format!("the shared map is not synced yet ({reason})"),
            }));
        }
        if self.ready {
            let answer = link.get_as::<Probe>("/readyz")?;
            if answer.verdict == Verdict::Crit {
                let reason = plain(&answer.text);
                return Ok(Some(format!("the agent is not ready ({reason})")));
            }
        }
        for name in &self.up {
            let member = link.get_as::<Member>(&format!("/v1/members/{}", encoded(name.as_str())));
            match member.as_ref().map(|member| member.snapshot.status) {
                Ok(MemberStatus::Up) => {}
                Ok(status) => return Ok(Some(format!("{name} is {status}"))),
                // The agent does not know the member.
                Err(Failure::Runtime(_)) => return Ok(Some(format!("{name} is unknown"))),
                Err(_) => return member.map(|_| None),
            }
        }
        for key in &self.agree {
            let disagreement = match agree::agreement(&link, key) {
                Ok(agreement) => agree::disagreement(&agreement),
                Err(Failure::Unmet(_)) => Some("the agent has not synced".to_owned()),
                Err(failure) => return Err(failure),
            };
            if disagreement.is_some() {
                return Ok(disagreement);
            }
        }
        self.replicated.map_or(Ok(None), |peers| {
            let remaining = self.client.selector.timeout.saturating_sub(begun.elapsed());
            unreplicated(link, peers, remaining.min(MAX_REPLICATION_TIMEOUT))
        })
    }
}

/// Waits until `peers` members hold the agent's writes. Returns how many do if they are too few.
fn unreplicated(link: Link, peers: u32, timeout: Duration) -> Result<Option<String>, Failure> {
    let request = WaitReplicated {
        peers: usize::try_from(peers).unwrap_or(usize::MAX),
        timeout_s: Some(Seconds(timeout)),
    };
    let link = link.with_timeout(timeout + HTTP_TIMEOUT);
    let answer = link.post_as::<Replication>("/v1/wait_replicated", &request)?;
    let (is_met, replicas) = (answer.replicated, answer.replicas);
    Ok((!is_met).then(|| format!("{replicas} of {peers} members have confirmed the writes")))
}

impl Check {
    pub(super) fn run(self) -> Result<(), Failure> {
        let mut target = match self.live {
            true => "/livez?verbose".to_owned(),
            false => "/readyz?verbose".to_owned(),
        };
        if let Some(max) = self.max_down {
            target += &format!("&max_down={max}");
        }
        if let Some(max) = self.unsettled {
            target += &format!("&unsettled={}ms", max.as_millis());
        }
        let link = self.client.link()?;
        let answer = link.get_as::<Probe>(&target)?;
        let verdict = variant_name(answer.verdict);
        let tone = match answer.verdict {
            Verdict::Ok => Tone::Good,
            Verdict::Warn => Tone::Doubt,
            Verdict::Crit => Tone::Bad,
        };
        let mut report = self.client.report();
        report.text(&match self.client.is_json() {
            true => answer.to_string(),
            false => {
                let message = plain(&answer.text);
                let missing = match self.live {
                    true => String::new(),
                    false => missing(&link)?,
                };
                format!("{} {message}{missing}", tone.paint(&verdict))
            }
        })?;
        match tone {
            Tone::Bad => Err(Failure::UnmetReported),
            _ => Ok(()),
        }
    }
}

/// Lists the members that have not returned. Probe responses omit the names, because they need no
/// authentication.
fn missing(link: &Link) -> Result<String, Failure> {
    let status = link.get_as::<Status>("/v1/status")?;
    let names = status.missing.iter().map(|one| plain(one.name.as_str()));
    Ok(match list(names) {
        names if names.is_empty() => names,
        names => format!("; missing: {names}"),
    })
}
