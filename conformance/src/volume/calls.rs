//! Requests as a handle makes and serves them: of every size, nested, and under overload.
//!
//! The topics have their own queues in the node, and each request ends with the reason that a handle
//! would report. The [log](super::call_log) checks the results.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use gossip_core::hosting::{HostedRequests, NoAnswer, RequestLane};
use gossip_core::{Command, Event, Key, QueryId, Value};

use super::call_log::{Call, CallLog, Kind, Served};
use super::checker::Checker;
use super::cluster::Cluster;
use super::host::{Host, PerHost};
use super::ledger::route;
use super::payload::{Payload, Purpose, derive, topic};

/// Each block of operations starts with a burst of nested calls, which exceeds the slots of a lane.
const OPERATIONS_PER_BLOCK: u64 = 50_000;
const OPERATIONS_PER_BURST: u64 = 2000;

/// How long a handler works before its nested call.
const NESTING_DELAY_MS: u64 = 120;

/// The overloaded topic takes one request in this time.
const OVERLOAD_PERIOD_MS: u64 = 25;

/// How long its handler works. A request that is taken just before its refusal is answered too late.
const OVERLOAD_HANDLER_MS: u64 = 150;

/// A call that waits for a slot.
#[derive(Debug)]
struct Waiting {
    number: u64,
    call: Call,
    payload: Value,
}

/// A handler that continues at `due_ms`.
#[derive(Clone, Copy, Debug)]
struct Handler {
    due_ms: u64,
    served: Served,
    call: Call,
}

/// The state of the application in one process.
#[derive(Debug, Default)]
struct Application {
    has_claimed: bool,
    waiting: BTreeMap<RequestLane, VecDeque<Waiting>>,
    nesting: VecDeque<Handler>,
    overloaded: VecDeque<Handler>,
}

#[derive(Debug)]
pub(super) struct Calls {
    topic: Key,
    overloaded_topic: Key,
    log: CallLog,
    applications: PerHost<Application>,
}

fn kind_of(operation: u64) -> Kind {
    if operation % OPERATIONS_PER_BLOCK < OPERATIONS_PER_BURST {
        return Kind::Nested(2);
    }
    match derive(operation, Purpose::Delay) % 100 {
        0..10 => Kind::Overload,
        10..14 => Kind::Nested(1),
        14 => Kind::Nested(2),
        _ => Kind::Plain,
    }
}

fn send_answer(cluster: &mut Cluster, host: Host, Served { number, token }: Served) {
    let payload = Payload::sized(number, Purpose::Answer).to_value();
    // This fails if the request has expired. The caller's result is what counts.
    let _ = cluster.command(host, Command::Answer { token, payload });
}

impl Calls {
    pub(super) fn new() -> Self {
        Self {
            topic: topic(),
            overloaded_topic: Key::new("overloaded").expect("the topic is short"),
            log: CallLog::default(),
            applications: PerHost::default(),
        }
    }

    fn topic_of(&self, kind: Kind) -> Key {
        match kind {
            Kind::Plain | Kind::Nested(_) => self.topic.clone(),
            Kind::Overload => self.overloaded_topic.clone(),
        }
    }

    fn claim_topics(&mut self, cluster: &mut Cluster, host: Host) {
        let application = &mut self.applications[host];
        if !application.has_claimed
            && let Some(process) = &mut cluster.processes[host]
        {
            process.node.claim_requests(&self.topic);
            process.node.claim_requests(&self.overloaded_topic);
            application.has_claimed = true;
        }
    }

    /// Queues a call in its lane.
    fn enqueue(&mut self, cluster: &Cluster, call: Call) {
        let Some(node) = cluster.node(call.from) else {
            return;
        };
        let number = self.log.push(call);
        let payload = Payload::sized(number, Purpose::Payload).to_value();
        let lane = node.request_lane(cluster.id(call.to), &self.topic_of(call.kind), &payload);
        let queue = self.applications[call.from].waiting.entry(lane);
        queue.or_default().push_back(Waiting {
            number,
            call,
            payload,
        });
    }

    /// Starts the calls that have a slot, and ends those whose time is up.
    fn start_waiting(&mut self, cluster: &mut Cluster, host: Host) {
        let mut waiting = core::mem::take(&mut self.applications[host].waiting);
        for (lane, queue) in &mut waiting {
            while let Some(next) = queue.pop_front_if(|it| {
                let has_slot = cluster
                    .node(host)
                    .is_some_and(|node| node.has_request_slot(lane));
                has_slot || it.call.deadline_ms() <= cluster.now_ms
            }) {
                let number = next.number;
                if self.begin(cluster, next).is_none() {
                    self.end(cluster, host, number, &Err(NoAnswer::Unsent));
                }
            }
        }
        self.applications[host].waiting = waiting;
    }

    /// Passes a call to its node. `None` if it has no time left, or the node rejects it.
    fn begin(&self, cluster: &mut Cluster, waiting: Waiting) -> Option<()> {
        let call = waiting.call;
        let left_ms = call.deadline_ms().checked_sub(cluster.now_ms);
        let timeout = Duration::from_millis(left_ms.filter(|it| *it > 0)?);
        let (to, topic) = (cluster.id(call.to), self.topic_of(call.kind));
        let process = cluster.processes[call.from].as_mut()?;
        let now = process.instant(cluster.now_ms);
        let id = QueryId(waiting.number);
        process
            .node
            .begin_request(now, id, to, topic, waiting.payload, timeout)
            .ok()
    }

    /// Ends a call. The handler that has made it answers, whatever the result.
    fn end(
        &mut self,
        cluster: &mut Cluster,
        host: Host,
        number: u64,
        result: &Result<Value, NoAnswer>,
    ) {
        let call = self.log.on_result(cluster, host, number, result);
        if let Some(parent) = call.and_then(|it| it.parent) {
            send_answer(cluster, host, parent);
        }
    }

    /// Starts the handler of a topic's next request. `None` if there is no request.
    fn serve_next(&mut self, cluster: &mut Cluster, host: Host, topic: &Key) -> Option<()> {
        let process = cluster.processes[host].as_mut()?;
        let now = process.instant(cluster.now_ms);
        let (request, _) = process.node.poll_request(now, topic)?;
        let (number, call) = self
            .log
            .on_served(cluster, host, request.from, &request.payload)?;
        let served = Served {
            number,
            token: request.token,
        };
        let application = &mut self.applications[host];
        let (handlers, delay_ms) = match call.kind {
            Kind::Plain => {
                send_answer(cluster, host, served);
                return Some(());
            }
            Kind::Nested(_) => (&mut application.nesting, NESTING_DELAY_MS),
            Kind::Overload => (&mut application.overloaded, OVERLOAD_HANDLER_MS),
        };
        handlers.push_back(Handler {
            due_ms: cluster.now_ms + delay_ms,
            served,
            call,
        });
        Some(())
    }

    fn continue_handlers(&mut self, cluster: &mut Cluster, host: Host) {
        let now_ms = cluster.now_ms;
        let is_due = |handler: &mut Handler| handler.due_ms <= now_ms;
        while let Some(handler) = self.applications[host].overloaded.pop_front_if(is_due) {
            send_answer(cluster, host, handler.served);
        }
        while let Some(handler) = self.applications[host].nesting.pop_front_if(is_due) {
            // Most chains return to their caller, so that their second call needs the first one's lane.
            let to = match derive(handler.served.number, Purpose::Target) % 8 {
                0 => host,
                1 => host.next(),
                _ => handler.call.from,
            };
            let kind = match handler.call.kind {
                Kind::Nested(depth @ 2..) => Kind::Nested(depth - 1),
                _ => Kind::Plain,
            };
            let call = Call {
                from: host,
                to,
                kind,
                parent: Some(handler.served),
                started_ms: now_ms,
            };
            self.enqueue(cluster, call);
        }
    }
}

impl Checker for Calls {
    fn issue(&mut self, cluster: &mut Cluster, number: u64) -> bool {
        let (from, to) = route(number);
        if !cluster.admits(from) {
            return false;
        }
        // A fault must not leave a backlog in the application that outlasts the recovery.
        let mut queues = self.applications[from].waiting.values();
        let is_behind = queues.any(|it| it.len() >= gossip_core::MAX_QUERIES);
        if is_behind && cluster.healthy_since_ms.is_none() {
            return false;
        }
        let call = Call {
            from,
            to,
            kind: kind_of(number),
            parent: None,
            started_ms: cluster.now_ms,
        };
        self.enqueue(cluster, call);
        true
    }

    fn on_event(&mut self, cluster: &mut Cluster, host: Host, event: Event) {
        if let Event::Query { .. } | Event::Answer { .. } | Event::QueryDone { .. } = event {
            let details = format_args!("{host:?}: {event:?}");
            cluster.report("a call became an event", details);
        }
    }

    fn on_tick(&mut self, cluster: &mut Cluster) {
        self.log.expire(cluster);
        let (topic, overloaded_topic) = (self.topic.clone(), self.overloaded_topic.clone());
        for host in Host::ALL {
            self.claim_topics(cluster, host);
            while let Some(process) = &mut cluster.processes[host]
                && let Some((id, result)) = process.node.poll_request_result()
            {
                self.end(cluster, host, id.0, &result);
            }
            while self.serve_next(cluster, host, &topic).is_some() {}
            if cluster.now_ms.is_multiple_of(OVERLOAD_PERIOD_MS) {
                self.serve_next(cluster, host, &overloaded_topic);
            }
            self.continue_handlers(cluster, host);
            self.start_waiting(cluster, host);
        }
    }

    fn on_start(&mut self, _cluster: &Cluster, host: Host) {
        self.applications[host] = Application::default();
    }

    fn on_crash(&mut self, host: Host) {
        self.log.abandon(host);
        self.applications[host] = Application::default();
    }

    fn outstanding(&self, _cluster: &Cluster) -> Option<String> {
        self.log.outstanding()
    }

    fn counts(&self) -> Vec<(&'static str, u64)> {
        self.log.counts()
    }
}
