//! Simulated callers that record how each of their calls has ended.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use conformance::service::{Simulation, virtual_time};
use conformance::testkit::SECOND;
use gossip_net::{Handle, RequestError, Value};

/// A call that has ended.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) number: u32,
    pub(crate) result: Result<Value, RequestError>,
    pub(crate) took: Duration,
}

#[derive(Default)]
pub(crate) struct Callers {
    started: u32,
    ended: Rc<RefCell<Vec<Ended>>>,
}

impl Callers {
    /// Starts a call on a node. `call` gets its handle and the number of the call.
    pub(crate) fn start<F: Future<Output = Result<Value, RequestError>> + 'static>(
        &mut self,
        cluster: &mut Simulation,
        node: usize,
        call: impl FnOnce(Handle, u32) -> F,
    ) {
        let (number, ended) = (self.started, Rc::clone(&self.ended));
        self.started += 1;
        let call = call(cluster.handle(node), number);
        cluster.spawn(node, async move {
            let began = virtual_time();
            let result = call.await;
            let took = virtual_time() - began;
            ended.borrow_mut().push(Ended {
                number,
                result,
                took,
            });
        });
    }

    /// The calls that have ended so far.
    pub(crate) fn ended(self) -> Vec<Ended> {
        self.ended.take()
    }

    /// Waits for all calls, and returns them in the order of their starts.
    pub(crate) fn finish(self, cluster: &mut Simulation) -> Vec<Ended> {
        let started = usize::try_from(self.started).unwrap();
        cluster.until(61 * SECOND, |_| self.ended.borrow().len() == started);
        let mut ended = self.ended.take();
        ended.sort_by_key(|it| it.number);
        ended
    }
}

/// Runs a new cluster until its members know each other's servers.
pub(crate) fn settle(mut cluster: Simulation) -> Simulation {
    cluster.until(60 * SECOND, Simulation::is_converged);
    cluster.pass(5 * SECOND);
    cluster
}

/// A payload that starts with a number, and in which a misplaced part shows.
pub(crate) fn numbered(number: u32, size: usize) -> Vec<u8> {
    let pattern: Vec<u8> = (0..251).collect();
    let mut payload = pattern.repeat(size.div_ceil(pattern.len()));
    payload.truncate(size);
    payload[..4].copy_from_slice(&number.to_le_bytes());
    payload
}

pub(crate) fn number_of(payload: &Value) -> u32 {
    u32::from_le_bytes(*payload.as_bytes().first_chunk().unwrap())
}
