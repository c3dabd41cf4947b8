//! The adapter suite over each built-in transport.

use std::time::Duration;

use conformance::suite::{
    self, Adapter, GetCalls, NoEvent, SetSeeds, Setup, Spec, StartError, Variant,
};
use gossip_mio::gossip_core::Event;
use gossip_mio::gossip_net::Handle;

struct Mio(Setup);

struct Events(gossip_mio::Events);

impl Adapter for Mio {
    type Handle = Handle;
    type Events = Events;

    fn start(&self, spec: Spec) -> Result<(Handle, Events), StartError> {
        let mut config = gossip_mio::Config::new(spec.name, spec.bind);
        config.node = spec.config;
        self.0.apply(&mut config);
        let (handle, events) = gossip_mio::spawn(config)?;
        Ok((handle.into(), Events(events)))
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
}

impl suite::Events for Events {
    fn next(&mut self, timeout: Duration) -> Result<Event, NoEvent> {
        self.0.next_timeout(timeout).map_err(|none| match none {
            gossip_mio::NoEvent::Yet => NoEvent::Yet,
            gossip_mio::NoEvent::Ended => NoEvent::Ended,
        })
    }
}

fn main() {
    let mut variants = Variant::PLAINTEXT.to_vec();
    variants.extend(cfg!(feature = "tls").then_some(Variant::Tls));
    suite::run_variants(&variants, Mio);
}
