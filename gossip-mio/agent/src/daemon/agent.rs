//! `gossip agent`: its options, and the startup of the node and its services.

use std::process::ExitCode;
use std::sync::Arc;
use std::thread;

use clap::Args;
use gossip_mio::gossip_core::{Command, Key};
use gossip_mio::{HandOver, Handle, Node, restore, spawn};

use super::event_log::EventLog;
use super::event_loop::{CHECK_INTERVAL, EventLoop, Services};
use super::shutdown::{SHUTDOWN_GRACE, Shutdown};
use super::threads::{cannot_spawn, detach};
use super::{help, lines};
use super::{signals::ServiceSignals, systemd};
use crate::base::failure::Failure;
use crate::control::Control;
use crate::http::limits::Limits;
use crate::output::log;
use crate::output::report::print_diagnostic;
use crate::server::listener::{Listener, fit_limits};
use crate::server::socket;
use crate::services::diagnosis::Diagnosis;
use crate::services::handlers::Context;
use crate::services::peers::Peers;
use crate::services::{journal::Journal, reload::Reload};
use crate::settings::Flags;
use crate::storage::keys::KeyFile;
use crate::storage::store;
use crate::storage::unused::UnusedStores;

/// Run a node and log its events
///
/// The node joins its cluster through the seeds; give three to five nodes that are usually up.
/// Without seeds it starts a new cluster, unless a member calls it within 6.5 intervals.
///
/// It needs --state, --in-memory or --dev. Off loopback, it also needs --key-file, TLS or
/// --allow-plaintext.
///
/// Ctrl-C or SIGTERM leaves the cluster gracefully, and a second signal more than half a second
/// later exits immediately. A leave that cannot hand over the node's data within --leave-timeout
/// exits with 1, as does an agent that cannot close its store. SIGHUP reloads the config files and
/// the TLS files. An agent that has neither and still runs on a terminal ends instead, on Linux
/// with a leave. SIGUSR1 prints the status to standard error.
#[derive(Args, Debug)]
#[command(after_long_help = help::TOPICS)]
pub(crate) struct Options {
    #[command(flatten)]
    flags: Flags,

    /// Read commands such as put KEY=VALUE from standard input
    #[arg(long)]
    stdin: bool,

    /// Log when all live members agree on this attribute, and when they stop agreeing; repeatable
    #[arg(long = "watch", value_name = "KEY", value_parser = Key::new)]
    watched: Vec<Key>,

    /// Limit map events in the log, event streams and event handlers to this prefix; repeatable
    #[arg(long = "watch-map", value_name = "PREFIX", value_parser = Key::new)]
    prefixes: Vec<Key>,
}

pub(crate) fn run(options: Options) -> Result<ExitCode, Failure> {
    // Signals come first, because any later step can take long.
    let signals = ServiceSignals::listen(&options.flags)?;
    let shutdown = Shutdown::listen()?;
    log::start().map_err(cannot_spawn)?;
    let outcome = live(options, &shutdown, signals);
    shutdown.finish();
    outcome
}

/// Starts the agent, and returns once its node has stopped.
fn live(
    options: Options,
    shutdown: &Arc<Shutdown>,
    signals: ServiceSignals,
) -> Result<ExitCode, Failure> {
    let settings = options.flags.settings()?;
    log::set_level(settings.log_level());
    // Before anything can fail, because a warning often explains the error.
    for warning in [settings.warnings(), settings.access_warnings()].concat() {
        print_diagnostic("warning", &warning);
    }
    settings.check_transport()?;
    let socket = match settings.control.enabled {
        true => socket::open(settings.name()?, &settings.control)?,
        false => None,
    };
    let socket_path = socket.as_ref().map(|socket| socket.path.clone());
    if let Some(path) = &socket_path {
        shutdown.set_socket(path.clone());
    }
    let http = settings.http.open(settings.is_dev())?;
    let token = http.as_ref().and_then(|(_, guard)| guard.token.clone());
    if let Some(token) = token.clone() {
        watch("token", move || {
            token.refresh();
        })?;
    }
    let listeners: Vec<_> = socket
        .map(|socket| Listener::Socket(socket.listener))
        .into_iter()
        .chain(http.map(|(listener, guard)| Listener::Http(listener, guard)))
        .collect();
    let (mut config, key_file) = settings.config()?;
    settings.check_exposure(&config)?;
    settings.check_storage()?;
    let limits = fit_limits(
        Limits::new(settings.http.max_streams(), settings.http.max_persistent()),
        listeners.len(),
        config.streams.max_inbound + config.streams.max_outbound,
    );
    // `Peers` gives fuller answers.
    config.node.answer_diagnostics = false;
    if let Some(warning) = key_file.as_ref().and_then(KeyFile::warning) {
        print_diagnostic("warning", &warning);
    }
    let key_file = key_file.map(Arc::new);
    let warnings = config.warnings();
    let interval = config.node.interval;
    let store_file = settings.store_file()?;
    let has_store = store_file.is_some();
    let is_store_new = store_file.as_ref().is_some_and(|file| !file.exists());
    let unused = store_file.as_deref().map(UnusedStores::beside);
    let unused = unused.unwrap_or_default();
    settings.check_store_name(&unused)?;
    if has_store {
        systemd::extend_start_timeout();
    }
    let opened = settings.store()?;
    if is_store_new && let Some(warning) = unused.warning() {
        print_diagnostic("warning", &warning);
    }

    let (handle, mut events) = match opened {
        Some(opened) => restore(config.clone(), opened)
            .map_err(|error| store::explain(error, store_file.as_deref()))?,
        None => spawn(config.clone())?,
    };
    // From this first read on, the node accepts messages and queries, which wait for the main loop.
    let first_event = events.try_next().ok();
    shutdown.set_node(handle.clone());
    if let Some(file) = &store_file
        && handle.read(Node::has_reset_store)
    {
        store::remove_files_beside(file)?;
    }
    let roster = settings.roster()?;
    for warning in warnings {
        print_diagnostic("warning", &warning.to_string());
    }
    if let Some(old) = handle.read(Node::moved_from) {
        let warning = format!(
            "the store was last used at {old} and may be a copy, so this agent does not contact its members: to rejoin them, run gossip join ADDRESS, and add --seed"
        );
        print_diagnostic("warning", &warning);
    }
    let event_log = EventLog::start(settings.format(), &config.name).map_err(cannot_spawn)?;
    let diagnosis = Arc::new(Diagnosis::new(handle.clone(), &config));
    if let (Some(roster), Some(file)) = (&roster, &store_file) {
        (diagnosis.cut_off).restore(roster, store::contact_file(file), is_store_new);
    }
    let services = Services {
        peers: Arc::new(
            Peers::new(handle.clone(), key_file.clone(), roster)
                .with_unused_stores(unused)
                .configured(&config.node, Arc::clone(&diagnosis)),
        ),
        diagnosis,
        journal: Arc::new(Journal::new()),
        reload: Arc::new(Reload::new(
            options.flags,
            settings,
            handle.clone(),
            key_file.clone(),
            token,
            socket_path,
        )),
    };
    let watches = options
        .watched
        .into_iter()
        .map(|key| Command::Watch { key });
    services.reload.handlers().start(Context {
        handle: handle.clone(),
        cut_off: Arc::clone(&services.diagnosis.cut_off),
        shown_prefixes: options.prefixes.clone(),
    });
    let watches_map = (!options.prefixes.is_empty()).then_some(Command::WatchMap {
        prefixes: options.prefixes,
    });
    for command in watches.chain(watches_map) {
        handle.command(command)?;
    }
    let event_loop = EventLoop::new(handle.clone(), &config, services.clone(), event_log.clone());
    // Dropped last, so that connected clients receive the node's final events.
    let server = Control::new(
        handle.clone(),
        Arc::clone(&services.peers),
        Arc::clone(&services.journal),
        Arc::clone(&services.diagnosis),
        config,
    )
    .reloading(Arc::clone(&services.reload))
    .with_store_file(store_file.clone())
    .serve(listeners, limits)
    .map_err(cannot_spawn)?;
    watch_keys(handle.clone(), Arc::clone(&services.peers))?;
    watch_state_directory(&services)?;
    if options.stdin {
        let handle = handle.clone();
        detach("stdin", move || {
            lines::run_stdin_commands(&handle, &event_log)
        })?;
    }
    signals.serve(
        handle.clone(),
        Arc::clone(&services.reload),
        Arc::clone(server.control()),
    )?;
    systemd::spawn_notifier(handle.clone(), interval);
    let forget = {
        let control = Arc::clone(server.control());
        let services = services.clone();
        let store_file = store_file.clone();
        move || match store_file {
            Some(file) if control.will_remove_store() => {
                close_saved_files(&services);
                store::remove(&file)
            }
            Some(file) if control.is_asked_to_forget() && file.exists() => {
                print_diagnostic("warning", store::KEPT_WARNING);
                Ok(())
            }
            _ => Ok(()),
        }
    };
    Arc::clone(shutdown).exit_after_node(handle.clone(), forget.clone())?;
    let outcome = event_loop.run(first_event, events);
    services.reload.handlers().finish(SHUTDOWN_GRACE);
    // If the node has stopped on its own, `outcome` has the advice that suits the agent.
    if let Err(error) = handle.join()
        && handle.read(|node| node.name_taken_by().is_none() && node.outdated_cluster().is_none())
    {
        let message = format!("the transport failed: {error}; restart the agent");
        return Err(Failure::Runtime(message));
    }
    close_saved_files(&services);
    forget()?;
    let mut errors = Vec::from_iter(server.control().close_error());
    if let Some(HandOver::Incomplete(unconfirmed)) = handle.read(Node::hand_over) {
        let hint = match has_store && errors.is_empty() {
            true => "; the map stays in the state directory, so a restart can still replicate it",
            false => "",
        };
        errors.push(format!("{unconfirmed}{hint}"));
    }
    if !errors.is_empty() {
        return Err(Failure::Runtime(errors.join("; ")));
    }
    outcome
}

/// Starts the threads that access the state directory, apart from the store's.
fn watch_state_directory(services: &Services) -> Result<(), Failure> {
    let peers = &services.peers;
    if !peers.unused_stores().is_empty() {
        let peers = Arc::clone(peers);
        watch("stores", move || peers.refresh_unused_stores())?;
    }
    if peers.roster().is_none() {
        return Ok(());
    }
    let peers = Arc::clone(peers);
    detach("roster", move || {
        if let Some(roster) = peers.roster() {
            roster.file.keep_saved();
        }
    })?;
    let cut_off = Arc::clone(&services.diagnosis.cut_off);
    detach("contact", move || {
        if let Some(file) = cut_off.file() {
            file.keep_saved();
        }
    })
}

fn close_saved_files(services: &Services) {
    let cut_off = &services.diagnosis.cut_off;
    cut_off.tick();
    let roster = services.peers.roster().map(|roster| &roster.file);
    for file in [roster, cut_off.file()].into_iter().flatten() {
        file.close();
    }
}

fn watch_keys(handle: Handle, peers: Arc<Peers>) -> Result<(), Failure> {
    if peers.key_file().is_none() {
        return Ok(());
    }
    watch("keys", move || {
        let complaint = peers.key_file().and_then(|file| file.refresh(&handle));
        if let Some(complaint) = complaint {
            print_diagnostic("warning", &complaint);
        }
    })
}

/// Starts a thread that polls a file, so that a slow file system cannot stall the event loop.
fn watch(name: &'static str, poll: impl Fn() + Send + 'static) -> Result<(), Failure> {
    detach(name, move || {
        loop {
            thread::sleep(CHECK_INTERVAL);
            poll();
        }
    })
}
