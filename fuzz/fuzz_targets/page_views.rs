//! The example service under the faults and the views that the fuzzer chooses.
#![no_main]

#[path = "../../conformance/examples/page_views/service.rs"]
mod service;

use std::cell::Cell;
use std::rc::Rc;

use conformance::service::{Handle, Simulation, fuzz};
use conformance::sim::Durability;

const PAGES: [&str; 2] = ["home", "news"];

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let confirmed = Rc::new(Cell::new(0));
    let client = |node: Handle, byte: u8| {
        let (page, confirmed) = (PAGES[usize::from(byte % 2)], Rc::clone(&confirmed));
        async move {
            if service::view(&node, page).await.is_ok() {
                confirmed.set(confirmed.get() + 1);
            }
        }
    };
    let options = Simulation::of(4).disks(Durability::Synced);
    let cluster = fuzz(input, options, service::serve, client);

    for node in cluster.handles() {
        let counted: i64 = PAGES.iter().map(|page| service::views(&node, page)).sum();
        assert!(counted >= confirmed.get(), "a confirmed view is lost");
    }
});
