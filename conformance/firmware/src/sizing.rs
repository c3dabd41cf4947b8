//! The heap that one board needs, by cluster size, limits and load. `./heap.py` runs this.
//!
//! Each cluster runs once while the input of one board is recorded. That board then runs again
//! alone, in a region of the heap that is still all zeros. The last byte that it changes there is
//! its high-water mark, which includes temporary allocations and fragmentation.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::hint::black_box;

use gossip_core::{Command, Config, Instant, Key, Value};
use gossip_smoltcp_example::simulated::{Board, Switch, address};
use gossip_smoltcp_example::small_config;

use crate::console::Part::Text;
use crate::console::{number, print_line};
use crate::{at, legal};

const REGION_BYTES: usize = 256 * 1024;
/// Longer than `broadcast_ttl`, so that the logs reach their largest size.
const SECONDS: u8 = 100;
/// The index of the measured board. Board 0 is the seed.
const MEASURED: u8 = 1;

#[derive(Clone, Copy)]
enum Load {
    Idle,
    /// Each peer offers a broadcast of 100 bytes every second.
    Broadcasts,
    /// Each peer offers eight one-byte attributes a second.
    Attributes,
    /// Like `Attributes`, while this many peers leave and are replaced, one every 5 s.
    Churn(u8),
}

/// A label, `max_state` unless the shared limits are the defaults, the load, and cluster sizes.
#[rustfmt::skip]
const CASES: &[(&str, Option<u32>, Load, &[u8])] = &[
    ("default, idle", None, Load::Idle, &[4, 8, 16, 32]),
    ("default, broadcasts", None, Load::Broadcasts, &[4, 8]),
    ("max_state 2048, broadcasts", Some(2048), Load::Broadcasts, &[4, 8, 16]),
    ("small, attributes, 4 replaced", Some(512), Load::Churn(4), &[4, 8]),
    ("small, attributes, 8 replaced", Some(512), Load::Churn(8), &[8]),
    ("small, attributes, 12 replaced", Some(512), Load::Churn(12), &[4]),
    ("small, attributes", Some(512), Load::Attributes, &[4, 8, 16]),
    ("small, broadcasts", Some(512), Load::Broadcasts, &[4, 8, 16, 32]),
    ("small, idle", Some(512), Load::Idle, &[4, 8, 16, 32]),
];

/// The time and the waiting frames of each poll.
type Trace = Vec<(Instant, VecDeque<Vec<u8>>)>;

/// Prints the address and length of each case's region, its cluster size and its label.
pub(crate) fn run() {
    let reserve = || black_box(Vec::<u8>::with_capacity(REGION_BYTES));
    let count = CASES.iter().map(|(.., sizes)| sizes.len()).sum();
    let mut regions: Vec<_> = (0..count).map(|_| reserve()).collect();
    for &(label, max_state, load, sizes) in CASES {
        for &size in sizes {
            let config = config(size, max_state);
            let (trace, table_hash) = record(&config, size, load);
            // The allocator takes the first fit, and a freed region is the first hole.
            let region = legal(regions.pop().ok_or(()));
            let start = region.as_ptr().addr();
            drop(region);
            assert!(replay(&config, trace) == table_hash);
            assert!(reserve().leak().as_ptr().addr() == start);
            let [start, length, size] = [start, REGION_BYTES, size.into()].map(number);
            let gap = Text(" ");
            print_line(&[start, gap, length, gap, size, gap, Text(label)]);
        }
    }
}

fn config(size: u8, max_state: Option<u32>) -> Config {
    let mut config = small_config();
    config.seeds.push(address(1));
    if let Some(max_state) = max_state {
        config.max_members = size.into();
        config.max_state = max_state;
    } else {
        let default = Config::lan();
        config.max_members = default.max_members;
        config.max_state = default.max_state;
        config.max_datagram = default.max_datagram;
        config.neighbours = default.neighbours;
    }
    config
}

fn board(now: Instant, index: u8, config: &Config) -> Board {
    legal(Board::new(now, index + 1, config.clone()).ok_or(()))
}

/// Runs a cluster. Returns the measured board's input and the final hash of its member table.
fn record(config: &Config, size: u8, load: Load) -> (Trace, u128) {
    let mut boards: Vec<_> = (0..size).map(|index| board(at(0), index, config)).collect();
    let (mut switch, mut trace) = (Switch::with_loss(2), Trace::new());
    let measured = usize::from(MEASURED);
    for second in 1..=SECONDS {
        let now = at(second.into());
        switch.run_until(now, &mut boards, |now, index, board| {
            if index == measured {
                trace.push((now, board.stack.device.incoming.clone()));
            }
        });
        for (index, peer) in boards.iter_mut().enumerate() {
            if index != measured && peer.due.is_some() {
                offer(now, peer, load, second);
            }
        }
        if let Load::Churn(count) = load
            && (20..20 + 5 * count).contains(&second)
        {
            let peer = &mut boards[usize::from(2 + second / 5 % (size - 2))];
            match second % 5 {
                0 => legal(peer.driver.node.handle_command(now, Command::Leave)),
                4 => *peer = board(now, size + second, config),
                _ => {}
            }
        }
    }
    let node = &boards[measured].driver.node;
    assert!(node.metrics().live == u64::from(size));
    (trace, node.table_hash())
}

/// Offers one second's load. A node refuses what exceeds `max_state`.
fn offer(now: Instant, peer: &mut Board, load: Load, second: u8) {
    peer.due = Some(now);
    let mut submit = |command| _ = peer.driver.node.handle_command(now, command);
    match load {
        Load::Idle => {}
        Load::Broadcasts => submit(Command::Broadcast {
            name: legal(Key::new("reading")),
            payload: legal(Value::new([second; 100].as_slice())),
        }),
        Load::Attributes | Load::Churn(_) => {
            for letter in b'a'..=b'h' {
                let key = legal(Key::new(legal(str::from_utf8(&[
                    b'a' + second % 26,
                    letter,
                ]))));
                let value = legal(Value::new("1"));
                submit(Command::Set { key, value });
            }
        }
    }
}

fn replay(config: &Config, trace: Trace) -> u128 {
    let mut board = board(at(0), MEASURED, config);
    for (now, frames) in trace {
        board.stack.device.incoming = frames;
        board.poll(now);
        board.stack.device.outgoing.clear();
    }
    board.driver.node.table_hash()
}
