//! Incoming direct messages: sessions, delivery and receipts.

use alloc::collections::{BTreeMap, VecDeque};

use rand_core::Rng;

use super::output::transmit;
use super::window::{Decision, Seen, Window};
use crate::api::event::Event;
use crate::base::identity::{Generation, NodeId};
use crate::base::key_value::{Key, Value};
use crate::base::logging::{log, log_limited};
use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::{Effects, Env, Members, Receiver, count};
use crate::wire::datagram::read_query;
use crate::wire::direct::{DirectHead, SessionId};

/// The maximum number of delivered messages that the application has not polled. Further ones are
/// refused, which makes their senders back off.
const MAX_UNPOLLED_MESSAGES: usize = 1024;

/// The maximum length of the common queue with the messages of released topics. One full topic
/// always fits on top of its own limit.
#[cfg(feature = "unstable-hosting")]
const MAX_RETAINED_MESSAGES: usize = 2 * MAX_UNPOLLED_MESSAGES;

/// A session is forgotten after this long without traffic. It is well above the time for which a
/// sender relies on a session, plus the longest timeout of a message.
const SESSION_IDLE_TIMEOUT: core::time::Duration = core::time::Duration::from_mins(3);

/// The sessions, at most one per member, and the messages that wait for the application.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    sessions: BTreeMap<NodeId, Session>,
    unpolled: Unpolled,
    /// The topics that have their own consumer. Each has its own queue and limit, so that a stalled
    /// consumer blocks no other.
    claimed: BTreeMap<Key, Unpolled>,
    /// The claimed topics whose consumers may have found them empty, and must look again.
    #[cfg(feature = "unstable-hosting")]
    due: alloc::collections::BTreeSet<Key>,
    /// Whether the common queue has no consumer. It then only keeps messages for later claims.
    is_closed: bool,
}

type Unpolled = VecDeque<(NodeId, Key, Value)>;

#[derive(Debug)]
struct Session {
    id: SessionId,
    /// The sender's generation when it opened the session.
    generation: Generation,
    window: Window,
    used_at: Instant,
}

impl Inbox {
    /// Sends a live member its session, which is new unless this generation already has one.
    ///
    /// The response goes to the advertised address, so a forged request reveals nothing. Knowing
    /// the session then authorises messages from any source address, as NAT requires.
    pub(super) fn on_open(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        from: Origin,
        nonce: [u8; 4],
    ) {
        if !members.table.is_live_under(from.id, from.generation) {
            log!(debug, effects.logger, "message", "refused a session of a member that is not up",
                peer = %from.id);
            return;
        }
        let mut new = || Session {
            // The generation keeps ids distinct even if a restart repeats the random seed.
            id: SessionId(
                (effects.rng.next_u64() ^ env.generation.stamp().to_bits()).to_le_bytes(),
            ),
            generation: from.generation,
            window: Window::default(),
            used_at: env.now,
        };
        let session = self.sessions.entry(from.id).or_insert_with(&mut new);
        if session.generation != from.generation {
            *session = new();
        }
        session.used_at = env.now;
        let session = session.id;
        let accept = DirectHead::Accept { nonce, session };
        transmit(effects, Receiver::Member(from.id), accept, None);
    }

    /// Delivers a message unless it is a duplicate. Returns the response, if any.
    pub(super) fn on_data(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        from: NodeId,
        head: DirectHead,
        body: &[u8],
    ) -> Option<DirectHead> {
        let DirectHead::Data {
            session,
            number,
            wants_receipt,
        } = head
        else {
            return None;
        };
        let content = read_query(body);
        let has_capacity = content
            .as_ref()
            .is_none_or(|(topic, _)| self.has_capacity(topic));
        let Some(open) = self.sessions.get_mut(&from).filter(|it| it.id == session) else {
            log!(debug, effects.logger, "message", "dropped a message of an unknown session",
                peer = %from);
            return Some(DirectHead::Reset { session });
        };
        open.used_at = env.now;
        let decision = match open.window.seen(number) {
            Seen::Unknown => return None,
            Seen::Before(decision) => decision,
            Seen::Never if !has_capacity => {
                log_limited!(warn, effects.logger, env.now, "message",
                    "refused a message because its topic is not being read", peer = %from);
                count(&mut effects.metrics.messages_refused);
                // The sender retries under a new number, so a late copy must be refused too.
                open.window.record(number, Decision::Refused);
                Decision::Refused
            }
            Seen::Never => {
                let (topic, payload) = content?;
                let payload = Value::new(payload).ok()?;
                open.window.record(number, Decision::Delivered);
                self.deliver(effects, from, topic, payload);
                Decision::Delivered
            }
        };
        wants_receipt.then_some(match decision {
            Decision::Delivered => DirectHead::Receipt { session, number },
            Decision::Refused => DirectHead::Busy { session, number },
        })
    }

    pub(super) fn has_capacity(&self, topic: &Key) -> bool {
        let common = (!self.is_closed).then_some(&self.unpolled);
        let queue = self.claimed.get(topic).or(common);
        queue.is_some_and(|queue| queue.len() < MAX_UNPOLLED_MESSAGES)
    }

    /// Queues a message for the application. The caller has checked the capacity.
    pub(super) fn deliver(
        &mut self,
        effects: &mut Effects,
        from: NodeId,
        topic: Key,
        payload: Value,
    ) {
        count(&mut effects.metrics.messages_received);
        #[cfg(feature = "unstable-hosting")]
        if self.claimed.get(&topic).is_some_and(VecDeque::is_empty) {
            self.due.insert(topic.clone());
        }
        let queue = self.claimed.get_mut(&topic).unwrap_or(&mut self.unpolled);
        queue.push_back((from, topic, payload));
    }

    pub(crate) fn poll(&mut self) -> Option<Event> {
        let (from, topic, payload) = self.unpolled.pop_front()?;
        Some(Event::Message {
            from,
            topic,
            payload,
        })
    }

    /// The number of messages that wait to become events.
    pub(crate) fn unpolled(&self) -> usize {
        match self.is_closed {
            true => 0,
            false => self.unpolled.len(),
        }
    }

    /// Sets whether the common queue has a consumer.
    pub(crate) const fn set_events(&mut self, is_enabled: bool) {
        self.is_closed = !is_enabled;
    }

    /// Forgets the sessions that are idle or whose members are no longer in the table.
    pub(super) fn expire_sessions(&mut self, env: &Env, members: &Members) {
        self.sessions.retain(|id, session| {
            env.now - session.used_at < SESSION_IDLE_TIMEOUT && members.table.get(*id).is_some()
        });
        self.unpolled.shrink_to_fit();
    }
}

/// Topics with their own consumer.
#[cfg(feature = "unstable-hosting")]
impl Inbox {
    /// Gives a topic its own queue, and moves its unpolled messages there.
    pub(crate) fn claim(&mut self, topic: &Key) {
        let unpolled = core::mem::take(&mut self.unpolled).into_iter();
        let (own, others): (Unpolled, _) = unpolled.partition(|(_, of, _)| of == topic);
        self.unpolled = others;
        self.claimed.entry(topic.clone()).or_default().extend(own);
    }

    /// Returns a topic's messages to the common queue, up to [`MAX_RETAINED_MESSAGES`].
    pub(crate) fn release(&mut self, env: &Env, effects: &mut Effects, topic: &Key) {
        self.unpolled
            .extend(self.claimed.remove(topic).unwrap_or_default());
        let excess = self.unpolled.len().saturating_sub(MAX_RETAINED_MESSAGES);
        if excess == 0 {
            return;
        }
        match self.is_closed {
            // Only a later claim can read them, which is least likely for the oldest.
            true => drop(self.unpolled.drain(..excess)),
            false => self.unpolled.truncate(MAX_RETAINED_MESSAGES),
        }
        crate::context::add(&mut effects.metrics.messages_refused, excess);
        log_limited!(
            warn,
            effects.logger,
            env.now,
            "message",
            "discarded messages that dropped receivers left unread",
            messages = excess
        );
    }

    pub(crate) fn poll_topic(&mut self, topic: &Key) -> Option<(NodeId, Key, Value)> {
        self.claimed.get_mut(topic)?.pop_front()
    }

    /// Whether the consumer of any claimed topic has messages to take.
    pub(crate) fn has_claimed_message(&self) -> bool {
        self.claimed.values().any(|queue| !queue.is_empty())
    }

    pub(crate) fn has_due_topic(&self) -> bool {
        !self.due.is_empty()
    }

    pub(crate) fn pop_due_topic(&mut self) -> Option<Key> {
        self.due.pop_first()
    }
}
