//! A node's clock in tokio's virtual time.

use std::time::{Instant, SystemTime};

use tokio::runtime;

use crate::Clock;

/// A clock that follows a tokio runtime, for `#[tokio::test(start_paused = true)]` and turmoil.
///
/// Pass it to [`Builder::clock`](crate::Builder::clock), and connect the nodes with a
/// [`MemoryNetwork`](crate::transport::MemoryNetwork). A paused runtime skips ahead whenever its
/// tasks are idle, so a timeout can expire before a name lookup, a store or a node on another
/// thread has responded.
///
/// It is meant for tests: its wall clock ignores later steps of the system's clock.
///
/// ```
/// # tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(async {
/// use gossip_net::tokio::{TokioClock, spawn_with};
/// use gossip_net::{Builder, Config, transport::MemoryNetwork};
///
/// let (network, address) = (MemoryNetwork::new(), "10.0.0.1:7946".parse()?);
/// let builder = Builder::new(Config::new("a", address)).transport(network.bind(address)?);
/// let (node, _) = spawn_with(builder.clock(TokioClock::current())).await?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct TokioClock {
    runtime: runtime::Handle,
    /// The moment at which the wall clock shows `wall_at_origin`.
    origin: Instant,
    wall_at_origin: SystemTime,
}

impl TokioClock {
    /// The clock of the current runtime. Its wall clock is the system's plus the time that the
    /// runtime has skipped, so nodes agree on it whenever they start.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[must_use]
    pub fn current() -> Self {
        Self {
            runtime: runtime::Handle::current(),
            origin: Instant::now(),
            wall_at_origin: SystemTime::now(),
        }
    }

    /// Like [`current`](Self::current), with a wall clock that now shows `wall`, for a run that must
    /// repeat exactly. Give each node of the runtime a clone.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[must_use]
    pub fn starting_at(wall: SystemTime) -> Self {
        Self {
            runtime: runtime::Handle::current(),
            origin: tokio::time::Instant::now().into_std(),
            wall_at_origin: wall,
        }
    }
}

impl Clock for TokioClock {
    fn now(&self) -> Instant {
        // A handle may be used on any thread, and outside its runtime tokio reads the real time.
        let _context = self.runtime.enter();
        tokio::time::Instant::now().into_std()
    }

    fn wall(&self) -> SystemTime {
        let now = self.now();
        let wall = match now.checked_duration_since(self.origin) {
            Some(ahead) => self.wall_at_origin.checked_add(ahead),
            // A paused runtime falls behind the real time while its tasks run.
            None => self
                .wall_at_origin
                .checked_sub(self.origin.duration_since(now)),
        };
        wall.unwrap_or(self.wall_at_origin)
    }
}
