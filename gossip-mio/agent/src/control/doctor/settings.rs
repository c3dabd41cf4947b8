//! Checks of the settings that the members of a cluster share.

use gossip_mio::gossip_core::{Encryption, Name, NodeId};

use super::{Finding, names};
use crate::control::Control;
use crate::services::diagnosis::conditions::mismatched_members;
use crate::services::health::Health;
use crate::services::peers::Reply;
use crate::services::shared_settings;

impl Control {
    /// The warning about members with other settings, for `gossip status`.
    pub(in crate::control) fn mismatch_warning(&self) -> Option<String> {
        let others = self.handle.read(mismatched_members);
        let others: Vec<_> = others.iter().map(|(_, name)| name.as_str()).collect();
        (!others.is_empty())
            .then(|| format!("settings differ on {}: run gossip doctor", names(&others)))
    }

    pub(super) fn check_same_settings(&self, replies: &[Reply]) -> Finding {
        let ours = shared_settings::current(shared_settings::of(&self.config.node), &self.handle);
        let describe = |(id, name): &(NodeId, Name)| {
            // Embedded nodes report no settings.
            let reply = replies.iter().find(|reply| reply.from == *id);
            let theirs = reply.and_then(|reply| Health::of(&reply.body).settings);
            let found = theirs.map(|theirs| shared_settings::differences(&ours, &theirs));
            match found.filter(|found| !found.is_empty()) {
                Some(found) => format!("{} ({})", name.as_str(), found.join("; ")),
                None => name.as_str().to_owned(),
            }
        };
        let others: Vec<_> = self
            .handle
            .read(mismatched_members)
            .iter()
            .map(describe)
            .collect();
        let others: Vec<_> = others.iter().map(String::as_str).collect();
        let value = match others.is_empty() {
            true => "no differences".to_owned(),
            false => format!("different on {}", names(&others)),
        };
        Finding::new("settings", others.is_empty(), value).advised(
            "the same on all members",
            "use the same --interval, --admit and [protocol] settings on all agents, and in the Config of embedded nodes",
        )
    }

    /// Down members are still contacted, so only a name or a secret keeps two clusters apart.
    pub(super) fn check_cluster_name(&self) -> Finding {
        let node = &self.config.node;
        let needs_key = self.encrypts && node.encryption == Encryption::Require;
        let tls = self.config.tls.as_ref();
        let needs_tls_name = tls.is_some_and(|tls| tls.name.is_some());
        let (is_fine, value) = match node.cluster.as_str() {
            "" if needs_key || needs_tls_name => (true, "unnamed, but encrypted"),
            "" if tls.is_some() => (false, "unnamed, and open to every certificate of its CA"),
            "" => (false, "unnamed"),
            name => (true, name),
        };
        Finding::new("cluster", is_fine, value).advised(
            "a name or a key of its own",
            "it merges with any unnamed cluster that reuses a seed's address. Require a key or a --tls-name, and give new clusters a --cluster name",
        )
    }
}
