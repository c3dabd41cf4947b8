//! Clients that send at a fixed rate to the handler of the manual, in simulated time.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use conformance::service::Simulation;
use futures_lite::StreamExt;

/// The requests a second that the handler can answer.
pub(crate) const CAPACITY: u32 = 100;
const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = SECOND;
const CLIENTS: usize = 3;

pub(crate) struct Load {
    /// Calls a second, from all clients together.
    pub(crate) rate: u32,
    pub(crate) seconds: u32,
    /// The requests after which a call gives up.
    pub(crate) attempts: u32,
    /// The time before the handler reads its first request.
    pub(crate) stall: Duration,
}

impl Load {
    /// Returns when each call ended, and whether it was answered.
    pub(crate) fn run(self) -> Vec<(Duration, bool)> {
        let mut cluster = Simulation::of(1 + CLIENTS).start(|_| async {});
        cluster.until(60 * SECOND, Simulation::is_converged);
        let server = cluster.handle(0);
        let (id, calls) = (server.id(), Rc::new(RefCell::new(Vec::new())));
        let mut requests = server.queries("work").expect("a valid topic");
        cluster.spawn(0, async move {
            let _ = server.sleep(self.stall).await;
            while let Some(request) = requests.next().await {
                if request.deadline < server.now() + Duration::from_millis(50) {
                    continue;
                }
                let _ = server.sleep(SECOND / CAPACITY).await;
                let _ = server.answer(request.token, "ok");
            }
        });
        let pause = SECOND / self.rate;
        for (number, client) in (0..self.rate * self.seconds).zip((1..=CLIENTS).cycle()) {
            let (node, calls) = (cluster.handle(client), Rc::clone(&calls));
            cluster.spawn(client, async move {
                let (began, mut is_answered) = (node.now(), false);
                for _ in 0..self.attempts {
                    is_answered =
                        is_answered || node.request(id, "work", "", TIMEOUT).await.is_ok();
                }
                calls
                    .borrow_mut()
                    .push((number * pause + (node.now() - began), is_answered));
            });
            cluster.pass(pause);
        }
        calls.take()
    }
}

/// The answers a second that reach their clients in time, after the queue has had 2 s to fill.
pub(crate) fn goodput(rate: u32, seconds: u32, attempts: u32) -> f64 {
    let load = Load {
        rate,
        seconds: seconds + 2,
        attempts,
        stall: Duration::ZERO,
    };
    let calls = load.run().into_iter().filter(|(at, _)| *at >= 2 * SECOND);
    calls
        .map(|(_, is_answered)| f64::from(is_answered))
        .sum::<f64>()
        / f64::from(seconds)
}
