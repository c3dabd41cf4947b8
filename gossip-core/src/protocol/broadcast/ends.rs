//! The ends of streams whose senders are gone (rule B17).
//!
//! A restart replaces the sender's marker, and after a crash the marker is up to a round old. The
//! receivers therefore tell each other where such a stream ends: while its broadcasts are recent,
//! and again when a member returns that may have missed them.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::output::transmit;
use super::repair::{MAX_ADVERTISED_STREAMS, any_bridge};
use super::stream::Stream;
use super::streams::{Streams, live_sender};
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::rng::below;
use crate::base::time::Instant;
use crate::context::{BroadcastItem, Effects, Env, Members, Receiver};
use crate::model::member_log::attribute::CHANNEL_MARKER;
use crate::model::member_log::broadcast::ChannelMarker;
use crate::model::membership::Audience;
use crate::protocol::dissemination::timing::any_other;
use crate::wire::broadcast::BroadcastHead;

/// For how many rounds an end is advertised after its last broadcast has expired, or after a member
/// has returned. A member that is unreachable for that long is marked down.
pub(super) const END_ADVERTISEMENT_ROUNDS: u32 = 30;

/// Advertises the ends that are due to a random member, and to a bridge of another datacenter.
///
/// `ended_absence` is the time at which a member that has just returned was marked down.
pub(super) fn advertise_ends(
    env: &Env,
    members: &Members,
    effects: &mut Effects,
    streams: &mut Streams,
    ended_absence: Option<Instant>,
) {
    let mut due = Vec::new();
    for (origin, stream) in streams.iter_mut() {
        let window = env.intervals(END_ADVERTISEMENT_ROUNDS);
        let recent_until = stream.last_expires() + window;
        if ended_absence.is_some_and(|since| since <= recent_until) {
            stream.advertisements_due = END_ADVERTISEMENT_ROUNDS;
        }
        let is_due = env.now < recent_until || stream.advertisements_due > 0;
        if is_due && lacks_marker(env, members, origin, stream) {
            due.push((origin, stream));
        } else {
            stream.advertisements_due = stream.advertisements_due.saturating_sub(1);
        }
    }
    if due.is_empty() {
        return;
    }
    let start = below(&mut effects.rng, due.len());
    due.rotate_left(start);
    let take = |(origin, stream): (Origin, &mut Stream)| {
        stream.advertisements_due = stream.advertisements_due.saturating_sub(1);
        let end = stream.known_end(env.now);
        BroadcastItem::End { origin, end }
    };
    let items: Arc<[_]> = due
        .into_iter()
        .take(MAX_ADVERTISED_STREAMS)
        .map(take)
        .collect();
    let is_remote = |id: &NodeId| !members.table.share_datacenter(env.own_id, *id);
    let bridge = any_bridge(env, members, effects).filter(is_remote);
    for to in any_other(env, members, effects, Audience::Channel)
        .into_iter()
        .chain(bridge)
    {
        let (to, head) = (Receiver::Member(to), BroadcastHead::Advertisement);
        transmit(effects, to, head, Arc::clone(&items));
    }
}

/// Whether a stream's sender is gone, and its log does not show the last known broadcast.
fn lacks_marker(env: &Env, members: &Members, origin: Origin, stream: &Stream) -> bool {
    if origin.id == env.own_id || live_sender(members, origin.id, stream).is_some() {
        return false;
    }
    let sender = members
        .table
        .get(origin.id)
        .filter(|_| !stream.is_superseded);
    let marker = sender.and_then(|sender| ChannelMarker::decode(sender.log().get(CHANNEL_MARKER)?));
    marker.map_or(0, |marker| marker.last) < stream.known_end(env.now).last
}
