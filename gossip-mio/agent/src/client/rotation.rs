//! The `--cluster` option of `gossip keys`.

use std::path::Path;

use clap::Args;

use super::keys::listed;
use super::options::ClientOptions;
use crate::api::admin::{ClusterKeyChange, ClusterKeysChanged, KeyOperation};
use crate::base::failure::Failure;
use crate::output::printable::count;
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
        change: KeyOperation,
        fingerprint: &str,
    ) -> Result<(), Failure> {
        warn_of_down(&self.step(client, change, fingerprint)?);
        Ok(())
    }

    /// Makes the key from a file the only key of all members. Every step can be repeated.
    pub(super) fn rotate(&self, client: &ClientOptions, path: &Path) -> Result<(), Failure> {
        let new = self.install(client, path)?.fingerprint;
        self.step(client, KeyOperation::Use, &new)?;
        self.change(client, KeyOperation::Retain, &new)
    }

    fn install(&self, client: &ClientOptions, path: &Path) -> Result<ClusterKeysChanged, Failure> {
        let (_, digits) = keys::single(path).map_err(Failure::Usage)?;
        self.step(client, KeyOperation::Add, &digits)
    }

    /// Takes one step, and prints its result. The subject is the key to add, or else a fingerprint.
    fn step(
        &self,
        client: &ClientOptions,
        change: KeyOperation,
        subject: &str,
    ) -> Result<ClusterKeysChanged, Failure> {
        let adds = change == KeyOperation::Add;
        let body = ClusterKeyChange {
            change,
            key: adds.then(|| subject.to_owned()),
            fingerprint: (!adds).then(|| subject.to_owned()),
            ignore_down: self.ignore_down,
        };
        let link = client.link()?.for_bulk();
        let answer = link.post_as::<ClusterKeysChanged>("/v1/cluster_keys", &body);
        let answer = answer.map_err(|failure| match failure {
            Failure::Runtime(sentence) => Failure::Unmet(sentence),
            failure => failure,
        })?;
        let state = match change {
            KeyOperation::Add => "installed",
            KeyOperation::Use => "in use",
            KeyOperation::Remove => "removed",
            KeyOperation::Retain => "the only key",
        };
        let members = count(answer.members.len(), "member");
        let key = &answer.fingerprint;
        let printed = client.print_result(&answer, &format!("{key} is {state} on {members}"));
        match printed {
            // A closed pipe must not end a rotation early and successfully.
            Ok(()) | Err(Failure::StdoutClosed) => Ok(answer.value),
            Err(failure) => Err(failure),
        }
    }
}

fn warn_of_down(answer: &ClusterKeysChanged) {
    for (field, names) in [("down", &answer.down), ("left", &answer.left)] {
        if !names.is_empty() {
            let sentence = format!(
                "{field}, and not changed: {}; they cannot rejoin without the key in use, so copy a live member's key file to them",
                listed(names)
            );
            print_diagnostic("warning", &sentence);
        }
    }
}
