//! The checks of the transport: its kind on all members, fallbacks and the UDP receive buffer.

use std::collections::BTreeMap;

use gossip_mio::gossip_core::MemberSnapshot;
use gossip_mio::{TransportKind, TransportStats};

use super::{Control, Finding, names};
use crate::services::fallback::{self, Peer};
use crate::services::health::Health;
use crate::services::peers::Reply;

impl Control {
    pub(super) fn check_transport(
        &self,
        members: &[MemberSnapshot],
        replies: &[Reply],
    ) -> Vec<Finding> {
        let (own, mut stats) = (self.config.transport, self.handle.transport_stats());
        let (recent, _) = self.diagnosis.recent();
        stats.kernel_drops = stats.kernel_drops.and(Some(recent.kernel_drops));
        let others = replies.iter().filter_map(|reply| {
            let member = members.iter().find(|one| one.id == reply.from)?;
            // An agent that does not report its transport uses UDP.
            let health = Health::of(&reply.body);
            let kind = match health.transport {
                None if health.embedded => return None,
                Some(kind) => kind.parse().ok()?,
                None => TransportKind::Udp,
            };
            Some((kind, member.name.as_str()))
        });
        let mut findings = vec![check_kinds(
            others.chain([(own, self.config.name.as_str())]),
        )];
        if own == TransportKind::Auto {
            let peers = fallback::identify(&self.handle, &stats.fallback_peers);
            findings.push(check_fallback(&peers));
        }
        findings.extend(check_receive_buffer(&stats, self.config.receive_buffer));
        findings
    }
}

fn check_kinds<'a>(members: impl Iterator<Item = (TransportKind, &'a str)>) -> Finding {
    let mut by_kind = BTreeMap::<_, Vec<_>>::new();
    for (kind, name) in members {
        by_kind.entry(kind.to_string()).or_default().push(name);
    }
    let is_fine = by_kind.len() == 1;
    let groups = by_kind.iter().map(|(kind, members)| match is_fine {
        true => kind.clone(),
        false => format!("{kind} on {}", names(members)),
    });
    let remedy = match by_kind.contains_key("udp") && by_kind.contains_key("tcp") {
        true => {
            "udp and tcp members cannot reach each other: restart one of the two groups with --transport auto"
        }
        false => "finish the change: restart the agents one by one with the same --transport",
    };
    Finding::new("transport", is_fine, groups.collect::<Vec<_>>().join("; "))
        .advised("the same on all members", remedy)
}

fn check_fallback(peers: &[Peer]) -> Finding {
    let label = |peer: &Peer| match &peer.member {
        Some((_, name)) => name.to_string(),
        None => peer.address.to_string(),
    };
    let labels: Vec<_> = peers.iter().map(label).collect();
    let labels: Vec<_> = labels.iter().map(String::as_str).collect();
    let value = match peers.is_empty() {
        true => "no peer on TCP".to_owned(),
        false => format!("on TCP: {}", names(&labels)),
    };
    Finding::new("fallback", peers.is_empty(), value).advised(
        "UDP to every peer",
        "allow UDP in both directions, or use --transport tcp on all agents",
    )
}

/// A small buffer is a problem only if it overflows. `None` if the drops are unknown.
fn check_receive_buffer(stats: &TransportStats, requested: usize) -> Option<Finding> {
    // Only Linux reports drops, and it reports twice the size that it has granted.
    let (size, drops) = (stats.receive_buffer? / 2, stats.kernel_drops?);
    let is_capped = usize::try_from(size).is_ok_and(|size| size < requested);
    let value = match is_capped {
        true => format!("{size} of the requested {requested} bytes, {drops} datagrams dropped"),
        false => format!("{size} bytes, {drops} datagrams dropped"),
    };
    let value = value + " in the last hour";
    Some(
        Finding::new("buffer", !is_capped || drops == 0, value).advised(
            "as requested, or no drops",
            format!(
                "run sysctl -w net.core.rmem_max={requested} on this host, and restart the agent"
            ),
        ),
    )
}

#[cfg(test)]
mod tests {
    use TransportKind::{Auto, Tcp, Udp};

    use super::*;

    #[test]
    fn differing_transports_are_listed_with_their_members() {
        assert!(check_kinds([(Tcp, "a"), (Tcp, "b")].into_iter()).is_fine);
        let changing = check_kinds([(Udp, "a"), (Auto, "b"), (Udp, "c")].into_iter());
        assert_eq!(changing.value, "auto on b; udp on a, c");
        assert!(!changing.is_fine && !changing.remedy.contains("cannot reach"));
        let split = check_kinds([(Udp, "a"), (Auto, "b"), (Tcp, "c")].into_iter());
        assert!(!split.is_fine && split.remedy.contains("cannot reach"));
    }

    #[test]
    fn the_buffer_check_fails_only_if_a_capped_buffer_overflows() {
        for (size, drops, is_fine) in [(100, 0, true), (1998, 1, false), (2000, 1, true)] {
            let mut stats = TransportStats::default();
            (stats.receive_buffer, stats.kernel_drops) = (Some(size), Some(drops));
            let finding = check_receive_buffer(&stats, 1000).unwrap();
            assert_eq!(finding.is_fine, is_fine, "{size}, {drops}");
        }
        assert_eq!(check_receive_buffer(&TransportStats::default(), 1), None);
    }
}
