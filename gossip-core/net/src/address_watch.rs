//! Advertises another address when the host loses the one that was detected.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use gossip_core::adapter::{AdvertisedHost, Config};
use gossip_core::logging::{Logger, log_limited};
use gossip_core::{Command, Instant, Node};

use crate::advertise::{self, Network};
use crate::tls::Tls;

/// The minimum time between checks. The node's own timers cause the turns in which they run.
const CHECK_PERIOD: Duration = Duration::from_secs(2);

/// Follows the address of a node that is bound to a wildcard address.
#[derive(Debug)]
pub(crate) struct AddressWatch {
    local: SocketAddr,
    /// The interface that the settings name.
    interface: Option<String>,
    first: IpAddr,
    current: IpAddr,
    next_check: Instant,
    tls: Option<Tls>,
    logger: Logger,
}

impl AddressWatch {
    /// Returns `None` if the settings fix the address, or give a host name.
    pub(crate) fn new(
        config: &Config,
        local: SocketAddr,
        advertised: IpAddr,
        tls: Option<Tls>,
        network: &impl Network,
    ) -> Option<Self> {
        if config.advertise.is_some() || !local.ip().to_canonical().is_unspecified() {
            return None;
        }
        let mut interface = None;
        if let Some(text) = &config.advertise_host {
            let AdvertisedHost { host, .. } = text.parse().ok()?;
            let mut all = network.interfaces().ok()?.into_iter();
            interface = Some(all.find(|it| it.name == host)?.name);
        }
        Some(Self {
            local,
            interface,
            first: advertised,
            current: advertised,
            next_check: Instant::ORIGIN,
            tls,
            logger: Logger::new(&config.name),
        })
    }

    pub(crate) fn poll(&mut self, now: Instant, node: &mut Node, network: &impl Network) {
        if now < self.next_check {
            return;
        }
        self.next_check = now.saturating_add(CHECK_PERIOD);
        self.logger.flush(now);
        // An address that the application has set takes precedence.
        let own = node.member(node.id()).map(|own| own.address());
        let Some(old) = own.filter(|own| own.ip() == self.current) else {
            return;
        };
        let address = SocketAddr::new(self.choose(now, node.seeds(), network), old.port());
        if address == old
            || node
                .handle_command(now, Command::SetAddress { address })
                .is_err()
        {
            return;
        }
        self.current = address.ip();
        log_limited!(info, self.logger, now, "socket", "the advertised address changed",
            from = %old, to = %address);
        if let Some(Err(error)) = self.tls.as_ref().map(|it| it.set_advertised(self.current)) {
            log_limited!(error, self.logger, now, "socket",
                "renew the certificate for the new address",
                error = %error);
        }
    }

    /// A replacement is reconsidered in every check, because it may only be what was left while the
    /// right interface had no address.
    fn choose(&mut self, now: Instant, seeds: &[SocketAddr], network: &impl Network) -> IpAddr {
        if is_assigned(self.first, network) {
            return self.first;
        }
        let interface = self.interface.as_deref();
        match advertise::choose_again(self.local, self.first, interface, seeds, network) {
            Ok(address) => return address.ip(),
            _ if is_assigned(self.current, network) => {}
            _ => {
                log_limited!(warn, self.logger, now, "socket",
                    "the host has lost the advertised address, and has no clear replacement",
                    address = %self.current);
            }
        }
        self.current
    }
}

/// The route lookup usually spares the listing, whose cost grows with the number of interfaces.
fn is_assigned(ip: IpAddr, network: &impl Network) -> bool {
    network.source(ip) == Some(ip)
        || (network.interfaces()).is_ok_and(|all| all.iter().any(|it| it.ip == ip))
}

#[cfg(test)]
mod tests {
    use gossip_core::UnixTime;

    use super::*;
    use crate::advertise::tests::Mock;

    /// The addresses of a node at `own` as its host, which had `a=10.0.0.1`, goes through `states`.
    fn follow(host: Option<&str>, own: &str, states: &[&'static str]) -> Option<String> {
        let mut config = Config::new("a", "0.0.0.0:1".parse().unwrap());
        config.advertise_host = host.map(str::to_owned);
        let first = [10, 0, 0, 1].into();
        let mut watch = AddressWatch::new(&config, config.bind, first, None, &Mock("a=10.0.0.1"))?;
        let mut node = config
            .node(own.parse().unwrap(), [1; 32], UnixTime::from_millis(1))
            .unwrap();
        let seen = states.iter().map(|state| {
            watch.poll(watch.next_check, &mut node, &Mock(state));
            node.member(node.id()).unwrap().address().to_string()
        });
        Some(seen.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn a_lost_address_is_replaced_unless_it_was_given() {
        let states = [
            "a=10.0.0.1 wan=10.0.1.1",
            "docker0=172.17.0.1",
            "b=10.0.1.1",
            "b=10.0.1.1 wan=10.0.2.1",
            "a=10.0.0.2",
        ];
        let follow = |host, own| follow(host, own, &states);
        assert_eq!(
            follow(None, "10.0.0.1:9").unwrap(),
            "10.0.0.1:9 10.0.0.1:9 10.0.1.1:9 10.0.2.1:9 10.0.0.2:9"
        );
        assert_eq!(
            follow(Some("a:9"), "10.0.0.1:9").unwrap(),
            "10.0.0.1:9 10.0.0.1:9 10.0.0.1:9 10.0.0.1:9 10.0.0.2:9"
        );
        assert_eq!(
            follow(None, "10.9.9.9:9").unwrap(),
            ["10.9.9.9:9"; 5].join(" ")
        );
        assert_eq!(follow(Some("10.0.0.1"), "10.0.0.1:9"), None);
    }

    #[test]
    fn a_lost_address_is_replaced_within_its_family() {
        for (host, first, state, expected) in [
            (None, "fd00::1", "a=fd00::2 a=10.0.0.1", "fd00::2"),
            (Some("a"), "fd00::1", "a=fd00::2 a=10.0.0.1", "fd00::2"),
            (None, "10.0.0.1", "a=10.0.0.2 wan=fd00::1", "10.0.0.2"),
            (None, "fd00::1", "a=10.0.0.1", "fd00::1"),
        ] {
            let mut config = Config::new("a", "[::]:1".parse().unwrap());
            config.advertise_host = host.map(str::to_owned);
            let (first, network) = (first.parse().unwrap(), Mock(state));
            let mut watch = AddressWatch::new(&config, config.bind, first, None, &network).unwrap();
            let chosen = watch.choose(Instant::ORIGIN, &[], &network);
            assert_eq!(chosen.to_string(), expected, "{state}");
        }
    }
}
