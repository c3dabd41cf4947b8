//! `gossip join`.

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::{Value, json};

use super::hold::WAIT_POLL_INTERVAL;
use super::print::{items, part, text};
use crate::base::failure::Failure;
use crate::client::options::ClientOptions;
use crate::http::message::HTTP_TIMEOUT;
use crate::output::report::{Tone, print_diagnostic};

/// How long `gossip join` waits to learn whether the seeds answer, unless `--wait` is given. The
/// agent's test of whether a seed's port is closed ends sooner.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// Add seeds to a running agent and report whether they answer
///
/// Waits up to two seconds, then prints the outcome for each address, with the likely cause if it
/// does not answer. The agent keeps the seeds until it restarts or next updates its configured
/// ones, such as after a DNS lookup.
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
        let mut answer = link.post("/v1/seeds", &json!({ "seeds": self.seeds }))?;
        // Polling with the addresses avoids a DNS lookup for each request.
        let addresses: Vec<_> = outcomes(&answer)
            .iter()
            .map(|one| text(one, "seed"))
            .collect();
        let peers_before = peers(&answer);
        while !self.is_final(&answer, begun.elapsed()) {
            thread::sleep(WAIT_POLL_INTERVAL);
            match link.post("/v1/seeds", &json!({ "seeds": addresses })) {
                Ok(latest) => answer = latest,
                Err(failure) if self.wait => return Err(failure),
                // The seeds were added, which alone decides the exit code.
                Err(_) => break,
            }
            if peers(&answer) > peers_before && !has(&answer, "joined") {
                mark_unconfirmed(&mut answer);
            }
        }
        let mut report = self.client.report();
        if self.client.is_json() {
            report.text(&answer.to_string())?;
        } else {
            report.text(&format!("seeds: {}", text(&answer, "seeds")))?;
            for one in outcomes(&answer) {
                report.text(&line(one))?;
            }
        }
        if !self.wait
            && !has(&answer, "joined")
            && (has(&answer, "silent") || has(&answer, "pending"))
        {
            let sentence = "no seed has answered, and the agent keeps trying: use --wait to make this an error";
            print_diagnostic("warning", sentence);
        }
        match answer.get("outcomes") {
            _ if !self.wait || has(&answer, "joined") => Ok(()),
            Some(_) => Err(Failure::Unmet(
                "none of these seeds is a live peer: correct the cause, or raise --timeout".to_owned(),
            )),
            None => Err(Failure::Runtime(
                "the seeds were added, but this agent is too old to report the outcome: use gossip wait --members 2".to_owned(),
            )),
        }
    }

    fn is_final(&self, answer: &Value, elapsed: Duration) -> bool {
        let awaits_probe = has(answer, "pending") && elapsed < MAX_WAIT;
        let may_join = has(answer, "pending") || has(answer, "silent");
        let awaits_join = self.wait && may_join && !has(answer, "joined");
        elapsed >= self.client.selector.timeout || !(awaits_probe || awaits_join)
    }
}

fn peers(answer: &Value) -> Option<u64> {
    part(answer, "peers").as_u64()
}

/// Changes the outcome to "unconfirmed" for each seed that has not answered for no known cause.
/// Called after new peers have appeared: a seed with several addresses can answer from another one,
/// but the new peers may also be unrelated.
fn mark_unconfirmed(answer: &mut Value) {
    let outcomes = answer.get_mut("outcomes").and_then(Value::as_array_mut);
    for one in outcomes.into_iter().flatten() {
        if part(one, "outcome") == "silent" && part(one, "cause") == "unknown" {
            *one = json!({ "seed": part(one, "seed"), "outcome": "unconfirmed" });
        }
    }
}

fn outcomes(answer: &Value) -> &[Value] {
    items(part(answer, "outcomes"))
}

fn has(answer: &Value, outcome: &str) -> bool {
    outcomes(answer)
        .iter()
        .any(|one| part(one, "outcome") == outcome)
}

fn line(one: &Value) -> String {
    let seed = text(one, "seed");
    match text(one, "outcome").as_str() {
        "unconfirmed" => Tone::Doubt.paint(format_args!(
            "{seed}: unconfirmed; the agent has new peers, but none advertises this address. \
             Next step: check gossip members"
        )),
        "joined" => Tone::Good.paint(format_args!("{seed}: joined {}", text(one, "member"))),
        "own" => format!("{seed} is this agent's own address"),
        "pending" => Tone::Doubt.paint(format_args!("{seed} has not answered yet")),
        _ => Tone::Doubt.paint(format_args!(
            "{seed} does not answer: {}. Next step: {}",
            text(one, "reason"),
            text(one, "remedy")
        )),
    }
}
