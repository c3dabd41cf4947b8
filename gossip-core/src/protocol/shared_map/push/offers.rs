//! Prompt spreading of writes that cannot be pushed (rules M10g to M10i).
//!
//! A node that holds such a write *offers* it: it advertises the version to its children in a tree.
//! Each child fetches a delta from it, and then offers the version to its own children.

use alloc::vec::Vec;
use core::time::Duration;

use super::batches::PRIMARY_TREE;
use crate::base::backoff::Backoff;
use crate::base::bounded::Bounded;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::rtt::RttEstimator;
use crate::base::time::{Instant, part};
use crate::context::{Effects, Env, MapOutgoing, Members, Outgoing, Timer};
use crate::model::membership::segment::{Delegation, Segment};
use crate::model::membership::{Audience, MemberState, Record};
use crate::model::replica::{Map, VectorItem, Wanted};
use crate::protocol::dissemination::timing::{any_other, pick_peer};
use crate::protocol::dissemination::trees::{
    bridge_delegations, by_rank, listener, offer_delegations, remote_delegations,
    understands_offers,
};
use crate::protocol::failure::votes::Votes;
use crate::wire::message::OFFER_TREE;

/// The maximum number of writers whose offers are tracked. The least recently offered is dropped.
const MAX_OFFERED_ORIGINS: usize = 64;
/// The maximum number of id ranges that wait for the writes of one writer.
const MAX_WAITING_SEGMENTS: usize = 8;
/// The number of intervals for which an offer is remembered after the last activity.
const OFFER_INTERVALS: u32 = 16;

/// The number of requests without progress after which an offer is left to anti-entropy.
const MAX_OFFER_REQUESTS: u32 = 12;
/// The number of requests without progress after which other members are asked too.
const SOURCE_REQUESTS: u32 = 3;
/// The maximum number of members whose responses are timed at once.
const MAX_TIMED_REQUESTS: usize = 4;
/// The longest time, in intervals, for which a request keeps this node from asking other members.
const MAX_REQUEST_INTERVALS: u32 = 4;
const OFFER_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 3,
    max_doublings: 4,
};

/// The time without a new offered version after which the latest ones go to one more member.
const IDLE_OFFER_DELAY: Duration = Duration::from_millis(50);

/// The offers that this node has received or made.
#[derive(Debug, Default)]
pub(crate) struct Offers {
    offers: Bounded<Offer, MAX_OFFERED_ORIGINS>,
    request: Option<Request>,
    /// When each member was first asked for the versions that are still lacking. A chunk may answer
    /// that copy, so a retry must not restart the time.
    first_requests: Bounded<(NodeId, Instant), MAX_TIMED_REQUESTS>,
    /// The time from a first request to its first chunk. With a shorter timeout, the node would turn
    /// to other members before the source can respond, and each would send a copy.
    rtt: RttEstimator,
    /// When the next idle offer is due.
    idle_at: Option<Instant>,
}

/// The offered versions of one writer.
#[derive(Debug)]
struct Offer {
    origin: Origin,
    /// The latest offered version.
    upto: u64,
    /// The member that has offered `upto`.
    latest_source: NodeId,
    /// The member to ask next: the last to offer a version that this node lacks.
    source: NodeId,
    /// The latest offered version that this node holds.
    held: u64,
    /// The value of `held` at the last idle offer.
    idle_offered: u64,
    /// The latest version that has been considered for other datacenters.
    bridged: u64,
    /// The number of requests since `held` last rose or `source` changed.
    tries: u32,
    retry_at: Instant,
    waiting: Bounded<Waiting, MAX_WAITING_SEGMENTS>,
    expires_at: Instant,
}

/// An id range to which this node offers the versions from `first` to `last` once it holds them.
#[derive(Debug)]
struct Waiting {
    segment: Segment,
    first: u64,
    last: u64,
}

/// The outstanding request. A second one would draw a response that has to be ignored.
#[derive(Clone, Copy, Debug)]
struct Request {
    origin: Origin,
    to: NodeId,
    until: Instant,
}

/// A request for a delta that is due.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DueRequest {
    pub(crate) to: NodeId,
    pub(crate) is_retry: bool,
}

impl Offers {
    pub(crate) const fn is_empty(&self) -> bool {
        self.offers.len() == 0
    }

    /// Records that `source` holds a writer's log up to `upto`, and that this node serves `segment`.
    pub(crate) fn record(
        &mut self,
        env: &Env,
        (origin, upto): (Origin, u64),
        source: NodeId,
        segment: Segment,
    ) {
        let known = self.offers.take_first(|offer| offer.origin == origin);
        let mut offer = known.unwrap_or_else(|| Offer::new(env, origin, source));
        if upto >= offer.upto {
            (offer.upto, offer.latest_source) = (upto, source);
        }
        if upto > offer.held && (source != offer.source || offer.tries >= MAX_OFFER_REQUESTS) {
            (offer.source, offer.tries, offer.retry_at) = (source, 0, env.now);
        }
        offer.expires_at = env.in_intervals(OFFER_INTERVALS);
        match offer.waiting.iter_mut().find(|it| it.segment == segment) {
            Some(waiting) => waiting.last = waiting.last.max(upto),
            None => offer.waiting.push(Waiting {
                segment,
                first: upto,
                last: upto,
            }),
        }
        self.offers.push(offer);
    }

    /// Starts a round. Offers do not expire during a transfer, which may be slow.
    pub(crate) fn on_round(&mut self, env: &Env, is_fetching: bool) {
        let is_waiting = |offer: &Offer| is_fetching && offer.is_lacking();
        self.offers
            .retain(|offer| env.now < offer.expires_at || is_waiting(offer));
        if self.is_empty() {
            *self = Self {
                rtt: self.rtt,
                ..Self::default()
            };
        }
    }

    /// Takes an RTT sample if this member has been asked for an offer.
    pub(crate) fn on_chunk(&mut self, now: Instant, from: NodeId) {
        if let Some((_, at)) = self.first_requests.take_first(|(to, _)| *to == from) {
            self.rtt.update_with_upper_bound(now - at);
        }
    }

    /// Takes no RTT sample from the requests that have been sent so far.
    pub(crate) fn stop_timing(&mut self) {
        self.first_requests.clear();
    }

    /// Leaves a member's offers to repair and anti-entropy, because it has restarted or has
    /// deferred a request. Each request to it would keep this node from asking others.
    pub(crate) fn on_unavailable(&mut self, member: NodeId) {
        self.first_requests.retain(|(to, _)| *to != member);
        self.request.take_if(|request| request.to == member);
        for offer in self.offers.iter_mut().filter(|it| it.source == member) {
            offer.tries = MAX_OFFER_REQUESTS;
        }
    }

    /// Whether the first of these versions will arrive in an offered delta.
    pub(crate) fn expects(&self, wanted: Wanted) -> bool {
        let mut prompt = self
            .offers
            .iter()
            .filter(|offer| offer.tries <= SOURCE_REQUESTS);
        prompt.any(|offer| offer.origin == wanted.origin && wanted.after < offer.upto)
    }

    /// The writers whose offered versions this node lacks.
    pub(crate) fn lacking(&self) -> impl Iterator<Item = Origin> {
        let lacking = self.offers.iter().filter(|offer| offer.is_lacking());
        lacking.map(|offer| offer.origin)
    }

    /// Whether a request to a member other than `peer` is outstanding.
    pub(crate) fn awaits_other_than(&self, now: Instant, peer: NodeId) -> bool {
        (self.request).is_some_and(|request| request.to != peer && now < request.until)
    }

    /// Offers a member of this datacenter those of its missing versions that were never pushed.
    /// A writer does not, because it receives every third request of every member.
    pub(crate) fn on_want(
        &self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        peer: NodeId,
        wanted: impl Iterator<Item = Wanted> + Clone,
    ) {
        let is_wanted = |offer: &&Offer| {
            (wanted.clone()).any(|it| it.origin == offer.origin && it.after < offer.held)
        };
        let offered = self.offers.iter().filter(is_wanted);
        let offered = offered.filter(|offer| offer.origin.id != env.own_id);
        if is_local(env, members, peer) {
            send_directly(members, effects, peer, offered.map(Offer::item).collect());
        }
    }

    /// Passes on the offered versions that this node now holds.
    pub(crate) fn forward(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        map: &Map,
    ) {
        for offer in self.offers.iter_mut() {
            let held = map.frontier(offer.origin).min(offer.upto);
            if held > offer.held {
                (offer.held, offer.tries, offer.retry_at) = (held, 0, env.now);
                offer.source = offer.latest_source;
                self.request.take_if(|it| it.origin == offer.origin);
                self.first_requests.clear();
                self.idle_at = Some(env.now + IDLE_OFFER_DELAY);
            }
            if env.is_eager() {
                offer.forward(env, members, effects, votes);
            }
        }
        if self.idle_at.take_if(|at| *at <= env.now).is_some() && env.is_eager() {
            self.offer_to_listener(env, members, effects);
        }
        if let Some(at) = self.idle_at {
            effects.timers.advance(Timer::Flush, at);
        }
    }

    /// Reaches the members that a lost offer or a dead parent has cut off, as in rule M10e.
    fn offer_to_listener(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        let mut offered = Vec::new();
        for offer in self.offers.iter_mut() {
            if core::mem::replace(&mut offer.idle_offered, offer.held) < offer.held {
                offered.push(offer.item());
            }
        }
        if let Some(to) = listener(env, members, Audience::Map) {
            send_directly(members, effects, to, offered);
        }
    }

    /// Returns the request that is due, and sets the timer for the next. `timeout` is the time
    /// that a local member may take to respond. `is_underway` says whether a delta in progress comes
    /// from a source or carries a writer's versions.
    pub(crate) fn poll_request(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        timeout: Duration,
        is_underway: impl Fn(NodeId, Origin) -> bool,
    ) -> Option<DueRequest> {
        let needs_request = |it: &Offer| it.needs_request() && !is_underway(it.source, it.origin);
        let timeout = timeout.max(self.rtt.smoothed().saturating_mul(2));
        let timeout = timeout.min(env.link_intervals(MAX_REQUEST_INTERVALS));
        let is_live = |id| members.table.get(id).map(Record::state) == Some(MemberState::Live);
        self.request
            .take_if(|it| it.until <= env.now || !is_live(it.to));
        // A response from a member that was down would measure the outage.
        self.first_requests.retain(|(to, _)| is_live(*to));
        let is_due = |offer: &&mut Offer| offer.retry_at <= env.now && needs_request(offer);
        // The retries for a silent source must not overtake an offer that has been waiting.
        let due = self
            .offers
            .iter_mut()
            .filter(is_due)
            .min_by_key(|it| it.retry_at);
        let due = due.filter(|_| self.request.is_none()).map(|offer| {
            let (origin, is_retry) = (offer.origin, offer.tries > 0);
            let to = offer.pick_peer(env, members, effects);
            // The RTT estimate is that of the local datacenter.
            let timeout = match is_local(env, members, to) {
                true => timeout,
                false => timeout.max(part(env.config.interval, 2)),
            };
            let pause = OFFER_BACKOFF.delay(timeout, offer.tries);
            offer.retry_at = env.now + pause;
            offer.tries = offer.tries.saturating_add(1);
            let until = env.now + timeout;
            self.request = Some(Request { origin, to, until });
            if self.first_requests.iter().all(|(it, _)| *it != to) {
                self.first_requests.push((to, env.now));
            }
            DueRequest { to, is_retry }
        });
        let lacking = self.offers.iter().filter(|offer| needs_request(offer));
        if let Some(next) = lacking.map(|offer| offer.retry_at).min() {
            let next = self.request.map_or(next, |request| next.max(request.until));
            effects.timers.advance(Timer::Flush, next);
        }
        due
    }
}

impl Offer {
    fn new(env: &Env, origin: Origin, source: NodeId) -> Self {
        Self {
            origin,
            upto: 0,
            latest_source: source,
            source,
            held: 0,
            idle_offered: 0,
            bridged: 0,
            tries: 0,
            retry_at: env.now,
            waiting: Bounded::default(),
            expires_at: env.now,
        }
    }

    const fn is_lacking(&self) -> bool {
        self.held < self.upto
    }

    const fn needs_request(&self) -> bool {
        self.is_lacking() && self.tries < MAX_OFFER_REQUESTS
    }

    /// The member to ask: the source, unless it is down. Once the source has failed to respond,
    /// every second request goes to a random member, or to the writer if it is in this datacenter.
    fn pick_peer(&self, env: &Env, members: &Members, effects: &mut Effects) -> NodeId {
        let is_source = self.tries < SOURCE_REQUESTS || self.tries.is_multiple_of(2);
        let turn = if is_source { 0 } else { self.tries };
        let writer = Some(self.origin.id).filter(|id| is_local(env, members, *id));
        let other = any_other(env, members, effects, Audience::Map);
        let writer = writer.unwrap_or(self.source);
        pick_peer(env, members, turn, self.source, writer, other).unwrap_or(self.source)
    }

    const fn item(&self) -> VectorItem {
        VectorItem::Frontier(self.origin, self.held)
    }

    fn forward(&mut self, env: &Env, members: &Members, effects: &mut Effects, votes: &Votes) {
        let (held, item) = (self.held, self.item());
        let mut delegations = Vec::new();
        if core::mem::replace(&mut self.bridged, held) < held {
            let writer = self.origin.id;
            // One bridge per datacenter, because each would fetch its own copy.
            if writer == env.own_id {
                let bridges = remote_delegations(env, members, effects, Audience::Map);
                let bridges = bridges.filter(|(tree, _)| *tree == PRIMARY_TREE);
                delegations.extend(bridges.map(|(_, delegation)| delegation));
            }
            let beyond = bridge_delegations(
                env,
                members,
                effects,
                Audience::Map,
                votes,
                writer,
                PRIMARY_TREE,
            );
            delegations.extend(beyond);
            for any in &mut delegations {
                *any = by_rank(members, votes, PRIMARY_TREE, *any);
            }
        }
        for waiting in self.waiting.iter_mut().filter(|it| it.first <= held) {
            delegations.extend(offer_delegations(env, members, votes, waiting.segment));
            waiting.first = held.saturating_add(1);
        }
        self.waiting.retain(|waiting| held < waiting.last);
        for delegation in delegations {
            send(members, effects, delegation, Vec::from([item]));
        }
    }
}

/// Whether a member is in this node's datacenter.
pub(crate) fn is_local(env: &Env, members: &Members, id: NodeId) -> bool {
    members.table.datacenter_of(id) == members.table.datacenter_of(env.own_id)
}

/// Sends an offer that its receiver does not pass down a tree.
fn send_directly(members: &Members, effects: &mut Effects, to: NodeId, offered: Vec<VectorItem>) {
    if !offered.is_empty() {
        let segment = Segment::only(to);
        send(members, effects, Delegation { to, segment }, offered);
    }
}

fn send(
    members: &Members,
    effects: &mut Effects,
    delegation: Delegation,
    offered: Vec<VectorItem>,
) {
    if !understands_offers(members, delegation.to) {
        return;
    }
    effects.send(Outgoing::Map(MapOutgoing::Advertise {
        tree: OFFER_TREE,
        delegation,
        advertised: offered,
    }));
}
