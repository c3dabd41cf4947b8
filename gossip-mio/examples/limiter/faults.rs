//! The test of the limiter under a fault schedule, which `explore` or a fuzzer chooses.

use std::cell::RefCell;
use std::num::NonZeroU32;
use std::rc::Rc;

use conformance::service::{Handle, Service, Simulation, fuzz, note};
use conformance::sim::Durability;

use crate::service::{Limiter, Limits, Verdict};

/// Ten hits, in a window that starts days before the simulated time, and outlasts every test.
pub(crate) const LIMITS: Limits = Limits {
    hits: 10,
    window_s: NonZeroU32::new(600_000).unwrap(),
};

/// Starts the limiter in a simulated process.
pub(crate) fn start(node: Handle) -> Service<Limiter> {
    Service::new(Limiter::new(node), async |it| note_error(it.run().await))
        .on_terminate(async |it| note_error(it.shutdown().await))
}

/// Under faults, any step may fail. The timeline shows why.
fn note_error(outcome: crate::service::Result<()>) {
    if let Err(error) = outcome {
        note(error.to_string());
    }
}

/// Checks that every allowed hit is counted, that none is counted twice, and that all nodes list the
/// same users.
pub(crate) fn check(input: &[u8]) {
    let sent = Rc::new(RefCell::new(Vec::new()));
    let allowed = Rc::new(RefCell::new(Vec::new()));
    let client = |limiter: Limiter, byte: u8| {
        let (sent, allowed) = (Rc::clone(&sent), Rc::clone(&allowed));
        async move {
            let name = format!("t{}", byte / 32);
            match byte % 8 {
                0 => note_error(limiter.login(&name)),
                1 => note_error(limiter.logout(&name)),
                _ => {
                    sent.borrow_mut().push(name.clone());
                    let verdict = limiter.hit(&name).await;
                    note(format!("hit {name}: {verdict:?}"));
                    if verdict == Ok(Verdict::Allowed) {
                        allowed.borrow_mut().push(name);
                    }
                }
            }
        }
    };
    let start = |node: Handle| {
        note_error(Limiter::new(node.clone()).set_limits(LIMITS));
        start(node)
    };
    let options = Simulation::of(4).disks(Durability::Synced);
    let cluster = fuzz(input, options, start, client);

    for node in 0..cluster.handles().len() {
        let limiter = cluster.service(node);
        for tenant in sent.borrow().iter() {
            let used = usize::try_from(limiter.used(tenant).unwrap()).unwrap();
            assert!(used >= count(&allowed, tenant), "an allowed hit is lost");
            assert!(used <= count(&sent, tenant), "a hit is counted twice");
        }
        assert_eq!(limiter.online(), cluster.service(0).online());
    }
}

fn count(hits: &RefCell<Vec<String>>, tenant: &str) -> usize {
    hits.borrow().iter().filter(|it| *it == tenant).count()
}
