//! Cases for network faults, clock faults and foreign traffic.

use core::time::Duration;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::SystemTime;

use gossip_core::{Command, Event, Node, Status, UnixTime};

use super::streams;
use crate::suite::adapter::{Adapter, Handle, Room, transport_kind};
use crate::suite::garbage::{self, Garbage};
use crate::suite::machine;
use crate::suite::stage::{Check, SLOW, Stage, ensure, fail};

/// Send errors and ICMP "port unreachable" messages are harmless. They are caused here by closed
/// ports, by addresses that the OS refuses to send to, and by a crashed peer.
pub(super) fn unreachable_seeds<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut a = stage.start("a", &[])?;
    let mut spec = stage.spec("b", &[&a]);
    for _ in 0..3 {
        let closed = stage.closed_address()?;
        spec.config.seeds.push(closed);
    }
    // Sends to these fail: one is in the wrong address family, and the other needs `SO_BROADCAST`.
    spec.config.seeds.push((Ipv6Addr::LOCALHOST, 9).into());
    spec.config.seeds.push((Ipv4Addr::BROADCAST, 9).into());
    // Move the only reachable seed to the end.
    spec.config.seeds.rotate_left(1);
    let mut b = stage.start_as(spec)?;
    b.expect_up(&[a.id])?;
    let mut c = stage.start("c", &[&a])?;
    for peer in [&mut a, &mut b] {
        peer.expect_up(&[c.id])?;
    }
    c.handle.shutdown();
    c.drain_events()?;
    for peer in [&mut a, &mut b] {
        peer.expect_event("that c is down", |event| match event {
            Event::MemberDown { id, .. } if *id == c.id => Some(()),
            _ => None,
        })?;
    }
    a.sets("still", "here")?;
    b.expect_value(a.id, "still", Some("here"))
}

/// Each invalid datagram is dropped and counted under the right reason. Oversized datagrams are not
/// truncated, and an empty one is not treated as end of file.
pub(super) fn useless<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, mut b] = stage.cluster()?;
    for Garbage {
        reason,
        datagram,
        counter,
    } in garbage::for_node("a", &stage.cluster_name, a.address())?
    {
        let count = || a.handle.read(move |node| counter(&node.metrics().dropped));
        let total = || a.handle.read(|node| node.metrics().dropped.total());
        let before = (count(), total());
        let three = [datagram.clone(), datagram.clone(), datagram];
        stage.throw(&a, &three)?;
        stage.until(
            &format!("three more {reason} datagrams to be counted"),
            || (count(), total()) == (before.0 + 3, before.1 + 3),
        )?;
    }
    a.sets("still", "here")?;
    b.expect_value(a.id, "still", Some("here"))
}

/// The number of datagrams in the flood.
const FLOOD: u64 = 100_000;
/// The number of datagrams in flight. They fit in a socket buffer, so the OS drops none.
const WAVE: usize = 32;
/// The maximum latency of a command during the flood.
const MAX_COMMAND_LATENCY: Duration = Duration::from_secs(2);
/// The maximum growth of resident memory, in bytes. The flood is ten times as large.
const MAX_MEMORY_GROWTH: u64 = 8 << 20;

/// A flood of invalid datagrams is counted and has no other effect.
pub(super) fn flood<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, mut b] = stage.cluster()?;
    let kinds = garbage::large(&stage.cluster_name, a.address())?;
    let wave: Vec<_> = kinds.into_iter().cycle().take(WAVE).collect();
    let in_wave = u64::try_from(wave.len()).unwrap_or(u64::MAX);
    let dropped = || a.handle.read(|node| node.metrics().dropped.total());
    let before = dropped();
    let (start, beats) = (stage.adapter.now(), a.heartbeats());
    let (mut sent, mut waves, mut slowest) = (0, 0_u32, Duration::ZERO);
    let mut memory = None;
    while sent < FLOOD {
        stage.throw(&a, &wave)?;
        sent += in_wave;
        waves += 1;
        stage.until_soon(&format!("{sent} invalid datagrams to be counted"), || {
            dropped() - before >= sent
        })?;
        if waves.is_multiple_of(100) {
            let asked = stage.adapter.now();
            a.sets("wave", &waves.to_string())?;
            slowest = slowest.max(stage.adapter.now().saturating_sub(asked));
        }
        if waves == 300 {
            memory = machine::resident();
        }
    }
    let grown = memory
        .zip(machine::resident())
        .map(|(then, now)| now.saturating_sub(then));
    ensure(dropped() - before == sent, || {
        format!(
            "{sent} invalid datagrams were counted as {}",
            dropped() - before
        )
    })?;
    ensure(slowest < MAX_COMMAND_LATENCY, || {
        format!("a command took {slowest:?} during the flood")
    })?;
    a.check_heartbeat_rate(beats, stage.adapter.now().saturating_sub(start))?;
    if let Some(grown) = grown {
        ensure(grown < MAX_MEMORY_GROWTH, || {
            format!("the flood made the process {grown} bytes larger")
        })?;
    }
    a.sets("still", "here")?;
    b.expect_value(a.id, "still", Some("here"))?;
    b.check_no_failure_reported()
}

/// While its socket is not writable, a node still receives datagrams and handles commands. It sends
/// its queued output as soon as the socket is writable.
pub(super) fn full_socket<A: Adapter>(stage: &Stage<A>) -> Check {
    // With a long interval, anti-entropy cannot hide a lost datagram before the case ends.
    let mut a = stage.start_as(stage.slow_spec("a", &[]))?;
    let mut b = stage.start_as(stage.slow_spec("b", &[&a]))?;
    a.expect_up(&[b.id])?;
    b.expect_up(&[a.id])?;
    let soon = stage.timeout.min(SLOW / 4);
    let sent = || a.handle.read(|node| node.metrics().datagrams_out);
    let before = sent();
    stage.adapter.set_room(&a.handle, Room::Full);
    a.sets("said", "while full")?;
    stage.until("a to try to send", || sent() > before)?;
    b.sets("heard", "while full")?;
    a.expect_value_within(soon, b.id, "heard", Some("while full"))?;
    stage.adapter.set_room(&a.handle, Room::Free);
    b.expect_value_within(soon, a.id, "said", Some("while full"))
}

const NO_REACTOR: &str = "only a NetAdapter gives the suite its reactor";

pub(super) fn no_reactor<A: Adapter>(adapter: &A) -> Option<&'static str> {
    match adapter.blocked_write_check() {
        Some(_) => None,
        None => streams::unsupported(adapter).or(Some(NO_REACTOR)),
    }
}

/// The reactor itself waits for a write that would block, and wakes its task afterwards.
pub(super) fn blocked_write<A: Adapter>(stage: &Stage<A>) -> Check {
    let Some(check) = stage.adapter.blocked_write_check() else {
        return fail(NO_REACTOR);
    };
    let a = stage.start("a", &[])?;
    check(&a.handle, transport_kind(&*stage.adapter), stage.timeout)
}

/// Stepping the wall clock forwards and backwards loses no write and marks no member down.
pub(super) fn wall_clock<A: Adapter>(stage: &Stage<A>) -> Check {
    const HOUR: Duration = Duration::from_hours(1);
    let [mut a, mut b, mut c] = stage.cluster()?;
    let wall = SystemTime::now();
    for wall in [wall + HOUR, wall - HOUR] {
        let wall = UnixTime::from(wall);
        b.commands(Command::SetWallClock { wall })?;
        let text = wall.as_millis().to_string();
        b.sets("clock", &text)?;
        for reader in [&mut a, &mut c] {
            reader.expect_value(b.id, "clock", Some(&text))?;
        }
        a.sets("clock", &text)?;
        b.expect_value(a.id, "clock", Some(&text))?;
    }
    for peer in [&a, &b, &c] {
        peer.check_no_failure_reported()?;
    }
    Ok(())
}

/// A node that was paused does not mark its peers down for the heartbeats that it missed.
pub(super) fn held_up<A: Adapter>(stage: &Stage<A>) -> Check {
    let [mut a, b, c] = stage.cluster()?;
    stage.adapter.hold_up(&a.handle, Duration::from_secs(3));
    for peer in [&b, &c] {
        peer.sets("after", "the pause")?;
        a.expect_value(peer.id, "after", Some("the pause"))?;
    }
    for (peer, other) in [(&a, &b), (&a, &c), (&b, &a), (&c, &a)] {
        let what = format!("{} to see {} up again", peer.name, other.name);
        stage.until(&what, || peer.status(other.id) == Some(Status::Up))?;
    }
    let paused = a.handle.read(|node: &Node| node.metrics().verdicts);
    ensure(paused == 0, || {
        "a paused node marked others down".to_owned()
    })?;
    // A node that hears no member emits `Isolated` before its verdicts.
    a.check_no_failure_reported()
        .or_else(|it| fail(format!("a paused node nearly marked others down: {it}")))
}
