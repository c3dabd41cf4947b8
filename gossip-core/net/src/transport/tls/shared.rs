//! The state that a node's sessions, its handles and the file watcher share.

use std::net::{IpAddr, SocketAddr};
use std::panic::RefUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use std::{thread, time};

use gossip_core::Instant;
use gossip_core::logging::{Logger, escape, log_limited};
use rustls::pki_types::UnixTime;
use rustls::time_provider::{DefaultTimeProvider, TimeProvider};

use super::credentials::{Credentials, Snapshot};
use super::verifier::Role;
use crate::config::tls::{TlsCause, TlsError, TlsFiles, TlsStatus};
use crate::logging::queued_logger;

/// How long changed files must stay the same before the watcher loads them. A bundle that is cut
/// between two certificates is valid, so only its stability shows that it is complete.
const SETTLE_TIME: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Shared {
    files: TlsFiles,
    clock: Arc<dyn TimeProvider>,
    started: time::Instant,
    /// The address that peers dial, once the transport is bound. Never held during file I/O.
    advertised: Mutex<Option<IpAddr>>,
    /// Incremented after the credentials change, so that sessions notice without a lock.
    version: AtomicU64,
    /// Never held during file I/O, because the event loop takes it.
    state: Mutex<State>,
    /// Held during a reload, so that older contents cannot replace newer ones.
    reloading: Mutex<()>,
    /// Ends the watcher when dropped.
    _stop: Sender<()>,
}

/// Keeps the adapters' handles unwind safe. The clock is only read, and the rest is behind locks.
impl RefUnwindSafe for Shared {}

#[derive(Debug)]
struct State {
    credentials: Arc<Credentials>,
    status: TlsStatus,
    logger: Logger,
}

impl Shared {
    pub(super) fn start(files: &TlsFiles, node: &str) -> Result<Arc<Self>, TlsError> {
        Self::with_clock(files, node, Arc::new(DefaultTimeProvider))
    }

    pub(super) fn with_clock(
        files: &TlsFiles,
        node: &str,
        clock: Arc<dyn TimeProvider>,
    ) -> Result<Arc<Self>, TlsError> {
        let credentials = Credentials::new(files, &Snapshot::read(files)?, &clock)?;
        let (stop, stopped) = mpsc::channel();
        let shared = Arc::new(Self {
            files: files.clone(),
            clock,
            started: time::Instant::now(),
            advertised: Mutex::new(None),
            version: AtomicU64::new(0),
            state: Mutex::new(State {
                credentials: Arc::new(credentials),
                status: TlsStatus::default(),
                logger: queued_logger(node),
            }),
            reloading: Mutex::new(()),
            _stop: stop,
        });
        if !files.check_every.is_zero() {
            let (weak, period) = (Arc::downgrade(&shared), files.check_every);
            let builder = thread::Builder::new().name("gossip-tls".to_owned());
            let spawned = builder.spawn(move || watch(&weak, &stopped, period));
            spawned.map_err(|error| TlsError::System(error.to_string()))?;
        }
        Ok(shared)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn credentials(&self) -> Arc<Credentials> {
        self.state().credentials.clone()
    }

    pub(super) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    pub(super) fn now(&self) -> UnixTime {
        let now = self.clock.current_time();
        now.unwrap_or(UnixTime::since_unix_epoch(Duration::ZERO))
    }

    pub(super) fn status(&self) -> TlsStatus {
        let state = self.state();
        let mut status = state.status.clone();
        status.valid_from = wall(state.credentials.valid_from);
        status.expires = wall(state.credentials.expires);
        status
    }

    pub(super) fn covers(&self, ip: IpAddr) -> bool {
        self.credentials().check_address(&self.files, ip).is_ok()
    }

    pub(super) fn set_advertised(&self, ip: IpAddr) -> Result<(), TlsError> {
        *self
            .advertised
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(ip);
        self.credentials().check_address(&self.files, ip)
    }

    fn load(&self, snapshot: &Snapshot) -> Result<Credentials, TlsError> {
        let credentials = Credentials::new(&self.files, snapshot, &self.clock)?;
        let advertised = *self
            .advertised
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(ip) = advertised {
            credentials.check_address(&self.files, ip)?;
        }
        Ok(credentials)
    }

    pub(super) fn reload(&self) -> Result<bool, TlsError> {
        let _guard = self.reloading.lock();
        self.apply(Snapshot::read(&self.files))
    }

    /// Reloads if the files are as the previous check saw them, or as they are in use. Otherwise
    /// they may still be changing: remembers them in `seen` and returns false.
    pub(super) fn reload_if_settled(&self, seen: &mut Option<u64>) -> bool {
        let _guard = self.reloading.lock();
        let snapshot = Snapshot::read(&self.files);
        let current = snapshot.as_ref().ok().map(Snapshot::fingerprint);
        let previous = std::mem::replace(seen, current);
        let is_settled = current == previous || current == Some(self.credentials().fingerprint);
        if is_settled {
            // The status and the log report an error.
            let _ = self.apply(snapshot);
        }
        is_settled
    }

    fn apply(&self, snapshot: Result<Snapshot, TlsError>) -> Result<bool, TlsError> {
        let in_use = self.credentials().fingerprint;
        let loaded = snapshot.and_then(|snapshot| {
            let load = || self.load(&snapshot);
            (snapshot.fingerprint() != in_use).then(load).transpose()
        });
        let now = Instant::from_origin(self.started.elapsed());
        let state = &mut *self.state();
        let error = loaded.as_ref().err().cloned();
        if let Some(error) = &error
            && state.status.reload_error.as_ref() != Some(error)
        {
            log_limited!(warn, state.logger, now, "tls", "kept the previous TLS files" as reported,
                error = %escape(&error.to_string()));
        }
        state.status.reload_error = error;
        let Some(credentials) = loaded? else {
            return Ok(false);
        };
        log_limited!(
            info,
            state.logger,
            now,
            "tls",
            "reloaded the TLS files" as reported,
            expires = credentials.expires.as_secs()
        );
        state.credentials = Arc::new(credentials);
        state.status.reloads += 1;
        self.version.fetch_add(1, Ordering::Release);
        Ok(true)
    }

    /// Counts and logs a failed connection with a peer in `role`.
    pub(super) fn record(&self, peer: SocketAddr, role: Role, cause: TlsCause, message: &str) {
        let (at, now) = (wall(self.now()), self.started.elapsed());
        let state = &mut *self.state();
        let reason = cause.as_str();
        log_limited!(warn, state.logger, Instant::from_origin(now), "tls",
            "TLS connection failed" per reason, peer = %peer, reason = reason, error = message);
        let (is_inbound, message) = (role == Role::Client, message.to_owned());
        state.status.record(at, peer, is_inbound, cause, message);
    }
}

fn watch(shared: &Weak<Shared>, stopped: &Receiver<()>, period: Duration) {
    let (mut wait, mut seen) = (period, Some(0));
    while stopped.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
        let Some(shared) = shared.upgrade() else {
            return;
        };
        wait = match shared.reload_if_settled(&mut seen) {
            true => period,
            false => period.min(SETTLE_TIME),
        };
    }
}

fn wall(time: UnixTime) -> gossip_core::UnixTime {
    gossip_core::UnixTime::from_millis(time.as_secs().saturating_mul(1000))
}
