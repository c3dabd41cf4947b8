//! The log records for events and dropped datagrams.
//!
//! What a healthy cluster does, including joins, restarts, graceful leaves and suspicions caused by
//! packet loss, is `debug`. A fault is `warn`, and its end is `info`.
//!
//! A message is a constant that names the kind of record, for filters and the rate limit. The
//! details are fields. An event's `Display` text cannot serve: it may quote keys and values.

use core::net::SocketAddr;

use super::env::Env;
use crate::api::event::{Event, JoinCause, UpCause};
use crate::api::metrics::Dropped;
use crate::base::logging::{Logger, escape, log, log_limited};

/// The size of the datagram with which an agent tests the port of a silent seed. No frame is as short.
const PORT_PROBE_BYTES: usize = 7;

/// Logs a datagram if handling it raised a drop counter, so that no reason can be left out.
pub(crate) fn log_drop(
    env: &Env,
    logger: &mut Logger,
    (before, after): (&Dropped, &Dropped),
    from: SocketAddr,
    bytes: usize,
) {
    if before == after {
        return;
    }
    let counters = before.by_reason().into_iter().zip(after.by_reason());
    for ((reason, _), _) in counters.filter(|(before, after)| before != after) {
        // Restarts, upgrades and duplicated datagrams cause these in a healthy cluster.
        let is_normal = matches!(
            reason,
            "unknown" | "unrecognised" | "replayed" | "misdirected" | "own"
        );
        if is_normal || bytes == PORT_PROBE_BYTES {
            log!(debug, logger, "datagram", "dropped a datagram",
                reason = reason, from = %from, bytes = bytes);
        } else {
            log_limited!(warn, logger, env.now, "datagram", "dropped a datagram" per reason,
                reason = reason, from = %from, bytes = bytes);
        }
    }
}

/// Logs an event, unless it only carries application data or repeats a dropped datagram's record.
pub(super) fn log_event(env: &Env, logger: &mut Logger, event: &Event) {
    log_join(env, logger, event);
    log_member(env, logger, event);
    log_fault(env, logger, event);
}

fn log_join(env: &Env, logger: &mut Logger, event: &Event) {
    let seeds = &env.config.seeds;
    let is_only_seed = || !seeds.is_empty() && seeds.iter().all(|seed| *seed == env.address);
    match event {
        Event::Joined { cause, .. } if *cause == JoinCause::NoAnswer && !is_only_seed() => {
            log!(warn, logger, "join", "no seed answered; started a cluster" as reported,
                seeds = ?seeds);
        }
        Event::Joined { members, cause } => {
            log!(debug, logger, "join", "joined" as reported, members = members, cause = ?cause);
        }
        Event::MapSynced => log!(debug, logger, "join", "synced the map" as reported),
        Event::LeaveCompleted => log!(debug, logger, "join", "left the cluster" as reported),
        Event::Refused { id, address } => {
            log_limited!(warn, logger, env.now, "join",
                "rejected by a member with a full table" as reported,
                member = %id, address = %address);
        }
        Event::IdentityConflict { address } => {
            log!(error, logger, "join", "an older node has this name; stopping" as reported,
                address = %address);
        }
        Event::NameContested { address } => {
            log_limited!(warn, logger, env.now, "join", "a newer node claims this name" as reported,
                address = %address);
        }
        _ => {}
    }
}

#[rustfmt::skip]
fn log_member(env: &Env, logger: &mut Logger, event: &Event) {
    let now = env.now;
    match event {
        Event::MemberUp { id, name, address, cause: UpCause::Recovered, .. } => {
            log_limited!(info, logger, now, "member", "member recovered" as reported,
                member = %id, name = escape(name.as_str()), address = %address);
        }
        Event::MemberUp { id, name, address, cause, .. } => {
            log!(debug, logger, "member", "member is up" as reported,
                member = %id, name = escape(name.as_str()), address = %address, cause = ?cause);
        }
        Event::MemberMoved { id, name, address } => {
            log_limited!(info, logger, now, "member", "member moved" as reported,
                member = %id, name = escape(name.as_str()), address = %address);
        }
        Event::MemberSuspected { id, name, phi, votes, reason } => {
            log!(debug, logger, "member", "suspected a member" as reported, member = %id,
                name = escape(name.as_str()), reason = ?reason, phi = phi, votes = votes);
        }
        Event::SuspicionCleared { id, name } => {
            log!(debug, logger, "member", "cleared a suspicion" as reported,
                member = %id, name = escape(name.as_str()));
        }
        Event::MemberDown { id, name, phi, votes, reason, .. } => {
            log_limited!(warn, logger, now, "member", "marked a member down" as reported,
                member = %id,
                name = escape(name.as_str()), reason = ?reason, phi = phi, votes = votes);
        }
        Event::MemberLeft { id, name, .. } => {
            log!(debug, logger, "member", "member left" as reported,
                member = %id, name = escape(name.as_str()));
        }
        Event::MemberRemoved { id, name } => {
            log!(debug, logger, "member", "removed a member" as reported,
                member = %id, name = escape(name.as_str()));
        }
        Event::TableFull { id, name } => {
            log_limited!(warn, logger, now, "member",
                "rejected a member; raise max_members" as reported,
                member = %id, name = escape(name.as_str()));
        }
        Event::SettingsDiffer { id, theirs, ours } => {
            log_limited!(warn, logger, now, "member", "a member has different settings" as reported,
                member = %id, theirs = ?theirs, ours = ?ours);
        }
        Event::Isolated => log_limited!(warn, logger, now, "member",
            "all other members are unreachable" as reported),
        Event::Rejoined => log_limited!(info, logger, now, "member",
            "no longer isolated" as reported),
        _ => {}
    }
}

fn log_fault(env: &Env, logger: &mut Logger, event: &Event) {
    let now = env.now;
    match event {
        Event::ClockSkew { id, by, .. } => {
            log_limited!(warn, logger, now, "clock",
                "a member's clock exceeds max_clock_skew" as reported,
                member = %id, skew = ?by);
        }
        Event::OwnClockDeviates { by } => {
            log_limited!(warn, logger, now, "clock",
                "the local clock differs from its peers" as reported,
                skew = ?by);
        }
        Event::OwnClockAgrees => {
            log_limited!(
                info,
                logger,
                now,
                "clock",
                "the local clock is in sync" as reported
            );
        }
        Event::PathNarrowed { address, longest } => {
            log_limited!(info, logger, now, "datagram", "lowered a path MTU" as reported,
                address = %address, bytes = longest);
        }
        Event::PathWidened { address } => {
            log_limited!(info, logger, now, "datagram", "restored a path MTU" as reported,
                address = %address);
        }
        Event::MemberOutdated {
            id,
            name,
            capability,
        } => {
            log_limited!(warn, logger, now, "member",
                "member lacks a required capability" as reported,
                member = %id, name = escape(name.as_str()), capability = ?capability);
        }
        Event::BroadcastsMissed {
            from, first, last, ..
        } => {
            log_limited!(warn, logger, now, "repair", "missed broadcasts" as reported,
                peer = %from, first = *first, last = *last);
        }
        Event::MapSyncStalled { id } => {
            log!(warn, logger, "join",
                "the map cannot sync without an unavailable member" as reported,
                peer = %id);
        }
        Event::MapOverflow { id } => {
            log_limited!(warn, logger, now, "repair",
                "a peer's map does not fit; raise max_map" as reported,
                peer = %id);
        }
        #[cfg(feature = "queries")]
        Event::QueryRefused { from, .. } => {
            log!(debug, logger, "message", "an overloaded member refused a query" as reported,
                peer = %from);
        }
        Event::HandOverIncomplete { unconfirmed } => {
            log!(
                warn,
                logger,
                "join",
                "leaving with data that no member has confirmed" as reported,
                map = unconfirmed.map,
                broadcasts = unconfirmed.broadcasts,
                answers = unconfirmed.answers
            );
        }
        Event::MapDropped { .. } | Event::MapDroppedSummary { .. } => {
            log_limited!(
                warn,
                logger,
                now,
                "repair",
                "dropped a pruned map value" as reported
            );
        }
        Event::AttributesNotRestored { attributes } => {
            log!(
                warn,
                logger,
                "store",
                "discarded stored attributes that do not fit" as reported,
                attributes = attributes.len()
            );
        }
        _ => {}
    }
}
