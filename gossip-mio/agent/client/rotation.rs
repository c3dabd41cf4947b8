//! The `--cluster` option of `gossip keys`.

use std::path::Path;

use clap::Args;
use serde_json::{Value, json};

use super::options::ClientOptions;
use super::print::{count, items, part, text};
use crate::base::failure::Failure;
use crate::output::report::print_diagnostic;
use crate::storage::keys;

/// Which agents a key change applies to.
#[derive(Args, Debug)]
pub(super) struct Scope {
    /// Change the keys of all members from this agent. Each must run with --accept-key-changes.
    /// Exits with 4, naming the members, if the change is not safe for all
    #[arg(long)]
    pub(super) cluster: bool,

    /// With --cluster, proceed although members are down or have left. They may be unable to rejoin
    /// until their key files are updated by hand
    #[arg(long, requires = "cluster")]
    ignore_down: bool,
}

impl Scope {
    /// Installs the key from a file on all members.
    pub(super) fn add(&self, client: &ClientOptions, path: &Path) -> Result<(), Failure> {
        warn_of_down(&self.install(client, path)?);
        Ok(())
    }

    /// Applies the change `use` or `remove` on all members.
    pub(super) fn change(
        &self,
        client: &ClientOptions,
        change: &str,
        fingerprint: &str,
    ) -> Result<(), Failure> {
        warn_of_down(&self.step(client, change, ("fingerprint", fingerprint))?);
        Ok(())
    }

    /// Makes the key from a file the only key of all members. Every step can be repeated.
    pub(super) fn rotate(&self, client: &ClientOptions, path: &Path) -> Result<(), Failure> {
        let new = text(&self.install(client, path)?, "fingerprint");
        self.step(client, "use", ("fingerprint", &new))?;
        self.change(client, "retain", &new)
    }

    fn install(&self, client: &ClientOptions, path: &Path) -> Result<Value, Failure> {
        let (_, digits) = keys::single(path).map_err(Failure::Usage)?;
        self.step(client, "add", ("key", &digits))
    }

    /// Takes one step, and prints its result.
    fn step(
        &self,
        client: &ClientOptions,
        change: &str,
        (field, value): (&str, &str),
    ) -> Result<Value, Failure> {
        let body = json!({ "change": change, field: value, "ignore_down": self.ignore_down });
        let answer = client.link()?.for_bulk().post("/v1/cluster_keys", &body);
        let answer = answer.map_err(|failure| match failure {
            Failure::Runtime(sentence) => Failure::Unmet(sentence),
            failure => failure,
        })?;
        let state = match change {
            "add" => "installed",
            "use" => "in use",
            "remove" => "removed",
            _ => "the only key",
        };
        let members = items(part(&answer, "members")).len();
        let members = count(u64::try_from(members).unwrap_or(u64::MAX), "member");
        let key = text(&answer, "fingerprint");
        let printed = client.print_result(&answer, &format!("{key} is {state} on {members}"));
        match printed {
            // A closed pipe must not end a rotation early and successfully.
            Ok(()) | Err(Failure::StdoutClosed) => Ok(answer),
            Err(failure) => Err(failure),
        }
    }
}

fn warn_of_down(answer: &Value) {
    for field in ["down", "left"] {
        if !items(part(answer, field)).is_empty() {
            let sentence = format!(
                "{field}, and not changed: {}; they cannot rejoin without the key in use, so copy a live member's key file to them",
                text(answer, field)
            );
            print_diagnostic("warning", &sentence);
        }
    }
}
