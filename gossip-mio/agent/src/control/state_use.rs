//! How much member state each member has, and its limit.
//!
//! This node's size is a running total. Measuring another member visits all of its keys, so those
//! sizes are cached. `max_member_state` may differ between members and is not gossiped, so the
//! largest owners are asked for it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{Generation, Member, Name, Node, NodeId, Status, Targets};

use super::Control;
use crate::api::cluster::{StateOwner, Usage};
use crate::services::health::Health;
use crate::services::peers::{PEER_QUERY_TIMEOUT, Question, Reply};

/// Sizes are reused for this many times as long as it took to measure them.
const REUSE_FACTOR: u32 = 100;

/// Bounds the reuse if the process was paused during a measurement.
const MAX_REUSE: Duration = Duration::from_secs(30);

/// How often one generation of an owner is asked for its limit. Not every node reports it.
const MAX_LIMIT_QUERIES: u8 = 3;

/// The number of largest owners that a read asks. Asking all would be quadratic in a fleet whose
/// agents are all polled.
const MAX_ASKED_OWNERS: usize = 32;

/// The minimum time between two such queries.
const LIMIT_QUERY_INTERVAL: Duration = Duration::from_secs(10);

/// How long the request that causes a query waits for it. Later answers serve later requests.
const LIMIT_WAIT: Duration = Duration::from_millis(200);

/// Another member that has, or had, member state.
#[derive(Debug)]
struct Owner {
    name: Name,
    generation: Generation,
    is_up: bool,
    usage: Usage,
    queries: u8,
    queried: Option<Instant>,
}

impl Owner {
    fn measure(member: Member<'_>, known: Option<Self>) -> Option<Self> {
        let (bytes, generation) = (member.member_state_bytes(), member.generation());
        // A restart may change the limit.
        let known = known.as_ref().filter(|it| it.generation == generation);
        (bytes > 0 || known.is_some()).then(|| Self {
            name: member.name(),
            generation,
            is_up: member.status() == Status::Up,
            usage: Usage::new(bytes, known.and_then(|it| it.usage.limit_bytes)),
            queries: known.map_or(0, |it| it.queries),
            queried: known.and_then(|it| it.queried),
        })
    }

    /// Whether to ask for the limit now. If so, the query is counted.
    fn poll_query(&mut self, now: Instant) -> bool {
        let is_due = self.is_up
            && self.usage.limit_bytes.is_none()
            && self.queries < MAX_LIMIT_QUERIES
            && (self.queried).is_none_or(|last| now >= last + LIMIT_QUERY_INTERVAL);
        if is_due {
            (self.queries, self.queried) = (self.queries + 1, Some(now));
        }
        is_due
    }
}

#[derive(Debug, Default)]
struct Cache {
    owners: BTreeMap<NodeId, Owner>,
    expires: Option<Instant>,
}

impl Cache {
    /// Calls `measure` if the sizes have expired.
    fn refresh(
        &mut self,
        clock: impl Fn() -> Instant,
        measure: impl FnOnce(&mut BTreeMap<NodeId, Owner>),
    ) {
        let begun = clock();
        if Some(begun) >= self.expires {
            measure(&mut self.owners);
            let now = clock();
            self.expires = Some(now + MAX_REUSE.min((now - begun) * REUSE_FACTOR));
        }
    }

    /// The owners to ask for their limits now.
    fn poll_queries(&mut self, now: Instant) -> Vec<NodeId> {
        let mut owners = Vec::from_iter(&mut self.owners);
        owners.sort_by_key(|(_, owner)| Reverse(owner.usage.bytes));
        let largest = owners.into_iter().take(MAX_ASKED_OWNERS);
        Vec::from_iter(largest.filter_map(|(id, owner)| owner.poll_query(now).then_some(*id)))
    }

    fn learn_limits(&mut self, replies: &[Reply]) {
        for reply in replies {
            if let Some(owner) = self.owners.get_mut(&reply.from) {
                owner.usage.limit_bytes = Health::of(&reply.body).max_member_state;
            }
        }
    }
}

/// The sizes and limits of the other members' state.
#[derive(Clone, Debug, Default)]
pub(super) struct StateUse(Arc<Mutex<Cache>>);

impl StateUse {
    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Control {
    pub(super) fn own_state_use(&self, node: &Node) -> Usage {
        let bytes = node.member(node.id()).map(|own| own.member_state_bytes());
        Usage::new(bytes.unwrap_or(0), Some(self.config.node.max_member_state))
    }

    /// The members that have state, the fullest first. Those with an unknown limit follow by size.
    pub(super) fn state_owners(&self) -> Vec<StateOwner> {
        let unknown = self.gate.aside(|| {
            let mut cache = self.state_use.lock();
            cache.refresh(Instant::now, |owners| self.measure_owners(owners));
            cache.poll_queries(Instant::now())
        });
        if !unknown.is_empty() {
            self.query_limits(unknown);
        }
        self.cached_owners()
    }

    /// Like [`Self::state_owners`], with current sizes and the limits in these health reports.
    pub(super) fn current_state_owners(&self, replies: &[Reply]) -> Vec<StateOwner> {
        let mut cache = self.state_use.lock();
        self.measure_owners(&mut cache.owners);
        cache.learn_limits(replies);
        drop(cache);
        self.cached_owners()
    }

    fn cached_owners(&self) -> Vec<StateOwner> {
        let mut owners = Vec::from_iter(self.handle.read(|node| {
            Some(StateOwner {
                id: node.id(),
                name: node.member(node.id())?.name(),
                usage: self.own_state_use(node),
            })
        }));
        let listed = |(id, owner): (&NodeId, &Owner)| StateOwner {
            id: *id,
            name: owner.name.clone(),
            usage: owner.usage,
        };
        owners.extend(self.state_use.lock().owners.iter().map(listed));
        owners.retain(|one| one.usage.bytes > 0);
        let share = |one: &StateOwner| one.usage.share().unwrap_or(0.0);
        owners.sort_by(|a, b| {
            (share(b).total_cmp(&share(a))).then(b.usage.bytes.cmp(&a.usage.bytes))
        });
        owners
    }

    /// Holds the node's lock for one member at a time.
    fn measure_owners(&self, owners: &mut BTreeMap<NodeId, Owner>) {
        let ids = self.handle.read(|node| {
            let others = node.members().map(|one| one.id());
            match node.metrics().map_member_state_bytes {
                0 => Vec::new(),
                _ => others.filter(|id| *id != node.id()).collect(),
            }
        });
        let measure = |id| {
            let known = owners.remove(&id);
            let measure = |node: &Node| Owner::measure(node.member(id)?, known);
            Some((id, self.handle.read(measure)?))
        };
        *owners = ids.into_iter().filter_map(measure).collect();
    }

    fn query_limits(&self, owners: Vec<NodeId>) {
        let (peers, cache) = (Arc::clone(&self.peers), self.state_use.clone());
        let (running, ended) = mpsc::channel::<()>();
        let query = move || {
            let replies = peers.ask(
                Question::Health,
                Targets::Members(owners),
                PEER_QUERY_TIMEOUT,
            );
            cache.lock().learn_limits(&replies.unwrap_or_default());
            drop(running);
        };
        // After any failure, the limits stay unknown until the next query.
        let _ = thread::Builder::new().name("limits".into()).spawn(query);
        let _ = self.gate.aside(|| ended.recv_timeout(LIMIT_WAIT));
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn constant_polling_spends_a_hundredth_of_the_time_on_measuring() {
        let (mut cache, now, mut runs) = (Cache::default(), Cell::new(Instant::now()), 0);
        let tick = || now.set(now.get() + Duration::from_millis(10));
        for _ in 0..1000 {
            let measure = |_: &mut _| {
                runs += 1;
                tick();
            };
            cache.refresh(|| now.get(), measure);
            tick();
        }
        assert_eq!(runs, 10);
    }

    fn owner(bytes: usize) -> Owner {
        Owner {
            name: Name::new("a").unwrap(),
            generation: serde_json::from_str("\"1.0\"").unwrap(),
            is_up: true,
            usage: Usage::new(bytes, None),
            queries: 0,
            queried: None,
        }
    }

    #[test]
    fn only_the_largest_owners_are_asked() {
        let (mut cache, now) = (Cache::default(), Instant::now());
        let id = |n: u8| NodeId::from_u64(n.into());
        cache
            .owners
            .extend((1..=100).map(|n| (id(n), owner(n.into()))));
        assert_eq!(
            cache.poll_queries(now),
            Vec::from_iter((69..=100).rev().map(id))
        );
        assert_eq!(cache.poll_queries(now), []);
    }

    #[test]
    fn an_owner_that_does_not_report_its_limit_is_asked_three_times() {
        let mut owner = owner(1);
        let start = Instant::now();
        let asked = (0..100).filter(|s| owner.poll_query(start + Duration::from_secs(*s)));
        assert_eq!(asked.collect::<Vec<_>>(), [0, 10, 20]);
    }
}
