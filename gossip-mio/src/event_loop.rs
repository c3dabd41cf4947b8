//! The node's thread: a mio poller that runs an [`EventLoop`].

use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};
use std::task::{Context, Wake, Waker};
use std::thread;
use std::time::Duration;

use gossip_net::{Builder, EventLoop, Handle, Next, SpawnError};
use mio::{Events, Poll};

use crate::reactor::{MioReactor, WAKER};

/// The readiness events read per turn. The rest are read in the next one.
const MAX_EVENTS_PER_TURN: usize = 128;

/// Starts the thread, which runs until the node has left, is stopped or loses its transport.
pub(crate) fn spawn(builder: Builder) -> Result<(Handle, gossip_net::Events), SpawnError> {
    let poller = Poller::new().map_err(SpawnError::System)?;
    let (handle, events, mut event_loop) = builder.reactor(poller.reactor.clone()).start()?;
    let run = move || {
        // The store is saved even after a panic in this library or in a custom transport.
        let outcome = catch_unwind(AssertUnwindSafe(|| poller.run(&mut event_loop)))
            .unwrap_or_else(|_| Err(io::Error::other("the node's thread panicked")));
        event_loop.finish(outcome);
    };
    let thread = thread::Builder::new().name("gossip".to_owned());
    thread.spawn(run).map_err(SpawnError::System)?;
    Ok((handle, events))
}

struct Poller {
    poll: Poll,
    reactor: MioReactor,
    alarm: Arc<Alarm>,
}

impl Poller {
    fn new() -> io::Result<Self> {
        let poll = Poll::new()?;
        let alarm = Alarm {
            state: AtomicU8::new(Alarm::AWAKE),
            poll_waker: mio::Waker::new(poll.registry(), WAKER)?,
        };
        Ok(Self {
            reactor: MioReactor::new(poll.registry().try_clone()?),
            alarm: Arc::new(alarm),
            poll,
        })
    }

    fn run(mut self, event_loop: &mut EventLoop) -> io::Result<()> {
        let mut events = Events::with_capacity(MAX_EVENTS_PER_TURN);
        let waker = Waker::from(Arc::clone(&self.alarm));
        while let Next::Wait(mut timeout) = event_loop.turn(&mut Context::from_waker(&waker))? {
            if timeout != Some(Duration::ZERO) && !self.alarm.try_sleep() {
                timeout = Some(Duration::ZERO);
            }
            let mut result = self.poll.poll(&mut events, timeout);
            // After a suspension, the turn must see what has arrived before it runs the timers.
            while result
                .as_ref()
                .is_err_and(|error| error.kind() == ErrorKind::Interrupted)
            {
                result = self.poll.poll(&mut events, Some(Duration::ZERO));
            }
            self.alarm.reset();
            result?;
            events.iter().for_each(|event| self.reactor.dispatch(event));
            // The turn that follows serves every wake-up so far.
            self.alarm.reset();
        }
        Ok(())
    }
}

/// The loop's waker. It makes a system call only if the loop is asleep.
struct Alarm {
    state: AtomicU8,
    poll_waker: mio::Waker,
}

impl Alarm {
    const AWAKE: u8 = 0;
    const WOKEN: u8 = 1;
    const ASLEEP: u8 = 2;

    /// Announces that the loop is going to sleep. Fails if it has been woken since the last reset.
    fn try_sleep(&self) -> bool {
        let state = &self.state;
        let change = state.compare_exchange(Self::AWAKE, Self::ASLEEP, SeqCst, SeqCst);
        change.is_ok()
    }

    fn reset(&self) {
        // A swap also makes the writes before an earlier wake-up visible.
        self.state.swap(Self::AWAKE, SeqCst);
    }
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(Self::WOKEN, SeqCst) == Self::ASLEEP {
            // This fails only if the loop has exited.
            let _ = self.poll_waker.wake();
        }
    }
}
