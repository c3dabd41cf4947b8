//! The reasons why a seed does not answer, with the next step for each.

use std::net::SocketAddr;

use gossip_mio::gossip_core::{Name, RejectReason};

use super::probe::Port;
use super::rejected;

/// Why a seed does not answer, as far as this node can know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The node's socket cannot send to the seed's address family.
    AddressFamily,
    BoundToLoopback,
    /// This node's own `admit` excludes the seed.
    Excluded,
    /// This node rejects datagrams from the seed's address.
    Rejected(RejectReason),
    ClockSkew,
    PortClosed,
    NoRoute,
    LocalFirewall,
    /// A known member at the seed's address is down. It once joined, so its settings matched then.
    MemberDown(Name),
    /// A seed never answers a node that it rejects, so several causes look the same from here.
    Unknown(Hints),
}

/// What this node knows locally, used to list the likely causes when a seed is silent for no known
/// reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hints {
    pub(super) cluster: String,
    pub(super) encrypts: bool,
    pub(super) has_peers: bool,
    /// Whether the port is known to be open. Only loopback reports closed ports reliably.
    pub(super) is_open: bool,
}

impl Cause {
    /// The cause if a socket bound to `local` can never reach the seed.
    pub(super) fn of_addresses(local: SocketAddr, seed: SocketAddr) -> Option<Self> {
        let is_dual_stack = local.is_ipv6() && local.ip().is_unspecified();
        if seed.is_ipv4() != local.is_ipv4() && !is_dual_stack {
            Some(Self::AddressFamily)
        } else if local.ip().is_loopback() && !seed.ip().is_loopback() {
            Some(Self::BoundToLoopback)
        } else {
            None
        }
    }

    pub(super) fn of_port(port: Port) -> Option<Self> {
        match port {
            Port::Closed => Some(Self::PortClosed),
            Port::NoRoute => Some(Self::NoRoute),
            Port::Blocked => Some(Self::LocalFirewall),
            Port::Pending | Port::Quiet => None,
        }
    }

    /// The stable name in JSON.
    pub(crate) fn code(&self) -> &'static str {
        match self {
            Self::AddressFamily => "address_family",
            Self::BoundToLoopback => "bound_to_loopback",
            Self::Excluded => "excluded",
            Self::Rejected(_) => "rejected",
            Self::ClockSkew => "clock_skew",
            Self::PortClosed => "port_closed",
            Self::NoRoute => "no_route",
            Self::LocalFirewall => "local_firewall",
            Self::MemberDown(_) => "member_down",
            Self::Unknown(_) => "unknown",
        }
    }

    pub(crate) fn reason(&self) -> String {
        match self {
            Self::AddressFamily => "this node is bound to the other IP version".into(),
            Self::BoundToLoopback => {
                "this node is bound to a loopback address and cannot reach other hosts".into()
            }
            Self::Excluded => "this node's own --admit excludes the seed".into(),
            Self::Rejected(reason) => format!("it sends {}", rejected::what(*reason)),
            Self::ClockSkew => {
                "this node rejects timestamps that are ahead by more than max_clock_skew".into()
            }
            Self::PortClosed => "its host reports that the UDP port is closed".into(),
            Self::NoRoute => {
                "there is no route to its host, or a firewall rejects the traffic".into()
            }
            Self::LocalFirewall => "this host's firewall blocks datagrams to it".into(),
            Self::MemberDown(name) => format!("member {name} at this address is down"),
            Self::Unknown(hints) => hints.ranking(),
        }
    }

    pub(crate) fn remedy(&self) -> &'static str {
        match self {
            Self::AddressFamily => {
                "use --bind [::]:PORT for both IPv4 and IPv6, or another seed address"
            }
            Self::BoundToLoopback => "change --bind to 0.0.0.0:PORT or an address of this host",
            Self::Excluded => "add the seed's address to --admit",
            Self::Rejected(reason) => rejected::remedy(*reason),
            Self::ClockSkew => "compare the clocks of both hosts, and run NTP",
            Self::PortClosed => {
                "check that the seed is running, and that its --bind matches this address and port"
            }
            Self::NoRoute => "check the seed's address, this host's routes and the firewalls",
            Self::LocalFirewall => "allow outgoing UDP to the seed's port",
            Self::MemberDown(_) => {
                "check that it is running and that UDP passes in both directions"
            }
            Self::Unknown(Hints { is_open: true, .. }) => {
                "run gossip doctor on the seed, which names the mismatch"
            }
            Self::Unknown(_) => {
                "run gossip doctor on the seed, which names a mismatch; if it does not list this \
                 node, check the address and allow UDP in both directions"
            }
        }
    }
}

impl Hints {
    fn ranking(&self) -> String {
        let key = match self.encrypts {
            true => "the seed has another key or none",
            false => "the seed requires a --key-file",
        };
        let cluster = match self.cluster.as_str() {
            "" => "the seed has a --cluster name".to_owned(),
            name => format!("the seed's --cluster name is not '{name}'"),
        };
        // A setting that was given is more likely to be wrong than one that was left out.
        let [first, second] = match self.encrypts || self.cluster.is_empty() {
            true => [key, &cluster],
            false => [&cluster, key],
        };
        let (finding, mut causes) = match self.is_open {
            true => ("its port is open", vec![]),
            false => (
                "the network reports no error",
                vec!["a firewall drops UDP", "the address or port is wrong"],
            ),
        };
        causes.extend([first, second, "the seed does not admit this node"]);
        if self.has_peers {
            causes.push("it is a second address of a current member");
        }
        let numbered = (1..)
            .zip(causes)
            .map(|(rank, cause)| format!("({rank}) {cause}"));
        let numbered: Vec<_> = numbered.collect();
        format!(
            "{finding}. Possible causes, most likely first: {}",
            numbered.join(", ")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bind_address_that_cannot_reach_the_seed_is_the_cause() {
        let (four, six, loopback) = ("10.0.0.1:7946", "[fd00::1]:7946", "127.0.0.1:7946");
        for (local, seed, expected) in [
            (four, four, None),
            (four, six, Some(Cause::AddressFamily)),
            ("0.0.0.0:7946", six, Some(Cause::AddressFamily)),
            (six, four, Some(Cause::AddressFamily)),
            ("[::]:7946", four, None),
            (loopback, four, Some(Cause::BoundToLoopback)),
            (loopback, loopback, None),
        ] {
            let cause = Cause::of_addresses(local.parse().unwrap(), seed.parse().unwrap());
            assert_eq!(cause, expected, "{local} to {seed}");
        }
    }

    #[test]
    fn an_unexplained_silence_ranks_the_causes_by_the_local_settings() {
        for (cluster, encrypts, is_open, expected) in [
            ("prod", true, true, &["another key", "'prod'", "admit"][..]),
            ("prod", false, true, &["'prod'", "--key-file", "admit"]),
            (
                "",
                false,
                false,
                &["firewall", "port is wrong", "--key-file", "--cluster"],
            ),
        ] {
            let hints = Hints {
                cluster: cluster.to_owned(),
                encrypts,
                has_peers: false,
                is_open,
            };
            let reason = Cause::Unknown(hints).reason();
            let positions = expected.iter().map(|part| reason.find(part).expect(part));
            assert!(positions.collect::<Vec<_>>().is_sorted(), "{reason}");
            assert_eq!(reason.contains("firewall"), !is_open, "{reason}");
        }
    }
}
