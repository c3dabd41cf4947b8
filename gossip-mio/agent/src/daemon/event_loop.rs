//! The agent's main loop: passes the node's events to the services and the log, and checks for
//! faults that have no event.

use std::mem;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use gossip_mio::gossip_core::{Event, Node, NodeId, Readiness};
use gossip_mio::{Config, Events, Faults, HandOver, Handle, NoEvent, TransportKind};

use super::change_rate::ChangeRate;
use super::event_log::EventLog;
use super::profiles::Profiles;
use crate::base::failure::Failure;
use crate::output::report::{Format, Line, Names};
use crate::services::answers;
use crate::services::diagnosis::Diagnosis;
use crate::services::diagnosis::log::Log;
use crate::services::fallback::FallbackLog;
use crate::services::handlers::Entry;
use crate::services::peers::Peers;
use crate::services::tls::TlsLog;
use crate::services::{journal::Journal, reload::Reload};

/// The interval at which the agent checks for faults, updates its saved member list and polls the
/// key file.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between checks for faults while nothing happens. A check every second would be a
/// seventh of an idle agent's CPU time.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A send failure is logged only after this long without one.
const SEND_FAILURE_QUIET_PERIOD: Duration = Duration::from_mins(1);

/// Counts map conflicts since the last periodic check, to rate-limit their log lines. A healed
/// partition can cause thousands.
#[derive(Default)]
struct Conflicts {
    logged: usize,
    suppressed: usize,
}

impl Conflicts {
    /// The maximum number of conflicts logged individually per check.
    const MAX_LOGGED_CONFLICTS: usize = 10;

    /// Counts a conflict, and returns whether to log it.
    fn admit(&mut self) -> bool {
        let is_logged = self.logged < Self::MAX_LOGGED_CONFLICTS;
        *(if is_logged {
            &mut self.logged
        } else {
            &mut self.suppressed
        }) += 1;
        is_logged
    }
}

/// The components that the event loop shares with the other threads.
#[derive(Clone)]
pub(super) struct Services {
    pub(super) peers: Arc<Peers>,
    pub(super) diagnosis: Arc<Diagnosis>,
    /// Recent events, for the API's event streams.
    pub(super) journal: Arc<Journal>,
    pub(super) reload: Arc<Reload>,
}

pub(super) struct EventLoop {
    id: NodeId,
    name: String,
    handle: Handle,
    services: Services,
    names: Names,
    profiles: Profiles,
    conflicts: Conflicts,
    change_rate: ChangeRate,
    /// When a send failure was last noticed.
    unsent: Option<Instant>,
    diagnosis_log: Log,
    tls_log: TlsLog,
    /// Only `auto` falls back, and polling the transport's statistics is not free.
    fallback_log: Option<FallbackLog>,
    log: EventLog,
}

impl EventLoop {
    pub(super) fn new(handle: Handle, config: &Config, services: Services, log: EventLog) -> Self {
        Self {
            id: handle.read(Node::id),
            name: config.name.clone(),
            handle,
            services,
            names: Names::default(),
            profiles: Profiles::default(),
            conflicts: Conflicts::default(),
            change_rate: ChangeRate::new(config.node.event_queue),
            unsent: None,
            diagnosis_log: Log::default(),
            tls_log: TlsLog::default(),
            fallback_log: (config.transport == TransportKind::Auto).then(FallbackLog::default),
            log,
        }
    }

    /// Logs `first` and the later events, until the node has stopped.
    pub(super) fn run(
        mut self,
        mut first: Option<Event>,
        mut events: Events,
    ) -> Result<ExitCode, Failure> {
        self.names.remember(self.id, &self.name);
        self.print(self.started());
        let mut faults = Faults::default();
        let mut looked = Instant::now();
        let (mut may_be_ready, mut was_ready) = (false, false);
        let mut readiness = Readiness::Joining;
        let (mut period, mut has_events) = (CHECK_INTERVAL, false);
        loop {
            let next = first.take().map(Ok);
            match next.unwrap_or_else(|| self.change_rate.next(&mut events, period)) {
                Ok(event) => {
                    self.change_rate.on_event(Instant::now(), &event);
                    (period, has_events) = (CHECK_INTERVAL, true);
                    self.report_event(&event);
                    may_be_ready |= matches!(event, Event::MapSynced | Event::Lagged);
                }
                Err(NoEvent::Yet) => {}
                Err(NoEvent::Ended) => break,
            }
            // Readiness has no event of its own, and never comes before `MapSynced`.
            if may_be_ready && !was_ready && self.handle.read(Node::readiness).is_ready() {
                was_ready = true;
                self.print(Line::ready());
            }
            // This also runs under a constant stream of events.
            if looked.elapsed() >= period {
                looked = Instant::now();
                self.run_periodic_checks(&mut faults);
                if !was_ready {
                    self.report_readiness(&mut readiness);
                }
                let is_idle = !mem::take(&mut has_events) && was_ready && self.can_idle();
                period = match is_idle {
                    true => IDLE_CHECK_INTERVAL,
                    false => CHECK_INTERVAL,
                };
            }
        }
        self.log_suppressed_conflicts();
        if let Some(reason) = self.handle.read(Node::outdated_cluster) {
            return Err(Failure::Usage(reason.to_string()));
        }
        match self.handle.read(Node::name_taken_by) {
            Some(address) => Err(Failure::Runtime(format!(
                "a live node at {address} already has this name: choose another --name"
            ))),
            None => Ok(ExitCode::SUCCESS),
        }
    }

    fn started(&self) -> Line {
        let local = self.handle.local_addr();
        let own = |node: &Node| node.member(self.id).map(|own| own.address());
        let advertised = self.handle.read(own).unwrap_or(local);
        let line = Line::started(self.id, &self.name, local)
            .with("advertised_address", advertised.to_string());
        match advertised == local {
            true => line,
            false => line.with_details(format!("{local}, advertising {advertised}")),
        }
    }

    /// Whether the checks may slow down. Fallback, TLS failures and connectivity problems emit no
    /// event, so only a check finds them.
    fn can_idle(&self) -> bool {
        self.fallback_log.is_none()
            && self.handle.tls().is_none()
            && self.services.diagnosis.is_settled()
    }

    /// Logs the number of conflicts that were not logged individually.
    fn log_suppressed_conflicts(&mut self) {
        match mem::take(&mut self.conflicts).suppressed {
            0 => {}
            suppressed => self.log.line(&Line::conflicts(suppressed)),
        }
    }

    /// Updates the saved member list and the times of status changes, and logs new failures of seed
    /// lookups, the store and sends, and changes between UDP and TCP.
    fn run_periodic_checks(&mut self, before: &mut Faults) {
        self.log_suppressed_conflicts();
        // Commands on standard input do not report their changes.
        self.services
            .reload
            .handlers()
            .check_own_attributes(&self.handle);
        self.services.peers.fetch_status_history();
        if let Some(roster) = self.services.peers.roster() {
            roster.check(&self.handle);
            let cut_off = &self.services.diagnosis.cut_off;
            cut_off.set_missing(roster.missing().len());
        }
        let now = self.handle.faults();
        let unresolved = now.unresolved.iter();
        for (seed, reason) in unresolved.filter(|one| !before.unresolved.contains(*one)) {
            self.print(Line::unresolved(seed, reason));
        }
        match (&before.store, &now.store) {
            (None, Some(reason)) => self.print(Line::store_failed(reason)),
            (Some(_), None) => self.print(Line::store_recovered()),
            _ => {}
        }
        if now.send > before.send {
            let last = self.unsent.replace(Instant::now());
            if last.is_none_or(|at| at.elapsed() >= SEND_FAILURE_QUIET_PERIOD) {
                self.print(Line::unsent());
            }
        }
        *before = now;
        let changes = self.fallback_log.as_mut().map(|log| log.poll(&self.handle));
        for line in changes.into_iter().flatten() {
            self.print(line);
        }
        if let Some(status) = self.handle.tls().map(|tls| tls.status()) {
            for line in self.tls_log.poll(SystemTime::now().into(), &status) {
                self.print(line);
            }
        }
        self.services.diagnosis.tick();
        for line in self
            .diagnosis_log
            .poll(Instant::now(), &self.services.diagnosis)
        {
            self.print(line);
        }
    }

    fn report_event(&mut self, event: &Event) {
        if self.services.peers.take(event) {
            return;
        }
        if let Event::MapChanged { key, new, .. } = event {
            self.services
                .reload
                .handlers()
                .record_change(key, new.as_ref());
        }
        let written = match event {
            Event::AttributeChanged { id, key, .. } => {
                self.handle.read(|node| node.member(*id)?.written(key))
            }
            _ => None,
        };
        self.services.journal.follow(self.id, event, written);
        answers::respond(&self.handle, self.services.reload.handlers(), event);
        if let Event::MemberUp { id, name, .. } | Event::MemberRemoved { id, name } = event {
            self.names.remember(*id, name.as_str());
        }
        // The event with the name may have been dropped, but the node still knows it.
        if self.names.is_over_capacity() {
            self.handle.read(|node| self.names.learn(node));
        } else if !self.names.know(event) {
            self.handle.read(|node| self.names.learn_of(node, event));
        }
        let mut line = Line::of(event, &self.names);
        line = self.profiles.handle_event(&self.handle, event, line);
        if *event == Event::LeaveCompleted
            && self.handle.read(Node::hand_over) == Some(HandOver::NoPeer)
        {
            line = line.with_details("this node has left; no member stays to take its data");
        }
        self.print(line);
    }

    /// Logs why the node is not ready, if that differs from the `reported` state.
    fn report_readiness(&mut self, reported: &mut Readiness) {
        let readiness = self.handle.read(Node::readiness);
        if readiness != *reported
            && let Some(line) = Line::not_ready(readiness)
        {
            *reported = readiness;
            self.print(line);
        }
    }

    fn print(&mut self, line: Line) {
        let handlers = self.services.reload.handlers();
        let noted = self.services.journal.note(line);
        let line = &noted.line;
        handlers.take(noted.seq, || {
            let entry = Entry::new(noted.seq, noted.time, line);
            // In the log and the streams, n attributes would each repeat all n.
            match line.event == "attribute_changed" && handlers.has_rule_for(line.event) {
                true => self.profiles.added_to(&entry).unwrap_or(entry),
                false => entry,
            }
        });
        let is_text = self.log.format() == Format::Text;
        if is_text && line.event == "map_conflict" && !self.conflicts.admit() {
            return;
        }
        match self.services.reload.redacts_log() {
            true => self.log.redacted_line(line),
            false => self.log.line(line),
        }
    }
}
