//! Runs the adapter suite against the non-blocking interface, under three async runtimes.

use std::sync::LazyLock;
use std::time::Duration;

use conformance::suite::{self, Adapter, GetCalls, NoEvent, PollEvent, SetSeeds, Spec, StartError};
use futures_lite::{FutureExt, StreamExt};
use gossip_mio::gossip_core::Event;
use gossip_mio::nonblocking;
use gossip_mio::nonblocking::Handle;

static TOKIO: LazyLock<tokio::runtime::Runtime> =
    LazyLock::new(|| tokio::runtime::Runtime::new().expect("the runtime starts"));

#[derive(Clone, Copy)]
enum Runtime {
    Tokio,
    Smol,
    AsyncStd,
}

impl Runtime {
    fn block_on<T>(self, future: impl Future<Output = T>) -> T {
        match self {
            Self::Tokio => TOKIO.block_on(future),
            Self::Smol => smol::block_on(future),
            Self::AsyncStd => async_std::task::block_on(future),
        }
    }

    async fn sleep(self, time: Duration) {
        match self {
            Self::Tokio => tokio::time::sleep(time).await,
            Self::Smol => drop(smol::Timer::after(time).await),
            Self::AsyncStd => async_std::task::sleep(time).await,
        }
    }
}

struct Events(Runtime, nonblocking::Events);

impl Adapter for Runtime {
    type Handle = Handle;
    type Events = Events;

    fn start(&self, spec: Spec) -> Result<(Handle, Events), StartError> {
        let mut config = nonblocking::Config::new(spec.name, spec.bind);
        config.node = spec.config;
        let (handle, events) = self.block_on(nonblocking::spawn(config))?;
        Ok((handle, Events(*self, events)))
    }

    fn reports_refusals(&self) -> bool {
        true
    }

    fn calls(&self) -> Option<GetCalls<Handle>> {
        Some(|handle| handle)
    }

    fn seed_setter(&self) -> Option<SetSeeds<Handle>> {
        Some(|handle, seeds| Ok(handle.set_seeds(seeds)?))
    }

    fn event_poller(&self) -> Option<PollEvent<Events>> {
        Some(|events, cx| events.1.poll_next(cx))
    }
}

impl suite::Events for Events {
    fn next(&mut self, max_wait: Duration) -> Result<Event, NoEvent> {
        let Self(runtime, events) = self;
        let next = async { StreamExt::next(events).await.ok_or(NoEvent::Ended) };
        let late = async {
            runtime.sleep(max_wait).await;
            Err(NoEvent::Yet)
        };
        runtime.block_on(next.or(late))
    }
}

fn main() {
    suite::run_each([
        ("tokio::", || Runtime::Tokio),
        ("smol::", || Runtime::Smol),
        ("async_std::", || Runtime::AsyncStd),
    ]);
}
