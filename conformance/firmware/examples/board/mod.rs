//! The board on which `./footprint` measures each library. Its inputs and outputs are opaque to the
//! optimiser, so no protocol code is removed as unreachable. The images are linked but never run.

use core::hint::black_box;
use core::net::{Ipv4Addr, SocketAddr};
use core::time::Duration;

use embedded_alloc::LlffHeap;

#[global_allocator]
static HEAP: LlffHeap = LlffHeap::empty();

#[panic_handler]
fn halt(_: &core::panic::PanicInfo<'_>) -> ! {
    loop {
        cortex_m::asm::wfi();
    }
}

/// What a device knows when it starts.
pub struct Boot {
    pub address: SocketAddr,
    pub seed: SocketAddr,
    pub entropy: [u8; 32],
}

/// The reason for a wake-up.
#[expect(dead_code, reason = "only real hardware would produce all of them")]
pub enum Wake {
    Datagram(SocketAddr, &'static [u8]),
    Alarm,
    Shutdown,
}

pub fn boot() -> Boot {
    // The optimiser must not conclude that the heap is empty.
    black_box(&HEAP);
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    black_box(Boot {
        address,
        seed: address,
        entropy: [0; 32],
    })
}

pub fn clock() -> Duration {
    black_box(Duration::ZERO)
}

pub fn sleep_until<T>(deadline: T) -> Wake {
    consume(&deadline);
    black_box(Wake::Alarm)
}

/// Takes the place of the network driver and the application.
pub fn consume<T>(output: &T) {
    black_box(output);
}
