//! `gossip set`, `unset`, `broadcast`, `reload`, `forget` and `leave`.

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use gossip_mio::gossip_core::{self, Key, Name, NodeId};

use crate::api::admin::{AllForgotten, Expel, Forgotten};
use crate::api::lifecycle::{Departure, HandOverOutcome, LeaveRequest, Reloaded, Seconds};
use crate::api::{Empty, writes};
use crate::base::failure::Failure;
use crate::base::parse;
use crate::client::options::ClientOptions;
use crate::http::message::HTTP_TIMEOUT;
use crate::output::printable::plain;
use crate::output::report::print_diagnostic;
use crate::services::silence::SilenceCause;

type Bytes = gossip_core::Value;

/// The polling interval while waiting for the agent to exit.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Set attributes of the agent atomically
#[derive(Args, Debug)]
pub(crate) struct Set {
    /// One or more KEY=VALUE, or KEY VALUE
    #[arg(
        required = true,
        value_name = "KEY=VALUE",
        allow_negative_numbers = true
    )]
    words: Vec<String>,

    #[command(flatten)]
    client: ClientOptions,
}

/// Delete attributes of the agent
#[derive(Args, Debug)]
pub(crate) struct Unset {
    /// The attributes to delete
    #[arg(required = true, value_name = "KEY", value_parser = Key::new)]
    keys: Vec<Key>,

    #[command(flatten)]
    client: ClientOptions,
}

/// Send a message to all other members
///
/// The sending agent does not receive it, so its own handlers do not run.
#[derive(Args, Debug)]
pub(crate) struct Broadcast {
    /// The topic and the payload, as TOPIC=TEXT or TOPIC TEXT
    #[arg(
        required = true,
        value_name = "TOPIC=TEXT",
        allow_negative_numbers = true
    )]
    words: Vec<String>,

    #[command(flatten)]
    client: ClientOptions,
}

/// Reload the agent's config file
///
/// Seeds, the admission list, attributes, keys, the contents of the TLS files, event handlers, log
/// level, redaction and readiness conditions are reloaded. If any other setting has changed, the
/// whole reload is rejected and the agent needs a restart. Attributes changed with gossip set are
/// kept unless their entry in the file has changed.
#[derive(Args, Debug)]
pub(crate) struct Reload {
    #[command(flatten)]
    client: ClientOptions,
}

/// Make the agent ready without the map data that it waits for
///
/// An agent is not synced while a member that holds keys which it lacks is unavailable; gossip
/// status names that member. Use this command if the member will not return. It also makes an agent
/// ready whose seeds do not answer. If the member does return, its keys are merged as usual.
///
/// An agent that may be cut off keeps old state in watches, rules and discovery. If the other
/// members really are gone, this command releases the current state. With a store, that lasts
/// across restarts until the agent meets a member.
#[derive(Args, Debug)]
pub(crate) struct MarkSynced {
    #[command(flatten)]
    client: ClientOptions,
}

/// Leave the cluster gracefully and stop the agent
///
/// The agent first waits, for at most its leave_timeout, until members that stay have its map and
/// broadcasts. If they do not, it leaves anyway, and both it and this command exit with 1. An agent
/// that is alone or the last to leave does not wait, and exits with 0. Both also exit with 1 if the
/// agent cannot close its store.
#[derive(Args, Debug)]
#[command(mut_arg("timeout", |timeout| timeout.default_value("1m")))]
pub(crate) struct Leave {
    /// Also delete the agent's persisted state, but only if a member that stays has confirmed its
    /// data
    #[arg(long)]
    forget: bool,

    #[command(flatten)]
    client: ClientOptions,
}

/// Remove a down or departed member from all agents now
///
/// Without this command, the member is removed after remove_after.
#[derive(Args, Debug)]
pub(crate) struct Forget {
    /// The member's name
    #[arg(value_parser = Name::new, required_unless_present = "all_down")]
    name: Option<Name>,

    /// Remove every member that is down, or missing since a restart
    #[arg(long, conflicts_with_all = ["name", "expel"])]
    all_down: bool,

    /// If the member is alive, make its agent leave first
    #[arg(long)]
    expel: bool,

    #[command(flatten)]
    client: ClientOptions,
}

/// Parses `KEY VALUE`, or any number of `KEY=VALUE`. Errors refer to the argument as `label`.
fn pairs(words: &[String], label: &str) -> Result<Vec<(Key, Bytes)>, Failure> {
    let pair = |text: &String| {
        let invalid = |e| Failure::Usage(format!("{label} {}: {e}", parse::shorten(text)));
        parse::attribute(text).map_err(invalid)
    };
    match words {
        [key, value] if !key.contains('=') => Ok(vec![pair(&format!("{key}={value}"))?]),
        _ => words.iter().map(pair).collect(),
    }
}

impl Set {
    pub(super) fn run(self) -> Result<(), Failure> {
        let changes = pairs(&self.words, "KEY=VALUE")?.into_iter();
        let changes = changes.map(|(key, value)| (key, Some(value))).collect();
        self.client
            .command(&gossip_core::Command::SetMany { changes })
    }
}

impl Unset {
    pub(super) fn run(self) -> Result<(), Failure> {
        let changes = self.keys.into_iter().map(|key| (key, None)).collect();
        self.client
            .command(&gossip_core::Command::SetMany { changes })
    }
}

impl Broadcast {
    pub(super) fn run(self) -> Result<(), Failure> {
        let Ok([(name, payload)]) = <[_; 1]>::try_from(pairs(&self.words, "TOPIC=TEXT")?) else {
            let sentence = "a broadcast has one topic: run the command once for each";
            return Err(Failure::Usage(sentence.to_owned()));
        };
        self.client
            .command(&gossip_core::Command::Broadcast { name, payload })
    }
}

impl MarkSynced {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.client.command(&gossip_core::Command::MarkSynced)
    }
}

impl Reload {
    pub(super) fn run(self) -> Result<(), Failure> {
        let answer = self
            .client
            .link()?
            .post_as::<Reloaded>("/v1/reload", &Empty {})?;
        for warning in &answer.warnings {
            print_diagnostic("warning", &plain(warning));
        }
        let mut report = self.client.report();
        Ok(
            match (self.client.is_json(), plain(&answer.changed.join(", "))) {
                (true, _) => report.text(&answer.to_string()),
                (false, changed) if changed.is_empty() => report.text("no changes"),
                (false, changed) => report.text(&format!("reloaded {changed}")),
            }?,
        )
    }
}

impl Leave {
    pub(super) fn run(self) -> Result<(), Failure> {
        let timeout = self.client.selector.timeout;
        let link = self.client.link()?;
        let link = link.with_timeout(timeout.saturating_add(HTTP_TIMEOUT));
        let begun = Instant::now();
        let request = LeaveRequest {
            forget: self.forget,
            wait_s: Some(Seconds(timeout)),
        };
        let answer = link.post_as::<Departure>("/v1/leave", &request)?;
        // An agent that has used up the wait answers before it knows whether its store closes.
        let is_pending = answer.hand_over == HandOverOutcome::Pending || begun.elapsed() >= timeout;
        while link.is_alive() && begun.elapsed() <= timeout {
            thread::sleep(EXIT_POLL_INTERVAL);
        }
        if is_pending || link.is_alive() {
            let sentence = "the agent is still leaving: raise --timeout to wait longer";
            return Err(Failure::Unmet(sentence.to_owned()));
        }
        if answer.hand_over == HandOverOutcome::NoPeer {
            print_diagnostic(
                "warning",
                "no member stays, so the map survives only in state directories",
            );
        }
        if answer.store_kept {
            print_diagnostic("warning", crate::storage::store::KEPT_WARNING);
        }
        self.client.confirm(&answer)
    }
}

impl Forget {
    pub(super) fn run(self) -> Result<(), Failure> {
        let link = self.client.link()?;
        let (json, names, kept, remote) = match &self.name {
            None => {
                let answer = link.post_as::<AllForgotten>("/v1/forget_down", &Empty {})?;
                (
                    answer.json,
                    answer.value.names,
                    answer.value.kept_by,
                    answer.value.behind_bridges,
                )
            }
            Some(name) if self.expel => {
                let request = Expel {
                    name: name.to_string(),
                };
                let answer = link.post_as::<Forgotten>("/v1/expel", &request)?;
                (
                    answer.json,
                    vec![name.clone()],
                    answer.value.kept_by,
                    answer.value.behind_bridges,
                )
            }
            Some(name) => {
                // The agent knows an unknown member only by the id in the request.
                let id = NodeId::of(name);
                let named = |failure| match failure {
                    Failure::Runtime(sentence) => {
                        Failure::Runtime(sentence.replace(&id.to_string(), name.as_str()))
                    }
                    other => other,
                };
                let answer = link.post_as::<Forgotten>("/v1/forget", &writes::Forget { id });
                let answer = answer.map_err(named)?;
                (
                    answer.json,
                    vec![name.clone()],
                    answer.value.kept_by,
                    answer.value.behind_bridges,
                )
            }
        };
        let names: Vec<_> = names.iter().map(|name| plain(name.as_str())).collect();
        let kept: Vec<_> = kept.iter().map(|name| plain(name)).collect();
        if !kept.is_empty() {
            let (kept, names) = (kept.join(", "), names.join(", "));
            return Err(Failure::Unmet(match self.all_down {
                true => format!("{kept} may still list {names}: run this command there"),
                false => format!(
                    "{kept} may still list {names} and gossip it back: run this command again, here or there"
                ),
            }));
        }
        let mut report = self.client.report();
        Ok(match names.as_slice() {
            _ if self.client.is_json() => report.text(&json),
            [] => report.text("no member is down"),
            names if remote.is_empty() => names
                .iter()
                .try_for_each(|name| report.text(&format!("{name} was removed from all agents"))),
            names => {
                let remote: Vec<_> = remote.iter().map(|name| plain(name)).collect();
                report.text(&format!(
                    "removed {}; the removal spreads by gossip to the members {}: {}",
                    names.join(", "),
                    SilenceCause::BehindBridges.describe(),
                    remote.join(", ")
                ))
            }
        }?)
    }
}
