//! The channel's inputs from member logs: markers, and broadcasts that travel in a log.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Channel, encode_content};
use crate::api::event::Event;
use crate::base::identity::NodeId;
use crate::base::key_value::MAX_VALUE;
use crate::base::origin::Origin;
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::CHANNEL_MARKER;
use crate::model::member_log::broadcast::ChannelMarker;
use crate::model::member_log::log::Log;
use crate::model::membership::MemberState;
use crate::model::membership::change::MemberChange;
use crate::protocol::broadcast::log_path::{delivered_from, marker_in};
use crate::protocol::broadcast::start::Uptime;
use crate::protocol::broadcast::stream::cost;
use crate::protocol::broadcast::streams::buffer_bytes;
use crate::protocol::clock_skew::ClockSkew;
use crate::protocol::local::broadcast::{Broadcasts, held_in, last_before_start};
use crate::wire::broadcast::StreamEnd;

/// Whether all that a marker shows as dropped was sent before this process started. That holds in
/// the first TTL of a process, unless the sender retains so much that it may have evicted some.
fn has_dropped_only_old(env: &Env, marker: &ChannelMarker) -> bool {
    let retained = usize::try_from(marker.last.saturating_sub(marker.dropped));
    let max_bytes =
        (retained.unwrap_or(usize::MAX).saturating_add(1)).saturating_mul(cost(&[0; MAX_VALUE]));
    env.uptime() < Duration::from_millis(marker.ttl_millis.into())
        && max_bytes < buffer_bytes(env).div_euclid(2)
}

impl Channel {
    /// Follows the marker in a member's changed log. Call it before the log path processes the
    /// change, and [`Self::on_logged`] afterwards.
    pub(crate) fn on_log_change(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        logged: &Broadcasts,
        change: &MemberChange,
    ) {
        let id = change.id;
        let Some(record) = members.table.get(id).filter(|_| !change.is_removed) else {
            return;
        };
        let marker = marker_in(env, record.log());
        let origin = Origin {
            id,
            generation: marker.incarnation_start,
        };
        self.streams.set_current(env, effects, origin);
        if change.restarted {
            self.retain_replaced_log(env, effects, logged, origin, &change.old);
        }
        let has_marker = record.log().get(CHANNEL_MARKER).is_some();
        let is_first = self.streams.get(origin).is_none();
        let is_joining = members.is_joining(env) || !members.is_learned;
        if is_first {
            // The log path needs a stream only to report broadcasts that have expired unseen.
            let has_gap = !is_joining
                && change.was != MemberState::Removed
                && marker.dropped > delivered_from(logged, origin, &change.old);
            if !has_gap && !has_marker {
                return;
            }
            self.open(env, logged, origin, &change.old);
        }
        let is_backlog = is_first && is_joining;
        let [earliest, _] = clocks.range(env);
        let mut logged_before = last_before_start(env, record.log(), earliest);
        if !change.restarted {
            logged_before = logged_before.max(last_before_start(env, &change.old, earliest));
        }
        let is_new = self.streams.change(origin, |stream| {
            stream.start.on_logged_before(logged_before);
            if has_marker {
                stream.start.stated_ttl = Some(Duration::from_millis(marker.ttl_millis.into()));
            } else if logged_before > stream.position() {
                // Without the sender's TTL, its copies would not show their age.
                stream.start.give_up_inquiry();
            }
            let is_new = stream.on_marker(env.now, &marker);
            if is_backlog {
                stream.mark_backlog(marker.last);
            } else if has_dropped_only_old(env, &marker) {
                stream.mark_backlog(marker.dropped);
            }
            is_new
        });
        if is_new == Some(true) {
            self.repair.on_marker(origin);
        }
    }

    /// Keeps the broadcasts in the log of a process that `current` has replaced, if that process
    /// had no stream yet.
    fn retain_replaced_log(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        logged: &Broadcasts,
        current: Origin,
        old: &Log,
    ) {
        let expires = self.logged_expiries.remove(&current.id);
        let idle = expires.map(|at| env.now + env.config.broadcast_ttl - at);
        let expires = expires.unwrap_or(env.now).max(env.now);
        let delivered = logged.position(current.id, old);
        let origin = Origin {
            generation: delivered.incarnation_start,
            ..current
        };
        if delivered.number == 0
            || origin == current
            || self.streams.get(origin).is_some()
            || !(self.streams).open_superseded(env, effects, origin, delivered.number)
        {
            return;
        }
        self.streams.change(origin, |stream| {
            for (_, it) in held_in(old).filter(|(_, it)| {
                it.incarnation_start == origin.generation && it.number <= delivered.number
            }) {
                stream.hold(it.number, &encode_content(it.name, it.payload), expires);
            }
            stream.set_idle(env.now, idle.unwrap_or_default());
            let oldest = stream
                .after(0)
                .next()
                .map(|(number, _)| number.saturating_sub(1));
            let end = StreamEnd {
                expired: oldest.unwrap_or(delivered.number),
                ..stream.known_end(env.now)
            };
            stream.on_end(env.now, &end);
        });
        self.streams.enforce_budget(env, effects);
    }

    /// Delivers the broadcasts of a member's log in the order of its stream (rule B13).
    pub(crate) fn on_logged(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        id: NodeId,
        events: Vec<Event>,
    ) {
        let expires = env.now + env.config.broadcast_ttl;
        let current = self.streams.of_member(id).map(|it| it.incarnation_start);
        for event in events {
            match event {
                Event::Broadcast {
                    incarnation_start,
                    number,
                    name,
                    payload,
                    ..
                } if current == Some(incarnation_start) => {
                    let content = encode_content(name.as_str(), payload.as_bytes());
                    let origin = Origin {
                        id,
                        generation: incarnation_start,
                    };
                    self.streams.change(origin, |stream| {
                        stream.insert_logged(Uptime::of(env), number, &content);
                    });
                }
                event => {
                    self.logged_expiries.insert(id, expires);
                    effects.emit(event);
                }
            }
        }
        if let Some(generation) = current {
            let (origin, mut quota) = (Origin { id, generation }, self.quota(env));
            self.streams.deliver(env, effects, origin, &mut quota);
            // The peer that passed on the log is unknown, so a random one is asked first.
            self.request_if_behind(env, origin, env.own_id);
            self.finish_input(env, effects, quota);
        }
    }
}
