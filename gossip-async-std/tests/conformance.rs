//! The adapter suite over each built-in transport.

use std::time::Duration;

use async_std::future::timeout;
use async_std::task::block_on;
use conformance::suite::{
    self, Adapter, GetCalls, NoEvent, PollEvent, SetSeeds, Setup, Spec, StartError, Variant,
};
use futures_lite::StreamExt;
use gossip_async_std::Handle;
use gossip_async_std::gossip_core::Event;

struct AsyncStd(Setup);

struct Events(gossip_async_std::Events);

impl Adapter for AsyncStd {
    type Handle = Handle;
    type Events = Events;

    fn start(&self, spec: Spec) -> Result<(Handle, Events), StartError> {
        let mut config = gossip_async_std::Config::new(spec.name, spec.bind);
        config.node = spec.config;
        self.0.apply(&mut config);
        let (handle, events) = block_on(gossip_async_std::spawn(config))?;
        Ok((handle, Events(events)))
    }

    fn setup(&self) -> Option<&Setup> {
        Some(&self.0)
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
        Some(|events, cx| events.0.poll_next(cx))
    }
}

impl suite::Events for Events {
    fn next(&mut self, max_wait: Duration) -> Result<Event, NoEvent> {
        match block_on(timeout(max_wait, StreamExt::next(&mut self.0))) {
            Ok(Some(event)) => Ok(event),
            Ok(None) => Err(NoEvent::Ended),
            Err(_) => Err(NoEvent::Yet),
        }
    }
}

fn main() {
    let mut variants = Variant::PLAINTEXT.to_vec();
    variants.extend(cfg!(feature = "tls").then_some(Variant::Tls));
    suite::run_variants(&variants, AsyncStd);
}
