//! `gossip agent`: runs one node and logs its events.

#[cfg(unix)]
use std::io;
use std::path::PathBuf;
use std::process::{self, ExitCode};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};
use std::{fs, mem, thread};

use clap::Args;
use gossip_mio::gossip_core::{Command, Event, Key, Node, NodeId};
use gossip_mio::{Config, Events, Faults, Handle, NoEvent, TransportKind, restore, spawn};
#[cfg(unix)]
use signal_hook::{
    consts::{SIGHUP, SIGINT, SIGTERM, SIGUSR1},
    iterator::Signals,
};

use crate::base::failure::Failure;
#[cfg(unix)]
use crate::client::status;
#[cfg(unix)]
use crate::control;
#[cfg(unix)]
use crate::control::server::{Listener, Server};
#[cfg(unix)]
use crate::control::socket;
#[cfg(unix)]
use crate::daemon::systemd;
use crate::daemon::{help, lines};
#[cfg(unix)]
use crate::output::report::print_stderr;
use crate::output::report::{Format, Line, Names, Report, print_diagnostic};
use crate::services::answers;
use crate::services::diagnosis::Diagnosis;
use crate::services::diagnosis::log::Log;
use crate::services::fallback::FallbackLog;
#[cfg(unix)]
use crate::services::journal::Journal;
use crate::services::peers::Peers;
#[cfg(unix)]
use crate::services::reload::Reload;
use crate::services::tls::TlsLog;
use crate::settings::{Flags, Settings};
use crate::storage::keys::KeyFile;
use crate::storage::store;

/// Run a node and log its events
///
/// The node joins its cluster through the seeds; give three to five nodes that are usually up.
/// Without seeds it starts a new cluster.
///
/// Ctrl-C or SIGTERM leaves the cluster gracefully, and a second signal more than half a second
/// later exits immediately. With --config or TLS, SIGHUP reloads the files. SIGUSR1 prints the
/// status to standard error.
#[derive(Args, Debug)]
#[command(after_long_help = help::agent())]
pub(crate) struct Options {
    #[command(flatten)]
    flags: Flags,

    /// Read commands such as put KEY=VALUE from standard input
    #[arg(long)]
    stdin: bool,

    /// Log when all live members agree on this attribute, and when they stop agreeing; repeatable
    #[arg(long = "watch", value_name = "KEY", value_parser = Key::new)]
    watched: Vec<Key>,

    /// Log map changes only for keys with this prefix; repeatable
    #[arg(long = "watch-map", value_name = "PREFIX", value_parser = Key::new)]
    prefixes: Vec<Key>,
}

/// The interval at which the agent checks for faults, updates its saved member list and polls the
/// key file.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between checks for faults while nothing happens. A check every second would be a
/// seventh of an idle agent's CPU time.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A send failure is logged only after this long without one.
const SEND_FAILURE_QUIET_PERIOD: Duration = Duration::from_secs(60);

/// The process exits at most this long after its node stops, including the wait for event handlers
/// and clients.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Shutdown signals within this time count as one, so that a duplicate does not cut a graceful
/// leave short. Also how long the agent waits for event handlers before it exits.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(500);

pub(crate) fn run(options: Options) -> Result<ExitCode, Failure> {
    let settings = options.flags.settings()?;
    settings.check_transport()?;
    #[cfg(unix)]
    let socket = match settings.control.enabled {
        true => socket::open(settings.name()?, &settings.control)?,
        false => None,
    };
    #[cfg(unix)]
    let file = SocketFile(socket.as_ref().map(|socket| socket.path.clone()));
    #[cfg(not(unix))]
    let (socket, file) = (None, SocketFile(None));
    let ended = live(options, settings, socket, &file);
    file.remove();
    ended
}

/// The control socket, on platforms that have one.
#[cfg(unix)]
type Control = socket::Socket;
#[cfg(not(unix))]
type Control = std::convert::Infallible;

/// The control socket's file, which every exit path must remove.
#[derive(Clone)]
struct SocketFile(Option<PathBuf>);

impl SocketFile {
    fn remove(&self) {
        if let Some(path) = &self.0 {
            // It may already be gone.
            let _ = fs::remove_file(path);
        }
    }
}

fn live(
    options: Options,
    settings: Settings,
    control: Option<Control>,
    file: &SocketFile,
) -> Result<ExitCode, Failure> {
    #[cfg(unix)]
    let http = settings.http.open()?;
    #[cfg(unix)]
    let control = control
        .map(|control| Listener::Socket(control.listener))
        .into_iter()
        .chain(http.map(|(listener, guard)| Listener::Http(listener, guard)))
        .collect();
    let (config, key_file) = settings.config()?;
    if let Some(warning) = key_file.as_ref().and_then(KeyFile::warning) {
        print_diagnostic("warning", &warning);
    }
    let key_file = key_file.map(|file| Arc::new(Mutex::new(file)));
    let warnings = config.warnings();
    #[cfg(unix)]
    let interval = config.node.interval;
    let roster = settings.roster()?;
    let store_file = settings.store_file()?;

    let (handle, events) = match settings.store()? {
        Some(opened) => restore(config.clone(), opened)
            .map_err(|error| store::explain(error, store_file.as_deref()))?,
        None => spawn(config.clone())?,
    };
    for warning in warnings {
        print_diagnostic("warning", &warning.to_string());
    }
    let mut agent = Agent {
        id: handle.read(Node::id),
        name: config.name.clone(),
        handle: handle.clone(),
        peers: Arc::new(
            Peers::new(handle.clone(), key_file.clone(), roster).configured(&config.node),
        ),
        names: Names::default(),
        conflicts: Conflicts::default(),
        unsent: None,
        diagnosis: Arc::new(Diagnosis::new(handle.clone(), &config)),
        diagnosis_log: Log::default(),
        tls_log: TlsLog::default(),
        fallback_log: (config.transport == TransportKind::Auto).then(FallbackLog::default),
        report: Arc::new(Mutex::new(Report::new(settings.format()))),
        #[cfg(unix)]
        journal: Arc::new(Journal::new()),
        #[cfg(unix)]
        reload: Arc::new(Reload::new(
            options.flags,
            settings,
            handle.clone(),
            key_file.clone(),
            file.0.clone(),
        )),
    };
    let watches = options
        .watched
        .into_iter()
        .map(|key| Command::Watch { key });
    let watches_map = (!options.prefixes.is_empty()).then_some(Command::WatchMap {
        prefixes: options.prefixes,
    });
    for command in watches.chain(watches_map) {
        handle.command(command)?;
    }
    leave_on_signal(handle.clone(), file.clone())?;
    // Dropped last, so that connected clients receive the node's final events.
    #[cfg_attr(not(unix), expect(unused_variables, reason = "nobody is answered"))]
    let server = agent.answer(control, config)?;
    agent.watch_keys()?;
    if options.stdin {
        agent.spawn_stdin_thread()?;
    }
    #[cfg(unix)]
    agent.begin_service(Arc::clone(server.control()), interval)?;
    #[cfg(unix)]
    let forget = {
        let control = Arc::clone(server.control());
        move || match store_file {
            Some(file) if control.forgets() => store::remove(&file),
            _ => Ok(()),
        }
    };
    #[cfg(not(unix))]
    let forget = || Ok(());
    exit_after_node(handle.clone(), file.clone(), forget.clone())?;
    let outcome = agent.run(events);
    #[cfg(unix)]
    agent.reload.handlers().finish(SHUTDOWN_GRACE);
    handle
        .join()
        .map_err(|e| Failure::Runtime(format!("the transport failed: {e}; restart the agent")))?;
    if let Some(reason) = handle.faults().store {
        print_diagnostic(
            "warning",
            &format!("the last changes could not be stored: {reason}"),
        );
    }
    forget()?;
    outcome
}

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

struct Agent {
    id: NodeId,
    name: String,
    handle: Handle,
    peers: Arc<Peers>,
    names: Names,
    conflicts: Conflicts,
    /// When a send failure was last noticed.
    unsent: Option<Instant>,
    diagnosis: Arc<Diagnosis>,
    diagnosis_log: Log,
    tls_log: TlsLog,
    /// Only `auto` falls back, and polling the transport's statistics is not free.
    fallback_log: Option<FallbackLog>,
    report: Arc<Mutex<Report>>,
    /// Recent events, for the API's event streams.
    #[cfg(unix)]
    journal: Arc<Journal>,
    #[cfg(unix)]
    reload: Arc<Reload>,
}

impl Agent {
    /// Starts the API server on background threads.
    #[cfg(unix)]
    fn answer(&self, listeners: Vec<Listener>, config: Config) -> Result<Server, Failure> {
        let (peers, journal) = (Arc::clone(&self.peers), Arc::clone(&self.journal));
        let diagnosis = Arc::clone(&self.diagnosis);
        control::Control::new(self.handle.clone(), peers, journal, diagnosis, config)
            .reloading(Arc::clone(&self.reload))
            .serve(listeners)
            .map_err(|e| Failure::Runtime(format!("cannot start a thread: {e}")))
    }

    #[cfg(not(unix))]
    fn answer(&self, control: Option<Control>, _: Config) -> Result<Option<Control>, Failure> {
        Ok(control)
    }

    /// Integrates with a service manager: reloads on SIGHUP and sends notifications. SIGUSR1 prints
    /// the status, which works even if the control socket is inaccessible.
    #[cfg(unix)]
    fn begin_service(
        &self,
        control: Arc<control::Control>,
        interval: Duration,
    ) -> Result<(), Failure> {
        let hangup = self.reload.has_file().then_some(SIGHUP);
        let mut signals = Signals::new(hangup.into_iter().chain([SIGUSR1]))
            .map_err(|e| Failure::Runtime(format!("cannot listen for signals: {e}")))?;
        let reload = Arc::clone(&self.reload);
        begin("service", move || {
            for signal in signals.forever() {
                if signal == SIGUSR1 {
                    print_stderr(&status::lines(&control.status()));
                    continue;
                }
                match reload.reload() {
                    Ok(changed) => print_diagnostic("reloaded", &changed.join(", ")),
                    Err(failure) => print_diagnostic("warning", &failure.to_string()),
                }
            }
        })?;
        systemd::spawn_notifier(self.handle.clone(), interval);
        Ok(())
    }

    /// Starts a thread that executes the commands on standard input.
    fn spawn_stdin_thread(&self) -> Result<(), Failure> {
        let (name, handle) = (self.name.clone(), self.handle.clone());
        let report = Arc::clone(&self.report);
        begin("stdin", move || {
            lines::run_stdin_commands(&handle, &name, &report)
        })
    }

    /// Starts a thread that polls the key file. It is separate from the event loop, so that a slow
    /// reader of the log cannot stall a key rotation.
    fn watch_keys(&self) -> Result<(), Failure> {
        if self.peers.key_file().is_none() {
            return Ok(());
        }
        let (handle, peers) = (self.handle.clone(), Arc::clone(&self.peers));
        begin("keys", move || {
            loop {
                thread::sleep(CHECK_INTERVAL);
                let complaint = peers.key_file().and_then(|mut file| file.refresh(&handle));
                if let Some(complaint) = complaint {
                    print_diagnostic("warning", &complaint);
                }
            }
        })
    }

    /// Logs events until the node has stopped.
    fn run(&mut self, mut events: Events) -> Result<ExitCode, Failure> {
        self.names.remember(self.id, &self.name);
        self.print(&Line::started(
            self.id,
            &self.name,
            self.handle.local_addr(),
        ));
        let mut faults = Faults::default();
        let mut conflict = None;
        let mut looked = Instant::now();
        let (mut may_be_ready, mut was_ready) = (false, false);
        let (mut period, mut has_events) = (CHECK_INTERVAL, false);
        loop {
            match events.next_timeout(period) {
                Ok(event) => {
                    (period, has_events) = (CHECK_INTERVAL, true);
                    self.report_event(&event);
                    may_be_ready |= matches!(event, Event::MapSynced | Event::Lagged);
                    if let Event::IdentityConflict { address } = event {
                        conflict = Some(address);
                    }
                }
                Err(NoEvent::Yet) => {}
                Err(NoEvent::Ended) => break,
            }
            // Readiness has no event of its own, and never comes before `MapSynced`.
            if may_be_ready && !was_ready && self.handle.read(Node::readiness).is_ready() {
                was_ready = true;
                self.print(&Line::ready());
            }
            // This also runs under a constant stream of events.
            if looked.elapsed() >= period {
                looked = Instant::now();
                self.run_periodic_checks(&mut faults);
                let is_idle = !mem::take(&mut has_events) && was_ready && self.can_idle();
                period = match is_idle {
                    true => IDLE_CHECK_INTERVAL,
                    false => CHECK_INTERVAL,
                };
            }
        }
        self.log_suppressed_conflicts();
        match conflict {
            Some(address) => Err(Failure::Runtime(format!(
                "a live node at {address} already has this name: choose another --name"
            ))),
            None => Ok(ExitCode::SUCCESS),
        }
    }

    /// Whether the checks may slow down. Fallback, TLS failures and connectivity problems emit no
    /// event, so only a check finds them.
    fn can_idle(&self) -> bool {
        self.fallback_log.is_none() && self.handle.tls().is_none() && self.diagnosis.is_settled()
    }

    /// Logs the number of conflicts that were not logged individually.
    fn log_suppressed_conflicts(&mut self) {
        match mem::take(&mut self.conflicts).suppressed {
            0 => {}
            suppressed => self.report().line(&self.name, &Line::conflicts(suppressed)),
        }
    }

    /// Updates the saved member list and the times of status changes, and logs new failures of seed
    /// lookups, the store and sends, and changes between UDP and TCP.
    fn run_periodic_checks(&mut self, before: &mut Faults) {
        self.log_suppressed_conflicts();
        self.peers.fetch_status_history();
        if let Some(roster) = self.peers.roster() {
            roster.check(&self.handle);
        }
        let now = self.handle.faults();
        let unresolved = now.unresolved.iter();
        for (seed, reason) in unresolved.filter(|one| !before.unresolved.contains(*one)) {
            self.print(&Line::unresolved(seed, reason));
        }
        match (&before.store, &now.store) {
            (None, Some(reason)) => self.print(&Line::store_failed(reason)),
            (Some(_), None) => self.print(&Line::store_recovered()),
            _ => {}
        }
        if now.send > before.send {
            let last = self.unsent.replace(Instant::now());
            if last.is_none_or(|at| at.elapsed() >= SEND_FAILURE_QUIET_PERIOD) {
                self.print(&Line::unsent());
            }
        }
        *before = now;
        let changes = self.fallback_log.as_mut().map(|log| log.poll(&self.handle));
        for line in changes.into_iter().flatten() {
            self.print(&line);
        }
        if let Some(status) = self.handle.tls().map(|tls| tls.status()) {
            for line in self.tls_log.poll(SystemTime::now().into(), &status) {
                self.print(&line);
            }
        }
        self.diagnosis.tick();
        for line in self.diagnosis_log.poll(Instant::now(), &self.diagnosis) {
            self.print(&line);
        }
    }

    fn report_event(&mut self, event: &Event) {
        if self.peers.take(event) {
            return;
        }
        #[cfg(unix)]
        {
            let written = match event {
                Event::AttributeChanged { id, key, .. } => {
                    self.handle.read(|node| node.member(*id)?.written(key))
                }
                _ => None,
            };
            self.journal.follow(self.id, event, written);
        }
        answers::respond(
            &self.handle,
            #[cfg(unix)]
            self.reload.handlers(),
            event,
        );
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
        if matches!(event, Event::Joined { .. } | Event::MapSynced) {
            line = line.qualified_by(self.handle.read(Node::readiness));
        }
        self.print(&line);
    }

    fn print(&mut self, line: &Line) {
        #[cfg(unix)]
        self.reload.handlers().take(&self.journal.note(line));
        let is_text = self.report().format() == Format::Text;
        if is_text && line.event == "map_conflict" && !self.conflicts.admit() {
            return;
        }
        self.report().line(&self.name, line);
    }

    fn report(&self) -> MutexGuard<'_, Report> {
        self.report.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Spawns a detached thread.
fn begin(name: &str, does: impl FnOnce() + Send + 'static) -> Result<(), Failure> {
    let begun = thread::Builder::new().name(name.to_owned()).spawn(does);
    begun
        .map(drop)
        .map_err(|e| Failure::Runtime(format!("cannot start a thread: {e}")))
}

/// Leaves the cluster on the first SIGINT or SIGTERM, and exits on the second. Without files to
/// reload, SIGHUP keeps its inherited action: it ends the agent, except under `nohup`.
fn leave_on_signal(handle: Handle, file: SocketFile) -> Result<(), Failure> {
    let mut asked = None;
    let leave = move || match asked {
        None => {
            asked = Some(Instant::now());
            // This fails if the node is already leaving.
            let _ = handle.leave();
        }
        // Tools such as `timeout` signal both the process and its group.
        Some(first) if first.elapsed() < SHUTDOWN_GRACE => {}
        Some(_) => {
            file.remove();
            process::exit(130);
        }
    };
    on_signal(leave).map_err(|e| Failure::Runtime(format!("cannot listen for Ctrl-C: {e}")))
}

/// Exits the process `EXIT_TIMEOUT` after the node stops, even if standard output is blocked.
fn exit_after_node(
    handle: Handle,
    file: SocketFile,
    forget: impl FnOnce() -> Result<(), Failure> + Send + 'static,
) -> Result<(), Failure> {
    begin("end", move || {
        let is_lost = handle.join().is_err();
        thread::sleep(EXIT_TIMEOUT);
        let has_failed = forget().is_err() || is_lost;
        file.remove();
        process::exit(i32::from(has_failed));
    })
}

#[cfg(unix)]
fn on_signal(mut act: impl FnMut() + Send + 'static) -> io::Result<()> {
    let mut signals = Signals::new([SIGINT, SIGTERM])?;
    let thread = thread::Builder::new().name("signals".to_owned());
    let spawned = thread.spawn(move || signals.forever().for_each(|_| act()));
    spawned.map(drop)
}

#[cfg(not(unix))]
fn on_signal(act: impl FnMut() + Send + 'static) -> Result<(), ctrlc::Error> {
    ctrlc::set_handler(act)
}
