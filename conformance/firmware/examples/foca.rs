//! A foca node that joins a cluster, reports events and leaves, for `./footprint`. It uses the same
//! address type, encoding and random generator as gossip.
#![no_std]
#![no_main]

extern crate alloc;

mod board;

use alloc::vec::Vec;
use core::hint::black_box;
use core::net::SocketAddr;
use core::time::Duration;

use board::Wake;
use foca::{Config, Foca, Notification, PostcardCodec, Timer};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct Peer {
    address: SocketAddr,
    generation: u32,
}

impl foca::Identity for Peer {
    type Addr = SocketAddr;

    fn addr(&self) -> SocketAddr {
        self.address
    }

    fn renew(&self) -> Option<Self> {
        Some(Self {
            generation: self.generation.checked_add(1)?,
            ..*self
        })
    }

    fn win_addr_conflict(&self, rival: &Self) -> bool {
        self.generation > rival.generation
    }
}

/// The pending timers, with the earliest last.
struct Driver(Vec<(Duration, Timer<Peer>)>);

impl foca::Runtime<Peer> for Driver {
    fn notify(&mut self, notification: Notification<'_, Peer>) {
        board::consume(&notification);
    }

    fn send_to(&mut self, to: Peer, bytes: &[u8]) {
        board::consume(&(to, bytes));
    }

    fn submit_after(&mut self, timer: Timer<Peer>, delay: Duration) {
        let due = board::clock().saturating_add(delay);
        let at = self.0.partition_point(|(other, _)| *other > due);
        self.0.insert(at, (due, timer));
    }
}

#[cortex_m_rt::entry]
fn main() -> ! {
    let boot = board::boot();
    let peer = |address| Peer {
        address,
        generation: 0,
    };
    // A constant configuration would let the optimiser remove the periodic gossip.
    let config = black_box(Config::simple());
    let rng = ChaCha8Rng::from_seed(boot.entropy);
    let mut node = Foca::new(peer(boot.address), config, rng, PostcardCodec);
    let mut driver = Driver(Vec::new());
    board::consume(&node.announce(peer(boot.seed), &mut driver));
    loop {
        let result = match board::sleep_until(driver.0.last().map(|(due, _)| *due)) {
            Wake::Datagram(_, bytes) => node.handle_data(bytes, &mut driver),
            Wake::Alarm => match driver.0.pop() {
                Some((_, timer)) => node.handle_timer(timer, &mut driver),
                None => Ok(()),
            },
            Wake::Shutdown => node.leave_cluster(&mut driver),
        };
        board::consume(&result);
    }
}
