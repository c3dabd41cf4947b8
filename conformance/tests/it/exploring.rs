//! Random fault schedules find the bugs of services.

use std::cell::Cell;
use std::panic::catch_unwind;
use std::rc::Rc;

use conformance::service::{Handle, Simulation, explore, fuzz};
use conformance::sim::Durability;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

#[path = "../../examples/planted_bugs/services.rs"]
mod planted;

/// Whether the clients' increments all count after the faults that `input` describes.
fn keeps_increments(input: &[u8], increment: fn(&Handle) -> bool) -> (bool, Simulation) {
    let accepted = Rc::new(Cell::new(0));
    let client = |node: Handle, _| {
        let accepted = Rc::clone(&accepted);
        async move { accepted.set(accepted.get() + i64::from(increment(&node))) }
    };
    let options = Simulation::of(4).disks(Durability::Synced);
    let cluster = fuzz(input, options, |_| async {}, client);
    assert!(cluster.is_converged(), "{input:?}");
    (total(&cluster.handle(0)) == accepted.get(), cluster)
}

fn total(node: &Handle) -> i64 {
    let value = node.map().get("total");
    value.map_or(0, |it| it.as_str().unwrap().parse().unwrap())
}

#[test]
#[ignore = "long"]
fn random_inputs_repeat_exactly_and_expose_a_lost_update() {
    let add = |node: &Handle| node.map().counter("total").increment(1).is_ok();
    let put = |node: &Handle| {
        node.map()
            .put("total", (total(node) + 1).to_string())
            .is_ok()
    };
    let mut exposed = 0;
    for seed in 0..20 {
        let mut input = vec![0; 10 * usize::from(seed)];
        ChaCha8Rng::from_seed([seed; 32]).fill_bytes(&mut input);
        let (first, second) = (keeps_increments(&input, add), keeps_increments(&input, add));
        assert!(first.0, "{input:?}");
        assert_eq!(first.1.trace_hash(), second.1.trace_hash());
        exposed += u32::from(!keeps_increments(&input, put).0);
    }
    assert!(exposed > 0);
}

#[test]
#[ignore = "long"]
fn each_planted_bug_is_found_and_its_fix_passes() {
    for case in planted::CASES {
        println!("{}", case.name);
        let run = |runs, version| explore(runs, |input| (case.test)(input, version));
        let panic = catch_unwind(|| run(1000, planted::Version::Buggy)).unwrap_err();
        let report = panic.downcast_ref::<String>().unwrap();
        assert!(report.contains(case.symptom), "{report}");
        run(20, planted::Version::Fixed);
    }
}

#[test]
fn seeds_are_chosen_by_node_number() {
    let cluster = Simulation::of(4).seeds([3]).start(|_| async {});
    let seed = cluster.handle(3).local_addr();
    for node in 0..3 {
        let seeds = cluster.handle(node).read(|node| node.seeds().to_vec());
        assert_eq!(seeds, [seed]);
    }
}
