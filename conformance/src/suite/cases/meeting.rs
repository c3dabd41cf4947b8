//! Cases for starting and joining.

use core::time::Duration;

use gossip_core::{Command, Event, NodeId, Standing, Status, UpCause};

use crate::suite::adapter::{Adapter, Handle};
use crate::suite::order;
use crate::suite::stage::{Check, Peer, Stage, ensure, fail};

/// Three nodes learn each other's name, address and status, and emit one `MemberUp` per peer.
pub(super) fn find_each_other<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut peers = stage.cluster::<3>()?;
    for peer in &mut peers {
        if !peer.history.iter().any(is_joined) {
            peer.expect_event("that it has joined", |event| is_joined(event).then_some(()))?;
        }
    }
    for peer in &peers {
        for other in peers.iter().filter(|other| other.id != peer.id) {
            up_once(peer, other)?;
            let (id, about) = (other.id, format!("{}'s view of {}", peer.name, other.name));
            stage.until(&format!("{about} to be up"), || {
                peer.status(id) == Some(Status::Up)
            })?;
            let seen = peer.handle.read(move |node| {
                let member = node.member(id)?;
                Some((member.name(), member.address(), member.generation()))
            });
            let Some((name, address, generation)) = seen else {
                return fail(format!("{about}: no such member"));
            };
            ensure(name.as_str() == other.name, || {
                format!("{about}: wrong name {name}")
            })?;
            ensure(address == other.address(), || {
                format!("{about}: wrong address {address}")
            })?;
            ensure(generation == other.generation(), || {
                format!("{about}: wrong generation {generation}")
            })?;
        }
    }
    Ok(())
}

fn is_joined(event: &Event) -> bool {
    matches!(event, Event::Joined { .. })
}

fn up_once<A: Adapter>(peer: &Peer<A>, other: &Peer<A>) -> Check {
    let ups: Vec<_> = peer
        .history
        .iter()
        .filter(|event| matches!(event, Event::MemberUp { id, .. } if *id == other.id))
        .collect();
    match *ups.as_slice() {
        [
            Event::MemberUp {
                name,
                address,
                cause: UpCause::Joined,
                ..
            },
        ] if name.as_str() == other.name && *address == other.address() => Ok(()),
        _ => fail(format!(
            "{} emitted wrong MemberUp events for {} at {}: {ups:?}",
            peer.name,
            other.name,
            other.address()
        )),
    }
}

/// A node without seeds joins its cluster after `SetSeeds`.
pub(super) fn replace_seeds<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut a = stage.start("a", &[])?;
    let mut b = stage.start("b", &[])?;
    let seeds = vec![a.address()];
    b.commands(Command::SetSeeds { seeds })?;
    a.expect_up(&[b.id])?;
    b.expect_up(&[a.id])
}

/// Starting a node with invalid settings or an empty name fails with the reason.
pub(super) fn refuse_what_cannot_work<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut spec = stage.spec("a", &[]);
    spec.config.fanout = 0;
    let error = stage.refused(spec, "fanout was 0")?.to_string();
    ensure(error.contains("fanout"), || {
        format!("the error for a fanout of 0 does not name the setting: {error}")
    })?;
    let spec = stage.spec("", &[]);
    stage.refused(spec, "it had no name")?;
    Ok(())
}

/// Starting a node on an address in use fails with an error that names the address.
pub(super) fn refuse_an_address_in_use<A: Adapter>(stage: &Stage<A>) -> Check {
    let a = stage.start("a", &[])?;
    let mut spec = stage.spec("b", &[]);
    spec.bind = a.address();
    let error = stage.refused(spec, "its address was in use")?.to_string();
    ensure(error.contains(&a.address().to_string()), || {
        format!("the error does not name the address: {error}")
    })
}

const FIFTY: usize = 50;

/// Fifty nodes in one process discover each other through three seeds.
pub(super) fn fifty<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut peers: Vec<Peer<A>> = Vec::new();
    for number in 0..FIFTY {
        let seeds: Vec<_> = peers.iter().take(3).collect();
        let mut spec = stage.spec(&format!("n{number}"), &seeds);
        // The default interval, because all nodes share one host and run in a debug build.
        spec.config.interval = Duration::from_secs(1);
        let peer = stage.start_as(spec)?;
        peers.push(peer);
    }
    let everybody: Vec<_> = peers.iter().map(|peer| peer.id).collect();
    for peer in &mut peers {
        peer.expect_up(&everybody)?;
        if let Some(wrong) = order::broken(&peer.history) {
            return fail(format!(
                "{} emitted events out of order: {wrong}",
                peer.name
            ));
        }
    }
    for peer in &peers {
        check_only_paused_members_went_down(peer, &peers)?;
        stage.until(&format!("{} to see {FIFTY} members up", peer.name), || {
            peer.handle.read(|node| {
                let up = node.members().filter(|m| m.status() == Status::Up).count();
                up == FIFTY && node.standing() == Standing::Up
            })
        })?;
    }
    Ok(())
}

/// Fails if a node has reported a member as down that always ran on time.
///
/// Fifty joins take seconds of CPU time in a debug build. On a busy host, a node then waits so long
/// for its turn that it is really silent, and the verdict is correct.
fn check_only_paused_members_went_down<A: Adapter>(peer: &Peer<A>, peers: &[Peer<A>]) -> Check {
    let was_paused = |id: &NodeId| {
        let member = peers.iter().find(|member| member.id == *id);
        member.is_some_and(|member| member.handle.read(|node| node.metrics().pauses > 0))
    };
    let mut has_lost_a_member = false;
    for event in &peer.history {
        match event {
            Event::MemberDown { id, .. } if was_paused(id) => has_lost_a_member = true,
            Event::Isolated if has_lost_a_member => {}
            Event::MemberDown { .. } | Event::Isolated => {
                return fail(format!("{} unexpectedly emitted {event:?}", peer.name));
            }
            _ => {}
        }
    }
    Ok(())
}
