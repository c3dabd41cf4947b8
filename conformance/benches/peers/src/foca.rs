//! The adapter for foca. Identities are renewable, so a node that was wrongly declared dead rejoins
//! immediately.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use foca::{
    AccumulatingRuntime, BroadcastHandler, Config, Identity, Invalidates, PostcardCodec, Timer,
};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use crate::peer::{Peer, Transmit, seeds};

type DecodeError = postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>;

/// A foca node.
pub struct Foca {
    foca: foca::Foca<Id, PostcardCodec, ChaCha8Rng, Values>,
    runtime: AccumulatingRuntime<Id>,
    timers: BinaryHeap<Reverse<(Duration, Timer<Id>)>>,
    values: Values,
    own: SocketAddr,
    version: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Id {
    address: SocketAddr,
    renewed: u32,
}

impl Identity for Id {
    type Addr = SocketAddr;

    fn renew(&self) -> Option<Self> {
        Some(Self {
            renewed: self.renewed + 1,
            ..self.clone()
        })
    }

    fn addr(&self) -> SocketAddr {
        self.address
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self.renewed > other.renewed
    }
}

/// The latest value of each writer.
#[derive(Clone, Default)]
struct Values(Rc<RefCell<BTreeMap<SocketAddr, Written>>>);

#[derive(Serialize, Deserialize)]
struct Written {
    writer: SocketAddr,
    version: u32,
    value: String,
}

/// The key of a broadcast: its writer and its version.
struct BroadcastKey(SocketAddr, u32);

impl Invalidates for BroadcastKey {
    fn invalidates(&self, other: &Self) -> bool {
        self.0 == other.0 && self.1 > other.1
    }
}

impl BroadcastHandler<Id> for Values {
    type Key = BroadcastKey;
    type Error = DecodeError;

    fn receive_item(
        &mut self,
        data: &[u8],
        _: Option<&Id>,
    ) -> Result<Option<BroadcastKey>, DecodeError> {
        let written: Written = postcard::from_bytes(data)?;
        let key = BroadcastKey(written.writer, written.version);
        let mut values = self.0.borrow_mut();
        let known = values.get(&written.writer);
        if known.is_some_and(|known| known.version >= written.version) {
            return Ok(None);
        }
        values.insert(written.writer, written);
        Ok(Some(key))
    }
}

impl Foca {
    /// Collects the timers that foca has requested, and discards its notifications.
    fn finish(&mut self, now: Duration, result: Result<(), foca::Error>) {
        // foca documents these two errors as misuse of its API. Other errors are ignored, as in its
        // example.
        if let Err(error @ (foca::Error::NotConnected | foca::Error::IncompleteProbeCycle)) = result
        {
            panic!("foca is driven wrongly: {error}");
        }
        while let Some((after, timer)) = self.runtime.to_schedule() {
            self.timers.push(Reverse((now + after, timer)));
        }
        while self.runtime.to_notify().is_some() {}
    }
}

impl Peer for Foca {
    const LIBRARY: &str = "foca";
    const SETUP: &str = "foca 2.0: `Config::new_lan` for this number of nodes. It has no state of its own, so a write is a \
                         broadcast.";
    type Datagram = Bytes;

    fn start(now: Duration, own: SocketAddr, seed: [u8; 32], nodes: usize) -> Self {
        let size = u32::try_from(nodes).ok().and_then(NonZeroU32::new);
        let config = Config::new_lan(size.expect("the cluster has a node"));
        let id = |address| Id {
            address,
            renewed: 0,
        };
        let rng = ChaCha8Rng::from_seed(seed);
        let values = Values::default();
        let mut peer = Self {
            foca: foca::Foca::with_custom_broadcast(
                id(own),
                config,
                rng,
                PostcardCodec,
                values.clone(),
            ),
            runtime: AccumulatingRuntime::new(),
            timers: BinaryHeap::new(),
            values,
            own,
            version: 0,
        };
        for seed in seeds(own) {
            let result = peer.foca.announce(id(seed), &mut peer.runtime);
            peer.finish(now, result);
        }
        peer
    }

    fn handle_datagram(&mut self, now: Duration, _: SocketAddr, datagram: Bytes) {
        let result = self.foca.handle_data(&datagram, &mut self.runtime);
        self.finish(now, result);
    }

    fn handle_timeout(&mut self, now: Duration) {
        while self.poll_timeout().is_some_and(|at| at <= now) {
            let Some(Reverse((_, timer))) = self.timers.pop() else {
                return;
            };
            let result = self.foca.handle_timer(timer, &mut self.runtime);
            self.finish(now, result);
        }
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.timers.peek().map(|Reverse((at, _))| *at)
    }

    fn poll_transmit(&mut self, _: Duration) -> Option<Transmit<Bytes>> {
        let (to, datagram) = self.runtime.to_send()?;
        Some(Transmit {
            to: to.address,
            length: datagram.len(),
            datagram,
        })
    }

    fn live(&self) -> Vec<SocketAddr> {
        self.foca
            .iter_members()
            .map(|member| member.id().address)
            .collect()
    }

    fn write(&mut self, _: Duration, value: &str) {
        self.version += 1;
        let written = Written {
            writer: self.own,
            version: self.version,
            value: value.into(),
        };
        let data = postcard::to_vec(&written).expect("all of it can be serialized");
        self.foca
            .add_broadcast(&data)
            .expect("the broadcast is short");
    }

    fn read(&self, writer: SocketAddr) -> Option<String> {
        let values = self.values.0.borrow();
        values.get(&writer).map(|written| written.value.clone())
    }
}
