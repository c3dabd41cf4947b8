//! What a member's log says about its stream (rule B13).

use crate::base::origin::Origin;
use crate::base::time::millis;
use crate::context::Env;
use crate::model::member_log::attribute::CHANNEL_MARKER;
use crate::model::member_log::broadcast::{self, ChannelMarker};
use crate::model::member_log::log::Log;
use crate::protocol::local::broadcast::{Broadcasts, held_in};

/// The marker in a member's log. A process without one has sent all its broadcasts in the log,
/// which then shows the same.
pub(super) fn marker_in(env: &Env, log: &Log) -> ChannelMarker {
    let published = log.get(CHANNEL_MARKER).and_then(ChannelMarker::decode);
    published.unwrap_or_else(|| {
        let latest = broadcast::latest(log.entries());
        let oldest = held_in(log)
            .next()
            .map(|(_, oldest)| oldest.number.saturating_sub(1));
        ChannelMarker {
            incarnation_start: match latest.number {
                0 => log.generation(),
                _ => latest.incarnation_start,
            },
            dropped: oldest.unwrap_or(u64::MAX).min(latest.number),
            last: latest.number,
            ttl_millis: u32::try_from(millis(env.config.broadcast_ttl)).unwrap_or(u32::MAX),
        }
    })
}

/// The number of a process's last broadcast that was delivered from `log`.
pub(super) fn delivered_from(logged: &Broadcasts, origin: Origin, log: &Log) -> u64 {
    let delivered = logged.position(origin.id, log);
    let is_same_process = delivered.incarnation_start == origin.generation;
    if is_same_process { delivered.number } else { 0 }
}
