//! A three-node cluster in 64 KB of RAM on a bare-metal Cortex-M3, with simulated time and lossy
//! simulated links. `./check` builds it, runs it in QEMU and prints its sizes.
#![no_std]
#![no_main]

extern crate alloc;

mod console;
mod links;

use alloc::boxed::Box;
use core::net::{Ipv4Addr, SocketAddr};
use core::time::Duration;

use console::Part::Text;
use console::{number, print_line};
use cortex_m_rt::entry;
use cortex_m_semihosting::debug;
use embedded_alloc::LlffHeap as Heap;
use gossip_core::{Command, Config, Identity, Instant, Key, Node, UnixTime, Value};
use links::Links;

#[global_allocator]
static HEAP: Heap = Heap::empty();

/// The heap size in bytes. Exhausting it panics, with exit code 1.
const HEAP_SIZE: usize = 36 * 1024;
/// The maximum datagram size in bytes, which is the minimum that the core supports.
const MAX_DATAGRAM: usize = 512;
/// A fixed start time, 2026-01-01. A real board without a clock would get it from a peer.
const WALL: UnixTime = UnixTime::from_millis(1_767_225_600_000);

#[entry]
fn main() -> ! {
    #[expect(unsafe_code, reason = "called once, before anything is allocated")]
    unsafe {
        embedded_alloc::init!(HEAP, HEAP_SIZE);
    }
    let mut nodes: [Box<Node>; 3] = [1, 2, 3].map(|number| Box::new(node(number)));
    print_line(&[
        Text("heap: "),
        number(HEAP.used()),
        Text(" bytes for three new nodes"),
    ]);

    let key = legal(Key::new("role"));
    let value = legal(Value::new("sensor"));
    let set = Command::Set {
        key: key.clone(),
        value,
    };
    legal(nodes[0].handle_command(Instant::ORIGIN, set));

    let mut links = Links::losing_one_in(5);
    let mut peak = 0;
    let mut met = None;
    let end = Instant::from_origin(Duration::from_secs(600));
    while links.step(&mut nodes) < end {
        peak = HEAP.used().max(peak);
        if met.is_none() && have_converged(&nodes, &key) {
            met = Some(links.now());
        }
    }
    print_line(&[
        Text("heap: "),
        number(peak),
        Text(" bytes of "),
        number(HEAP_SIZE),
        Text(" at most in ten minutes"),
    ]);
    print_line(&[
        number(links.sent),
        Text(" datagrams, "),
        number(links.lost),
        Text(" of them lost"),
    ]);
    if let Some(met) = met.filter(|_| have_converged(&nodes, &key)) {
        let millis = number(met.as_nanos() / 1_000_000);
        print_line(&[Text("converged after "), millis, Text(" ms")]);
        debug::exit(debug::EXIT_SUCCESS);
    } else {
        print_line(&[Text("not converged")]);
        debug::exit(debug::EXIT_FAILURE);
    }
    loop {
        cortex_m::asm::wfi();
    }
}

/// Prints a fixed message and exits with code 1. Use a debugger for details: panic messages and
/// the formatting code that they need would use most of the free flash.
#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    print_line(&[Text("panicked")]);
    debug::exit(debug::EXIT_FAILURE);
    loop {
        cortex_m::asm::wfi();
    }
}

/// Whether every node sees all three as live, and has the first node's attribute.
fn have_converged(nodes: &[Box<Node>], key: &Key) -> bool {
    nodes.iter().all(|node| {
        let has_role = |member: &gossip_core::Member<'_>| member.attribute(key) == Some(b"sensor");
        node.metrics().live == 3
            && node
                .member(nodes[0].id())
                .is_some_and(|first| has_role(&first))
    })
}

/// Creates a node with the smallest useful limits.
fn node(number: u8) -> Node {
    let mut config = Config::lan();
    config.seeds.push(address(1));
    config.max_datagram = legal(MAX_DATAGRAM.try_into());
    config.max_members = 8;
    config.max_state = 512;
    config.neighbours = 2;
    config.window = 16;
    config.event_queue = 16;
    config.outbox = 64;
    let names = ["", "one", "two", "three"];
    let identity = legal(Identity::new(names[usize::from(number)], address(number)));
    // A real board would use a hardware RNG, or a serial number and a boot counter.
    legal(Node::new(
        config,
        identity,
        [number; 32],
        Instant::ORIGIN,
        WALL,
    ))
}

/// Unwraps a result that depends only on constants. `expect` would link the formatting code.
fn legal<T, E>(result: Result<T, E>) -> T {
    let Ok(legal) = result else {
        panic!("a constant of this program is not legal")
    };
    legal
}

fn address(number: u8) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, u16::from(number)))
}
