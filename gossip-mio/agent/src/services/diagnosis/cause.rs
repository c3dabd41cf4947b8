//! The reasons why a seed does not answer, with the next step for each.

use std::net::SocketAddr;

use gossip_mio::TransportKind;
use gossip_mio::gossip_core::{Name, RejectReason};

use super::probe::Port;
use super::rejected;
use crate::base::protocol;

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
    /// The TLS handshake fails. Holds the cause and the remedy.
    Tls(String),
    /// This node uses only UDP, and the seed's port is open only for TCP.
    TransportMismatch,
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
    /// Whether the port is known to be open. For UDP, only loopback reports closed ports reliably.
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

    /// The cause that the probes of a seed's UDP and TCP port reveal. A node that can use both
    /// needs only one of them.
    pub(super) fn of_ports(transport: TransportKind, udp: Port, tcp: Port) -> Option<Self> {
        match (transport, udp, tcp) {
            (TransportKind::Tcp, ..) => Self::of_port(tcp),
            (TransportKind::Auto, Port::Closed, _) => Self::of_port(tcp),
            (TransportKind::Auto, ..) => Self::of_port(tcp).and(Self::of_port(udp)),
            (_, Port::Closed, Port::Open) => Some(Self::TransportMismatch),
            _ => Self::of_port(udp),
        }
    }

    fn of_port(port: Port) -> Option<Self> {
        match port {
            Port::Closed => Some(Self::PortClosed),
            Port::NoRoute => Some(Self::NoRoute),
            Port::Blocked => Some(Self::LocalFirewall),
            Port::Pending | Port::Quiet | Port::Open => None,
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
            Self::TransportMismatch => "transport_mismatch",
            Self::Tls(_) => "tls",
            Self::NoRoute => "no_route",
            Self::LocalFirewall => "local_firewall",
            Self::MemberDown(_) => "member_down",
            Self::Unknown(_) => "unknown",
        }
    }

    pub(crate) fn reason(&self, transport: TransportKind) -> String {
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
            Self::PortClosed if transport == TransportKind::Auto => {
                "its host reports that the port is closed for both UDP and TCP".into()
            }
            Self::PortClosed => {
                let protocol = protocol::needed_by(transport);
                format!("its host reports that the {protocol} port is closed")
            }
            Self::TransportMismatch => {
                "its UDP port is closed but its TCP port is open, so it probably uses --transport \
                 tcp or TLS"
                    .into()
            }
            Self::NoRoute => {
                "there is no route to its host, or a firewall rejects the traffic".into()
            }
            Self::LocalFirewall => "this host's firewall blocks traffic to it".into(),
            Self::MemberDown(name) => format!("member {name} at this address is down"),
            Self::Tls(message) => message.clone(),
            Self::Unknown(hints) => hints.ranking(transport),
        }
    }

    pub(crate) fn remedy(&self, transport: TransportKind) -> String {
        let protocol = protocol::needed_by(transport);
        match self {
            Self::AddressFamily => {
                "use --bind [::]:PORT for both IPv4 and IPv6, or another seed address"
            }
            Self::BoundToLoopback => "change --bind to 0.0.0.0:PORT or an address of this host",
            Self::Excluded => "add the seed's address to --admit",
            Self::Rejected(reason) => rejected::remedy(*reason),
            Self::Tls(_) => "compare the TLS settings and certificates of both nodes",
            Self::ClockSkew => "compare the clocks of both hosts, and run NTP",
            Self::TransportMismatch => "use the same --transport and TLS settings as the seed",
            Self::PortClosed if transport == TransportKind::Tcp => {
                "check that the seed is running with --transport tcp or auto, and that its --bind \
                 matches this address and port"
            }
            Self::PortClosed => {
                "check that the seed is running, and that its --bind matches this address and port"
            }
            Self::NoRoute => "check the seed's address, this host's routes and the firewalls",
            Self::LocalFirewall => return format!("allow outgoing {protocol} to the seed's port"),
            Self::MemberDown(_) => {
                return format!(
                    "check that it is running and that {protocol} passes in both directions"
                );
            }
            Self::Unknown(Hints { is_open: true, .. }) => {
                "run gossip doctor on the seed, which names the mismatch"
            }
            Self::Unknown(_) => {
                return format!(
                    "run gossip doctor on the seed, which names a mismatch; if it does not list \
                     this node, check the address and allow {protocol} in both directions"
                );
            }
        }
        .to_owned()
    }
}

impl Hints {
    fn ranking(&self, transport: TransportKind) -> String {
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
        let firewall = match transport {
            TransportKind::Tcp => "a firewall drops TCP",
            TransportKind::Auto => "a firewall drops UDP, and TCP does not connect either",
            _ => "a firewall drops UDP",
        };
        let (finding, mut causes) = match self.is_open {
            true => ("its port is open", vec![]),
            false => (
                "the network reports no error",
                vec![firewall, "the address or port is wrong"],
            ),
        };
        // A mismatch of these settings cannot keep a TCP connection from being accepted.
        if self.is_open || transport != TransportKind::Tcp {
            causes.extend([first, second]);
            causes.push("the seed does not admit this node");
        }
        match (transport, self.is_open) {
            (TransportKind::Udp, false) => causes.push("the seed uses --transport tcp"),
            (TransportKind::Tcp | TransportKind::Auto, true) => {
                causes.push("only one of the two nodes uses TLS, or a certificate is rejected");
            }
            _ => {}
        }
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
    fn a_closed_port_is_the_diagnosis_only_if_the_transport_has_no_alternative() {
        use Port::{Blocked, Closed, Open, Quiet};
        use TransportKind::{Auto, Tcp, Udp};
        for (transport, udp, tcp, expected) in [
            (Udp, Closed, Closed, Some(Cause::PortClosed)),
            (Udp, Closed, Open, Some(Cause::TransportMismatch)),
            (Udp, Quiet, Closed, None),
            (Tcp, Quiet, Closed, Some(Cause::PortClosed)),
            (Tcp, Closed, Open, None),
            (Auto, Closed, Closed, Some(Cause::PortClosed)),
            (Auto, Blocked, Closed, Some(Cause::LocalFirewall)),
            (Auto, Closed, Open, None),
            (Auto, Blocked, Open, None),
            (Auto, Quiet, Closed, None),
        ] {
            let cause = Cause::of_ports(transport, udp, tcp);
            assert_eq!(cause, expected, "{transport}: {udp:?}, {tcp:?}");
        }
    }

    #[test]
    fn a_node_on_tcp_is_never_advised_about_udp() {
        let hints = Hints {
            cluster: String::new(),
            encrypts: false,
            has_peers: false,
            is_open: false,
        };
        for cause in [
            Cause::PortClosed,
            Cause::LocalFirewall,
            Cause::MemberDown(Name::new("a").unwrap()),
            Cause::Unknown(hints),
        ] {
            let text = cause.reason(TransportKind::Tcp) + &cause.remedy(TransportKind::Tcp);
            assert!(text.contains("TCP") && !text.contains("UDP"), "{text}");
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
            let reason = Cause::Unknown(hints).reason(TransportKind::Udp);
            let positions = expected.iter().map(|part| reason.find(part).expect(part));
            assert!(positions.collect::<Vec<_>>().is_sorted(), "{reason}");
            assert_eq!(reason.contains("firewall"), !is_open, "{reason}");
        }
    }
}
