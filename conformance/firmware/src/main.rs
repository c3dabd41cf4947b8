//! A three-node cluster on smoltcp in 64 KB of RAM on a bare-metal Cortex-M3, with simulated time
//! and a lossy simulated Ethernet. `./check` builds it, runs it in QEMU and prints its sizes.
#![no_std]
#![no_main]

extern crate alloc;

mod console;
mod sizing;

use core::time::Duration;

use console::Part::Text;
use console::{number, print_line};
use cortex_m_rt::entry;
use cortex_m_semihosting::debug;
use embedded_alloc::LlffHeap as Heap;
use gossip_core::{Command, Instant, Key, Value};
use gossip_smoltcp_example::simulated::{Board, Switch, address};
use gossip_smoltcp_example::small_config;

#[global_allocator]
static HEAP: Heap = Heap::empty();

/// The heap size in bytes. Exhausting it panics, with exit code 1.
const HEAP_SIZE: usize = if IS_SIZING { 16_000 } else { 36 } * 1024;
/// A constant instead of `#[cfg]`, so that every build checks both programs.
const IS_SIZING: bool = cfg!(feature = "sizing");

#[entry]
fn main() -> ! {
    #[expect(unsafe_code, reason = "called once, before anything is allocated")]
    unsafe {
        embedded_alloc::init!(HEAP, HEAP_SIZE);
    }
    if IS_SIZING {
        sizing::run();
        debug::exit(debug::EXIT_SUCCESS);
    } else {
        run_cluster();
    }
    loop {
        cortex_m::asm::wfi();
    }
}

fn run_cluster() {
    let mut boards = [board(1), board(2), board(3)];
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
    legal(boards[0].driver.node.handle_command(at(0), set));

    let mut switch = Switch::with_loss(20);
    let mut peak = 0;
    let mut met = None;
    for second in 1..=600 {
        switch.run_until(at(second), &mut boards, |_, _, _| {
            peak = HEAP.used().max(peak)
        });
        if met.is_none() && have_converged(&boards, &key) {
            met = Some(second);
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
        number(switch.sent),
        Text(" frames, "),
        number(switch.lost),
        Text(" of them lost"),
    ]);
    if let Some(met) = met.filter(|_| have_converged(&boards, &key)) {
        print_line(&[Text("converged within "), number(met), Text(" s")]);
        debug::exit(debug::EXIT_SUCCESS);
    } else {
        print_line(&[Text("not converged")]);
        debug::exit(debug::EXIT_FAILURE);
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
fn have_converged(boards: &[Board], key: &Key) -> bool {
    boards.iter().map(|board| &board.driver.node).all(|node| {
        let has_role = |member: &gossip_core::Member<'_>| member.attribute(key) == Some(b"sensor");
        node.metrics().live == 3
            && node
                .member(boards[0].driver.node.id())
                .is_some_and(|first| has_role(&first))
    })
}

fn board(host: u8) -> Board {
    let mut config = small_config();
    config.seeds.push(address(1));
    legal(Board::new(at(0), host, config).ok_or(()))
}

/// Unwraps a result that depends only on constants. `expect` would link the formatting code.
fn legal<T, E>(result: Result<T, E>) -> T {
    let Ok(legal) = result else {
        panic!("a constant of this program is not legal")
    };
    legal
}

fn at(second: u64) -> Instant {
    Instant::from_origin(Duration::from_secs(second))
}
