//! The WebAssembly exports that the playground page calls. Each module instance is one cluster.
//!
//! Only numbers cross the boundary. A function that returns a table returns a pointer to its first
//! number, and [`length`] returns their count. The table is valid until the next call.
#![expect(unsafe_code, reason = "exported functions need unmangled names")]

mod cluster;

use std::cell::RefCell;

use cluster::{Cluster, Way};
use conformance::sim::Time;

#[derive(Default)]
struct Page {
    cluster: Option<Cluster>,
    table: Vec<f64>,
}

thread_local! {
    static PAGE: RefCell<Page> = RefCell::default();
}

fn change(change: impl FnOnce(&mut Cluster)) {
    PAGE.with_borrow_mut(|page| page.cluster.as_mut().map(change));
}

fn answer(read: impl FnOnce(&mut Cluster) -> Vec<f64>) -> *const f64 {
    PAGE.with_borrow_mut(|page| {
        page.table = page.cluster.as_mut().map(read).unwrap_or_default();
        page.table.as_ptr()
    })
}

/// The count of numbers in the last returned table.
#[unsafe(no_mangle)]
pub extern "C" fn length() -> usize {
    PAGE.with_borrow(|page| page.table.len())
}

/// Starts a new cluster, replacing any earlier one. `way` selects push (0), pull (1), push-pull
/// (2), or push-pull with eager push (3).
#[unsafe(no_mangle)]
pub extern "C" fn begin(seed: u32, nodes: u32, way: u32) {
    let way = match way {
        0 => Way::Push,
        1 => Way::Pull,
        2 => Way::PushPull,
        _ => Way::Eager,
    };
    PAGE.with_borrow_mut(|page| page.cluster = Some(Cluster::new(seed, nodes, way)));
}

/// Advances virtual time to `until_ms` milliseconds after the start.
#[unsafe(no_mangle)]
pub extern "C" fn run(until_ms: u32) {
    let until = Time::from_nanos(u64::from(until_ms) * 1_000_000);
    change(|cluster| cluster.run(until));
}

/// Starts a process, or resumes a paused one.
#[unsafe(no_mangle)]
pub extern "C" fn start(host: u32) {
    change(|cluster| cluster.start(host));
}

/// Pauses a process.
#[unsafe(no_mangle)]
pub extern "C" fn pause(host: u32) {
    change(|cluster| cluster.pause(host));
}

/// Crashes a process.
#[unsafe(no_mangle)]
pub extern "C" fn kill(host: u32) {
    change(|cluster| cluster.kill(host));
}

/// Writes a value from 1 to 255 on a node. 0 deletes the value.
#[unsafe(no_mangle)]
pub extern "C" fn write(host: u32, value: u32) {
    let value = u8::try_from(value).ok().filter(|value| *value > 0);
    change(|cluster| cluster.write(host, value));
}

/// Partitions the `count` hosts starting at `first` from the others. A count of 0 heals the
/// partition.
#[unsafe(no_mangle)]
pub extern "C" fn split(first: u32, count: u32) {
    change(|cluster| cluster.split(first, count));
}

/// Loses this share of all datagrams, from 0 to 1.
#[unsafe(no_mangle)]
pub extern "C" fn lose(share: f64) {
    change(|cluster| cluster.lose(share));
}

/// Drops all datagrams to one host. An invalid host number removes the fault.
#[unsafe(no_mangle)]
pub extern "C" fn deafen(host: u32) {
    change(|cluster| cluster.deafen(host));
}

/// The datagrams sent since the last call: see [`Cluster::take_sent`].
#[unsafe(no_mangle)]
pub extern "C" fn sent() -> *const f64 {
    answer(Cluster::take_sent)
}

/// The state of each host: see [`Cluster::hosts`].
#[unsafe(no_mangle)]
pub extern "C" fn hosts() -> *const f64 {
    answer(|cluster| cluster.hosts())
}

/// Each host's view of one host: see [`Cluster::opinions`].
#[unsafe(no_mangle)]
pub extern "C" fn opinions(about: u32) -> *const f64 {
    answer(|cluster| cluster.opinions(about))
}
