//! Follows the address of a node that is bound to a wildcard address.
//!
//! This module decides when to look at the host, and applies the result. [`facts`] is what it sees,
//! [`decision`] is the rule, and [`trial`] tests whether members reach the chosen address.

mod decision;
mod facts;
#[cfg(test)]
mod tests;
mod trial;

use std::collections::BTreeMap;
use std::mem;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use gossip_core::logging::{Logger, log_limited};
use gossip_core::{Command, Instant, Node};

use self::decision::{Mode, State};
use self::facts::{Facts, Peers, Route};
use self::trial::{Neighbours, Outcome, Trial};
use super::advertise::{ELSEWHERE, Network};
use crate::config::advertise::AdvertisedHost;
use crate::config::settings::Config;
use crate::logging::queued_logger;
use crate::transport::arrivals::Arrivals;
use crate::transport::tls::Tls;

/// The minimum time between checks. The node's own timers cause the turns in which they run.
const CHECK_PERIOD: Duration = Duration::from_secs(2);

/// The same while the address is a guess, because peers send to a wrong one until it is corrected.
const GUESS_CHECK_PERIOD: Duration = Duration::from_millis(250);

/// How long sends rely on one route lookup, and so how long they can take a fallback route.
const ROUTE_TTL: Duration = Duration::from_millis(5);

/// The time between warnings while the address stays lost.
const WARNING_PERIOD: Duration = Duration::from_mins(1);

/// The time that members get to reach a new address before the first warning.
const TRIAL_WARNING_DELAY: Duration = Duration::from_secs(10);

/// The order of trials. A host that has lost only its routes may still receive at home.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    First,
    Home,
    /// The routed address again, so that peers look for a silent node there.
    Last,
}

#[derive(Debug)]
pub(crate) struct AddressWatch {
    local: SocketAddr,
    interval: Duration,
    state: State,
    /// Set while `state` needs one, unless `home_trial` has failed.
    trial: Option<Trial>,
    /// Whether members have ever reached the node at home. It never silences the node.
    home_trial: Trial,
    /// Whether that trial has begun with members outside the node's subnet.
    has_remote_members: bool,
    attempt: Attempt,
    /// The inputs of the latest decision.
    peers: Peers,
    facts: Facts,
    /// The address that the node was last given.
    advertised: IpAddr,
    /// Whether the application has set another address, which takes precedence.
    is_overridden: bool,
    /// Whether `state` has an address that the next poll must give to the node.
    is_moving: bool,
    is_encrypted: bool,
    /// The latest [`Self::sample`], and whether each guarded destination was permitted since then.
    sample: Vec<Route>,
    permitted: BTreeMap<IpAddr, bool>,
    next_sample: Instant,
    next_check: Instant,
    /// Set while the address is lost.
    next_warning: Option<Instant>,
    arrivals: Option<Arrivals>,
    tls: Option<Tls>,
    logger: Logger,
}

impl AddressWatch {
    /// Returns `None` if the node is bound to one address, or advertises one that its host lacks.
    pub(crate) fn new(
        config: &Config,
        local: SocketAddr,
        advertised: IpAddr,
        arrivals: Option<Arrivals>,
        tls: Option<Tls>,
        network: &impl Network,
    ) -> Option<Self> {
        if !local.ip().to_canonical().is_unspecified() {
            return None;
        }
        let mut owners = network.interfaces().ok()?;
        owners.retain(|it| it.ip == advertised);
        let (mode, first) = match (config.advertise, &config.advertise_host) {
            (Some(_), _) => (Mode::Fixed, owners.first()?),
            (None, None) => (Mode::Detected, owners.first()?),
            (None, Some(text)) => {
                let AdvertisedHost { host, .. } = text.parse().ok()?;
                match owners.iter().find(|it| it.name == host) {
                    Some(named) => (Mode::Interface, named),
                    None => (Mode::Fixed, owners.first()?),
                }
            }
        };
        Some(Self {
            local,
            interval: config.node.interval,
            state: State::new(mode, first.clone()),
            trial: None,
            home_trial: Trial::default(),
            has_remote_members: false,
            attempt: Attempt::First,
            peers: Peers::default(),
            facts: Facts::default(),
            advertised,
            is_overridden: false,
            is_moving: false,
            is_encrypted: false,
            sample: Vec::new(),
            permitted: BTreeMap::new(),
            next_sample: Instant::ORIGIN,
            next_check: Instant::ORIGIN,
            next_warning: None,
            arrivals,
            tls,
            logger: queued_logger(&config.name),
        })
    }

    /// Updates the node's address. Returns the address whose loss needs an operator, if any.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        node: &mut Node,
        network: &impl Network,
    ) -> Option<IpAddr> {
        self.is_encrypted = self.tls.is_some() || node.is_encrypting();
        if now >= self.next_check || self.is_moving {
            self.logger.flush(now);
            let own = node.member(node.id())?.address();
            self.is_overridden = own.ip() != self.advertised;
            self.check(now, Peers::of(node, self.arrivals.as_ref()), network);
            if mem::take(&mut self.is_moving) && !self.is_overridden {
                self.advertise(now, node, own);
            }
            let is_settled = self.has_remote_members && self.home_trial.outcome == Outcome::Reached;
            if self.trial.is_some() || !is_settled {
                let is_local = |ip| self.state.is_local(ip, &self.facts);
                let neighbours =
                    Neighbours::of(node, self.state.address(), self.interval, is_local);
                self.update_trial(neighbours, network);
            }
        }
        self.report(now)
    }

    /// Notes a datagram that may have arrived at the advertised address.
    pub(crate) fn on_received(&self, from: IpAddr) {
        if let Some(trial) = &self.trial
            && self.facts.interface(self.advertised).is_some()
            && !self.state.is_local(from, &self.facts)
        {
            trial.on_received(from);
        }
    }

    /// Whether a datagram for `to` may leave the host.
    pub(crate) fn may_send(&mut self, now: Instant, to: IpAddr, network: &impl Network) -> bool {
        if self.is_overridden {
            return true;
        }
        if now >= self.next_sample {
            self.next_sample = now.saturating_add(ROUTE_TTL);
            self.permitted.clear();
            let sample = self.sample(network);
            if sample != self.sample {
                self.sample = sample;
                self.decide(network);
            }
        }
        // Two nodes that return together must not learn each other's outdated addresses. Neither
        // could reach the other to correct that.
        if self.is_moving {
            return false;
        }
        // Any datagram would keep the node up at an address that does not work.
        let has_failed = (self.trial.as_ref()).is_some_and(|it| it.outcome == Outcome::Failed);
        if has_failed || self.state.is_stranded(&self.facts) {
            return to.is_loopback();
        }
        if self.is_encrypted && self.state.lost().is_none() || !self.state.guards(to, &self.facts) {
            return true;
        }
        let judge = || self.state.permits(Route::to(to, network), &self.facts);
        *self.permitted.entry(to).or_insert_with(judge)
    }

    /// The few routes that change when a network goes or returns, or none if all is in order. They
    /// are much cheaper to look up than the list of interfaces.
    fn sample(&self, network: &impl Network) -> Vec<Route> {
        let (own, home) = (self.state.address().ip, self.state.home().ip);
        let witness = self.state.witness().unwrap_or(own);
        if self.state.is_home() && network.source(witness) == Some(own) {
            return Vec::new();
        }
        let all = [witness, own, home].into_iter().chain(ELSEWHERE);
        all.map(|to| Route::to(to, network)).collect()
    }

    fn check(&mut self, now: Instant, peers: Peers, network: &impl Network) {
        let is_steady = self.state.address().ip == self.state.home().ip
            && peers == self.peers
            && self.sample(network).is_empty()
            && (self.state.witness().is_some() || self.facts.has_current_routes(network));
        if !is_steady && !self.is_overridden {
            self.peers = peers;
            self.decide(network);
        }
        self.next_check = now.saturating_add(self.check_period());
    }

    /// Moves on to the next address, if there is one, when the trial fails.
    fn update_trial(&mut self, mut neighbours: Neighbours, network: &impl Network) {
        let period = self.check_period();
        let Some(trial) = &mut self.trial else {
            if self.state.needs_trial() {
                return self.home_trial.pause();
            }
            // Until now, only members behind the same NAT may have reached the node.
            if !neighbours.on_link.is_empty() && !mem::replace(&mut self.has_remote_members, true) {
                self.home_trial = Trial::default();
            }
            // A node that finds no member at all is not reached either.
            neighbours.is_answering |=
                neighbours.heartbeats.is_empty() && neighbours.on_link.is_empty();
            if self.home_trial.outcome != Outcome::Reached {
                self.home_trial.update(neighbours, period, self.interval);
            }
            return;
        };
        let before = trial.outcome;
        trial.update(neighbours, period, self.interval);
        if trial.outcome == before || self.is_overridden {
            return;
        }
        let next = match (self.attempt, trial.outcome) {
            (Attempt::First, Outcome::Failed) => Attempt::Home,
            (Attempt::Home, Outcome::Failed) => Attempt::Last,
            (Attempt::Last, _) => Attempt::First,
            _ => return,
        };
        self.attempt = next;
        self.decide(network);
        self.attempt = if self.is_moving { next } else { Attempt::First };
    }

    const fn check_period(&self) -> Duration {
        match self.state.is_guess() {
            true => GUESS_CHECK_PERIOD,
            false => CHECK_PERIOD,
        }
    }

    fn decide(&mut self, network: &impl Network) {
        let Ok(mut facts) = Facts::of(self.local, &self.peers, self.state.witness(), network)
        else {
            return;
        };
        facts.is_encrypted = self.is_encrypted;
        facts.prefers_home = self.attempt == Attempt::Home;
        if let Some(tls) = &self.tls {
            let all = facts.interfaces.iter().map(|it| it.ip);
            facts.uncertified = all.filter(|ip| !tls.covers(*ip)).collect();
        }
        let next = self.state.next(&facts);
        // Silence protects nothing if members did not reach the first address either.
        let needs_trial = next.needs_trial() && self.home_trial.outcome != Outcome::Failed;
        if self.trial.is_none() || !needs_trial || next.address().ip != self.state.address().ip {
            self.trial = needs_trial.then(Trial::default);
            self.attempt = Attempt::First;
        }
        self.state = next;
        self.facts = facts;
        self.is_moving = self.state.address().ip != self.advertised;
    }

    fn advertise(&mut self, now: Instant, node: &mut Node, old: SocketAddr) {
        let new = self.state.address();
        let address = SocketAddr::new(new.ip, old.port());
        // A node that is leaving keeps its address.
        if (node.handle_command(now, Command::SetAddress { address })).is_err() {
            return;
        }
        self.advertised = new.ip;
        log_limited!(info, self.logger, now, "socket", "the advertised address changed",
            from = %old, to = %address, interface = %new.name);
        if let Some(Err(error)) = self.tls.as_ref().map(|it| it.set_advertised(new.ip)) {
            log_limited!(error, self.logger, now, "socket",
                "renew the certificate for the new address",
                error = %error);
        }
    }

    /// Whether the node has peers on other hosts, and none has reached the address on trial.
    fn is_unreached(&self) -> bool {
        let is_remote = |it: &Route| !self.state.is_local(it.to, &self.facts);
        let mut members = self.facts.members.iter().filter(|it| is_remote(&it.route));
        self.trial
            .as_ref()
            .is_some_and(|trial| match trial.outcome {
                Outcome::Reached => false,
                Outcome::Failed => true,
                // No heartbeats are due if none of the live members is a neighbour.
                Outcome::Open if members.clone().any(|it| it.is_credible) => trial.has_neighbours(),
                Outcome::Open => members.next().is_some() || self.facts.seeds.iter().any(is_remote),
            })
    }

    fn report(&mut self, now: Instant) -> Option<IpAddr> {
        let unreached = self.is_unreached().then(|| self.state.home());
        let (Some(lost), false) = (self.state.lost().or(unreached), self.is_overridden) else {
            self.next_warning = None;
            return None;
        };
        let first_warning = match self.state.lost() {
            Some(_) => now,
            None => now.saturating_add(TRIAL_WARNING_DELAY),
        };
        if now >= *self.next_warning.get_or_insert(first_warning) {
            self.next_warning = Some(now.saturating_add(WARNING_PERIOD));
            log_limited!(warn, self.logger, now, "socket",
                "the host has lost the network of this address; restore it, or restart the node \
                 with another advertised address",
                address = %lost.ip, interface = %lost.name);
        }
        Some(lost.ip)
    }
}
