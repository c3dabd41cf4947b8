//! `gossip join`.

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;

use super::hold::WAIT_POLL_INTERVAL;
use crate::api::Timed;
use crate::api::admin::SeedOutcome::{self, Joined, Own, Pending, Silent, Unconfirmed};
use crate::api::admin::{AddedSeed, NewSeeds, Seeds};
use crate::base::failure::Failure;
use crate::client::options::ClientOptions;
use crate::http::message::HTTP_TIMEOUT;
use crate::output::printable::plain;
use crate::output::report::{Tone, print_diagnostic};

/// How long `gossip join` waits to learn whether the seeds answer, unless `--wait` is given. The
/// agent's test of whether a seed's port is closed ends sooner.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// Add seeds to a running agent and report whether they answer
///
/// Waits up to two seconds, then prints the outcome for each address, with the likely cause if it
/// does not answer. The agent keeps the seeds until it restarts, or a reload changes its
/// configured ones. An address that a seed name also returns follows that name.
#[derive(Args, Debug)]
pub(crate) struct Join {
    /// The seeds to add
    #[arg(required = true, value_name = "HOST:PORT")]
    seeds: Vec<String>,

    /// Wait up to --timeout for one of the seeds to be a live peer, and exit with 4 if none is
    #[arg(long)]
    wait: bool,

    #[command(flatten)]
    client: ClientOptions,
}

impl Join {
    pub(super) fn run(self) -> Result<(), Failure> {
        let timeout = self.client.selector.timeout;
        let link = self.client.link()?.with_timeout(timeout.max(HTTP_TIMEOUT));
        let begun = Instant::now();
        let add = |seeds| link.post_as::<Seeds>("/v1/seeds", &NewSeeds { seeds });
        let mut answer = add(self.seeds.clone())?;
        // Polling with the addresses avoids a DNS lookup for each request.
        let addresses: Vec<_> = answer
            .outcomes
            .iter()
            .map(|one| one.seed.to_string())
            .collect();
        let peers_before = answer.peers;
        while !self.is_final(&answer, begun.elapsed()) {
            thread::sleep(WAIT_POLL_INTERVAL);
            match add(addresses.clone()) {
                Ok(latest) => answer = latest,
                Err(failure) if self.wait => return Err(failure),
                // The seeds were added, which alone decides the exit code.
                Err(_) => break,
            }
            if answer.peers > peers_before && !has(&answer, Joined) {
                mark_unconfirmed(&mut answer.value);
                let json = serde_json::to_string(&Timed::now(&answer.value));
                answer.json = json.map_err(std::io::Error::from)?;
            }
        }
        let mut report = self.client.report();
        if self.client.is_json() {
            report.text(&answer.to_string())?;
        } else {
            let seeds: Vec<_> = answer.seeds.iter().map(ToString::to_string).collect();
            report.text(&format!("seeds: {}", seeds.join(", ")))?;
            for one in &answer.outcomes {
                report.text(&line(one))?;
            }
        }
        if !self.wait && !has(&answer, Joined) && (has(&answer, Silent) || has(&answer, Pending)) {
            let sentence = "no seed has answered, and the agent keeps trying: use --wait to make this an error";
            print_diagnostic("warning", sentence);
        }
        if self.wait && !has(&answer, Joined) {
            let sentence =
                "none of these seeds is a live peer: correct the cause, or raise --timeout";
            return Err(Failure::Unmet(sentence.to_owned()));
        }
        Ok(())
    }

    fn is_final(&self, answer: &Seeds, elapsed: Duration) -> bool {
        let awaits_probe = has(answer, Pending) && elapsed < MAX_WAIT;
        let may_join = has(answer, Pending) || has(answer, Silent);
        let awaits_join = self.wait && may_join && !has(answer, Joined);
        elapsed >= self.client.selector.timeout || !(awaits_probe || awaits_join)
    }
}

/// Changes the outcome to "unconfirmed" for each seed that has not answered for no known cause.
/// Called after new peers have appeared: a seed with several addresses can answer from another one,
/// but the new peers may also be unrelated.
fn mark_unconfirmed(answer: &mut Seeds) {
    for one in &mut answer.outcomes {
        let is_unexplained = one.silence.as_ref().is_some_and(|it| it.cause == "unknown");
        if one.outcome == Silent && is_unexplained {
            (one.outcome, one.silence) = (Unconfirmed, None);
        }
    }
}

fn has(answer: &Seeds, outcome: SeedOutcome) -> bool {
    answer.outcomes.iter().any(|one| one.outcome == outcome)
}

fn line(one: &AddedSeed) -> String {
    let (seed, member) = (one.seed, one.member.as_deref().unwrap_or_default());
    match (one.outcome, &one.silence) {
        (Unconfirmed, _) => Tone::Doubt.paint(format_args!(
            "{seed}: unconfirmed; the agent has new peers, but none advertises this address. \
             Next step: check gossip members"
        )),
        (Joined, _) => Tone::Good.paint(format_args!("{seed}: joined {}", plain(member))),
        (Own, _) => format!("{seed} is this agent's own address"),
        (Pending, _) | (_, None) => Tone::Doubt.paint(format_args!("{seed} has not answered yet")),
        (_, Some(silence)) => Tone::Doubt.paint(format_args!(
            "{seed} does not answer: {}. Next step: {}",
            plain(&silence.reason),
            plain(&silence.remedy)
        )),
    }
}
